//! The first start of a member, whose WAL is empty: it bootstraps a cluster with others, or joins
//! an existing one.

use cluster::{Cluster, Member};
use platform::Disk;
use raft::{ConfState, Peer};
use wal::Metadata;

use super::{Error, Loaded, Opened, Start, other_peers};
use crate::Boot;
use crate::origin::Beginning;

/// How a member without a WAL starts.
#[derive(Debug)]
pub struct FirstStart {
    /// Its ID, and that of the cluster.
    pub ids: Metadata,
    /// [`Boot::New`] or [`Boot::Join`].
    pub boot: Boot,
    /// The other members, with their peer URLs.
    pub peers: Vec<(u64, Vec<String>)>,
}

impl FirstStart {
    /// The member `local_id` bootstraps this cluster.
    pub fn found(cluster: &Cluster, local_id: u64) -> Self {
        let to_peer = |member: &Member| Peer { id: member.id, context: member.to_json().into() };
        let boot = Boot::New(cluster.members().map(to_peer).collect());
        Self { boot, ..Self::join(cluster, local_id) }
    }

    /// The member `local_id` joins this cluster.
    pub fn join(cluster: &Cluster, local_id: u64) -> Self {
        let ids = Metadata { node_id: local_id, cluster_id: cluster.id() };
        Self { ids, boot: Boot::Join, peers: other_peers(cluster, local_id) }
    }

    /// How self-healing has decided to start the member. `None` if the flags decide.
    pub fn admitted(start: &Start) -> Option<Self> {
        let Start::Replacement(cluster) = start else { return None };
        Some(Self::join(cluster, cluster.local_id()))
    }
}

impl<D: Disk> Opened<D> {
    /// Starts a member that has no state. A first start that was interrupted before anything was in
    /// the WAL is redone: without the entries that add the initial members, none of them could ever
    /// be elected. If the flags no longer name any peer, an interrupted join goes on under the IDs
    /// in the WAL, as in etcd, and the leader dials the member.
    ///
    /// # Errors
    /// If the IDs are not those of the WAL, or not those that self-healing has admitted, or if the
    /// disk fails.
    pub fn begin(mut self, first_start: FirstStart, start: &Start) -> Result<Loaded<D>, Error> {
        let FirstStart { ids, boot, peers } = match (self.logged_ids, start) {
            (Some(ids), Start::Ordinary)
                if ids != first_start.ids && first_start.peers.is_empty() =>
            {
                FirstStart { ids, boot: Boot::Join, ..first_start }
            }
            _ => first_start,
        };
        if let Start::First(listed) = start
            && *listed != ids.node_id
        {
            return Err(Error::OtherId(*listed, ids.node_id));
        }
        // DIFF(etcd): etcd ignores the flags, and runs under the IDs in the WAL without any member.
        if let Some(logged) = self.logged_ids.filter(|logged| *logged != ids) {
            return Err(Error::OtherLog { wal_dir: self.storage.dir.wal_dir, logged, wanted: ids });
        }
        self.storage.create_log(&ids)?;
        // Members are added by the entries of the log, here as always.
        let mut cluster = Cluster::from_members(ids.cluster_id, []);
        cluster.set_ids(ids.node_id, ids.cluster_id);
        cluster.set_max_learners(self.options.max_learners);
        Ok(Loaded {
            member_id: ids.node_id,
            cluster,
            beginning: if matches!(boot, Boot::New(_)) {
                Beginning::Empty
            } else {
                Beginning::Unknown
            },
            backend: self.backend,
            storage: self.storage,
            boot,
            conf_state: ConfState::default(),
            snapshot_index: 0,
            forced: None,
            peers,
        })
    }
}
