//! Messages that wait to be sent.

use crate::config::NONE;
use crate::pb::{Message, MessageType};

/// The messages that wait to be sent.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    pub(super) id: u64,
    /// Messages to other members that may be sent at once.
    pub(crate) msgs: Vec<Message>,
    /// Messages to any member, including this one, that must wait until the current unstable state
    /// is on stable storage.
    pub(crate) msgs_after_append: Vec<Message>,
}

impl Outbox {
    /// Fills in the sender and the term, and queues the message. Votes and acknowledgements of
    /// entries are promises about the member's state, so they wait until this state is durable
    /// (thesis §3.8). Rejections wait as well: they may also depend on state that is not durable,
    /// and they are too rare to be worth a proof that they need not wait.
    ///
    /// Returns whether the message waits.
    #[inline(always)]
    pub(crate) fn send(&mut self, term: u64, mut m: Message) -> bool {
        if m.from == NONE {
            m.from = self.id;
        }
        match m.msg_type {
            MessageType::Vote
            | MessageType::VoteResp
            | MessageType::PreVote
            | MessageType::PreVoteResp => {
                // A member that starts from just a snapshot has no term yet, but may have to reject
                // a candidate.
                assert!(m.term != 0 || m.reject, "term should be set when sending {}", m.msg_type);
            }
            // These requests are made for clients and do not depend on the leader's term.
            MessageType::Prop | MessageType::ReadIndex => {}
            _ => {
                assert!(
                    m.term == 0,
                    "term should not be set when sending {} (was {})",
                    m.msg_type,
                    m.term
                );
                m.term = term;
            }
        }
        match m.msg_type {
            MessageType::AppResp | MessageType::VoteResp | MessageType::PreVoteResp => {
                self.msgs_after_append.push(m);
                true
            }
            _ => {
                assert!(
                    m.to != self.id,
                    "message should not be self-addressed when sending {}",
                    m.msg_type
                );
                self.msgs.push(m);
                false
            }
        }
    }
}
