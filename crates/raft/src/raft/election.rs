//! Elections: requesting votes, granting them and counting them.

use std::fmt::Arguments;

use bytes::Bytes;

use super::Raft;
use crate::config::NONE;
use crate::error::Error;
use crate::logger::log_line;
use crate::pb::{Message, MessageType};
use crate::quorum::VoteResult;
use crate::status::StateType;
use crate::storage::Storage;
use crate::tracker::VoteTally;

/// The kind of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Campaign {
    /// A pre-vote, which asks whether an election could be won.
    PreElection,
    /// A real election, after a timeout or a successful pre-vote.
    Election,
    /// A real election for a leadership transfer. Other members must not ignore it because they
    /// still hear from the leader.
    Transfer,
}

/// Context of the vote requests for a leadership transfer, which members respond to even if they
/// hear from their leader.
const CAMPAIGN_TRANSFER: &[u8] = b"CampaignTransfer";

impl<S: Storage> Raft<S> {
    pub(super) const fn campaign_on_timeout(&self) -> Campaign {
        if self.config.pre_vote { Campaign::PreElection } else { Campaign::Election }
    }

    /// Whether this member may become leader: it is a voter in its own configuration, and its state
    /// is not about to be replaced by a snapshot.
    pub(super) fn is_promotable(&self) -> bool {
        let progress = self.trk.progress.get(self.config.id);
        progress.is_some_and(|progress| !progress.is_learner)
            && !self.log.has_next_or_in_progress_snapshot()
    }

    /// Starts an election, unless this member must not campaign.
    pub(crate) fn hup(&mut self, campaign: Campaign) {
        let id = self.config.id;
        let term = self.term;
        if self.state == StateType::Leader {
            log_line!(self.logger, Debug, "{id:x} ignoring MsgHup because already leader");
            return;
        }
        if !self.is_promotable() {
            log_line!(self.logger, Warning, "{id:x} is unpromotable and can not campaign");
            return;
        }
        // The member might win with the votes of an outdated configuration.
        if self.has_unapplied_conf_changes() {
            log_line!(
                self.logger,
                Warning,
                "{id:x} cannot campaign at term {term} since there are still pending configuration changes to apply"
            );
            return;
        }
        // Only a faulty peer causes terms this high. The term must not overflow.
        if term >= u64::MAX - 1 {
            log_line!(self.logger, Warning, "{id:x} cannot campaign: no term after {term}");
            return;
        }
        log_line!(self.logger, Info, "{id:x} is starting a new election at term {term}");
        self.campaign(campaign);
    }

    fn campaign(&mut self, campaign: Campaign) {
        let id = self.config.id;
        let (request, response, term) = if campaign == Campaign::PreElection {
            self.become_pre_candidate();
            (MessageType::PreVote, MessageType::PreVoteResp, self.term + 1)
        } else {
            self.become_candidate();
            (MessageType::Vote, MessageType::VoteResp, self.term)
        };
        let context = match campaign {
            Campaign::Transfer => Bytes::from_static(CAMPAIGN_TRANSFER),
            _ => Bytes::new(),
        };
        let last = self.log.last_entry_id();
        for &to in self.trk.config.voters.ids().ids() {
            if to == id {
                // The member's own vote counts only once it is durable, like any other vote.
                let vote = Message { msg_type: response, to, term, ..Message::default() };
                self.send(vote);
                continue;
            }
            log_line!(
                self.logger,
                Info,
                "{id:x} [logterm: {}, index: {}] sent {request} request to {to:x} at term {}",
                last.term,
                last.index,
                self.term
            );
            self.send(Message {
                msg_type: request,
                to,
                term,
                index: last.index,
                log_term: last.term,
                context: context.clone(),
                ..Message::default()
            });
        }
    }

    // ---- voting ----

    /// Whether to ignore a vote request because this member has heard from its leader within an
    /// election timeout: thesis §4.2.3.
    pub(super) fn should_ignore_vote_in_lease(&mut self, m: &Message) -> bool {
        if !matches!(m.msg_type, MessageType::Vote | MessageType::PreVote) {
            return false;
        }
        let timeout = self.timers.election_timeout;
        let in_lease =
            self.config.check_quorum && self.lead != NONE && self.timers.election_elapsed < timeout;
        if !in_lease || m.context == CAMPAIGN_TRANSFER {
            return false;
        }
        let remaining_ticks = timeout - self.timers.election_elapsed;
        let reason = format_args!(": lease is not expired (remaining ticks: {remaining_ticks})");
        self.log_vote(m, "ignored", "from", reason);
        true
    }

    /// Grants or rejects a vote: thesis §3.4 and §3.6.1. A learner votes as well, because it may
    /// have been made a voter without knowing it yet. The candidate's configuration decides whether
    /// the vote counts.
    pub(super) fn handle_vote_request(&mut self, m: &Message) {
        let can_vote = self.vote == m.from
            || (self.vote == NONE && self.lead == NONE)
            || (m.msg_type == MessageType::PreVote && m.term > self.term);
        if !can_vote || !self.log.is_up_to_date(m.entry_id()) {
            return self.reject_vote(m);
        }
        self.log_vote(m, "cast", "for", format_args!(""));
        // Respond with the term of the request. For a pre-vote it is later than this member's own
        // term, and the candidate would ignore a response of an earlier term.
        self.send(Message {
            msg_type: vote_response(m.msg_type),
            to: m.from,
            term: m.term,
            ..Message::default()
        });
        if m.msg_type == MessageType::Vote {
            self.timers.election_elapsed = 0;
            self.vote = m.from;
        }
    }

    pub(super) fn reject_vote(&mut self, m: &Message) {
        self.log_vote(m, "rejected", "from", format_args!(""));
        self.send(Message {
            msg_type: vote_response(m.msg_type),
            to: m.from,
            term: self.term,
            reject: true,
            ..Message::default()
        });
    }

    fn log_vote(&mut self, m: &Message, action: &str, preposition: &str, reason: Arguments<'_>) {
        if !self.logger.is_enabled(crate::Level::Info) {
            return;
        }
        let last = self.log.last_entry_id();
        log_line!(
            self.logger,
            Info,
            "{:x} [logterm: {}, index: {}, vote: {:x}] {action} {} {preposition} {:x} [logterm: {}, index: {}] at term {}{reason}",
            self.config.id,
            last.term,
            last.index,
            self.vote,
            m.msg_type,
            m.from,
            m.log_term,
            m.index,
            self.term
        );
    }

    // ---- candidates ----

    pub(super) fn step_candidate(&mut self, m: &mut Message) -> Result<(), Error> {
        let id = self.config.id;
        let expected_response = if self.state == StateType::PreCandidate {
            MessageType::PreVoteResp
        } else {
            MessageType::VoteResp
        };
        match m.msg_type {
            MessageType::Prop => {
                log_line!(
                    self.logger,
                    Info,
                    "{id:x} no leader at term {}; dropping proposal",
                    self.term
                );
                return Err(Error::ProposalDropped);
            }
            // Another member is the leader of this term.
            MessageType::App | MessageType::Heartbeat | MessageType::Snap => {
                self.become_follower(self.term, m.from);
                return self.step_follower(m);
            }
            // A pre-vote for an earlier term says nothing about the next one.
            //
            // DIFF(etcd): etcd counts it, and may depose a leader that the voter still follows.
            MessageType::PreVoteResp if !m.reject && m.term != self.term + 1 => {}
            // A late response to a pre-vote must not count as a vote.
            response if response == expected_response => self.handle_vote_response(m),
            MessageType::TimeoutNow => log_line!(
                self.logger,
                Debug,
                "{id:x} [term {} state {}] ignored MsgTimeoutNow from {:x}",
                self.term,
                self.state,
                m.from
            ),
            _ => {}
        }
        Ok(())
    }

    fn handle_vote_response(&mut self, m: &Message) {
        let id = self.config.id;
        let rejection = if m.reject { " rejection" } else { "" };
        log_line!(
            self.logger,
            Info,
            "{id:x} received {}{rejection} from {:x} at term {}",
            m.msg_type,
            m.from,
            self.term
        );
        self.trk.record_vote(m.from, !m.reject);
        let VoteTally { granted, rejected, result } = self.trk.tally_votes();
        log_line!(
            self.logger,
            Info,
            "{id:x} has received {granted} {} votes and {rejected} vote rejections",
            m.msg_type
        );
        match result {
            VoteResult::Won if self.state == StateType::PreCandidate => {
                self.campaign(Campaign::Election);
            }
            // The member needs its own vote, because then its term and vote are durable. A leader
            // elected only by others could crash, forget the term, be elected in it again by the
            // same votes, and replace its own entries.
            //
            // DIFF(etcd): in etcd any quorum is enough, which is unsafe with
            // `async_storage_writes`.
            VoteResult::Won
                if self.trk.progress.contains(id)
                    && (self.trk.has_vote_of(id) || !self.needs_own_vote) =>
            {
                self.become_leader();
                self.broadcast_append();
            }
            VoteResult::Won | VoteResult::Pending => {}
            // Keep the current term: a response to a pre-vote may contain a later term, which this
            // member has not entered.
            VoteResult::Lost => self.become_follower(self.term, NONE),
        }
    }
}

fn vote_response(request: MessageType) -> MessageType {
    match request {
        MessageType::Vote => MessageType::VoteResp,
        MessageType::PreVote => MessageType::PreVoteResp,
        other => panic!("not a vote message: {other}"),
    }
}
