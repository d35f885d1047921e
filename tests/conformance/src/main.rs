//! `cargo xtask conformance`: tests our programs with the official clients, tools and files of
//! etcd.
//!
//! Every part compares ours with the real server, or uses a program that also passes with the real
//! server. `cli` runs a script of etcdctl and etcdutl commands against both, `ctl` and `utl` test
//! our etcdctl and etcdutl, `gateway` sends the same HTTP requests to both, `auth` and `tls` test
//! users, tokens and certificates, `client` runs a Go program that uses etcd's client library,
//! `rust` one that uses the crate `etcd-client`, `zoo` others in Python, JavaScript and Java.
//! `patroni` uses the server to choose the leader among PostgreSQL servers, `files` passes data
//! directories between the servers, `mixed` makes them members of one cluster, `bad` sends bad
//! input, and `http2` runs test suites for the protocol. `doctor` plants problems in clusters of
//! both servers, and `migrate` migrates a cluster of etcd 3.5 to ours and back. `mixed-random`
//! sends random requests to clusters of both servers, with several releases of etcd, and
//! `random-answers` compares the answers of both to such requests. `spellings` has the decoders of
//! several releases read our entries. In `turns`, Go's bbolt and ours write to one file in turn,
//! and in `handover` etcd goes on writing to our members' databases. `routes` checks that no port
//! answers more than etcd's. `backup` restores points in time from the backups of both, and
//! `backup-s3` uses a real S3 server. `alerts` has Prometheus evaluate etcd's alert rules, and
//! `traces` sends spans to OpenTelemetry's receiver. `ui` tests the web UI of `etcdctl ui` in a
//! browser. `runtime` compares socket options, locks, file modes, signals and limits under strace.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "reports for people to read")]

mod alerts;
mod answers;
mod backup;
mod bad;
mod cli;
mod client;
mod ctl;
mod database;
mod doctor;
mod exceptions;
mod files;
mod gateway;
mod http2;
mod metrics;
mod migrate;
mod mixed;
mod mixed_random;
mod normalise;
mod patroni;
mod raftexample;
mod routes;
mod runtime;
mod rust;
mod scenario;
mod spellings;
mod traces;
mod turns;
mod ui;
mod utl;
mod zoo;

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use harness::tools::{self, Tools};
use harness::{Outcome, our_binary, our_tool};
use lexopt::prelude::{Long, Value, ValueExt as _};

/// What each part gets.
#[derive(Clone, Copy)]
struct Setup<'a> {
    tools: &'a Tools,
    part: &'static str,
    /// The server under test.
    quorate: &'a Path,
    /// Whether the server was given. Then our other programs are in its directory.
    has_explicit_binary: bool,
    /// A directory for this part, which is empty at first.
    work: &'a Path,
    /// Whether the run includes what takes long.
    all: bool,
    random: &'a mixed_random::Options,
    /// The number of commits in `turns`, if it was given.
    commits: Option<u64>,
}

impl Setup<'_> {
    /// The path of another program of ours.
    fn our_tool(&self, name: &str) -> Result<PathBuf, String> {
        our_tool(name, self.quorate, self.has_explicit_binary)
    }
}

type Part = (&'static str, fn(&Setup<'_>, &mut Outcome) -> Result<(), String>);

/// This part runs only if it is named, because `patroni` covers almost all of it.
const PLAIN_PATRONI: &str = "patroni-plain";
/// The parts by group. CI runs each group as a step.
const GROUPS: [(&str, &[Part]); 4] = [
    (
        "programs",
        &[
            ("cli", cli::run),
            ("ctl", ctl::run),
            ("utl", utl::run),
            ("backup", backup::run),
            (backup::LONG, backup::run),
            ("backup-s3", backup::s3::run),
            ("files", files::run),
            ("runtime", runtime::run),
            ("turns", turns::run),
            ("handover", mixed::handover::run),
            ("raftexample", raftexample::run),
        ],
    ),
    (
        "clients",
        &[
            ("gateway", gateway::run),
            ("routes", routes::run),
            ("auth", answers::run),
            ("tls", answers::run),
            ("client", client::run),
            ("random-answers", mixed_random::compare_answers),
            ("rust", rust::run),
            ("zoo", zoo::run),
            ("patroni", patroni::run),
            (PLAIN_PATRONI, patroni::run),
            ("bad", bad::run),
            ("http2", http2::run),
        ],
    ),
    (
        "members",
        &[
            ("mixed", mixed::run),
            ("mixed-random", mixed_random::run),
            ("spellings", spellings::run),
            ("doctor", doctor::run),
            ("migrate", migrate::run),
        ],
    ),
    (
        "monitoring",
        &[
            ("metrics", metrics::run),
            ("alerts", alerts::run),
            ("traces", traces::run),
            ("ui", ui::run),
            (ui::MILLION, ui::run),
        ],
    ),
];
/// These parts take long. They run only if they are named, or with `--all`.
const LONG_PARTS: [&str; 3] = ["rust", "zoo", "patroni"];
const USAGE: &str = "usage: cargo xtask conformance [--ours PATH] [--only STORY] [--all] [--release VERSION|PATH] [--seed N] [--requests N] [--kinds KIND,...] [--commits N]";

fn main() -> ExitCode {
    let groups = GROUPS.map(|(group, _)| group).join("|");
    let names: Vec<_> = parts().map(|(_, (name, _))| name).collect();
    let usage = format!("{USAGE} [tools|{groups}|{} ...]", names.join("|"));
    harness::main(&usage, parse, run)
}

/// Runs the named parts, or all if none is named, and prints the report.
///
/// # Errors
/// If our server cannot be built.
fn run(options: Options) -> Result<bool, String> {
    let mut outcome = Outcome::default();
    let started_at = Instant::now();
    match tools::prepare(&mut outcome.skipped) {
        Ok(mut tools) => {
            tools.only.clone_from(&options.only);
            run_parts(&tools, options, &mut outcome)?;
        }
        Err(_) => println!("no tools, no conformance run"),
    }
    Ok(outcome.finish("conformance", started_at))
}

/// Each part, with the name of its group.
fn parts() -> impl Iterator<Item = (&'static str, Part)> {
    GROUPS.into_iter().flat_map(|(group, parts)| parts.iter().map(move |part| (group, *part)))
}

/// The parts to run, in their order: the named ones, and those of the named groups. Without a name,
/// all groups are meant. A group has its long parts only with `all`.
fn selected_parts(named: &[String], all: bool) -> Vec<Part> {
    let is_named = |name: &str| named.iter().any(|given_name| given_name == name);
    let only_named = [PLAIN_PATRONI, backup::LONG, ui::MILLION];
    let mut selected_parts = Vec::new();
    for (group, (part, run)) in parts() {
        let is_selected = (named.is_empty() || is_named(group)) && !only_named.contains(&part);
        if is_named(part) || is_selected && (all || !LONG_PARTS.contains(&part)) {
            selected_parts.push((part, run));
        } else if is_selected {
            println!("conformance: without {part}; --all has this part, too");
        }
    }
    selected_parts
}

fn run_parts(tools: &Tools, options: Options, outcome: &mut Outcome) -> Result<(), String> {
    let Options { quorate, all, parts, random, commits, .. } = options;
    let parts = selected_parts(&parts, all);
    if parts.is_empty() {
        return Ok(());
    }
    let has_explicit_binary = quorate.is_some();
    let quorate = &our_binary(quorate)?;
    for (part, run) in parts {
        let work = tools.work.join(part);
        let _lock = harness::lock(&work)?;
        let _ = std::fs::remove_dir_all(&work);
        std::fs::create_dir_all(&work).map_err(|e| format!("{}: {e}", work.display()))?;
        let passed = outcome.passed;
        let failed = outcome.failed;
        let started_at = Instant::now();
        let setup = Setup {
            tools,
            part,
            quorate,
            has_explicit_binary,
            work: &work,
            all,
            random: &random,
            commits,
        };
        if let Err(reason) = run(&setup, outcome) {
            outcome.case(part, Err(reason));
        }
        println!(
            "{part}: {} passed, {} failed in {:.0} s",
            outcome.passed - passed,
            outcome.failed - failed,
            started_at.elapsed().as_secs_f64()
        );
        if outcome.failed == failed {
            // The data directories of all parts would take more than 10 GB.
            let _ = std::fs::remove_dir_all(&work);
        }
    }
    Ok(())
}

#[derive(Default)]
struct Options {
    quorate: Option<PathBuf>,
    /// Only scenarios whose names begin with this run.
    only: String,
    /// Whether to include the long parts.
    all: bool,
    /// The named parts and groups. `tools` is not a part: it only installs what the parts need.
    parts: Vec<String>,
    random: mixed_random::Options,
    commits: Option<u64>,
}

fn is_known(name: &OsStr) -> bool {
    name == "tools" || parts().any(|(group, (part, _))| name == group || name == part)
}

fn parse(mut args: lexopt::Parser) -> Result<Options, lexopt::Error> {
    let mut options = Options::default();
    while let Some(arg) = args.next()? {
        match arg {
            Long("ours") => options.quorate = Some(args.value()?.into()),
            Long("only") => options.only = args.value()?.string()?,
            Long("all") => options.all = true,
            Long("release") => options.random.releases.push(args.value()?.string()?),
            Long("seed") => options.random.seed = args.value()?.parse()?,
            Long("requests") => options.random.requests = Some(args.value()?.parse()?),
            Long("kinds") => options.random.kinds = args.value()?.string()?,
            Long("commits") => options.commits = Some(args.value()?.parse()?),
            Value(name) if is_known(&name) => options.parts.push(name.string()?),
            _ => return Err(arg.unexpected()),
        }
    }
    Ok(options)
}
