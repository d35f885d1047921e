//! `--pgo`: builds the server with profile-guided optimisation.
//!
//! A first build counts which branches it takes under a training load, and a second one is optimised for these counts. Code
//! that the training does not reach is optimised for size, so the training should have every kind of frequent request.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use harness::server::{Member, Server, http_post};

use crate::binaries::{self, Arch};
use crate::command::{output, run};
use crate::release::Release;
use crate::{Result, files};

/// The arguments of `benchmark` for each load of the training. Its keys are binary: few lie between A and z, and many before ÿ.
const LOADS: [&str; 12] = [
    "--conns 1 --clients 1 put --key-size 32 --val-size 256 --key-space-size 1000000 --total 5000",
    "--conns 100 --clients 1000 put --key-size 32 --val-size 256 --key-space-size 1000000 --total 200000",
    "--conns 10 --clients 100 put --key-size 32 --val-size 2048 --key-space-size 1000 --total 50000 --compact-interval 500ms",
    "--conns 10 --clients 100 txn-put --key-size 32 --val-size 256 --txn-ops 4 --key-space-size 10000 --total 20000",
    "--conns 10 --clients 100 stm --isolation s --keys 10000 --total 20000",
    "--conns 100 --clients 1000 range key --consistency l --total 200000",
    "--conns 100 --clients 1000 range key --consistency s --total 200000",
    "--conns 10 --clients 10 range A z --total 1000",
    "--conns 10 --clients 10 range A ÿ --limit 500 --total 300",
    "--conns 10 --clients 100 lease-keepalive --total 50000",
    "--conns 10 --clients 10 watch --streams 10 --watch-per-stream 100 --put-total 1000",
    "--conns 10 --clients 10 watch-get --watchers 1000",
];

/// Requests to the JSON gateway before and after the loads: the key `key` for the ranges, and a list of all keys.
const PUT_KEY: (&str, &str) = ("/v3/kv/put", r#"{"key":"a2V5","value":"dmFsdWU="}"#);
const LIST: (&str, &str) = ("/v3/kv/range", r#"{"key":"AA==","range_end":"AA==","limit":50000}"#);

/// Leaves out the targets of indirect calls. LLVM writes them only at a normal exit, and cannot read a file that lacks them.
const NO_VALUE_PROFILE: &str = "-Cllvm-args=-disable-vp";

const START_LIMIT: Duration = Duration::from_secs(120);

/// Builds the server for this machine's architecture, and returns its path.
pub(crate) fn build(release: &Release, arch: Arch) -> Result<PathBuf> {
    let mut merge = profdata()?;
    let benchmark = harness::cargo_build(&["--release"], "release", "benchmark")?;
    eprintln!("dist: building a server that counts its branches");
    // With relocated counters, the counts go straight to a file. The server ends by a signal, and would not write them.
    let flags = ["-Cprofile-generate", "-Cllvm-args=-runtime-counter-relocation", NO_VALUE_PROFILE];
    let counting = compile(arch, &release.work.join("pgo-counting"), &flags)?;

    let (counts, data) = (release.scratch("pgo-counts")?, release.scratch("pgo-data")?);
    for size in [1, 3] {
        let member =
            |number| Member::named(&format!("n{number}"), data.join(format!("{size}-{number}")));
        train(&counting, &benchmark, &(1..=size).map(member).collect::<Vec<_>>(), &counts)?;
    }
    files::remove_folder(&data)?;
    let profile = release.work.join("etcd.profdata");
    run(merge.arg("merge").arg("--output").args([&profile, &counts]))?;

    eprintln!("dist: building the server with the profile");
    let flag = format!("-Cprofile-use={}", profile.display());
    compile(arch, &release.work.join("pgo-optimised"), &[&flag, NO_VALUE_PROFILE])
}

/// Rust's own `llvm-profdata`. That of another LLVM release could not read the counts.
pub(crate) fn profdata() -> Result<Command> {
    binaries::llvm_tool("llvm-profdata")?
        .ok_or_else(|| "llvm-profdata is missing: rustup component add llvm-tools".to_owned())
}

/// Builds the server with more flags for the compiler. Each set of flags has its own folder, so that its results are kept.
fn compile(arch: Arch, folder: &Path, flags: &[&str]) -> Result<PathBuf> {
    let given = std::env::var("RUSTFLAGS").unwrap_or_default();
    let flags: Vec<&str> = given.split_whitespace().chain(flags.iter().copied()).collect();
    let mut build = binaries::static_build(arch, folder, &["etcd"]);
    run(build.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f")))?;
    Ok(binaries::built_in(arch, folder).join("etcd"))
}

/// Runs all loads on a cluster of these members, and restarts it once. Each process leaves a file in `counts`.
fn train(server: &Path, benchmark: &Path, members: &[Member], counts: &Path) -> Result {
    let post = |(path, json)| match http_post(members[0].client_port, path, json) {
        Ok(answer) if answer.contains(r#"{"header":"#) => Ok(()),
        Ok(answer) => Err(format!("training: {path}: {answer}")),
        Err(error) => Err(format!("training: {path}: {error}")),
    };
    let cluster = start(server, members, counts)?;
    post(PUT_KEY)?;
    let endpoints = members.iter().map(Member::endpoint).collect::<Vec<_>>().join(",");
    for (number, load) in (1..).zip(LOADS) {
        eprintln!(
            "dist: training a cluster of {}, load {number} of {}",
            members.len(),
            LOADS.len()
        );
        output(Command::new(benchmark).args(["--endpoints", &endpoints]).args(load.split(' ')))?;
    }
    post(LIST)?;
    cluster.into_iter().for_each(Server::kill);
    start(server, members, counts)?.into_iter().try_for_each(Server::stop)
}

fn start(server: &Path, members: &[Member], counts: &Path) -> Result<Vec<Server>> {
    // %p is the id of the process, and %c keeps the file up to date.
    let pattern = counts.join("%p%c.profraw").display().to_string();
    Server::start_cluster_with(
        server,
        members,
        &[],
        &[("LLVM_PROFILE_FILE", &pattern)],
        START_LIMIT,
    )
}
