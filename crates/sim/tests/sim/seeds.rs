//! Runs some seeds in every build. A bug that a seed has found gets a test in the crate that was
//! wrong, since a seed's plan changes with the simulator.

use std::process::Command;
use std::thread;

use sim::plan::{Latency, MS, Plan, SECOND};
use sim::rng::Rng;
use sim::run;
use testkit::{PATIENCE, must, process};

/// Leaves out the final idle period, which takes long without optimization.
fn options() -> run::Options {
    run::Options { has_idle_phase: false, is_long: true, ..crate::options_with("none") }
}

/// Runs a seed, which must have no violation.
fn check(seed: u64) -> run::Report {
    let report = run::run(seed, &options());
    assert!(report.violations.is_empty(), "seed {seed}: {:?}", report.violations);
    report
}

/// [`a_seed_gives_the_same_run_in_two_processes`] checks two more seeds.
#[test]
fn some_seeds_have_no_violation() {
    let runs = [1, 2, 4, 7, 8, 10, 13, 14].map(|seed| thread::spawn(move || check(seed).completed));
    let mut operations = 0;
    for run in runs {
        operations += run.join().expect("no violation");
    }
    assert!(operations > 500, "{operations} operations are too few to mean anything");
}

#[test]
fn bursts_are_served_at_the_lowest_and_the_highest_latency() {
    for latency in [
        Latency { round_trip: 20 * MS, sync: 0, accepts_batches: true },
        Latency { round_trip: 1200 * MS, sync: SECOND, accepts_batches: false },
    ] {
        let mut rng = Rng::new(1);
        let plan = Plan { latency: Some(latency), ..Plan::quiet(&mut rng) };
        let report = run::run_plan(1, plan, rng, &options());
        assert!(report.violations.is_empty(), "{latency:?}: {:?}", report.violations);
        assert_eq!(report.counts.get("served with high latency"), 1);
    }
}

#[test]
fn followers_with_little_memory_hold_their_leaders_back_under_faults() {
    let mut pauses = 0;
    for seed in 1..=3 {
        let mut rng = Rng::new(seed);
        let mut plan = Plan {
            fault_phase_duration: 15 * SECOND,
            workload_phase_duration: SECOND,
            latency: None,
            ..Plan::draw(&mut rng)
        };
        plan.settings.log_bytes = Some(200);
        let report = run::run_plan(seed, plan, rng, &options());
        assert!(report.violations.is_empty(), "seed {seed}: {:?}", report.violations);
        pauses += report.counts.get("leader held back");
    }
    assert!(pauses > 0);
}

fn trace_of(seed: u64) -> String {
    let mut sim = Command::new(env!("CARGO_BIN_EXE_sim"));
    sim.args(["--no-rest", "--long", "--features", "none", "--seed", &seed.to_string()]);
    // The process computes for seconds even on an idle machine.
    let text = must(process::run(&mut sim, b"", 10 * PATIENCE)).text();
    let line = text.lines().find(|line| line.contains("trace")).expect("it tells its trace");
    line.to_owned()
}

#[test]
fn a_seed_gives_the_same_run_in_two_processes() {
    let runs = [3, 12].map(|seed| {
        (thread::spawn(move || check(seed).trace), thread::spawn(move || trace_of(seed)))
    });
    let traces = runs.map(|(here, there)| {
        let trace = format!("{:016x}", here.join().expect("no violation"));
        let line = there.join().expect("a trace");
        assert!(line.contains(&trace), "{trace} is not in {line}");
        trace
    });
    assert_ne!(traces[0], traces[1]);
}
