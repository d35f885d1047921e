//! The changes between the roles of a member.

use super::{LeaderState, Raft};
use crate::config::NONE;
use crate::logger::log_line;
use crate::pb::Entry;
use crate::status::StateType;
use crate::storage::Storage;
use crate::trace::TraceEventType;

impl<S: Storage> Raft<S> {
    fn reset(&mut self, term: u64) {
        if self.term != term {
            self.term = term;
            self.vote = NONE;
        }
        self.lead = NONE;
        self.timers.reset();
        self.trk.reset_votes();
        let last = self.log.last_index();
        for (id, progress) in self.trk.progress.iter_mut() {
            let match_index = if id == self.config.id { last } else { 0 };
            progress.reset(match_index, last + 1);
        }
        self.leader_state = LeaderState::default();
        self.read_only.reset();
    }

    pub(crate) fn become_follower(&mut self, term: u64, lead: u64) {
        self.reset(term);
        self.lead = lead;
        self.state = StateType::Follower;
        log_line!(self.logger, Info, "{:x} became follower at term {}", self.config.id, self.term);
        self.trace(TraceEventType::BecomeFollower);
    }

    pub(super) fn become_candidate(&mut self) {
        assert!(self.state != StateType::Leader, "invalid transition [leader -> candidate]");
        self.reset(self.term + 1);
        self.vote = self.config.id;
        self.state = StateType::Candidate;
        log_line!(self.logger, Info, "{:x} became candidate at term {}", self.config.id, self.term);
        self.trace(TraceEventType::BecomeCandidate);
    }

    /// Becomes a pre-candidate. Neither the term nor the vote changes, so other members are not
    /// affected.
    pub(super) fn become_pre_candidate(&mut self) {
        assert!(self.state != StateType::Leader, "invalid transition [leader -> pre-candidate]");
        self.trk.reset_votes();
        self.lead = NONE;
        self.state = StateType::PreCandidate;
        log_line!(
            self.logger,
            Info,
            "{:x} became pre-candidate at term {}",
            self.config.id,
            self.term
        );
    }

    pub(super) fn become_leader(&mut self) {
        assert!(self.state != StateType::Follower, "invalid transition [follower -> leader]");
        let id = self.config.id;
        self.reset(self.term);
        self.lead = id;
        self.state = StateType::Leader;
        let Some(progress) = self.trk.progress.get_mut(id) else {
            panic!("{id:x} became leader outside of the configuration");
        };
        progress.become_replicate();
        progress.recent_active = true;
        // The tail of the log may contain a configuration change. Rather than search for it, wait
        // until the whole tail is applied.
        self.leader_state.pending_conf_index = self.log.last_index();
        self.trace(TraceEventType::BecomeLeader);
        // Entries of earlier terms commit only along with one of this term: thesis §3.6.2.
        let accepted = self.append_entries([Entry::default()]);
        assert!(accepted, "empty entry was dropped");
        self.acknowledge_own_log();
        log_line!(self.logger, Info, "{id:x} became leader at term {}", self.term);
    }
}
