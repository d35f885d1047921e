//! The Raft algorithm of one member: roles, terms and the dispatch of messages. The modules below
//! contain what each role does.

mod election;
mod follower;
mod leader;
mod membership;
mod outbox;
mod pending_changes;
mod reads;
mod role;
mod storage_acks;
mod timers;
mod tracing;
mod transfer;
mod validate;

use std::collections::BTreeMap;

use crate::config::{Config, ConfigError, NONE};
use crate::error::Error;
use crate::log::RaftLog;
use crate::logger::{Logger, log_line};
use crate::pb::{HardState, Message, MessageType};
use crate::read_only::{ReadOnly, ReadState};
use crate::rng::Rng;
use crate::status::{SoftState, StateType};
use crate::storage::Storage;
use crate::trace::{TraceEventType, TraceMessage, TraceProperties, Tracer};
use crate::tracker::ProgressTracker;

pub(crate) use storage_acks::EntrySizes;
pub(crate) use validate::validate_proposal;

use outbox::Outbox;
use pending_changes::PendingChanges;
use timers::Timers;

/// The state of a leader, except the progress of its followers.
#[derive(Debug, Default)]
struct LeaderState {
    /// The member to which leadership is being transferred, 0 if there is no transfer: thesis
    /// §3.10.
    transferee: u64,
    /// The log may contain an unapplied configuration change up to this index. The leader appends
    /// no other change until this index is applied.
    pending_conf_index: u64,
    /// Payload of the entries that this leader has appended and that are not applied yet. It may be
    /// too low, because entries of earlier terms are subtracted as well when they are applied.
    uncommitted_size: u64,
    /// Whether the log has proposals that the next `Ready` must send.
    has_unsent_proposals: bool,
    /// For each follower that cannot catch up with the storage's snapshot, the index that it must
    /// reach. This is only reported to the application; the algorithm does not read it.
    outdated_snapshots: BTreeMap<u64, u64>,
    /// The followers whose heartbeat response has caused an append since the last tick, with
    /// [`Config::limit_empty_appends`].
    reminded: Vec<u64>,
}

/// The Raft state of one member.
#[derive(Debug)]
pub(crate) struct Raft<S> {
    config: Config,
    term: u64,
    vote: u64,
    lead: u64,
    state: StateType,
    is_learner: bool,
    pub(crate) log: RaftLog<S>,
    pub(crate) trk: ProgressTracker,
    pub(crate) pending_changes: PendingChanges,
    /// The configuration as the application knows it, until it stores the leader's snapshot.
    trk_before_snapshot: Option<ProgressTracker>,
    pub(crate) outbox: Outbox,
    pub(crate) read_states: Vec<ReadState>,
    read_only: ReadOnly,
    /// `ReadIndex` requests that arrived before this leader had committed an entry in its term.
    pending_read_index: Vec<Message>,
    leader_state: LeaderState,
    timers: Timers,
    /// Whether this member needs its own durable vote to win an election.
    pub(crate) needs_own_vote: bool,
    /// How many snapshots this member has refused because they did not list it.
    pub(crate) refused_snapshots: u64,
    pub(crate) logger: Logger,
    tracer: Option<Box<dyn Tracer>>,
}

impl<S: Storage> Raft<S> {
    pub(crate) fn new(
        mut config: Config,
        storage: S,
        tracer: Option<Box<dyn Tracer>>,
    ) -> Result<Self, ConfigError> {
        config.validate()?;
        if config.max_uncommitted_entries_size == 0 {
            config.max_uncommitted_entries_size = u64::MAX;
        }
        if config.max_committed_size_per_ready == 0 {
            config.max_committed_size_per_ready = config.max_size_per_msg;
        }
        let (hard_state, conf_state) = storage.initial_state()?;
        let mut raft = Self {
            term: 0,
            vote: NONE,
            lead: NONE,
            state: StateType::Follower,
            is_learner: false,
            log: RaftLog::new(storage, config.max_committed_size_per_ready),
            trk: ProgressTracker::new(config.max_inflight_msgs, config.max_inflight_bytes),
            pending_changes: PendingChanges::default(),
            trk_before_snapshot: None,
            outbox: Outbox { id: config.id, ..Outbox::default() },
            read_states: Vec::new(),
            read_only: ReadOnly::new(config.read_only_option),
            pending_read_index: Vec::new(),
            leader_state: LeaderState::default(),
            timers: Timers {
                election_timeout: config.election_tick,
                heartbeat_timeout: config.heartbeat_tick,
                randomized_election_timeout: 0,
                election_elapsed: 0,
                heartbeat_elapsed: 0,
                rng: Rng::new(config.seed, config.id),
            },
            needs_own_vote: true,
            refused_snapshots: 0,
            logger: Logger::new(config.log_level),
            config,
            tracer,
        };
        raft.trace(TraceEventType::InitState);
        raft.load(hard_state, &conf_state)?;
        Ok(raft)
    }

    fn load(
        &mut self,
        hard_state: HardState,
        conf_state: &crate::ConfState,
    ) -> Result<(), ConfigError> {
        let last = self.log.last_entry_id();
        let restored = crate::confchange::restore(&self.trk, last.index, conf_state)?;
        if !restored.conf_state().is_equivalent(conf_state) {
            return Err(ConfigError::ConfStateNotEquivalent(format!("{conf_state:?}")));
        }
        self.switch_to_config(restored.config, restored.progress);

        let id = self.config.id;
        let check = |name, index, low, high| {
            if (low..=high).contains(&index) {
                return Ok(());
            }
            Err(ConfigError::OutOfRange { id, name, index, low, high })
        };
        // As in etcd, a cluster that starts from a snapshot of term 1 holds its first election in
        // that term.
        if !hard_state.is_empty() || last.term > 1 {
            // A crash can keep a snapshot or entries without the hard state that follows them. The
            // content of a snapshot is committed, and the member has not voted in the later term.
            //
            // DIFF(etcd): etcd panics after a snapshot, and keeps the earlier term after entries.
            let HardState { mut term, mut vote, mut commit } = hard_state;
            if term < last.term {
                term = last.term;
                vote = NONE;
            }
            commit = commit.max(self.log.committed);
            check("state.commit", commit, self.log.committed, last.index)?;
            self.log.committed = commit;
            self.term = term;
            self.vote = vote;
        }
        if self.config.applied > 0 {
            check("applied", self.config.applied, self.log.applied, last.index)?;
            // The stored commit index may be lower, because it is not always fsynced.
            self.log.commit_to(self.config.applied);
            self.log.applied_to(self.config.applied, 0);
        }
        let conf_state_index = self.log.storage.conf_state_index();
        if let Some(index) = conf_state_index {
            self.check_stored_config(index)?;
        }
        self.log
            .storage
            .record_conf_state(conf_state_index.unwrap_or(self.log.applied), conf_state);
        self.report_applied_max();
        self.become_follower(self.term, NONE);
        if self.logger.is_enabled(crate::Level::Info) {
            let voters = self.trk.config.voters.ids();
            let peers: Vec<_> = voters.ids().iter().map(|id| format!("{id:x}")).collect();
            log_line!(
                self.logger,
                Info,
                "newRaft {id:x} [peers: [{}], term: {}, commit: {}, applied: {}, lastindex: {}, lastterm: {}]",
                peers.join(","),
                self.term,
                self.log.committed,
                self.log.applied,
                last.index,
                last.term
            );
        }
        Ok(())
    }

    pub(crate) const fn id(&self) -> u64 {
        self.config.id
    }

    pub(crate) const fn term(&self) -> u64 {
        self.term
    }

    pub(crate) const fn lead_transferee(&self) -> u64 {
        self.leader_state.transferee
    }

    pub(crate) const fn soft_state(&self) -> SoftState {
        SoftState { lead: self.lead, raft_state: self.state }
    }

    pub(crate) const fn hard_state(&self) -> HardState {
        HardState { term: self.term, vote: self.vote, commit: self.log.committed }
    }

    /// Queues a message in the current term. Inlining removes the checks of its type, and a copy.
    #[inline(always)]
    fn send(&mut self, m: Message) {
        let is_after_append = self.outbox.send(self.term, m);
        if self.tracer.is_some() {
            self.trace_sent(is_after_append);
        }
    }

    /// Traces the message that was queued last.
    #[cold]
    fn trace_sent(&mut self, is_after_append: bool) {
        let queue =
            if is_after_append { &self.outbox.msgs_after_append } else { &self.outbox.msgs };
        let Some(m) = queue.last() else { return };
        let Some(event) = TraceEventType::of_sent(m.msg_type) else { return };
        let progress =
            if m.msg_type == MessageType::App { self.trk.progress.get(m.from) } else { None };
        let properties = match progress {
            None => TraceProperties::None,
            Some(progress) => TraceProperties::Progress {
                match_index: progress.match_index,
                next_index: progress.next_index,
            },
        };
        self.trace_with(event, Some(TraceMessage::of(m)), properties);
    }

    // ---- messages ----

    /// Handles a message that `validate` has accepted, and takes what it needs out of it. A message
    /// is large, so moving it from function to function would cost more than handling it.
    pub(crate) fn step(&mut self, m: &mut Message) -> Result<(), Error> {
        self.trace_received(m);
        if m.term > self.term {
            if self.should_ignore_vote_in_lease(m) {
                return Ok(());
            }
            self.follow_higher_term(m);
        } else if m.term != 0 && m.term < self.term {
            self.handle_lower_term(m);
            return Ok(());
        }
        match m.msg_type {
            MessageType::Hup => {
                self.hup(self.campaign_on_timeout());
                Ok(())
            }
            MessageType::StorageAppendResp => {
                if m.index != 0 {
                    self.log.stable_to(m.entry_id(), &mut self.logger);
                }
                self.applied_snapshot(m.snapshot.as_deref());
                Ok(())
            }
            MessageType::StorageApplyResp => {
                if let Some(last) = m.entries.last() {
                    let sizes = EntrySizes::of(&m.entries);
                    self.applied_entries(last.index, sizes);
                }
                Ok(())
            }
            MessageType::Vote | MessageType::PreVote => {
                self.handle_vote_request(m);
                Ok(())
            }
            _ => match self.state {
                StateType::Leader => self.step_leader(m),
                StateType::Candidate | StateType::PreCandidate => self.step_candidate(m),
                StateType::Follower => self.step_follower(m),
            },
        }
    }

    fn follow_higher_term(&mut self, m: &Message) {
        match m.msg_type {
            // A pre-vote request contains the term of a possible election, which no member has
            // entered yet.
            MessageType::PreVote => {}
            // A granted pre-vote contains that same term. A rejection has the term of the rejecting
            // member.
            MessageType::PreVoteResp if !m.reject => {}
            _ => {
                log_line!(
                    self.logger,
                    Info,
                    "{:x} [term: {}] received a {} message with higher term from {:x} [term: {}]",
                    self.config.id,
                    self.term,
                    m.msg_type,
                    m.from,
                    m.term
                );
                let is_from_leader = matches!(
                    m.msg_type,
                    MessageType::App | MessageType::Heartbeat | MessageType::Snap
                );
                self.become_follower(m.term, if is_from_leader { m.from } else { NONE });
            }
        }
    }

    fn handle_lower_term(&mut self, m: &Message) {
        let id = self.config.id;
        match m.msg_type {
            // The sender is the leader of an old term. With `check_quorum` or `pre_vote` members
            // may ignore vote requests, so this member may have raised its term unnoticed. The
            // response tells the leader about the higher term. Without it, the leader would stay in
            // its term, and this member could never follow it.
            MessageType::Heartbeat | MessageType::App
                if self.config.check_quorum || self.config.pre_vote =>
            {
                self.send(Message {
                    msg_type: MessageType::AppResp,
                    to: m.from,
                    ..Message::default()
                });
            }
            // While pre-vote is being enabled one member at a time, two members could wait for each
            // other for ever if the one with the lower term got no response.
            MessageType::PreVote => self.reject_vote(m),
            MessageType::StorageAppendResp => {
                if m.index != 0 {
                    self.ignore_stable_entries(m.term);
                }
                // A snapshot contains only committed state, so its acknowledgement is valid in any
                // term.
                self.applied_snapshot(m.snapshot.as_deref());
            }
            _ => log_line!(
                self.logger,
                Info,
                "{id:x} [term: {}] ignored a {} message with lower term from {:x} [term: {}]",
                self.term,
                m.msg_type,
                m.from,
                m.term
            ),
        }
    }
}
