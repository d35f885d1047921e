//! Distributed mutual exclusion for automatic defragmentation. A *slot* is a member's turn to
//! defragment.
//!
//! A compaction frees the same space on all members, so all want to defragment at once. Each member
//! publishes a [`SlotReport`]. A member that wants a slot polls its peers' reports until none
//! blocks it. No member holds state for another, so a crash needs no cleanup.
//!
//! - *Mutual exclusion.* A member first publishes a claim, and then reads all reports again. It
//!   begins only if none has a claim or a running slot. Of two members that claim together, at
//!   least one sees the other's claim.
//! - *The leader last.* Waiting followers go in the order of their IDs, and before the leader. The
//!   leader also waits for followers that are still compacting, because they are about to want a
//!   slot.
//! - *Voters never wait for learners.* A learner may be far behind, cut off or out of space, and no
//!   write depends on it.
//! - *No member starves.* A member takes no second slot before those that it has left waiting have
//!   had theirs.

mod report;

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{Cluster, Member};

pub use self::report::SlotReport;
use self::report::Stage;

/// A member that has not responded for this long counts as down.
const UNRESPONSIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// A defragmentation blocks the other members for at most this long, because its disk may hang.
const SLOT_MAX: Duration = Duration::from_secs(15 * 60);
/// The time that the leader gives followers to find their free space, which shows only at a commit
/// after the compaction.
const FOLLOWER_GRACE: Duration = Duration::from_secs(2);
/// The leader waits for the compactions of followers for at most this long.
const COMPACTION_WAIT_MAX: Duration = Duration::from_secs(60);

/// Whether a database needs an automatic defragmentation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DefragNeed {
    /// Automatic defragmentation is off.
    #[default]
    Off,
    /// Too little space is free, or the last defragmentation is too recent.
    Nothing,
    /// A compaction is still freeing space.
    Compacting,
    /// The database should be defragmented.
    Due,
    /// A defragmentation is in progress.
    Running,
}

/// The database state that a member needs to negotiate slots and to compare its disk space with
/// that of its peers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DefragState {
    /// Whether the database needs a defragmentation.
    pub need: DefragNeed,
    /// The revision of the last compaction that was applied.
    pub compact_revision: i64,
    /// The bytes in use at which the member's disks would be full; 0 if they are, and `None` if it
    /// does not monitor them.
    pub disk_limit: Option<u64>,
    /// Whether its disks are short of space, so that it needs the reports of the other voters as
    /// [`crate::Input::OtherDisks`].
    pub asks_for_room: bool,
}

/// The result of polling a peer for its report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SlotAnswer {
    /// The member participates in the protocol.
    Report(SlotReport),
    /// The member does not participate: it runs another implementation, or has automatic
    /// defragmentation off.
    Absent,
    /// The member's process has exited.
    Down,
    /// The member did not respond. It may be defragmenting.
    Silent,
}

/// What a member does after it has read the reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotStep {
    /// Back off, and poll again if [`DefragSlots::is_waiting`]. Contains the blocking member, if
    /// any.
    Wait(Option<u64>),
    /// Poll again immediately. The requests must be sent after this result, so that peers can
    /// already see the claim.
    Confirm,
    /// Defragment, and then call [`DefragSlots::handle_finished`].
    Begin,
}

/// One member's state in the slot protocol.
#[derive(Debug)]
pub struct DefragSlots {
    local: SlotReport,
    need: DefragNeed,
    /// When the member requested its slot.
    requested_at: Duration,
    /// When followers last had a reason not to want a slot yet.
    grace_started_at: Duration,
    /// When the running defragmentation began, whether automatic or requested by a client.
    running_since: Option<Duration>,
    unresponsive_since: BTreeMap<u64, Duration>,
}

impl DefragSlots {
    /// Creates the state of member `id`. Its slot requests are numbered from `seed`, which must
    /// differ at each startup.
    #[must_use]
    pub fn new(id: u64, seed: u64) -> Self {
        Self {
            local: SlotReport::idle(id, seed),
            need: DefragNeed::Off,
            requested_at: Duration::ZERO,
            grace_started_at: Duration::ZERO,
            running_since: None,
            unresponsive_since: BTreeMap::new(),
        }
    }

    /// Updates the state of this member.
    pub fn update(&mut self, now: Duration, state: DefragState, is_leader: bool) {
        self.need = state.need;
        self.local.is_leader = is_leader;
        self.local.compact_revision = state.compact_revision;
        self.local.disk_limit = state.disk_limit;
        if self.local.stage == Stage::Running {
            return;
        }
        if state.need == DefragNeed::Running {
            self.running_since.get_or_insert(now);
        } else {
            self.running_since = None;
        }
        match state.need {
            // A member keeps its place during the next compaction, or frequent compactions would
            // starve it.
            DefragNeed::Due | DefragNeed::Compacting if self.is_waiting() => {}
            DefragNeed::Due => {
                self.local.stage = Stage::Waiting;
                self.local.request_seq = self.local.request_seq.wrapping_add(1);
                self.requested_at = now;
                self.grace_started_at = now;
                self.unresponsive_since.clear();
            }
            DefragNeed::Compacting => self.local.stage = Stage::Compacting,
            DefragNeed::Off | DefragNeed::Nothing | DefragNeed::Running => {
                self.local.stage = Stage::Idle;
            }
        }
    }

    /// The report for peers; `None` if this member does not participate.
    #[must_use]
    pub fn report(&self, now: Duration) -> Option<SlotReport> {
        if self.need == DefragNeed::Off && self.local.stage != Stage::Running {
            return None;
        }
        let stage = match self.running_since {
            Some(since) if now < since + SLOT_MAX => Stage::Running,
            Some(_) => Stage::Idle,
            None => self.local.stage,
        };
        Some(SlotReport { stage, ..self.local.clone() })
    }

    /// Whether the member wants a slot, and must poll its peers for their reports.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        matches!(self.local.stage, Stage::Waiting | Stage::Claiming)
    }

    /// Whether the local member of `cluster` polls `other` for its report before it takes a slot.
    #[must_use]
    pub fn asks(cluster: &Cluster, other: &Member) -> bool {
        !other.is_learner || cluster.is_local_learner()
    }

    /// Handles the responses of the [polled](Self::asks) peers, by member ID. Only one polling
    /// round may be in flight.
    pub fn handle_answers(
        &mut self,
        now: Duration,
        responses: &BTreeMap<u64, SlotAnswer>,
    ) -> SlotStep {
        if !self.is_waiting() {
            return SlotStep::Wait(None);
        }
        let reports: Vec<&SlotReport> = responses.values().filter_map(SlotAnswer::report).collect();
        let unresponsive = self.record_unresponsive(now, responses);
        self.local.overtaken.retain(|id, request_seq| {
            let is_still_pending =
                |other: &SlotReport| other.request_seq == *request_seq && other.stage.wants_slot();
            unresponsive.contains(id)
                || responses.get(id).and_then(SlotAnswer::report).is_some_and(is_still_pending)
        });
        let is_in_grace_period = self.waits_for_compactions(now, &reports);
        let higher_priority_peer =
            reports.iter().find(|other| self.must_yield_to(other)).map(|other| other.id);
        let overtaken_peer = self.local.overtaken.keys().next().copied();
        let unresponsive_peer = unresponsive.first().copied();
        let blocker = higher_priority_peer.or(overtaken_peer).or(unresponsive_peer);
        if blocker.is_some() || is_in_grace_period {
            self.local.stage = Stage::Waiting;
            return SlotStep::Wait(blocker);
        }
        if self.local.stage == Stage::Waiting {
            self.local.stage = Stage::Claiming;
            return SlotStep::Confirm;
        }
        let still_waiting = reports.iter().filter(|other| other.is_eligible());
        self.local.overtaken = still_waiting.map(|other| (other.id, other.request_seq)).collect();
        self.local.stage = Stage::Running;
        self.running_since = Some(now);
        SlotStep::Begin
    }

    /// Ends the slot, with or without success.
    pub fn handle_finished(&mut self) {
        self.local.stage = Stage::Idle;
        self.running_since = None;
    }

    /// Returns the unresponsive members that do not count as down yet.
    fn record_unresponsive(
        &mut self,
        now: Duration,
        responses: &BTreeMap<u64, SlotAnswer>,
    ) -> Vec<u64> {
        let unresponsive =
            responses.iter().filter(|(_, response)| **response == SlotAnswer::Silent);
        let since = |id: &u64| self.unresponsive_since.get(id).copied().unwrap_or(now);
        self.unresponsive_since = unresponsive.map(|(id, _)| (*id, since(id))).collect();
        let recent = self
            .unresponsive_since
            .iter()
            .filter(|(_, since)| now < **since + UNRESPONSIVE_TIMEOUT);
        recent.map(|(id, _)| *id).collect()
    }

    /// Whether this member leads, and followers may be about to want a slot.
    fn waits_for_compactions(&mut self, now: Duration, reports: &[&SlotReport]) -> bool {
        let is_compacting = |other: &&SlotReport| {
            other.stage == Stage::Compacting || other.compact_revision < self.local.compact_revision
        };
        if now < self.requested_at + COMPACTION_WAIT_MAX && reports.iter().any(is_compacting) {
            self.grace_started_at = now;
        }
        self.local.is_leader && !reports.is_empty() && now < self.grace_started_at + FOLLOWER_GRACE
    }

    /// Whether this member must wait for the other.
    fn must_yield_to(&self, other: &SlotReport) -> bool {
        let local = &self.local;
        match other.stage {
            Stage::Idle | Stage::Compacting => false,
            Stage::Claiming | Stage::Running => true,
            Stage::Waiting if other.is_eligible() => {
                (other.is_leader, other.id) < (local.is_leader, local.id)
            }
            // The other member yields to the members that it overtook. Followers do not wait for
            // it, since that could form a cycle.
            Stage::Waiting => {
                local.is_leader
                    && !other.is_leader
                    && other.overtaken.get(&local.id) != Some(&local.request_seq)
            }
        }
    }
}

impl SlotAnswer {
    fn report(&self) -> Option<&SlotReport> {
        match self {
            Self::Report(report) => Some(report),
            Self::Absent | Self::Down | Self::Silent => None,
        }
    }
}

#[cfg(test)]
mod tests;
