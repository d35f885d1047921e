//! What connects a reactor to the rest of the member.

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::mpsc::{self, SyncSender};

use api::Error;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::{Activity, Limits, Metrics, SharedTask, State, Tracer};

/// The queues and the shared state that a reactor uses. Each reactor has its own clone.
#[derive(Clone, Debug)]
pub struct Link {
    /// To consensus. If this queue is full, requests are rejected with "too many requests".
    pub consensus: tokio::sync::mpsc::Sender<replica::Event>,
    /// The task behind that queue. A lightly loaded reactor runs it inline.
    pub consensus_task: SharedTask,
    /// To the apply thread. If this queue is full, a limited number of commands waits in the
    /// reactor.
    pub apply: SyncSender<apply::Input>,
    /// To the watch hub. If this queue is full, watch requests wait in the reactor.
    pub watch: Arc<dyn WatchQueue>,
    /// To the task that forwards requests to the leader, which may be this member. If this queue is
    /// full, requests are rejected with "too many requests".
    pub leader: tokio::sync::mpsc::Sender<ForwardedRequest>,
    /// Reads the key space with everything that was applied.
    pub reader: mvcc::Reader,
    /// Reads the leases and their keys.
    pub leases: lease::Reader,
    /// The member's state.
    pub state: Arc<State>,
    /// Limits of requests.
    pub limits: Arc<Limits>,
    /// The member's metrics.
    pub metrics: Arc<Metrics>,
    /// `None` if distributed tracing is off.
    pub tracer: Option<Tracer>,
    /// Where calls are recorded.
    pub activity: Arc<Activity>,
}

impl Link {
    /// Sends an event to consensus, without waiting for capacity in its queue.
    pub(crate) fn send_to_consensus(&self, event: replica::Event) -> Result<(), Error> {
        self.consensus.try_send(event).map_err(|err| match err {
            TrySendError::Full(_) => Error::TooManyRequests,
            TrySendError::Closed(_) => Error::Stopped,
        })
    }
}

/// The queue of the watch hub. If the hub is idle, it may handle an input on the sender's thread.
pub trait WatchQueue: Debug + Send + Sync {
    /// Passes on an input, after the sender's earlier ones. It never waits for the hub.
    ///
    /// # Errors
    /// If the queue is full, or the hub has stopped.
    fn try_send(&self, input: WatchInput) -> Result<(), mpsc::TrySendError<WatchInput>>;
}

impl WatchQueue for SyncSender<WatchInput> {
    fn try_send(&self, input: WatchInput) -> Result<(), mpsc::TrySendError<WatchInput>> {
        Self::try_send(self, input)
    }
}

/// What the watch thread receives, in one queue.
#[derive(Debug)]
pub enum WatchInput {
    /// Events of applied entries, from the apply thread, in order.
    Events(Vec<Arc<mvcc::EventBatch>>),
    /// The state was replaced by a snapshot. Watchers continue with this reader.
    Restored(mvcc::Reader),
    /// Requests of one iteration of a reactor, in order. A stream's ID is a [`crate::Token`], which
    /// names the reactor.
    Commands(Vec<mvcc::watch::Command>),
    /// A request for the keys of some watchers; see [`mvcc::watch::Hub::watched_keys`].
    WatchedKeys {
        /// The position of the first watcher.
        from: usize,
        /// The length after which a key is cut.
        key_bytes_max: usize,
        /// Receives the keys, and the position at which to continue.
        answer: oneshot::Sender<(Vec<Vec<u8>>, Option<usize>)>,
    },
}

/// A request for the leader. The response always comes back as [`crate::ReactorMessage::Leader`].
#[derive(Debug)]
pub struct ForwardedRequest {
    /// Identifies the request; a [`crate::Token`], which names the reactor.
    pub token: u64,
    /// Identifies the client's connection, for fair queueing.
    pub client: u64,
    /// When the RPC that needs the response times out.
    pub deadline: Instant,
    /// The request.
    pub request: LeaderRequest,
    /// The token of the user on whose behalf the leader is queried, if the leader checks that.
    pub auth_token: Option<auth::Token>,
}

/// A request that only a leader can serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderRequest {
    /// Renew a lease.
    LeaseRenew(i64),
    /// Renew a lease, or respond with [`LeaderAnswer::OutdatedUsers`].
    LeaseRenewIfCurrent {
        /// The lease.
        id: i64,
        /// The [epoch](auth::Reader::epoch) of the users and roles that have permitted this.
        auth_epoch: u64,
    },
    /// Return the remaining TTL of a lease.
    LeaseTimeToLive {
        /// The lease.
        id: i64,
        /// Whether to return the lease's keys, too.
        keys: bool,
    },
    /// Make a learner a voter.
    Promote(u64),
}

/// The response to a [`LeaderRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaderAnswer {
    /// The new TTL in seconds; `None` if the lease does not exist.
    Renewed(Option<i64>),
    /// The lease was not renewed, because the leader has newer users and roles.
    OutdatedUsers,
    /// The response about a lease's TTL.
    LeaseTtl {
        /// `None` if the lease does not exist.
        lease: Option<apply::LeaseTtl>,
        /// The leader's [`replica::Replica::users_changed_at`]. etcd does not tell it.
        users_changed_at: Option<u64>,
    },
    /// The leases of a [`replica::LeaseRequest::Sort`], the next to expire first.
    Leases(Vec<i64>),
    /// The members after the promotion.
    Members(Vec<cluster::Member>),
}
