//! The policy for reclaiming space, configured by `--auto-defrag-ratio` and
//! `--auto-free-retention`.
//!
//! It automates the operator's procedure: compact, defragment, disarm. Each member decides only for
//! itself and proposes ordinary entries, so the leader may run etcd. While any NOSPACE alarm is
//! active, each voter that is out of space raises its own, and each voter with space disarms its
//! own. The last alarm therefore clears when all have space. A full disk raises the alarm only if
//! the other voters cannot form a quorum with free space.
// DIFF(etcd): etcd leaves this to the operator.

mod alarm_wait;
mod disks;
mod ratio;
mod revision_times;
mod usage;

use std::collections::BTreeMap;
use std::time::Duration;

use known_bugs::known_bug;

pub use self::alarm_wait::{AlarmWait, is_alarm_due, is_refused_early};
pub use self::disks::DiskLevel;
use self::disks::{Disks, PeerQuorum};
pub use self::ratio::DefragRatio;
pub(crate) use self::revision_times::RevisionTimes;
pub use self::usage::{DiskSpace, SpaceUsage};
use crate::SlotAnswer;

/// The size in use, as a percentage of the quota, that triggers a compaction. The leader's
/// threshold is lower, so that only one is proposed.
const LEADER_COMPACT_PERCENT: u64 = 65;
const FOLLOWER_COMPACT_PERCENT: u64 = 75;
/// The percentage at which the database is defragmented and its largest prefixes are logged. Below
/// it, free pages are just reused.
const DEFRAG_PERCENT: u64 = 85;
/// The alarm is disarmed only below this percentage, or the next writes would raise it again.
const DISARM_PERCENT: u64 = 95;
/// Keys count as new if they were created since the bytes in use were last below this percentage.
const BASELINE_PERCENT: u64 = 50;

/// The number of revision samples per retention period, which also bounds the compactions in that
/// period.
const SAMPLES_PER_RETENTION: u32 = 8;
/// The maximum interval between checks. It is also the minimum duration of an alarm, and the
/// timeout of an alarm proposal.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The usual cooldown between a defragmentation and the next automatic one.
const DEFRAG_COOLDOWN: Duration = Duration::from_secs(60);
/// The cooldown after a failure, which usually means that the disk is too full.
const DEFRAG_FAILURE_COOLDOWN: Duration = Duration::from_secs(600);
/// How often a member with free space logs the members whose alarms are still active.
const REMINDER_INTERVAL: Duration = Duration::from_secs(15);
/// The minimum time between two prefix scans, unless the alarm is raised in between.
const PREFIX_SCAN_INTERVAL: Duration = Duration::from_secs(600);

/// The inputs of a check.
#[derive(Clone, Debug, Default)]
pub(crate) struct PolicyInput {
    pub(crate) usage: SpaceUsage,
    pub(crate) applied_index: u64,
    pub(crate) revision: i64,
    pub(crate) compact_revision: i64,
    /// The records that compactions have removed since startup.
    pub(crate) removed_records: u64,
    pub(crate) is_leader: bool,
    pub(crate) is_voter: bool,
    /// See [`crate::Applier::is_exempt_from_alarm`].
    pub(crate) is_exempt_from_alarm: bool,
    pub(crate) other_voters: Vec<u64>,
    pub(crate) is_compacting: bool,
    pub(crate) is_defragmenting: bool,
    /// Whether a reader, such as a download of a snapshot, would keep the database file after a
    /// defragmentation has replaced it.
    pub(crate) is_file_pinned: bool,
    /// Whether NOSPACE is raised for any member, for this one, and for a learner.
    pub(crate) has_any_alarm: bool,
    pub(crate) has_local_alarm: bool,
    pub(crate) has_learner_alarm: bool,
}

/// The actions that a check decides on.
#[derive(Debug)]
pub(crate) struct PolicyActions {
    /// The revision to compact to.
    pub(crate) compaction: Option<i64>,
    pub(crate) alarm: Option<AlarmChange>,
    /// The level of the disks, if it has changed.
    pub(crate) level: Option<DiskLevel>,
    /// Candidates for a leadership transfer.
    pub(crate) transferees: Vec<u64>,
    /// Whether to take a snapshot, so that older WAL segments can be purged.
    pub(crate) is_snapshot_due: bool,
    /// Whether to commit without a write. The last pages of a compaction count as free only after
    /// another commit.
    pub(crate) is_commit_due: bool,
    /// Whether to log the other members whose alarms are still active.
    pub(crate) is_reminder_due: bool,
    /// A prefix scan to begin, because the database is nearly full.
    pub(crate) prefix_scan: Option<mvcc::PrefixScan>,
}

/// A change to the member's own NOSPACE alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AlarmChange {
    Join,
    RaiseForDisk,
    Clear,
}

/// A space management event of this member, for logging.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpaceEvent {
    /// It has proposed a compaction to this revision.
    Compaction(i64),
    /// Its disks have reached this level.
    Disk(DiskLevel),
    /// It has proposed to raise its alarm in addition to that of another member.
    Join,
    /// It has proposed to raise its alarm, because its disk is full and the other voters cannot
    /// form a quorum with free space.
    RaiseForDisk,
    /// It has proposed to disarm the alarm of the given member: itself, a learner, or an unknown
    /// member.
    Clear(u64),
    /// It has free space, but these members' alarms are still active.
    Waiting(Vec<u64>),
    /// The database is nearly full. Contains the sizes of its live keys by prefix.
    PrefixScan(Vec<mvcc::PrefixSize>),
}

/// The last compaction that this member has proposed.
#[derive(Clone, Copy, Debug, Default)]
struct ProposedCompaction {
    revision: i64,
    /// When the same revision may be proposed again.
    retry_at: Duration,
}

/// The last defragmentation, which a client may have requested.
#[derive(Clone, Copy, Debug)]
struct LastDefrag {
    ended_at: Duration,
    /// The size of the new file; `None` after a failure.
    size: Option<u64>,
    /// [`PolicyInput::removed_records`] when it began.
    removed_records: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Policy {
    ratio: DefragRatio,
    last_defrag: Option<LastDefrag>,
    /// When the cooldown ends, which can make a defragmentation due on an idle database. The first
    /// tick after that clears it.
    cooldown_end: Option<Duration>,
    /// Whether `--auto-free-retention` is on. The periodic checks, which use the remaining fields,
    /// run only then.
    is_auto_free_enabled: bool,
    pub(crate) revision_times: RevisionTimes,
    disks: Disks,
    /// The applied index at the last check, and the revision at the last one with plenty of space.
    checked_index: Option<u64>,
    baseline_revision: i64,
    proposed: ProposedCompaction,
    had_local_alarm: bool,
    alarm_cooldown_until: Duration,
    /// [`PolicyInput::removed_records`] at the last check without a defragmentation in progress.
    removed_before_defrag: u64,
    /// Whether low space requires a defragmentation, and whether the copy would not fit on the
    /// disk.
    needs_defrag: bool,
    is_copy_too_large: bool,
    /// The disk space that the WAL should leave free for a defragmentation.
    copy_bytes: u64,
    is_dispensable: bool,
    next_prefix_scan: Duration,
    reminder_at: Option<Duration>,
}

impl Policy {
    pub(crate) fn configure(&mut self, ratio: DefragRatio, retention: Option<Duration>) {
        match retention {
            Some(retention) => {
                self.revision_times.configure(retention, retention / SAMPLES_PER_RETENTION)
            }
            None => {
                let Self { last_defrag, cooldown_end, .. } = *self;
                *self = Self { last_defrag, cooldown_end, ..Self::default() };
            }
        }
        self.is_auto_free_enabled = retention.is_some();
        self.ratio = ratio;
    }

    /// Whether either setting is on.
    pub(crate) fn is_enabled(&self) -> bool {
        self.is_auto_free_enabled || self.ratio != DefragRatio::default()
    }

    /// The time between two checks; `None` if there are none.
    pub(crate) fn check_interval(&self) -> Option<Duration> {
        self.is_auto_free_enabled.then(|| self.revision_times.step().min(CHECK_INTERVAL))
    }

    /// Evaluates the policy, and returns the actions to take.
    pub(crate) fn check(&mut self, now: Duration, input: &PolicyInput) -> PolicyActions {
        self.revision_times.record(now, input.revision);
        if !input.usage.is_in_use_at_least(BASELINE_PERCENT) {
            self.baseline_revision = input.revision;
        }
        if input.has_local_alarm != self.had_local_alarm {
            // Keep an alarm long enough for the waiting writes to see it. Once it is disarmed, the
            // next one may be needed immediately.
            self.alarm_cooldown_until =
                if input.has_local_alarm { now + CHECK_INTERVAL } else { now };
        }
        if input.has_local_alarm && !self.had_local_alarm {
            self.next_prefix_scan = now;
        }
        self.had_local_alarm = input.has_local_alarm;
        let level = self.disks.check(now, input);
        let is_full = self.disks.level == DiskLevel::Full;
        self.is_dispensable =
            is_full && input.is_voter && self.disks.peer_quorum(input) == PeerQuorum::HasSpace;
        self.plan_defrag(now, input);
        PolicyActions {
            compaction: self.compaction(now, input),
            alarm: self.alarm(now, input),
            level,
            transferees: self.disks.transferees(input),
            is_snapshot_due: input
                .usage
                .disk
                .is_some_and(|disk| disk.is_log_short() && disk.segments > 1),
            is_commit_due: input.has_any_alarm && (is_full || self.is_copy_too_large),
            is_reminder_due: self.take_reminder(now, input),
            prefix_scan: self.prefix_scan(now, input),
        }
    }

    fn compaction(&mut self, now: Duration, input: &PolicyInput) -> Option<i64> {
        let threshold =
            if input.is_leader { LEADER_COMPACT_PERCENT } else { FOLLOWER_COMPACT_PERCENT };
        // A learner's settings must not determine the voters' retention, so the voters compact on
        // its behalf.
        let is_needed = input.usage.is_in_use_at_least(threshold)
            || input.usage.is_disk_low()
            || input.has_learner_alarm;
        if !is_needed || !input.is_voter || input.is_compacting {
            return None;
        }
        let mut target = self.revision_times.expired(now);
        if known_bug!("nospace-ignores-retention") && input.has_local_alarm {
            target = Some(input.revision);
        }
        let target = target?;
        let ProposedCompaction { revision: proposed, retry_at } = self.proposed;
        if target <= input.compact_revision.max(1) || (target == proposed && now < retry_at) {
            return None;
        }
        self.proposed = ProposedCompaction { revision: target, retry_at: now + CHECK_INTERVAL };
        Some(target)
    }

    fn alarm(&mut self, now: Duration, input: &PolicyInput) -> Option<AlarmChange> {
        let checked_index = self.checked_index.replace(input.applied_index);
        if input.is_exempt_from_alarm || now < self.alarm_cooldown_until {
            return None;
        }
        // A member that applies nothing may be receiving a snapshot, which takes space for a while.
        let is_writing = checked_index.is_some_and(|before| input.applied_index > before)
            || input.usage.disk.is_some_and(|disk| disk.is_blocked);
        // The disk of a learner must not stop the cluster.
        let is_full = input.is_voter && self.disks.level == DiskLevel::Full;
        let is_near_quota = input.usage.is_file_above(DISARM_PERCENT);
        let change = if input.has_local_alarm {
            let mut is_still_needed = is_near_quota || (is_full && !self.is_dispensable);
            if known_bug!("nospace-disarmed-early") {
                is_still_needed = false;
            }
            if is_still_needed {
                return None;
            }
            AlarmChange::Clear
        } else if is_full && is_writing && self.disks.peer_quorum(input) == PeerQuorum::LacksSpace {
            AlarmChange::RaiseForDisk
        } else if input.has_any_alarm && is_near_quota {
            AlarmChange::Join
        } else {
            return None;
        };
        self.alarm_cooldown_until = now + CHECK_INTERVAL;
        Some(change)
    }

    fn plan_defrag(&mut self, now: Duration, input: &PolicyInput) {
        if input.is_defragmenting {
            return;
        }
        let usage = &input.usage;
        self.removed_before_defrag = input.removed_records;
        let mut has_compacted = false;
        // The free page count is not enough, because a compaction leaves pages half empty.
        let mut may_be_fragmented = true;
        if let Some(LastDefrag { size: Some(size), removed_records, .. }) = self.last_defrag {
            has_compacted = input.removed_records > removed_records;
            may_be_fragmented =
                has_compacted && (usage.size > size + size / 20 || input.has_any_alarm);
        }
        // The cooldown protects clients, so it ends when their writes have stopped and a compaction
        // has freed more.
        let is_cooling_down =
            now < self.cooldown_until(true) && !(input.has_local_alarm && has_compacted);
        self.needs_defrag = (usage.is_file_above(DEFRAG_PERCENT) || usage.is_disk_low())
            && (may_be_fragmented || usage.unused() > usage.size / 10)
            && !is_cooling_down;

        let Some(disk) = usage.disk else { return };
        // The copy leaves space for two short WAL segments. On a full disk it may use that space
        // too, because only defragmentation can recover.
        let wal_headroom =
            if self.disks.level == DiskLevel::Full { 0 } else { disk.segment_bytes / 4 };
        let required_bytes = usage.copy_bytes() + wal_headroom;
        self.is_copy_too_large =
            required_bytes > disk.free || (input.is_file_pinned && usage.is_disk_low());
        let could_fit = required_bytes
            <= disk.free.saturating_add(disk.log_bytes.saturating_sub(disk.segment_bytes));
        let is_planned = could_fit && self.wants_defrag(now, usage.size, usage.in_use);
        self.copy_bytes = if is_planned { required_bytes } else { 0 };
    }

    /// When the cooldown after the last defragmentation ends. Low space shortens it, because that
    /// would soon stop all writes.
    fn cooldown_until(&self, is_low_on_space: bool) -> Duration {
        let Some(last) = self.last_defrag else { return Duration::ZERO };
        let cooldown = match (last.size.is_some(), is_low_on_space) {
            (true, true) => self.revision_times.step().min(DEFRAG_COOLDOWN),
            (true, false) | (false, true) => DEFRAG_COOLDOWN,
            (false, false) => DEFRAG_FAILURE_COOLDOWN,
        };
        last.ended_at + cooldown
    }

    fn wants_defrag(&self, now: Duration, size: u64, in_use: u64) -> bool {
        self.needs_defrag
            || (self.ratio.is_reached(size, in_use) && now >= self.cooldown_until(false))
    }

    /// Whether a database of `size` bytes should be defragmented now. The member then waits for its
    /// slot ([`crate::DefragSlots`]).
    pub(crate) fn is_defrag_due(&self, now: Duration, size: u64, in_use: u64) -> bool {
        self.wants_defrag(now, size, in_use) && !self.is_copy_too_large
    }

    /// Handles the end of any defragmentation, with the new size if it has succeeded.
    pub(crate) fn handle_defragmented(&mut self, now: Duration, size: Option<u64>) {
        self.handle_new_file(now);
        let removed_records = self.removed_before_defrag;
        self.last_defrag = Some(LastDefrag { ended_at: now, size, removed_records });
        self.cooldown_end = Some(self.cooldown_until(false));
    }

    /// Records that the database file was replaced, as a snapshot does.
    pub(crate) fn handle_new_file(&mut self, now: Duration) {
        self.last_defrag = None;
        self.needs_defrag = false;
        self.copy_bytes = 0;
        self.disks.handle_new_file(now);
    }

    /// When [`Policy::tick`] must be called.
    pub(crate) fn next_tick(&self) -> Option<Duration> {
        self.cooldown_end
    }

    pub(crate) fn tick(&mut self, now: Duration) {
        self.cooldown_end.take_if(|end| now >= *end);
    }

    pub(crate) fn disk_level(&self) -> DiskLevel {
        self.disks.level
    }

    /// The bytes in use at which the disks would be full.
    pub(crate) fn disk_limit(&self) -> Option<u64> {
        self.disks.limit
    }

    /// The disk space that the WAL should leave free for a defragmentation.
    pub(crate) fn copy_bytes(&self) -> u64 {
        self.copy_bytes
    }

    /// Whether this voter's disk is full, and the others form a quorum with free space.
    pub(crate) fn is_dispensable(&self) -> bool {
        self.is_dispensable
    }

    /// Records the other voters' disk space reports.
    pub(crate) fn handle_disk_reports(&mut self, responses: &BTreeMap<u64, SlotAnswer>) {
        self.disks.handle_disk_reports(responses);
    }

    pub(crate) fn handle_leader_change(&mut self) {
        self.disks.clear_peer_reports();
    }

    fn take_reminder(&mut self, now: Duration, input: &PolicyInput) -> bool {
        let is_waiting = input.has_any_alarm && !input.has_local_alarm;
        let is_due = self.reminder_at.take_if(|at| now >= *at).is_some();
        if is_waiting {
            self.reminder_at.get_or_insert(now + REMINDER_INTERVAL);
        } else {
            self.reminder_at = None;
        }
        is_waiting && is_due
    }

    fn prefix_scan(&mut self, now: Duration, input: &PolicyInput) -> Option<mvcc::PrefixScan> {
        if !input.usage.is_in_use_at_least(DEFRAG_PERCENT) || now < self.next_prefix_scan {
            return None;
        }
        self.next_prefix_scan = now + PREFIX_SCAN_INTERVAL;
        Some(mvcc::PrefixScan::new(self.baseline_revision, input.usage.in_use / 20))
    }
}

#[cfg(test)]
mod tests;
