//! `cargo xtask robustness`: runs etcd's robustness suite (`go.etcd.io/etcd/tests/v3/robustness`)
//! against our server, built with the feature `failpoints`.
//! `conformance/suite/robustness.sh` makes the only change to it.
//!
//! Each scenario starts a cluster and clients, and triggers a failpoint, which the suite draws from
//! those that the server lists. Then it checks everything that the clients have seen against the
//! members' WALs. A scenario counts only if its failpoint was triggered and the cluster was healthy
//! afterwards. If the server did not answer at gofail's port, the suite would skip the scenario
//! silently, which is a failure here.
//!
//! Since the suite draws its failpoints, each one that it may draw is triggered once before the
//! rounds, see [`points`].

#![expect(clippy::print_stdout, reason = "reports for people to read")]

mod points;
mod report;

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use harness::Outcome;
use harness::process;
use harness::tools::{self, Alone};
use lexopt::prelude::{Long, ValueExt as _};

use report::Scenario;

const USAGE: &str =
    "usage: cargo xtask robustness [--ours PATH] [--rounds N] [--scenario RE] [--last-release]";

/// The timeout of a round, which normally takes two minutes.
const ROUND_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// The number of scenarios in a round: four loads on clusters of one and of three members, and the
/// regressions.
const SCENARIOS: usize = 8 + 10;

/// The number of attempts for an inconclusive scenario.
const ATTEMPTS: usize = 3;

struct Options {
    quorate: Option<PathBuf>,
    rounds: usize,
    /// The scenarios to run, as the part of Go's `-test.run` after the test's name.
    scenario: Option<String>,
    /// Whether the suite gets etcd 3.6, for clusters of two releases and for downgrades.
    last_release: bool,
}

/// What all rounds share.
struct Runner {
    /// The Go module with the copy of the suite.
    module: PathBuf,
    /// The compiled suite.
    tests: PathBuf,
    work: PathBuf,
    /// The suite has its own network namespace if possible, because its ports are fixed.
    alone: Alone,
}

fn main() -> ExitCode {
    harness::main(USAGE, parse, run)
}

/// Builds the suite and the server, runs the rounds, and prints the report.
///
/// # Errors
/// If they can't be built.
fn run(options: Options) -> Result<bool, String> {
    let mut outcome = Outcome::default();
    let tools = tools::prepare(&mut outcome.skipped)?;
    let module = tools.adapted_module("robustness")?;
    let tests = tools.adapted_tests(&module, "robustness")?;
    let quorate = match options.quorate {
        Some(quorate) => harness::our_binary(Some(quorate))?,
        None => harness::server_with("failpoints", &["--release"], "release")?,
    };
    let work = tools.work.join("robustness");
    let _ = fs::remove_dir_all(&work);
    let runner = Runner { alone: tools.alone()?, module, tests, work };
    runner.create_bin_dir(&quorate, [tools.bin("etcdctl"), tools.bin("etcdutl")])?;
    if options.last_release {
        let link = runner.bin().join("etcd-last-release");
        symlink(tools.last_release_with_gofail()?, &link)
            .map_err(|e| format!("{}: {e}", link.display()))?;
    }
    let started_at = Instant::now();
    if options.scenario.is_none() {
        points::run(&quorate, &runner.work, &mut outcome)?;
        println!("points: {} passed, {} failed", outcome.passed, outcome.failed);
    }
    for round in 1..=options.rounds {
        let mut scenarios = runner.round(&round.to_string(), options.scenario.as_deref())?;
        for scenario in &mut scenarios {
            runner.retry_if_inconclusive(round, scenario)?;
            println!("round {round}: {scenario}");
            outcome.case(&scenario.name, scenario.check());
        }
        if options.scenario.is_none() && scenarios.len() != SCENARIOS {
            let reason = format!("{} scenarios instead of {SCENARIOS}", scenarios.len());
            outcome.case(&format!("round {round}"), Err(reason));
        } else if scenarios.is_empty() {
            outcome.case(&format!("round {round}"), Err("no such scenario".to_owned()));
        }
    }
    Ok(outcome.finish("robustness", started_at))
}

fn parse(mut args: lexopt::Parser) -> Result<Options, lexopt::Error> {
    let mut options = Options { quorate: None, rounds: 1, scenario: None, last_release: false };
    while let Some(arg) = args.next()? {
        match arg {
            Long("ours") => options.quorate = Some(args.value()?.into()),
            Long("last-release") => options.last_release = true,
            Long("rounds") => options.rounds = args.value()?.parse()?,
            Long("scenario") => options.scenario = Some(args.value()?.string()?),
            _ => return Err(arg.unexpected()),
        }
    }
    Ok(options)
}

impl Runner {
    fn bin(&self) -> PathBuf {
        self.work.join("bin")
    }

    /// Makes the directory in which the suite looks for servers and tools.
    fn create_bin_dir(&self, quorate: &Path, tools: [PathBuf; 2]) -> Result<(), String> {
        let error = |e: std::io::Error| format!("{}: {e}", self.work.display());
        fs::create_dir_all(self.bin()).map_err(error)?;
        symlink(quorate, self.bin().join("etcd")).map_err(error)?;
        for tool in tools {
            let name = tool.file_name().ok_or("a tool without a name")?;
            symlink(&tool, self.bin().join(name)).map_err(error)?;
        }
        // The suite looks for certificates in `../fixtures`.
        symlink(self.module.join("etcd-tests/fixtures"), self.work.join("fixtures")).map_err(error)
    }

    fn retry_if_inconclusive(&self, round: usize, scenario: &mut Scenario) -> Result<(), String> {
        for attempt in 2..=ATTEMPTS {
            if !scenario.is_inconclusive() {
                break;
            }
            println!("round {round}: {scenario}");
            let logs = self.work.display();
            println!("!! repeated: {} has no verdict; its outputs are in {logs}", scenario.name);
            let levels: Vec<String> =
                scenario.name.split('/').map(|level| format!("^{level}$")).collect();
            let name = format!("{round}-{}-{attempt}", scenario.name.replace('/', "-"));
            if let Some(retried) = self.round(&name, Some(&levels.join("/")))?.pop() {
                *scenario = retried;
            }
        }
        Ok(())
    }

    /// Runs each scenario once. After a failure, the log and the suite's results stay in the work
    /// directory.
    fn round(&self, round: &str, scenario: Option<&str>) -> Result<Vec<Scenario>, String> {
        let dir = self.work.join(format!("round-{round}"));
        let temporary = dir.join("tmp");
        let results = dir.join("results");
        for dir in [&temporary, &results] {
            fs::create_dir_all(dir).map_err(|e| format!("{}: {e}", dir.display()))?;
        }
        let pattern = match scenario {
            Some(scenario) => format!("^TestRobustness/{scenario}"),
            None => "^TestRobustness".to_owned(),
        };
        let mut command = self.alone.command();
        command.arg(&self.tests).arg("-bin-dir").arg(self.bin());
        command.args(["-test.v", "-test.run", &pattern]);
        command.arg(format!("-test.timeout={}s", ROUND_TIMEOUT.as_secs()));
        command.current_dir(&dir).env("TMPDIR", &temporary).env("RESULTS_DIR", &results);
        let output = process::run(&mut command, b"", ROUND_TIMEOUT + Duration::from_secs(30))?;
        let text = [output.stdout, output.stderr].concat();
        let log = dir.with_extension("log");
        fs::write(&log, &text).map_err(|e| format!("{}: {e}", log.display()))?;
        let scenarios = report::read(&String::from_utf8_lossy(&text));
        let _ = fs::remove_dir_all(&temporary);
        if scenarios.iter().all(|scenario| scenario.check().is_ok()) && output.code == 0 {
            let _ = fs::remove_dir_all(&dir);
        } else {
            println!("round {round}: see {} and {}", log.display(), results.display());
        }
        if output.code != 0 && scenarios.iter().all(|scenario| scenario.check().is_ok()) {
            return Err(format!("the suite ended with {}, see {}", output.code, log.display()));
        }
        Ok(scenarios)
    }
}
