//! A leader gives way if black holes keep its entries from a quorum; see [`crate::links`].
//!
//! It transfers leadership, as it does with a stalled disk. But the transferee can never catch up,
//! so it is told to campaign at once. That is an ordinary election, which keeps all committed
//! entries. Until a link is repaired, the former leader then leaves elections to the others.
// DIFF(etcd): in etcd, it stays the leader, and all writes time out.

use known_bugs::known_bug;
use raft::tracker::Progress;
use raft::{Level, LogLine, Message, MessageType, Storage};

use super::transfer_rules::Reason;
use super::{Replica, voters};
use crate::message::{Effect, ProbeOutcome};

/// The election timeouts without a leader after which a member that has given way campaigns after
/// all. The others have had two attempts by then, and may need its log.
pub(super) const ABSTAIN_ROUNDS: u32 = 5;

pub(super) const MTU_ADVICE: &str = "The likely cause is an MTU that is larger than the network carries. Find the largest SIZE that passes with `ping -M do -s SIZE PEER`, and lower the MTU of the members' interfaces to SIZE plus 28";

/// The state of a member that has given way, or would have to if it led, until one of its links is
/// repaired.
#[derive(Debug, Default)]
pub(super) struct Abdication {
    /// The member that it has told to campaign, until that one is seen to lead.
    transferee: Option<u64>,
    ticks_without_leader: u32,
}

impl Replica {
    /// The members to which this one's large messages are lost, although small ones arrive.
    pub fn black_holes(&self) -> impl Iterator<Item = u64> {
        self.links.black_holes()
    }

    /// Whether this member leaves the election to the others for now.
    pub(super) fn abstains(&self) -> bool {
        let ticks = self.options.election_ticks.saturating_mul(ABSTAIN_ROUNDS);
        self.abdication.as_ref().is_some_and(|abdication| abdication.ticks_without_leader < ticks)
    }

    /// Records that a member is the leader.
    pub(super) fn record_heartbeat(&mut self, leader: u64) {
        self.placement.leaderless_ticks = 0;
        let Some(abdication) = &mut self.abdication else { return };
        abdication.ticks_without_leader = 0;
        abdication.transferee.take_if(|transferee| *transferee == leader);
    }

    pub(super) fn handle_probed(&mut self, to: u64, outcome: ProbeOutcome, out: &mut Vec<Effect>) {
        let Some(is_black_hole) = self.links.record_probe(to, outcome) else { return };
        let id = self.options.id;
        let line = if is_black_hole {
            let text = format!(
                "large messages from {id:x} to {to:x} are lost, although small ones arrive. {MTU_ADVICE}"
            );
            LogLine { level: Level::Warning, text }
        } else {
            self.abdication = None;
            let text = format!("large messages from {id:x} to {to:x} arrive again");
            LogLine { level: Level::Info, text }
        };
        out.push(Effect::Log(vec![line]));
    }

    /// Probes the links, and detects that black holes keep this leader from committing.
    pub(super) fn tick_links(&mut self, out: &mut Vec<Effect>) -> Option<Reason> {
        let is_leader = self.is_leader();
        if !is_leader && self.links.is_empty() {
            return None;
        }
        let last_index = is_leader.then(|| self.node.storage().last_index());
        self.links.tick(self.options.id, self.node.progress(), last_index, out);
        if self.black_holes().next().is_none() {
            // The members behind the black holes may have been removed.
            self.abdication = None;
            return None;
        }
        let is_reached = |id| self.links.hint(id).is_some() && !self.links.is_blocked(id);
        let is_blocked = last_index > Some(self.committed)
            && !self.is_quorum(|id, _| id == self.options.id || is_reached(id))
            && voters(&self.node).any(|(id, voter)| self.can_win(id, voter));
        if is_blocked || !self.is_quorum(|id, _| !self.links.is_black_hole(id)) {
            self.abdication.get_or_insert_default();
        }
        let abdication = self.abdication.as_mut()?;
        abdication.ticks_without_leader =
            if is_leader { 0 } else { abdication.ticks_without_leader.saturating_add(1) };
        if abdication.transferee.is_none() {
            self.backoffs.reset(Reason::BlackHole);
        }
        if known_bug!("leader-stays-behind-black-hole") {
            return None;
        }
        is_blocked.then_some(Reason::BlackHole)
    }

    /// Whether the others can elect a voter. This leader has a longer log, and refuses its vote.
    pub(super) fn can_win(&self, id: u64, candidate: &Progress) -> bool {
        let is_up = |id| self.links.hint(id).is_some();
        is_up(id)
            && self.is_quorum(|id, voter| is_up(id) && voter.match_index <= candidate.match_index)
    }

    fn is_quorum(&self, counts: impl Fn(u64, &Progress) -> bool) -> bool {
        let votes = voters(&self.node).filter(|(id, voter)| counts(*id, voter));
        cluster::is_majority(votes.count(), voters(&self.node).count())
    }

    /// Prefers any voter to the last choice, if that one was not elected. Then it prefers one
    /// beyond the black hole: a voter that this member still reaches is probably on its side.
    pub(super) fn side_preference(&self, id: u64) -> (bool, bool) {
        let failed = self.abdication.as_ref().and_then(|abdication| abdication.transferee);
        (Some(id) != failed, self.links.is_blocked(id))
    }

    /// Tells the transferee to campaign. During the transfer, the leader takes no proposals, and
    /// has each keep-alive confirmed.
    pub(super) fn give_way_to(&mut self, transferee: u64, out: &mut Vec<Effect>) {
        self.abdication.get_or_insert_default().transferee = Some(transferee);
        out.push(Effect::Send(Message {
            msg_type: MessageType::TimeoutNow,
            from: self.options.id,
            to: transferee,
            term: self.node.basic_status().hard_state.term,
            ..Message::default()
        }));
    }
}
