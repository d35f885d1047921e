//! With default settings, a member whose data differs stops serving and leading.

use std::io::ErrorKind;

use audit::Standing;
use platform::Fault;
use replica::{Event, Proposal};
use sim::plan::{Plan, SECOND};
use sim::rng::Rng;
use sim::trace::Trace;
use sim::world::{Action, World};

fn run_for(world: &mut World, seconds: u64) {
    world.run_until(world.now + seconds * SECOND);
    assert_eq!(world.observer.violations, Vec::<String>::new());
}

fn standings(world: &World) -> Vec<Standing> {
    world.nodes.iter().map(|host| host.standing()).collect()
}

fn quiet_world(snapshot_count: u64) -> World {
    let mut rng = Rng::new(1);
    let mut plan = Plan::quiet(&mut rng);
    plan.settings.snapshot_count = snapshot_count;
    plan.settings.catchup_entries = 1;
    let mut world = World::new(plan, rng, Trace::default());
    world.faults_enabled = false;
    run_for(&mut world, 4);
    assert_eq!(standings(&world), [Standing::Sound; 3]);
    world
}

#[test]
fn an_outvoted_member_gives_up_leadership_and_stays_stopped_across_a_restart() {
    let mut world = quiet_world(1000);
    world.corrupt_silently(0);
    world.kill(1);
    world.kill(2);
    world.after(0, Action::Boot(0));
    run_for(&mut world, 1);
    for node in [1, 2] {
        world.after(0, Action::Boot(node));
    }
    run_for(&mut world, 10);
    assert_eq!(standings(&world), [Standing::Outvoted, Standing::Sound, Standing::Sound]);
    assert_eq!(world.serving(), [1, 2]);
    assert!(world.leader().is_some_and(|leader| leader != 0));

    // It has no majority to compare with now, and the quorum needs its vote.
    world.kill(0);
    world.kill(1);
    world.after(0, Action::Boot(0));
    run_for(&mut world, 20);
    assert_eq!(world.serving(), [2]);
    assert_eq!(world.leader(), Some(2));
    assert_eq!(world.nodes[2].standing(), Standing::Sound);
}

#[test]
fn a_member_whose_own_files_contradict_it_loses_a_tie() {
    let mut world = quiet_world(1000);
    world.kill(2);
    world.corrupt_silently(0);
    world.after(0, Action::Boot(0));
    run_for(&mut world, 10);
    assert_eq!(world.nodes[0].standing(), Standing::Outvoted);
    assert_eq!(world.serving(), [1]);

    world.after(0, Action::Boot(2));
    run_for(&mut world, 10);
    assert_eq!(world.serving(), [1, 2]);
}

/// Member 0 sends its wrong data to member 2, which is killed at this operation of its disk. Member
/// 1 has the right data, and returns afterwards. Returns whether that came before it had the copy.
fn kill_the_receiver_of_wrong_data(operation: u64) -> bool {
    let mut world = quiet_world(10);
    world.kill(2);
    run_for(&mut world, 4);
    let leader = world.leader().expect("a leader");
    for id in 0..30 {
        let process = world.nodes[leader].process.as_mut().expect("a process");
        process.send(Event::Propose(vec![Proposal::new(id, Default::default())]));
        world.schedule(leader);
        world.run_until(world.now + SECOND / 30);
    }
    let applied = |world: &World, member: usize| {
        world.nodes[member].process.as_ref().map_or(0, |process| process.applier.applied_index())
    };
    let missed = applied(&world, 0);
    // Only member 2 is to need a snapshot.
    world.plan.settings.snapshot_count = 1000;
    world.plan.settings.log_bytes = None;
    world.kill(1);
    world.corrupt_silently(0);
    world.nodes[2].healing.has_lost_data = true;
    world.after(0, Action::Boot(0));
    world.after(0, Action::Boot(2));
    world.run_until(world.now + 1);
    let receiver = &mut world.nodes[2];
    receiver.disk.set_fault(Some(Fault { after: operation, error: ErrorKind::Other }));
    receiver.is_killed_on_disk_error = true;
    let has_copy = |world: &World| applied(world, 2) >= missed;
    let deadline = world.now + 12 * SECOND;
    while !has_copy(&world) && world.nodes[2].disk.failures() == 0 && world.now < deadline {
        world.run_until(world.now + SECOND / 100);
    }
    let was_killed = world.nodes[2].disk.failures() > 0;
    world.repair_disk(2);
    run_for(&mut world, 3);
    world.after(0, Action::Boot(1));
    // The simulator reports a member that is outvoted although its data is right.
    run_for(&mut world, 6);
    assert!(has_copy(&world), "operation {operation}");
    assert!(world.nodes[0].standing().is_stopped(), "operation {operation}");
    assert_ne!(world.nodes[1].standing(), Standing::Outvoted, "operation {operation}");
    was_killed
}

#[test]
fn a_copy_of_wrong_data_never_outvotes_the_right_member() {
    let steps = (0..200).take_while(|operation| kill_the_receiver_of_wrong_data(*operation));
    assert!((10..200).contains(&steps.count()));
}
