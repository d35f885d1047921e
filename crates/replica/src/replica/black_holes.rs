//! A leader gives way if black holes keep its entries from a quorum; see [`crate::links`].
//!
//! It transfers leadership, as it does with a stalled disk. But the transferee can never catch up,
//! so it is told to campaign at once. That is an ordinary election, which keeps all committed
//! entries. Until a link is repaired, the former leader then leaves elections to the others.
// DIFF(etcd): in etcd, it stays the leader, and all writes time out.

use known_bugs::known_bug;
use raft::{Level, LogLine, Message, MessageType, Storage};

use super::Replica;
use crate::links::Peer;
use crate::message::{Effect, ProbeOutcome};

/// The `index` in the heartbeat responses of a member that has given way. Raft does not read it
/// there, and neither does etcd.
pub(super) const HAS_GIVEN_WAY: u64 = 1;
/// The election timeouts without a leader after which such a member campaigns after all. The others
/// have had two attempts by then, and may need its log.
const ABSTAIN_ROUNDS: u32 = 5;
/// The election timeouts until a leader gives way again, if its successor was not elected. They
/// double with each attempt.
const RETRY_ROUNDS: u32 = 30;

const MTU_ADVICE: &str = "The likely cause is an MTU that is larger than the network carries. Find the largest SIZE that passes with `ping -M do -s SIZE PEER`, and lower the MTU of the members' interfaces to SIZE plus 28";

/// The state of a member that has given way, or would have to if it led, until one of its links is
/// repaired.
#[derive(Debug, Default)]
pub(super) struct Abdication {
    /// The member that it has told to campaign, until that one is seen to lead.
    successor: Option<u64>,
    /// The attempts since a successor was last elected.
    attempts: u32,
    ticks_until_retry: u32,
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

    /// Records what a peer's message says about the links and the leader.
    pub(super) fn record_contact(&mut self, message: &Message) {
        match (message.msg_type, &mut self.abdication) {
            (MessageType::HeartbeatResp, _) => {
                self.links.record_heartbeat_response(message.from, message.index == HAS_GIVEN_WAY);
            }
            (MessageType::Heartbeat, Some(abdication)) if message.term >= self.leadership.term => {
                abdication.ticks_without_leader = 0;
                if abdication.successor == Some(message.from) {
                    *abdication = Abdication::default();
                }
            }
            _ => {}
        }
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

    pub(super) fn tick_links(&mut self, out: &mut Vec<Effect>) {
        let is_leader = self.is_leader();
        if !is_leader && self.links.is_empty() {
            return;
        }
        let mut peers = Vec::new();
        self.node.with_progress(|id, progress| {
            if id != self.options.id {
                let is_voter = !progress.is_learner;
                peers.push(Peer { id, is_voter, match_index: progress.match_index });
            }
        });
        let last_index = self.node.storage().last_index();
        let due = self.links.tick(&peers, is_leader.then_some(last_index));
        out.extend(due.into_iter().map(Effect::Probe));
        if self.links.are_blocking(&peers) {
            self.abdication.get_or_insert_default();
        } else if self.links.black_holes().next().is_none() {
            // The members behind the black holes have been removed.
            self.abdication = None;
        }
        if let Some(abdication) = &mut self.abdication {
            abdication.ticks_until_retry = abdication.ticks_until_retry.saturating_sub(1);
            abdication.ticks_without_leader =
                if is_leader { 0 } else { abdication.ticks_without_leader.saturating_add(1) };
        }
        if self.committed < last_index && self.may_transfer() {
            self.transfer_if_blocked(out);
        }
    }

    fn transfer_if_blocked(&mut self, out: &mut Vec<Effect>) {
        if known_bug!("leader-stays-behind-black-hole") {
            return;
        }
        let failed = self.abdication.as_ref().and_then(|abdication| abdication.successor);
        let Some(successor) = self.links.successor(failed) else { return };
        let abdication = self.abdication.get_or_insert_default();
        if abdication.ticks_until_retry > 0 {
            return;
        }
        let rounds = RETRY_ROUNDS.saturating_mul(2_u32.saturating_pow(abdication.attempts));
        abdication.ticks_until_retry = self.options.election_ticks.saturating_mul(rounds);
        abdication.attempts += 1;
        abdication.successor = Some(successor);
        let id = self.options.id;
        let text = format!(
            "{id:x} cannot commit, because its large messages reach no quorum. Transferring leadership to {successor:x}. {MTU_ADVICE}"
        );
        out.push(Effect::Log(vec![LogLine { level: Level::Warning, text }]));
        // During a transfer, the leader takes no proposals, and has each keep-alive confirmed.
        self.node.transfer_leader(successor);
        out.push(Effect::Send(Message {
            msg_type: MessageType::TimeoutNow,
            from: id,
            to: successor,
            term: self.node.basic_status().hard_state.term,
            ..Message::default()
        }));
    }
}
