//! Bootstraps a new cluster on an existing database, for a restore or a failover.
//!
//! The new log has one entry for each member, and a snapshot after them.

use std::path::Path;

use backend::Backend;
use cluster::{Cluster, Member, RestoreError};
use platform::Disk;
use raft::{
    ConfChange, ConfChangeType, ConfState, Entry, EntryType, HardState, Snapshot, SnapshotMetadata,
};
use wal::snap::Snapshotter;
use wal::{SnapshotRecord, Wal};

/// The term of all entries in the new log.
pub const TERM: u64 = 1;

/// Writes the members of `cluster` to the database, and its consistent index in the new Raft log.
///
/// # Errors
/// If the database is corrupted.
pub fn prepare_database(cluster: &Cluster, backend: &mut Backend) -> Result<(), RestoreError> {
    cluster.replace_members(backend)?;
    backend.set_consistent_index(last_index(cluster), TERM);
    Ok(())
}

/// The index of the last entry in the new log.
fn last_index(cluster: &Cluster) -> u64 {
    cluster.members().len() as u64
}

/// Writes the WAL and its snapshot for the local member of `cluster`.
///
/// # Errors
/// If there is a WAL already, or the disk fails.
pub fn write_log<D: Disk>(
    disk: &D,
    cluster: &Cluster,
    snap_dir: &Path,
    wal_dir: &Path,
    options: wal::Options,
) -> Result<(), wal::Error> {
    let metadata = SnapshotMetadata {
        conf_state: conf_state(cluster),
        index: last_index(cluster),
        term: TERM,
    };
    let snapshotter = Snapshotter::new(disk.clone(), snap_dir);
    snapshotter.save(&Snapshot { data: cluster.v2_snapshot(), metadata })?;
    write_wal(disk, cluster, wal_dir, options)
}

fn conf_state(cluster: &Cluster) -> ConfState {
    ConfState { auto_leave: None, ..cluster.conf_state() }
}

/// Like [`write_log`], without the file of the snapshot.
pub(crate) fn write_wal<D: Disk>(
    disk: &D,
    cluster: &Cluster,
    wal_dir: &Path,
    options: wal::Options,
) -> Result<(), wal::Error> {
    let index = last_index(cluster);
    let term = TERM;
    let conf_state = conf_state(cluster);
    let ids = wal::Metadata { node_id: cluster.local_id(), cluster_id: cluster.id() };
    let mut wal = Wal::create(disk.clone(), wal_dir, &ids, options)?;
    let entries: Vec<Entry> =
        cluster.members().zip(1..).map(|(member, index)| entry_that_adds(member, index)).collect();
    let vote = *conf_state.voters.first().expect("the restored member is a voter");
    wal.save(&HardState { term, vote, commit: index }, &entries, true)?;
    wal.save_snapshot(&SnapshotRecord { index, term, conf_state: Some(conf_state) })?;
    wal.close()
}

fn entry_that_adds(member: &Member, index: u64) -> Entry {
    let context = member.to_json().into();
    let change =
        ConfChange { change_type: ConfChangeType::AddNode, node_id: member.id, context, id: 0 };
    Entry {
        term: TERM,
        index,
        entry_type: EntryType::ConfChange,
        data: change.encode_to_vec().into(),
    }
}
