//! The state that all parts of the transport share: the settings, the owner and the other members.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use raft::{Message, MessageType};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::Config;
use crate::event::{Event, Owner};
use crate::hex;
use crate::metrics::{Metrics, RECENTLY_REMOVED_MAX};
use crate::mismatch::MismatchLogLimiter;
use crate::peer::{Peer, Remote};
use crate::schedule::AlignedSchedule;
use crate::snapshot::Store;
use crate::snapshot::resume::LatestTransfer;
use crate::url::PeerUrl;

/// The delay before an event is retried when the owner's queue was full.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// The maximum number of members that are known only from their own requests, because such requests
/// must not exhaust memory.
/// DIFF(etcd): etcd has no such limit.
const REMOTES_MAX: usize = 64;

/// The state that all parts of the transport share.
pub(crate) struct Shared {
    pub(crate) config: Config,
    pub(crate) owner: Arc<dyn Owner>,
    pub(crate) snapshot_store: Arc<dyn Store>,
    pub(crate) metrics: Metrics,
    pub(crate) handle: Handle,
    /// The runtime of the thread `snapshots`.
    pub(crate) snapshot_runtime: Handle,
    /// When streams send link heartbeats and check their read timeouts.
    pub(crate) heartbeat_schedule: AlignedSchedule,
    /// When the peers are probed.
    pub(crate) probe_schedule: AlignedSchedule,
    pub(crate) latest_transfer: LatestTransfer,
    pub(crate) members: RwLock<Members>,
    pub(crate) mismatch_log_limiter: MismatchLogLimiter,
    /// Becomes true at shutdown.
    pub(crate) stopped: watch::Sender<bool>,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").field("config", &self.config).finish_non_exhaustive()
    }
}

/// The other members.
#[derive(Debug, Default)]
pub(crate) struct Members {
    pub(crate) peers: BTreeMap<u64, Arc<Peer>>,
    /// Members that are not in this member's Raft log yet. They are known only so that this member
    /// can respond to them.
    pub(crate) remotes: BTreeMap<u64, Remote>,
    /// The IDs of removed members. Their messages are rejected.
    pub(crate) removed: BTreeSet<u64>,
    /// The most recently removed peers, oldest first. They keep their series in the
    /// metrics.
    recently_removed: VecDeque<u64>,
    pub(crate) is_stopped: bool,
}

/// Why a message is not passed to Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rejected {
    #[error("cannot process message from removed member")]
    Removed,
    #[error("cannot process message to mismatch member")]
    Mismatch,
    #[error("cannot process snapshot without its database")]
    NoDatabase,
}

/// What became of a message that arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MessageOutcome {
    Delivered,
    Full,
    Rejected(Rejected),
}

impl Shared {
    /// Like [`Shared::deliver_any`], for a message that came without a database.
    pub(crate) fn deliver(&self, message: Message) -> MessageOutcome {
        // DIFF(etcd): etcd records such a snapshot, and then panics at each start.
        if message.msg_type == MessageType::Snap && self.owner.has_database() {
            return MessageOutcome::Rejected(Rejected::NoDatabase);
        }
        self.deliver_any(message)
    }

    /// Passes a message to Raft, unless its sender was removed or it is for another member.
    pub(crate) fn deliver_any(&self, message: Message) -> MessageOutcome {
        if self.is_removed(message.from) {
            warn!(
                "local-member-id" = hex(self.config.id),
                "removed-member-id" = hex(message.from),
                "rejected Raft message from removed member"
            );
            return MessageOutcome::Rejected(Rejected::Removed);
        }
        if message.to != self.config.id {
            warn!(
                "local-member-id" = hex(self.config.id),
                "mismatch-member-id" = hex(message.to),
                "rejected Raft message to mismatch member"
            );
            return MessageOutcome::Rejected(Rejected::Mismatch);
        }
        if message.msg_type.is_local() {
            // Dropped without an error, as in etcd. Honest peers never send messages of local
            // types.
            return MessageOutcome::Delivered;
        }
        match self.owner.event(Event::Message(message)) {
            None => MessageOutcome::Delivered,
            Some(_) => MessageOutcome::Full,
        }
    }

    /// Whether the owner accepts messages from a member with this handshake metadata.
    pub(crate) fn admits(&self, from: u64, handshake_metadata: &[u8]) -> bool {
        handshake_metadata.is_empty() || self.owner.admits(from, handshake_metadata)
    }

    /// Reports an event that must not be lost: it is retried until the owner accepts it.
    pub(crate) fn report(self: &Arc<Self>, event: Event) {
        let Some(mut event) = self.owner.event(event) else { return };
        let shared = Arc::clone(self);
        self.handle.spawn(async move {
            let mut stopped = shared.stopped.subscribe();
            while !*stopped.borrow_and_update() {
                tokio::time::sleep(RETRY_INTERVAL).await;
                match shared.owner.event(event) {
                    None => return,
                    Some(returned) => event = returned,
                }
            }
        });
    }

    pub(crate) fn is_removed(&self, id: u64) -> bool {
        self.members.read().removed.contains(&id)
    }

    pub(crate) fn peer(&self, id: u64) -> Option<Arc<Peer>> {
        self.members.read().peers.get(&id).cloned()
    }

    /// Stops a peer that has left the cluster, and removes the series of those that left long
    /// before it. That includes series which their last requests have created again.
    pub(crate) fn retire(&self, peer: &Peer) {
        peer.stop();
        let mut members = self.members.write();
        members.recently_removed.push_back(peer.id);
        if members.recently_removed.len() > RECENTLY_REMOVED_MAX {
            members.recently_removed.pop_front();
        }
        self.metrics.remove_peers(&|id| {
            members.removed.contains(&id) && !members.recently_removed.contains(&id)
        });
    }

    /// The label of member `id` in the metrics.
    pub(crate) fn label(&self, id: u64) -> String {
        let members = self.members.read();
        let is_known = members.peers.contains_key(&id) || members.remotes.contains_key(&id);
        if is_known || id == self.config.id { hex(id) } else { "unknown".to_owned() }
    }

    /// Remembers the URLs of a member that is not a peer yet, so that this member can respond to
    /// it.
    pub(crate) fn add_remote(self: &Arc<Self>, id: u64, urls: &[String]) {
        let mut members = self.members.write();
        if members.is_stopped
            || id == self.config.id
            || members.peers.contains_key(&id)
            || members.remotes.contains_key(&id)
            || members.removed.contains(&id)
        {
            return;
        }
        if members.remotes.len() >= REMOTES_MAX {
            warn!("remote-peer-id" = hex(id), "ignored a new remote peer; there are too many");
            return;
        }
        let parsed = match PeerUrl::parse_all(urls) {
            Ok(parsed) => parsed,
            Err(err) => {
                warn!("remote-peer-id" = hex(id), error = %err, "ignored URLs of a remote peer");
                return;
            }
        };
        members.remotes.insert(id, Remote::start(self, id, parsed));
        info!(
            "local-member-id" = hex(self.config.id),
            "remote-peer-id" = hex(id),
            "remote-peer-urls" = urls.join(","),
            "added new remote peer"
        );
    }
}
