//! Restarts a member that has run before.

use std::path::PathBuf;

use backend::Backend;
use cluster::{Cluster, Correction, LoggedMembers, Version};
use known_bugs::known_bug;
use platform::Disk;
use raft::{ConfChange, Entry, EntryId, EntryType, HardState};
use wal::snap::Snapshotter;
use wal::{Metadata, Replay, SnapshotRecord, Wal};

use super::inspect::{CatchUp, Inspection};
use super::{Error, Loaded, Opened, Start, accepts_learners, force, other_peers};
use crate::Boot;

/// The state of a member that has been started before.
#[derive(Debug)]
pub struct State {
    /// Whether the last snapshot or the WAL has v2 API keys, which are not kept.
    pub has_v2_keys: bool,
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

impl<D: Disk> Opened<D> {
    /// Calls [`Opened::inspect`] and then [`Opened::open_log`], with apply's default options.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn read_log(&mut self) -> Result<Option<State>, Error> {
        let Some(inspection) = self.inspect()? else { return Ok(None) };
        self.open_log(inspection, apply::Options::default())
    }

    /// Opens the WAL at its newest snapshot, and brings an older database up to that snapshot.
    /// `options` are used for a replay. Returns `None` if the first start has ended before its
    /// first entry was on disk.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn open_log(
        &mut self,
        inspection: Inspection,
        options: apply::Options,
    ) -> Result<Option<State>, Error> {
        let Inspection { snapshot_record, reading, catch_up, began_empty } = inspection;
        let disk = self.files.disk.clone();
        // Opening fsyncs the WAL. A killed process may have left the record unsynced, and the
        // database must not get ahead of it.
        let (wal, replay) = Wal::open_after(disk, &self.files.wal_dir, reading, self.options.log)?;
        match catch_up {
            CatchUp::NotNeeded => {}
            CatchUp::Install(path) => {
                self.backend = self.committer.install(&path, self.backend.options().clone())?;
            }
            CatchUp::Replay(entries) => self.replay(&entries, &snapshot_record, options)?,
        }
        self.log = Some(wal);
        self.began_empty = began_empty;
        self.logged_ids = Some(replay.metadata);
        self.is_repaired = replay.is_repaired;
        State::restore(&mut self.backend, &self.snapshotter, &snapshot_record, replay)
    }

    /// Starts a member with the state that [`Opened::read_log`] has found.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn resume(mut self, mut state: State, start: &Start) -> Result<Loaded<D>, Error> {
        if !accepts_learners(&state.cluster, self.options.max_learners) {
            return Err(Error::TooManyLearners);
        }
        let is_forced = matches!(start, Start::Forced);
        let forced = if is_forced { Some(force::force_new_cluster(&mut state)?) } else { None };
        let State { mut cluster, hard_state, snapshot, entries, applied, .. } = state;
        cluster.set_max_learners(self.options.max_learners);
        sync_storage_version(&cluster, &mut self.backend)?;
        // etcd 3.4 does not store this term. A snapshot takes it from the database, and with a
        // wrong one its receiver would reject all later appends.
        let mut entry_ids = entries.iter().map(Entry::id).chain([snapshot]);
        if let Some(entry) = entry_ids.find(|entry| entry.index == applied) {
            self.backend.set_consistent_index(applied, entry.term);
        }
        let ids = Metadata { node_id: cluster.local_id(), cluster_id: cluster.id() };
        let peers = match start {
            // A successor may not have applied the entries that add the present members.
            Start::Successor(admitted) if cluster.member(ids.node_id).is_none() => {
                other_peers(admitted, ids.node_id)
            }
            _ => Vec::new(),
        };
        let conf_state = cluster.conf_state();
        let boot = Boot::Restart {
            hard_state,
            before_first: snapshot,
            entries,
            conf_state: conf_state.clone(),
            applied,
        };
        Ok(Loaded {
            member_id: ids.node_id,
            cluster,
            began_empty: self.began_empty,
            storage: self.into_storage(&ids)?,
            boot,
            conf_state,
            snapshot_index: snapshot.index,
            forced,
            peers,
        })
    }
}

/// The path of the snapshot's database, if the member's own is older.
pub(super) fn newer_database<D: Disk>(
    backend: &Backend,
    snapshotter: &Snapshotter<D>,
    snapshot_record: &SnapshotRecord,
) -> Result<Option<PathBuf>, wal::Error> {
    if known_bug!("restart-keeps-old-database") {
        return Ok(None);
    }
    if backend.consistent_index().index >= snapshot_record.index {
        return Ok(None);
    }
    snapshotter.db_path(snapshot_record.index).map(Some)
}

impl State {
    /// Changes the database only in memory. The `.snap` files are only used to correct the members
    /// in databases of old releases.
    pub(super) fn restore<D: Disk>(
        backend: &mut Backend,
        snapshotter: &Snapshotter<D>,
        snapshot_record: &SnapshotRecord,
        replay: Replay,
    ) -> Result<Option<Self>, Error> {
        let Replay { metadata, hard_state, entries, .. } = replay;
        let applied = backend.consistent_index().index;
        if applied == 0 && snapshot_record.index == 0 && hard_state.is_empty() {
            return Ok(None);
        }
        let mut cluster = Cluster::restore(backend)?;
        cluster.set_ids(metadata.node_id, metadata.cluster_id);
        let mut corrections = Vec::new();
        let mut has_v2_keys = false;
        if LoggedMembers::count_in(&backend.reader())?
            && let Some(wal_members) =
                members_from_wal(snapshotter, snapshot_record, &entries, applied)?
        {
            corrections = cluster.correct(&wal_members, backend)?;
            has_v2_keys = wal_members.has_v2_keys()
                || entries.iter().any(|entry| apply::legacy::writes_v2_key(&entry.data));
        }
        let snapshot = EntryId { term: snapshot_record.term, index: snapshot_record.index };
        Ok(Some(Self { has_v2_keys, cluster, corrections, hard_state, snapshot, entries, applied }))
    }
}

/// Sets the database's storage version to that of the cluster. etcd writes it some time after the
/// cluster's version, and may have stopped in between.
fn sync_storage_version(
    cluster: &Cluster,
    backend: &mut Backend,
) -> Result<(), cluster::RestoreError> {
    let decided = cluster.version().filter(|version| *version > Version::CLUSTER_MIN);
    if let Some(version) = decided.map(Version::storage)
        && version != cluster::load_storage_version(&backend.reader())?
    {
        cluster::save_storage_version(version, backend);
    }
    Ok(())
}

/// The members at the last applied entry, according to the snapshot and the WAL. `None` if it is
/// unknown who was a member when the snapshot was taken: releases before 3.5 store this only in the
/// `.snap` file.
fn members_from_wal<D: Disk>(
    snapshotter: &Snapshotter<D>,
    snapshot_record: &SnapshotRecord,
    entries: &[Entry],
    applied: u64,
) -> Result<Option<LoggedMembers>, wal::Error> {
    let mut wal_members = if snapshot_record.index == 0 {
        LoggedMembers::default()
    } else {
        let file = match snapshotter.load_newest_available(std::slice::from_ref(snapshot_record)) {
            Ok(file) => Some(file),
            Err(wal::Error::NoSnapshot) => None,
            Err(err) => return Err(err),
        };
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
