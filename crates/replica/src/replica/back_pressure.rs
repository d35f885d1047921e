//! Backpressure: admits entries to the Raft log only while the [`Backlog`] has capacity and the
//! leader's apply keeps up.

use raft::{EntryType, Level, LogLine, Message, MessageType};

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

    /// Whether Raft should get a peer's message. If not, the message is dropped, or its proposals
    /// are now held.
    pub(super) fn admit_message(&mut self, message: &mut Message, out: &mut Vec<Effect>) -> bool {
        // Raft must check the proposals that were meant for the leader of another term.
        let term = self.node.basic_status().hard_state.term;
        let is_leader = self.is_leader() && [0, term].contains(&message.term);
        let is_disk_stalled = self.is_disk_stalled();
        let applied = self.applied();
        let waits_for_wal =
            self.apply_progress.last_index().is_none() && !self.wal_writes.is_idle();
        let is_draining = self.apply_progress.is_working() || waits_for_wal;
        let Some(backlog) = &mut self.backlog else { return true };
        let entries = &mut message.entries;
        match message.msg_type {
            // An empty append passes if it commits something. Otherwise it is a probe, whose
            // response would bring more entries.
            MessageType::App
                if !entries.is_empty() || message.index.min(message.commit) <= self.committed =>
            {
                // A probe follows each heartbeat, and its response would wait in the queue of the
                // disk.
                if entries.is_empty() && is_disk_stalled {
                    return false;
                }
                // While the leader commits without this member, the entries that it has missed need
                // not wait for apply in memory.
                if entries.last().map_or(message.index, |last| last.index) < message.commit
                    && backlog.record_commit(message.commit)
                    && backlog.has_prefetched(applied, is_draining)
                {
                    return false;
                }
                // Uncommitted entries leave the backlog only after further appends, so they must
                // not stop those permanently.
                let counted_index =
                    if self.wal_writes.is_idle() { self.committed } else { u64::MAX };
                let bytes = entries.iter().map(|entry| entry.data.len()).sum();
                let is_admitted = backlog.admit(bytes, counted_index);
                if !is_admitted {
                    self.warn_of_backlog("takes no entries from the leader", out);
                }
                is_admitted
            }
            MessageType::Prop
                if is_leader
                    && entries.iter().all(|entry| entry.entry_type == EntryType::Normal) =>
            {
                // A proposal that does not fit is dropped, as Raft drops one. Its client's request
                // times out.
                let pending = entries.drain(..).filter(|entry| backlog.try_defer(entry.data.len()));
                self.pending_proposals.extend(
                    pending.map(|entry| Proposal { id: FORWARDED_PROPOSAL_ID, data: entry.data }),
                );
                false
            }
            MessageType::Vote => {
                backlog.record_candidate(message.index);
                true
            }
            _ => true,
        }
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
