//! Finds the peers that a member must [ask](cluster::old_peers) before it changes etcd's files.

use backend::{Backend, Reader};
use cluster::{Cluster, Version};
use platform::Disk;

use super::error::Error;
use super::prepare::Prepared;
use super::start::Start;
use super::state::members_from_wal;
use crate::pairing::is_written_by_etcd;
use crate::survey::{Continuation, Refusal, applied_index};

impl<D: Disk> Prepared<D> {
    /// Returns the member's cluster if its peers may run etcd 3.4 or older. Returns `None` if this
    /// server has run on the directory before, because that start has checked their releases.
    ///
    /// # Errors
    /// If the database or the snapshot cannot be read.
    pub fn old_cluster(&self, start: &Start) -> Result<Option<Cluster>, Error> {
        match start {
            Start::Forced => Ok(None),
            _ => self.read_old_cluster().map_err(Error::Refused),
        }
    }

    fn read_old_cluster(&self) -> Result<Option<Cluster>, Refusal> {
        let Some(Continuation { wal, database: Some(file), has_outrun_wal, .. }) =
            &self.accepted.continuation
        else {
            return Ok(None);
        };
        if !is_written_by_etcd(file) {
            return Ok(None);
        }
        let reader = Reader::of_file(file.clone());
        if cluster::load_version(&reader)? >= Some(Version::PEER_MIN)
            || cluster::load_storage_version(&reader)?.is_some()
        {
            return Ok(None);
        }
        // The database may lack the last changes, and old releases have stored some wrongly.
        let mut backend = Backend::of_file(file.clone(), backend::Options::default())?;
        let mut cluster = Cluster::restore(&backend)?;
        let replay = wal.replay();
        let commit = replay.hard_state.commit;
        let last = if *has_outrun_wal { commit } else { commit.max(applied_index(file)) };
        let dir = &self.locked.dir;
        if let Some(mut members) = members_from_wal(dir, &wal.snapshot, &replay.entries, last)? {
            if *has_outrun_wal {
                members.follow(&cluster);
            }
            cluster.correct(&members, &mut backend)?;
        }
        cluster.set_ids(replay.metadata.node_id, replay.metadata.cluster_id);
        let has_peers = cluster.member(cluster.local_id()).is_some() && cluster.members().len() > 1;
        Ok(has_peers.then_some(cluster))
    }
}
