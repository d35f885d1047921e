//! `cargo xtask manual`: runs the commands of the manual, taken from its pages.
//!
//! A [`reader::Reader`] follows the pages on a workstation and three [`machines`]. The steps of
//! the [`scenario`] cause each runbook's problem before, and check the cluster afterwards, while
//! Prometheus watches with the manual's rules. [`harness::page`] says how a page marks its blocks.
//! A shell block that is neither run nor marked fails the run.
//!
//! This needs root, for the namespaces, and the programs in [`REQUIRED_BINARIES`].

#![expect(clippy::print_stdout, reason = "reports for people to read")]

mod machines;
mod prometheus;
mod reader;
mod scenario;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use harness::prometheus::Programs;
use harness::{Outcome, our_binary, our_tool};
use lexopt::prelude::{Long, ValueExt as _};

use machines::Machines;
use reader::Reader;

type Result<T = ()> = std::result::Result<T, String>;

const USAGE: &str = "usage: cargo xtask manual [--ours PATH] [--upgrade] [--step TEXT]...

--upgrade sets up the cluster for production with the last release, which it builds first.
--step runs only the steps whose names have one of these texts. Name those that they need, too.";
/// The pages in `docs` whose shell blocks must all be run, or marked. Each group is one case.
const PAGES: [&[&str]; 9] = [
    &["operate/backup.md"],
    &["start/cluster.md"],
    &["operate/production.md"],
    &[
        "incidents/connect.md",
        "incidents/corruption.md",
        "incidents/nospace.md",
        "incidents/quorum.md",
        "incidents/restore.md",
        "incidents/slow.md",
    ],
    &["operate/members.md", "operate/security.md", "operate/space.md"],
    &["operate/monitoring.md"],
    &["start/api.md"],
    &["migrate/platforms.md"],
    &["migrate/rolling.md", "migrate/rollback.md"],
];
/// What the machines need of this one, besides the base system of Debian.
const REQUIRED_BINARIES: [&str; 5] =
    ["/usr/sbin/adduser", "/usr/bin/curl", "/sbin/ip", "/usr/bin/jq", "/usr/bin/openssl"];

fn main() -> ExitCode {
    harness::main(USAGE, parse, run)
}

#[derive(Debug, Default)]
struct Options {
    /// The path of the server.
    quorate: Option<PathBuf>,
    /// A step runs if its name contains one of these texts. If the list is empty, all steps run.
    steps: Vec<String>,
    upgrade: bool,
}

fn parse(mut args: lexopt::Parser) -> std::result::Result<Options, lexopt::Error> {
    let mut options = Options::default();
    while let Some(arg) = args.next()? {
        match arg {
            Long("ours") => options.quorate = Some(args.value()?.into()),
            Long("upgrade") => options.upgrade = true,
            Long("step") => options.steps.push(args.value()?.string()?),
            _ => return Err(arg.unexpected()),
        }
    }
    Ok(options)
}

fn run(Options { quorate, steps, upgrade }: Options) -> Result<bool> {
    let has_explicit_binary = quorate.is_some();
    let etcd = our_binary(quorate)?;
    let etcdctl = our_tool("etcdctl", &etcd, has_explicit_binary)?;
    let etcdutl = our_tool("etcdutl", &etcd, has_explicit_binary)?;
    let released = if upgrade { last_release()? } else { Vec::new() };
    let mut outcome = Outcome::default();
    match prepare() {
        Err(reason) => outcome.skipped.push(format!("the manual: {reason}")),
        Ok(_) if !machines::is_isolated() => {
            // The namespaces have no network, so Go must have the modules before.
            if is_chosen(&steps, scenario::ETCD_35) {
                etcd_35()?;
            }
            let mut args = vec![Path::new("--ours"), &etcd];
            args.extend(upgrade.then_some(Path::new("--upgrade")));
            args.extend(steps.iter().flat_map(|text| ["--step", text].map(Path::new)));
            return machines::run_isolated(&args);
        }
        Ok(Programs { prometheus, promtool }) => {
            outcome.case("each alert fires in promtool", prometheus::test_rules(&promtool));
            let machines = Machines::create(&[etcd, etcdctl, etcdutl, prometheus], released)?;
            follow_pages(&machines, &steps, &mut outcome)?;
        }
    }
    outcome.print_skipped();
    println!("manual: {} passed, {} failed", outcome.passed, outcome.failed);
    Ok(outcome.success())
}

/// Finds or downloads Prometheus. The error says what this machine lacks.
fn prepare() -> Result<Programs> {
    if let Some(missing) = REQUIRED_BINARIES.iter().find(|file| !Path::new(file).exists()) {
        return Err(format!("there is no {missing}"));
    }
    machines::can_isolate().map_err(|reason| format!("namespaces need root: {reason}"))?;
    Programs::find()
}

/// Builds the release of etcd from which the cluster migrates, and returns its path.
fn etcd_35() -> Result<PathBuf> {
    harness::tools::folders()?.release("3.5.37")
}

/// Builds the programs of quorate's last release, and returns their paths.
fn last_release() -> Result<Vec<PathBuf>> {
    let commit = harness::tools::our_releases().next_back().ok_or("there is no release")?;
    let dir = harness::tools::folders()?.our_release(commit)?;
    Ok(["etcd", "etcdctl", "etcdutl"].map(|name| dir.join(name)).into())
}

fn is_chosen(steps: &[String], name: &str) -> bool {
    steps.is_empty() || steps.iter().any(|text| name.contains(text))
}

/// Runs the scenario. Each step continues from the one before, so the first failure ends it.
fn follow_pages(machines: &Machines, steps: &[String], outcome: &mut Outcome) -> Result {
    let mut reader = Reader::open(&PAGES.concat(), machines)?;
    for (name, step) in scenario::STEPS.into_iter().filter(|(name, _)| is_chosen(steps, name)) {
        let started_at = Instant::now();
        let result = reader.open_shell().and_then(|()| step(&mut reader, machines));
        println!("{:5.1} s {name}", started_at.elapsed().as_secs_f64());
        let has_failed = result.is_err();
        outcome.case(
            name,
            result.map_err(|reason| format!("{reason}\n{}", machines.last_log_lines())),
        );
        if has_failed {
            return Ok(());
        }
    }
    for group in PAGES.into_iter().filter(|_| steps.is_empty()) {
        let result = group.iter().try_for_each(|&page| reader.has_finished(page));
        outcome.case(&format!("each shell block of {} has run", group.join(", ")), result);
    }
    Ok(())
}

/// Reads a file of the repository.
fn read(path: &str) -> Result<String> {
    std::fs::read_to_string(harness::root().join(path)).map_err(|e| format!("{path}: {e}"))
}
