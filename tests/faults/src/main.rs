//! `cargo xtask faults`: fault injection on clusters of real processes, with kills, pauses,
//! partitions, slow and lossy links, and failing disks.
//!
//! Members talk to each other through proxies (`harness::network`). During the faults, clients of
//! every member write and read, hold leases and locks, and watch. Every call is recorded with its
//! start, its end and its response, if there was one. At the end all members must serve and agree,
//! and the recorded history must be consistent (`judge.rs`).

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "reports for people to read")]

mod absence;
mod access;
mod calls;
mod cluster;
mod disk;
mod flood;
mod full_disks;
mod gap;
mod handicaps;
mod healing;
mod history;
mod holders;
mod judge;
mod lease_scenarios;
mod load;
mod quota;
mod recorded;
mod revocations;
mod scenario;
mod stories;
mod watchers;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use harness::{Outcome, injection, our_binary, our_tool, run_parallel, tools};
use lexopt::prelude::{Long, ValueExt as _};

use access::{Access, Security};
use cluster::FaultyCluster;
use flood::Disks;
use scenario::{FLAGS, Report, Scenario};
use stories::{KINDS, Kind};

const USAGE: &str =
    "usage: cargo xtask faults [--ours PATH] [--story NAME]... [--access plain|tls|users] [--chart] [--times N] [--seconds N] [--seed N] [--keep]
       cargo xtask faults --judge FILE";
/// Five further tests: the checker must classify recorded histories correctly, the time without a
/// leader is measured, a client floods members whose disks stall, all disks are full, and a member
/// returns after a long absence.
const RECORDED: &str = "recorded";
const ABSENCE: &str = "absence";
const GAP: &str = "gap";
const FLOOD: &str = "flood";
const FULL_DISKS: &str = "all-disks-full";
const FURTHER_TESTS: [&str; 5] = [RECORDED, GAP, FLOOD, ABSENCE, FULL_DISKS];
/// The number of scenarios that run at the same time, because most of each is waiting.
const PARALLELISM: usize = 2;
/// The time after which a scenario has failed.
const SCENARIO_TIMEOUT: Duration = Duration::from_secs(480);
/// With fewer responses, events, keep-alives or locks, a scenario proves nothing.
const RESPONSES_MIN: usize = 300;
const EVENTS_MIN: usize = 800;
const KEEP_ALIVES_MIN: usize = 10;
const LOCKS_MIN: usize = 1;

#[derive(Debug, Default)]
struct Options {
    quorate: Option<PathBuf>,
    kinds: Vec<Kind>,
    /// How clients and members connect, if it is not as the scenario says.
    security: Option<Security>,
    /// Those of [`FURTHER_TESTS`] that run.
    further_tests: Vec<&'static str>,
    /// For how many seconds all disks are full.
    seconds: u64,
    /// The default flags of the Helm chart; empty without `--chart`.
    chart_flags: Vec<String>,
    /// How often a leader is killed to measure the gap.
    times: usize,
    seed: u64,
    keep: bool,
    /// The file of a history to check, instead of running scenarios.
    history_file: Option<PathBuf>,
}

impl Options {
    fn starts_members(&self) -> bool {
        !self.kinds.is_empty() || self.further_tests.iter().any(|name| *name != RECORDED)
    }

    /// Removes the directory of a test that has passed, or names it in the error.
    fn conclude(&self, dir: &Path, result: Result<(), String>) -> Result<(), String> {
        if result.is_ok() && !self.keep {
            let _ = fs::remove_dir_all(dir);
        }
        result.map_err(|reason| format!("{reason} (see {})", dir.display()))
    }
}

fn main() -> ExitCode {
    harness::main(USAGE, parse, run)
}

/// Runs the scenarios, and prints their results.
///
/// # Errors
/// If the server cannot be built.
fn run(options: Options) -> Result<bool, String> {
    let started_at = Instant::now();
    let mut outcome = Outcome::default();
    if let Some(path) = &options.history_file {
        outcome.case("history", check_history_file(path));
    } else {
        run_all(&options, &mut outcome)?;
    }
    Ok(outcome.finish("faults", started_at))
}

fn run_all(options: &Options, outcome: &mut Outcome) -> Result<(), String> {
    let runs = |name| options.further_tests.contains(&name);
    if runs(RECORDED) {
        match recorded::check_all() {
            Ok(results) => {
                results.into_iter().for_each(|(name, result)| outcome.case(&name, result))
            }
            Err(reason) => outcome.skipped.push(format!("{RECORDED}: {reason}")),
        }
    }
    if !options.starts_members() {
        return Ok(());
    }
    let quorate = our_binary(options.quorate.clone())?;
    let name = if options.chart_flags.is_empty() { "faults" } else { "faults-chart" };
    let work = harness::root().join("target").join(name);
    // The lock is held until the end, because another run would remove our members' directories.
    let lock = fs::File::create(work.with_extension("lock"));
    let lock = lock.map_err(|e| format!("{}: {e}", work.display()))?;
    lock.try_lock().map_err(|e| format!("is there another run? {}: {e}", work.display()))?;
    let _ = fs::remove_dir_all(&work);
    run_scenarios(options, &quorate, &work, outcome)?;
    if runs(GAP) {
        measure_gap(options, &quorate, &work.join(GAP), outcome);
    }
    if runs(FLOOD) {
        flood_both(options, &quorate, &work, outcome);
    }
    if runs(ABSENCE) {
        return_after_absence(options, &quorate, &work, outcome);
    }
    if runs(FULL_DISKS) {
        fill_all_disks(options, &quorate, &work.join(FULL_DISKS), outcome)?;
    }
    Ok(())
}

fn return_after_absence(options: &Options, quorate: &Path, work: &Path, outcome: &mut Outcome) {
    for (name, absence) in absence::CASES {
        let dir = work.join(name);
        let result = absence::run(quorate, &dir, absence)
            .map(|summary| println!("faults: {name}: {summary}"));
        outcome.case(name, options.conclude(&dir, result));
    }
}

fn fill_all_disks(
    options: &Options,
    quorate: &Path,
    dir: &Path,
    outcome: &mut Outcome,
) -> Result<(), String> {
    let etcdutl = our_tool("etcdutl", quorate, options.quorate.is_some())?;
    let time = Duration::from_secs(options.seconds);
    match full_disks::run(quorate, &etcdutl, &options.chart_flags, dir, time) {
        Ok(true) => outcome.case(FULL_DISKS, Ok(())),
        Ok(false) => {
            outcome.skipped.push(format!("{FULL_DISKS}: this user may not mount file systems"))
        }
        Err(reason) => outcome.case(FULL_DISKS, Err(format!("{reason} (see {})", dir.display()))),
    }
    Ok(())
}

fn run_scenarios(
    options: &Options,
    quorate: &Path,
    work: &Path,
    outcome: &mut Outcome,
) -> Result<(), String> {
    let (kinds, skipped) = runnable(&options.kinds);
    outcome.skipped.extend(skipped);
    let run_one = |kind: Kind| {
        let started_at = Instant::now();
        let dir = work.join(kind.name);
        let result = run_scenario(kind, quorate, &dir, options).and_then(|report| {
            let seconds = started_at.elapsed().as_secs_f64();
            println!("faults: {} {seconds:.0} s: {}", kind.name, summary(&report));
            check(&report)
        });
        let result = result.map_err(|reason| format!("{reason} (seed {})", options.seed));
        (kind.name, options.conclude(&dir, result))
    };
    for (name, result) in run_parallel(kinds, PARALLELISM, run_one) {
        outcome.case(name, result);
    }
    Ok(())
}

/// Measures for how long writes fail after a leader is killed, with etcd and with quorate.
fn measure_gap(options: &Options, quorate: &Path, dir: &Path, outcome: &mut Outcome) {
    let Ok(tools) = tools::prepare(&mut outcome.skipped) else { return };
    let etcd = tools.bin("etcd");
    let measured = runtime().and_then(|runtime| {
        runtime.block_on(gap::measure(&etcd, quorate, &options.chart_flags, dir, options.times))
    });
    if let Ok(gaps) = &measured {
        println!("gap in writes after SIGKILL of the leader:\n{}", gaps.table());
    }
    outcome.case(GAP, measured.and_then(|gaps| gaps.check()));
    if !options.keep {
        let _ = fs::remove_dir_all(dir);
    }
}

/// Floods two clusters side by side: in one all disks stall, and in the other the leader's.
fn flood_both(options: &Options, quorate: &Path, work: &Path, outcome: &mut Outcome) {
    if let Some(reason) = injection::missing() {
        outcome.skipped.push(format!("{FLOOD}: {reason}"));
        return;
    }
    let run_one = |(name, disks): (&'static str, Disks)| {
        let dir = work.join(name);
        let result = flood::run(quorate, &options.chart_flags, &dir, disks)
            .map(|peaks| println!("faults: {name}: the members had at most {peaks:?} MiB"));
        (name, options.conclude(&dir, result))
    };
    let both = [("flood-all-stall", Disks::All), ("flood-leader-stalls", Disks::Leader)];
    for (name, result) in run_parallel(both, PARALLELISM, run_one) {
        outcome.case(name, result);
    }
}

fn check_history_file(path: &Path) -> Result<(), String> {
    let text = fs::read_to_string(path).map_err(|e| format!("{}: {e}", path.display()))?;
    let check_result = judge::check_history(&history::CallHistory::parse(&text)?);
    let report = Report { check_result, revisions: 0 };
    println!("{}", summary(&report));
    check(&report)
}

fn runtime() -> Result<tokio::runtime::Runtime, String> {
    // With two threads, the proxies keep up even while the clients are busy.
    harness::runtime_with(2)
}

fn parse(mut args: lexopt::Parser) -> Result<Options, lexopt::Error> {
    let mut options = Options { times: 3, seconds: 20, seed: 1, ..Options::default() };
    while let Some(arg) = args.next()? {
        match arg {
            Long("keep") => options.keep = true,
            Long("ours") => options.quorate = Some(args.value()?.into()),
            Long("judge") => options.history_file = Some(args.value()?.into()),
            Long("access") => {
                let security = |text: &str| Security::parse(text).ok_or("plain, tls or users");
                options.security = Some(args.value()?.parse_with(security)?);
            }
            Long("chart") => options.chart_flags = harness::chart::default_flags()?,
            Long("seconds") => options.seconds = args.value()?.parse()?,
            Long("seed") => options.seed = args.value()?.parse()?,
            Long("times") => options.times = args.value()?.parse()?,
            Long("story") => {
                let name = args.value()?.string()?;
                match FURTHER_TESTS.into_iter().find(|test| *test == name) {
                    Some(test) => options.further_tests.push(test),
                    None => options.kinds.push(find(&name)?),
                }
            }
            _ => return Err(arg.unexpected()),
        }
    }
    if !options.kinds.is_empty() || !options.further_tests.is_empty() {
        return Ok(options);
    }
    if knobs::seed().is_some() {
        // Only a debug build has knobs, and it is too slow for the tests of overload and timing.
        options.kinds = KINDS.iter().copied().filter(|kind| !kind.overloads()).collect();
    } else {
        options.kinds = KINDS.to_vec();
        options.further_tests = FURTHER_TESTS.into();
        // That test sets its own flags.
        options.further_tests.retain(|name| *name != ABSENCE || options.chart_flags.is_empty());
    }
    Ok(options)
}

fn find(name: &str) -> Result<Kind, String> {
    let names: Vec<&str> = KINDS.iter().map(|kind| kind.name).chain(FURTHER_TESTS).collect();
    let kind = KINDS.iter().find(|kind| kind.name == name);
    kind.copied().ok_or_else(|| format!("no story {name}; there are {}", names.join(", ")))
}

/// The scenarios that can run on this machine, and the reasons why others can't.
fn runnable(kinds: &[Kind]) -> (Vec<Kind>, Vec<String>) {
    let missing =
        if kinds.iter().any(|kind| kind.needs_disk) { injection::missing() } else { None };
    let mut runnable = Vec::new();
    let mut skipped = Vec::new();
    let needs_etcd = kinds.iter().any(Kind::needs_etcd);
    let is_built = || tools::folders().is_ok_and(|tools| tools.bin("etcd").exists());
    let has_etcd = needs_etcd && (is_built() || tools::prepare(&mut skipped).is_ok());
    for kind in kinds {
        match &missing {
            _ if kind.needs_etcd() && !has_etcd => skipped.push(format!("{}: no etcd", kind.name)),
            Some(reason) if kind.needs_disk => skipped.push(format!("{}: {reason}", kind.name)),
            _ => runnable.push(*kind),
        }
    }
    (runnable, skipped)
}

fn run_scenario(
    kind: Kind,
    quorate: &Path,
    dir: &Path,
    options: &Options,
) -> Result<Report, String> {
    let seed = options.seed;
    let run_to_end = async {
        let access = Access::new(options.security.unwrap_or(kind.security), dir)?;
        let proxies = kind.has_proxies().then_some(seed);
        let flags: &[&str] =
            if options.chart_flags.is_empty() || kind.needs_short_log() { &FLAGS } else { &[] };
        let mut cluster = FaultyCluster::new(quorate, dir, kind.members, flags, access, proxies);
        kind.prepare(&mut cluster)?;
        cluster.add_quorate_flags(&options.chart_flags);
        let mut scenario = Scenario::start(cluster, dir, &kind, seed).await?;
        kind.inject_faults(&mut scenario).await?;
        scenario.end(options.keep).await
    };
    let timed =
        runtime()?.block_on(async { tokio::time::timeout(SCENARIO_TIMEOUT, run_to_end).await });
    let report = timed.map_err(|_| format!("not over after {SCENARIO_TIMEOUT:?}"))??;
    let check_result = &report.check_result;
    if check_result.responses < RESPONSES_MIN
        || check_result.events < EVENTS_MIN
        || check_result.keep_alives < KEEP_ALIVES_MIN
        || check_result.locks < LOCKS_MIN
    {
        return Err(format!("too little happened to mean anything: {}", summary(&report)));
    }
    Ok(report)
}

fn summary(report: &Report) -> String {
    let Report { check_result, revisions } = report;
    format!(
        "{} calls answered, {} rejected, {} unknown, {revisions} revisions, {} events heard, {} notifications, {} renewals, {} locks, {} breaches",
        check_result.responses,
        check_result.rejections,
        check_result.unknown,
        check_result.events,
        check_result.notifications,
        check_result.keep_alives,
        check_result.locks,
        check_result.violations.len()
    )
}

fn check(report: &Report) -> Result<(), String> {
    /// The most violations of one checker that are printed.
    const PRINTED_MAX: usize = 3;
    let all = &report.check_result.violations;
    let groups = all.chunk_by(|one, other| one.checker == other.checker);
    let first = groups.flat_map(|group| group.iter().take(PRINTED_MAX));
    let lines: Vec<String> =
        first.map(|found| format!("{}: {}", found.checker, found.text)).collect();
    let printed = lines.join("\n  ");
    if all.is_empty() { Ok(()) } else { Err(format!("{} breaches: {printed}", all.len())) }
}
