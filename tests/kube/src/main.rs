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
mod restore;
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
type Scenario = fn(&Setup, &Path) -> Result<(), String>;

#[rustfmt::skip]
const SCENARIOS: &[(&str, Scenario)] = &[
    ("reads", reads::run),
    ("move", standby::move_quorate),
    ("move-etcd", standby::move_etcd),
    ("takeover", standby::takeover_quorate),
    ("takeover-etcd", standby::takeover_etcd),
    ("standby-latency", standby::latency::run),
    ("tenants", space::tenants),
    ("auto-free", space::auto_free),
    ("restarts", restarts::run),
    ("restore", restore::run),
];

struct Options {
    quorate: Option<PathBuf>,
    count: usize,
    only: Option<String>,
}

/// What all scenarios use.
struct Setup {
    /// The server under test.
    quorate: PathBuf,
    etcdctl: PathBuf,
    etcdutl: PathBuf,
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
fn run(Options { quorate, count, only }: Options) -> Result<bool, String> {
    let work = harness::root().join("target/conformance/work/kube");
    let _ = fs::remove_dir_all(&work);
    let has_explicit_binary = quorate.is_some();
    let quorate = our_binary(quorate)?;
    let is_selected = |name: &str| only.as_ref().is_none_or(|only| only == name);
    let mut outcome = Outcome::default();
    let started_at = Instant::now();
    if is_selected(STORAGE) {
        storage::run(&quorate, &work.join(STORAGE), &mut outcome)?;
    }
    if SCENARIOS.iter().any(|(name, _)| is_selected(name)) {
        let setup = Setup {
            etcdctl: our_tool("etcdctl", &quorate, has_explicit_binary)?,
            etcdutl: our_tool("etcdutl", &quorate, has_explicit_binary)?,
            quorate,
            apiserver: go::build("kube-apiserver", "k8s.io/kubernetes/cmd/kube-apiserver")?,
            certificates: Certificates::make(&work.join("certificates"))?,
            count,
        };
        for (name, scenario) in SCENARIOS {
            if is_selected(name) {
                outcome.case(&format!("kube: {name}"), scenario(&setup, &work.join(name)));
            }
        }
    }
    Ok(outcome.finish("kube", started_at))
}

fn parse(mut args: lexopt::Parser) -> Result<Options, lexopt::Error> {
    let mut options = Options { quorate: None, count: 2000, only: None };
    while let Some(arg) = args.next()? {
        match arg {
            Long("ours") => options.quorate = Some(args.value()?.into()),
            Long("count") => options.count = args.value()?.parse()?,
            Long("only") => options.only = Some(args.value()?.parse_with(scenario_name)?),
            _ => return Err(arg.unexpected()),
        }
    }
    Ok(options)
}

fn scenario_name(text: &str) -> Result<String, String> {
    let names: Vec<&str> = SCENARIOS.iter().map(|(name, _)| *name).chain([STORAGE]).collect();
    match names.contains(&text) {
        true => Ok(text.to_owned()),
        false => Err(format!("the stories are {}", names.join(", "))),
    }
}
