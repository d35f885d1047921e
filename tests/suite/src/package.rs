//! One package of etcd's tests: builds it, runs its tests, and compares the results with its list.
//!
//! The tests use fixed ports, so each has its own network namespace where the machine permits it.
//! Elsewhere there is only one worker. Each test runs in a process of its own, so that a panic ends
//! only that test.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{fmt, fs};

use harness::go_test::Verdict;
use harness::process;
use harness::tools::{Alone, Tools};
use harness::{Outcome, our_tool};

use super::Options;
use super::expectations::Expectations;
use super::report::Report;

/// The timeout of a process, which runs one test with all its subtests.
const TIMEOUT: Duration = Duration::from_secs(600);
/// This test finds the address of its host by connecting a UDP socket to a public address, so it
/// runs only in a network namespace. No other test gets a default route, because a server derives
/// its default advertised URLs from it.
const NEEDS_ROUTE: &str = "TestEtcdPeerLocalAddr";
/// The tests read this file of etcd's repository two directories above their working directory.
const SAMPLE: &str = "etcd.conf.yml.sample";
/// The tests that etcd runs with embedded servers.
pub(super) const INTEGRATION: &str = "integration";
/// Their Go packages. The others test Go's embedded server, proxy or v2 store, and would never
/// start our binary.
const INTEGRATION_PACKAGES: [&str; 9] = [
    "integration",
    "integration/clientv3",
    "integration/clientv3/concurrency",
    "integration/clientv3/connectivity",
    "integration/clientv3/examples",
    "integration/clientv3/experimental/recipes",
    "integration/clientv3/lease",
    "integration/clientv3/naming",
    "integration/clientv3/watch",
];

/// The etcdctl and etcdutl that the tests use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tool {
    Official,
    Ours,
}

impl Tool {
    fn name(self) -> &'static str {
        match self {
            Self::Official => "official",
            Self::Ours => "ours",
        }
    }
}

/// What a binary of tests runs with.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Setup {
    /// The tests find the server and these tools in one directory.
    EndToEnd(Tool),
    /// The tests of this Go package run in the directory of their sources, and the adapter starts
    /// `server`.
    Integration { package: &'static str, sources: PathBuf, server: PathBuf },
}

impl fmt::Display for Setup {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::EndToEnd(tool) => write!(formatter, "etcdctl {}", tool.name()),
            Self::Integration { package, .. } => formatter.write_str(package),
        }
    }
}

/// The compiled tests of a Go package. Tests that run only once get the first setup.
struct Binary {
    path: PathBuf,
    setups: Vec<Setup>,
}

/// A test with one setup.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Job {
    binary: PathBuf,
    setup: Setup,
    /// The name of a test, optionally with a slash and a pattern for its subtests.
    pub(super) test: String,
    pub(super) is_long: bool,
}

impl Job {
    pub(super) fn needs_route(&self) -> bool {
        self.test.split('/').next() == Some(NEEDS_ROUTE)
    }
}

pub(super) struct Package {
    pub(super) name: String,
    pub(super) expectations: Expectations,
    binaries: Vec<Binary>,
    work: PathBuf,
}

impl Package {
    /// Builds the tests, and makes the directories in which they look for programs and fixtures.
    pub(super) fn prepare(
        tools: &Tools,
        name: &str,
        options: &Options,
        quorate: &Path,
    ) -> Result<Self, String> {
        let list = tools.source.join("suite").join(format!("{name}.txt"));
        let expectations = Expectations::read(options.list.as_ref().unwrap_or(&list))?;
        let work = tools.work.join("suite").join(name);
        let _ = fs::remove_dir_all(&work);
        if name == INTEGRATION {
            let binaries = build_integration(tools, quorate)?;
            return Ok(Self { name: name.to_owned(), expectations, binaries, work });
        }
        let tool_sets = options.tools.map_or(vec![Tool::Official, Tool::Ours], |tool| vec![tool]);
        let built = tools.suite(name)?;
        let error = |e: std::io::Error| format!("{}: {e}", work.display());
        for tool in &tool_sets {
            let (etcdctl, etcdutl) = match tool {
                Tool::Official => (tools.bin("etcdctl"), tools.bin("etcdutl")),
                Tool::Ours => (
                    our_etcdctl(options, quorate)?,
                    our_tool("etcdutl", quorate, options.quorate.is_some())?,
                ),
            };
            let bin = work.join(tool.name());
            fs::create_dir_all(&bin).map_err(error)?;
            symlink(quorate, bin.join("etcd")).map_err(error)?;
            symlink(&built.last_release, bin.join("etcd-last-release")).map_err(error)?;
            symlink(etcdctl, bin.join("etcdctl")).map_err(error)?;
            symlink(etcdutl, bin.join("etcdutl")).map_err(error)?;
        }
        symlink(built.module.join("fixtures"), work.join("fixtures")).map_err(error)?;
        link_sample(tools, &work.with_file_name(SAMPLE))?;
        let setups = tool_sets.into_iter().map(Setup::EndToEnd).collect();
        let binaries = vec![Binary { path: built.tests, setups }];
        Ok(Self { name: name.to_owned(), expectations, binaries, work })
    }

    /// The tests to run: those in `only`, or all if that is empty.
    pub(super) fn jobs(&self, only: &[String]) -> Result<Vec<Job>, String> {
        let mut jobs = Vec::new();
        for binary in &self.binaries {
            jobs.extend(self.jobs_of(binary, only)?);
        }
        Ok(jobs)
    }

    fn jobs_of(&self, binary: &Binary, only: &[String]) -> Result<Vec<Job>, String> {
        let dir = self.create_dir("list")?;
        let mut list = Command::new(&binary.path);
        list.current_dir(&dir).args(["-test.list", "."]);
        let text = process::run(&mut list, b"", TIMEOUT)?.success("-test.list")?;
        let names: BTreeSet<&str> = text.lines().filter(|line| is_test(line)).collect();
        let test = |pattern: &str| pattern.split('/').next().unwrap_or_default().to_owned();
        let job = |setup: &Setup, test: &str, is_long| Job {
            binary: binary.path.clone(),
            setup: setup.clone(),
            test: test.to_owned(),
            is_long,
        };
        let mut jobs = Vec::new();
        if !only.is_empty() {
            for name in only.iter().filter(|name| names.contains(test(name).as_str())) {
                jobs.extend(binary.setups.iter().map(|setup| job(setup, name, false)));
            }
            return Ok(jobs);
        }
        let mut long = BTreeSet::new();
        let setups = |has_all: bool| if has_all { &binary.setups[..] } else { &binary.setups[..1] };
        for (pattern, has_all_tools) in self.expectations.long() {
            long.insert(test(pattern));
            jobs.extend(setups(has_all_tools).iter().map(|setup| job(setup, pattern, true)));
        }
        for name in
            names.iter().filter(|name| !long.contains(**name) && !self.expectations.skips(name))
        {
            let setups = setups(!self.expectations.runs_alone(name));
            jobs.extend(setups.iter().map(|setup| job(setup, name, false)));
        }
        Ok(jobs)
    }

    /// Makes a working directory, from which the fixtures are at `../fixtures`.
    fn create_dir(&self, name: &str) -> Result<PathBuf, String> {
        let dir = self.work.join(name);
        fs::create_dir_all(&dir).map_err(|e| format!("{}: {e}", dir.display()))?;
        Ok(dir)
    }

    pub(super) fn run_one(&self, job: &Job, netns: &Alone) -> Report {
        let started_at = Instant::now();
        let result = self.try_one(job, netns);
        let report = result.unwrap_or_else(|reason| Report::failed_to_run(&job.test, &reason));
        let unexpected = report.unexpected(&self.expectations_of(job)).count();
        let status = if unexpected == 0 { "ok" } else { "FAIL" };
        let seconds = started_at.elapsed().as_secs_f64();
        eprintln!("suite: {seconds:5.1} s {status} {}, {}", job.test, job.setup);
        report
    }

    /// Runs a failed test again if the list marks it `retry`, and replaces its report. CI's summary
    /// repeats the line with `!!`.
    pub(super) fn retry_if_marked(&self, job: &Job, report: &mut Report, netns: &Alone) {
        if !report.needs_retry(&self.expectations_of(job)) {
            return;
        }
        let output = report.preserve_first_log().map_or_else(
            || "its first run has left no output".to_owned(),
            |log| format!("its first output is in {}", log.display()),
        );
        println!("!! repeated: {}, {}, has failed; {output}", job.test, job.setup);
        println!("    {}", report.failure_summary());
        *report = self.run_one(job, netns);
    }

    fn try_one(&self, job: &Job, netns: &Alone) -> Result<Report, String> {
        let name = job.test.as_str();
        let is_special = |letter: char| !letter.is_ascii_alphanumeric();
        let dir = self.create_dir(&format!("{}-{name}", job.setup).replace(is_special, "-"))?;
        let temp_dir_path = temp_dir_path()?;
        let exact = name.split('/').map(|part| format!("^{}$", part.replace('*', ".*")));
        let exact: Vec<String> = exact.collect();
        let mut command = netns.command();
        command.args(job.needs_route().then_some("-route"));
        command.arg(&job.binary);
        match &job.setup {
            Setup::EndToEnd(tool) => {
                command.current_dir(&dir).arg("-bin-dir").arg(self.work.join(tool.name()))
            }
            Setup::Integration { sources, server, .. } => {
                command.current_dir(sources).env("MEMBER_BINARY", server)
            }
        };
        command.args(["-test.v=test2json", "-test.run", &exact.join("/")]);
        command.arg(format!("-test.timeout={}s", TIMEOUT.as_secs()));
        command.env("TMPDIR", &temp_dir_path);
        let output = process::run(&mut command, b"", TIMEOUT + Duration::from_secs(30));
        let _ = fs::remove_dir_all(&temp_dir_path);
        let output = output?;
        let log = dir.with_extension("log");
        let text = [output.stdout, output.stderr].concat();
        fs::write(&log, &text).map_err(|e| format!("{}: {e}", log.display()))?;
        let _ = fs::remove_dir_all(&dir);
        Ok(Report::read(name, &String::from_utf8_lossy(&text), output.code, log))
    }

    /// Compares the reports with the list. `is_complete` is false if only named tests ran.
    pub(super) fn check(
        &self,
        reports: &[(&Job, &Report)],
        is_complete: bool,
        outcome: &mut Outcome,
    ) {
        for (job, report) in reports {
            let name = |test: &str| format!("{test}, {}", job.setup);
            let expectations = self.expectations_of(job);
            let mut unexpected: BTreeMap<&str, String> = report.unexpected(&expectations).collect();
            for (leaf, verdict) in &report.leaves {
                match unexpected.remove(leaf.as_str()) {
                    Some(reason) => outcome.case(&name(leaf), Err(reason)),
                    None if *verdict == Verdict::Pass => outcome.case(&name(leaf), Ok(())),
                    None => {}
                }
            }
            for (test, reason) in unexpected {
                outcome.case(&name(test), Err(reason));
            }
        }
        if !is_complete {
            return;
        }
        let leaves = || reports.iter().flat_map(|(_, report)| report.leaves.keys());
        let expectations = self.expectations.with_our_tools();
        for line in expectations.failing() {
            if !leaves().any(|leaf| line.matches(leaf)) {
                let reason = format!("no such test ran: take it off {}.txt", self.name);
                outcome.case(&line.pattern, Err(reason));
            }
        }
    }

    /// The number of tests that failed as listed.
    pub(super) fn listed(&self, reports: &[(&Job, &Report)]) -> usize {
        let listed = |(job, report): &(&Job, &Report)| {
            let expectations = self.expectations_of(job);
            let failed = report.leaves.iter().filter(|(_, verdict)| **verdict == Verdict::Fail);
            failed.filter(|(leaf, _)| expectations.expects_failure(leaf)).count()
        };
        reports.iter().map(listed).sum()
    }

    fn expectations_of(&self, job: &Job) -> Expectations {
        match job.setup {
            Setup::EndToEnd(Tool::Ours) => self.expectations.with_our_tools(),
            _ => self.expectations.clone(),
        }
    }
}

/// Whether this is the name of a test. Go runs examples as tests, too.
pub(super) fn is_test(name: &str) -> bool {
    name.starts_with("Test") || name.starts_with("Example")
}

fn build_integration(tools: &Tools, server: &Path) -> Result<Vec<Binary>, String> {
    let module = tools.adapted_module("integration")?;
    let build = |package| {
        let path = tools.adapted_tests(&module, package)?;
        let sources = module.join("etcd-tests").join(package);
        let setup = Setup::Integration { package, sources, server: server.to_owned() };
        Ok(Binary { path, setups: vec![setup] })
    };
    INTEGRATION_PACKAGES.into_iter().map(build).collect()
}

/// Links the sample configuration of etcd 3.6, from the module of the benchmark tool. The module of
/// the tests does not have the file.
fn link_sample(tools: &Tools, link: &Path) -> Result<(), String> {
    let mut list = Command::new("go");
    list.current_dir(tools.source.join("benchmark"));
    list.args(["list", "-m", "-f", "{{.Dir}}", "go.etcd.io/etcd/v3"]);
    let module = process::succeed(&mut list, TIMEOUT)?;
    let _ = fs::remove_file(link);
    symlink(Path::new(module.trim()).join(SAMPLE), link)
        .map_err(|e| format!("{}: {e}", link.display()))
}

/// Our etcdctl: the one that was named, the one in the directory of a given server, or the release
/// build.
fn our_etcdctl(options: &Options, quorate: &Path) -> Result<PathBuf, String> {
    match &options.etcdctl {
        Some(path) => path.canonicalize().map_err(|e| format!("--etcdctl {}: {e}", path.display())),
        None => our_tool("etcdctl", quorate, options.quorate.is_some()),
    }
}

/// Makes a directory with a short path, because the tests put sockets into it.
fn temp_dir_path() -> Result<PathBuf, String> {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let index = NEXT.fetch_add(1, Ordering::Relaxed);
    let dir = std::env::temp_dir().join(format!("suite-{}-{index}", std::process::id()));
    fs::create_dir_all(&dir).map_err(|e| format!("{}: {e}", dir.display()))?;
    Ok(dir)
}
