//! Tracks the proposals that depend on another leader: those that a follower has forwarded, and a
//! former leader's own.
//!
//! **Lost.** The message with the proposals carries the leader's term. Raft ignores a message of an
//! earlier term, also in etcd, so the proposals enter the log in that term or not at all. Terms
//! never decrease along the log. So when an entry of a later term is committed, each of the
//! proposals is among the committed entries before it, or is lost permanently.
//!
//! **In doubt.** Under the same leader nothing proves a loss, and both a broken connection and a
//! leader can drop a proposal silently. So when a proposal is overdue, the follower sends a
//! `ReadIndex` request behind it as a *probe*. On a slow link the probe is slow, too. Once the
//! follower has caught up to the returned index, a proposal that is not in its log is most likely
//! lost.

use std::collections::BTreeMap;

use api::internal::InternalRequestRef;
use raft::Entry;

/// A proposal is overdue from this tick after it was sent, so it has had one whole heartbeat
/// interval.
const OVERDUE_TICKS: u64 = 2;

/// A `ReadIndex` request sent behind overdue proposals. The leader echoes its context.
#[derive(Clone, Copy, Debug)]
struct Probe {
    /// The sender, which makes the context unique at the leader.
    member: u64,
    /// When the probe was sent.
    tick: u64,
}

impl Probe {
    /// The context of a probe begins with this. That of a read is shorter.
    const CONTEXT_PREFIX: [u8; 8] = *b"overdue?";

    fn encode(self) -> Vec<u8> {
        [Self::CONTEXT_PREFIX, self.member.to_be_bytes(), self.tick.to_be_bytes()].concat()
    }

    /// Returns `None` for the context of any other request.
    #[inline]
    fn decode(context: &[u8]) -> Option<Self> {
        let ([Self::CONTEXT_PREFIX, member_id, tick], []) = context.as_chunks() else {
            return None;
        };
        Some(Self { member: u64::from_be_bytes(*member_id), tick: u64::from_be_bytes(*tick) })
    }
}

/// Proposals that a leader has been given, and that have not been seen among the committed entries.
#[derive(Debug)]
pub(crate) struct Forwarded {
    /// By request ID.
    in_flight: BTreeMap<u64, ForwardedProposal>,
    /// No proposal in `in_flight` has a lower term.
    term_min: u64,
    /// Ticks since startup.
    ticks: u64,
    /// The number of ticks after which clients give up.
    timeout_ticks: u64,
    /// Overdue proposals are still being committed, so the leader is only slow. Until this tick,
    /// only an overtaken proposal causes a probe.
    probe_suppressed_until: u64,
    /// The latest send tick of any committed proposal. Proposals sent in earlier ticks have been
    /// overtaken.
    last_committed_send_tick: u64,
    /// The oldest probe response that is not processed yet.
    probe_response: Option<ProbeResponse>,
}

#[derive(Clone, Copy, Debug)]
struct ForwardedProposal {
    term: u64,
    tick: u64,
    /// Whether a probe has found it in the log, or has put it in doubt.
    is_probed: bool,
}

impl ForwardedProposal {
    fn needs_probe(&self, tick: u64) -> bool {
        !self.is_probed && self.tick + OVERDUE_TICKS <= tick
    }
}

#[derive(Clone, Copy, Debug)]
struct ProbeResponse {
    /// When the probe was sent.
    tick: u64,
    /// The leader's commit index when it arrived.
    index: u64,
}

impl Forwarded {
    pub(crate) fn new(timeout_ticks: u32) -> Self {
        Self {
            in_flight: BTreeMap::new(),
            term_min: 0,
            ticks: 0,
            timeout_ticks: timeout_ticks.max(1).into(),
            probe_suppressed_until: 0,
            last_committed_send_tick: 0,
            probe_response: None,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Records a proposal for the leader of `term`, unless its entry could not be recognized by
    /// `id`. Returns whether it did.
    pub(crate) fn add(&mut self, id: u64, data: &[u8], term: u64) -> bool {
        let is_recognized = request_id(data) == Some(id);
        if is_recognized {
            self.insert(id, term);
        }
        is_recognized
    }

    /// Records the requests of `member_id` among the entries that it has appended as the leader of
    /// `term`.
    pub(crate) fn add_local(&mut self, member_id: u64, term: u64, entries: &[Entry]) {
        let ids = entries
            .iter()
            .filter(|entry| entry.term == term)
            .filter_map(|entry| request_id(&entry.data));
        for id in ids.filter(|id| is_request_of(*id, member_id)) {
            self.insert(id, term);
        }
    }

    fn insert(&mut self, id: u64, term: u64) {
        self.in_flight.insert(id, ForwardedProposal { term, tick: self.ticks, is_probed: false });
        self.term_min = self.term_min.min(term);
    }

    /// Forgets a proposal that the leader of `term` has turned back. Returns whether it was in
    /// flight in that term.
    pub(crate) fn take(&mut self, id: u64, term: u64) -> bool {
        self.in_flight.get(&id).is_some_and(|proposal| proposal.term == term)
            && self.in_flight.remove(&id).is_some()
    }

    /// Takes the next committed entries, and returns the IDs of the proposals that they prove lost.
    pub(crate) fn handle_committed(&mut self, entries: &[Entry]) -> Vec<u64> {
        // If another member's request has the same ID, ours is never reported. That is safe.
        for id in entries.iter().filter_map(|entry| request_id(&entry.data)) {
            let Some(proposal) = self.in_flight.remove(&id) else { continue };
            self.last_committed_send_tick = self.last_committed_send_tick.max(proposal.tick);
            if proposal.tick + OVERDUE_TICKS <= self.ticks {
                self.probe_suppressed_until = self.ticks + OVERDUE_TICKS;
            }
        }
        let term = entries.last().map_or(0, |entry| entry.term);
        let mut lost = Vec::new();
        if term > self.term_min {
            self.term_min = term;
            self.in_flight.retain(|id, proposal| {
                if proposal.term < term {
                    lost.push(*id);
                }
                proposal.term >= term
            });
        }
        lost
    }

    /// Forgets all proposals, because a snapshot hides the entries that would show whether they
    /// were committed. Returns their IDs.
    pub(crate) fn clear(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.in_flight).into_keys().collect()
    }

    /// Forgets proposals whose clients have given up, such as those of a message that was lost
    /// under a healthy leader.
    pub(crate) fn tick(&mut self) {
        self.ticks += 1;
        if self.ticks.is_multiple_of(self.timeout_ticks) {
            self.in_flight.retain(|_, proposal| proposal.tick + self.timeout_ticks >= self.ticks);
        }
    }

    /// The context of the probe that `member_id` must send in this tick, if any.
    pub(crate) fn probe(&self, member_id: u64) -> Option<Vec<u8>> {
        let is_suppressed = self.ticks < self.probe_suppressed_until;
        let is_due = self.in_flight.values().any(|proposal| {
            proposal.needs_probe(self.ticks)
                && (!is_suppressed || proposal.tick < self.last_committed_send_tick)
        });
        if is_due { Some(Probe { member: member_id, tick: self.ticks }.encode()) } else { None }
    }

    /// Handles a `ReadIndex` response. Returns whether it was for a probe.
    #[inline]
    pub(crate) fn handle_probe_response(&mut self, context: &[u8], index: u64) -> bool {
        let Some(probe) = Probe::decode(context) else { return false };
        // A response counts only when this member has reached its index. If each later response
        // replaced it, a member that stays behind would never get there. Proposals that only a
        // later response covers are still overdue, and cause a new probe.
        if self.probe_response.is_none() {
            self.probe_response = Some(ProbeResponse { tick: probe.tick, index });
        }
        true
    }

    /// Whether [`Forwarded::take_in_doubt`] is due once the entries up to `index` are committed.
    #[inline]
    pub(crate) fn has_probe_response(&self, index: impl FnOnce() -> u64) -> bool {
        self.probe_response.is_some_and(|probe_response| probe_response.index <= index())
    }

    /// Returns the IDs of the proposals that the probe's response puts in doubt.
    /// `unsubmitted_entries` is the rest of the log.
    pub(crate) fn take_in_doubt(&mut self, unsubmitted_entries: &[Entry]) -> Vec<u64> {
        let Some(probe_response) = self.probe_response.take() else { return Vec::new() };
        for id in unsubmitted_entries.iter().filter_map(|entry| request_id(&entry.data)) {
            self.in_flight.entry(id).and_modify(|proposal| proposal.is_probed = true);
        }
        let mut in_doubt = Vec::new();
        for (id, proposal) in self
            .in_flight
            .iter_mut()
            .filter(|(_, proposal)| proposal.needs_probe(probe_response.tick))
        {
            proposal.is_probed = true;
            in_doubt.push(*id);
        }
        in_doubt
    }
}

/// Whether `member_id` has generated this request ID. As in etcd, the high 16 bits of a request ID
/// are the low 16 bits of the member ID.
fn is_request_of(request_id: u64, member_id: u64) -> bool {
    const MEMBER_PREFIX_SHIFT: u32 = 48;
    request_id >> MEMBER_PREFIX_SHIFT == member_id & u64::from(u16::MAX)
}

pub(crate) fn request_id(data: &[u8]) -> Option<u64> {
    InternalRequestRef::decode(data).ok().map(|request| request.id)
}
