//! Finds the links that lose large messages while heartbeats pass, as an MTU black hole does.
//!
//! Raft cannot tell such a link from a thin one, or from a follower with a stalled disk: in each
//! case the follower responds to heartbeats, and stores nothing. So the leader probes that follower
//! with a message that is larger than a packet. The probe has a connection of its own and needs no
//! disk, so it arrives in all the other cases.

use std::collections::BTreeMap;

use crate::message::ProbeOutcome;

/// A link is a black hole after this many lost probes in a row. Congestion can lose a single one.
const LOST_PROBES: u32 = 2;
/// The election timeouts between two probes, unless the second is to confirm a loss.
const PROBE_INTERVAL_ROUNDS: u32 = 5;
/// A follower counts as down after this many election timeouts without a heartbeat response. A
/// large proposal that it forwards into a black hole holds up its responses until its stream times
/// out.
const SILENT_ROUNDS: u32 = 7;

/// Another member, as Raft tracks it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer {
    pub(crate) id: u64,
    pub(crate) is_voter: bool,
    /// Meaningful only on a leader.
    pub(crate) match_index: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Link {
    peer: Option<Peer>,
    /// The ticks for which the follower has lacked entries, and has stored none.
    stalled_ticks: u32,
    /// The ticks since its last heartbeat response; `None` if it has sent none in this term.
    silent_ticks: Option<u32>,
    /// Whether its last heartbeat response said that it has given way itself.
    has_given_way: bool,
    lost_probes: u32,
    is_probing: bool,
    ticks_until_probe: u32,
}

impl Link {
    fn is_black_hole(&self) -> bool {
        self.lost_probes >= LOST_PROBES
    }
}

/// A voter that responds to the leader's heartbeats.
#[derive(Clone, Copy, Debug)]
struct LiveVoter {
    id: u64,
    match_index: u64,
    /// Whether the entries that it lacks are lost in a black hole.
    is_blocked: bool,
    has_given_way: bool,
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

    /// Whether black holes would keep this member's entries from a quorum of all voters.
    pub(crate) fn are_blocking(&self, peers: &[Peer]) -> bool {
        let voters = || peers.iter().filter(|peer| peer.is_voter);
        let reached = voters().filter(|peer| self.black_holes().all(|id| id != peer.id));
        !cluster::is_majority(reached.count() + 1, voters().count() + 1)
    }

    pub(crate) fn has_given_way(&self, id: u64) -> bool {
        self.links.get(&id).is_some_and(|link| link.has_given_way)
    }

    pub(crate) fn record_heartbeat_response(&mut self, from: u64, has_given_way: bool) {
        if let Some(link) = self.links.get_mut(&from) {
            link.silent_ticks = Some(0);
            link.has_given_way = has_given_way;
        }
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

    /// Returns the members to probe now. `last_index` is that of the log, if this member leads.
    pub(crate) fn tick(&mut self, peers: &[Peer], last_index: Option<u64>) -> Vec<u64> {
        let mut due = Vec::new();
        for &peer in peers {
            let link = self.links.entry(peer.id).or_default();
            let previous = link.peer.replace(peer);
            let is_stalled = last_index.is_some_and(|last| peer.match_index < last)
                && previous.is_some_and(|previous| previous.match_index == peer.match_index);
            link.stalled_ticks = if is_stalled { link.stalled_ticks.saturating_add(1) } else { 0 };
            link.silent_ticks =
                last_index.and(link.silent_ticks).map(|ticks| ticks.saturating_add(1));
            link.ticks_until_probe = link.ticks_until_probe.saturating_sub(1);
            // A frozen process would lose the probe too, so the follower must have just responded.
            let is_suspect = (link.stalled_ticks >= self.election_ticks || link.has_given_way)
                && link.silent_ticks == Some(1);
            if (is_suspect || link.lost_probes > 0)
                && !link.is_probing
                && link.ticks_until_probe == 0
            {
                link.is_probing = true;
                due.push(peer.id);
            }
        }
        self.links.retain(|id, link| {
            (last_index.is_some() || link.lost_probes > 0 || link.is_probing)
                && peers.iter().any(|peer| peer.id == *id)
        });
        due
    }

    /// On a leader that black holes keep from a quorum: the voter that should lead instead. The
    /// others must be able to elect it, since this member has a longer log and refuses its vote. A
    /// voter that has given way itself is never chosen, so the elections end if all links are bad.
    /// `failed` is the last choice, if that one was not elected.
    pub(crate) fn successor(&self, failed: Option<u64>) -> Option<u64> {
        self.black_holes().next()?;
        let mut voter_count = 1;
        let mut live = Vec::new();
        for link in self.links.values() {
            let Some(Peer { id, is_voter: true, match_index }) = link.peer else { continue };
            voter_count += 1;
            let silent_ticks_max = self.election_ticks.saturating_mul(SILENT_ROUNDS);
            if link.silent_ticks.is_some_and(|ticks| ticks <= silent_ticks_max) {
                let is_blocked = link.is_black_hole() && link.stalled_ticks >= self.election_ticks;
                let has_given_way = link.has_given_way;
                live.push(LiveVoter { id, match_index, is_blocked, has_given_way });
            }
        }
        let reached = live.iter().filter(|voter| !voter.is_blocked).count();
        if cluster::is_majority(reached + 1, voter_count) {
            return None;
        }
        let can_win = |candidate: &LiveVoter| {
            let votes = live.iter().filter(|voter| voter.match_index <= candidate.match_index);
            cluster::is_majority(votes.count(), voter_count)
        };
        let candidates = live.iter().filter(|voter| !voter.has_given_way && can_win(voter));
        // A voter that this member still reaches is probably on its side of the black hole.
        let best = candidates
            .max_by_key(|voter| (Some(voter.id) != failed, voter.is_blocked, voter.match_index));
        best.map(|voter| voter.id)
    }
}
