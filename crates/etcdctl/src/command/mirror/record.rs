//! Remembers where a mirror has begun, so that a later run can tell its copies from the
//! destination's own keys.
//!
//! The record is a file on this machine, because the mirror has no other state, and a key for it
//! would be one more that only the destination has.

use std::io;
use std::path::PathBuf;

use platform::fs;

/// The file for one pair of clusters and prefixes.
pub(super) struct Record(Option<PathBuf>);

impl Record {
    /// `ids` are those of the two clusters.
    pub(super) fn new(ids: [u64; 2], prefix: &[u8], dest_prefix: &[u8]) -> Self {
        let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
        let state = state.filter(|path| path.is_absolute());
        let state = state.or_else(|| Some(std::env::home_dir()?.join(".local/state")));
        let [from, to] = [prefix, dest_prefix].map(crc32c::crc32c);
        let name = format!("{:x}-{from:x}-{:x}-{to:x}", ids[0], ids[1]);
        Self(state.map(|state| state.join("etcdctl/mirrors").join(name)))
    }

    /// The revision of the destination before the mirror's first write, if it has run.
    pub(super) fn first_revision(&self) -> Option<i64> {
        fs::read_to_string(self.0.as_ref()?).ok()?.strip_suffix('\n')?.parse().ok()
    }

    pub(super) fn store(&self, revision: i64) -> io::Result<()> {
        let path = self.0.as_ref().ok_or(io::ErrorKind::NotFound)?;
        path.parent().map(fs::create_dir_all).transpose()?;
        fs::write(path, format!("{revision}\n"))
    }
}
