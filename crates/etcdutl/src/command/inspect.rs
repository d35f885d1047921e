//! The commands `snapshot status` and `hashkv`, which only read a database.

use std::hash::{BuildHasher as _, Hash, Hasher};

use api::key_value::KeyValueRef;
use backend::{Bucket, FileHash, Reader};
use bolt::Checked;
use cobra::Input;
use foldhash::HashSet;
use mvcc::Rev;

use super::file_argument;
use crate::database::{self, LockTimeout};
use crate::failure::{Failure, Result};
use crate::printer::{Column, Format};
use crate::snapshot_file::{self, Trailer};
use crate::{log, progress};

pub(crate) fn status(input: &Input) -> Result {
    let path = file_argument(input, "snapshot status")?;
    let format = Format::of(input)?;
    let file = database::open_unchecked(path, LockTimeout::of(input))?;
    let mut hash = FileHash::default();
    let mut stats = Ok(KeyStats::default());
    database::check(&file, |checked| {
        hash.add(checked);
        if let Checked::Record { bucket, key, value } = checked
            && bucket == Bucket::Key.name()
            && let Ok(so_far) = &mut stats
            && let Err(failure) = so_far.add(key, value)
        {
            stats = Err(failure);
        }
    })?;
    if matches!(snapshot_file::check_hash(path)?, Trailer::Missing) {
        let message =
            "the file does not end with a snapshot's hash, so a restore needs --skip-hash-check";
        log::warn(message, &[]);
    }
    let FileHash(hash) = hash;
    let (revision, keys) = stats.map(|stats| (stats.revision, stats.keys.len()))?;
    let size = file.size();
    let version = cluster::load_storage_version(&Reader::of_file(file))?
        .map(|storage_version| storage_version.to_string());
    format.print(&[
        Column::new(["hash", "hash", "Hash"], hash).with_text(format!("{hash:x}")),
        Column::new(["revision", "revision", "Revision"], revision),
        Column::new(["total keys", "totalKey", "Keys"], keys),
        Column::new(["total size", "totalSize", "Size"], size).with_text(gotext::size(size)),
        Column::new(["version", "version", "Version"], version.unwrap_or_default()),
    ]);
    Ok(())
}

#[derive(Default)]
struct KeyStats<'a> {
    /// The revision of the last record.
    revision: i64,
    /// The keys that are not deleted.
    keys: HashSet<HashedKey<'a>>,
}

impl<'a> KeyStats<'a> {
    /// Adds the next record of the bucket `key`.
    fn add(&mut self, record_key: &[u8], record: &'a [u8]) -> Result {
        let corrupted = |reason: &str| {
            let key = gotext::quote(record_key);
            Failure::new(format!(
                "error during bucket key iteration, name: \"key\" err: {reason} key: {key}"
            ))
        };
        let (rev, is_tombstone) =
            Rev::from_key(record_key).ok_or_else(|| corrupted("cannot parse revision"))?;
        let key =
            KeyValueRef::decode(record).map_err(|_| corrupted("cannot unmarshal value,"))?.key;
        let key = HashedKey { hash: self.keys.hasher().hash_one(key), key };
        self.revision = rev.main;
        if is_tombstone {
            self.keys.remove(&key);
        } else {
            self.keys.insert(key);
        }
        Ok(())
    }
}

/// A key in the file with its hash, so that a growing set need not read the file again.
#[derive(PartialEq, Eq)]
struct HashedKey<'a> {
    hash: u64,
    key: &'a [u8],
}

impl Hash for HashedKey<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash);
    }
}

/// DIFF(etcd): the upstream tool writes to the file, after which the SHA-256 of a backup is wrong.
pub(crate) fn hash_kv(input: &Input) -> Result {
    let format = Format::of(input)?;
    let path = file_argument(input, "hashkv")?;
    let file = database::open_for_reading(path, LockTimeout::of(input))?;
    snapshot_file::check_hash(path)?;
    let (result, _) = progress::step("hashing the history of the keys", || {
        mvcc::Store::read_only(Reader::of_file(file))?.hash_kv(input.int("rev"))
    })?;
    format.print(&[
        Column::new(["hash", "hash", "Hash"], result.hash),
        Column::new(["hash revision", "hashRevision", "Hash revision"], result.revision),
        Column::new(
            ["compact revision", "compactRevision", "Compact revision"],
            result.compact_revision,
        ),
    ]);
    Ok(())
}
