//! Raises the revision of a database that may lack writes, after a restore or a forced start.
//!
//! Clients may have seen later revisions than the database has. After a bump, revisions do not
//! decrease for them, and their watches fail as compacted, so they read the keys again.

use std::time::Duration;

use backend::{Backend, Bucket};
use bytes::Bytes;

use crate::compact::{read_compact_rev, write_compact_rev};
use crate::store::REVISION_MAX;
use crate::{Error, FINISHED_COMPACT_KEY, Rev, SCHEDULED_COMPACT_KEY, hash};

/// The amount of a bump that cannot use the clock. A cluster with 1,000 writes per second needs
/// eleven days for it.
pub const DEFAULT_BUMP: i64 = 1_000_000_000;
/// The highest revision that a bump may set. It leaves headroom for all later writes.
pub const BUMPED_REVISION_MAX: i64 = REVISION_MAX / 2;
/// The Unix time at which the clock's revision is 0: the start of 2025. Revisions then have at most
/// 14 digits until 2056, so clients that hold JSON numbers in doubles read and print them exactly.
const CLOCK_EPOCH: Duration = Duration::from_secs(1_735_689_600);
/// The time for one revision of the clock. No cluster averages 100,000 writes per second.
const CLOCK_TICK: Duration = Duration::from_micros(10);

/// The revision to which a member bumps if it need not agree with others. `highest` is the highest
/// revision that it knows to be used.
///
/// The clock's revision grows faster than that of a cluster, so it also exceeds the revisions that
/// were used after an earlier bump of the same data.
#[must_use]
pub fn fresh_revision(highest: i64, unix_time: Duration) -> i64 {
    let ticks = unix_time.saturating_sub(CLOCK_EPOCH).as_nanos() / CLOCK_TICK.as_nanos();
    match i64::try_from(ticks) {
        Ok(revision) if revision > highest => revision,
        _ => highest.saturating_add(DEFAULT_BUMP),
    }
}

/// The latest revision in the committed part of a database; 0 if no key was ever written.
///
/// DIFF(etcd): etcd's tool ignores the compact revision. Old releases remove the newest records if
/// they are deletions.
///
/// # Errors
/// If the backend fails or is corrupted.
pub fn stored_revision(backend_reader: &backend::Reader) -> Result<i64, Error> {
    let file = backend_reader.snapshot();
    let last_record = match file.cursor(Bucket::Key.name()).map_err(backend::Error::from)? {
        Some(mut cursor) => cursor.last(),
        None => Ok(None),
    };
    let last_revision = match last_record.map_err(backend::Error::from)? {
        Some(record) => {
            let (rev, _) = hash::parse_revision_key(record.key)?;
            rev.main
        }
        None => 0,
    };
    Ok(last_revision.max(stored_compact_revision(backend_reader)?.unwrap_or(0)))
}

/// The revision of the last compaction that was requested in a database.
///
/// # Errors
/// If the backend fails or is corrupted.
pub fn stored_compact_revision(backend_reader: &backend::Reader) -> Result<Option<i64>, Error> {
    read_compact_rev(backend_reader, SCHEDULED_COMPACT_KEY)
}

/// Whether a record of the bucket `key` is that of a bump, which no request has written.
#[must_use]
pub fn is_bump_record(record: &[u8]) -> bool {
    record.is_empty()
}

/// Makes `revision` the current and the compact revision. The next startup removes the compacted
/// records.
pub fn bump_revision(backend: &mut Backend, revision: i64) {
    backend.put(Bucket::Key, &Rev::first_of(revision).to_key(), Bytes::new());
    write_compact_rev(backend, SCHEDULED_COMPACT_KEY, revision);
}

/// Replaces a bump that no write has followed by one to another revision, which may be lower. It
/// must still exceed the revisions of all keys.
pub fn move_bump(backend: &mut Backend, from: i64, to: i64) {
    backend.delete(Bucket::Key, &Rev::first_of(from).to_key());
    backend.delete(Bucket::Meta, FINISHED_COMPACT_KEY);
    bump_revision(backend, to);
}
