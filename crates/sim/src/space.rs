//! Auto-free and prefix quotas: databases fill up and reclaim space, and tenants reach their
//! quotas, while other faults are injected.
//!
//! The operator changes settings on some members and not on others, sets quotas below what is
//! stored, fills disks, and clears alarms too early. When the faults end, the operator corrects the
//! settings and deletes the tenants' keys, and the alarms must clear automatically. Every fourth
//! seed with auto-free also runs a scenario on small volumes, with the setting and without it
//! (`small_volumes.rs`).

mod reports;
pub(crate) mod small_volumes;
mod tenants;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use apply::{Applier, DiskLevel, Settings, SpaceEvent};

pub(crate) use self::small_volumes::PendingRequests;
use self::tenants::Tenants;
use crate::features::Feature;
use crate::nemesis::Fault;
use crate::observer::Observer;
use crate::plan::{MS, Plan, SECOND};
use crate::rng::Rng;
use crate::world::{Action, World};

/// The events that must occur at least once across many seeds.
pub const EVENTS: [&str; 20] = [
    "alarm raised",
    "alarm cleared automatically",
    "alarm for a full disk",
    "compaction to free space",
    "defragmentation slot",
    "prefix scan",
    "settings differ",
    "put rejected by a quota",
    "transaction rejected by a quota",
    "quota rejection hidden from another tenant",
    "update within the margin",
    "quota usage checked",
    "installed snapshot",
    "write queued for its prefix",
    "quota reservation in doubt",
    "leader short of space",
    "write waits for disk space",
    "control run serves",
    "control run fails",
    "space freed without an operator",
];

/// The position of compactions in [`Plan::request_weights`].
const COMPACT: usize = 11;
const STEP: u64 = 100 * MS;
/// The shortest retention that the operator sets.
const RETENTION: u64 = SECOND;
pub(crate) const QUOTA: u64 = 192 << 10;
/// A failed defragmentation is retried after a minute.
pub(crate) const RECLAIM_TIMEOUT: u64 = 120 * SECOND;

/// Whether a seed runs one of the scenarios in `small_volumes.rs`.
pub(crate) fn has_small_volume_scenario(seed: u64) -> bool {
    seed.is_multiple_of(4)
}

impl Plan {
    /// Whether tenants write large values.
    pub(crate) fn has_tenants(&self) -> bool {
        self.features.has(Feature::AutoFree) || self.features.has(Feature::PrefixQuotas)
    }

    /// Leaves most of the database to the tenants.
    pub(crate) fn add_tenants(&mut self, rng: &mut Rng) {
        self.keys = self.keys.min(8);
        self.think_time = self.think_time.max(100 * MS);
        self.fault_phase_duration = self.fault_phase_duration.min(60 * SECOND);
        self.value_bytes = self.value_bytes.min(200);
        self.large_value_rate = 0;
        self.settings.quota = None;
        self.settings.log_bytes = None;
        self.settings.segment_bytes = 64 << 10;
        if self.features.has(Feature::AutoFree) && rng.chance(850_000) {
            self.max_clock_drift = 0;
            self.request_weights[COMPACT] = 0;
            self.set_weight(0, |fault| {
                matches!(fault, Fault::Drift | Fault::ClockJump | Fault::Burst)
            });
        }
    }

    /// Whether only the members compact, and measure the retention with exact clocks.
    fn has_exact_retention(&self) -> bool {
        self.request_weights[COMPACT] == 0
            && self.max_clock_drift == 0
            && !self.has(Fault::Drift)
            && !self.has(Fault::ClockJump)
    }
}

/// The tenants, and the operator who looks after the space.
#[derive(Debug)]
pub(crate) struct Space {
    pub(crate) tenants: Tenants,
    defaults: Settings,
    /// The newest revision at each step, by cluster and time.
    revisions: BTreeMap<u64, BTreeMap<u64, i64>>,
    /// The nodes whose settings or disks the operator has to repair.
    misconfigured_nodes: BTreeSet<usize>,
}

impl World {
    /// Lets the tenants and their operator begin.
    pub(crate) fn start_space_workload(&mut self) {
        let mut tenants = Tenants::new(self.rng.fork());
        let mut defaults = Settings {
            compaction_batch_limit: self.plan.settings.compaction_batch_limit,
            ..Settings::default()
        };
        if self.plan.features.has(Feature::AutoFree) {
            // The keys of a burst would fill the database for good.
            defaults.quota = if self.plan.has(Fault::Burst) { None } else { Some(QUOTA) };
            defaults.auto_free_retention = Some(Duration::from_nanos(RETENTION));
        }
        if self.plan.features.has(Feature::PrefixQuotas) {
            defaults.prefix_quotas = tenants.draw_rules();
        }
        self.space = Some(Space {
            tenants,
            defaults,
            revisions: BTreeMap::new(),
            misconfigured_nodes: BTreeSet::new(),
        });
        self.step_space();
    }

    pub(crate) fn step_space(&mut self) {
        let Some(mut space) = self.space.take() else { return };
        for node in 0..self.nodes.len() {
            let is_repaired = !self.faults_enabled && space.misconfigured_nodes.remove(&node);
            if is_repaired || self.nodes[node].space.is_none() {
                self.set_space(node, space.defaults.clone(), false);
            }
        }
        self.poll_defrag_slots();
        self.for_each_cluster(|world| space.check_history(world));
        if self.faults_enabled {
            space.maybe_misconfigure(self);
            self.select_random_cluster();
            space.tenants.write(self);
        } else if space.defaults.quota.is_some() {
            self.for_each_cluster(|world| {
                if world.has_space_alarm() {
                    Tenants::delete_all(world);
                }
            });
        }
        self.space = Some(space);
        self.after(STEP, Action::Space);
    }

    /// Gives a node its settings and the state of its disk. An etcd member ignores the settings,
    /// and has a large quota.
    pub(crate) fn set_space(&mut self, node: usize, settings: Settings, reports_disk_full: bool) {
        let host = &mut self.nodes[node];
        if host.simulates_etcd {
            return;
        }
        self.trace
            .log(self.now, || format!("m{node} gets {settings:?}, full disk: {reports_disk_full}"));
        if let Some(process) = &mut host.process {
            process.configure_space(&settings, reports_disk_full);
        }
        host.space = Some(settings);
        host.reports_disk_full = reports_disk_full;
        self.schedule(node);
    }

    /// Whether the leader knows of a NOSPACE alarm.
    pub(crate) fn has_space_alarm(&self) -> bool {
        let leader = self.leader().and_then(|node| self.nodes[node].process.as_ref());
        leader.is_some_and(|leader| !leader.space_alarms().is_empty())
    }

    /// Checks that the members serve and clear their alarms by themselves after the faults, and
    /// that they have counted the tenants' keys.
    pub(crate) fn await_space(&mut self, faults_ended_at: u64) {
        if self.space.is_none() {
            return;
        }
        self.run_until_condition(self.now + RECLAIM_TIMEOUT, "take a put at each voter", |world| {
            world.has_served_since(faults_ended_at)
        });
        self.check_all_quota_usage();
        Tenants::delete_all(self);
    }

    /// Waits for the last alarm, and lifts the quota for the bursts of the remaining phases.
    pub(crate) fn end_space_workload(&mut self) {
        if self.space.is_none() {
            return;
        }
        self.run_until_condition(self.now + RECLAIM_TIMEOUT, "agree without an alarm", |world| {
            let mut members =
                world.members().into_iter().filter_map(|node| world.nodes[node].process.as_ref());
            members.all(|process| process.applier.alarms().is_empty() && !process.is_counting())
                && world.is_quiescent()
        });
        self.check_all_quota_usage();
        let Some(space) = &mut self.space else { return };
        space.defaults.quota = None;
        space.misconfigured_nodes.extend(0..self.nodes.len());
        // An alarm may have been proposed already.
        self.run_until(self.now + SECOND);
        self.run_until_condition(self.now + RECLAIM_TIMEOUT, "end the last alarm", |world| {
            !world.has_space_alarm()
        });
        self.space = None;
    }

    fn check_all_quota_usage(&mut self) {
        let Some(space) = self.space.take() else { return };
        for node in self.running() {
            space.tenants.check_quota_usage(self, node);
        }
        self.space = Some(space);
    }
}

impl Space {
    /// Now and then changes one machine, or all.
    fn maybe_misconfigure(&mut self, world: &mut World) {
        let rng = &mut world.rng;
        if !rng.chance(50_000) {
            return;
        }
        let single_node = if rng.chance(600_000) {
            Some(rng.below(world.nodes.len() as u64) as usize)
        } else {
            None
        };
        let first = if world.plan.features.has(Feature::AutoFree) { 0 } else { 3 };
        let last = if world.plan.features.has(Feature::PrefixQuotas) { 4 } else { 2 };
        let kind = rng.between(first, last);
        let quota = *rng.pick(&[Some(QUOTA / 4), Some(QUOTA), Some(2 * QUOTA), None]);
        let retention = *rng.pick(&[None, Some(RETENTION), Some(3600 * SECOND)]);
        let rules = self.tenants.draw_rules();
        for node in (0..world.nodes.len())
            .filter(|node| single_node.is_none_or(|single_node| single_node == *node))
        {
            let Some(mut settings) = world.nodes[node].space.clone() else { continue };
            let mut reports_disk_full = world.nodes[node].reports_disk_full;
            match kind {
                0 => settings.quota = quota,
                1 => settings.auto_free_retention = retention.map(Duration::from_nanos),
                2 => reports_disk_full = !reports_disk_full,
                _ => settings.prefix_quotas = rules.clone(),
            }
            world.set_space(node, settings, reports_disk_full);
            self.misconfigured_nodes.insert(node);
        }
        if single_node.is_some() {
            world.count_event("settings differ");
        }
    }

    /// Checks that each revision within the retention period can still be read.
    fn check_history(&mut self, world: &mut World) {
        if !world.plan.has_exact_retention() {
            return;
        }
        let revisions = self.revisions.entry(world.cluster_id).or_default();
        revisions.insert(world.now, world.observer.revision());
        let window_start = world.now.saturating_sub(RETENTION);
        let oldest = revisions.range(window_start..).next().map_or(0, |(_, revision)| *revision);
        let compacted =
            world.cluster_nodes().filter_map(|node| world.nodes[node].compaction()).max();
        if let Some(compacted) = compacted.filter(|compacted| *compacted > oldest) {
            world.observer.violation(format!(
                "history is compacted to {compacted}, but {oldest} is within the retention"
            ));
        }
    }
}

impl Observer {
    /// Checks what a member has just decided about its space.
    pub(crate) fn on_space_event(&mut self, applier: &Applier, event: &SpaceEvent) {
        let space = applier.space_usage();
        let cluster = applier.cluster();
        let is_voter = cluster.member(cluster.local_id()).is_some_and(|member| !member.is_learner);
        let is_full = applier.defrag_state(Duration::ZERO).disk_limit == Some(0);
        let endangers_quorum = is_voter && is_full && !applier.is_dispensable();
        let has_space = !endangers_quorum && space.quota.is_none_or(|quota| space.size < quota);
        let (name, is_correct) = match *event {
            SpaceEvent::Compaction(_) => ("compaction to free space", is_voter),
            SpaceEvent::Disk(DiskLevel::Full) => ("disk nearly full", true),
            SpaceEvent::Disk(_) => ("disk level changed", true),
            SpaceEvent::RaiseForDisk => ("alarm for a full disk", endangers_quorum),
            SpaceEvent::Join => ("alarm joined", is_voter && !applier.alarms().is_empty()),
            SpaceEvent::Clear(id) if id == cluster.local_id() => {
                ("alarm cleared automatically", has_space || !is_voter)
            }
            SpaceEvent::Clear(id) if cluster.member(id).is_some_and(|member| member.is_learner) => {
                ("alarm of a learner", is_voter)
            }
            SpaceEvent::Clear(id) => ("alarm of an unknown member", cluster.member(id).is_none()),
            SpaceEvent::Waiting(_) => ("alarm of another member", true),
            SpaceEvent::PrefixScan(_) => ("prefix scan", true),
        };
        self.counts.add(name);
        if !is_correct {
            self.violation(format!("{:x} decides {event:x?} with {space:?}", cluster.local_id()));
        }
    }
}
