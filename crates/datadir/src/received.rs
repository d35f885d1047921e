//! Checks a leader's snapshot before Raft sees it.
//!
//! Once Raft has taken a snapshot, the WAL continues from it, and the member cannot go back. So a
//! database on which the member could not start is rejected here, while nothing has changed yet.
//!
//! The message is also made to describe its database. etcd labels a snapshot with the last entry
//! that its process has applied or skipped. After a restart with a lost commit index, its database
//! is ahead of that. A rejection would not help, because such a leader may need this member to
//! commit anything. Its log has all entries that the database has applied, so it accepts an
//! acknowledgement of the later index.
//!
//! DIFF(etcd): etcd installs any file under the message's index, and skips the entries that it has
//! applied.

use std::io;
use std::path::Path;

use backend::{Backend, Bucket, ConsistentIndex};
use bolt::{Checked, ReadTx, Scope};
use cluster::{Cluster, LoggedMembers};
use known_bugs::known_bug;
use platform::{Disk, Open};
use raft::{EntryId, Message, Snapshot, SnapshotMetadata};
use wal::SnapshotRecord;

use crate::DataDir;
use crate::pairing::Database;
use crate::survey::{Refusal, check_header};

/// The highest index of a snapshot. It leaves room for the entries that follow.
const INDEX_MAX: u64 = 1 << 62;

/// Why a snapshot is rejected.
#[derive(Debug, thiserror::Error)]
pub enum Rejection {
    /// No member would start on the database, or the disk has failed.
    #[error("its database cannot be used: {0}")]
    Database(Refusal),
    /// The database is older than the snapshot, or newer than the leader's term.
    #[error(
        "its database has applied entry {} of term {}, which does not fit a snapshot at entry {} of term {} from the leader of term {leader_term}",
        applied.index, applied.term, labelled.index, labelled.term
    )]
    Position {
        /// The consistent index of the database.
        applied: EntryId,
        /// The last entry of the snapshot, according to the message.
        labelled: EntryId,
        /// The term of the message.
        leader_term: u64,
    },
    /// The database has no voter, or the members of another cluster.
    #[error("its database does not have the members of this cluster")]
    Members,
    /// Raft may have taken another snapshot at this index, whose database must stay.
    #[error("this member has received a different snapshot at entry {0}")]
    Conflict(u64),
}

impl<E: Into<Refusal>> From<E> for Rejection {
    fn from(error: E) -> Self {
        Self::Database(error.into())
    }
}

/// Checks the complete file at `path`, which came with `message`. Returns the message for Raft. The
/// file must be saved under the index of that one.
///
/// # Errors
/// Why the file must be removed, and the message dropped.
pub fn check<D: Disk>(
    dir: &DataDir<D>,
    path: &Path,
    mut message: Message,
) -> Result<Message, Rejection> {
    let labelled = message.snapshot.take().unwrap_or_default();
    let file = read(dir, path)?;
    let snapshot = describe(&file, &labelled, &message)?;
    check_contents(file)?;
    let is_label_kept = known_bug!("snapshot-database-ahead-of-index");
    let snapshot = if is_label_kept { *labelled } else { snapshot };
    check_earlier_file(dir, &snapshot, &message)?;
    Ok(Message { snapshot: Some(Box::new(snapshot)), ..message })
}

/// Opens a database without a lock, which could keep it from being installed.
fn read<D: Disk>(dir: &DataDir<D>, path: &Path) -> Result<ReadTx, Refusal> {
    let file = dir.disk.open(path, Open::Read).map_err(disk_error("open", path))?;
    Ok(bolt::read_file(file, path)?)
}

/// Reads all pages and the records that a start reads, in one pass.
fn check_contents(file: ReadTx) -> Result<(), Refusal> {
    let mut records = mvcc::RecordCheck::default();
    let problems = bolt::check_scope(&file, Scope::Buckets, |checked| {
        if let Checked::Record { bucket, key, value } = checked
            && bucket == Bucket::Key.name()
        {
            records.add(key, value);
        }
    });
    if let Some(corruption) = problems.into_iter().next() {
        return Err(bolt::Error::Corrupted(Box::new(corruption)).into());
    }
    Ok(apply::check_database_with(file, records)?)
}

fn disk_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> wal::Error {
    let path = path.to_owned();
    move |source| wal::Error::Io { action, path, source }
}

/// The snapshot that a database is, given the one that it came with. Its members are those that
/// apply will have after the installation, and Raft after a restart.
fn describe(file: &ReadTx, labelled: &Snapshot, message: &Message) -> Result<Snapshot, Rejection> {
    check_header(file)?;
    let mut backend = Backend::of_file(file.clone(), backend::Options::default())?;
    let ConsistentIndex { index, term } = backend.consistent_index();
    let applied = EntryId { term, index };
    let database = Database::read(backend.reader(), applied)?;
    let label = labelled.metadata.entry_id();
    let is_ahead = index > label.index;
    let term = if is_ahead || database.has_exact_term() { term } else { label.term };
    let fits_label = if is_ahead { term >= label.term } else { label == EntryId { term, index } };
    if !fits_label || !(1..=INDEX_MAX).contains(&index) || !(1..=message.term).contains(&term) {
        return Err(Rejection::Position { applied, labelled: label, leader_term: message.term });
    }

    let mut cluster = Cluster::restore(&backend)?;
    let mut members = LoggedMembers::new(&labelled.metadata.conf_state, &labelled.data);
    if is_ahead {
        members.follow(&cluster);
    }
    cluster.correct(&members, &mut backend)?;
    let metadata = SnapshotMetadata { conf_state: cluster.conf_state(), index, term };
    let snapshot = Snapshot { data: cluster.v2_snapshot(), metadata };
    let mut replay = wal::Replay::default();
    replay.metadata.node_id = message.to;
    if cluster.voters().next().is_none()
        || !cluster.members().all(|member| cluster::is_member_id(member.id))
        || database.has_other_members(&SnapshotRecord::from(&snapshot), &replay)
    {
        return Err(Rejection::Members);
    }
    Ok(snapshot)
}

/// A file that already has the snapshot's name is installed in place of the new one, so it must be
/// the same snapshot. It is removed if it is corrupted, or if etcd has saved it under too low an
/// index.
fn check_earlier_file<D: Disk>(
    dir: &DataDir<D>,
    snapshot: &Snapshot,
    message: &Message,
) -> Result<(), Rejection> {
    let index = snapshot.metadata.index;
    let path = match dir.snapshotter().db_path(index) {
        Err(wal::Error::NoDbSnapshot) => return Ok(()),
        path => path?,
    };
    let file = read(dir, &path).and_then(|file| check_contents(file.clone()).map(|()| file));
    match file {
        Ok(file) if ConsistentIndex::of_file(&file)?.index == index => {
            match describe(&file, snapshot, message) {
                Ok(earlier) if earlier.metadata == snapshot.metadata => Ok(()),
                _ => Err(Rejection::Conflict(index)),
            }
        }
        Ok(_) | Err(Refusal::Corrupted(_)) => {
            Ok(dir.disk.remove(&path).map_err(disk_error("remove", &path))?)
        }
        Err(refusal) => Err(refusal.into()),
    }
}
