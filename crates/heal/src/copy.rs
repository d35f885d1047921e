//! A copy of another member's database, which takes the place of a corrupted one.
//!
//! It is recorded in the WAL like a snapshot from the leader. The WAL keeps its vote and the
//! entries after the copy, unless they contradict it, so the member forgets nothing that a quorum
//! can count on.

use std::io;

use backend::Backend;
use cluster::Cluster;
use cluster::hashes::revision_to_ask;
use datadir::boot::check_all_pages;
use datadir::{LogStep, LogWriter};
use mvcc::KvHash;
use platform::Disk;
use raft::{EntryId, HardState, Snapshot, SnapshotMetadata};
use wal::Wal;
use wal::snap::db_name;

use crate::HealFiles;
use crate::local_data::{IntactWal, last_applied};

/// The compact revision of a store that was never compacted, as in etcd.
const NEVER_COMPACTED: i64 = -1;

/// The revision at which other members are queried for the hash of a file; `None` if it cannot be
/// read.
#[must_use]
pub fn revision_to_compare(file: &bolt::ReadTx) -> Option<i64> {
    let reader = backend::Reader::of_file(file.clone());
    let revision = mvcc::stored_revision(&reader).ok()?.max(1);
    let compacted = mvcc::stored_compact_revision(&reader).ok()?;
    Some(revision_to_ask(revision, compacted.unwrap_or(NEVER_COMPACTED)))
}

/// A copy whose pages are intact, and which continues a member's WAL.
#[derive(Debug)]
pub(crate) struct DatabaseCopy {
    pub(crate) applied: EntryId,
    pub(crate) hash: KvHash,
    cluster: Cluster,
}

impl DatabaseCopy {
    /// Reads the file at [`HealFiles::copy_path`]. `None` if it is of no use.
    pub(crate) fn read<D: Disk>(files: &HealFiles<D>, wal_state: &IntactWal) -> Option<Self> {
        // This checks that the file exists, because a backend would create a missing one.
        drop(bolt::open_read_only(&files.0.disk, &files.copy_path()).ok()?);
        let options = backend::Options { map_bytes: 0, ..backend::Options::default() };
        let (backend, _) = Backend::open(files.0.disk.clone(), &files.copy_path(), options).ok()?;
        let reader = backend.reader();
        check_all_pages(&reader).ok()?;
        let applied = last_applied(&reader)
            .filter(|applied| applied.index >= wal_state.snapshot.index && applied.term > 0)?;
        let mut cluster = Cluster::restore(&backend).ok()?;
        cluster.set_ids(wal_state.ids.node_id, wal_state.ids.cluster_id);
        cluster.member(wal_state.ids.node_id)?;
        let (hash, _) = mvcc::Store::read_only(reader).ok()?.hash_kv(0).ok()?;
        Some(Self { applied, hash, cluster })
    }

    /// Quarantines the database, and installs the copy. After a crash, startup finds one of the
    /// two, and a WAL that matches it.
    pub(crate) fn install<D: Disk>(
        &self,
        files: &HealFiles<D>,
        wal_state: &IntactWal,
    ) -> io::Result<()> {
        let disk = &files.0.disk;
        let dir = files.0.snap_dir();
        let staged_path = dir.join(db_name(self.applied.index));
        disk.rename(&files.copy_path(), &staged_path)?;
        disk.sync_dir_if_possible(&dir)?;
        self.record_in_wal(files, wal_state).map_err(io::Error::other)?;
        files.quarantine_database()?;
        disk.rename(&staged_path, &files.0.database_path())?;
        disk.sync_dir_if_possible(&dir)
    }

    fn record_in_wal<D: Disk>(
        &self,
        files: &HealFiles<D>,
        wal_state: &IntactWal,
    ) -> Result<(), wal::Error> {
        let EntryId { term, index } = self.applied;
        let metadata = SnapshotMetadata { conf_state: self.cluster.conf_state(), index, term };
        let snapshot = Snapshot { data: self.cluster.v2_snapshot(), metadata };
        let (wal, replay) = Wal::open(
            files.0.disk.clone(),
            &files.0.wal_dir,
            &wal_state.snapshot,
            wal::Options::default(),
        )?;
        let stored_hard_state = replay.hard_state;
        let hard_state = HardState {
            term: stored_hard_state.term.max(term),
            vote: if term > stored_hard_state.term { raft::NONE } else { stored_hard_state.vote },
            commit: stored_hard_state.commit.max(index),
        };
        let snapshotter = files.0.snapshotter();
        let mut writer = LogWriter { log: wal, snapshotter };
        writer.perform(LogStep::RecordSnapshot(&snapshot))?;
        writer.perform(LogStep::Save { hard_state, entries: &[], must_sync: true })?;
        writer.log.close()
    }
}
