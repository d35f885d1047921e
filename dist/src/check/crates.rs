//! Uses the crates from outside the workspace: a separate package builds and runs the example of
//! each public crate.
//!
//! Its builds share the workspace's target directory, which has most external crates compiled
//! already.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::UNIX_EPOCH;

use harness::process::{KillOnDrop, lines_of};
use harness::server::{Member, Server, free_port};
use toml::Table;

use super::expect_text;
use crate::command::{TIMEOUT, cargo, output, run};
use crate::release::{Release, VERSION};
use crate::stage::{self, published_name, section, set};
use crate::{Result, files};

/// Depends on the crates by their published names. The `.crate` files stand in for the registry.
pub(super) fn packaged(release: &Release) -> Result {
    let unpacked = release.scratch("unpacked")?;
    let versioned = |name: &str| format!("{}-{VERSION}", published_name(name));
    let mut manifest = consumer_manifest()?;
    for package in stage::published_crates()? {
        let name = published_name(&package.name);
        let versioned = versioned(&package.name);
        files::extract(&release.out.join(format!("crates/{versioned}.crate")), &unpacked)?;
        expect_text(&files::read(&unpacked.join(&versioned).join("NOTICE"))?, "The etcd Authors")?;
        set(section(&mut manifest, "dependencies"), &name, VERSION);
        let patches = section(section(&mut manifest, "patch"), "crates-io");
        set(section(patches, &name), "path", format!("../unpacked/{versioned}"));
    }
    let dir = release.scratch("from-crates")?;
    build_examples(&dir, &manifest, |name| unpacked.join(versioned(name)))?;
    run_examples(&dir)
}

/// Depends on the crates by the names that they have in the repository.
pub(super) fn from_git(release: &Release) -> Result {
    let mut manifest = consumer_manifest()?;
    for package in stage::published_crates()? {
        set(section(section(&mut manifest, "dependencies"), &package.name), "git", git_url());
    }
    let dir = release.scratch("from-git")?;
    build_examples(&dir, &manifest, |name| harness::root().join("crates").join(name))?;
    run_examples(&dir)
}

pub(super) fn install(release: &Release) -> Result {
    let root = release.scratch("install")?;
    let mut install = cargo(&root);
    install.args(["install", "--locked", "--git", &git_url(), "etcd", "--debug", "--root", "."]);
    run(install.arg("--target-dir").arg(harness::target_dir()))?;
    let mut server = Server::launch(&root.join("bin/etcd"), &Member::new(root.join("data")), &[])?;
    server.wait_healthy(TIMEOUT)?;
    server.stop()
}

pub(super) fn publish_dry_run(release: &Release) -> Result {
    let workspace = release.scratch("publish")?;
    stage::write_workspace(release, &workspace)?;
    // Cargo serves the crates from a registry in the target directory, and caches a registry's
    // crates by their version. A new path keeps it from verifying against the sources of an earlier
    // run.
    let target =
        workspace.join(format!("target-{}", UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()));
    let mut publish = cargo(&workspace);
    run(publish
        .args(["publish", "--dry-run", "--workspace", "--allow-dirty", "--target-dir"])
        .arg(&target))?;
    files::remove_dir(&target)
}

fn git_url() -> String {
    format!("file://{}", harness::root().display())
}

/// The separate package, without its dependencies on our crates.
fn consumer_manifest() -> Result<Table> {
    files::read_toml(&harness::root().join("dist/check/consumer.toml"))
}

/// Builds a program `example-CRATE` for each public crate. `sources` returns a crate's directory.
fn build_examples(dir: &Path, manifest: &Table, sources: impl Fn(&str) -> PathBuf) -> Result {
    for (name, listing) in stage::public_crates()? {
        let example = sources(&name).join(format!("examples/{}.rs", listing.example));
        files::copy(&example, &dir.join(format!("src/bin/example-{name}.rs")))?;
    }
    files::write(&dir.join("Cargo.toml"), &manifest.to_string())?;
    // With our versions of external crates, a new release of one can't change the result.
    files::copy_source("Cargo.lock", &dir.join("Cargo.lock"))?;
    run(cargo(dir).args(["build", "--target-dir"]).arg(harness::target_dir()))
}

fn example(dir: &Path, name: &str) -> Command {
    let mut command = Command::new(harness::target_dir().join(format!("debug/example-{name}")));
    command.current_dir(dir);
    command
}

fn run_examples(dir: &Path) -> Result {
    let print = |name| output(&mut example(dir, name));
    print("raft")?;
    expect_text(&print("raft-node")?, "committed: from thread 3")?;
    expect_text(&print("transport")?, "from member 1")?;
    print("wal")?;
    expect_text(&print("wal")?, "replayed entry 1")?;
    run_client_on_server(dir)
}

fn run_client_on_server(dir: &Path) -> Result {
    let [client_url, peer_url] =
        [free_port(), free_port()].map(|port| format!("http://127.0.0.1:{port}"));
    let mut server = example(dir, "server");
    server.args([&client_url, &peer_url]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut server = KillOnDrop::spawn(&mut server)?;
    let line = lines_of(server.0.stdout.take().expect("it is piped")).recv_timeout(TIMEOUT);
    let line = line.map_err(|err| format!("example-server has printed no line: {err}"))?;
    expect_text(&line, "serving")?;
    expect_text(&output(example(dir, "client").arg(client_url))?, "2 seats without an owner")
}
