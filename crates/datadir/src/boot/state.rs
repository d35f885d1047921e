//! What the database and the WAL say about a member that has run before.

use std::io::ErrorKind;

use backend::Backend;
use cluster::{Cluster, Correction, LoggedMembers};
use platform::Disk;
use raft::{ConfChange, Entry, EntryId, EntryType, HardState, Snapshot};
use wal::{Replay, SnapshotRecord, snap};

use crate::DataDir;
use crate::pairing::has_only_bootstrapped;
use crate::survey::Refusal;

/// The state of a member that has been started before.
#[derive(Debug)]
pub struct State {
    /// The members at the last applied entry, with the IDs from the WAL.
    pub cluster: Cluster,
    /// Corrections of member records that an old release had stored wrongly.
    pub corrections: Vec<Correction>,
    /// The last hard state in the WAL.
    pub hard_state: HardState,
    /// The last entry that the newest snapshot covers.
    pub(super) snapshot: EntryId,
    /// The entries after it.
    pub(super) entries: Vec<Entry>,
    /// The last entry that the database has applied.
    pub(super) applied: u64,
}

impl State {
    /// Changes the database only in memory. The `.snap` files are only used to correct the members
    /// in databases of old releases.
    pub(super) fn restore<D: Disk>(
        backend: &mut Backend,
        dir: &DataDir<D>,
        snapshot_record: &SnapshotRecord,
        replay: Replay,
    ) -> Result<Option<Self>, Refusal> {
        let Replay { metadata, hard_state, entries, .. } = replay;
        let applied = backend.consistent_index().index;
        if snapshot_record.index == 0 && hard_state.is_empty() {
            if applied == 0 {
                return Ok(None);
            }
            // etcd applies the entries of a bootstrap before they are in its WAL. With only some of
            // the initial members, this one could elect itself, so the bootstrap is redone.
            if has_only_bootstrapped(&backend.reader(), backend.consistent_index().term) {
                Cluster::default().replace_members(backend)?;
                backend.set_consistent_index(0, 0);
                return Ok(None);
            }
        }
        let mut cluster = Cluster::restore(backend)?;
        cluster.set_ids(metadata.node_id, metadata.cluster_id);
        let mut corrections = Vec::new();
        if LoggedMembers::count_in(&backend.reader())?
            && let Some(wal_members) = members_from_wal(dir, snapshot_record, &entries, applied)?
        {
            corrections = cluster.correct(&wal_members, backend)?;
        }
        let snapshot = EntryId { term: snapshot_record.term, index: snapshot_record.index };
        Ok(Some(Self { cluster, corrections, hard_state, snapshot, entries, applied }))
    }
}

/// Reads the `.snap` file of a snapshot; `None` if it is missing or corrupted.
pub(super) fn snapshot_file<D: Disk>(
    dir: &DataDir<D>,
    record: &SnapshotRecord,
) -> Result<Option<Snapshot>, wal::Error> {
    let name = snap::snap_name(record.term, record.index);
    match snap::read(&dir.disk, &dir.snap_dir().join(name)) {
        Err(wal::Error::Corrupt { .. }) => Ok(None),
        Err(wal::Error::Io { source, .. }) if source.kind() == ErrorKind::NotFound => Ok(None),
        file => file.map(Some),
    }
}

/// The members at the last applied entry, according to the snapshot and the WAL. `None` if it is
/// unknown who was a member when the snapshot was taken: releases before 3.5 store this only in the
/// `.snap` file.
pub(super) fn members_from_wal<D: Disk>(
    dir: &DataDir<D>,
    snapshot_record: &SnapshotRecord,
    entries: &[Entry],
    applied: u64,
) -> Result<Option<LoggedMembers>, wal::Error> {
    let mut wal_members = if snapshot_record.index == 0 {
        LoggedMembers::default()
    } else {
        let file = snapshot_file(dir, snapshot_record)?;
        let file_conf_state = file.as_ref().map(|file| &file.metadata.conf_state);
        let Some(conf_state) = snapshot_record.conf_state.as_ref().or(file_conf_state) else {
            return Ok(None);
        };
        LoggedMembers::new(conf_state, file.as_ref().map_or(&[], |file| &file.data))
    };
    for entry in entries.iter().take_while(|entry| entry.index <= applied) {
        if entry.entry_type == EntryType::ConfChange
            && let Ok(change) = ConfChange::decode(entry.data.clone())
        {
            wal_members.change(&change);
        } else if entry.entry_type == EntryType::Normal
            && let Some((id, attributes)) = apply::legacy::published(&entry.data)
        {
            wal_members.publish(id, attributes);
        }
    }
    Ok(Some(wal_members))
}
