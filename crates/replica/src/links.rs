//! Finds the links that lose large messages while heartbeats pass, as an MTU black hole does.
//!
//! Raft cannot tell such a link from a thin one, or from a follower with a stalled disk: in each
//! case the follower responds to heartbeats, and stores nothing. So the leader probes that follower
//! with a message that is larger than a packet. The probe has a connection of its own and needs no
//! disk, so it arrives in all the other cases.

use std::collections::BTreeMap;

use raft::tracker::ProgressMap;

use crate::message::{Effect, ProbeOutcome};

/// The hint in the heartbeat responses of a member that has given way.
pub(crate) const GIVEN_WAY: u64 = 1;
/// A link is a black hole after this many lost probes in a row. Congestion can lose a single one.
const LOST_PROBES: u32 = 2;
/// The election timeouts between two probes, unless the second is to confirm a loss.
const PROBE_INTERVAL_ROUNDS: u32 = 5;
/// A follower counts as down after this many election timeouts without a heartbeat response. A
/// large proposal that it forwards into a black hole holds up its responses until its stream times
/// out.
const SILENT_ROUNDS: u32 = 7;

#[derive(Clone, Copy, Debug, Default)]
struct Link {
    /// Meaningful only on a leader.
    match_index: u64,
    /// The ticks for which the follower has lacked entries, and has stored none.
    stalled_ticks: u32,
    /// The ticks since its last heartbeat response; `None` if it has sent none in this term.
    silent_ticks: Option<u32>,
    /// Why it should not lead, according to its last heartbeat response.
    hint: u64,
    lost_probes: u32,
    is_probing: bool,
    ticks_until_probe: u32,
}

impl Link {
    fn is_black_hole(&self) -> bool {
        self.lost_probes >= LOST_PROBES
    }
}

/// What a member knows about its links to the others.
#[derive(Debug)]
pub(crate) struct Links {
    election_ticks: u32,
    /// A leader tracks all links. A former one keeps those that lose probes, because a black hole
    /// that also holds up heartbeats deposes it before the second probe.
    links: BTreeMap<u64, Link>,
}

impl Links {
    pub(crate) fn new(election_ticks: u32) -> Self {
        Self { election_ticks, links: BTreeMap::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.links.is_empty()
    }

    /// The members to which large messages are lost.
    pub(crate) fn black_holes(&self) -> impl Iterator<Item = u64> {
        self.links.iter().filter(|(_, link)| link.is_black_hole()).map(|(id, _)| *id)
    }

    pub(crate) fn is_black_hole(&self, id: u64) -> bool {
        self.links.get(&id).is_some_and(Link::is_black_hole)
    }

    /// Whether the entries that a follower lacks are lost in a black hole.
    pub(crate) fn is_blocked(&self, id: u64) -> bool {
        self.is_black_hole(id) && self.links[&id].stalled_ticks >= self.election_ticks
    }

    /// The hint in a follower's last heartbeat response; `None` if it counts as down.
    pub(crate) fn hint(&self, id: u64) -> Option<u64> {
        let link = self.links.get(&id)?;
        let silent_ticks_max = self.election_ticks.saturating_mul(SILENT_ROUNDS);
        (link.silent_ticks? <= silent_ticks_max).then_some(link.hint)
    }

    pub(crate) fn record_heartbeat_response(&mut self, from: u64, hint: u64) {
        let link = self.links.entry(from).or_default();
        link.silent_ticks = Some(0);
        link.hint = hint;
    }

    pub(crate) fn record_stopped_peer(&mut self, id: u64) {
        if let Some(link) = self.links.get_mut(&id) {
            link.silent_ticks = None;
        }
    }

    /// Returns whether the link is a black hole, if this outcome has changed that.
    pub(crate) fn record_probe(&mut self, to: u64, outcome: ProbeOutcome) -> Option<bool> {
        let link = self.links.get_mut(&to).filter(|link| link.is_probing)?;
        let was_black_hole = link.is_black_hole();
        link.is_probing = false;
        link.lost_probes = match outcome {
            ProbeOutcome::Lost => link.lost_probes.saturating_add(1),
            ProbeOutcome::Failed if was_black_hole => link.lost_probes,
            ProbeOutcome::Failed | ProbeOutcome::Delivered => 0,
        };
        if link.lost_probes == 0 || link.is_black_hole() {
            link.ticks_until_probe = self.election_ticks.saturating_mul(PROBE_INTERVAL_ROUNDS);
        }
        (link.is_black_hole() != was_black_hole).then_some(!was_black_hole)
    }

    /// Sends the probes that are due. `last_index` is that of the log, if this member leads.
    pub(crate) fn tick(
        &mut self,
        local_id: u64,
        members: &ProgressMap,
        last_index: Option<u64>,
        out: &mut Vec<Effect>,
    ) {
        for (id, peer) in members.iter().filter(|(id, _)| *id != local_id) {
            let link = self.links.entry(id).or_default();
            let is_stalled =
                last_index > Some(peer.match_index) && link.match_index == peer.match_index;
            link.match_index = peer.match_index;
            link.stalled_ticks = if is_stalled { link.stalled_ticks.saturating_add(1) } else { 0 };
            link.silent_ticks =
                last_index.and(link.silent_ticks).map(|ticks| ticks.saturating_add(1));
            link.ticks_until_probe = link.ticks_until_probe.saturating_sub(1);
            // A frozen process would lose the probe too, so the follower must have just responded.
            let is_suspect = (link.stalled_ticks >= self.election_ticks || link.hint == GIVEN_WAY)
                && link.silent_ticks == Some(1);
            if (is_suspect || link.lost_probes > 0)
                && !link.is_probing
                && link.ticks_until_probe == 0
            {
                link.is_probing = true;
                out.push(Effect::Probe(id));
            }
        }
        self.links.retain(|id, link| {
            (last_index.is_some() || link.lost_probes > 0 || link.is_probing)
                && members.get(*id).is_some()
        });
    }
}
