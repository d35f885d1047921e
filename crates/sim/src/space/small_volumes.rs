//! Runs one scenario on small volumes twice: without `--auto-free-retention`, and with it. The
//! setting must make nothing worse.
//!
//! If the control run serves to the end, the run with the setting must reject no write. In any case
//! that run keeps a quorum for reads and deletions, unless another application has taken a disk's
//! last bytes, and it recovers when there is free space.

mod client;
mod scenario;

use std::time::Duration;

pub(crate) use self::client::PendingRequests;
use self::client::RequestOutcome;
use self::scenario::{Operation, SEGMENT, Scenario, Volume};
use super::RECLAIM_TIMEOUT;
use crate::features::Feature;
use crate::plan::{MS, SECOND};
use crate::process::Process;
use crate::rng::Rng;
use crate::run::{self, Options, Report};
use crate::trace::Trace;
use crate::world::World;

/// The time from one put to the next.
const PUT_INTERVAL: u64 = 40 * MS;
/// The longest step. A process that has exited starts again no sooner, so it finds its disk with
/// the right size.
const STEP: u64 = 40 * MS;
/// The ID of a member that the cluster has never had.
const UNKNOWN_MEMBER_ID: u64 = 77;

/// A volume, and what the other application has done to it.
#[derive(Debug)]
struct Disk {
    volume: Volume,
    used_by_others: u64,
    /// Whether the application has ever got less than it wanted.
    has_denied_space: bool,
    /// Whether it has left too little for a member to go on.
    is_exhausted: bool,
}

struct ScenarioRun<'a> {
    world: &'a mut World,
    disks: Vec<Disk>,
    settings: apply::Settings,
    attempts: usize,
    /// When the members last polled for their defragmentation slots.
    slots_polled_at: u64,
}

/// Runs the scenario of a seed, and its control run.
pub(crate) fn run(seed: u64, options: &Options) -> Report {
    let mut rng = Rng::new(seed);
    let scenario = Scenario::draw(&mut rng);
    let mut plan = scenario.plan(&mut rng);
    plan.set_features(
        options.features_of(seed).among(&[Feature::SelfHeal, Feature::PinnedVersion]),
        &rng,
    );
    let world = || {
        let mut trace = Trace::new(options.keeps_log);
        trace.log(0, || format!("{scenario:?}"));
        World::new(plan.clone(), rng.clone(), trace)
    };
    let mut control_serves = false;
    let control = run_scenario(world(), &scenario, None, |run| {
        control_serves = run.serves_to_the_end(&scenario)
    });
    if !control.observer.violations.is_empty() {
        return run::report(seed, control);
    }
    let mut world = run_scenario(world(), &scenario, Some(scenario.retention), |run| {
        let rejections = run.run_operations(&scenario.operations, control_serves);
        run.check_service();
        run.recover(rejections > 0);
    });
    world.count_event(if control_serves { "control run serves" } else { "control run fails" });

    run::report(seed, world)
}

/// Starts the members on the scenario's volumes, and lets `act` go on from there.
fn run_scenario(
    mut world: World,
    scenario: &Scenario,
    auto_free_retention: Option<Duration>,
    act: impl FnOnce(&mut ScenarioRun<'_>),
) -> World {
    let settings = apply::Settings {
        quota: scenario.quota,
        auto_free_retention,
        compaction_batch_limit: world.plan.settings.compaction_batch_limit,
        ..apply::Settings::default()
    };
    let disk = |volume: &Volume| Disk {
        volume: *volume,
        used_by_others: 0,
        has_denied_space: false,
        is_exhausted: false,
    };
    let disks = scenario.volumes.iter().map(disk).collect();
    world.report_panic(|world| {
        let mut run = ScenarioRun { world, disks, settings, attempts: 0, slots_polled_at: 0 };
        run.configure();
        run.retry_until("fail to start", |run| run.world.leader().is_some() && run.is_converged());
        act(&mut run);
    });
    world
}

/// The bytes in use at which a member's disk would be full; 0 if it is.
fn disk_limit(process: &Process) -> Option<u64> {
    process.applier.defrag_state(Duration::ZERO).disk_limit
}

impl ScenarioRun<'_> {
    fn is_passing(&self) -> bool {
        self.world.observer.violations.is_empty()
    }

    fn is_control(&self) -> bool {
        self.settings.auto_free_retention.is_none()
    }

    fn is_quorum(&self, members: usize) -> bool {
        cluster::is_majority(members, self.disks.len())
    }

    fn processes(&self) -> impl Iterator<Item = &Process> {
        self.world.nodes.iter().filter_map(|node| node.process.as_deref())
    }

    /// Whether all members run, and have applied everything.
    fn is_converged(&self) -> bool {
        let committed = self.world.observer.committed_index();
        let current =
            self.processes().filter(|process| process.applier.applied_index() == committed);
        current.count() == self.disks.len()
    }

    fn configure(&mut self) {
        for node in 0..self.disks.len() {
            self.world.set_space(node, self.settings.clone(), false);
        }
    }

    fn advance(&mut self, time: u64) {
        let end = self.world.now + time;
        while self.is_passing() && self.world.now < end {
            let is_control = self.is_control();
            // A power failure and a repair make a disk forget its size.
            for (host, disk) in self.world.nodes.iter_mut().zip(&self.disks) {
                let capacity = disk.volume.bytes - disk.used_by_others;
                let reported = if disk.volume.hides_capacity { 1 << 40 } else { capacity };
                host.disk.set_capacity(Some(capacity));
                host.disk.show_capacity(Some(reported));
                // Restarts would let the control run serve although it has lost its quorum for a
                // while.
                host.is_restart_disabled |=
                    is_control && host.incarnation > 0 && host.process.is_none();
            }
            if self.world.now >= self.slots_polled_at + super::STEP {
                self.slots_polled_at = self.world.now;
                self.world.poll_defrag_slots();
            }
            self.world.run_until(end.min(self.world.now + STEP));
        }
    }

    /// Reports the violation `description` unless `is_correct`.
    fn require(&mut self, is_correct: bool, description: &str) {
        if is_correct || !self.is_passing() {
            return;
        }
        let spaces: Vec<_> =
            self.processes().map(|process| process.applier.space_usage()).collect();
        let state = self.world.describe();
        let description =
            format!("the members {description}: {:?}; {spaces:?}; {state}", self.disks);
        self.world.observer.violation(description);
    }

    /// Runs until a condition holds, or else reports the violation `description`.
    fn retry_until(&mut self, description: &str, condition: impl Fn(&mut Self) -> bool) {
        let end = self.world.now + RECLAIM_TIMEOUT;
        while self.is_passing() && !condition(self) {
            self.require(self.world.now < end, description);
            self.advance(super::STEP);
        }
    }

    /// Executes the control run. A member that has kept disk space from the other application does
    /// not count, because that changes the scenario.
    fn serves_to_the_end(&mut self, scenario: &Scenario) -> bool {
        if self.run_operations(&scenario.operations, false) > 0
            || self.run_operations(&scenario.extra_control_operations, false) > 0
        {
            return false;
        }
        self.advance(super::STEP);
        let running = self.world.running().into_iter();
        self.is_quorum(running.filter(|node| !self.disks[*node].has_denied_space).count())
    }

    /// Returns how many puts have failed. The control run ends at the first, and each run at one
    /// that gets no response.
    fn run_operations(&mut self, operations: &[Operation], must_serve: bool) -> u64 {
        let mut failures = 0;
        for operation in operations {
            let next = self.world.now + PUT_INTERVAL;
            self.world.trace.log(self.world.now, || format!("{operation:?}"));
            let Operation::Put { key, bytes } = *operation else {
                self.change_disk(*operation);
                continue;
            };
            let outcome = self.put(key, bytes);
            if outcome != RequestOutcome::Done {
                failures += 1;
                self.require(!must_serve, &format!("answer {outcome:?} where their twins serve"));
                if self.is_control() || outcome == RequestOutcome::NoResponse {
                    break;
                }
            }
            self.advance(next.saturating_sub(self.world.now));
        }
        failures
    }

    fn change_disk(&mut self, operation: Operation) {
        let (Operation::Fill { node, .. } | Operation::Free(node)) = operation else { return };
        let disk = &mut self.disks[node];
        let free = disk.volume.bytes.saturating_sub(self.world.nodes[node].disk.used());
        if let Operation::Fill { bytes: requested, .. } = operation {
            disk.used_by_others = requested.min(free);
            disk.has_denied_space |= requested > free;
            disk.is_exhausted |= free - disk.used_by_others < SEGMENT / 2;
        } else {
            disk.used_by_others = 0;
            disk.is_exhausted &= free < 2 * SEGMENT;
        }
    }

    /// Checks what the members must still do on the disks that the scenario has left them.
    fn check_service(&mut self) {
        let has_ended = self.disks.len() == 1 && self.world.nodes[0].incarnation > 1;
        self.require(!has_ended, "end although no other can serve");
        if self.disks.iter().any(|disk| disk.is_exhausted) {
            return;
        }
        self.retry_until("have no quorum that can write", |run| {
            run.is_quorum(run.processes().filter(|process| !process.waits_for_space()).count())
        });
        self.retry_until("keep a leader with a full disk", |run| {
            let leader =
                run.world.leader().and_then(|index| run.world.nodes[index].process.as_deref());
            leader.is_some_and(|leader| {
                let threshold = Some(leader.applier.space_usage().in_use + 2 * SEGMENT);
                disk_limit(leader) != Some(0)
                    || run.processes().all(|process| disk_limit(process) < threshold)
            })
        });
        // In a multi-member cluster, a member may retain its WAL for a peer that is receiving a
        // snapshot.
        self.retry_until("keep an old log on a short disk", |run| {
            let mut disks =
                run.processes().filter_map(|process| process.applier.space_usage().disk);
            run.disks.len() > 1 || disks.all(|disk| !disk.is_log_short() || disk.segments <= 2)
        });
        let outcome = self.read();
        self.require(outcome == RequestOutcome::Done, "serve no read");
        let outcome = self.delete_all();
        self.require(outcome == RequestOutcome::Done, "serve no deletion");
    }

    /// Frees space, at first only by deletions and then by larger limits, and checks that all
    /// alarms clear.
    fn recover(&mut self, had_rejections: bool) {
        self.disks.iter_mut().for_each(|disk| disk.used_by_others = 0);
        if had_rejections && self.delete_all() == RequestOutcome::Done {
            self.advance(3 * SECOND);
            if self.put(0, 0) == RequestOutcome::Done {
                self.world.count_event("space freed without an operator");
            }
        }
        self.disks.iter_mut().for_each(|disk| disk.volume.bytes = 64 * SEGMENT);
        self.settings.quota = None;
        self.configure();
        self.retry_until("refuse writes although there is room", |run| {
            run.put(0, 0) == RequestOutcome::Done
        });
        if let Some(leader) = self.world.leader() {
            self.raise_alarm(leader, UNKNOWN_MEMBER_ID);
            self.advance(super::STEP);
        }
        self.retry_until("do not agree without an alarm", |run| {
            run.is_converged() && run.processes().all(|process| process.applier.alarms().is_empty())
        });
        self.world.compare_states();
    }
}
