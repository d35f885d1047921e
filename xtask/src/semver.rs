//! `cargo xtask semver`: compares the public crates with each release, by cargo-semver-checks.
//!
//! Left to itself, the tool would compile each crate of each release in a directory of its own,
//! with the newest versions of the dependencies. So this task has rustdoc describe the crates, with
//! their lock file and in one directory, and passes the descriptions to the tool.
//!
//! The tool sees neither the types of parameters and fields, nor items that a crate exports from
//! another. The programs in `tests/released` check those, and `cargo xtask exposed` lists the
//! latter.

mod releases;
mod report;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use releases::Release;
use report::BreakingChange;

/// The public crates. The last two are public as a whole, because `wal` needs the one and `server`
/// exports the other.
pub(crate) const CRATES: [&str; 8] =
    ["client", "raft", "raft-node", "server", "transport", "wal", "platform", "tls"];

/// The version whose checks the list of accepted breaks names. It must read the JSON of the pinned
/// toolchain's rustdoc.
const TOOL: &str = "cargo-semver-checks@0.51.0";
/// The tool's exit code if it has found breaks.
const FOUND_BREAKS: i32 = 100;
/// The flags with which the tool would run rustdoc.
pub(crate) const RUSTDOC_FLAGS: &str = "-Z unstable-options --output-format=json --cap-lints=allow \
                                        --document-private-items --document-hidden-items";

pub(crate) fn run(root: &Path, args: &[String]) -> Result<bool, String> {
    if !args.is_empty() {
        return Err("usage: cargo xtask semver".to_owned());
    }
    let mut releases = releases::parse(releases::LIST)?;
    releases.retain(|release| is_in_history(root, release.commit));
    let mut passed = 0;
    let mut failed = 0;
    if !releases.is_empty() {
        require_tool()?;
        let dir = root.join("target/semver");
        let current = dir.join("current");
        generate_rustdoc_json(root, &dir, &current)?;
        let cache_dir = dir.join("releases").join(rustdoc_version()?);
        for release in &releases {
            let sources = extract(root, release.commit, &dir)?;
            let released = cache_dir.join(release.commit);
            if !crates_in(&sources).all(|name| description(&released, name).exists()) {
                generate_rustdoc_json(&sources, &dir, &released)?;
            }
            for name in crates_in(&sources) {
                let breaking_changes =
                    compare(&description(&released, name), &description(&current, name))?;
                if report_result(release, name, &breaking_changes) {
                    passed += 1;
                } else {
                    failed += 1;
                }
            }
        }
    }
    if failed > 0 {
        println!(
            "Programs of a release would no longer compile: see \"Public API\" in CONTRIBUTING.md."
        );
    }
    println!("semver: {passed} passed, {failed} failed");
    Ok(failed == 0)
}

/// Whether git has a commit. Says so if it has not.
fn is_in_history(root: &Path, commit: &str) -> bool {
    let mut git = Command::new("git");
    git.current_dir(root).args(["cat-file", "-e", commit]).stderr(Stdio::null());
    let is_there = run_command(&mut git).is_ok();
    if !is_there {
        println!(
            "!! skipped: release {commit} is not checked, because this checkout lacks its commit; \
             use a full clone, or run `git fetch --unshallow`"
        );
    }
    is_there
}

fn require_tool() -> Result<(), String> {
    run_command(crate::cargo().args(["semver-checks", "--version"]))
        .map_err(|reason| format!("{reason}\ninstall the tool: cargo install --locked {TOOL}"))
}

/// The public crates that exist in these sources.
fn crates_in(sources: &Path) -> impl Iterator<Item = &'static str> {
    CRATES.into_iter().filter(|name| sources.join("crates").join(name).is_dir())
}

/// Writes the files of a commit below `dir`, and returns where they are.
fn extract(root: &Path, commit: &str, dir: &Path) -> Result<PathBuf, String> {
    let sources = dir.join("sources");
    let archive = dir.join("sources.tar");
    make_empty(&sources)?;
    let mut git = Command::new("git");
    run_command(git.current_dir(root).args(["archive", "--output"]).arg(&archive).arg(commit))?;
    run_command(Command::new("tar").current_dir(&sources).arg("-xf").arg(&archive))?;
    Ok(sources)
}

/// The version of rustdoc. A release never changes, so its descriptions hold for as long as this
/// does.
fn rustdoc_version() -> Result<String, String> {
    let output = Command::new("rustdoc").arg("--version").output();
    let output = output.map_err(|err| format!("rustdoc: {err}"))?.stdout;
    let version = String::from_utf8_lossy(&output).split_whitespace().nth(1).map(str::to_owned);
    version.ok_or_else(|| "rustdoc does not tell its version".to_owned())
}

/// Has rustdoc describe the public crates of `sources`, which it builds below `dir`, and puts
/// the results into `descriptions`.
fn generate_rustdoc_json(sources: &Path, dir: &Path, descriptions: &Path) -> Result<(), String> {
    eprintln!("semver: describing the crates in {}", descriptions.display());
    let build = dir.join("build");
    let cargo = |task: &str| {
        let mut cargo = crate::cargo();
        cargo.current_dir(sources).args([task, "--locked", "--quiet", "--target-dir"]).arg(&build);
        cargo
    };

    // Cargo tells the crates of two commits apart only by their versions and the times of their
    // files, which is not enough.
    let mut clean = cargo("clean");
    let crates = sources.join("crates");
    for entry in fs::read_dir(&crates).map_err(path_error(&crates))? {
        let entry = entry.map_err(path_error(&crates))?;
        if entry.path().join("Cargo.toml").exists() {
            clean.arg("--package").arg(entry.file_name());
        }
    }
    run_command(&mut clean)?;

    let mut doc = cargo("doc");
    doc.args(["--lib", "--no-deps"]);
    // A stable rustdoc writes JSON only with this variable.
    doc.env("RUSTC_BOOTSTRAP", "1").env("RUSTDOCFLAGS", RUSTDOC_FLAGS);
    for name in crates_in(sources) {
        doc.args(["--package", name]);
    }
    run_command(&mut doc)?;

    make_empty(descriptions)?;
    for name in crates_in(sources) {
        let written = description(&build.join("doc"), name);
        // The descriptions may be on another file system.
        let copied = fs::copy(&written, description(descriptions, name));
        copied.and_then(|_| fs::remove_file(&written)).map_err(path_error(&written))?;
    }
    Ok(())
}

/// The file in which rustdoc describes a crate.
pub(crate) fn description(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!("{}.json", name.replace('-', "_")))
}

/// Runs the tool on two descriptions of a crate.
fn compare(released: &Path, current: &Path) -> Result<Vec<BreakingChange>, String> {
    let mut tool = crate::cargo();
    // By the version numbers alone, the tool would allow any break between 0.1 and 0.2.
    tool.args(["semver-checks", "--release-type", "minor", "--color", "never"]);
    tool.arg("--baseline-rustdoc").arg(released).arg("--current-rustdoc").arg(current);
    let output = tool.output().map_err(|err| format!("cargo semver-checks: {err}"))?;
    let report = String::from_utf8_lossy(&output.stdout);
    let breaking_changes = report::parse(&report);
    let expected_code = if breaking_changes.is_empty() { 0 } else { FOUND_BREAKS };
    if output.status.code() != Some(expected_code) {
        let errors = String::from_utf8_lossy(&output.stderr);
        let status = output.status;
        return Err(format!(
            "{report}{errors}{tool:?} has ended with {status}; this task expects {TOOL}"
        ));
    }
    Ok(breaking_changes)
}

/// Prints the result for a crate, and returns whether all of its breaks are accepted.
fn report_result(release: &Release<'_>, name: &str, breaking_changes: &[BreakingChange]) -> bool {
    let commit = release.commit;
    let new: Vec<&BreakingChange> =
        breaking_changes.iter().filter(|change| !release.accepts(name, change)).collect();
    if new.is_empty() {
        println!("ok   {name} since {commit}, with {} accepted findings", breaking_changes.len());
        return true;
    }
    println!("FAIL {name} since {commit}");
    for BreakingChange { check, item } in new {
        println!("     {check}: {item}");
    }
    false
}

pub(crate) fn run_command(command: &mut Command) -> Result<(), String> {
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{command:?} has ended with {status}")),
        Err(err) => Err(format!("{command:?} does not run: {err}")),
    }
}

fn make_empty(dir: &Path) -> Result<(), String> {
    if dir.exists() {
        fs::remove_dir_all(dir).map_err(path_error(dir))?;
    }
    fs::create_dir_all(dir).map_err(path_error(dir))
}

/// Makes an error name its file.
pub(crate) fn path_error(path: &Path) -> impl Fn(io::Error) -> String {
    move |err| format!("{}: {err}", path.display())
}
