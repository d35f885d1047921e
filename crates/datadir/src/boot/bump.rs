//! Bumps the revision after a forced start that may have lost writes, as a restore does.
//!
//! Clients may have seen revisions that only the other voters had. No entry can bump the revision,
//! so the member applies its WAL, bumps its database, and records that as a snapshot. Members that
//! join later get the snapshot instead of the entries.
//!
//! The entries of the forced start end with a *marker*, and are saved atomically with it. A member
//! that runs appends an entry at its election. So while the marker is the last entry, and no
//! snapshot covers it, the member has not run, and any start completes the remaining steps.
//!
//! DIFF(etcd): etcd gives the revisions of lost writes to new ones.

use backend::Backend;
use bytes::Bytes;
use platform::Disk;
use raft::{ConfChange, ConfChangeType, Entry, EntryId, EntryType, Snapshot, SnapshotMetadata};

use super::error::Error;
use super::open::Opened;
use super::replay::apply_entries;
use super::state::State;
use crate::Persist;

const MARKER_CONTEXT: &[u8] = b"bump-revision";

/// The marker of this member. It removes no member, so applying it changes nothing, also in etcd.
pub(super) fn marker(member_id: u64) -> ConfChange {
    ConfChange {
        change_type: ConfChangeType::RemoveNode,
        node_id: raft::NONE,
        context: Bytes::from_static(MARKER_CONTEXT),
        id: member_id,
    }
}

/// The member whose marker this entry is. Applying the entry does not bump the revision.
pub(crate) fn marker_of(entry: &Entry) -> Option<u64> {
    if entry.entry_type != EntryType::ConfChange {
        return None;
    }
    let change = ConfChange::decode(entry.data.clone()).ok()?;
    (change.node_id == raft::NONE && change.context == MARKER_CONTEXT).then_some(change.id)
}

/// The marker of a forced start that is not complete.
pub(super) fn pending_marker(state: &State) -> Option<EntryId> {
    let last = state.entries.last()?;
    (marker_of(last) == Some(state.cluster.local_id())).then(|| last.id())
}

impl<D: Disk> Opened<D> {
    /// Applies the entries up to `marker`, bumps the revision, and replaces the log by a snapshot.
    /// The WAL must be open.
    pub(super) fn bump(mut self, state: &mut State, marker: EntryId) -> Result<Self, Error> {
        if state.applied < marker.index {
            let unapplied =
                |entry: &Entry| (state.applied + 1..marker.index).contains(&entry.index);
            let entries: Vec<_> =
                state.entries.iter().filter(|it| unapplied(it)).cloned().collect();
            let committer = &mut self.storage.committer;
            let options = self.options.replay.clone();
            let mut applier =
                apply_entries(self.backend, committer, state.cluster.clone(), options, &entries)?;
            state.cluster.clone_from(applier.cluster());
            // One commit has both the bump and the marker's index, so no crash repeats the bump.
            let backend = applier.backend_at_start();
            let revision =
                mvcc::stored_revision(&backend.reader()).map_err(apply::RestoreError::Store)?;
            mvcc::bump_revision(backend, mvcc::fresh_revision(revision, self.options.unix_time));
            backend.set_consistent_index(marker.index, marker.term);
            if let Some(batch) = backend.freeze() {
                committer.commit(batch)?;
            }
            drop(applier);
            self.backend = Backend::of_file(committer.view(), self.options.backend.clone())?;
        }
        let EntryId { term, index } = marker;
        let metadata = SnapshotMetadata { conf_state: state.cluster.conf_state(), index, term };
        state.hard_state.commit = index;
        self.storage = self.storage.persist(&Persist {
            snapshot: Some(Snapshot { data: state.cluster.v2_snapshot(), metadata }),
            hard_state: Some(state.hard_state),
            must_sync: true,
            ..Persist::default()
        })?;
        state.entries.clear();
        state.snapshot = marker;
        state.applied = index;
        Ok(self)
    }
}
