//! Restarts a member that has run before.

use backend::Backend;
use cluster::{Cluster, Version};
use platform::Disk;
use raft::Entry;

use super::{Error, ForceFlag, Loaded, Opened, Start, State, bump, force, other_peers};
use crate::{Boot, StateFile};

impl<D: Disk> Opened<D> {
    /// Starts a member with the state that [`Prepared::open`](super::Prepared::open) has found.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn resume(mut self, mut state: State, start: &Start) -> Result<Loaded<D>, Error> {
        // Another process may have spent the flag before this one had the lock.
        let flag = ForceFlag::read(&self.storage.dir, matches!(start, Start::Forced));
        let is_forced = flag.map_err(|source| {
            let path = self.storage.dir.state_path(StateFile::Forced);
            Error::Folder { operation: "open", path, source }
        })? == ForceFlag::New;
        let changes = is_forced
            .then(|| force::force_new_cluster(&mut state, &self.options.peer_urls))
            .transpose()?;
        state.cluster.set_max_learners(self.options.max_learners);
        sync_storage_version(&state.cluster, &mut self.backend)?;
        let marker = bump::pending_marker(&state);
        if is_forced || marker.is_some() {
            // A member that cannot start on its database must be able to return to its cluster.
            apply::check_database(self.storage.committer.view())?;
            self.storage.remove_orphans()?;
            self.storage = self.storage.open_log()?;
        }
        let forced = changes.map(|changes| self.storage.force(changes)).transpose()?;
        if let Some(marker) = marker {
            self = self.bump(&mut state, marker)?;
        }
        let State { cluster, hard_state, snapshot, entries, applied, .. } = state;
        // etcd 3.4 does not store this term. A snapshot takes it from the database, and with a
        // wrong one its receiver would reject all later appends.
        let mut entry_ids = entries.iter().map(Entry::id).chain([snapshot]);
        if let Some(entry) = entry_ids.find(|entry| entry.index == applied) {
            self.backend.set_consistent_index(applied, entry.term);
        }
        let member_id = cluster.local_id();
        let peers = match start {
            // A replacement may not have applied the entries that add the present members.
            Start::Replacement(admitted) if cluster.member(member_id).is_none() => {
                other_peers(admitted, member_id)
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
            member_id,
            cluster,
            beginning: self.beginning,
            backend: self.backend,
            storage: self.storage,
            boot,
            conf_state,
            snapshot_index: snapshot.index,
            forced,
            peers,
        })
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
