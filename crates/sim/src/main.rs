//! `sim`: runs seeds and reports the results. `cargo xtask sim` builds and calls it.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "reports for people to read")]

mod options;
mod summary;

use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use options::Options;
use sim::plan::Plan;
use sim::rng::Rng;
use sim::run::{self, Report};
use sim::{coverage, shrink};
use summary::Summary;

/// The interval of the progress line.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

fn main() -> ExitCode {
    let options = match options::parse(lexopt::Parser::from_env()) {
        Ok(options) => options,
        Err(reason) => {
            eprintln!("{reason}\n{}", options::USAGE);
            return ExitCode::FAILURE;
        }
    };
    // A panic in a member is a finding, which the report shows.
    std::panic::set_hook(Box::new(|_| {}));
    let is_success = match &options {
        Options { is_quiet_hour: true, .. } => quiet_hour(&options),
        Options { should_shrink: true, .. } => shrink(&options),
        _ => run_all(&options),
    };
    if is_success { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Measures the cost of one idle hour in a three-member cluster. Returns whether the run passed.
fn quiet_hour(options: &Options) -> bool {
    let mut rng = Rng::new(options.first_seed);
    let plan = Plan::quiet(&mut rng);
    let start = Instant::now();
    let cpu = cpu_time();
    let report = run::run_plan(options.first_seed, plan, rng, &options.run);
    let elapsed = cpu_time().zip(cpu).map_or(start.elapsed(), |(end, start)| end - start);
    report.violations.iter().for_each(|violation| println!("{violation}"));
    let hours = report.time as f64 / 3.6e12;
    let seconds = elapsed.as_secs_f64();
    println!("{hours:.2} quiet hours of three members took {seconds:.2} s of one processor");
    report.violations.is_empty()
}

/// The CPU time of this thread, if the OS reports it.
fn cpu_time() -> Option<Duration> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    text.split_whitespace().next()?.parse().ok().map(Duration::from_nanos)
}

/// Prints the smallest run of the seed that still fails; true if there is one.
fn shrink(options: &Options) -> bool {
    let seed = options.first_seed;
    let Some(shrunk) = shrink::shrink(seed, &options.run) else {
        println!("seed {seed} does not fail");
        return false;
    };
    let report = &shrunk.report;
    report.violations.iter().for_each(|violation| println!("seed {seed}: {violation}"));
    let faults = report.faults_injected.len();
    let calls = report.requests_sent.len();
    println!("{faults} faults and {calls} calls are left after {} runs", shrunk.runs);
    println!("{}", repro_command(options, seed, &shrunk.options));
    true
}

/// The command that repeats a run.
fn repro_command(options: &Options, seed: u64, run: &run::Options) -> String {
    let mut line = format!("repeat with: cargo xtask sim --seed {seed}");
    if let Some(faults) = &run.mask.faults {
        line.push_str(&format!(" --faults {faults}"));
    }
    if let Some(calls) = &run.mask.calls {
        line.push_str(&format!(" --calls {calls}"));
    }
    line.push_str(&format!(" --features {}", run.features_of(seed)));
    if run.is_long {
        line.push_str(" --long");
    }
    if run.has_operator_errors {
        line.push_str(" --mistakes");
    }
    if run.has_restores {
        line.push_str(" --restores");
    }
    if !run.has_idle_phase {
        line.push_str(" --no-rest");
    }
    if let Some(name) = &options.known_bug {
        line.push_str(&format!(" --known-bug {name}"));
    }
    line
}

/// Runs the seeds, each on one thread from start to end.
fn run_all(options: &Options) -> bool {
    let started_at = Instant::now();
    let next = AtomicU64::new(0);
    let should_stop = AtomicBool::new(false);
    let (sender, receiver) = mpsc::channel();
    let mut summary = Summary::default();
    thread::scope(|scope| {
        for _ in 0..options.threads {
            let sender = sender.clone();
            let next = &next;
            let should_stop = &should_stop;
            scope.spawn(move || {
                while !should_stop.load(Ordering::Relaxed)
                    && options.time_limit.is_none_or(|limit| started_at.elapsed() < limit)
                    && let number = next.fetch_add(1, Ordering::Relaxed)
                    && number < options.seeds
                    && let report = run::run(options.first_seed + number, &options.run)
                {
                    if options.stops_at_first_failure && !report.violations.is_empty() {
                        should_stop.store(true, Ordering::Relaxed);
                    }
                    if sender.send(report).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        let mut printed_at = started_at;
        for report in receiver {
            print_report(options, &report);
            summary.add(&report);
            if printed_at.elapsed() > PROGRESS_INTERVAL {
                printed_at = Instant::now();
                let passed = summary.passed;
                let failed = summary.failed;
                eprintln!("{passed} passed, {failed} failed, seed {}", report.seed);
            }
        }
    });
    summary.check_frequency_caps();
    summary.check_coverage(&options.run);
    summary.print(started_at.elapsed());
    summary.failed == 0
}

fn print_report(options: &Options, report: &Report) {
    let seed = report.seed;
    report.log_lines.iter().for_each(|line| println!("{line}"));
    for violation in &report.violations {
        println!("seed {seed}: {violation}");
    }
    if !report.violations.is_empty() {
        println!("{}", repro_command(options, seed, &options.run));
    }
    for (limit, _) in report.counts.iter().filter(|(name, _)| coverage::is_healing_limitation(name))
    {
        println!("{limit} (seed {seed}, {})", report.features);
    }
    if options.prints_checksums {
        println!("seed {seed}: trace {:016x} of {} steps", report.trace, report.steps);
    }
}
