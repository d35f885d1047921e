//! `--pgo`: builds the server with profile-guided optimisation (PGO).
//!
//! An instrumented build records a branch profile under a training workload, and a second build is
//! optimised with it. Code that the training does not reach is optimised for size. So the
//! Kubernetes workload, which is most of the training, is followed by the common requests that it
//! lacks.
//!
//! The profile depends on timing. So a release keeps it, and `--pgo-profile` repeats the second
//! build alone.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use harness::server::{Member, Server, http_post};

use crate::binaries::{self, Arch};
use crate::command::{output, run};
use crate::release::{NAME, Release, VERSION};
use crate::{Result, files};

/// The arguments of `bench` for three members with mTLS. They must keep up despite the
/// instrumentation, even on a small machine.
const KUBERNETES: &str = "--only kubernetes --rounds 1 --nodes 2000 --seconds 30";

/// The arguments of `benchmark` for a single-member cluster without TLS. Its keys are binary, and
/// few lie between A and z.
const BENCHMARK_WORKLOADS: [&str; 6] = [
    "--conns 1 --clients 1 put --key-size 32 --val-size 256 --key-space-size 1000000 --total 5000",
    "--conns 100 --clients 1000 put --key-size 32 --val-size 256 --key-space-size 1000000 --total 100000",
    "--conns 100 --clients 1000 range key --consistency l --total 100000",
    "--conns 100 --clients 1000 range key --consistency s --total 100000",
    "--conns 10 --clients 10 range A z --total 1000",
    "--conns 10 --clients 100 lease-keepalive --total 20000",
];

/// Requests to the JSON gateway before and after the loads: the key `key` for the ranges, and a
/// list of all keys.
const PUT_KEY: (&str, &str) = ("/v3/kv/put", r#"{"key":"a2V5","value":"dmFsdWU="}"#);
const LIST: (&str, &str) = ("/v3/kv/range", r#"{"key":"AA==","range_end":"AA==","limit":50000}"#);

/// Leaves out the targets of indirect calls. LLVM writes them only at a normal exit, and cannot
/// read a file that lacks them.
const NO_VALUE_PROFILE: &str = "-Cllvm-args=-disable-vp";

const PROFILE_FILE_VARIABLE: &str = "LLVM_PROFILE_FILE";
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// Builds the server for this machine's architecture, and returns its path. Without a
/// `saved_profile`, it trains first.
pub(crate) fn build(
    release: &Release,
    arch: Arch,
    saved_profile: Option<&Path>,
) -> Result<PathBuf> {
    let source = match saved_profile {
        Some(saved_profile) => saved_profile.to_owned(),
        None => train(release, arch)?,
    };
    // A file that is no profile must end the build, whatever the compiler would make of it.
    output(profdata()?.arg("show").arg(&source))?;
    // The path is among the compiler's flags, so it must be the same in a rebuild.
    let profile = release.out.join(format!("{NAME}-{VERSION}-{}.profdata", arch.name));
    files::copy_content(&source, &profile)?;
    eprintln!("dist: building the server with the profile");
    let flag = format!("-Cprofile-use={}", profile.display());
    compile(arch, &release.work.join("pgo-optimised"), &[&flag, NO_VALUE_PROFILE])
}

/// Builds an instrumented server, runs the workloads on it, and returns the path of the profile.
fn train(release: &Release, arch: Arch) -> Result<PathBuf> {
    let mut merge = profdata()?;
    let bench = harness::release_build("bench")?;
    let benchmark = harness::release_build("benchmark")?;
    eprintln!("dist: building a server that counts its branches");
    // With relocated counters, the counts go straight to a file. Members are killed by a signal,
    // and would not write them.
    let flags = ["-Cprofile-generate", "-Cllvm-args=-runtime-counter-relocation", NO_VALUE_PROFILE];
    let instrumented_server = compile(arch, &release.work.join("pgo-counting"), &flags)?;

    let raw_profile_dir = release.scratch("pgo-counts")?;
    // %p is the ID of the process, and %c keeps the file up to date.
    let pattern = raw_profile_dir.join("%p%c.profraw").display().to_string();
    train_on_kubernetes(&instrumented_server, &bench, &pattern)?;
    let data = release.scratch("pgo-data")?;
    train_on_benchmark_workloads(
        &instrumented_server,
        &benchmark,
        &Member::new(data.join("member")),
        &pattern,
    )?;
    files::remove_dir(&data)?;
    let profile = release.work.join("etcd.profdata");
    run(merge.arg("merge").arg("--output").args([&profile, &raw_profile_dir]))?;
    Ok(profile)
}

/// Rust's own `llvm-profdata`. That of another LLVM release could not read the raw profiles.
pub(crate) fn profdata() -> Result<Command> {
    binaries::llvm_tool("llvm-profdata")?
        .ok_or_else(|| "llvm-profdata is missing: rustup component add llvm-tools".to_owned())
}

/// Builds the server with more flags for the compiler. Each set of flags has its own directory, so
/// that its results are kept.
fn compile(arch: Arch, dir: &Path, flags: &[&str]) -> Result<PathBuf> {
    let env_flags = std::env::var("RUSTFLAGS").unwrap_or_default();
    let flags: Vec<&str> = env_flags.split_whitespace().chain(flags.iter().copied()).collect();
    let mut build = binaries::static_build(arch, dir, &["etcd"]);
    run(build.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f")))?;
    Ok(binaries::built_in(arch, dir).join("etcd"))
}

/// Runs the load of Kubernetes. The members inherit the `pattern` for their raw profiles from
/// `bench`.
fn train_on_kubernetes(server: &Path, bench: &Path, pattern: &str) -> Result {
    eprintln!("dist: training three members on the load of Kubernetes");
    // Only the earlier release watches with previous values.
    for release in ["1.37", "1.38"] {
        let mut bench = Command::new(bench);
        bench.args(KUBERNETES.split(' ')).args(["--kubernetes", release]);
        bench.env(PROFILE_FILE_VARIABLE, pattern);
        // The server also runs in place of etcd. So the load runs twice, and etcd need not be
        // built.
        run(bench.arg("--ours").arg(server).arg("--etcd").arg(server))?;
    }
    Ok(())
}

/// Runs the plain loads on one member, and restarts it.
fn train_on_benchmark_workloads(
    server: &Path,
    benchmark: &Path,
    member: &Member,
    pattern: &str,
) -> Result {
    let start = || {
        let mut server =
            Server::launch_with(server, member, &[], &[(PROFILE_FILE_VARIABLE, pattern)])?;
        server.wait_healthy(START_TIMEOUT).map(|()| server)
    };
    let post = |(path, json)| match http_post(member.client_port, path, json) {
        Ok(response) if response.contains(r#"{"header":"#) => Ok(()),
        Ok(response) => Err(format!("training: {path}: {response}")),
        Err(error) => Err(format!("training: {path}: {error}")),
    };
    let running = start()?;
    post(PUT_KEY)?;
    let endpoint = member.endpoint();
    for workload in BENCHMARK_WORKLOADS {
        eprintln!("dist: training one member on {workload}");
        output(Command::new(benchmark).args(["--endpoints", &endpoint]).args(workload.split(' ')))?;
    }
    post(LIST)?;
    running.kill();
    start()?.stop()
}
