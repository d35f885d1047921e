//! A scenario in which the periodic maintenance tasks must meet their deadlines, while writes never
//! pause, all disks are slow, and the leader changes more often than the retention of automatic
//! compaction.
//!
//! It runs in a separate simulation, because no deadline holds if faults can stop members
//! indefinitely.

use std::collections::BTreeMap;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::OpRef;
use apply::AutoCompaction;
use backend::{Bucket, ConsistentIndex};
use prost::Message as _;
use replica::admission::WINDOW;
use replica::{Event, INFLIGHT_MESSAGES_MAX};

use crate::features::Feature;
use crate::plan::{Latency, MS, Plan, SECOND};
use crate::process::Process;
use crate::rng::Rng;
use crate::run::{self, Options, Report};
use crate::world::World;

const PERIODIC_ON_TIME: &str = "periodic compaction on time";
const REVISION_ON_TIME: &str = "revision compaction on time";
const LEASES: &str = "lease checkpoints on time";
/// The events that must occur at least once across many seeds.
pub const EVENTS: [&str; 3] = [PERIODIC_ON_TIME, REVISION_ON_TIME, LEASES];

/// Each seed that is a multiple of this runs the scenario.
const SEEDS_PER_SCENARIO: u64 = 25;
const RETENTION: u64 = 5 * SECOND;
const RETAINED_REVISIONS: i64 = 3;
/// etcd's auto-compaction interval in revision mode.
const REVISION_INTERVAL: u64 = 300 * SECOND;
/// The time for a task that is due: a leader change, a replication, and a few commits.
const PROCESSING_ALLOWANCE: u64 = 4 * SECOND;
/// No less than the simulator's intervals of purges and of hash checks.
const TIMER_INTERVAL: u64 = 5 * SECOND;
/// A leader that lasts for this long has time to checkpoint the long lease, and to revoke the short
/// one.
const LEASE_TERM_MIN: u64 = 7 * SECOND / 2;
const LONG_LEASE: pb::LeaseGrantRequest = pb::LeaseGrantRequest { id: 1, ttl: 1000 };
const SHORT_LEASE: pb::LeaseGrantRequest = pb::LeaseGrantRequest { id: 2, ttl: 1 };

/// The cluster's progress at one point in time.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    index: u64,
    revision: i64,
}

#[derive(Debug)]
struct Scenario {
    mode: AutoCompaction,
    /// The time from one leader change to the next.
    term_duration: u64,
    put_interval: u64,
    /// Keyed by time.
    progress: BTreeMap<u64, Progress>,
}

/// Whether a seed runs the scenario.
pub(crate) fn has_scenario(seed: u64) -> bool {
    seed.is_multiple_of(SEEDS_PER_SCENARIO)
}

/// Runs the scenario of a seed.
pub(crate) fn run(seed: u64, options: &Options) -> Report {
    let mut rng = Rng::new(seed);
    let mut plan = draw_plan(&mut rng);
    plan.set_features(
        options.features_of(seed).among(&[Feature::SelfHeal, Feature::PinnedVersion]),
        &rng,
    );
    let mut scenario = Scenario {
        mode: AutoCompaction::Periodic(Duration::from_nanos(RETENTION)),
        term_duration: rng.between(SECOND, RETENTION),
        put_interval: 50 * MS,
        progress: BTreeMap::new(),
    };
    // This mode takes minutes, so it is rare and has fewer writes.
    if seed.is_multiple_of(8 * SEEDS_PER_SCENARIO) {
        scenario.mode = AutoCompaction::Revision(RETAINED_REVISIONS);
        scenario.term_duration = rng.between(LEASE_TERM_MIN, 30 * SECOND);
        scenario.put_interval = SECOND;
    }
    run::run_scenario(seed, plan, rng, options, |world| scenario.run(world))
}

fn draw_plan(rng: &mut Rng) -> Plan {
    let mut plan = Plan::scripted(rng);
    plan.admission_window = WINDOW;
    plan.latency = Some(Latency {
        round_trip: MS,
        sync: rng.between(20 * MS, 150 * MS),
        accepts_batches: true,
    });
    let settings = &mut plan.settings;
    settings.election_ticks = 6;
    settings.inflight_messages = INFLIGHT_MESSAGES_MAX;
    settings.lease_checkpoint = true;
    // With the smaller count, the next snapshot is due before a commit has ended.
    settings.snapshot_count = *rng.pick(&[2, 20]);
    settings.catchup_entries = 100;
    settings.segment_bytes = 2 << 10;
    plan
}

impl Scenario {
    fn run(&mut self, world: &mut World) {
        world.trace.log(0, || format!("{self:?}"));
        let nodes = world.nodes.len();
        for node in 0..nodes {
            let settings =
                apply::Settings { auto_compaction: Some(self.mode), ..apply::Settings::default() };
            world.set_space(node, settings, false);
        }
        world.await_service(60 * SECOND);
        world.latency = world.plan.latency;
        for lease in [LONG_LEASE, SHORT_LEASE] {
            request(world, 0, OpRef::LeaseGrant(&lease.encode_to_vec()));
        }
        let end = world.now + self.compaction_deadline() + 2 * RETENTION;
        let mut transfer_at = world.now + self.term_duration;
        let mut transfers = 0;
        let mut puts = 0;
        while world.now < end && world.observer.violations.is_empty() {
            if world.now >= transfer_at
                && let Some(leader) = world.leader()
            {
                let next = world.nodes[(leader + 1) % nodes].id();
                world.send_event(leader, Event::TransferLeader(next));
                transfer_at = world.now + self.term_duration;
                transfers += 1;
            }
            puts += 1;
            let put = pb::PutRequest { key: "k".into(), ..Default::default() };
            request(world, puts % nodes, OpRef::Put(&put.encode_to_vec()));
            world.run_until(world.now + self.put_interval);
            let progress = Progress {
                index: world.observer.applied_index(),
                revision: world.observer.revision(),
            };
            self.progress.insert(world.now, progress);
            if let Err(message) = self.check(world, puts % nodes) {
                world.observer.violation(format!("m{} {message}", puts % nodes));
            }
        }
        if !world.observer.violations.is_empty() {
            return;
        }
        if world.observer.revision() < puts as i64 / 2 {
            world.observer.violation("most writes have failed during the housekeeping".to_owned());
        }
        if self.term_duration >= LEASE_TERM_MIN {
            check_leases(world, transfers);
        }
        world.count_event(match self.mode {
            AutoCompaction::Periodic(_) => PERIODIC_ON_TIME,
            AutoCompaction::Revision(_) => REVISION_ON_TIME,
        });
    }

    /// The age at which a revision must be gone. A sample and a repeated proposal may each add a
    /// tenth of the interval.
    fn compaction_deadline(&self) -> u64 {
        match self.mode {
            AutoCompaction::Periodic(_) => RETENTION + RETENTION * 12 / 10 + PROCESSING_ALLOWANCE,
            AutoCompaction::Revision(_) => REVISION_INTERVAL * 11 / 10 + PROCESSING_ALLOWANCE,
        }
    }

    /// What the cluster had reached at least `age` ago.
    fn progress_before(&self, now: u64, age: u64) -> Progress {
        self.progress
            .range(..now.saturating_sub(age))
            .next_back()
            .map(|(_, progress)| *progress)
            .unwrap_or_default()
    }

    /// Checks all deadlines of one member.
    fn check(&self, world: &World, node: usize) -> Result<(), String> {
        let process = world.nodes[node].process.as_deref().ok_or("does not run")?;
        self.check_compaction(process, world.now)?;
        let settings = &world.plan.settings;
        let index = self.progress_before(world.now, PROCESSING_ALLOWANCE).index;
        let file = process.applier.backend().reader().snapshot();
        let committed = ConsistentIndex::of_file(&file).expect("the file can be read").index;
        check_deadline("backend commit", committed, index)?;
        check_deadline("snapshot", process.snapshot_index() + settings.snapshot_count, index)?;
        let index = self.progress_before(world.now, PROCESSING_ALLOWANCE + TIMER_INTERVAL).index;
        if let Some(surplus_since) = process.surplus_files_since() {
            check_deadline("purge", surplus_since + settings.snapshot_count + 1, index)?;
        }
        if let Some((monitor, _)) = world.nodes[node].monitor() {
            let checked_at =
                monitor.status().last_audit.map_or(0, |check| check.time.as_nanos() as u64);
            check_deadline("audit", checked_at + TIMER_INTERVAL + PROCESSING_ALLOWANCE, world.now)?;
        }
        Ok(())
    }

    fn check_compaction(&self, process: &Process, now: u64) -> Result<(), String> {
        let mut required_revision = self.progress_before(now, self.compaction_deadline()).revision;
        let max_revision = match self.mode {
            AutoCompaction::Periodic(_) => {
                self.progress_before(now, RETENTION - 2 * self.put_interval).revision
            }
            AutoCompaction::Revision(retained) => {
                required_revision -= retained;
                process.reader.current_revision() - retained
            }
        };
        let compact_revision = process.reader.compact_revision();
        if compact_revision > max_revision.max(1) {
            return Err(format!(
                "has compacted to {compact_revision}, but must keep {max_revision}"
            ));
        }
        let file = process.applier.backend().reader().snapshot();
        let finished_compact_value = file
            .get(Bucket::Meta.name(), mvcc::FINISHED_COMPACT_KEY)
            .expect("the file can be read");
        let finished_revision = finished_compact_value
            .and_then(<[u8]>::first_chunk)
            .map_or(0, |bytes| u64::from_be_bytes(*bytes));
        check_deadline(
            "automatic compaction",
            finished_revision,
            required_revision.max(0).cast_unsigned(),
        )
    }
}

fn check_deadline(task: &str, actual: u64, required: u64) -> Result<(), String> {
    if actual < required {
        return Err(format!("is late with its {task}: it covers {actual}, but {required} is due"));
    }
    Ok(())
}

/// Checks that the short lease has expired, and that most leaders have checkpointed a lower TTL for
/// the long one.
fn check_leases(world: &mut World, transfers: i64) {
    let lease = world.nodes[0]
        .process
        .as_ref()
        .and_then(|process| process.applier.leases().table().get(LONG_LEASE.id));
    if !lease.is_some_and(|lease| (1..=lease.ttl - transfers / 2).contains(&lease.remaining_ttl)) {
        world
            .observer
            .violation(format!("{transfers} leaders have left too few checkpoints of {lease:?}"));
    }
    if !world.observer.revoked.contains_key(&SHORT_LEASE.id) {
        world.observer.violation("a short lease has not expired".to_owned());
    }
    world.count_event(LEASES);
}

fn request(world: &mut World, node: usize, op: OpRef<'_>) {
    let id = world.next_request_id(node);
    world.admit_request(node, id, op, None);
}
