//! Backpressure: admits entries to the Raft log only while the [`Backlog`] has capacity and the
//! leader's apply keeps up.
//!
//! A follower holds the appends that do not fit, and leaves their stream paused. Dropping one would
//! waste all that the leader has sent after it.

use raft::{EntryType, Level, LogLine, Message, MessageType, Storage};

use super::Replica;
use crate::backlog::Backlog;
use crate::message::{Effect, Proposal};

/// The ID under which a leader holds the proposals of other members. No request has it.
pub(super) const FORWARDED_PROPOSAL_ID: u64 = 0;

impl Replica {
    /// Whether proposals wait here for Raft to take them, or count against the memory for such
    /// proposals.
    #[must_use]
    pub fn holds_proposals(&self) -> bool {
        !self.pending_proposals.is_empty()
            || self.backlog.as_ref().is_some_and(Backlog::has_deferred)
    }

    /// Whether Raft should get a peer's message now. If not, the message or its proposals are held,
    /// or it is dropped.
    pub(super) fn admit_message(&mut self, message: &mut Message, out: &mut Vec<Effect>) -> bool {
        let term = self.node.basic_status().hard_state.term;
        // Raft must check the proposals that were meant for the leader of another term.
        let is_leader = self.is_leader() && [0, term].contains(&message.term);
        let Some(backlog) = &mut self.backlog else { return true };
        let entries = &mut message.entries;
        match message.msg_type {
            MessageType::App => {
                // Raft would reject an append that overtakes a held one.
                let is_next = self.held_appends.is_empty() || message.term < term;
                let is_admitted = is_next && self.admit_append(message, term, out);
                // The leader repeats a probe after each heartbeat.
                if !is_admitted && !self.is_probe(message) {
                    self.held_appends.push(std::mem::take(message));
                }
                is_admitted
            }
            MessageType::Heartbeat if message.term >= term => {
                self.held_appends.record_heartbeat();
                true
            }
            MessageType::Prop
                if is_leader
                    && entries.iter().all(|entry| entry.entry_type == EntryType::Normal) =>
            {
                // A proposal that does not fit is dropped, as Raft drops one. Its client's request
                // times out.
                let pending = entries.drain(..).filter(|entry| backlog.try_defer(entry.data.len()));
                self.pending_proposals
                    .extend(pending.map(|entry| Proposal::new(FORWARDED_PROPOSAL_ID, entry.data)));
                false
            }
            MessageType::Vote => {
                backlog.record_candidate(message.index);
                true
            }
            _ => true,
        }
    }

    /// Whether an append has no entries and commits nothing. Its response only brings more entries.
    fn is_probe(&self, append: &Message) -> bool {
        append.entries.is_empty() && append.index.min(append.commit) <= self.committed
    }

    /// Whether Raft can take an append now. If so, the append is accounted for.
    fn admit_append(&mut self, append: &Message, term: u64, out: &mut Vec<Effect>) -> bool {
        // Raft takes no entries from a former leader.
        let takes_no_memory =
            append.term < term || (append.entries.is_empty() && !self.is_probe(append));
        let is_admitted = takes_no_memory || self.reserve_backlog(append, out);
        if is_admitted {
            self.held_appends.record_append(append, term, self.committed);
        }
        is_admitted
    }

    /// Counts an append's entries against the backlog, unless they must wait. Returns whether it
    /// did.
    fn reserve_backlog(&mut self, append: &Message, out: &mut Vec<Effect>) -> bool {
        let last_index = append.entries.last().map_or(append.index, |last| last.index);
        // A probe follows each heartbeat, with the same entries or none, and its response would
        // wait in the queue of the disk.
        if self.is_disk_stalled()
            && (append.entries.is_empty() || last_index <= self.node.storage().last_index())
        {
            return false;
        }
        let is_on_way_to_apply = self.apply_progress.last_index().is_none()
            && (!self.wal_writes.is_idle() || self.applied < self.committed);
        let is_draining = self.apply_progress.is_working() || is_on_way_to_apply;
        let Some(backlog) = &mut self.backlog else { return true };
        // While the leader commits without this member, the entries that it has missed need not
        // wait for apply in memory.
        if last_index < append.commit
            && backlog.record_commit(append.commit)
            && backlog.has_prefetched(self.applied, is_draining)
        {
            return false;
        }
        // Uncommitted entries leave the backlog only after further appends, so they must not stop
        // those permanently.
        let counted_index = if self.wal_writes.is_idle() { self.committed } else { u64::MAX };
        let bytes = append.entries.iter().map(|entry| entry.data.len()).sum();
        let is_admitted = backlog.admit(bytes, counted_index);
        if !is_admitted {
            self.warn_of_backlog("takes no entries from the leader", out);
        }
        is_admitted
    }

    /// Passes the held appends that fit to Raft, and resumes the streams once none is left.
    pub(super) fn release_appends(&mut self, out: &mut Vec<Effect>) {
        loop {
            let term = self.node.basic_status().hard_state.term;
            let Some(append) = self.held_appends.pop(term) else { break };
            if !self.admit_append(&append, term, out) {
                self.held_appends.put_back(append);
                break;
            }
            // Raft rejects an invalid append, without any effect.
            let _ = self.node.step(append);
        }
        self.held_appends.resume_streams(out);
    }

    /// Passes waiting proposals to Raft: all of them on a follower, and on a leader those that fit
    /// the backlog.
    pub(super) fn propose_within_backlog(&mut self, out: &mut Vec<Effect>) {
        let is_leader = self.is_leader();
        let Some(backlog) = &mut self.backlog else { return };
        if !is_leader {
            // Their sender may propose them again, so they must not reach the next leader from
            // here.
            self.pending_proposals.retain(|proposal| {
                if proposal.id == FORWARDED_PROPOSAL_ID {
                    backlog.release(proposal.data.len());
                }
                proposal.id != FORWARDED_PROPOSAL_ID
            });
        }
        // The leader's reads and writes wait for its apply, so the writes of other members must not
        // overload it.
        if is_leader && self.apply_progress.is_overloaded() {
            return backlog.end_iteration();
        }
        let fits =
            |proposal: &&Proposal| !is_leader || backlog.admit(proposal.data.len(), u64::MAX);
        let count = self.pending_proposals.iter().take_while(fits).count();
        backlog.end_iteration();
        if count < self.pending_proposals.len() {
            self.warn_of_backlog("holds proposals back", out);
        }
        self.propose_pending(count, out);
    }

    fn warn_of_backlog(&mut self, action: &str, out: &mut Vec<Effect>) {
        if self.options.log_level.is_some()
            && self.backlog.as_mut().is_some_and(Backlog::take_warning)
        {
            let text = format!(
                "{:x} {action} until earlier entries are in the database, to bound its memory; \
                 a faster disk allows more writes, and so does more memory if that is limited",
                self.options.id
            );
            out.push(Effect::Log(vec![LogLine { level: Level::Warning, text }]));
        }
    }
}
