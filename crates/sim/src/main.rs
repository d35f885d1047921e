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
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let options = match options::parse(&arguments) {
        Ok(options) => options,
        Err(why) => {
            eprintln!("{why}\n{}", options::USAGE);
            return ExitCode::FAILURE;
        }
    };
    // A panic in a member is a finding, which the report shows.
    std::panic::set_hook(Box::new(|_| {}));
    let is_good = match &options {
        Options { is_quiet: true, .. } => quiet_hour(&options),
        Options { shrinks: true, .. } => shrink(&options),
        _ => run_all(&options),
    };
    if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Measures the cost of one idle hour in a three-member cluster. Returns whether the run passed.
fn quiet_hour(options: &Options) -> bool {
    let mut rng = Rng::new(options.first);
    let plan = Plan::quiet(&mut rng);
    let begin = Instant::now();
    let cpu = cpu_time();
    let report = run::run_plan(options.first, plan, rng, &options.run);
    let took = cpu_time().zip(cpu).map_or(begin.elapsed(), |(end, begin)| end - begin);
    report.violations.iter().for_each(|violation| println!("{violation}"));
    let hours = report.time as f64 / 3.6e12;
    let seconds = took.as_secs_f64();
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
    let seed = options.first;
    let Some(shrunk) = shrink::shrink(seed, &options.run) else {
        println!("seed {seed} does not fail");
        return false;
    };
    let report = &shrunk.report;
    report.violations.iter().for_each(|violation| println!("seed {seed}: {violation}"));
    let faults = report.faults_injected.len();
    let calls = report.requests_sent.len();
    println!("{faults} faults and {calls} calls are left after {} runs", shrunk.runs);
    println!("{}", repeat(options, seed, &shrunk.options));
    true
}

/// The command that repeats a run.
fn repeat(options: &Options, seed: u64, run: &run::Options) -> String {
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
    if run.has_mistakes {
        line.push_str(" --mistakes");
    }
    if !run.has_rest {
        line.push_str(" --no-rest");
    }
    if let Some(name) = &options.known_bug {
        line.push_str(&format!(" --known-bug {name}"));
    }
    line
}

/// Runs the seeds, each on one thread from start to end.
fn run_all(options: &Options) -> bool {
    let begin = Instant::now();
    let next = AtomicU64::new(0);
    let is_over = AtomicBool::new(false);
    let (send, receive) = mpsc::channel();
    let mut summary = Summary::default();
    thread::scope(|scope| {
        for _ in 0..options.threads {
            let send = send.clone();
            let next = &next;
            let is_over = &is_over;
            scope.spawn(move || {
                while !is_over.load(Ordering::Relaxed)
                    && options.limit.is_none_or(|limit| begin.elapsed() < limit)
                    && let number = next.fetch_add(1, Ordering::Relaxed)
                    && number < options.seeds
                    && let report = run::run(options.first + number, &options.run)
                {
                    if options.stops && !report.violations.is_empty() {
                        is_over.store(true, Ordering::Relaxed);
                    }
                    if send.send(report).is_err() {
                        return;
                    }
                }
            });
        }
        drop(send);
        let mut told = begin;
        for report in receive {
            print_report(options, &report);
            summary.add(&report);
            if told.elapsed() > PROGRESS_INTERVAL {
                told = Instant::now();
                let passed = summary.passed;
                let failed = summary.failed;
                eprintln!("{passed} passed, {failed} failed, seed {}", report.seed);
            }
        }
    });
    summary.expect_ceilings();
    summary.expect_all_kinds(&options.run);
    summary.print(begin.elapsed());
    summary.failed == 0
}

fn print_report(options: &Options, report: &Report) {
    let seed = report.seed;
    report.log_lines.iter().for_each(|line| println!("{line}"));
    for violation in &report.violations {
        println!("seed {seed}: {violation}");
    }
    if !report.violations.is_empty() {
        println!("{}", repeat(options, seed, &options.run));
    }
    for limit in report.counts.keys().filter(|name| coverage::is_healing_limit(name)) {
        println!("{limit} (seed {seed}, {})", report.features);
    }
    if options.traces {
        println!("seed {seed}: trace {:016x} of {} steps", report.trace, report.steps);
    }
}
