//! Runs with `--space`: databases fill up and free themselves, and tenants meet their quotas, among the other faults.
//!
//! The operator changes settings on some members and not on others, sets quotas below what is stored, fills disks, and clears
//! alarms too early. In the end the operator mends the settings and deletes the tenants' keys, and the alarms must end by themselves.
//! Each fourth seed plays a story on small volumes instead, with `--auto-free-retention` and without it (`twins.rs`).

mod reports;
mod tenants;
pub(crate) mod twins;

use std::collections::BTreeMap;
use std::time::Duration;

use apply::{Applier, DiskLevel, Settings, SpaceEvent};

pub(crate) use self::tenants::Tenants;
pub(crate) use self::twins::Calls;
use crate::nemesis::{Fault, KINDS};
use crate::observer::Observer;
use crate::plan::{MS, Plan, SECOND};
use crate::rng::Rng;
use crate::world::World;

/// What must happen in a run over many seeds.
pub const EVENTS: [&str; 20] = [
    "alarm raised",
    "alarm ended by itself",
    "alarm for a full disk",
    "compaction for room",
    "turn to defragment",
    "survey of keys",
    "settings differ",
    "tenant refused",
    "transaction refused",
    "refusal hidden from another tenant",
    "update within the margin",
    "ledger checked",
    "installed snapshot",
    "write held for its prefix",
    "claim in doubt",
    "leader short of space",
    "write waits for room",
    "the twin serves",
    "the twin fails",
    "room without an operator",
];

/// The position of compactions in [`Plan::calls`].
const COMPACT: usize = 11;
const STEP: u64 = 100 * MS;
/// The shortest retention that the operator sets.
const RETENTION: u64 = SECOND;
const QUOTA: u64 = 192 << 10;
/// A failed defragmentation is repeated after a minute.
const FREED_WITHIN: u64 = 120 * SECOND;

/// Whether a seed plays one of the twins' stories.
pub(crate) fn has_twin(seed: u64) -> bool {
    seed.is_multiple_of(4)
}

impl Plan {
    /// Draws a short run in which only the members compact.
    #[must_use]
    pub fn space(rng: &mut Rng) -> Self {
        let mut plan = Self::draw(rng);
        plan.members = *rng.pick(&[1, 3, 3, 3]);
        plan.clients = 1;
        plan.watchers = plan.watchers.min(1);
        plan.keys = plan.keys.min(8);
        plan.think = 100 * MS;
        plan.faults_for = rng.between(6, 12) * SECOND;
        plan.value_bytes = plan.value_bytes.min(200);
        plan.large_values = 0;
        plan.has_users = false;
        plan.drift = 0;
        plan.distance = None;
        plan.calls[COMPACT] = 0;
        plan.settings.quota = None;
        plan.settings.log_bytes = None;
        plan.settings.segment_bytes = 64 << 10;
        plan.weights.interval = *rng.pick(&[SECOND, 3 * SECOND]);
        for ((fault, _), weight) in KINDS.iter().zip(&mut plan.weights.kinds) {
            // A retention is measured by a member's own clock. The keys of a burst would fill the database for good.
            if matches!(fault, Fault::Drift | Fault::Leap | Fault::Burst) {
                *weight = 0;
            }
        }
        plan
    }
}

/// What the operator has given a machine.
#[derive(Debug)]
struct Machine {
    settings: Settings,
    is_disk_full: bool,
    /// The life of the process that has the settings.
    configured: Option<u64>,
}

struct Run<'a> {
    world: &'a mut World,
    machines: Vec<Machine>,
    usual: Settings,
    tenants: Tenants,
    /// The newest revision at each step.
    revisions: BTreeMap<u64, i64>,
}

impl World {
    /// Plays a plan of [`Plan::space`].
    pub(crate) fn live_short_of_space(&mut self) {
        let mut tenants = Tenants::new(self.rng.fork());
        let usual = Settings {
            quota: Some(QUOTA),
            auto_free_retention: Some(Duration::from_nanos(RETENTION)),
            prefix_quotas: tenants.draw_rules(),
            compaction_batch_limit: self.plan.settings.compaction_batch_limit,
            ..Settings::default()
        };
        let mut run =
            Run { world: self, machines: Vec::new(), usual, tenants, revisions: BTreeMap::new() };
        while run.is_sound() && run.world.now < run.world.plan.faults_for {
            run.step();
            run.make_mistake();
            run.tenants.write(run.world);
        }
        run.recover();
    }
}

impl Run<'_> {
    fn is_sound(&self) -> bool {
        self.world.observer.violations.is_empty()
    }

    fn step(&mut self) {
        self.machines.resize_with(self.world.sites.len(), || Machine {
            settings: self.usual.clone(),
            is_disk_full: false,
            configured: None,
        });
        for site in self.world.running() {
            self.inform(site);
            self.world.schedule(site);
        }
        self.world.take_slots();
        self.world.run_until(self.world.now + STEP);
        self.revisions.insert(self.world.now, self.world.observer.revision());
        self.check_history();
    }

    /// Gives a process its settings and the state of its disk.
    fn inform(&mut self, site: usize) {
        let place = &mut self.world.sites[site];
        let machine = &mut self.machines[site];
        let Some(process) = &mut place.process else { return };
        if machine.configured != Some(place.life) {
            machine.configured = Some(place.life);
            process.tell_space(&machine.settings, machine.is_disk_full);
        }
    }

    /// Now and then changes one machine, or all.
    fn make_mistake(&mut self) {
        let rng = &mut self.world.rng;
        if !rng.chance(50_000) {
            return;
        }
        let only = rng.chance(600_000).then(|| rng.below(self.machines.len() as u64) as usize);
        let kind = rng.below(5);
        let quota = *rng.pick(&[Some(QUOTA / 4), Some(QUOTA), Some(2 * QUOTA), None]);
        let retention = *rng.pick(&[None, Some(RETENTION), Some(3600 * SECOND)]);
        let rules = self.tenants.draw_rules();
        let machines = self.machines.iter_mut().enumerate();
        for (site, machine) in machines.filter(|(site, _)| only.is_none_or(|only| only == *site)) {
            match kind {
                0 => machine.settings.quota = quota,
                1 => machine.settings.auto_free_retention = retention.map(Duration::from_nanos),
                2 => machine.is_disk_full = !machine.is_disk_full,
                _ => machine.settings.prefix_quotas = rules.clone(),
            }
            machine.configured = None;
            self.world.trace.say(self.world.now, || format!("m{site} gets {machine:?}"));
        }
        if only.is_some() {
            self.world.count_fault("settings differ");
        }
    }

    /// Checks that each revision of the last retention can still be read.
    fn check_history(&mut self) {
        let begin = self.world.now.saturating_sub(RETENTION);
        let oldest = self.revisions.range(begin..).next().map_or(0, |(_, revision)| *revision);
        let processes = self.world.sites.iter().filter_map(|site| site.process.as_ref());
        let compacted = processes.map(|process| process.reader.compact_revision()).max();
        if let Some(compacted) = compacted.filter(|compacted| *compacted > oldest) {
            let what = format!(
                "history is compacted to {compacted}, but {oldest} is within the retention"
            );
            self.world.observer.violation(what);
        }
    }

    fn recover(&mut self) {
        self.world.heal();
        let healed = self.world.now;
        for machine in &mut self.machines {
            machine.settings = self.usual.clone();
            machine.is_disk_full = false;
            machine.configured = None;
        }
        self.step_until("take a put at each voter", |run| {
            Tenants::delete_all(run.world);
            let world = &*run.world;
            let mut voters = world.members().into_iter().filter(|site| world.is_voter(*site));
            world.leader().is_some()
                && voters.all(|it| world.clients.served.get(&it) > Some(&healed))
        });
        self.world.clients.is_working = false;
        self.step_until("agree without an alarm", |run| {
            Tenants::delete_all(run.world);
            let leader = run.world.leader().and_then(|it| run.world.sites[it].process.as_ref());
            leader.is_some_and(|it| it.applier.alarms().is_empty()) && run.world.is_quiet()
        });
        self.world.compare_states();
        for site in self.world.running() {
            self.tenants.check_ledger(self.world, site);
        }
        for (name, count) in std::mem::take(&mut self.world.observer.space_events) {
            self.world.faults.insert(name, count);
        }
    }

    fn step_until(&mut self, what: &str, is_so: impl Fn(&mut Self) -> bool) {
        let end = self.world.now + FREED_WITHIN;
        while self.is_sound() && !is_so(self) {
            if self.world.now > end {
                let processes = self.world.sites.iter().filter_map(|site| site.process.as_ref());
                let rooms: Vec<_> =
                    processes.map(|it| (it.applier.room(), it.applier.alarms())).collect();
                let what =
                    format!("the members do not {what}: {rooms:?}; {}", self.world.describe());
                self.world.observer.violation(what);
            }
            self.step();
        }
    }
}

impl Observer {
    /// Judges what a member has just decided about its space.
    pub(crate) fn on_space_event(&mut self, applier: &Applier, event: &SpaceEvent) {
        let room = applier.room();
        let cluster = applier.cluster();
        let is_voter = cluster.member(cluster.local_id()).is_some_and(|it| !it.is_learner);
        let is_full = applier.defrag_state(Duration::ZERO).disk_limit == Some(0);
        let endangers_quorum = is_voter && is_full && !applier.is_dispensable();
        let has_room = !endangers_quorum && room.quota.is_none_or(|quota| room.size < quota);
        let (name, is_right) = match *event {
            SpaceEvent::Compaction(_) => ("compaction for room", is_voter),
            SpaceEvent::Disk(DiskLevel::Full) => ("disk nearly full", true),
            SpaceEvent::Disk(_) => ("disk short or roomy", true),
            SpaceEvent::RaiseForDisk => ("alarm for a full disk", endangers_quorum),
            SpaceEvent::Join => ("alarm joined", !applier.alarms().is_empty()),
            SpaceEvent::Clear(id) if id == cluster.local_id() => {
                ("alarm ended by itself", has_room)
            }
            SpaceEvent::Clear(id) => ("alarm of a stranger", cluster.member(id).is_none()),
            SpaceEvent::Waiting(_) => ("alarm of another member", true),
            SpaceEvent::Census(_) => ("survey of keys", true),
        };
        *self.space_events.entry(name).or_default() += 1;
        if !is_right {
            self.violation(format!("{:x} decides {event:x?} with {room:?}", cluster.local_id()));
        }
    }
}
