//! Warns if a database is restored from a data directory whose WAL has later writes.
//!
//! The restore does not apply them. Other members may be restored from a copy of the same file,
//! without the WAL, and all must begin with the same data.

use std::path::Path;

use backend::ConsistentIndex;
use platform::OsDisk;
use platform::fs;
use raft::{Entry, EntryType};
use replica::data_dir::DataDir;

use crate::log;

const ADVICE: &str = "if the WAL is intact and of the same member, they can be kept: start etcd \
                      with --force-new-cluster on a copy of that data directory, stop it with \
                      SIGTERM, and restore the copy's member/snap/db";

pub(super) fn warn(path: &Path, database: &bolt::ReadTx) {
    let requests = count(path, database).unwrap_or(0);
    if requests > 0 {
        log::warn(
            "the WAL beside this database has later writes, which are not restored",
            &[("entries", requests.into()), ("advice", ADVICE.into())],
        );
    }
}

/// The number of requests that only the WAL has. `None` if no WAL continues the database.
fn count(path: &Path, file: &bolt::ReadTx) -> Option<usize> {
    let path = fs::canonicalize(path).ok()?;
    let dir = DataDir::of_database(OsDisk, &path, None)?;
    let applied = ConsistentIndex::of_file(file).ok()?.index;
    let (replay, _) = wal::read_until_damage(&OsDisk, &dir.wal_dir, applied).ok()?;
    let is_request =
        |entry: &&Entry| entry.entry_type == EntryType::Normal && !entry.data.is_empty();
    Some(replay.entries.iter().filter(is_request).count())
}
