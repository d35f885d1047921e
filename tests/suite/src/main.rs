//! `cargo xtask suite`: runs etcd's own tests (`go.etcd.io/etcd/tests/v3`, built with the tag
//! `e2e`) against our server.
//!
//! The tests start clusters of one and of three members and use them through the official etcdctl.
//! They also run with our etcdctl and etcdutl. Where the tests need
//! "the last release", they get etcd 3.6. `conformance/suite/<package>.txt` lists the tests that do
//! not pass, with a reason for each, and those that take long. A test that is listed as failing but
//! passes is a failure, so that the list shrinks. A failed test runs again only if the list says
//! that it needs this with etcd too.
//!
//! The package `integration` runs only if it is named. Its tests use Go's client instead of
//! etcdctl.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "reports for people to read")]

mod expectations;
mod package;
mod report;

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use harness::go_test::Verdict;
use harness::tools;
use harness::{Outcome, our_binary, run_parallel};
use lexopt::prelude::{Long, Value, ValueExt as _};

use package::{INTEGRATION, Job, Package, Tool, is_test};
use report::Report;

const USAGE: &str = "usage: cargo xtask suite [--ours PATH] [--etcdctl official|ours|PATH] [--workers N] [--list FILE] [common|e2e|integration] [TEST ...]";
/// The number of tests that run at the same time, because most of a test is waiting for processes
/// and etcd's intervals.
const WORKERS: usize = 4;

struct Options {
    quorate: Option<PathBuf>,
    /// The etcdctl to test with; `None` for both.
    tools: Option<Tool>,
    /// The path of our etcdctl, if it is not the release build.
    etcdctl: Option<PathBuf>,
    workers: usize,
    list: Option<PathBuf>,
    packages: Vec<String>,
    only: Vec<String>,
}

fn main() -> ExitCode {
    harness::main(USAGE, parse, run)
}

/// Runs the tests, compares the results with the lists, and prints the report.
///
/// # Errors
/// If the tests or the server can't be built.
fn run(options: Options) -> Result<bool, String> {
    let mut outcome = Outcome::default();
    let started_at = Instant::now();
    let needs_programs = options.packages != [INTEGRATION];
    let tools =
        if needs_programs { tools::prepare(&mut outcome.skipped)? } else { tools::folders()? };
    let quorate = our_binary(options.quorate.clone())?;
    let packages: Result<Vec<Package>, String> = options
        .packages
        .iter()
        .map(|name| Package::prepare(&tools, name, &options, &quorate))
        .collect();
    let packages = packages?;
    let netns = tools.alone()?;
    let workers = if netns.has_network { options.workers } else { 1 };
    if !netns.has_network {
        println!("suite: no network of one's own on this machine, so one test after the other");
    }
    let mut jobs = Vec::new();
    for (index, package) in packages.iter().enumerate() {
        jobs.extend(package.jobs(&options.only)?.into_iter().map(|job| (index, job)));
    }
    if !netns.has_network
        && let Some((_, job)) = jobs.iter().find(|(_, job)| job.needs_route())
    {
        outcome.skipped.push(format!("{}: it needs a network namespace", job.test));
        jobs.retain(|(_, job)| !job.needs_route());
    }
    // Long tests begin first, whichever package they belong to.
    jobs.sort_by_key(|(_, job)| !job.is_long);
    let run = |(index, job): (usize, Job)| {
        let report = packages[index].run_one(&job, &netns);
        ((index, job), report)
    };
    let (timed, jobs): (Vec<_>, Vec<_>) = jobs
        .into_iter()
        .partition(|(index, job)| packages[*index].expectations.runs_alone(&job.test));
    let mut reports: BTreeMap<(usize, Job), Report> =
        run_parallel(jobs, workers, run).into_iter().collect();
    reports.extend(timed.into_iter().map(run));
    for ((index, job), report) in &mut reports {
        packages[*index].retry_if_marked(job, report, &netns);
    }
    for (index, package) in packages.iter().enumerate() {
        let reports: Vec<(&Job, &Report)> = reports
            .iter()
            .filter(|(key, _)| key.0 == index)
            .map(|(key, report)| (&key.1, report))
            .collect();
        let passed = outcome.passed;
        let failed = outcome.failed;
        package.check(&reports, options.only.is_empty(), &mut outcome);
        let count = |expected: Verdict| {
            let leaves = reports.iter().flat_map(|(_, report)| &report.leaves);
            leaves.filter(|(_, actual)| **actual == expected).count()
        };
        println!(
            "suite: {} passed, {} failed (subtests without subtests of {}; {} more are listed with a reason, {} are skipped \
             by etcd) in {:.0} s",
            outcome.passed - passed,
            outcome.failed - failed,
            package.name,
            package.listed(&reports),
            count(Verdict::Skip),
            started_at.elapsed().as_secs_f64()
        );
    }
    outcome.print_skipped();
    Ok(outcome.success())
}

fn parse(mut args: lexopt::Parser) -> Result<Options, lexopt::Error> {
    let mut options = Options {
        quorate: None,
        tools: None,
        etcdctl: None,
        workers: WORKERS,
        list: None,
        packages: Vec::new(),
        only: Vec::new(),
    };
    while let Some(arg) = args.next()? {
        match arg {
            Long("ours") => options.quorate = Some(args.value()?.into()),
            Long("etcdctl") => {
                let etcdctl = args.value()?;
                let is_official = etcdctl == "official";
                options.tools = Some(if is_official { Tool::Official } else { Tool::Ours });
                if !is_official && etcdctl != "ours" {
                    options.etcdctl = Some(etcdctl.into());
                }
            }
            Long("list") => options.list = Some(args.value()?.into()),
            Long("workers") => options.workers = args.value()?.parse::<NonZeroUsize>()?.get(),
            Value(name) if name == "common" || name == "e2e" || name == INTEGRATION => {
                options.packages.push(name.string()?);
            }
            Value(name) if name.to_str().is_some_and(is_test) => {
                options.only.push(name.string()?);
            }
            _ => return Err(arg.unexpected()),
        }
    }
    if options.packages.is_empty() {
        options.packages = vec!["common".to_owned(), "e2e".to_owned()];
    }
    Ok(options)
}
