//! Linearizable reads with the `ReadIndex` protocol: thesis §6.4.

use super::Raft;
use crate::config::{NONE, ReadOnlyOption};
use crate::error::Error;
use crate::pb::{Message, MessageType};
use crate::quorum::VoteResult;
use crate::read_only::ReadState;
use crate::storage::Storage;

impl<S: Storage> Raft<S> {
    pub(super) fn handle_read_index(&mut self, m: Message) {
        // Until a leader has committed an entry in its term, it does not know what its predecessors
        // had committed.
        //
        // DIFF(etcd): here a single voter waits too. Right after a restart its commit index is the
        // last one that it saved, which may be lower than what it had acknowledged.
        if self.has_committed_in_term() {
            self.confirm_read(m);
        } else {
            self.pending_read_index.push(m);
        }
    }

    pub(super) fn release_pending_reads(&mut self) {
        if self.pending_read_index.is_empty() || !self.has_committed_in_term() {
            return;
        }
        for m in std::mem::take(&mut self.pending_read_index) {
            self.confirm_read(m);
        }
    }

    fn has_committed_in_term(&self) -> bool {
        if known_bugs::known_bug!("read-index-before-first-commit") {
            return true;
        }
        self.log.term_or_zero(self.log.committed) == self.term
    }

    fn confirm_read(&mut self, m: Message) {
        let commit = self.log.committed;
        // DIFF(etcd): etcd does not check that the single voter is this member. A removed leader
        // then responds with an index that the voter has long passed. In a joint configuration of
        // only the leader, etcd waits for a heartbeat response that never comes.
        if self.trk.config.voters.vote_result(|id| Some(id == self.config.id)) == VoteResult::Won {
            return self.respond_to_read(m, commit);
        }
        match self.read_only.option {
            ReadOnlyOption::Safe if self.is_confirmed_by_sender(&m) => {
                self.respond_to_read(m, commit)
            }
            ReadOnlyOption::Safe => {
                self.read_only.add_request(commit, m);
                let accepted_count = self.read_only.accepted_count();
                self.read_only.receive_ack(self.config.id, accepted_count);
                self.broadcast_heartbeat();
            }
            ReadOnlyOption::LeaseBased => self.respond_to_read(m, commit),
        }
    }

    /// Whether the sender of a request and this leader are a quorum. A request that carries the
    /// leader's term proves the same as a heartbeat response: its sender was still in that term
    /// after the read had begun.
    // DIFF(etcd): in etcd a request has no term, and each one causes a round of heartbeats.
    fn is_confirmed_by_sender(&self, m: &Message) -> bool {
        let has_confirmed = |id| Some(id == self.config.id || id == m.from);
        m.term == self.term && self.trk.config.voters.vote_result(has_confirmed) == VoteResult::Won
    }

    /// Responds to the reads that a quorum of the current voters has confirmed.
    pub(super) fn respond_to_confirmed_reads(&mut self) {
        for read in self.read_only.advance(&self.trk.config.voters) {
            self.respond_to_read(read.request, read.index);
        }
    }

    fn respond_to_read(&mut self, m: Message, index: u64) {
        if m.from != NONE && m.from != self.config.id {
            return self.send(Message {
                msg_type: MessageType::ReadIndexResp,
                to: m.from,
                index,
                entries: m.entries,
                ..Message::default()
            });
        }
        if let Some(entry) = m.entries.into_iter().next() {
            self.read_states.push(ReadState { index, request_ctx: entry.data });
        }
    }

    /// Returns the number of read requests that a heartbeat response echoes, if it echoes any.
    pub(super) fn parse_acked_read_count(&self, m: &Message) -> Result<Option<u64>, Error> {
        if self.read_only.option != ReadOnlyOption::Safe || m.context.is_empty() {
            return Ok(None);
        }
        let count = <[u8; 8]>::try_from(&m.context[..]).map(u64::from_le_bytes);
        match count {
            Ok(count) if count <= self.read_only.accepted_count() => Ok(Some(count)),
            _ => Err(Error::InvalidMessage {
                msg_type: m.msg_type,
                from: m.from,
                reason: "echoes a read that was not asked for",
            }),
        }
    }
}
