//! `cargo xtask kube`: stories in which a real kube-apiserver uses members of ours.
//!
//! The API server is taken from `PATH`. If it is not there, it is built from the Go modules that `conformance/kube` names, which
//! takes many minutes.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "reports for people to read")]

mod apiserver;
mod restarts;
mod space;
mod standby;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};
use std::{env, fs};

use harness::certificates::Certificates;
use harness::{Outcome, our_binary, our_tool, process};
use lexopt::prelude::{Long, ValueExt as _};

const USAGE: &str = "usage: cargo xtask kube [--ours PATH] [--count N] [--only STORY]";
const BUILD_LIMIT: Duration = Duration::from_secs(4 * 3600);

/// A story gets a folder of its own.
type Story = fn(&Setup, &Path) -> Result<(), String>;

#[rustfmt::skip]
const STORIES: &[(&str, Story)] = &[
    ("move", standby::move_ours),
    ("move-etcd", standby::move_etcd),
    ("takeover", standby::takeover_ours),
    ("takeover-etcd", standby::takeover_etcd),
    ("standby-latency", standby::latency::run),
    ("tenants", space::tenants),
    ("auto-free", space::auto_free),
    ("restarts", restarts::run),
];

struct Options {
    ours: Option<PathBuf>,
    count: usize,
    only: Option<String>,
}

/// What all stories use.
struct Setup {
    /// The server under test.
    ours: PathBuf,
    etcdctl: PathBuf,
    apiserver: PathBuf,
    certificates: Certificates,
    /// The number of objects in the story `restarts`.
    count: usize,
}

fn main() -> ExitCode {
    harness::main(USAGE, parse, run)
}

/// Builds what is missing, and runs the stories.
///
/// # Errors
/// If a program cannot be built.
fn run(Options { ours, count, only }: Options) -> Result<bool, String> {
    let work = harness::root().join("target/conformance/work/kube");
    let _ = fs::remove_dir_all(&work);
    let is_given = ours.is_some();
    let ours = our_binary(ours)?;
    let setup = Setup {
        etcdctl: our_tool("etcdctl", &ours, is_given)?,
        ours,
        apiserver: find_apiserver()?,
        certificates: Certificates::make(&work.join("certificates"))?,
        count,
    };
    let mut outcome = Outcome::default();
    let begun = Instant::now();
    for (name, story) in STORIES {
        if only.as_ref().is_none_or(|only| only == name) {
            outcome.case(&format!("kube: {name}"), story(&setup, &work.join(name)));
        }
    }
    outcome.print_total("kube", begun);
    Ok(outcome.success())
}

fn parse(mut args: lexopt::Parser) -> Result<Options, lexopt::Error> {
    let mut options = Options { ours: None, count: 2000, only: None };
    while let Some(arg) = args.next()? {
        match arg {
            Long("ours") => options.ours = Some(args.value()?.into()),
            Long("count") => options.count = args.value()?.parse()?,
            Long("only") => options.only = Some(args.value()?.parse_with(story_name)?),
            _ => return Err(arg.unexpected()),
        }
    }
    Ok(options)
}

fn story_name(text: &str) -> Result<String, String> {
    let names: Vec<&str> = STORIES.iter().map(|(name, _)| *name).collect();
    match names.contains(&text) {
        true => Ok(text.to_owned()),
        false => Err(format!("the stories are {}", names.join(", "))),
    }
}

fn find_apiserver() -> Result<PathBuf, String> {
    const NAME: &str = "kube-apiserver";
    let path = env::var_os("PATH").unwrap_or_default();
    let found = env::split_paths(&path).map(|folder| folder.join(NAME)).find(|it| it.is_file());
    found.map_or_else(|| go_build(NAME, "k8s.io/kubernetes/cmd/kube-apiserver"), Ok)
}

/// Builds a package with the modules of `conformance/kube`, and returns the program.
fn go_build(name: &str, package: &str) -> Result<PathBuf, String> {
    let folder = harness::root().join("target/conformance/kube");
    fs::create_dir_all(&folder).map_err(|e| format!("{}: {e}", folder.display()))?;
    eprintln!("kube: go build {package}; the first time takes many minutes");
    let mut go = Command::new("go");
    go.current_dir(harness::root().join("conformance/kube"));
    go.args(["build", "-o"]).arg(folder.join(name)).arg(package);
    process::run(&mut go, b"", BUILD_LIMIT)?.success("go build")?;
    Ok(folder.join(name))
}
