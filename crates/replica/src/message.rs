//! The inputs and outputs of consensus.

use bytes::Bytes;
use datadir::Persist;

/// A request to commit.
#[derive(Clone, Debug)]
pub struct Proposal {
    /// The request ID in the entry's header; the response has the same ID. With any other ID, the
    /// proposal is never reported as [`Effect::Lost`].
    pub id: u64,
    /// The encoded `InternalRaftRequest`.
    pub data: Bytes,
    /// If not 0, the proposer has checked its caller by the users and roles of this applied index.
    /// Unless the leader finds that they are still current, the proposal is
    /// [refused](Effect::Refused) with [`api::Error::AuthOldRevision`].
    pub checked_at: u64,
}

impl Proposal {
    /// A request that depends on no check of its caller.
    #[inline]
    #[must_use]
    pub fn new(id: u64, data: Bytes) -> Self {
        Self { id, data, checked_at: 0 }
    }
}

/// A membership change to commit.
#[derive(Clone, Debug)]
pub struct ConfProposal {
    /// The change. Its ID is a request ID, which connects the response with the caller.
    pub change: raft::ConfChange,
    /// Reject the change unless this member leads and the learner has nearly all of the log. Set
    /// for promotions.
    pub needs_ready_learner: bool,
}

impl ConfProposal {
    /// The promotion of a learner, which the leader rejects unless the learner is ready.
    #[must_use]
    pub fn promotion(learner: u64, request_id: u64) -> Self {
        let change = raft::ConfChange {
            change_type: raft::ConfChangeType::AddNode,
            node_id: learner,
            context: cluster::promote_context(learner),
            id: request_id,
        };
        Self { change, needs_ready_learner: true }
    }
}

/// An input for a [`crate::Replica`]. All inputs arrive in one queue.
#[derive(Debug)]
pub enum Event {
    /// One heartbeat interval has passed.
    Tick,
    /// Requests that a reactor has collected in one wake-up.
    Propose(Vec<Proposal>),
    /// Requests that only the leader of `term` may make. They enter the log in that term or not at
    /// all. Dropped requests are not reported.
    ProposeAsLeader {
        /// The term in which the proposer is the leader.
        term: u64,
        /// The encoded `InternalRaftRequest`s.
        data: Vec<Bytes>,
    },
    /// A lease request. [`Effect::LeaseAnswers`] has the response, unless clients have given up by
    /// then.
    Lease {
        /// Chosen by the caller; the high 16 bits are the number of the reactor.
        token: u64,
        /// The request.
        question: LeaseRequest,
    },
    /// The applier's response to [`Effect::LeasesDue`].
    LeaseRequests(apply::LeaseRequests),
    /// A membership change.
    ProposeConfChange(ConfProposal),
    /// A linearizable read, which may represent all reads of a wake-up. [`Effect::ReadReady`]
    /// returns `id` once the state to read is applied.
    Read {
        /// Chosen by the caller; the high 16 bits are the number of the reactor.
        id: u64,
    },
    /// The disk thread has finished a [`Persist`]; these are its responses, unchanged.
    Persisted(Vec<raft::Message>),
    /// Apply holds a batch until an [`Effect::Synced`] reaches this index.
    AwaitsSync(u64),
    /// Entries up to `index` are applied.
    Applied {
        /// The last applied index.
        index: u64,
        /// The configuration changes among them with the index of their entry, in order.
        conf_changes: Vec<(u64, raft::ConfChangeV2)>,
        /// A snapshot of the state machine, which is to be saved and allows the log to be
        /// compacted.
        snapshot: Option<raft::Snapshot>,
    },
    /// The result of an [`Effect::ReadLog`].
    LogRead {
        /// The follower for which the entries were read.
        follower: u64,
        /// The index of the first requested entry.
        index: u64,
        /// What was found; empty if the lookup has failed.
        excerpt: Box<wal::Excerpt>,
    },
    /// A message from another member.
    Peer(raft::Message),
    /// The append stream from this member is not read until [`Effect::ResumeAppends`] or
    /// [`Effect::DiscardAppends`]. The owner pauses each stream after every few hundred kilobytes,
    /// so that a follower can hold its leader back.
    AppendsPaused(u64),
    /// A message to this member could not be sent.
    Unreachable(u64),
    /// The process of this member has exited, so nothing that it has begun continues. If it was the
    /// leader, the other members elect a new one at once. They do so with pre-votes, which do no
    /// harm if the member is alive after all.
    Gone(u64),
    /// The result of an [`Effect::Probe`].
    Probed {
        /// The receiver.
        to: u64,
        /// What became of the probe.
        outcome: ProbeOutcome,
    },
    /// A member of this cluster has connected, which this one may not know.
    Called {
        /// Its ID.
        peer: u64,
        /// The peer URLs that it has named.
        urls: Vec<String>,
    },
    /// The result of an [`Effect::QueryMembers`].
    MembersQueried {
        /// The member that was queried.
        peer: u64,
        /// Its response; `None` if the query has failed.
        member_list: Option<Box<cluster::Cluster>>,
    },
    /// The snapshot of an [`Effect::SendSnapshot`] was sent, or sending it has failed.
    SnapshotSent {
        /// The receiver.
        to: u64,
        /// Whether the receiver got it.
        status: raft::SnapshotStatus,
    },
    /// The size of the database in bytes, which is what another snapshot would cost. It should come
    /// before each [`Event::Tick`].
    DatabaseSize(u64),
    /// An operator asks to transfer the leadership to this member, if possible.
    TransferLeader(u64),
    /// This member is short of disk space, and these voters have more. It transfers leadership to
    /// one of them, and does not request it back. Apply repeats this for as long as it holds.
    ShortOfSpace(Vec<u64>),
    /// Whether this member's data lets it lead. If not, it transfers leadership, and leads only if
    /// the others cannot elect a leader.
    MayLead(bool),
    /// Stop accepting proposals, and transfer leadership if another member can take it. The owner
    /// should keep the replica running while [`crate::Replica::is_handing_over`], up to a timeout
    /// of its own.
    Stop,
}

/// An action that the owner of a [`crate::Replica`] must carry out. Effects must be carried out in
/// order: one may begin once those before it were submitted.
#[derive(Debug)]
pub enum Effect {
    /// Write to the WAL and fsync. Afterwards return `responses` as [`Event::Persisted`].
    Persist(Persist),
    /// Apply these committed entries.
    Apply(Vec<raft::Entry>),
    /// Pass this on as [`apply::Input::Synced`].
    Synced(u64),
    /// Pass this on as [`apply::Input::WalStalled`].
    WalStalled,
    /// Send a message to another member. If this is not possible, drop it and report
    /// [`Event::Unreachable`].
    Send(raft::Message),
    /// Send this member a message that is larger than a packet, on a connection of its own.
    /// [`Event::Probed`] must follow.
    Probe(u64),
    /// Continue to read the paused append stream from this member.
    ResumeAppends(u64),
    /// Replace the paused append stream from this member by a new one, and read that.
    DiscardAppends(u64),
    /// Send a snapshot to another member. The snapshot in the message only says that the receiver
    /// needs one. Replace it by one of the current or a later state, with the matching index, term
    /// and configuration. [`Event::SnapshotSent`] must follow.
    SendSnapshot(raft::Message),
    /// Replace the state by that of a snapshot. Its database was received before the message, and
    /// the snapshot is recorded in the WAL. The entries after it follow.
    Install(raft::Snapshot),
    /// The member must stop, for this reason.
    Fatal(raft::Error),
    /// Request the member list of another member. [`Event::MembersQueried`] must follow.
    QueryMembers {
        /// Its ID.
        peer: u64,
        /// Its peer URLs, besides those in this member's list.
        urls: Vec<String>,
    },
    /// The member must stop, because it has [lost the data](crate::identity) of an earlier run.
    IdentityLost {
        /// The member that has seen that run.
        witness: u64,
        /// Its peer URLs, besides those in this member's list.
        urls: Vec<String>,
    },
    /// These reads may be served: everything that was committed when they arrived is applied.
    ReadReady(Vec<u64>),
    /// Responses to [`Event::Lease`], with their tokens.
    LeaseAnswers(Vec<(u64, LeaseResponse)>),
    /// Have apply encode these requests. [`Event::LeaseRequests`] must follow.
    LeasesDue(apply::LeasesDue),
    /// These proposals did not enter the log, for this reason.
    Refused(Vec<u64>, api::Error),
    /// These proposals went to a leader that has been replaced, which may be this member. They are
    /// not committed and never will be, so they may be proposed again. Do that only while their
    /// clients wait: a client that has given up may have written something newer.
    Lost(Vec<u64>),
    /// These proposals will most likely get no result: they seem not to have entered the leader's
    /// log, or a snapshot may contain them. They must not be proposed again, unless
    /// [`Effect::Lost`] follows.
    InDoubt(Vec<u64>),
    /// The leader or the term has changed.
    LeaderChanged {
        /// The current term.
        term: u64,
        /// The leader's member ID; 0 while the cluster has no leader.
        leader: u64,
        /// Whether this member is the leader.
        is_leader: bool,
    },
    /// Save a snapshot as a `.snap` file, then record it in the WAL, then release older segments.
    SaveSnapshot(raft::Snapshot),
    /// Purge the WAL with this retention from now on.
    Retain(crate::Retention),
    /// Read entries from the WAL segments, without holding up writes. [`Event::LogRead`] must
    /// follow.
    ReadLog {
        /// The follower that needs them.
        follower: u64,
        /// The entries.
        lookup: wal::Lookup,
    },
    /// Linearizable reads are waiting for the leader; to be logged and counted in the metrics.
    ReadDelayed(ReadDelay),
    /// Log messages from Raft.
    Log(Vec<raft::LogLine>),
}

/// What became of an [`Effect::Probe`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeOutcome {
    /// The member has received it.
    Delivered,
    /// The member has accepted the connection, but the message did not get through.
    Lost,
    /// It could not be sent, or was rejected, which says nothing about large messages.
    Failed,
}

/// A lease request for the leader, which tracks lease expiry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseRequest {
    /// Renews a lease. The response is [`LeaseResponse::Alive`], with its whole TTL remaining.
    Renew(i64),
    /// Queries the remaining TTL of a lease. The response is [`LeaseResponse::Alive`].
    TimeToLive(i64),
    /// The same, but served only when everything that was committed is applied, so that the lease's
    /// keys can be read then.
    TimeToLiveBeforeKeys(i64),
    /// Sorts leases. Any member responds at once, with [`LeaseResponse::Sorted`].
    Sort(Vec<i64>),
}

/// The response to a [`LeaseRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseResponse {
    /// The lease exists.
    Alive {
        /// Its remaining time in whole seconds; negative if it has expired, and is not revoked yet.
        remaining: i64,
        /// Its granted TTL in seconds.
        granted: i64,
    },
    /// The lease does not exist.
    NotFound,
    /// This member is not the primary lessor. Send the request to the leader.
    NotPrimary,
    /// The leases, the next to expire first. A member that does not lead leaves their order as it
    /// was.
    Sorted(Vec<i64>),
}

/// Why linearizable reads take longer than they should.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadDelay {
    /// The leader has not responded in time, so the request is retried.
    Retried {
        /// The number of the last read index request, which has no response yet; 0 before the
        /// first.
        request: u64,
        /// The time that the leader had to respond: half an election timeout.
        ticks: u32,
    },
    /// The leader has not responded for as long as clients wait. Reported once, until there is a
    /// response or another read.
    TimedOut {
        /// The time that clients wait.
        ticks: u32,
    },
    /// There is a new leader, to which the request is resent.
    LeaderChanged,
}
