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
const SETTLE_TIME: Duration = Duration::from_secs(2);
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
    own: SlotReport,
    need: DefragNeed,
    /// When the member requested its slot.
    requested_at: Duration,
    /// When followers last had a reason not to want a slot yet.
    unsettled_at: Duration,
    /// When the running defragmentation began, whether automatic or requested by a client.
    running_since: Option<Duration>,
    silent_since: BTreeMap<u64, Duration>,
}

impl DefragSlots {
    /// Creates the state of member `id`. Its slot requests are numbered from `seed`, which must
    /// differ at each startup.
    #[must_use]
    pub fn new(id: u64, seed: u64) -> Self {
        Self {
            own: SlotReport::idle(id, seed),
            need: DefragNeed::Off,
            requested_at: Duration::ZERO,
            unsettled_at: Duration::ZERO,
            running_since: None,
            silent_since: BTreeMap::new(),
        }
    }

    /// Updates the state of this member.
    pub fn update(&mut self, now: Duration, state: DefragState, is_leader: bool) {
        self.need = state.need;
        self.own.is_leader = is_leader;
        self.own.compact_revision = state.compact_revision;
        self.own.disk_limit = state.disk_limit;
        if self.own.stage == Stage::Running {
            return;
        }
        let is_running = state.need == DefragNeed::Running;
        self.running_since = is_running.then(|| self.running_since.unwrap_or(now));
        match state.need {
            // A member keeps its place during the next compaction, or frequent compactions would
            // starve it.
            DefragNeed::Due | DefragNeed::Compacting if self.is_waiting() => {}
            DefragNeed::Due => {
                self.own.stage = Stage::Waiting;
                self.own.wish = self.own.wish.wrapping_add(1);
                self.requested_at = now;
                self.unsettled_at = now;
                self.silent_since.clear();
            }
            DefragNeed::Compacting => self.own.stage = Stage::Compacting,
            DefragNeed::Off | DefragNeed::Nothing | DefragNeed::Running => {
                self.own.stage = Stage::Idle;
            }
        }
    }

    /// The report for peers; `None` if this member does not participate.
    #[must_use]
    pub fn report(&self, now: Duration) -> Option<SlotReport> {
        if self.need == DefragNeed::Off && self.own.stage != Stage::Running {
            return None;
        }
        let stage = match self.running_since {
            Some(since) if now < since + SLOT_MAX => Stage::Running,
            Some(_) => Stage::Idle,
            None => self.own.stage,
        };
        Some(SlotReport { stage, ..self.own.clone() })
    }

    /// Whether the member wants a slot, and must poll its peers for their reports.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        matches!(self.own.stage, Stage::Waiting | Stage::Claiming)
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
        answers: &BTreeMap<u64, SlotAnswer>,
    ) -> SlotStep {
        if !self.is_waiting() {
            return SlotStep::Wait(None);
        }
        let reports: Vec<&SlotReport> = answers.values().filter_map(SlotAnswer::report).collect();
        let silent = self.record_unresponsive(now, answers);
        self.own.passed.retain(|id, wish| {
            let is_open = |other: &SlotReport| other.wish == *wish && other.stage.has_wish();
            silent.contains(id) || answers.get(id).and_then(SlotAnswer::report).is_some_and(is_open)
        });
        let is_settling = self.waits_for_compactions(now, &reports);
        let ahead = reports.iter().find(|other| self.comes_after(other)).map(|other| other.id);
        let passed = self.own.passed.keys().next();
        let in_the_way = ahead.or(passed.or(silent.first()).copied());
        if in_the_way.is_some() || is_settling {
            self.own.stage = Stage::Waiting;
            return SlotStep::Wait(in_the_way);
        }
        if self.own.stage == Stage::Waiting {
            self.own.stage = Stage::Claiming;
            return SlotStep::Confirm;
        }
        let left_waiting = reports.iter().filter(|other| other.is_in_line());
        self.own.passed = left_waiting.map(|other| (other.id, other.wish)).collect();
        self.own.stage = Stage::Running;
        self.running_since = Some(now);
        SlotStep::Begin
    }

    /// Ends the slot, with or without success.
    pub fn handle_finished(&mut self) {
        self.own.stage = Stage::Idle;
        self.running_since = None;
    }

    /// Returns the unresponsive members that do not count as down yet.
    fn record_unresponsive(
        &mut self,
        now: Duration,
        answers: &BTreeMap<u64, SlotAnswer>,
    ) -> Vec<u64> {
        let silent = answers.iter().filter(|(_, answer)| **answer == SlotAnswer::Silent);
        let since = |id: &u64| self.silent_since.get(id).copied().unwrap_or(now);
        self.silent_since = silent.map(|(id, _)| (*id, since(id))).collect();
        let recent =
            self.silent_since.iter().filter(|(_, since)| now < **since + UNRESPONSIVE_TIMEOUT);
        recent.map(|(id, _)| *id).collect()
    }

    /// Whether this member leads, and followers may be about to want a slot.
    fn waits_for_compactions(&mut self, now: Duration, reports: &[&SlotReport]) -> bool {
        let is_compacting = |other: &&SlotReport| {
            other.stage == Stage::Compacting || other.compact_revision < self.own.compact_revision
        };
        if now < self.requested_at + COMPACTION_WAIT_MAX && reports.iter().any(is_compacting) {
            self.unsettled_at = now;
        }
        self.own.is_leader && !reports.is_empty() && now < self.unsettled_at + SETTLE_TIME
    }

    /// Whether this member must wait for the other.
    fn comes_after(&self, other: &SlotReport) -> bool {
        let own = &self.own;
        match other.stage {
            Stage::Idle | Stage::Compacting => false,
            Stage::Claiming | Stage::Running => true,
            Stage::Waiting if other.is_in_line() => {
                (other.is_leader, other.id) < (own.is_leader, own.id)
            }
            // The other member yields to the members that it overtook. Followers do not wait for
            // it, since that could form a cycle.
            Stage::Waiting => {
                own.is_leader && !other.is_leader && other.passed.get(&own.id) != Some(&own.wish)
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
