//! Keeps a member whose data is contradicted from leading.
//!
//! Its log is not in doubt, so it goes on voting and storing entries, and the quorum does not
//! shrink.

use raft::{Message, MessageType};

use super::Replica;
use super::black_holes::ABSTAIN_ROUNDS;
use super::transfer_rules::Reason;

impl Replica {
    pub(super) fn is_outvoted(&self) -> bool {
        self.placement.is_outvoted
    }

    /// Whether this member leaves the election to the others. If they fail, they may need its log,
    /// so it leads until one of them has that.
    pub(super) fn yields_election(&self) -> bool {
        let ticks = self.options.election_ticks.saturating_mul(ABSTAIN_ROUNDS);
        self.is_outvoted() && self.placement.leaderless_ticks < ticks
    }

    /// Whether a message offers leadership to a member that must not take it.
    pub(super) fn declines(&self, message: &Message) -> bool {
        self.is_outvoted() && message.msg_type == MessageType::TimeoutNow
    }

    pub(super) fn tick_standing(&mut self) -> Option<Reason> {
        let ticks = self.placement.leaderless_ticks.saturating_add(1);
        self.placement.leaderless_ticks = if self.is_leader() { 0 } else { ticks };
        self.is_outvoted().then_some(Reason::Outvoted)
    }
}
