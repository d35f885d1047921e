//! `crash`: simulates a power failure at every operation of a disk. `cargo xtask crash` builds and
//! calls it.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "reports for people to read")]

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use lexopt::prelude::{Long, ValueExt as _};
use sim::crash::{self, CrashStats, ImageId, Sampling};

const USAGE: &str = "usage: crash [--images N] [--first-seed F] [--threads T] [--image ID]
  --images N       check at least N images (100000)
  --first-seed F   start at seed F (1)
  --threads T      use T threads (2)
  --image ID       one image, as a failure names it";

/// The maximum number of failures that are printed.
const PRINTED_MAX: usize = 20;

#[derive(Debug)]
struct Options {
    images: u64,
    first_seed: u64,
    threads: usize,
    image: Option<ImageId>,
}

fn main() -> ExitCode {
    let options = match parse(lexopt::Parser::from_env()) {
        Ok(options) => options,
        Err(reason) => {
            eprintln!("{reason}\n{USAGE}");
            return ExitCode::FAILURE;
        }
    };
    let passed = match &options.image {
        Some(id) => replay(id),
        None => {
            // A panic in a member is a finding, which the report shows.
            std::panic::set_hook(Box::new(|_| {}));
            run_all(&options)
        }
    };
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn parse(mut args: lexopt::Parser) -> Result<Options, lexopt::Error> {
    let mut options = Options { images: 100_000, first_seed: 1, threads: 2, image: None };
    while let Some(arg) = args.next()? {
        match arg {
            Long("images") => options.images = args.value()?.parse()?,
            Long("first-seed") => options.first_seed = args.value()?.parse()?,
            Long("threads") => options.threads = args.value()?.parse::<usize>()?.max(1),
            Long("image") => options.image = Some(args.value()?.parse()?),
            _ => return Err(arg.unexpected()),
        }
    }
    Ok(options)
}

fn replay(id: &ImageId) -> bool {
    let outcome = match crash::replay(id) {
        Ok((description, outcome)) => {
            println!("{description}");
            outcome
        }
        Err(reason) => Err(reason),
    };
    match &outcome {
        Ok(()) => println!("1 passed, 0 failed"),
        Err(reason) => println!("{id}: {reason}\n0 passed, 1 failed"),
    }
    outcome.is_ok()
}

/// The results of all threads so far.
#[derive(Debug, Default)]
struct Progress {
    cases: usize,
    images: u64,
    stats: BTreeMap<&'static str, CrashStats>,
    printed_at: Option<Instant>,
}

fn run_all(options: &Options) -> bool {
    let started_at = Instant::now();
    let progress = Mutex::new(Progress::default());
    std::thread::scope(|scope| {
        for _ in 0..options.threads {
            scope.spawn(|| while run_next(&progress, options) {});
        }
    });
    let progress = progress.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
    print(&progress, started_at.elapsed())
}

/// Runs the next case; false if there are enough images already.
fn run_next(progress: &Mutex<Progress>, options: &Options) -> bool {
    let lock = || progress.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    let case = {
        let mut progress = lock();
        if progress.images >= options.images {
            return false;
        }
        progress.cases += 1;
        crash::cases(options.first_seed)
            .nth(progress.cases - 1)
            .expect("the sequence of cases is infinite")
    };
    let stats = case.run(Sampling::default());
    let mut progress = lock();
    progress.images += stats.passed + stats.failed.len() as u64;
    progress.stats.entry(case.workload.name).or_default().add(stats);
    if progress.printed_at.is_none_or(|printed_at| printed_at.elapsed() > Duration::from_secs(5)) {
        progress.printed_at = Some(Instant::now());
        eprintln!("{} images", progress.images);
    }
    true
}

fn print(progress: &Progress, elapsed: Duration) -> bool {
    let mut all = CrashStats::default();
    println!("    images  operations  of recoveries  repeated");
    for (name, stats) in &progress.stats {
        let images = stats.passed + stats.failed.len() as u64;
        let CrashStats { crash_points, recoveries, duplicates, .. } = stats;
        println!("{images:10} {crash_points:11} {recoveries:14} {duplicates:9}  {name}");
        all.add(stats.clone());
    }
    for (id, reason) in all.failed.iter().take(PRINTED_MAX) {
        println!("{id}: {reason}\nrepeat with: cargo xtask crash --image {id}");
    }
    let images = all.passed + all.failed.len() as u64;
    println!("{:10} images of recoveries", all.recoveries);
    println!("{:10.0} images a second", images as f64 / elapsed.as_secs_f64().max(1e-9));
    println!("{} passed, {} failed", all.passed, all.failed.len());
    all.failed.is_empty()
}
