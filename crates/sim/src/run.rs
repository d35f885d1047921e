//! Runs a seed, from its plan to the report.

use std::panic::{AssertUnwindSafe, catch_unwind};

use api::key_value::KeyValueRef;
use backend::Bucket;
use mvcc::RangeArgs;

use crate::check::linearizability;
use crate::counts::Counts;
use crate::features::{Feature, Features};
use crate::mask::StepFilter;
use crate::nemesis::{CLOCK_DRIFT, Fault};
use crate::plan::{Plan, SECOND};
use crate::process::{Leadership, Process, panic_text};
use crate::request_id::{self, SERVER_REACTOR};
use crate::rng::Rng;
use crate::trace::Trace;
use crate::world::World;
use crate::{bottlenecks, catch_up, fault_pairs, housekeeping, leader_changes, space, tears};

/// How long the members may take to serve again after all faults have ended.
const PROGRESS_TIMEOUT: u64 = 40 * SECOND;
/// How long they may take to agree after the clients have stopped, too.
const QUIESCENCE_TIMEOUT: u64 = 60 * SECOND;

/// How long the leader gets little CPU time afterwards, in runs whose clients go on for longer.
const STARVED_FOR: u64 = 15 * SECOND;
/// How long the member with the highest priority may take to lead in the end. It may have to wait
/// out a cooldown first.
const PRIORITY_TRANSFER_TIMEOUT: u64 = 2400 * SECOND;

/// The results of a run.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// The features of the run.
    pub features: Features,
    /// What was wrong; empty if all is well.
    pub violations: Vec<String>,
    /// A checksum over everything that happened.
    pub trace: u64,
    /// The number of simulation steps.
    pub steps: u64,
    /// Simulated nanoseconds.
    pub time: u64,
    /// Client requests whose responses were checked.
    pub completed: u64,
    /// How often each fault and some other events have happened.
    pub counts: Counts,
    /// The numbers of the faults that were injected.
    pub faults_injected: Vec<u64>,
    /// The numbers of the steps at which clients sent a request.
    pub requests_sent: Vec<u64>,
    /// The readable trace, if it was requested.
    pub log_lines: Vec<String>,
}

/// How to run a seed.
#[derive(Clone, Debug)]
pub struct Options {
    /// Whether to keep a readable trace.
    pub keeps_log: bool,
    /// Which faults and requests take place.
    pub mask: StepFilter,
    /// Whether the run ends with a long idle period.
    pub has_idle_phase: bool,
    /// Whether the run is long, and has many requests.
    pub is_long: bool,
    /// The features, unless the seed draws them.
    pub features: Option<Features>,
    /// Features that the run has in addition.
    pub extra_features: Features,
    /// Whether the plans are those of [`Plan::with_operator_errors`], each with a control run.
    pub has_operator_errors: bool,
    /// Whether the run is a sequence of restores and forced starts, which has no plan.
    pub has_restores: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            keeps_log: false,
            mask: StepFilter::default(),
            has_idle_phase: true,
            is_long: false,
            features: None,
            extra_features: Features::default(),
            has_operator_errors: false,
            has_restores: false,
        }
    }
}

impl Options {
    /// The features of a seed.
    #[must_use]
    pub fn features_of(&self, seed: u64) -> Features {
        let features = self.features.unwrap_or_else(|| Features::draw(seed, self.is_long));
        features.iter().chain(self.extra_features.iter()).collect()
    }
}

impl Report {
    /// Adds the findings and the work of another run of the same seed, but not its counts.
    pub(crate) fn append(&mut self, other: Self) {
        self.trace ^= other.trace.rotate_left(1);
        self.steps += other.steps;
        self.time += other.time;
        self.completed += other.completed;
        self.log_lines.extend(other.log_lines);
        self.violations.extend(other.violations);
    }
}

/// Runs a seed.
#[must_use]
pub fn run(seed: u64, options: &Options) -> Report {
    if options.has_restores {
        return crate::restores::run(seed, options);
    }
    if options.has_operator_errors {
        return crate::operator_errors::run(seed, options);
    }
    let features = options.features_of(seed);
    let mut rng = Rng::new(seed);
    let plan = Plan::mixed(&mut rng, features, options.is_long).for_seed(seed);
    let mut report = run_plan(seed, plan, rng, options);
    let has_small_volumes =
        features.has(Feature::AutoFree) && space::has_small_volume_scenario(seed);
    // Each runs in a simulation of its own, if the seed has it.
    let scenarios: [&dyn Fn() -> Option<Report>; _] = [
        &|| has_small_volumes.then(|| space::small_volumes::run(seed, options)),
        &|| housekeeping::has_scenario(seed).then(|| housekeeping::run(seed, options)),
        &|| leader_changes::has_scenario(seed).then(|| leader_changes::run(seed, options)),
        &|| Some(catch_up::Scenario::of_seed(seed)?.run(seed, options)),
        &|| Some(bottlenecks::Scenario::of_seed(seed)?.run(seed, options)),
        &|| Some(tears::Scenario::of_seed(seed)?.run(seed, options)),
        &|| Some(fault_pairs::Pair::of_seed(seed)?.run(seed, options)),
    ];
    for scenario in scenarios {
        if report.violations.is_empty()
            && let Some(other) = scenario()
        {
            report.counts.extend(other.counts.iter());
            report.append(other);
        }
    }
    report
}

/// Runs a plan.
#[must_use]
pub fn run_plan(seed: u64, plan: Plan, rng: Rng, options: &Options) -> Report {
    run_scenario(seed, plan, rng, options, |world| {
        world.mask = options.mask.clone();
        world.has_idle_phase = options.has_idle_phase;
        world.execute();
        if world.observer.violations.is_empty() {
            world.for_each_cluster(World::check_linearizability);
        }
    })
}

/// Makes the world of a plan, and lets `scenario` run it.
pub(crate) fn run_scenario(
    seed: u64,
    plan: Plan,
    rng: Rng,
    options: &Options,
    scenario: impl FnOnce(&mut World),
) -> Report {
    let mut trace = Trace::new(options.keeps_log);
    trace.log(0, || format!("{plan:#?}"));
    let mut world = World::new(plan, rng, trace);
    world.report_panic(scenario);
    report(seed, world)
}

pub(crate) fn report(seed: u64, mut world: World) -> Report {
    let mut counts = std::mem::take(&mut world.event_counts);
    world.for_each_cluster(|world| counts.extend(world.observer.counts.iter()));
    counts.extend(world.net.counts.iter());
    counts.extend(world.watchers.counts.iter());
    let deletions = &world.observer.stepped_deletions;
    let with_writes = deletions.values().filter(|has_writes| **has_writes);
    counts.extend([
        ("installed snapshot", world.observer.snapshot_installs),
        ("priority leadership transfer", world.observer.priority_transfers),
        ("deletion in steps", deletions.len() as u64),
        ("write during a deletion", with_writes.count() as u64),
        ("revoked lease", world.observer.revoked.len() as u64),
        ("large value", world.clients.large_value_count),
        ("users changed", world.observer.users.len().saturating_sub(1) as u64),
        ("operation of unknown outcome", world.clients.unknown),
        ("operation without effect", world.clients.failed),
        ("watch event checked", world.watchers.events),
        ("state compared", world.observer.states_compared),
    ]);
    Report {
        seed,
        features: world.plan.features,
        violations: world.observer.violations,
        trace: world.trace.hash(),
        steps: world.trace.steps(),
        time: world.now,
        completed: world.clients.completed,
        counts,
        faults_injected: world.faults_injected,
        requests_sent: world.clients.request_steps,
        log_lines: world.trace.log_lines(),
    }
}

impl World {
    /// Runs `work`. A panic in it is a finding like any other.
    pub(crate) fn report_panic(&mut self, work: impl FnOnce(&mut Self)) {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| work(self))) {
            self.observer.violation(format!("panic: {}", panic_text(&*panic)));
        }
    }

    /// Executes the run: fault injection, the liveness check, an idle period, and optionally bursts
    /// under high latency.
    fn execute(&mut self) {
        if self.plan.has_tenants() {
            self.start_space_workload();
        }
        if self.plan.features.has(Feature::Backups) {
            self.step_backups();
        }
        if self.has_standbys() {
            self.run_disaster_recovery();
        } else if let Some(scenario) = self.plan.bottleneck_scenario {
            self.check_bottleneck(scenario);
        } else if let Some(pair) = self.plan.fault_pair {
            self.check_fault_pair(pair);
        } else if let Some(scenario) = self.plan.tear_scenario {
            self.check_tears(scenario);
        } else {
            self.open_planned_black_hole();
            self.run_until(self.plan.fault_phase_duration);
        }
        self.end_all_faults();
        let faults_ended_at = self.now;
        // The operator of a run with standbys has repaired the members already.
        let loses_data = self.plan.heals() && !self.has_standbys();
        if loses_data {
            self.await_healing();
        }
        self.await_space(faults_ended_at);
        self.run_until_condition(self.now + PROGRESS_TIMEOUT, "serve all clients", |world| {
            world.has_served_since(faults_ended_at)
        });
        // With other faults active, a leader seldom lasts long enough to detect that it is slow.
        if let Some(leader) = self.leader()
            && self.plan.workload_phase_duration > STARVED_FOR
        {
            self.nodes[leader].starved_until = self.now + STARVED_FOR;
        }
        self.run_until(self.now + self.plan.workload_phase_duration);
        self.clients.is_working = false;
        self.end_space_workload();
        let stopped_at = self.now;
        self.run_until_condition(stopped_at + QUIESCENCE_TIMEOUT, "agree", |world| {
            world.now > stopped_at + SECOND && world.is_quiescent()
        });
        if !self.plan.heals() && !self.has_standbys() && self.observer.violations.is_empty() {
            self.check_service_after_loss();
            let served_at = self.now;
            self.run_until_condition(served_at + QUIESCENCE_TIMEOUT, "agree again", |world| {
                world.now > served_at + SECOND && world.is_quiescent()
            });
        }
        if self.observer.violations.is_empty() {
            self.check_budgets();
            self.for_each_cluster(Self::check_rejected_writes);
        }
        let description = "give back the budgets of watches";
        self.run_until_condition(
            self.now + QUIESCENCE_TIMEOUT,
            description,
            Self::are_watch_budgets_released,
        );
        self.compare_states();
        if self.has_idle_phase {
            self.run_idle_phase();
            self.compare_states();
        }
        self.for_each_cluster(Self::check_leases);
        if self.observer.violations.is_empty() {
            self.check_members();
            if loses_data {
                self.inject_unrecoverable_loss();
            }
        }
        if let Some(latency) = self.plan.latency
            && self.observer.violations.is_empty()
        {
            self.check_service_with_latency(latency);
        }
    }

    /// Whether all members run, and each voter has served a put that started after this time.
    pub(crate) fn has_served_since(&self, time: u64) -> bool {
        let members = self.members();
        !members.is_empty()
            && members.iter().all(|node| {
                self.nodes[*node].process.is_some()
                    && (!self.is_voter(*node) || self.clients.last_put_at.get(node) > Some(&time))
            })
    }

    /// Whether the release to which the cluster version is pinned, if any, could still start on a
    /// member's database.
    pub(crate) fn honors_pinned_version(&self, process: &Process) -> bool {
        let Some(pinned) = self.plan.settings.pinned_version else { return true };
        let storage = cluster::load_storage_version(&process.applier.backend().reader());
        process.applier.cluster().version() <= Some(pinned)
            && storage.is_ok_and(|version| version <= pinned.storage())
    }

    /// Compares the states of all members, whatever index they are at.
    pub(crate) fn compare_states(&mut self) {
        for node in self.members() {
            if let Some(process) = &self.nodes[node].process {
                self.observer.compare(&process.applier);
            }
        }
    }

    /// Checks that every member's Raft agrees with its list of members, and that no key has
    /// outlived its lease.
    fn check_members(&mut self) {
        let mut violations = Vec::new();
        for node in self.members() {
            let Some(process) = &self.nodes[node].process else { continue };
            violations.extend(process.conf_state_mismatch());
            if !self.honors_pinned_version(process) {
                violations.push(format!("m{node} has left the held version"));
            }
            let records = process.applier.backend().reader();
            let args = RangeArgs { key: b"a", range_end: b"\0", ..RangeArgs::default() };
            let read = process.reader.range(&args, |record| {
                let Ok(record) = KeyValueRef::decode(&record) else { return };
                let lease = records.get(Bucket::Lease, &record.lease.to_be_bytes());
                if record.lease != 0 && lease.is_ok_and(|lease| lease.is_none()) {
                    let key = String::from_utf8_lossy(record.key);
                    violations.push(format!(
                        "m{node} has {key} of lease {}, which is gone",
                        record.lease
                    ));
                }
            });
            read.expect("the newest revision can be read");
        }
        self.observer.violations.append(&mut violations);
    }

    /// Leaves the members idle for a long while, in which they must keep their leader and their
    /// state.
    fn run_idle_phase(&mut self) {
        let terms = |world: &Self| -> Vec<Leadership> {
            let processes = world.nodes.iter().filter_map(|node| node.process.as_ref());
            processes.map(|process| process.leadership).collect()
        };
        // A lease can be granted although its client has given up.
        self.run_until_condition(self.now + QUIESCENCE_TIMEOUT, "end all leases", |world| {
            let mut members = world.members().into_iter();
            let has_lease =
                |process: &Process| process.applier.leases().table().ids().next().is_some();
            !members.any(|node| world.nodes[node].process.as_deref().is_some_and(has_lease))
                && world.is_quiescent()
        });
        self.is_idle_phase = true;
        if self.plan.settings.has_priorities {
            let description = "let the highest priority lead";
            self.run_until_condition(self.now + PRIORITY_TRANSFER_TIMEOUT, description, |world| {
                world.has_preferred_leader() && world.is_quiescent()
            });
            // The others may not have learned of the last transfer yet.
            self.run_until(self.now + 2 * SECOND);
        }
        let before = terms(self);
        self.run_until(self.now + self.plan.idle_phase_duration);
        if self.observer.violations.is_empty() && (terms(self) != before || !self.is_quiescent()) {
            let state = self.describe();
            self.observer
                .violation(format!("the members do not stay idle: {before:x?}, then {state}"));
        }
        self.is_idle_phase = false;
    }

    /// Whether the leader has the highest priority of all voters.
    pub(crate) fn has_preferred_leader(&self) -> bool {
        let priority = |node: usize| self.plan.settings.priority_of(self.nodes[node].id());
        let voters = self.members().into_iter().filter(|node| self.is_voter(*node));
        self.leader().is_some_and(|leader| Some(priority(leader)) >= voters.map(priority).max())
    }

    /// Goes on until a condition holds, which must happen before `end`.
    pub(crate) fn run_until_condition(
        &mut self,
        end: u64,
        description: &str,
        condition: impl Fn(&Self) -> bool,
    ) {
        while self.observer.violations.is_empty() && !condition(self) {
            if self.now >= end {
                let state = self.describe();
                return self
                    .observer
                    .violation(format!("the members do not {description}: {state}"));
            }
            self.run_until((self.now + SECOND / 10).min(end));
        }
    }

    /// Goes on until there is a leader and all nodes serve, which must happen before `end`.
    pub(crate) fn await_service(&mut self, end: u64) {
        self.run_until_condition(end, "serve", |world| {
            world.leader().is_some() && world.serving().len() == world.nodes.len()
        });
    }

    pub(crate) fn describe(&self) -> String {
        let mut text = String::new();
        for (number, node) in self.nodes.iter().enumerate() {
            let mut state = match &node.process {
                None if node.is_recovering() => format!("waits for {:?}", node.blocker()),
                None => "down".to_owned(),
                Some(process) => format!(
                    "term {} leader {:x} applied {} revision {} {}",
                    process.leadership.term,
                    process.leadership.leader,
                    process.applier.applied_index(),
                    process.reader.current_revision(),
                    process.replica.describe()
                ),
            };
            if let Some(process) = &node.process
                && node.space.is_some()
            {
                state.push_str(&format!(
                    " {:?} alarms {:x?}",
                    process.applier.space_usage(),
                    process.space_alarms()
                ));
            }
            let wal::Metadata { node_id, cluster_id } = node.identity.metadata;
            text.push_str(&format!("m{number} ({node_id:x} of {cluster_id:x}): {state}; "));
        }
        text.push_str(&format!(
            "served {:?}, watchers have heard {}, committed {}, leases left {:?}",
            self.clients.last_put_at,
            self.watchers.received_revision(),
            self.observer.committed_index(),
            self.remaining_leases().collect::<Vec<_>>()
        ));
        text
    }

    /// Whether all members have applied everything and have no writes left, watchers have received
    /// it, and no lease has outlived its TTL.
    pub(crate) fn is_quiescent(&self) -> bool {
        let committed = self.observer.committed_index();
        let revision = self.observer.revision();
        let members = self.members();
        let agree = members.iter().all(|node| {
            self.nodes[*node].process.as_ref().is_some_and(|process| {
                process.applier.applied_index() == committed
                    && self.nodes[*node].write_path.is_empty()
                    && self.nodes[*node].lease_forwarding.is_empty()
                    && process.reader.current_revision() == revision
            })
        });
        let has_leases = self.remaining_leases().next().is_some();
        agree && self.watchers.received_revision() >= revision && !has_leases
    }

    /// The leases that were granted to clients and have not ended.
    fn remaining_leases(&self) -> impl Iterator<Item = i64> {
        let ids = self.clients.leases.keys().copied();
        ids.filter(|id| !self.observer.revoked.contains_key(id))
    }

    /// Checks that no lease has expired early.
    pub(crate) fn check_leases(&mut self) {
        let drift = if self.plan.has(Fault::Drift) { CLOCK_DRIFT } else { 0 };
        let min_clock_rate = 1_000_000 - 2 * self.plan.max_clock_drift.max(drift);
        let mut violations = Vec::new();
        for (id, lease) in &self.clients.leases {
            let Some(revoked) = self.observer.revoked.get(id) else { continue };
            let is_expired = request_id::reactor_of(revoked.request) == SERVER_REACTOR;
            let min_lifetime = lease.ttl as u64 * SECOND / 1_000_000 * min_clock_rate;
            let clock_jumps_since = |sent_at: u64| -> u64 {
                let clock_jumps = self
                    .clock_jumps
                    .iter()
                    .filter(|jump| (sent_at..=revoked.at).contains(&jump.at));
                clock_jumps.map(|jump| jump.nanos).sum()
            };
            let is_violated = |sent_at: &&u64| {
                **sent_at < revoked.at
                    && revoked.at
                        < (**sent_at + min_lifetime).saturating_sub(clock_jumps_since(**sent_at))
            };
            if is_expired && let Some(sent_at) = lease.keep_alive_times.iter().find(is_violated) {
                let lifetime_ms = (revoked.at - sent_at) / 1_000_000;
                let ttl = lease.ttl;
                violations.push(format!(
                    "lease {id} of {ttl} s ended {lifetime_ms} ms after it was renewed"
                ));
            }
        }
        violations.into_iter().for_each(|description| self.observer.violation(description));
    }

    fn check_linearizability(&mut self) {
        for (key, calls) in self.clients.histories(self.cluster_id) {
            match linearizability::is_linearizable(&calls) {
                Ok(true) => {}
                Ok(false) => {
                    let calls = linearizability::shortest_failing_prefix(&calls);
                    let last = &calls[calls.len().saturating_sub(12)..];
                    self.observer.violation(format!(
                        "the history of key {key} is not linearizable; its last calls: {last:?}"
                    ));
                }
                Err(linearizability::StepLimitExceeded) => {
                    self.count_event("history too hard to judge")
                }
            }
        }
    }
}
