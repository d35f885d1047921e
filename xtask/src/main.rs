//! `cargo xtask`: this repository's development tasks, which run the same locally and in CI.
//!
//! This program depends on little, so that `tidy` and `cluster` start within seconds. The tests
//! with real processes, the benchmarks and the fuzzer are programs of their own, which it builds
//! and runs.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "reports for people to read")]

mod cluster;
mod fuzz;
mod known_bugs;
mod portable;
mod programs;
mod sim;
mod site;
mod tidy;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

const USAGE: &str = "usage: cargo xtask TASK
  ci [...]            what must be green, as CI runs it; `ci --help` has the options
  tidy                rules of this repository that neither rustc nor clippy knows
  site                build the manual as a site with search in target/site/book; needs mdbook
  portable            the code for macOS and Windows compiles without warnings
  conformance [...]   the official clients, tools and files of etcd against ours
  cases [...]         situations of etcd's users as scripts, with our server and with etcd
  manual [...]        the commands of the tutorials and runbooks in docs
  chart [...]         the Helm chart and the recipe for kubeadm, on a real Kubernetes
  peers               a member of ours in a cluster with etcd: streams, snapshots and leadership both ways
  suite [...]         etcd's own tests, with etcdctl, against clusters of ours and of ours and 3.6
  faults [...]        members as processes, against kills, pauses, cut and slow links, and failing disks
  soak --for DURATION a cluster under load and faults for a long time: nothing may be lost, stop or keep growing
  power [...]         power cuts below ext4, XFS and Btrfs; needs root
  twins [...]         the same story on etcd, on ours and on both mixtures, over long links and on slow disks
  kube [...]          Kubernetes' storage tests and API server on members of ours; their build takes many minutes
  robustness [...]    etcd's robustness suite against our server built with failpoints
  cluster [--learner] three members on this machine, those of Procfile, and a learner beside them
  dist [...]          release archives, Debian packages and crates; `dist --help` has the options
  bench [...]         etcd and ours under the same load
  cost [--record]     instructions and allocations per request, against recorded limits
  known-bugs [...]    put past bugs back, and check that the simulator or a cluster with etcd finds each
  sim [...]           whole clusters against faults, from seeds
  crash [...]         a member's disk after a power failure at each of its operations
  fuzz parsers [--release] [--seconds N] [--seed N] [--input FILE] [TARGET...]
                      libFuzzer on our parsers, for N seconds each
  fuzz http2 [--executions N] [--first-seed F] [--threads T] [--input HEX]
                      the same bytes to http2 and to h2, which must interpret them alike
  raft-scripts [DIR]  replay etcd's raft scripts against the crate raft";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let task = args.first().map_or("help", String::as_str);
    let rest = args.get(1..).unwrap_or_default();
    let result = match task {
        "ci" => ci(rest),
        "tidy" => tidy(),
        "site" => site::run(&root()),
        "portable" => portable::run(&root(), rest),
        "cluster" => cluster::run(&root(), rest),
        "known-bugs" => known_bugs::run(&root(), rest),
        "sim" | "crash" => sim::run(task, rest),
        "fuzz" if rest.first().is_some_and(|subcommand| subcommand == "parsers") => {
            fuzz::run(&rest[1..])
        }
        "help" | "--help" | "-h" => {
            println!("{USAGE}");
            Ok(true)
        }
        _ => match programs::command(task, rest) {
            Some(command) => command.and_then(programs::replace_this_process),
            None => Err(format!("no task {task}\n{USAGE}")),
        },
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(reason) => {
            eprintln!("{reason}");
            ExitCode::FAILURE
        }
    }
}

/// The root of the workspace.
fn root() -> PathBuf {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest.parent().unwrap_or(manifest).to_path_buf()
}

/// The directory in which cargo builds the workspace.
fn target_dir() -> PathBuf {
    root().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// The cargo that has started this program.
fn cargo() -> Command {
    Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

fn ci(args: &[String]) -> Result<bool, String> {
    let script = root().join(".ci/run");
    let status = Command::new("bash").arg(&script).args(args).current_dir(root()).status();
    status.map(|status| status.success()).map_err(|err| format!("{}: {err}", script.display()))
}

fn tidy() -> Result<bool, String> {
    eprintln!("tidy: reading the sources, manifests and documents");
    let findings = tidy::run(&root()).map_err(|err| format!("tidy: {err}"))?;
    for finding in &findings {
        println!("{finding}");
    }
    println!("tidy: {} findings", findings.len());
    Ok(findings.is_empty())
}
