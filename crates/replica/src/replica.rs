//! Drives the Raft node: turns its output into effects, and events into its input.

mod back_pressure;
mod black_holes;
mod catch_up;
mod early_apply;
mod identity;
mod leadership;
mod leases;
mod log;
mod memory;
mod placement;
mod promoter;
mod proposals;
mod standing;
mod start;
mod transfer;
mod transfer_rules;
mod users;

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use raft::tracker::Progress;
use raft::{
    Entry, LOCAL_APPEND_THREAD, LOCAL_APPLY_THREAD, Message, MessageType, RawNode, Snapshot,
    Storage,
};

use crate::apply_progress::ApplyProgress;
use crate::backlog::Backlog;
use crate::forwarded::Forwarded;
use crate::held_appends::HeldAppends;
use crate::identity::IdentityCheck;
use crate::leases::{Leases, Terms};
use crate::links::Links;
use crate::log_cache::LogCache;
use crate::message::{ConfProposal, Effect, Event, Proposal};
use crate::missed::MissedMembers;
use crate::reads::Reads;
use crate::retention::{Receivers, Retention};
use crate::wal_writes::PendingWalWrites;

use back_pressure::FORWARDED_PROPOSAL_ID;
use black_holes::Abdication;
use early_apply::EarlyApply;
use leadership::{Candidacy, Leadership};
use log::{AppendAck, LeaderAck};
use placement::Placement;
use proposals::reject;
use transfer_rules::{Backoffs, Reason};
use users::LeadersUsers;

pub use memory::BudgetUse;
pub use promoter::Promoter;
pub use proposals::HELD_PROPOSALS_MAX;
pub use start::{BootError, INFLIGHT_MESSAGES_MAX, Options};

/// While more committed entries than this wait for apply, a member takes no further writes, as in
/// etcd. It does not request leadership then.
pub const UNAPPLIED_MAX: u64 = 5000;

/// The highest term that is taken from a peer. No cluster reaches it, and it leaves room below the
/// term at which a restart takes the WAL for corrupted.
const PEER_TERM_MAX: u64 = wal::TERM_MAX / 2;

/// One member of a cluster.
#[derive(Debug)]
pub struct Replica {
    node: RawNode<LogCache>,
    options: Options,
    /// Set while the member cannot rule out that it has lost its data.
    identity: Option<Box<IdentityCheck>>,
    /// Set while a restore may have missed a peer.
    missed: Option<Box<MissedMembers>>,
    /// Proposals that Raft has not accepted yet, because there is no leader, too much is
    /// uncommitted, or the backlog is full.
    pending_proposals: VecDeque<Proposal>,
    /// Membership changes that Raft has not accepted yet, with the number of ticks that they may
    /// still wait.
    pending_conf_changes: VecDeque<(u32, ConfProposal)>,
    /// A follower's membership change that waits for this leader's apply, with its ticks.
    deferred_conf_change: Option<(u32, Box<Message>)>,
    /// The ticks for which membership changes may still wait until the new leader's first entry is
    /// applied.
    first_apply_ticks: u32,
    forwarded: Forwarded,
    reads: Reads,
    /// Set while this member leads.
    leases: Option<Box<Leases>>,
    terms: Terms,
    leaders_users: LeadersUsers,
    wal_writes: PendingWalWrites,
    early_apply: EarlyApply,
    /// Set with [`Options::log_bytes`].
    backlog: Option<Backlog>,
    held_appends: HeldAppends,
    apply_progress: ApplyProgress,
    /// The disk's last acknowledgement.
    last_append_ack: AppendAck,
    /// The last acknowledgement of entries for a leader.
    leader_ack: LeaderAck,
    applied: u64,
    /// Index of the last configuration change that was committed before startup. Until it is
    /// applied, Raft rejects an election and logs a warning.
    last_conf_change_index: u64,
    /// Index of the last snapshot that apply was asked to install.
    installed_snapshot_index: u64,
    receivers: Receivers,
    /// The last [`Effect::Retain`].
    retention: Retention,
    leadership: Leadership,
    placement: Placement,
    backoffs: Backoffs,
    links: Links,
    abdication: Option<Abdication>,
    committed: u64,
    /// The members that have exited since a leader was last heard from.
    exited_peers: BTreeSet<u64>,
    candidacy: Option<Candidacy>,
    /// The ticks for which the leader that is gone may still acknowledge lease keep-alives.
    former_leader_ticks: u32,
    is_stopping: bool,
}

impl Replica {
    /// The last committed index.
    #[must_use]
    pub fn committed(&self) -> u64 {
        self.committed
    }

    /// The commit index that Raft has now. Unlike [`Replica::committed`], it includes that of the
    /// stored log from the start.
    #[must_use]
    pub fn logged_commit(&self) -> u64 {
        self.node.basic_status().hard_state.commit
    }

    /// How the last term of the log begins. With self-healing, the history must have it before the
    /// effects of a flush are performed.
    #[must_use]
    pub fn term_start(&self) -> crate::TermStart {
        self.node.storage().term_start()
    }

    /// The last index that [`Event::Applied`] has reported.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Whether entries have waited for the WAL, the backend or apply for as long as a request may
    /// take, and none was applied meanwhile. The other members may be any distance ahead then.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.apply_progress.stalled_ticks() >= u64::from(self.options.change_ticks)
    }

    /// The same for an election timeout, after which a member without a leader would know that it
    /// cannot catch up either.
    #[must_use]
    pub fn is_stalling(&self) -> bool {
        self.apply_progress.stalled_ticks() >= u64::from(self.options.election_ticks)
    }

    /// Whether something waits for the next [`Event::Applied`]. If not, a report that has only an
    /// index may wait for the next other event.
    #[must_use]
    pub fn awaits_applied(&self) -> bool {
        self.reads.are_confirmed()
            || self.leases.as_ref().is_some_and(|leases| leases.awaits_applied())
            || self.last_submitted_index() < self.committed
            || !self.pending_proposals.is_empty()
            || !self.held_appends.is_empty()
            || !self.pending_conf_changes.is_empty()
            || self.deferred_conf_change.is_some()
            || self.leadership.leader.is_none()
            || self.is_stopping
    }

    /// Whether [`Event::Tick`] matters. It does not while the only member of a cluster leads and
    /// has nothing in flight, so the ticks may pause until the next other event.
    #[must_use]
    pub fn needs_ticks(&self) -> bool {
        self.node.progress().len() != 1
            || self.leadership.leader != Some(self.options.id)
            || self.applied < self.node.storage().last_index()
            || self.awaits_applied()
            || self.reads.are_waiting()
            || !self.wal_writes.is_idle()
            || self.former_leader_ticks > 0
            || !self.retention.is_empty()
            || self.leases.as_ref().is_some_and(|leases| leases.needs_ticks())
    }

    /// The last index that apply has been given as an entry, or has reported.
    fn last_submitted_index(&self) -> u64 {
        self.apply_progress.last_index().unwrap_or(self.applied)
    }

    /// The IDs of voters and learners in Raft's current configuration, each in ascending order.
    #[must_use]
    pub fn configuration(&self) -> (Vec<u64>, Vec<u64>) {
        let learners = self.node.progress().iter().filter(|(_, progress)| progress.is_learner);
        (voters(&self.node).map(|(id, _)| id).collect(), learners.map(|(id, _)| id).collect())
    }

    /// A description of role, log and followers, for debugging.
    #[must_use]
    pub fn describe(&self) -> String {
        let status = self.node.basic_status();
        let mut text = format!(
            "{:?} commit {} applied {} log {}..={}",
            status.soft_state.raft_state,
            status.hard_state.commit,
            self.applied,
            self.node.storage().first_index(),
            self.node.storage().last_index()
        );
        self.node.with_progress(|id, progress| {
            text.push_str(&format!(
                " [{id:x} {:?} match {} next {} pending {}]",
                progress.state,
                progress.match_index,
                progress.next_index,
                progress.pending_snapshot
            ));
        });
        text
    }

    /// Handles one event. Some effects are returned at once. The others, such as writes, are
    /// returned by [`Replica::flush`], so that all events of one wake-up share an append and an
    /// fsync.
    pub fn handle(&mut self, event: Event, out: &mut Vec<Effect>) {
        match event {
            Event::Tick => {
                self.tick_identity_check(out);
                self.handle_tick();
                self.report_stalled_wal(out);
                out.extend(self.reads.tick().map(Effect::ReadDelayed));
                self.probe_overdue(out);
                self.campaign_if_due();
                let mut reasons = [
                    self.tick_standing(),
                    self.detect_stalled_disk(),
                    self.tick_links(out),
                    self.tick_placement(),
                ];
                self.transfer_leadership(&mut reasons, out);
                self.update_retention(self.options.tick, out);
            }
            Event::Propose(proposals) => self.queue_proposals(proposals, out),
            Event::Read { id } => self.reads.request(id),
            Event::ProposeAsLeader { term, data } => self.propose_as_leader(term, data),
            Event::Lease { token, question: request } => {
                self.handle_lease_query(token, request, out)
            }
            Event::LeaseRequests(requests) => self.handle_lease_requests(requests),
            Event::ProposeConfChange(proposal) => self.propose_conf_change(proposal, out),
            Event::Persisted(responses) => self.handle_persisted(responses, out),
            Event::AwaitsSync(index) => self.early_apply.await_sync(index),
            Event::Applied { index, conf_changes, snapshot } => {
                self.handle_applied(index, &conf_changes, snapshot, out);
            }
            Event::LogRead { follower, index, excerpt } => {
                self.handle_log_read(follower, index, *excerpt);
            }
            Event::Peer(message) => {
                let Some(message) = self.admit_peer_message(message, out) else { return };
                // Raft rejects other invalid messages, without any effect.
                if let Err(err @ raft::Error::LogLost { .. }) = self.node.step(message) {
                    out.push(Effect::Fatal(err));
                }
            }
            Event::AppendsPaused(from) => self.held_appends.record_paused_stream(from),
            Event::Unreachable(id) => {
                self.placement.record_unreachable(id);
                self.node.report_unreachable(id);
            }
            Event::Gone(id) => {
                self.placement.record_unreachable(id);
                if let Some(backlog) = &mut self.backlog {
                    backlog.record_stopped_peer();
                }
                self.held_appends.record_stopped_peer();
                self.links.record_stopped_peer(id);
                self.handle_peer_exit(id);
            }
            Event::Probed { to, outcome } => self.handle_probed(to, outcome, out),
            Event::Called { peer, urls } => {
                if let Some(check) = &mut self.identity {
                    check.record_call(peer, urls, out);
                }
            }
            Event::MembersQueried { peer, member_list } => {
                if let Some(check) = &mut self.identity {
                    check.record_answer(peer, member_list.as_deref(), out);
                } else if let Some(check) = &mut self.missed {
                    check.record_answer(peer, member_list.as_deref(), out);
                }
            }
            Event::SnapshotSent { to, status } => self.handle_snapshot_sent(to, status),
            Event::DatabaseSize(bytes) => self.receivers.set_database_bytes(bytes),
            Event::TransferLeader(id) => self.node.transfer_leader(id),
            Event::ShortOfSpace(transferees) => {
                let reason = self.detect_low_space(transferees);
                self.transfer_leadership(&mut [reason], out);
            }
            Event::MayLead(may_lead) => self.placement.is_outvoted = !may_lead,
            Event::Stop => self.handle_stop(out),
        }
    }

    /// Returns a peer's message if Raft may have it now.
    #[inline(always)]
    fn admit_peer_message(
        &mut self,
        mut message: Message,
        out: &mut Vec<Effect>,
    ) -> Option<Message> {
        let is_proposal = message.msg_type == MessageType::Prop;
        let is_harmful = message.term > PEER_TERM_MAX
            || (is_proposal && message.entries.iter().any(datadir::survey::sets_newer_version));
        if is_harmful || !self.identity_admits(&message, out) {
            return None;
        }
        if !self.exited_peers.is_empty()
            && matches!(message.msg_type, MessageType::App | MessageType::Heartbeat)
        {
            self.exited_peers.clear();
        }
        if self.declines(&message) || self.intercept_checked(&message, out) {
            return None;
        }
        self.record_contact(&message);
        if self.backlog.is_some() && !self.admit_message(&mut message, out) {
            return None;
        }
        if self.former_leader_ticks > 0 && leadership::is_premature_vote(&message) {
            return None;
        }
        if is_proposal && self.should_defer_conf_change(&message) {
            self.deferred_conf_change = Some((self.options.change_ticks, Box::new(message)));
            return None;
        }
        (!is_proposal || !self.proposes_removal_of_last_voter(&message)).then_some(message)
    }

    /// Passes on what a peer's message says about who leads, or should lead.
    fn record_contact(&mut self, message: &Message) {
        let Message { from, term, .. } = *message;
        let is_current = || term == self.node.basic_status().hard_state.term;
        match message.msg_type {
            MessageType::HeartbeatResp if is_current() => {
                self.links.record_heartbeat_response(from, message.index);
                self.placement.record_priority(from, message.reject_hint);
            }
            MessageType::TimeoutNow if is_current() => self.placement.record_transfer(from, term),
            MessageType::Heartbeat if term >= self.leadership.term => {
                self.record_heartbeat(from);
                self.leaders_users.record(message);
                if leadership::is_marked(message) {
                    self.terms.trust(term);
                }
            }
            MessageType::Vote if leadership::is_marked(message) => self.record_vote(term, from),
            MessageType::VoteResp if !message.reject => self.record_vote(term, from),
            _ => {}
        }
    }

    fn handle_tick(&mut self) {
        self.former_leader_ticks = self.former_leader_ticks.saturating_sub(1);
        self.first_apply_ticks = self.first_apply_ticks.saturating_sub(1);
        self.wal_writes.tick();
        self.backoffs.tick();
        self.apply_progress.tick(
            !self.wal_writes.is_idle()
                || !self.held_appends.is_empty()
                || self.applied < self.installed_snapshot_index,
        );
        self.forwarded.tick();
        self.held_appends.tick();
        if self.leadership.leader.is_some() {
            self.terms.tick();
        }
        if let Some(leases) = &mut self.leases {
            leases.tick();
        }
        if let Some(backlog) = &mut self.backlog {
            backlog.tick();
        }
        let count_down = |ticks: &mut u32| {
            *ticks = ticks.saturating_sub(1);
            *ticks > 0
        };
        self.pending_conf_changes.retain_mut(|(ticks, _)| count_down(ticks));
        self.deferred_conf_change.take_if(|(ticks, _)| !count_down(ticks));
        if self.is_leader() || self.may_campaign() {
            self.node.tick();
        } else {
            // Time goes on, but this member does not start an election.
            self.node.tick_quiesced();
        }
    }

    /// Returns the effects of all events since the last call.
    pub fn flush(&mut self, out: &mut Vec<Effect>) {
        self.advance_identity_check(out);
        if !self.held_appends.is_idle() {
            self.release_appends(out);
        }
        match &mut self.backlog {
            None if self.pending_proposals.is_empty() => {}
            None => self.propose_pending(self.pending_proposals.len(), out),
            Some(backlog) if self.pending_proposals.is_empty() => backlog.end_iteration(),
            Some(_) => self.propose_within_backlog(out),
        }
        self.propose_pending_conf_changes(out);
        self.issue_reads(out);
        while self.node.has_ready() || self.allow_early_apply() {
            let mut ready = self.node.ready();
            for state in &ready.read_states {
                if let Some(leases) = &mut self.leases {
                    leases.handle_confirmation(&state.request_ctx);
                }
                if !self.forwarded.handle_probe_response(&state.request_ctx, state.index) {
                    self.reads.handle_confirmation(&state.request_ctx, state.index);
                }
            }
            if ready.soft_state.is_some() {
                self.track_local_proposals();
            }
            if let Some(hard_state) = ready.hard_state {
                self.committed = hard_state.commit;
            }
            for message in ready.messages.drain(..) {
                self.route(message, out);
            }
            self.node.recycle(ready);
            self.update_leadership(out);
        }
        self.node.apply_unstable_up_to(0);
        self.early_apply.report_awaited(out);
        if self.forwarded.has_probe_response(|| self.last_submitted_index()) {
            self.report_in_doubt(out);
        }
        if self.node.storage().has_evicted() {
            self.read_for_followers(out);
        }
        if self.reads.are_confirmed() {
            let ready = self.reads.take_ready(self.applied);
            if !ready.is_empty() {
                out.push(Effect::ReadReady(ready));
            }
        }
        let lines = self.node.take_log_lines();
        if !lines.is_empty() {
            out.push(Effect::Log(lines));
        }
    }

    /// Requests one read index for all reads that have arrived since the last request.
    fn issue_reads(&mut self, out: &mut Vec<Effect>) {
        if self.leadership.leader.is_none() {
            return;
        }
        let Some(context) = self.reads.issue() else { return };
        self.request_read_index(Bytes::copy_from_slice(&context), out);
    }

    /// Sends the leader a ReadIndex request with this context.
    #[inline]
    fn request_read_index(&mut self, data: Bytes, out: &mut Vec<Effect>) {
        let status = self.node.basic_status();
        if [raft::NONE, status.id].contains(&status.soft_state.lead) {
            return self.node.read_index(data);
        }
        // With the term, the request counts as this member's confirmation of the leader. Among
        // three voters that is a quorum.
        out.push(Effect::Send(Message {
            msg_type: MessageType::ReadIndex,
            from: status.id,
            to: status.soft_state.lead,
            term: status.hard_state.term,
            entries: vec![Entry { data, ..Entry::default() }],
            ..Message::default()
        }));
    }

    fn route(&mut self, message: Message, out: &mut Vec<Effect>) {
        match message.to {
            LOCAL_APPEND_THREAD => self.persist(message, out),
            LOCAL_APPLY_THREAD => {
                let last = message.entries.last().expect("an apply message has entries").index;
                self.apply_progress.submit(last, message.responses);
                if !self.forwarded.is_empty() {
                    let lost = self.forwarded.handle_committed(&message.entries);
                    if !lost.is_empty() {
                        out.push(Effect::Lost(lost));
                    }
                }
                self.node.storage_mut().commit(&message.entries);
                self.early_apply.record_committed(last, self.node.stable_index(), out);
                out.push(Effect::Apply(message.entries));
            }
            _ if message.msg_type == MessageType::Snap => {
                let index = message.snapshot.as_ref().map_or(0, |snapshot| snapshot.metadata.index);
                self.receivers.insert(message.to, index);
                out.push(Effect::SendSnapshot(message));
            }
            _ if message.msg_type == MessageType::HeartbeatResp => {
                if !message.context.is_empty()
                    && self
                        .backlog
                        .as_mut()
                        .is_some_and(|backlog| !backlog.take_read_confirmation())
                {
                    return;
                }
                let handicap = self.handicap();
                out.push(Effect::Send(Message {
                    reject_hint: if handicap.is_none() { self.options.leader_priority } else { 0 },
                    index: handicap.map_or(0, Reason::hint),
                    ..message
                }));
            }
            _ if message.msg_type == MessageType::Vote => {
                self.record_vote(message.term, self.options.id);
                out.push(Effect::Send(leadership::mark(message)));
            }
            _ if message.msg_type == MessageType::PreVote => {
                out.push(Effect::Send(leadership::mark(message)));
            }
            _ if message.msg_type == MessageType::Heartbeat => {
                let log_term = self.users_changed_at().unwrap_or(0);
                out.push(Effect::Send(leadership::mark(Message { log_term, ..message })));
            }
            _ => out.push(Effect::Send(message)),
        }
    }

    fn handle_applied(
        &mut self,
        index: u64,
        conf_changes: &[(u64, raft::ConfChangeV2)],
        snapshot: Option<Snapshot>,
        out: &mut Vec<Effect>,
    ) {
        for (change_index, change) in conf_changes {
            if *change_index <= self.installed_snapshot_index {
                // The configuration of the installed snapshot already includes this change.
                continue;
            }
            match self.node.apply_conf_change(change) {
                Ok(_) | Err(raft::ConfChangeError::Superseded) => {}
                // Apply never removes the last voter, so the log has not added the first one yet.
                Err(raft::ConfChangeError::RemovedAllVoters) => {}
                Err(err) => panic!("a committed configuration change is impossible: {err}"),
            }
        }
        if std::mem::replace(&mut self.applied, index) < index {
            self.apply_progress.record_applied();
        }
        while let Some(response) = self.apply_progress.finish(index) {
            let _ = self.node.step_local(response);
        }
        self.node.storage_mut().evict(index.min(self.early_apply.synced()));
        if let Some(snapshot) = snapshot {
            self.compact_log(snapshot, out);
        }
        self.campaign_if_only_voter();
    }

    fn handle_stop(&mut self, out: &mut Vec<Effect>) {
        self.is_stopping = true;
        let pending = self
            .pending_proposals
            .drain(..)
            .map(|proposal| proposal.id)
            .filter(|id| *id != FORWARDED_PROPOSAL_ID);
        let changes = self.pending_conf_changes.drain(..).map(|(_, proposal)| proposal.change.id);
        reject(pending.chain(changes).collect(), api::Error::Stopped, out);
        self.transfer_leadership(&mut [Some(Reason::Stopping)], out);
    }
}

/// All voters in the order of their IDs. Their progress is meaningful only on a leader.
fn voters(node: &RawNode<LogCache>) -> impl Iterator<Item = (u64, &Progress)> {
    node.progress().iter().filter(|(_, progress)| !progress.is_learner)
}
