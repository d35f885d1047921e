//! A scenario in which no leader lasts as long as a TTL. A lease without keep-alives must still
//! expire, and one that is renewed at random times must never expire early.

use replica::admission::WINDOW;
use replica::{Event, INFLIGHT_MESSAGES_MAX};

use crate::plan::{MS, Plan, SECOND};
use crate::rng::Rng;
use crate::run::{self, Options, Report};
use crate::world::{Action, World};

/// The event that must occur at least once across many seeds.
pub const EVENT: &str = "lease expired across leader changes";

/// The TTL of the lease without keep-alives.
const TTL: u64 = 20 * SECOND;
const ABANDONED: i64 = 1;
/// The lease that is renewed until the other has expired.
const RENEWED: i64 = 2;
/// The time with a leader after which a lease without keep-alives must be gone.
const DEADLINE: u64 = 3 * TTL;
/// The time for an election, or for a restart.
const STEP_TIMEOUT: u64 = 60 * SECOND;

/// Whether a seed runs the scenario.
pub(crate) fn has_scenario(seed: u64) -> bool {
    seed % 20 == 5
}

/// Runs the scenario of a seed.
#[must_use]
pub fn run(seed: u64, options: &Options) -> Report {
    let mut rng = Rng::new(seed);
    let plan = draw_plan(&mut rng);
    run::run_scenario(seed, plan, rng, options, |world| match check(world) {
        Ok(()) => world.count_event(EVENT),
        Err(message) => world.observer.violation(format!("while leaders change: {message}")),
    })
}

fn draw_plan(rng: &mut Rng) -> Plan {
    let mut plan = Plan::scripted(rng);
    plan.members = *rng.pick(&[3, 5]);
    plan.admission_window = WINDOW;
    let settings = &mut plan.settings;
    settings.election_ticks = 10;
    settings.pre_vote = true;
    settings.inflight_messages = INFLIGHT_MESSAGES_MAX;
    settings.lease_checkpoint = false;
    plan
}

fn check(world: &mut World) -> Result<(), String> {
    world.faults_enabled = false;
    let term_max = *world.rng.pick(&[SECOND, 3 * SECOND, TTL / 2]);
    let crash_rate = *world.rng.pick(&[0, 500_000, 1_000_000]);
    let leader = wait_for_all(world)?;
    for id in [ABANDONED, RENEWED] {
        world.send_grant(leader, id, (TTL / SECOND).cast_signed());
    }
    world.run_until_condition(world.now + STEP_TIMEOUT, "grant", |world| {
        world.clients.leases.len() == 2
    });
    for id in [ABANDONED, RENEWED] {
        let mut led_for = 0;
        while !world.observer.revoked.contains_key(&id) {
            if led_for > DEADLINE {
                return Err(format!("lease {id} has not expired"));
            }
            let duration = world.rng.between(term_max / 2, term_max);
            let before_keep_alive = world.rng.below(duration);
            world.run_until(world.now + before_keep_alive);
            if id == ABANDONED && world.rng.chance(500_000) {
                let serving = world.serving();
                let node = *world.rng.pick(&serving);
                world.send_keep_alive(node, RENEWED);
            }
            world.run_until(world.now + duration - before_keep_alive);
            led_for += duration;
            replace_leader(world, crash_rate)?;
        }
    }
    world.check_leases();
    Ok(())
}

/// Waits until all members serve, and returns their leader.
fn wait_for_all(world: &mut World) -> Result<usize, String> {
    world.await_service(world.now + STEP_TIMEOUT);
    world.leader().ok_or_else(|| "there is no leader".to_owned())
}

/// Transfers the leadership, or crashes the leader and restarts it once it has a later leader.
fn replace_leader(world: &mut World, crash_rate: u64) -> Result<(), String> {
    let leader = wait_for_all(world)?;
    if world.rng.chance(crash_rate) {
        world.crash(leader);
    } else {
        let next = world.nodes[(leader + 1) % world.nodes.len()].id();
        world.send_event(leader, Event::TransferLeader(next));
    }
    let end = world.now + STEP_TIMEOUT;
    while world.leader().is_none_or(|next| next == leader) {
        if world.now > end {
            return Err("there is no new leader".to_owned());
        }
        world.run_until(world.now + 10 * MS);
    }
    world.after(0, Action::Boot(leader));
    Ok(())
}
