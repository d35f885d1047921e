//! `cargo xtask cost`: counts the instructions and allocations that a request needs in each stage
//! of a member, and compares them with `limits.txt`. Unlike times, the counts do not depend on the
//! machine or its load.
//!
//! The program runs itself under callgrind, once for each load and stage, as a member with all
//! stages on one thread. What passes between threads and members is counted on three real members,
//! in `replicated`.

#![expect(clippy::print_stdout, reason = "reports for people to read")]

mod callgrind;
mod limits;
mod load;
mod member;
mod replicated;
mod stage;

use std::fs;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use harness::{Outcome, process};
use lexopt::prelude::{Long, ValueExt as _};

use crate::limits::{Cost, Count, Limits};
use crate::load::{LOADS, REQUESTS};

const USAGE: &str = "usage: cargo xtask cost [--record | --replicated SERVER]";

enum Task {
    Check,
    /// Write the present counts to `limits.txt`.
    Record,
    /// Only print the counts of the replicated loads for this server, which may be etcd or an
    /// earlier release.
    Replicated(PathBuf),
    /// Serve the load of this name. Callgrind runs the program in this way.
    Serve(String),
}

fn main() -> ExitCode {
    harness::main(USAGE, parse, run)
}

fn parse(mut args: lexopt::Parser) -> Result<Task, lexopt::Error> {
    let mut task = Task::Check;
    while let Some(arg) = args.next()? {
        task = match arg {
            Long("record") => Task::Record,
            Long("replicated") => Task::Replicated(args.value()?.into()),
            Long("serve") => Task::Serve(args.value()?.string()?),
            _ => return Err(arg.unexpected()),
        };
    }
    Ok(task)
}

fn run(task: Task) -> Result<bool, String> {
    let path = harness::root().join("tests/cost/limits.txt");
    let failed = |error| format!("{}: {error}", path.display());
    match task {
        Task::Serve(name) => {
            // Under valgrind, the first request can be slow enough to be logged. Loading the time
            // zones for that line must not count as its cost.
            drop(jiff::tz::TimeZone::system());
            LOADS.iter().find(|load| load.name == name).ok_or("unknown load")?.run()?;
            Ok(true)
        }
        Task::Replicated(binary) => count_replicated(Some(binary)).map(|_| true),
        Task::Record => {
            fs::write(&path, measure()?.to_string()).map_err(failed)?;
            println!("written to {}", path.display());
            Ok(true)
        }
        Task::Check => {
            let started_at = Instant::now();
            let mut outcome = Outcome::default();
            let limits: Limits = fs::read_to_string(&path).map_err(failed)?.parse()?;
            let measured = measure()?;
            limits.check(&measured, &mut outcome);
            outcome.case("1,000 quotas add at most 7 % to a put", check_quota_overhead(&measured));
            Ok(outcome.finish("cost", started_at))
        }
    }
}

fn check_quota_overhead(measured: &Limits) -> Result<(), String> {
    let total = |load: &str| -> f64 {
        let stages = measured.costs.iter().filter(|cost| cost.name.starts_with(load));
        stages.map(|cost| cost.instructions).sum()
    };
    let ratio = total("put-100-quotas/") / total("put-100/");
    if ratio <= 1.07 { Ok(()) } else { Err(format!("it takes {ratio:.3} times the instructions")) }
}

/// Counts all loads, and prints each result.
fn measure() -> Result<Limits, String> {
    let mut counts = Limits { compiler: compiler()?, costs: Vec::new(), counts: Vec::new() };
    for load in &LOADS {
        for stage in load.stages {
            let total = callgrind::count(&["--serve", load.name], stage.function())?;
            let cost = Cost {
                name: format!("{}/{}", load.name, stage.name()),
                instructions: total.instructions as f64 / REQUESTS as f64,
                allocations: total.allocations as f64 / REQUESTS as f64,
            };
            println!("{cost}");
            counts.costs.push(cost);
        }
    }
    counts.counts = count_replicated(None)?;
    Ok(counts)
}

/// Counts the replicated loads with the given server or a release build, and prints each result.
fn count_replicated(binary: Option<PathBuf>) -> Result<Vec<Count>, String> {
    let counts =
        replicated::measure(&harness::our_binary(binary)?).map_err(|err| err.to_string())?;
    counts.iter().for_each(|count| println!("{count}"));
    Ok(counts)
}

/// The release of the compiler and the architecture, on which the number of instructions depends.
fn compiler() -> Result<String, String> {
    let output = process::run(Command::new("rustc").arg("-V"), b"", Duration::from_secs(60))?;
    let version = output.success("rustc -V")?;
    let release = version.split_whitespace().nth(1).unwrap_or_default();
    Ok(format!("{release} {}", std::env::consts::ARCH))
}
