//! A scenario in which a member catches up by a slow snapshot, while writes never pause.
//!
//! It runs in a separate simulation, because faults may cause any number of snapshots.

use api::etcdserverpb as pb;
use api::internal::OpRef;
use prost::Message as _;
use replica::INFLIGHT_MESSAGES_MAX;
use replica::admission::WINDOW;

use crate::plan::{MS, Plan, SECOND};
use crate::rng::Rng;
use crate::run::{self, Options, Report};
use crate::world::{Action, World};

const KEPT: &str = "WAL kept for a receiver";
const GIVEN_UP: &str = "receiver given up for lack of space";
/// The events that must occur at least once across many seeds.
pub const EVENTS: [&str; 2] = [KEPT, GIVEN_UP];

const SEGMENT_BYTES: u64 = 32 << 10;
/// The writes fill two segments between two purges.
const VALUE_BYTES: usize = 2000;
const PUT_INTERVAL: u64 = 100 * MS;
/// How long the receiver is down after its transfer, which is like a slow installation. The writes
/// fill more than the small disk meanwhile.
const OUTAGE: u64 = 40 * SECOND;
/// The time for each step, including its transfers.
const STEP_TIMEOUT: u64 = 120 * SECOND;

/// The size of the leader's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// The receiver must catch up with one snapshot.
    LargeDisk,
    /// The leader must give the receiver up before the disk is full. The receiver must catch up
    /// with the next snapshot.
    SmallDisk,
}

impl Scenario {
    /// The scenario that a seed runs, if any.
    pub(crate) fn of_seed(seed: u64) -> Option<Self> {
        match seed % 100 {
            12 => Some(Self::LargeDisk),
            62 => Some(Self::SmallDisk),
            _ => None,
        }
    }

    /// Runs the scenario with a seed.
    #[must_use]
    pub fn run(self, seed: u64, options: &Options) -> Report {
        let mut rng = Rng::new(seed);
        let plan = draw_plan(&mut rng);
        run::run_scenario(seed, plan, rng, options, |world| match self.check(world) {
            Ok(event) => world.count_event(event),
            Err(message) => world.observer.violation(format!("{self:?}: {message}")),
        })
    }

    fn check(self, world: &mut World) -> Result<&'static str, String> {
        world.faults_enabled = false;
        let nodes = world.nodes.len();
        world.await_service(60 * SECOND);
        let leader = world.leader().ok_or("there is no leader")?;
        let receiver = (leader + 1) % nodes;
        world.kill(receiver);
        write_for(world, leader, 10 * SECOND)?;

        let (free_segments, expected_snapshots, event) = match self {
            Self::LargeDisk => (1000, 1, KEPT),
            Self::SmallDisk => (20, 2, GIVEN_UP),
        };
        let disk = world.nodes[leader].disk.clone();
        let capacity = Some(disk.used() + free_segments * SEGMENT_BYTES);
        disk.set_capacity(capacity);
        disk.show_capacity(capacity);
        let before = world.observer.snapshot_installs;
        world.after(0, Action::Boot(receiver));
        write_until(world, leader, "transfer", |world| world.observer.snapshot_installs > before)?;
        world.kill(receiver);
        write_for(world, leader, OUTAGE)?;
        world.after(0, Action::Boot(receiver));
        write_until(world, leader, "catch-up", |world| {
            let process = world.nodes[receiver].process.as_deref();
            let applied = process.map_or(0, |process| process.applier.applied_index());
            applied + 3 >= world.observer.applied_index()
        })?;
        write_until(world, leader, "purge", |world| {
            let process = world.nodes[leader].process.as_deref();
            process.is_some_and(|process| process.surplus_files_since().is_none())
        })?;

        let snapshots = world.observer.snapshot_installs - before;
        if snapshots != expected_snapshots {
            return Err(format!("the receiver has installed {snapshots} snapshots"));
        }
        if disk.failures() > 0 {
            return Err("the leader's disk was full".to_owned());
        }
        Ok(event)
    }
}

fn draw_plan(rng: &mut Rng) -> Plan {
    let mut plan = Plan::scripted(rng);
    plan.admission_window = WINDOW;
    // A transfer takes several seconds.
    plan.net.snapshot_nanos_per_byte = rng.between(150_000, 250_000);
    // So the receiver is stopped before it has fetched the entries after its snapshot.
    plan.net.min_delay = PUT_INTERVAL;
    plan.net.max_delay = PUT_INTERVAL + MS;
    let settings = &mut plan.settings;
    settings.election_ticks = 10;
    settings.pre_vote = true;
    settings.inflight_messages = INFLIGHT_MESSAGES_MAX;
    settings.snapshot_count = 10;
    settings.catchup_entries = 10;
    settings.segment_bytes = SEGMENT_BYTES;
    settings.keep_files = 3;
    settings.cache_bytes = 5 * VALUE_BYTES;
    plan
}

fn write_for(world: &mut World, leader: usize, duration: u64) -> Result<(), String> {
    let end = world.now + duration;
    write_until(world, leader, "outage", |world| world.now >= end)
}

/// Writes to the WAL until a step has ended. The puts name an unknown lease, so the database and
/// the time for its transfer do not grow.
fn write_until(
    world: &mut World,
    leader: usize,
    step: &str,
    has_ended: impl Fn(&World) -> bool,
) -> Result<(), String> {
    let value = vec![1; VALUE_BYTES].into();
    let put = pb::PutRequest { key: "k".into(), value, lease: 404, ..Default::default() };
    let deadline = world.now + STEP_TIMEOUT;
    while !has_ended(world) {
        if world.now >= deadline || world.leader() != Some(leader) {
            return Err(format!("the {step} has not ended in time under the same leader"));
        }
        let id = world.next_request_id(leader);
        world.admit_request(leader, id, OpRef::Put(&put.encode_to_vec()), None);
        world.run_until(world.now + PUT_INTERVAL);
    }
    Ok(())
}
