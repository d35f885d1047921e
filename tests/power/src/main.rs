//! `cargo xtask power`: tests durability across simulated power failures on ext4, XFS and Btrfs.
//!
//! Each scenario runs once, on disks that record their writes and flushes. A cut rebuilds the disks
//! of one instant, without some of the unflushed writes. The kernel mounts them, and a member must
//! start there with all that was acknowledged until then.

#![expect(clippy::print_stdout, reason = "reports for people to read")]

mod client;
mod cuts;
mod disk;
mod fuse;
mod host;
mod recorder;
mod scenarios;
mod setup;
mod writer;

use std::fs;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use fastrand::Rng;
use harness::Outcome;
use lexopt::prelude::{Long, ValueExt as _};

use cuts::Checker;
use host::FILE_SYSTEMS;
use recorder::Recorder;
use scenarios::{CONTROL, SCENARIOS, Scenario};
use setup::{Binaries, Setup};

type Result<T = (), E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

const USAGE: &str = "usage: cargo xtask power [--ours PATH] [--seed N] [--cuts N] [--only TEXT]
  --seed N     selects the requests and the cuts, but not the timing of the processes (1)
  --cuts N     the number of cuts in each phase of each story (1)
  --only TEXT  only the stories whose names contain this, such as xfs/two-disks/follower";
const PREREQUISITES: &str = "Power cuts need root (in a container, --privileged), util-linux, and a kernel with FUSE, \
    loop devices, ext4, XFS and Btrfs.";

/// A start, a call or a command that takes longer than this hangs.
const TIMEOUT: Duration = Duration::from_secs(120);

struct Options {
    quorate: Option<PathBuf>,
    seed: u64,
    cuts: NonZeroUsize,
    only: String,
}

fn main() -> ExitCode {
    harness::main(USAGE, parse, |options| run(&options).map_err(|error| error.to_string()))
}

fn parse(mut args: lexopt::Parser) -> Result<Options, lexopt::Error> {
    let mut options =
        Options { quorate: None, seed: 1, cuts: NonZeroUsize::MIN, only: String::new() };
    while let Some(arg) = args.next()? {
        match arg {
            Long("ours") => options.quorate = Some(args.value()?.into()),
            Long("seed") => options.seed = args.value()?.parse()?,
            Long("cuts") => {
                options.cuts =
                    NonZeroUsize::new(args.value()?.parse()?).ok_or("--cuts must be at least 1")?
            }
            Long("only") => options.only = args.value()?.string()?,
            _ => return Err(arg.unexpected()),
        }
    }
    Ok(options)
}

fn run(options: &Options) -> Result<bool> {
    if !rustix::process::geteuid().is_root() {
        return Err(PREREQUISITES.into());
    }
    let etcd = harness::our_binary(options.quorate.clone())?;
    let etcdutl = harness::our_tool("etcdutl", &etcd, options.quorate.is_some())?;
    let binaries = Binaries { etcd, etcdutl };
    let work = harness::target_dir().join("power");
    let _lock = harness::lock(&work)?;
    let Options { seed, cuts, .. } = options;
    let quorate = options.quorate.as_ref().map(|path| format!(" --ours '{}'", path.display()));
    let command =
        format!("cargo xtask power{} --seed {seed} --cuts {cuts}", quorate.unwrap_or_default());
    println!("power: the seed is {seed}");

    let started_at = Instant::now();
    let mut outcome = Outcome::default();
    let mut seeds = Rng::with_seed(options.seed);
    for file_system in FILE_SYSTEMS {
        for has_wal_disk in [false, true] {
            let layout = if has_wal_disk { "two-disks" } else { "one-disk" };
            for scenario in &SCENARIOS {
                let name = format!("{}/{layout}/{}", file_system.name, scenario.name);
                // A scenario gets the same seed with and without `--only`.
                let rng = seeds.fork();
                if !name.contains(&options.only) {
                    continue;
                }
                println!("{name}");
                let dir = work.join(&name);
                let _ = fs::remove_dir_all(&dir);
                let setup = Setup { binaries: &binaries, file_system, has_wal_disk, dir };
                if run_scenario(scenario, &setup, options.cuts, rng, &mut outcome)? {
                    fs::remove_dir_all(&setup.dir)?;
                } else {
                    println!(
                        "see {}, and repeat with `{command} --only {name}`",
                        setup.dir.display()
                    );
                }
            }
        }
    }
    if outcome.passed + outcome.failed == 0 {
        return Err(format!("no story matches {}\n{USAGE}", options.only).into());
    }
    Ok(outcome.finish("power", started_at))
}

/// Runs a scenario and checks its cuts. Returns whether all have passed, or an error if this
/// machine cannot run it.
fn run_scenario(
    scenario: &Scenario,
    setup: &Setup<'_>,
    cuts: NonZeroUsize,
    mut rng: Rng,
    outcome: &mut Outcome,
) -> Result<bool> {
    let failed_before = outcome.failed;
    let mut report =
        |name: &str, result: Result| outcome.case(name, result.map_err(|e| e.to_string()));
    let mut recorder =
        Recorder::new(setup, &mut rng).map_err(|e| format!("{e}\n{PREREQUISITES}"))?;
    let run_result = (scenario.run)(&mut recorder);
    let recording = recorder.finish()?;
    let checker = Checker { setup, recording: &recording };
    if run_result.is_err() {
        report(scenario.name, run_result);
    } else if scenario.name == CONTROL {
        report(scenario.name, checker.check_control(&mut rng));
    } else {
        for phase in &recording.phases {
            for number in 1..=cuts.get() {
                let name = format!("{}-{number}", phase.name);
                report(&name, checker.check_cut(phase, &name, &mut rng.fork()));
            }
        }
    }
    Ok(outcome.failed == failed_before)
}
