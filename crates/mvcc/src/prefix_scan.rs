//! The prefix scan: finds the largest key prefixes, in one pass and with little memory.

use std::cmp::Reverse;

use api::key_value::KeyValueRef;

use crate::live_keys::LiveKeys;
use crate::{Error, Store};

/// Directories with longer names count as part of their parents.
const PREFIX_BYTES_MAX: usize = 256;
/// The approximate storage overhead of a record, beyond its key and value.
const RECORD_OVERHEAD: u64 = 48;

/// The live keys under a prefix, excluding those under a longer prefix in the same list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PrefixSize {
    /// Ends with a slash, or is empty.
    pub prefix: Vec<u8>,
    /// The number of keys.
    pub keys: u64,
    /// Their approximate size in the database file.
    pub bytes: u64,
    /// The size of the keys that were created after the revision given to [`PrefixScan::new`].
    pub new_bytes: u64,
}

/// An incremental scan of all live keys.
#[derive(Debug)]
pub struct PrefixScan {
    keys: LiveKeys,
    directories: Directories,
}

#[derive(Debug)]
struct Directories {
    since_revision: i64,
    bytes_min: u64,
    /// The directories of the last key, from the empty prefix down.
    open_prefixes: Vec<PrefixSize>,
    large_prefixes: Vec<PrefixSize>,
}

impl PrefixScan {
    /// Looks for directories with at least `bytes_min`. Keys that were created after the revision
    /// `since_revision` count as new.
    #[must_use]
    pub fn new(since_revision: i64, bytes_min: u64) -> Self {
        let open_prefixes = vec![PrefixSize::default()];
        let directories =
            Directories { since_revision, bytes_min, open_prefixes, large_prefixes: Vec::new() };
        Self { keys: LiveKeys::with_prefix(b""), directories }
    }

    /// Reads some more keys. The last step returns prefixes that cover all keys, with the most new
    /// bytes first.
    ///
    /// # Errors
    /// If the backend fails or is corrupted.
    pub fn step(&mut self, store: &Store) -> Result<Option<Vec<PrefixSize>>, Error> {
        self.keys.step(&store.reader, |_, kv| self.directories.add(kv))?;
        Ok(if self.keys.is_done() { Some(self.directories.finish()) } else { None })
    }
}

impl Directories {
    fn innermost(&mut self) -> &mut PrefixSize {
        self.open_prefixes.last_mut().expect("the empty prefix stays open")
    }

    fn add(&mut self, kv: &KeyValueRef<'_>) {
        self.close_before(kv.key);
        let new_part = self.innermost().prefix.len()..kv.key.len().min(PREFIX_BYTES_MAX);
        for slash in new_part.filter(|pos| kv.key[*pos] == b'/') {
            let prefix = kv.key[..=slash].to_vec();
            self.open_prefixes.push(PrefixSize { prefix, ..PrefixSize::default() });
        }
        let bytes = (kv.key.len() + kv.value.len()) as u64 + RECORD_OVERHEAD;
        let is_new = kv.create_revision > self.since_revision;
        let directory = self.innermost();
        directory.keys += 1;
        directory.bytes += bytes;
        directory.new_bytes += if is_new { bytes } else { 0 };
    }

    /// Closes the directories that do not contain `key`. A small one becomes part of its parent.
    fn close_before(&mut self, key: &[u8]) {
        while let Some(directory) =
            self.open_prefixes.pop_if(|directory| !key.starts_with(&directory.prefix))
        {
            if directory.bytes >= self.bytes_min {
                self.large_prefixes.push(directory);
                continue;
            }
            let parent = self.innermost();
            parent.keys += directory.keys;
            parent.bytes += directory.bytes;
            parent.new_bytes += directory.new_bytes;
        }
    }

    fn finish(&mut self) -> Vec<PrefixSize> {
        self.close_before(b"");
        let mut prefixes = std::mem::take(&mut self.large_prefixes);
        prefixes.push(std::mem::take(self.innermost()));
        prefixes.retain(|directory| directory.keys > 0);
        prefixes.sort_by_key(|directory| Reverse((directory.new_bytes, directory.bytes)));
        prefixes
    }
}
