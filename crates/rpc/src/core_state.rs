//! State shared by all calls of one front-door thread: requests batched in this turn, and calls waiting for an answer.

mod activity;
mod commands;
mod deadlines;
mod durations;
mod leader;
mod leaderless;
mod load;
mod proposals;
mod reads;
pub(crate) mod slow_requests;
mod versions;
mod watch_requests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::TrySendError;

use api::etcdserverpb::ResponseHeader;
use api::service::{Kind, Rpc};
use api::{Code, Error, Status};
use bytes::Bytes;
use rustc_hash::FxHashMap;
use tokio::sync::mpsc;
use tokio::time::Instant;

pub(crate) use self::activity::RequestPlace;
use crate::call::users::Users;
use crate::call::{CallInfo, CallKey, Next};
use crate::grpc::Head;
use crate::member::login::Client;
use crate::message::Frame;
use crate::metrics::CallCounters;
use crate::observe::activity::{KeptMessage, Recorder};
use crate::observe::trace::Traces;
use crate::task::internal_client::InternalClient;
use crate::task::{self, LeasedKeysSender, TaskMessage};
use crate::{Link, RequestIds, Token};
pub(crate) use commands::PendingCommand;
pub(crate) use durations::{Durations, RequestType};
use leader::{SeenLeader, Transfer};
use leaderless::LeaderlessProposals;
use load::Load;
pub(crate) use proposals::PendingProposal;
pub(crate) use reads::{PendingRead, ReadBatch, ReadOp};
use versions::Versions;

/// A call that ends with an error, and its request if that has left its [`RequestPlace`].
pub(crate) type Failure = (CallKey, Status, Option<KeptMessage>);

/// What all calls of a core share. Handlers write responses into `frame`, and ask other threads with `propose`, `read`,
/// `command` and `watch`. At the end of the turn [`CoreState::hand_over`] sends all of these requests.
#[derive(Debug)]
pub(crate) struct CoreState {
    pub(crate) link: Link,
    pub(crate) counters: Arc<CallCounters>,
    pub(crate) durations: Durations,
    pub(crate) traces: Traces,
    /// The time at which the turn began.
    pub(crate) now: Instant,
    /// The buffer in which handlers write the response.
    pub(crate) frame: Frame,
    /// Lets tasks and worker threads send messages to this core.
    pub(crate) local: mpsc::UnboundedSender<TaskMessage>,
    /// Lets tasks make internal calls.
    pub(crate) caller: InternalClient,
    /// Whether the core is shutting down.
    pub(crate) is_draining: bool,
    pub(crate) load: Load,
    pub(crate) users: Users,
    recorder: Recorder,
    ids: RequestIds,
    last_token: Token,
    is_capable: bool,
    versions: Versions,
    /// The origin of [`CoreState::now_ms`].
    origin: Instant,
    received_bytes: u64,
    sent_bytes: u64,

    // The requests of this turn. `hand_over` sends them to the other threads.
    proposals: Vec<replica::Proposal>,
    /// How many of `proposals` no call waits for.
    silent_proposals: usize,
    reads: ReadBatch,
    /// The id under which the read index for `reads` is going to be requested.
    reads_id: u64,
    commands: VecDeque<(u64, apply::Command)>,
    watch_commands: Vec<mvcc::watch::Command>,

    // What calls wait for, by the id under which the answer comes.
    leaderless: LeaderlessProposals,
    pending_proposals: FxHashMap<u64, PendingProposal>,
    /// Whether some of `pending_proposals` may have outlived their calls. This saves a lookup for each reply.
    may_have_orphans: bool,
    pending_reads: FxHashMap<u64, ReadBatch>,
    pending_commands: FxHashMap<u64, PendingCommand>,
    pending_leased_keys: FxHashMap<u64, LeasedKeysSender>,
    watch_streams: FxHashMap<u64, CallKey>,
    transfers: Vec<Transfer>,
    /// Where the latest request that waits for consensus is, with its call.
    last_place: Option<(CallKey, RequestPlace)>,
    /// Calls that end with an error in this turn.
    failures: Vec<Failure>,

    /// When the current round of linearizable reads times out; see [`CoreState::read_deadline`].
    round_end: Instant,
    spare_reads: Vec<ReadBatch>,
    /// Details for the log about calls that end in this turn.
    stats: FxHashMap<CallKey, slow_requests::RequestStats>,
    leader: SeenLeader,
}

impl CoreState {
    pub(crate) fn new(
        link: Link,
        ids: RequestIds,
        local: mpsc::UnboundedSender<TaskMessage>,
        now: Instant,
    ) -> Self {
        let first_token = Token::start(ids.core()).next();
        Self {
            counters: link.metrics.core(),
            durations: Durations::new(&link.metrics),
            traces: Traces::new(link.tracer.clone()),
            now,
            frame: Frame::default(),
            caller: InternalClient::new(local.clone()),
            local,
            is_draining: false,
            load: Load::default(),
            users: Users::new(&link.state, now),
            recorder: Recorder::new(&link.activity, &link.state, u64::from(ids.core())),
            last_token: first_token,
            ids,
            is_capable: false,
            versions: Versions::new(&link.metrics),
            origin: now,
            received_bytes: 0,
            sent_bytes: 0,
            proposals: Vec::new(),
            silent_proposals: 0,
            reads: ReadBatch::default(),
            reads_id: first_token.0,
            commands: VecDeque::new(),
            watch_commands: Vec::new(),
            leaderless: LeaderlessProposals::default(),
            pending_proposals: FxHashMap::default(),
            may_have_orphans: false,
            pending_reads: FxHashMap::default(),
            pending_commands: FxHashMap::default(),
            pending_leased_keys: FxHashMap::default(),
            watch_streams: FxHashMap::default(),
            transfers: Vec::new(),
            last_place: None,
            failures: Vec::new(),
            round_end: now,
            spare_reads: Vec::new(),
            stats: FxHashMap::default(),
            leader: SeenLeader { id: link.state.leader.load(Ordering::Relaxed), since: None },
            link,
        }
    }

    /// A token for a request to another thread, whose answer names it.
    fn next_token(&mut self) -> u64 {
        self.last_token = self.last_token.next();
        self.last_token.0
    }

    /// The header of a response at `revision`.
    pub(crate) fn header(&self, revision: i64) -> ResponseHeader {
        let state = &self.link.state;
        ResponseHeader {
            cluster_id: state.cluster_id,
            member_id: state.member_id,
            revision,
            raft_term: state.term.load(Ordering::Relaxed),
        }
    }

    /// Checks whether a call may begin, in etcd's order. This comes before any handler.
    pub(crate) fn admit(&mut self, head: &Head, api_version: Option<&[u8]>) -> Result<(), Error> {
        if !self.is_capable {
            self.is_capable = self.link.state.cluster_version.read().is_some();
            if !self.is_capable {
                return Err(Error::NotCapable);
            }
        }
        let kind = head.rpc.method().kind;
        if kind == Kind::Bidi && self.link.state.is_learner.load(Ordering::Relaxed) {
            return Err(Error::NotSupportedForLearner);
        }
        self.versions.count(kind, api_version)?;
        if head.requires_leader && !self.link.state.has_leader() {
            return Err(Error::NoLeader);
        }
        Ok(())
    }

    /// Counts a received message of this size.
    pub(crate) fn count_received(&mut self, rpc: Rpc, bytes: usize) {
        self.counters.received(rpc);
        self.received_bytes += bytes as u64;
    }

    /// Counts the message in the frame, which is about to be sent.
    pub(crate) fn count_sent(&mut self, rpc: Rpc) {
        self.counters.sent(rpc);
        self.sent_bytes += self.frame.message_len() as u64;
    }

    /// Counts a call that has ended with this code, and how long it took.
    pub(crate) fn count_handled(&self, call: &CallInfo, code: Code) {
        self.counters.handled(call.rpc, code);
        self.link.metrics.call_took(call.rpc, self.now.saturating_duration_since(call.begun));
    }

    /// The turn's time in milliseconds since the core began.
    pub(crate) fn now_ms(&self) -> u64 {
        let elapsed = self.now.saturating_duration_since(self.origin);
        u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
    }

    /// Identifies the client of a call, for queues that serve clients in turn.
    pub(crate) fn client(&self, call: &CallInfo) -> Client {
        (self.ids.core(), call.key.connection)
    }

    /// Whether users or roles have changed since the user's permissions for a response were checked.
    pub(crate) fn is_check_old(&self, checked_at: Option<u64>) -> bool {
        self.users.is_enabled() && checked_at.is_some_and(|then| then != self.users.revision())
    }

    /// A new positive lease id.
    pub(crate) fn next_lease_id(&mut self) -> i64 {
        (self.ids.next_id() & (u64::MAX >> 1)).cast_signed()
    }

    /// When a call that waits for another part of the member times out.
    fn deadline(&self, call: &CallInfo) -> Instant {
        let timeout = self.now + self.link.limits.request_timeout();
        call.deadline.map_or(timeout, |deadline| deadline.min(timeout))
    }

    fn tell_consensus(&self, event: replica::Event) -> Result<(), Error> {
        self.link.consensus.try_send(event).map_err(|err| match err {
            TrySendError::Full(_) => Error::TooManyRequests,
            TrySendError::Disconnected(_) => Error::Stopped,
        })
    }

    /// Computes a response on another thread, so that this core's other connections need not wait; see
    /// [`task::job`].
    pub(crate) fn spawn_blocking(
        &self,
        call: &CallInfo,
        request: Bytes,
        job: impl FnOnce(&mut Frame, &task::Demand) -> Result<(), Status> + Send + 'static,
    ) -> Next {
        let (flag, job) = task::job(self.local.clone(), *call, request, job);
        Next::Job(flag, job)
    }

    /// Ends a call with an error, at the end of the turn.
    pub(crate) fn fail(&mut self, call: CallKey, status: Status) {
        self.failures.push((call, status, None));
    }

    /// Like [`CoreState::fail`], for a call whose proposal was removed.
    fn fail_proposal(&mut self, proposal: PendingProposal, status: Status) {
        self.count_failed(&proposal);
        self.failures.push((proposal.call.key, status, Some(KeptMessage::Entry(proposal.data))));
    }

    /// Whether there are calls that have failed and do not know it yet.
    pub(crate) fn has_failures(&self) -> bool {
        !self.failures.is_empty()
    }

    /// Removes and returns the calls that have failed.
    pub(crate) fn take_failures(&mut self) -> Vec<Failure> {
        std::mem::take(&mut self.failures)
    }

    /// Sends the turn's requests to the other threads. Proposals, reads and watch requests each go as one batch.
    pub(crate) fn hand_over(&mut self) {
        let metrics = &self.link.metrics;
        for (bytes, counter) in [
            (&mut self.received_bytes, &metrics.network_client_grpc_received_bytes_total),
            (&mut self.sent_bytes, &metrics.network_client_grpc_sent_bytes_total),
        ] {
            if *bytes > 0 {
                counter.inc_by(std::mem::take(bytes));
            }
        }
        self.hand_over_lines();
        if !self.leaderless.is_empty() && self.link.state.has_leader() {
            self.hand_over_leaderless();
        }
        if !self.proposals.is_empty() {
            self.hand_over_proposals();
        }
        if !self.reads.waiters.is_empty() || !self.reads.pages.is_empty() {
            self.hand_over_reads();
        }
        if !self.commands.is_empty() {
            self.hand_over_commands();
        }
        if !self.watch_commands.is_empty() {
            self.hand_over_watch_requests();
        }
    }
}
