//! Compares the cost of a request at the front door alone: `http2` and `rpc` against tonic, each on one thread
//! without a member behind it. A third server of ours has its puts answered by another thread, as in a member.
//!
//! All answer with the same bytes. They take turns, and for each the least CPU time of all rounds
//! counts, because that round was disturbed least by the rest of the machine.

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use harness::process::{self, KillOnDrop};
use harness::server::free_port;
use harness::tools::Tools;
use harness::{Outcome, target_dir, wait_for};

use super::{Load, PUT, RANGE, benchmark, cpu_seconds, digits, load, read_report};

/// The most CPU time that ours may need, as a fraction of tonic's.
const PART_MAX: f64 = 0.25;
const ROUNDS: usize = 8;
/// How long a server may take until it listens.
const START_MAX: Duration = Duration::from_secs(10);

const SIZES: [u64; 2] = [40_000, 10_000];
const LOADS: &[Load] = &[
    load("echo", "serializable range, 100 clients, 1 connection", [1, 100], RANGE, SIZES),
    load("echo", "serializable range, 1,000 clients, 100 connections", [100, 1000], RANGE, SIZES),
    load("echo", "put, 100 clients, 1 connection", [1, 100], PUT, SIZES),
    load("echo", "put, 1,000 clients, 100 connections", [100, 1000], PUT, SIZES),
];

/// A server of this comparison.
struct Server {
    name: &'static str,
    child: KillOnDrop,
    endpoint: String,
}

impl Server {
    fn start(name: &'static str, program: &Path, mode: Option<&str>) -> Result<Self, String> {
        let port = free_port();
        let endpoint = format!("127.0.0.1:{port}");
        let child = Command::new(program).arg(&endpoint).args(mode).stdin(Stdio::null()).spawn();
        let child = child.map_err(|e| format!("{}: {e}", program.display()))?;
        let server = Self { name, child: KillOnDrop(child), endpoint };
        let connect = || TcpStream::connect(&server.endpoint).ok();
        let connected = wait_for(START_MAX, Duration::from_millis(10), connect);
        connected.map(|_| server).ok_or_else(|| format!("{name} does not listen"))
    }

    /// The server's CPU time for each request, in microseconds.
    fn drive(&self, tools: &Tools, load: &Load, quick: bool) -> Result<f64, String> {
        let before = cpu_seconds(self.child.0.id())?;
        let size = load.size(quick);
        read_report(&benchmark(tools, &self.endpoint, &load.args(size))?)?;
        Ok((cpu_seconds(self.child.0.id())? - before) * 1e6 / size as f64)
    }
}

/// Measures all loads, and returns the table.
pub(super) fn run(tools: &Tools, quick: bool, outcome: &mut Outcome) -> Result<String, String> {
    let tonic = tonic()?;
    let ours = ours()?;
    let servers = [
        Server::start("tonic", &tonic, None)?,
        Server::start("ours", &ours, None)?,
        Server::start("ours, handed over", &ours, Some("hand-over"))?,
    ];
    let mut text = "| server CPU each, us | tonic | ours | ours/tonic | \
        ours, answered by another thread |\n|---|---:|---:|---:|---:|\n"
        .to_owned();
    for load in LOADS {
        // Ours can only pass puts to another thread.
        let servers = if load.command == PUT { &servers[..] } else { &servers[..2] };
        let best = least(tools, load, servers, quick, outcome);
        let [Some(tonic), Some(ours), ..] = best[..] else { continue };
        let part = ours / tonic;
        let handed_over = best.get(2).copied().flatten().map_or_else(|| "-".to_owned(), digits);
        let tonic = digits(tonic);
        let ours = digits(ours);
        let title = load.title;
        text.push_str(&format!("| {title} | {tonic} | {ours} | {part:.2} | {handed_over} |\n"));
        let result = if part <= PART_MAX { Ok(()) } else { Err(format!("{part:.2}")) };
        outcome.case(&format!("echo, {title}: at most {PART_MAX} of tonic's CPU"), result);
    }
    Ok(text)
}

/// The least CPU time per request for each of the servers.
fn least(
    tools: &Tools,
    load: &Load,
    servers: &[Server],
    quick: bool,
    outcome: &mut Outcome,
) -> Vec<Option<f64>> {
    let mut best: Vec<Option<f64>> = vec![None; servers.len()];
    for round in 1..=ROUNDS {
        for (server, best) in servers.iter().zip(&mut best) {
            let name = format!("echo, {} against {}", load.title, server.name);
            eprintln!("bench: {name}, round {round}");
            let cost = server.drive(tools, load, quick);
            if let Ok(cost) = cost {
                *best = Some(best.map_or(cost, |best| best.min(cost)));
            }
            outcome.case(&name, cost.map(drop));
        }
    }
    best
}

fn ours() -> Result<PathBuf, String> {
    let what = ["--profile", crate::PROFILE, "-p", "rpc", "--example", "echo"];
    build(&harness::root(), &what, &target_dir())?;
    Ok(target_dir().join(crate::PROFILE).join("examples/echo"))
}

fn tonic() -> Result<PathBuf, String> {
    let folder = target_dir().join("bench-echo");
    build(&harness::root().join("conformance/tonic-echo"), &["--release"], &folder)?;
    Ok(folder.join("release/tonic-echo"))
}

fn build(source: &Path, what: &[&str], target: &Path) -> Result<(), String> {
    eprintln!("bench: cargo build {} in {}", what.join(" "), source.display());
    let mut cargo = harness::cargo();
    cargo.current_dir(source).args(["build", "--locked"]).args(what);
    cargo.arg("--target-dir").arg(target);
    process::run(&mut cargo, b"", Duration::from_secs(3600))?.success("cargo build").map(drop)
}
