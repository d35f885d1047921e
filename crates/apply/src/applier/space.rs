//! Collects the inputs of the space [`Policy`], and executes its decisions.

use std::collections::BTreeMap;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::OpRef;
use backend::{Bucket, CONSISTENT_INDEX_KEY};
use bytes::Bytes;
use known_bugs::known_bug;
use pb::alarm_request::AlarmAction;
use prost::Message as _;

use super::Applier;
use super::learner::DelayedSnapshot;
use crate::execute::{CORRUPT, NOSPACE};
use crate::space::{AlarmChange, CHECK_INTERVAL, Policy, PolicyInput};
use crate::{
    DefragNeed, DefragState, DiskLevel, DiskSpace, Output, SlotAnswer, SpaceEvent, SpaceUsage,
};

/// Space is checked at least this many times per WAL segment's worth of entries.
const CHECKS_PER_SEGMENT: u64 = 16;
/// The maximum number of consecutive compactions that an automatic defragmentation waits for.
const AWAITED_COMPACTIONS_MAX: u64 = 2;

/// The policy, and what its checks need.
#[derive(Debug, Default)]
pub(super) struct Space {
    pub(super) policy: Policy,
    pub(super) prefix_scan: Option<mvcc::PrefixScan>,
    pub(super) disk: Option<DiskSpace>,
    pub(super) removed_records: u64,
    /// When the next check is due; `None` unless the member [watches its
    /// disks](Applier::watches_disks).
    check_at: Option<Duration>,
    unchecked_bytes: u64,
    /// When an exempt learner may retry disarming its alarm.
    pub(super) disarm_at: Duration,
    pub(super) delayed_snapshots: Vec<DelayedSnapshot>,
}

impl Space {
    pub(super) fn next_tick(&self) -> Option<Duration> {
        let prefix_scan = self.prefix_scan.as_ref().map(|_| Duration::ZERO);
        [prefix_scan, self.check_at, self.policy.next_tick()].into_iter().flatten().min()
    }

    /// Counts entries, because fast writes can fill a disk between two checks.
    #[inline]
    pub(super) fn count_entry_bytes(&mut self, entries: &[raft::Entry]) {
        let Some(disk) = &self.disk else { return };
        self.unchecked_bytes += entries.iter().map(|entry| entry.data.len() as u64).sum::<u64>();
        if self.unchecked_bytes >= disk.segment_bytes / CHECKS_PER_SEGMENT {
            self.check_now();
        }
    }

    pub(super) fn handle_disk_reports(&mut self, responses: &BTreeMap<u64, SlotAnswer>) {
        self.policy.handle_disk_reports(responses);
        if self.policy.disk_level() == DiskLevel::Full {
            self.check_now();
        }
    }

    fn check_now(&mut self) {
        if self.check_at.is_some() {
            self.check_at = Some(Duration::ZERO);
        }
    }
}

impl Applier {
    /// Applies the space management settings.
    pub(super) fn configure_space(&mut self, now: Duration) {
        self.store.set_quotas(&self.options.settings.prefix_quotas, now);
        self.store.count_writes(!self.is_catching_up);
        // Only a check sends the delayed snapshots.
        let needs_check = self.watches_disks() || !self.space.delayed_snapshots.is_empty();
        let settings = &self.options.settings;
        let space = &mut self.space;
        space.policy.configure(settings.auto_defrag_ratio, settings.auto_free_retention);
        space.check_at = needs_check.then_some(now);
        if settings.auto_free_retention.is_none() {
            space.prefix_scan = None;
            space.disk = None;
        }
    }

    /// Serialises the ages of revisions, so that `--auto-free-retention` works across restarts;
    /// `None` if that is off.
    #[must_use]
    pub fn save_revision_ages(&self, now: Duration) -> Option<Vec<u8>> {
        self.options.settings.auto_free_retention?;
        Some(self.space.policy.revision_times.save(self.cluster.id(), now))
    }

    /// Loads the output of [`Applier::save_revision_ages`], before the first tick. Returns false if
    /// it is corrupted.
    pub fn resume_revision_ages(&mut self, record: &[u8], now: Duration) -> bool {
        self.space.policy.revision_times.resume(
            record,
            self.cluster.id(),
            self.store.revision(),
            now,
        )
    }

    /// Whether the disks are measured at intervals, and a write to a full disk waits for space.
    #[must_use]
    pub fn watches_disks(&self) -> bool {
        self.options.settings.auto_free_retention.is_some() || self.waits_for_disk()
    }

    /// Whether the next tick checks the free space, and so should follow an
    /// [`Input::Disk`](crate::Input::Disk).
    #[must_use]
    pub fn is_space_check_due(&self, now: Duration) -> bool {
        self.space.check_at.is_some_and(|at| now >= at)
    }

    /// The space that the database is about to take, for its next commits and for a
    /// defragmentation. The WAL should leave it free.
    #[must_use]
    pub fn wanted_disk_bytes(&self) -> u64 {
        self.backend.unwritten_bytes() as u64 + self.space.policy.copy_bytes()
    }

    /// Whether this voter's disk is full while the other voters form a quorum with free space. It
    /// then need not wait for space when a write fails.
    #[must_use]
    pub fn is_dispensable(&self) -> bool {
        self.space.policy.is_dispensable()
    }

    /// Whether the last check has found this member's disks full.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        self.space.policy.disk_level() == DiskLevel::Full
    }

    /// The size of the database, with its quota and disk space.
    #[must_use]
    pub fn space_usage(&self) -> SpaceUsage {
        SpaceUsage {
            size: self.backend.size(),
            in_use: self.backend.size_in_use(),
            unwritten: self.backend.unwritten_bytes() as u64,
            quota: self.options.settings.quota,
            disk: self.space.disk,
        }
    }

    /// The state to report to peers, and whether to poll them. [`crate::Command::DefragmentIfDue`]
    /// begins a defragmentation that is due.
    #[must_use]
    pub fn defrag_state(&self, now: Duration) -> DefragState {
        if !self.space.policy.is_enabled() {
            return DefragState::default();
        }
        let need = if self.commit_waiters.has_pending_defrag() {
            DefragNeed::Running
        } else if self.is_defrag_due(now) && !self.defers_defrag() {
            DefragNeed::Due
        } else if self.is_busy() {
            DefragNeed::Compacting
        } else {
            DefragNeed::Nothing
        };
        let level = self.space.policy.disk_level();
        let disk_limit = self.space.policy.disk_limit();
        let polls_peer_disks = level != DiskLevel::Roomy
            && !self.cluster.is_local_learner()
            && self.cluster.voters().count() > 1;
        let compact_revision = self.store.compact_revision();
        DefragState { need, compact_revision, disk_limit, asks_for_room: polls_peer_disks }
    }

    /// Whether a defragmentation should wait until no compaction runs. Back-to-back compactions
    /// could starve it.
    fn defers_defrag(&self) -> bool {
        self.is_busy() && self.commit_waiters.consecutive_compactions() < AWAITED_COMPACTIONS_MAX
    }

    pub(super) fn is_defrag_due(&self, now: Duration) -> bool {
        self.space.policy.is_defrag_due(now, self.backend.size(), self.backend.live_size())
    }

    pub(super) fn tick_space(&mut self, now: Duration, out: &mut Output) {
        if self.is_space_check_due(now) {
            self.check_space(now, out);
            self.send_delayed_snapshots(now);
        }
        if let Some(prefix_scan) = &mut self.space.prefix_scan
            && let Some(result) = prefix_scan.step(&self.store).transpose()
        {
            self.space.prefix_scan = None;
            // Reads and the scrub report corruption.
            out.space_events.extend(result.map(SpaceEvent::PrefixScan));
        }
    }

    fn check_space(&mut self, now: Duration, out: &mut Output) {
        if self.options.settings.auto_free_retention.is_none() {
            self.space.check_at = self.waits_for_disk().then_some(now + CHECK_INTERVAL);
            return;
        }
        let alarmed_members: Vec<u64> =
            self.alarms.get(NOSPACE).into_iter().map(|(id, _)| id).collect();
        let input = self.policy_input(&alarmed_members);
        let space = &mut self.space;
        space.check_at = space.policy.check_interval().map(|interval| now + interval);
        space.unchecked_bytes = 0;
        let actions = space.policy.check(now, &input);
        if space.prefix_scan.is_none() {
            space.prefix_scan = actions.prefix_scan;
        }
        out.space_events.extend(actions.level.map(SpaceEvent::Disk));
        if actions.is_reminder_due {
            out.space_events.push(SpaceEvent::Waiting(alarmed_members.clone()));
        }
        out.transferees = actions.transferees;
        // An etcd 3.4 database has no term until the next entry is applied, and a snapshot needs
        // one.
        if actions.is_snapshot_due
            && self.applied.term > 0
            && self.applied.index > self.snapshot_index
            && !self.commit_waiters.has_snapshot()
        {
            self.force_snapshot();
            self.propose_snapshot();
        }
        if actions.is_commit_due && self.backend.pending() == 0 && !self.is_committing() {
            let index = self.backend.consistent_index().index.to_be_bytes();
            self.backend.put(Bucket::Meta, CONSISTENT_INDEX_KEY, Bytes::copy_from_slice(&index));
        }
        // An operator may need the history to compare members, and etcd 3.5 drops CORRUPT when
        // NOSPACE changes.
        if !self.has_leader || self.alarms.is_raised(CORRUPT) {
            return;
        }
        if let Some(revision) = actions.compaction {
            let request = pb::CompactionRequest { revision, physical: false };
            self.propose(OpRef::Compaction(&request.encode_to_vec()), out);
            out.space_events.push(SpaceEvent::Compaction(revision));
        }
        let local_id = self.options.member_id;
        if let Some(change) = actions.alarm {
            let (action, event) = match change {
                AlarmChange::Join => (AlarmAction::Activate, SpaceEvent::Join),
                AlarmChange::RaiseForDisk => (AlarmAction::Activate, SpaceEvent::RaiseForDisk),
                AlarmChange::Clear => (AlarmAction::Deactivate, SpaceEvent::Clear(local_id)),
            };
            self.propose_no_space(action, local_id, out);
            out.space_events.push(event);
        }
        // Nothing else disarms the alarm of a member that was removed, or that came with the
        // snapshot of another cluster.
        for id in alarmed_members {
            let mut is_unknown = self.cluster.member(id).is_none();
            if known_bug!("unknown-member-alarm-stays") {
                is_unknown = false;
            }
            if id != local_id
                && (is_unknown || self.cluster.is_removed(id) || self.should_disarm_for_learner(id))
            {
                self.propose_no_space(AlarmAction::Deactivate, id, out);
                out.space_events.push(SpaceEvent::Clear(id));
            }
        }
    }

    fn policy_input(&self, alarmed_members: &[u64]) -> PolicyInput {
        let local_id = self.options.member_id;
        let is_learner = |id: u64| self.cluster.member(id).map(|member| member.is_learner);
        PolicyInput {
            usage: self.space_usage(),
            applied_index: self.applied.index,
            revision: self.store.revision(),
            compact_revision: self.store.compact_revision(),
            removed_records: self.space.removed_records,
            is_leader: self.leader_term.is_some(),
            is_voter: is_learner(local_id) == Some(false),
            is_exempt_from_alarm: self.is_exempt_from_alarm(),
            other_voters: self
                .cluster
                .voters()
                .map(|voter| voter.id)
                .filter(|id| *id != local_id)
                .collect(),
            is_compacting: self.is_busy(),
            is_defragmenting: self.commit_waiters.has_pending_defrag(),
            is_file_pinned: self.backend.open_read_txs() > 1,
            has_any_alarm: !alarmed_members.is_empty(),
            has_local_alarm: alarmed_members.contains(&local_id),
            has_learner_alarm: alarmed_members.iter().any(|id| is_learner(*id) == Some(true)),
        }
    }

    /// Proposes to raise or disarm a member's NOSPACE alarm.
    pub(crate) fn propose_no_space(
        &mut self,
        action: AlarmAction,
        member_id: u64,
        out: &mut Output,
    ) {
        let request = pb::AlarmRequest { action: action.into(), member_id, alarm: NOSPACE };
        self.propose(OpRef::Alarm(&request.encode_to_vec()), out);
    }
}
