//! The events that the transport reports to its owner, and the requests that it passes on.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use api::http::PeerEndpoint;
use bytes::Bytes;
use raft::{Message, SnapshotStatus};
use tokio::sync::oneshot;

use crate::Donor;

/// A notification for the consensus layer.
#[derive(Debug)]
pub enum Event {
    /// A message from another member to this one. It is not of a local type, and its sender was not
    /// removed. If it is a snapshot and the owner [has a database](Owner::has_database), that is
    /// saved.
    Message(Message),
    /// A message to this member may have been lost, and the next ones may be lost too.
    Unreachable(u64),
    /// A member that was connected is gone: its machine refuses connections, and it has closed the
    /// streams that it had requested. So its process has exited, and none of its work is still in
    /// progress. Reported once, until the member is connected again.
    Gone(u64),
    /// How sending a snapshot ended.
    Snapshot {
        /// The receiver.
        to: u64,
        /// Whether the receiver has the snapshot.
        status: SnapshotStatus,
    },
    /// Another member responded that this one was removed from the cluster, so it must stop.
    Removed,
}

/// The server's callbacks, like the `Raft` interface of etcd's rafthttp: they receive the events
/// and requests of the transport. The methods must not block.
pub trait Owner: Send + Sync + 'static {
    /// Accepts an event, or returns it if the owner's queue is full. A returned message is dropped,
    /// which Raft tolerates; any other event is retried.
    fn event(&self, event: Event) -> Option<Event>;

    /// Accepts a peer request that only the server can serve. If its `reply` is dropped, the other
    /// member gets an error.
    fn request(&self, request: Request);

    /// While the owner leads, an index after which no entry of its log changes users or roles. It
    /// accompanies each response about a lease's TTL.
    fn users_changed_at(&self) -> Option<u64> {
        None
    }

    /// Whether the append stream from the member `from` pauses now. This is called between two
    /// messages, after every few hundred kilobytes. A paused stream is not read until
    /// [`Transport::resume_appends`](crate::Transport::resume_appends) or
    /// [`Transport::discard_appends`](crate::Transport::discard_appends) is called, so the sender
    /// is held back. A pause of more than half the write timeout may lose the unread appends.
    ///
    /// All other messages still arrive, and so do appends that the sender has no stream for.
    fn pauses_appends(&self, _from: u64) -> bool {
        false
    }

    /// Handshake metadata that peers must have before they accept this member's next messages.
    /// Whenever it changes, it is sent ahead of those messages on each connection, in a form that
    /// etcd ignores. It should be short.
    ///
    /// [`Transport::send`](crate::Transport::send) calls this on the thread of its caller.
    fn introduction(&self) -> Bytes {
        Bytes::new()
    }

    /// Whether a message of the member `from` is accepted, given that member's
    /// handshake metadata ([`Owner::introduction`]). This is not called if the metadata is empty.
    fn admits(&self, _from: u64, _handshake_metadata: &[u8]) -> bool {
        true
    }

    /// Called when a member of this cluster, which is not known to be removed, requests a stream or
    /// posts a message. `peer_urls` are its own.
    fn called(&self, _from: u64, _peer_urls: Vec<String>) {}

    /// Called when a request for Raft has the ID of another cluster.
    fn met_other_cluster(&self) {}

    /// Called when a request says with [`LOST_DATA_HEADER`] that the member `id` has lost its data.
    fn member_lost_data(&self, _id: u64) {}

    /// Takes the handshake metadata ([`Owner::introduction`]) of a member whose snapshot begins to
    /// arrive. It is empty if the member has none.
    fn expect_snapshot(&self, _handshake_metadata: &[u8]) {}

    /// Whether each snapshot must come with a database. Otherwise its message has the whole state.
    fn has_database(&self) -> bool {
        false
    }

    /// Checks the complete `database` of a snapshot, whose sender has this handshake metadata.
    /// Returns the message for Raft, under whose index the database is saved. Unlike the other
    /// methods, this one may block.
    ///
    /// # Errors
    /// Why the snapshot is rejected. Its database is then removed.
    fn check_snapshot(
        &self,
        message: Message,
        _database: &Path,
        _handshake_metadata: &[u8],
    ) -> Result<Message, Box<dyn std::error::Error + Send + Sync>> {
        Ok(message)
    }

    /// Called when there was not enough disk space for an incoming snapshot. The leader sends it
    /// again.
    fn snapshot_found_no_room(&self) {}

    /// The data behind `/members/rows` and `/members/database`. With `None` these endpoints do not
    /// exist.
    fn donor(&self) -> Option<Arc<dyn Donor>> {
        None
    }

    /// The channel on which the body of `/members/history` or `/members/defrag` arrives. With
    /// `None` the endpoint does not exist.
    fn page(&self, _endpoint: PeerEndpoint) -> Option<oneshot::Receiver<String>> {
        None
    }

    /// The headers that `/version` and `/members` have beyond etcd's.
    fn headers(&self, _endpoint: PeerEndpoint) -> Vec<(&'static str, String)> {
        Vec::new()
    }

    /// What the member reports to a restored peer that asks for `/members` with its own report.
    fn restore_report(&self) -> Option<&[u8]> {
        None
    }
}

/// The header of `/version` with the member's `--max-learners`. It also distinguishes a quorate
/// member from an etcd member.
pub const MAX_LEARNERS_HEADER: &str = "x-quorate-max-learners";
/// The header that `/version` has while the member is not ready until the cluster could lose
/// another one.
pub const AWAITS_REDUNDANCY_HEADER: &str = "x-quorate-awaits-redundancy";
/// The header of `/version` with what the member knows about its own data.
pub const DATA_HEADER: &str = "x-quorate-data";
/// The header of `/version` with the status of a member that has `--standby`.
pub const STANDBY_HEADER: &str = "x-quorate-standby";
/// The header of `/members` with the hexadecimal ID of the cluster that has replaced the member's
/// in a failover.
pub const SUCCESSOR_HEADER: &str = "x-quorate-successor";
/// The header of a request for `/members` with the ID of its sender, in hexadecimal, if that has
/// lost its data and refuses to run.
pub const LOST_DATA_HEADER: &str = "x-quorate-lost-data";

/// The other side of a connection to the peer port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Caller {
    /// Its address; `None` for a Unix socket, and for a connection that the owner has prepared.
    pub address: Option<SocketAddr>,
    /// The common name in its verified certificate, if it presented one.
    pub common_name: Option<String>,
}

/// A request of another member, with the channel for the response.
#[derive(Debug)]
pub enum Request {
    /// `/members`: all members as a JSON array.
    Members {
        /// The array.
        reply: oneshot::Sender<String>,
    },
    /// `/version`: the versions of the cluster and of the storage.
    Version {
        /// Both versions.
        reply: oneshot::Sender<Versions>,
    },
    /// `/members/promote/<id>`: makes a learner a voter.
    Promote {
        /// The learner's ID.
        id: u64,
        /// The token of the requesting client, if it had one.
        token: Option<String>,
        /// The sender of the request.
        caller: Caller,
        /// All members as a JSON array.
        reply: oneshot::Sender<Result<String, Refusal>>,
    },
    /// `/members/hashkv`: the hash of the key-value store at a revision.
    HashKv {
        /// The revision; 0 is the current one.
        revision: i64,
        /// The hash, or etcd's error message.
        reply: oneshot::Sender<Result<HashKv, String>>,
    },
    /// `/downgrade/enabled`: whether a downgrade is enabled, by a linearizable read.
    DowngradeEnabled {
        /// The response, or etcd's error message for why the read failed.
        reply: oneshot::Sender<Result<bool, String>>,
    },
    /// `/leases`: renews a lease, once all entries that were committed when the request came are
    /// applied.
    LeaseRenew {
        /// The lease's ID.
        id: i64,
        /// The epoch of the users and roles by which the sender has permitted this, unless it knows
        /// that they are current.
        auth_epoch: Option<u64>,
        /// Its new TTL, in seconds.
        reply: oneshot::Sender<Result<i64, LeaseRefusal>>,
    },
    /// `/leases/internal`: the remaining TTL of a lease, after the same wait as for
    /// [`Request::LeaseRenew`].
    LeaseTimeToLive {
        /// The lease's ID.
        id: i64,
        /// Whether the lease's keys are requested.
        keys: bool,
        /// The remaining time, or why it is not known.
        reply: oneshot::Sender<Result<LeaseTtl, LeaseRefusal>>,
    },
}

/// The response to [`Request::Version`]. The server's own version is not in it, because the
/// transport knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Versions {
    /// The cluster version; `None` if it is not decided yet.
    pub cluster: Option<String>,
    /// The storage version; `None` if it is unknown.
    pub storage: Option<String>,
}

/// An error with an HTTP status code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The status code, like 400, 404, 412 or 500.
    pub status: u16,
    /// etcd's error message.
    pub text: String,
}

/// The response to [`Request::HashKv`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HashKv {
    /// The member's revision.
    pub revision: i64,
    /// The hash.
    pub hash: u32,
    /// The compact revision when the hash was computed, or -1 if there was none.
    pub compact_revision: i64,
    /// The revision at which the hash was computed.
    pub hash_revision: i64,
}

/// The response to [`Request::LeaseTimeToLive`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseTtl {
    /// The remaining TTL, in seconds.
    pub ttl: i64,
    /// The TTL that was granted, in seconds.
    pub granted_ttl: i64,
    /// Its keys, if they were requested.
    pub keys: Vec<Vec<u8>>,
}

/// Why a request about a lease is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaseRefusal {
    /// There is no such lease.
    #[error("lease not found")]
    NotFound,
    /// Only the leader knows the remaining TTL of leases.
    #[error("not a primary lessor")]
    NotPrimary,
    /// Entries that were committed when the request came were not applied in time.
    #[error("waiting for node to catch up its applied index has timed out")]
    Timeout,
    /// Users or roles are newer than those by which the sender has permitted a keep-alive.
    #[error("revision of auth store is old")]
    OutdatedUsers,
}
