//! Runs a seed, from its plan to the report.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use api::key_value::KeyValueRef;
use backend::Bucket;
use mvcc::RangeArgs;

use crate::check::linear;
use crate::features::{Feature, Features};
use crate::mask::Mask;
use crate::nemesis::{CLOCK_DRIFT, Fault};
use crate::plan::{Plan, SECOND};
use crate::process::{Leadership, Process, panic_text};
use crate::rng::Rng;
use crate::trace::Trace;
use crate::world::World;

/// How long the members may take to serve again after all faults have ended.
const PROGRESS_WITHIN: u64 = 40 * SECOND;
/// How long they may take to agree after the clients have stopped, too.
const QUIET_WITHIN: u64 = 60 * SECOND;

/// How long the leader gets little CPU time afterwards, in runs whose clients go on for longer.
const STARVED_FOR: u64 = 15 * SECOND;
/// How long the member with the highest priority may take to lead in the end. It may have to rest
/// first.
const PLACED_WITHIN: u64 = 2400 * SECOND;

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
    pub answered: u64,
    /// Changes without a response, which may have taken effect.
    pub unknown: u64,
    /// Requests that had no effect.
    pub failed: u64,
    /// Events that watchers have received and checked.
    pub events: u64,
    /// States of members that were compared.
    pub states: u64,
    /// Keys for which the linearizability check exceeded its step limit.
    pub too_hard: u64,
    /// How often each fault and some other events have happened.
    pub counts: BTreeMap<&'static str, u64>,
    /// The numbers of the faults that struck.
    pub faults_injected: Vec<u64>,
    /// The numbers of the turns at which clients sent a request.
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
    pub mask: Mask,
    /// Whether the run ends with a long idle period.
    pub has_rest: bool,
    /// Whether the run is long, and has many requests.
    pub is_long: bool,
    /// The features, unless the seed draws them.
    pub features: Option<Features>,
    /// Features that the run has in addition.
    pub forced: Features,
    /// Whether the plans are those of [`Plan::mistakes`], each with a control run.
    pub has_mistakes: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            keeps_log: false,
            mask: Mask::default(),
            has_rest: true,
            is_long: false,
            features: None,
            forced: Features::default(),
            has_mistakes: false,
        }
    }
}

impl Options {
    /// The features of a seed.
    #[must_use]
    pub fn features_of(&self, seed: u64) -> Features {
        let features = self.features.unwrap_or_else(|| Features::draw(seed, self.is_long));
        features.iter().chain(self.forced.iter()).collect()
    }
}

impl Report {
    /// Adds the findings and the work of another run of the same seed, but not its counts.
    pub(crate) fn append(&mut self, other: Self) {
        self.trace ^= other.trace.rotate_left(1);
        self.steps += other.steps;
        self.time += other.time;
        self.answered += other.answered;
        self.log_lines.extend(other.log_lines);
        self.violations.extend(other.violations);
    }

    fn append_with_counts(&mut self, other: Self) {
        for (name, count) in &other.counts {
            *self.counts.entry(name).or_default() += count;
        }
        self.append(other);
    }
}

/// Runs a seed.
#[must_use]
pub fn run(seed: u64, options: &Options) -> Report {
    if options.has_mistakes {
        return crate::mistakes::run(seed, options);
    }
    let features = options.features_of(seed);
    let mut rng = Rng::new(seed);
    let plan = Plan::mixed(&mut rng, features, options.is_long).for_seed(seed);
    let mut report = run_plan(seed, plan, rng, options);
    if features.has(Feature::AutoFree)
        && crate::space::has_twin(seed)
        && report.violations.is_empty()
    {
        report.append_with_counts(crate::space::twins::run(seed, options));
    }
    if crate::housekeeping::has_scenario(seed) && report.violations.is_empty() {
        report.append_with_counts(crate::housekeeping::run(seed, options));
    }
    report
}

/// Runs a plan.
#[must_use]
pub fn run_plan(seed: u64, plan: Plan, rng: Rng, options: &Options) -> Report {
    let mut trace = if options.keeps_log { Trace::with_log() } else { Trace::default() };
    trace.log(0, || format!("{plan:#?}"));
    let mut world = World::new(plan, rng, trace);
    world.mask = options.mask.clone();
    world.has_rest = options.has_rest;
    let mut too_hard = 0;
    // A panic in a member is a finding like any other.
    let result = catch_unwind(AssertUnwindSafe(|| {
        world.live();
        if world.observer.violations.is_empty() {
            world.in_each_cluster(|world| too_hard += world.check_linearizability());
        }
    }));
    if let Err(panic) = result {
        world.observer.violation(format!("panic: {}", panic_text(&*panic)));
    }
    report(seed, world, too_hard)
}

pub(crate) fn report(seed: u64, mut world: World, too_hard: u64) -> Report {
    let mut counts = std::mem::take(&mut world.faults);
    world.in_each_cluster(|world| {
        for (name, count) in &world.observer.space_events {
            *counts.entry(name).or_default() += count;
        }
    });
    let deletions = &world.observer.stepped_deletions;
    counts.extend([
        ("lost message", world.net.lost),
        ("doubled message", world.net.doubled),
        ("blocked message", world.net.swallowed),
        ("installed snapshot", world.observer.installs),
        ("stalled leader", world.observer.gave_way),
        ("slow leader", world.observer.slow_leaders),
        ("outranked leader", world.observer.outranked_leaders),
        ("lost proposal", world.observer.lost),
        ("small batch that waits", world.observer.waiting_batches),
        ("deferred scan", world.observer.deferred_scans),
        ("deletion in steps", deletions.len() as u64),
        ("write during a deletion", deletions.values().filter(|it| **it).count() as u64),
        ("log read from files", world.observer.log_reads),
        ("resumed watch", world.watchers.resumed),
        ("revoked lease", world.observer.revoked.len() as u64),
        ("message without room", world.net.refused),
        ("slow snapshot", world.net.slow_streams),
        ("alarm raised", world.observer.alarms),
        ("watch from the past", world.watchers.from_the_past),
        ("watch of the future", world.watchers.of_the_future),
        ("large value", world.clients.large),
        ("users changed", world.observer.users.len().saturating_sub(1) as u64),
        ("refused for a permission", world.observer.forbidden),
    ]);
    Report {
        seed,
        features: world.plan.features,
        violations: world.observer.violations,
        trace: world.trace.hash(),
        steps: world.trace.steps(),
        time: world.now,
        answered: world.clients.answered,
        unknown: world.clients.unknown,
        failed: world.clients.failed,
        events: world.watchers.events,
        states: world.observer.states_compared,
        too_hard,
        counts,
        faults_injected: world.faults_injected,
        requests_sent: world.clients.made,
        log_lines: world.trace.log_lines(),
    }
}

impl World {
    /// Executes the run: fault injection, the liveness check, an idle period, and optionally bursts
    /// under high latency.
    fn live(&mut self) {
        if self.plan.has_tenants() {
            self.begin_space();
        }
        if self.plan.features.has(Feature::Backups) {
            self.backup_turn();
        }
        match self.has_standbys() {
            true => self.run_with_two_sites(),
            false => self.run_until(self.plan.faults_for),
        }
        self.heal();
        let healed = self.now;
        // The operator of a run with standbys has repaired the members already.
        let loses_data = self.plan.heals() && !self.has_standbys();
        if loses_data {
            self.await_healing();
        }
        self.await_space(healed);
        self.step_until(self.now + PROGRESS_WITHIN, "serve all clients", |world| {
            world.has_served_since(healed)
        });
        // With other faults active, a leader seldom lasts long enough to detect that it is slow.
        if let Some(leader) = self.leader()
            && self.plan.work_for > STARVED_FOR
        {
            self.nodes[leader].starved_until = self.now + STARVED_FOR;
        }
        self.run_until(self.now + self.plan.work_for);
        self.clients.is_working = false;
        self.end_space();
        let stopped = self.now;
        self.step_until(stopped + QUIET_WITHIN, "agree", |world| {
            world.now > stopped + SECOND && world.is_quiet()
        });
        if !self.plan.heals() && !self.has_standbys() && self.observer.violations.is_empty() {
            self.check_service_after_loss();
            let served = self.now;
            self.step_until(served + QUIET_WITHIN, "agree again", |world| {
                world.now > served + SECOND && world.is_quiet()
            });
        }
        if self.observer.violations.is_empty() {
            self.check_budgets();
            self.in_each_cluster(Self::check_refusals);
        }
        let what = "give back the budgets of watches";
        self.step_until(self.now + QUIET_WITHIN, what, Self::has_watch_budgets_back);
        self.compare_states();
        if self.has_rest {
            self.rest();
            self.compare_states();
        }
        self.in_each_cluster(Self::check_leases);
        if self.observer.violations.is_empty() {
            self.check_members();
            if loses_data {
                self.inject_unrecoverable_loss();
            }
        }
        if let Some(distance) = self.plan.distance
            && self.observer.violations.is_empty()
        {
            self.check_service_at_distance(distance);
        }
    }

    /// Whether all members run, and each voter has served a put that began after this time.
    pub(crate) fn has_served_since(&self, time: u64) -> bool {
        let members = self.members();
        !members.is_empty()
            && members.iter().all(|node| {
                self.nodes[*node].process.is_some()
                    && (!self.is_voter(*node) || self.clients.served.get(node) > Some(&time))
            })
    }

    /// Whether the release to which the cluster version is pinned, if any, could still start on a
    /// member's database.
    pub(crate) fn keeps_held_version(&self, process: &Process) -> bool {
        let Some(held) = self.plan.settings.held_version else { return true };
        let storage = cluster::load_storage_version(&process.applier.backend().reader());
        process.applier.cluster().version() <= Some(held)
            && storage.is_ok_and(|it| it <= held.storage())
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
        let mut wrong = Vec::new();
        for node in self.members() {
            let Some(process) = &self.nodes[node].process else { continue };
            wrong.extend(process.misconfigured());
            if !self.keeps_held_version(process) {
                wrong.push(format!("m{node} has left the held version"));
            }
            let rows = process.applier.backend().reader();
            let args = RangeArgs { key: b"a", range_end: b"\0", ..RangeArgs::default() };
            let read = process.reader.range(&args, |row| {
                let Ok(row) = KeyValueRef::decode(&row) else { return };
                let lease = rows.get(Bucket::Lease, &row.lease.to_be_bytes());
                if row.lease != 0 && lease.is_ok_and(|lease| lease.is_none()) {
                    let key = String::from_utf8_lossy(row.key);
                    wrong.push(format!("m{node} has {key} of lease {}, which is gone", row.lease));
                }
            });
            read.expect("the newest revision can be read");
        }
        self.observer.violations.append(&mut wrong);
    }

    /// Leaves the members idle for a long while, in which they must keep their leader and their
    /// state.
    fn rest(&mut self) {
        let terms = |world: &Self| -> Vec<Leadership> {
            let processes = world.nodes.iter().filter_map(|node| node.process.as_ref());
            processes.map(|process| process.leadership).collect()
        };
        // A lease can be granted although its client has given up.
        self.step_until(self.now + QUIET_WITHIN, "end all leases", |world| {
            let mut members = world.members().into_iter();
            let has_lease = |it: &Process| it.applier.leases().table().ids().next().is_some();
            !members.any(|node| world.nodes[node].process.as_deref().is_some_and(has_lease))
                && world.is_quiet()
        });
        self.is_resting = true;
        if self.plan.settings.has_priorities {
            let what = "let the highest priority lead";
            self.step_until(self.now + PLACED_WITHIN, what, |world| {
                world.is_placed() && world.is_quiet()
            });
            // The others may not have heard of the last transfer yet.
            self.run_until(self.now + 2 * SECOND);
        }
        let before = terms(self);
        self.run_until(self.now + self.plan.rest_for);
        if self.observer.violations.is_empty() && (terms(self) != before || !self.is_quiet()) {
            let state = self.describe();
            self.observer
                .violation(format!("the members do not stay idle: {before:x?}, then {state}"));
        }
        self.is_resting = false;
    }

    /// Whether the leader has the highest priority of all voters.
    fn is_placed(&self) -> bool {
        let priority = |node: usize| {
            self.plan.settings.priority_of(self.nodes[node].identity.metadata.node_id)
        };
        let voters = self.members().into_iter().filter(|node| self.is_voter(*node));
        self.leader().is_some_and(|leader| Some(priority(leader)) >= voters.map(priority).max())
    }

    /// Goes on until a condition holds, which must happen before `end`.
    pub(crate) fn step_until(&mut self, end: u64, what: &str, is_so: impl Fn(&Self) -> bool) {
        while self.observer.violations.is_empty() && !is_so(self) {
            if self.now >= end {
                let state = self.describe();
                return self.observer.violation(format!("the members do not {what}: {state}"));
            }
            self.run_until((self.now + SECOND / 10).min(end));
        }
    }

    pub(crate) fn describe(&self) -> String {
        let mut text = String::new();
        for (number, node) in self.nodes.iter().enumerate() {
            let mut state = match &node.process {
                None if node.is_applying() => format!("waits for {:?}", node.obstacle()),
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
                    process.applier.room(),
                    process.space_alarms()
                ));
            }
            let wal::Metadata { node_id, cluster_id } = node.identity.metadata;
            text.push_str(&format!("m{number} ({node_id:x} of {cluster_id:x}): {state}; "));
        }
        text.push_str(&format!(
            "served {:?}, watchers have heard {}, committed {}, leases left {:?}",
            self.clients.served,
            self.watchers.heard(),
            self.observer.committed_index(),
            self.leases_left().collect::<Vec<_>>()
        ));
        text
    }

    /// Whether all members have applied everything and have no writes left, watchers have received
    /// it, and no lease has outlived its TTL.
    pub(crate) fn is_quiet(&self) -> bool {
        let committed = self.observer.committed_index();
        let revision = self.observer.revision();
        let members = self.members();
        let agree = members.iter().all(|node| {
            self.nodes[*node].process.as_ref().is_some_and(|process| {
                process.applier.applied_index() == committed
                    && self.nodes[*node].door.is_empty()
                    && self.nodes[*node].relaying.is_empty()
                    && process.reader.current_revision() == revision
            })
        });
        let left = self.leases_left().next().is_some();
        agree && self.watchers.heard() >= revision && !left
    }

    /// The leases that were granted to clients and have not ended.
    fn leases_left(&self) -> impl Iterator<Item = i64> {
        let ids = self.clients.leases.keys().copied();
        ids.filter(|id| !self.observer.revoked.contains_key(id))
    }

    /// Checks that no lease has expired early.
    fn check_leases(&mut self) {
        let drift = if self.plan.has(Fault::Drift) { CLOCK_DRIFT } else { 0 };
        let slack = 1_000_000 - 2 * self.plan.drift.max(drift);
        let mut early = Vec::new();
        for (id, lease) in &self.clients.leases {
            let Some(revoked) = self.observer.revoked.get(id) else { continue };
            let is_expired = (revoked.request >> 44) & 0xf == 15;
            let lasts = lease.ttl as u64 * SECOND / 1_000_000 * slack;
            let leapt = |begin: u64| -> u64 {
                let leaps = self.leaps.iter().filter(|(at, _)| (begin..=revoked.at).contains(at));
                leaps.map(|(_, by)| by).sum()
            };
            let owed = |begin: &&u64| {
                **begin < revoked.at
                    && revoked.at < (**begin + lasts).saturating_sub(leapt(**begin))
            };
            if is_expired && let Some(begin) = lease.renewed.iter().find(owed) {
                let after = (revoked.at - begin) / 1_000_000;
                let ttl = lease.ttl;
                early.push(format!("lease {id} of {ttl} s ended {after} ms after it was renewed"));
            }
        }
        early.into_iter().for_each(|what| self.observer.violation(what));
    }

    fn check_linearizability(&mut self) -> u64 {
        let mut too_hard = 0;
        for (key, calls) in self.clients.histories(self.cluster_id) {
            match linear::is_linearizable(&calls) {
                Ok(true) => {}
                Ok(false) => {
                    let calls = linear::shortest(&calls);
                    let last = &calls[calls.len().saturating_sub(12)..];
                    self.observer.violation(format!(
                        "the history of key {key} is not linearizable; its last calls: {last:?}"
                    ));
                }
                Err(linear::TooHard) => too_hard += 1,
            }
        }
        too_hard
    }
}
