//! `cargo xtask kube`: Kubernetes' storage tests, and scenarios in which a real kube-apiserver uses
//! members of ours.
//!
//! Both are built from the Go modules that `conformance/kube` names, which takes many minutes the
//! first time.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "reports for people to read")]

mod apiserver;
mod go;
mod reads;
mod restarts;
mod rig;
mod space;
mod standby;
mod storage;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use harness::certificates::Certificates;
use harness::{Outcome, our_binary, our_tool};
use lexopt::prelude::{Long, ValueExt as _};

const USAGE: &str = "usage: cargo xtask kube [--ours PATH] [--count N] [--only STORY]";
/// The name that `--only` has for the storage tests. They need no API server.
const STORAGE: &str = "storage";

/// A scenario gets a directory of its own.
type Story = fn(&Setup, &Path) -> Result<(), String>;

#[rustfmt::skip]
const STORIES: &[(&str, Story)] = &[
    ("reads", reads::run),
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

/// What all scenarios use.
struct Setup {
    /// The server under test.
    ours: PathBuf,
    etcdctl: PathBuf,
    apiserver: PathBuf,
    certificates: Certificates,
    /// The number of objects in the scenario `restarts`.
    count: usize,
}

fn main() -> ExitCode {
    harness::main(USAGE, parse, run)
}

/// Builds what is missing, and runs the storage tests and the scenarios.
///
/// # Errors
/// If a binary cannot be built.
fn run(Options { ours, count, only }: Options) -> Result<bool, String> {
    let work = harness::root().join("target/conformance/work/kube");
    let _ = fs::remove_dir_all(&work);
    let is_given = ours.is_some();
    let ours = our_binary(ours)?;
    let is_wanted = |name: &str| only.as_ref().is_none_or(|only| only == name);
    let mut outcome = Outcome::default();
    let begun = Instant::now();
    if is_wanted(STORAGE) {
        storage::run(&ours, &work.join(STORAGE), &mut outcome)?;
    }
    if STORIES.iter().any(|(name, _)| is_wanted(name)) {
        let setup = Setup {
            etcdctl: our_tool("etcdctl", &ours, is_given)?,
            ours,
            apiserver: go::build("kube-apiserver", "k8s.io/kubernetes/cmd/kube-apiserver")?,
            certificates: Certificates::make(&work.join("certificates"))?,
            count,
        };
        for (name, story) in STORIES {
            if is_wanted(name) {
                outcome.case(&format!("kube: {name}"), story(&setup, &work.join(name)));
            }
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
    let names: Vec<&str> = STORIES.iter().map(|(name, _)| *name).chain([STORAGE]).collect();
    match names.contains(&text) {
        true => Ok(text.to_owned()),
        false => Err(format!("the stories are {}", names.join(", "))),
    }
}
