//! The inputs and outputs of the apply thread.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::compatibility::Draft;

/// An input for the owner of an [`crate::Applier`]. All inputs arrive in one queue.
#[derive(Debug)]
pub enum Input {
    /// Committed entries, in log order, each exactly once.
    Entries(Vec<raft::Entry>),
    /// Entries after this index may be missing from the WAL after a crash, so the database file
    /// must not get them yet. It is `u64::MAX` at first, and may fall before further entries.
    Synced(u64),
    /// The WAL has stalled. This is repeated for as long as it lasts.
    WalStalled,
    /// A request from the RPC layer for this member's state. `token` is returned with the
    /// [`Answer`].
    Command {
        /// Chosen by the sender; the high 16 bits are the number of the reactor.
        token: u64,
        /// The request.
        command: Command,
    },
    /// Asks apply to encode lease requests for the consensus thread. The result is in
    /// [`Output::lease_requests`].
    LeasesDue(crate::LeasesDue),
    /// The commit thread has written the frozen batch.
    Committed(backend::Committed),
    /// The commit thread has rewritten the database file, or has failed to.
    Defragmented(Result<backend::Committed, String>),
    /// The leader or the term has changed, as far as this member knows.
    LeaderChanged {
        /// The term.
        term: u64,
        /// The leader's ID; 0 while the cluster has no leader.
        leader: u64,
    },
    /// Replace the state by that of a snapshot whose database has been received.
    Install(raft::Snapshot),
    /// The commit thread has replaced the old database by that of [`Output::install`].
    Installed(backend::Backend),
    /// A member needs a snapshot. The result is in [`Output::snapshots`].
    SendSnapshot(raft::Message),
    /// The member's settings have changed.
    Reconfigure(crate::Settings),
    /// The state of the member's disks; see [`crate::Applier::is_space_check_due`].
    Disk(crate::DiskSpace),
    /// The responses of the other voters, by their IDs; see [`crate::DefragState::asks_for_room`].
    OtherDisks(BTreeMap<u64, crate::SlotAnswer>),
    /// The WAL is closed, and no more entries will be applied; see [`crate::Applier::close`].
    Stop,
}

/// A request that only the owner of the state can handle, and that changes no replicated state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Lists the keys of a lease. The response is [`Answer::KeysOfLease`].
    KeysOfLease(i64),
    /// Lists all leases for this user. The response is [`Answer::Leases`].
    LeaseLeases(auth::Identity),
    /// Gets a committed view of the whole backend with everything applied so far. The response is
    /// [`Answer::View`] or [`Answer::DiskFull`].
    View,
    /// Like [`Command::View`], for a client's snapshot or hash. While the WAL stalls, the
    /// response is [`Answer::Uncommitted`], so that an operator can rescue what the member has.
    Contents,
    /// Rewrites the backend file without free pages. The response is [`Answer::Defragmented`].
    Defragment,
    /// Like [`Command::Defragment`], for an automatic defragmentation. Does nothing unless an
    /// automatic defragmentation is still due.
    DefragmentIfDue,
    /// Hashes the leases, users and roles. The response is [`Answer::Tables`].
    HashTables,
    /// Runs the [compatibility checks](crate::compatibility) for a request. The response is
    /// [`Answer::Prepared`].
    Prepare(Box<Draft>),
}

/// The response to a [`Command`].
#[derive(Clone, Debug)]
pub enum Answer {
    /// The keys of a lease, in order; `None` if it does not exist.
    KeysOfLease(Option<Vec<Bytes>>),
    /// The IDs of all leases in ascending order, or why the user may not read all of their keys.
    Leases(Result<Vec<i64>, api::Error>),
    /// The request that is to be proposed, or why it is rejected.
    Prepared(Result<Box<Draft>, api::Error>),
    /// A committed view of the backend.
    View(SnapshotView),
    /// Everything that was applied, of which the database file lacks a part.
    Uncommitted {
        /// The records.
        contents: backend::Contents,
        /// The store's revision in them.
        revision: i64,
    },
    /// No view is available, because a commit is blocked on a full disk.
    DiskFull,
    /// The result of a defragmentation.
    Defragmented(Result<(), String>),
    /// The hash of the leases, users and roles.
    Tables {
        /// The last applied index.
        index: u64,
        /// The hash; `None` if they cannot be read.
        hash: Option<crate::TablesHash>,
    },
}

/// A lease, as `LeaseTimeToLive` reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseTtl {
    /// The remaining time in whole seconds, rounded down.
    pub ttl: i64,
    /// The granted TTL in seconds.
    pub granted_ttl: i64,
    /// The attached keys in sorted order, if requested.
    pub keys: Vec<Bytes>,
}

/// A view of the backend in one read transaction, with everything that was applied when it was
/// requested.
#[derive(Clone, Debug)]
pub struct SnapshotView {
    /// The store's revision in this view.
    pub revision: i64,
    /// The store's compact revision in this view, -1 if it was never compacted.
    pub compact_revision: i64,
    /// The read transaction.
    pub tx: Arc<bolt::ReadTx>,
}

/// A finished compaction: its last record was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compacted {
    /// The requested compact revision.
    pub revision: i64,
    /// The hash of the compaction, if it is known.
    pub hash: Option<mvcc::KvHash>,
    /// The number of records removed.
    pub records: u64,
}

/// The batched results of one or more inputs.
#[derive(Debug, Default)]
pub struct Output {
    /// Responses to proposals that this member made.
    pub replies: Vec<Reply>,
    /// Responses whose expensive ranges are still to be read; see
    /// [`Options::defers_long_ranges`](crate::Options::defers_long_ranges).
    pub unfinished: Vec<crate::UnfinishedReply>,
    /// Changes of keys for the watch hub, in order of revision.
    pub events: Vec<Arc<mvcc::EventBatch>>,
    /// Responses to [`Command`]s, by token.
    pub answers: Vec<(u64, Answer)>,
    /// Encoded `InternalRaftRequest`s that this member itself proposes (alarms, its attributes).
    /// Each has its own request ID in the header.
    pub proposals: Vec<Bytes>,
    /// Like `proposals`, but only to be proposed while this member leads in the given term
    /// (compactions, the first version of the cluster).
    pub leader_proposals: Vec<(u64, Bytes)>,
    /// One response to each [`Input::LeasesDue`], for consensus.
    pub lease_requests: Vec<crate::LeaseRequests>,
    /// Configuration changes for Raft with the index of their entry, in log order. A change that
    /// was rejected has node ID 0, which Raft ignores.
    pub conf_changes: Vec<(u64, raft::ConfChangeV2)>,
    /// The membership changes that were made, for the transport. Rejected ones are left out.
    pub membership: Vec<cluster::MembershipChange>,
    /// Whether this member was removed from the cluster and must stop.
    pub is_removed: bool,
    /// A snapshot whose database the commit thread must put in place of the database file. It does
    /// so after writing the batch, if there is one, and then sends [`Input::Installed`].
    pub install: Option<raft::Snapshot>,
    /// The reader of the new state after a snapshot was installed. From now on, all reads and
    /// watchers must use it.
    pub restored: Option<mvcc::Reader>,
    /// Messages with the snapshots that their receivers need, and the database to send with each.
    pub snapshots: Vec<(raft::Message, SnapshotView)>,
    /// A state-machine snapshot that may be saved as a `.snap` file, because the backend has its
    /// content on disk.
    pub snapshot: Option<raft::Snapshot>,
    /// A frozen batch that the commit thread must write.
    pub commit: Option<backend::Batch>,
    /// A frozen batch is held until an [`Input::Synced`] reaches this index.
    pub awaits_sync: Option<u64>,
    /// Finished compactions.
    pub compacted: Vec<Compacted>,
    /// The TTLs of newly granted leases, in seconds.
    pub granted_ttls: Vec<i64>,
    /// Whether the commit thread must rewrite the database file, after writing the batch if there
    /// is one.
    pub defragment: bool,
    /// Committed entries that were skipped because this release cannot decode them.
    pub skipped: Vec<Skipped>,
    /// The IDs of the learners whose committed addition this member's `--max-learners` has
    /// rejected. Other members may have accepted it.
    pub refused_learners: Vec<u64>,
    /// The new state for permission checks, if users or roles have changed or authentication was
    /// switched on or off.
    pub auth: Option<auth::Reader>,
    /// Changes to the tokens that this member accepts, in order.
    pub tokens: Vec<auth::TokenChange>,
    /// Log messages about users and roles.
    pub notes: Vec<auth::LogMessage>,
    /// Candidates for a leadership transfer, because this member is low on disk space.
    pub transferees: Vec<u64>,
    /// Space management events, for logging.
    pub space_events: Vec<crate::SpaceEvent>,
    /// The prefixes that have reached their quotas, for logging.
    pub reached_quotas: Vec<mvcc::quota::Usage>,
}

/// A committed entry that was skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Skipped {
    /// The index of the entry.
    pub index: u64,
    /// Why the entry cannot be decoded.
    pub reason: String,
}

/// The response to a proposal.
#[derive(Debug)]
pub struct Reply {
    /// The request ID from the entry's header.
    pub id: u64,
    /// The data of the entry. Another member or an earlier process may have used the same ID, so
    /// the reply belongs only to a proposal with these bytes.
    pub entry: Bytes,
    /// The result of the request, or why it was rejected.
    pub result: Result<Outcome, api::Error>,
    /// What the request has changed that `result` does not show.
    pub side_effect: Option<Box<SideEffect>>,
    /// How long the request took to apply, if it was slow. The caller sets it, because it has the
    /// clock. For an incremental deletion it is an estimate.
    pub took: std::time::Duration,
}

impl Reply {
    /// A reply that has only a result.
    #[must_use]
    pub fn new(id: u64, entry: Bytes, result: Result<Outcome, api::Error>) -> Self {
        Self { id, entry, result, side_effect: None, took: std::time::Duration::ZERO }
    }

    /// The reply to a request that has ended after its entry was applied.
    pub(crate) fn deferred(entry: Bytes, result: Result<Outcome, api::Error>) -> Self {
        let request = api::internal::InternalRequestRef::decode(&entry);
        let id = request.expect("the entry has been applied").id;
        Self::new(id, entry, result)
    }
}

/// A change that the response does not show. The access log records it.
#[derive(Clone, Debug, PartialEq)]
pub enum SideEffect {
    /// These keys were deleted with their lease.
    DeletedKeys(Vec<Bytes>),
}

/// The result of a committed request. Stored `KeyValue`s are raw bytes, ready to be spliced into a
/// response.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The result of a Put.
    Put(PutOutcome),
    /// The result of a DeleteRange.
    DeleteRange(DeleteOutcome),
    /// The result of a Txn.
    Txn(TxnOutcome),
    /// The result of a Compact. If a physical compaction was requested, it is sent after the
    /// records are removed.
    Compact {
        /// The current revision.
        revision: i64,
    },
    /// The result of a LeaseGrant.
    LeaseGrant {
        /// The current revision.
        revision: i64,
        /// The ID of the lease.
        id: i64,
        /// The granted TTL in seconds, which may be more than requested.
        ttl: i64,
    },
    /// The result of a LeaseRevoke.
    LeaseRevoke {
        /// The revision after the deletion of the keys.
        revision: i64,
    },
    /// The result of an Alarm request.
    Alarm {
        /// The current revision.
        revision: i64,
        /// The requested or changed alarms.
        alarms: Vec<Alarm>,
    },
    /// The result of a request about users, roles or authentication.
    Auth {
        /// The current revision.
        revision: i64,
        /// The auth revision.
        auth_revision: u64,
        /// What the request returns.
        answer: auth::Answer,
    },
    /// The result of other requests that return nothing but a header.
    Done {
        /// The current revision.
        revision: i64,
    },
}

/// The result of a put, by itself or in a transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct PutOutcome {
    /// The revision of the change.
    pub revision: i64,
    /// The previous value, if requested and present.
    pub prev_kv: Option<Bytes>,
}

/// The result of a delete, by itself or in a transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct DeleteOutcome {
    /// The revision of the change, or the current one if nothing has changed so far.
    pub revision: i64,
    /// The number of deleted keys.
    pub deleted: i64,
    /// The deleted values, if requested.
    pub prev_kvs: Vec<Bytes>,
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct TxnOutcome {
    /// The revision of the change, or the current one if nothing changed.
    pub revision: i64,
    /// Whether all compares held.
    pub succeeded: bool,
    /// One response for each operation of the branch that ran, in order.
    pub responses: Vec<OpOutcome>,
}

/// The result of one operation of a transaction. Its revision goes into the header of that
/// operation's response.
#[derive(Clone, Debug, PartialEq)]
pub enum OpOutcome {
    /// The result of a range.
    Range(RangeOutcome),
    /// The result of a put.
    Put(PutOutcome),
    /// The result of a delete.
    DeleteRange(DeleteOutcome),
    /// The result of a nested transaction. Its response has an empty header.
    Txn {
        /// Whether all its compares held.
        succeeded: bool,
        /// One response for each operation.
        responses: Vec<Self>,
    },
}

/// The result of a range.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RangeOutcome {
    /// The revision for the header.
    pub revision: i64,
    /// The raw `KeyValue`s.
    pub kvs: Vec<Bytes>,
    /// Whether the limit left out keys.
    pub more: bool,
    /// The number of keys in the range.
    pub count: i64,
}

/// An alarm of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    /// The ID of the member.
    pub member_id: u64,
    /// `AlarmType` as on the wire: 1 NOSPACE, 2 CORRUPT.
    pub alarm: i32,
}
