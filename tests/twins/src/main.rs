//! `cargo xtask twins`: runs the same scenario on etcd, on quorate and on both mixtures, over
//! high-latency links and on slow disks.
//!
//! A cell names the conditions, and a seed draws a scenario of bursts for it (`story.rs`). Each
//! burst is run on the four clusters (`twin.rs`, `burst_run.rs`). Whatever etcd's cluster serves,
//! the others must serve, in at most twice the time plus one second.

#![expect(clippy::print_stdout, reason = "reports for people to read")]

mod burst_run;
mod client;
mod story;
mod twin;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};
use std::{fs, thread};

use harness::{Outcome, injection, our_binary, run_parallel, tools};
use lexopt::prelude::{Long, ValueExt as _};

use burst_run::run_burst;
use client::TIMEOUT;
use story::{ALL_ROUTES, Burst, CELLS, KINDS, Route};
use twin::{COMPOSITIONS, Composition, Twin};

type Result<T = ()> = std::result::Result<T, String>;

const USAGE: &str = "\
usage: cargo xtask twins [--ours PATH] [--seed N] [--cell NAME]... [--burst NAME]... [--way direct|gateway|proxy]
                         [--cluster quorate|etcd-leads|quorate-leads]...";
/// How often a burst that has missed its time is run again, on etcd's cluster and on the other in
/// turn.
const REPLAYS: usize = 3;
/// A burst that etcd does not serve is divided by this, until it does.
const SHRINK_FACTOR: usize = 4;

/// An empty list of names stands for all.
#[derive(Debug, Default)]
struct Options {
    quorate: Option<PathBuf>,
    seed: u32,
    cells: Vec<&'static str>,
    bursts: Vec<&'static str>,
    clusters: Vec<&'static str>,
    route: Option<Route>,
}

fn main() -> ExitCode {
    harness::main(USAGE, parse, run)
}

fn parse(mut args: lexopt::Parser) -> std::result::Result<Options, lexopt::Error> {
    let mut options = Options { seed: 1, ..Options::default() };
    while let Some(arg) = args.next()? {
        match arg {
            Long("ours") => options.quorate = Some(args.value()?.into()),
            Long("seed") => options.seed = args.value()?.parse()?,
            Long("cell") => options.cells.push(choose(&mut args, &CELLS.map(|entry| entry.name))?),
            Long("burst") => options.bursts.push(choose(&mut args, &KINDS.map(|entry| entry.0))?),
            Long("cluster") => {
                options
                    .clusters
                    .push(choose(&mut args, &COMPOSITIONS.map(|entry| entry.name)[1..])?);
            }
            Long("way") => {
                let name = choose(&mut args, &ALL_ROUTES.map(Route::name))?;
                options.route = ALL_ROUTES.into_iter().find(|route| route.name() == name);
            }
            _ => return Err(arg.unexpected()),
        }
    }
    Ok(options)
}

/// Reads the value of an option, which must be one of `names`.
fn choose(
    args: &mut lexopt::Parser,
    names: &[&'static str],
) -> std::result::Result<&'static str, lexopt::Error> {
    let value = args.value()?.string()?;
    let name = names.iter().copied().find(|name| *name == value);
    Ok(name.ok_or_else(|| format!("there is no {value}; choose from {}", names.join(", ")))?)
}

fn is_chosen(chosen: &[&str], name: &str) -> bool {
    chosen.is_empty() || chosen.contains(&name)
}

fn run(options: Options) -> Result<bool> {
    let tools = tools::folders()?;
    let servers = [tools.release(api::ETCD_VERSION)?, our_binary(options.quorate.clone())?];
    let work = tools.work.join("twins");
    // Another run would remove our members' directories.
    let _lock = harness::lock(&work)?;
    let started_at = Instant::now();
    let mut outcome = Outcome::default();
    for (number, cell) in CELLS.iter().enumerate() {
        if !is_chosen(&options.cells, cell.name) {
            continue;
        }
        if cell.sync_ms > 0
            && let Some(reason) = injection::missing()
        {
            outcome.skipped.push(format!("{}: {reason}", cell.name));
            continue;
        }
        let dir = work.join(cell.name);
        let _ = fs::remove_dir_all(&dir);
        if let Err(reason) = run_cell(number, &options, &servers, &dir, &mut outcome) {
            let repro_hint = repro_hint(&options, cell.name, "", &dir);
            outcome.case(cell.name, Err(format!("{reason}\n  {repro_hint}")));
        }
    }
    Ok(outcome.finish("twins", started_at))
}

/// How to repeat a failure. `extra_args` are the options that narrow it down within its cell.
fn repro_hint(options: &Options, cell: &str, extra_args: &str, logs: &Path) -> String {
    let quorate = options.quorate.as_ref().map(|path| format!(" --ours {}", path.display()));
    format!(
        "repeat it with `cargo xtask twins{} --seed {} --cell {cell}{extra_args}`; the logs are in {}",
        quorate.unwrap_or_default(),
        options.seed,
        logs.display()
    )
}

/// Runs the scenario of a cell. Each burst is a case for each cluster but etcd's. An error means
/// that the scenario cannot go on.
fn run_cell(
    number: usize,
    options: &Options,
    servers: &[PathBuf; 2],
    dir: &Path,
    outcome: &mut Outcome,
) -> Result {
    let cell = CELLS[number];
    let mut compositions: Vec<Composition> = COMPOSITIONS.to_vec();
    compositions.retain(|candidate| {
        candidate.name == COMPOSITIONS[0].name || is_chosen(&options.clusters, candidate.name)
    });
    let twins = map_parallel(&compositions, |_, composition| {
        let started = Twin::start(*composition, cell, servers, &dir.join(composition.name));
        started.map_err(|reason| format!("{}: {reason}", composition.name))
    })?;
    let mut bursts = story::draw(number, options.seed, options.route);
    bursts.retain(|burst| is_chosen(&options.bursts, burst.name));
    let mut wins = vec![0; twins.len()];
    for planned in &bursts {
        let (burst, results) = run_on_all(*planned, &twins)?;
        let etcd = results[0].clone()?;
        let mut line = format!("{} {burst}: etcd {etcd:.2?}", cell.name);
        for (index, first) in results.into_iter().enumerate().skip(1) {
            let pair = [&twins[0], &twins[index]];
            let replay = |side: usize| {
                pair[side].settle(burst.member)?;
                run_burst(burst, pair[side])
            };
            let result = check_burst(etcd, first, replay);
            let name = twins[index].name;
            if let Ok([etcd, other]) = &result {
                wins[index] += usize::from(other < etcd);
                line += &format!(", {name} {other:.2?}");
            }
            let extra_args =
                format!(" --burst {} --way {} --cluster {name}", burst.name, burst.route.name());
            let explain = |reason| {
                format!("{reason}\n  {}", repro_hint(options, cell.name, &extra_args, dir))
            };
            let case = format!("{} {burst} on {name}", cell.name);
            outcome.case(&case, result.map(drop).map_err(explain));
        }
        println!("twins: {line}");
    }
    for (twin, wins) in twins.iter().zip(wins).skip(1) {
        let share = format!("{wins} of {} bursts", bursts.len());
        println!("twins: in {}, {} was faster than etcd in {share}", cell.name, twin.name);
    }
    Ok(())
}

/// Runs a burst on all clusters, with fewer calls if etcd does not serve it. Returns it as it was
/// run, with their results.
fn run_on_all(mut burst: Burst, twins: &[Twin]) -> Result<(Burst, Vec<Result<Duration>>)> {
    loop {
        let results = map_parallel(twins, |index, twin| {
            // The clusters use the CPUs one at a time, but wait concurrently.
            thread::sleep(burst.busy_time() * index as u32);
            twin.settle(burst.member).map_err(|reason| format!("{}: {reason}", twin.name))?;
            Ok(run_burst(burst, twin))
        })?;
        let Some(reason) = results[0].clone().err() else { return Ok((burst, results)) };
        let reason = format!("etcd does not serve {burst}: {reason}");
        if burst.count < SHRINK_FACTOR {
            return Err(reason);
        }
        println!("twins: {reason}");
        burst = burst.with_count(burst.count / SHRINK_FACTOR);
    }
}

/// Calls `work` for each job and its index on a thread of its own, and returns the results in the
/// order of the jobs.
fn map_parallel<Job: Sync, T: Send>(
    jobs: &[Job],
    work: impl Fn(usize, &Job) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let mut results =
        run_parallel(0..jobs.len(), jobs.len(), |index| (index, work(index, &jobs[index])));
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}

/// Checks a burst that etcd has served, and returns the times that count, of etcd and of the other
/// cluster. `replay` runs it again, on etcd's cluster for 0 and on the other for 1.
fn check_burst(
    etcd: Duration,
    first: Result<Duration>,
    mut replay: impl FnMut(usize) -> Result<Duration>,
) -> Result<[Duration; 2]> {
    let is_in_time = |[etcd, other]: [Duration; 2]| other <= 2 * etcd + Duration::from_secs(1);
    let unserved = |reason: String| format!("not served: {reason}");
    let times = [etcd, first.map_err(unserved)?];
    if is_in_time(times) {
        return Ok(times);
    }
    let mut rounds: [Vec<Duration>; 2] = [Vec::new(), Vec::new()];
    for _ in 0..REPLAYS {
        rounds[0].push(replay(0).unwrap_or(TIMEOUT));
        rounds[1].push(replay(1).map_err(unserved)?);
    }
    rounds.iter_mut().for_each(|times| times.sort());
    let medians = rounds.each_ref().map(|times| times[REPLAYS / 2]);
    if is_in_time(medians) {
        return Ok(medians);
    }
    Err(format!("too slow: {:.2?}, where etcd takes {:.2?}", rounds[1], rounds[0]))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::check_burst;

    /// Whether a cluster passes with these milliseconds in its runs, where etcd takes a second in
    /// each. 0 stands for a rejection.
    fn passes(times: &[u64]) -> bool {
        let etcd = Duration::from_secs(1);
        let mut times = times.iter();
        let mut next = || match *times.next().expect("no further play") {
            0 => Err("refused".to_owned()),
            ms => Ok(Duration::from_millis(ms)),
        };
        let first = next();
        check_burst(etcd, first, |side| if side == 0 { Ok(etcd) } else { next() }).is_ok()
    }

    #[test]
    fn a_slow_burst_is_checked_by_the_median_of_its_replays() {
        assert!(passes(&[3000]));
        assert!(passes(&[3001, 9000, 3000, 500]));
        assert!(!passes(&[3001, 9000, 3001, 500]));
    }

    #[test]
    fn a_rejection_fails_at_once() {
        assert!(!passes(&[0]));
        assert!(!passes(&[3001, 500, 0]));
    }
}
