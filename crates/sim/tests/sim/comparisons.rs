//! With default settings, a member whose data differs stops serving and leading.

use replica::comparison::Standing;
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

fn quiet_world() -> World {
    let mut rng = Rng::new(1);
    let mut world = World::new(Plan::quiet(&mut rng), rng, Trace::default());
    run_for(&mut world, 4);
    assert_eq!(standings(&world), [Standing::Sound; 3]);
    world
}

#[test]
fn an_outvoted_member_gives_up_leadership_and_stays_stopped_across_a_restart() {
    let mut world = quiet_world();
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
    let mut world = quiet_world();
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
