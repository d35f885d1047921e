//! `cargo xtask chart`: installs the Helm chart with `helm` in a real kube-apiserver, and runs its pods as processes.
//!
//! [`kube`] stands in for the controllers, the kubelet and the network, and [`stories`] are what an operator does. The program
//! runs in namespaces of its own, so it opens no port of the machine.

#![expect(clippy::print_stdout, reason = "reports for people to read")]

mod clients;
mod kube;
mod stories;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};
use std::{env, fs};

use harness::page::Page;
use harness::{Outcome, our_binary, our_tool, process};
use lexopt::prelude::{Long, ValueExt as _};

use crate::kube::Kube;

const USAGE: &str =
    "usage: cargo xtask chart [--ours PATH] [--predecessor PATH] [--only STORY | --manual]
  --predecessor  the server whose volumes the story `takeover` takes over; the default is ours
  --only         objects, scaling, secure, manual or takeover
  --manual       only the stories that together run the commands of docs/helm.md";
/// Set once the program runs in its namespaces.
const IS_INSIDE: &str = "CHART_TEST_IN_NAMESPACES";
/// The time limit for each command, and for each condition that a story waits for.
const PATIENCE: Duration = Duration::from_secs(180);
const UNSHARE: [&str; 3] = ["--map-root-user", "--net", "--mount"];

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

#[derive(Default)]
struct Options {
    ours: Option<PathBuf>,
    predecessor: Option<PathBuf>,
    only: Option<String>,
    is_manual: bool,
}

fn main() -> ExitCode {
    harness::main(USAGE, parse, |options| {
        let work = harness::target_dir().join("chart");
        let is_inside = env::var_os(IS_INSIDE).is_some();
        let result = if is_inside { tell_stories(options, &work) } else { enter(&options, &work) };
        result.map_err(|error| error.to_string())
    })
}

fn parse(mut args: lexopt::Parser) -> std::result::Result<Options, lexopt::Error> {
    let mut options = Options::default();
    while let Some(arg) = args.next()? {
        match arg {
            Long("ours") => options.ours = Some(args.value()?.into()),
            Long("predecessor") => options.predecessor = Some(args.value()?.into()),
            Long("only") => options.only = Some(args.value()?.string()?),
            Long("manual") => options.is_manual = true,
            _ => return Err(arg.unexpected()),
        }
    }
    match &options.only {
        Some(only) if !stories::ALL.iter().any(|(name, _)| name == only) => {
            Err(format!("no story {only:?}").into())
        }
        _ => Ok(options),
    }
}

/// Builds the programs while there is a network, and runs this one again in its namespaces.
fn enter(options: &Options, work: &Path) -> Result<bool> {
    let mut outcome = Outcome::default();
    for (program, args) in [
        ("helm", &["version"][..]),
        ("kubectl", &["version", "--client"]),
        ("kube-apiserver", &["--version"]),
        ("curl", &["--version"]),
        ("unshare", &[&UNSHARE[..], &["ip", "link", "add", "type", "veth"]].concat()),
    ] {
        outcome.skipped.extend(process::succeed(Command::new(program).args(args), PATIENCE).err());
    }
    if !outcome.skipped.is_empty() {
        outcome.print_skipped();
        return Ok(outcome.success());
    }
    let ours = our_binary(options.ours.clone())?;
    for tool in ["etcdctl", "etcdutl"] {
        our_tool(tool, &ours, options.ours.is_some())?;
    }
    if work.exists() {
        fs::remove_dir_all(work)?;
    }
    fs::create_dir_all(work)?;
    let mut inside = Command::new("unshare");
    inside.args(UNSHARE).arg(env::current_exe()?).args(env::args_os().skip(1));
    Ok(inside.arg("--ours").arg(ours).env(IS_INSIDE, "1").status()?.success())
}

fn tell_stories(options: Options, work: &Path) -> Result<bool> {
    let begun = Instant::now();
    let ours = our_binary(options.ours)?;
    let predecessor = options.predecessor.map_or_else(|| Ok(ours.clone()), fs::canonicalize)?;
    let kube = Kube::start(work, ours, predecessor)?;
    let mut outcome = Outcome::default();
    let mut page = Page::open("helm.md")?;
    for (name, story) in stories::ALL {
        let is_chosen = options.only.as_ref().is_none_or(|only| only == name);
        if is_chosen && (!options.is_manual || stories::OF_THE_MANUAL.contains(&name)) {
            let result = kube.namespace(name).and_then(|mut it| story(&mut it, &mut page));
            let explain = |error| format!("{error}\nThe logs are in {}", work.join(name).display());
            outcome.case(name, result.map_err(explain));
        }
    }
    if options.only.is_none() {
        outcome.case("each shell block of helm.md has run", page.has_finished());
    }
    outcome.print_total("chart", begun);
    Ok(outcome.success())
}

/// Fails a story unless `text` contains `part`.
fn expect_text(text: &str, part: &str) -> Result {
    ensure(text.contains(part), &format!("expected {part:?} in {text:?}"))
}

/// Fails a story with `complaint` unless the condition holds.
fn ensure(condition: bool, complaint: &str) -> Result {
    if condition { Ok(()) } else { Err(complaint.into()) }
}
