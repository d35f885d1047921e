//! Part `rust`: tests the real server and ours with a program that uses the crate `etcd-client`,
//! and with the crate's own tests from its published source. A test that passes with etcd must pass
//! with ours.
//!
//! The build of that crate calls protoc, which `conformance/protoc` replaces. Neither is a member
//! of the workspace, whose tests need only Rust and a C compiler.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use harness::tools::Tools;
use harness::{Outcome, Port, process};

use super::Setup;

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, quorate, work, .. } = *setup;
    let protoc = build(tools, "protoc", "protoc", None)?;
    let client = build(tools, "rust", "rustclient", Some(&protoc))?;
    for (name, server) in [("real", tools.bin("etcd")), ("ours", quorate.to_path_buf())] {
        let ports = Port::reserve_pair();
        let mut command = Command::new(&client);
        command.arg(server).arg(work.join(name)).arg(ports[0].number().to_string());
        let output = process::run(&mut command, b"", Duration::from_secs(300))?;
        outcome.lines(&format!("rust, {name}"), &output);
    }
    upstream_tests(setup, &protoc, outcome)
}

/// Runs the crate's own tests with both servers.
fn upstream_tests(setup: &Setup<'_>, protoc: &Path, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, quorate, work, .. } = *setup;
    let netns = tools.alone()?;
    if !netns.has_network {
        outcome
            .skipped
            .push("rust, the crate's tests: they need a network of their own".to_owned());
        return Ok(());
    }
    let tests = build_tests(tools, protoc)?;
    let run = |server: &Path, name: &str| {
        let mut command = netns.command();
        command.arg(tools.source.join("rust/suite.sh"));
        command.arg(server).arg(tools.bin("etcdctl")).arg(work.join(name)).args(&tests);
        let output = process::run(&mut command, b"", Duration::from_secs(300))?;
        output.success(&format!("etcd-client's tests, {name}"))
    };
    let reference = run(&tools.bin("etcd"), "tests-real")?;
    let actual = run(quorate, "tests-ours")?;
    let reference = parse_results(&reference);
    let actual = parse_results(&actual);
    for (test, _) in reference.iter().filter(|(_, passed)| **passed) {
        let result = match actual.get(test) {
            Some(true) => Ok(()),
            _ => Err("passes with etcd".to_owned()),
        };
        outcome.case(&format!("rust, etcd-client's {test}"), result);
    }
    Ok(())
}

/// The tests in a report of Rust's test harness, and whether they passed.
fn parse_results(report: &str) -> BTreeMap<&str, bool> {
    let mut results = BTreeMap::new();
    // The output of a test may come between its name and its result.
    let mut test = None;
    for line in report.lines() {
        if let Some((name, _)) = line.strip_prefix("test ").and_then(|rest| rest.split_once(" ..."))
        {
            test = Some(name.split(" - ").next().unwrap_or(name));
        }
        let passed = line.ends_with("ok");
        if (passed || line.ends_with("FAILED"))
            && let Some(test) = test.take()
        {
            results.insert(test, passed);
        }
    }
    results
}

/// Builds the tests in the crate's source, which cargo has fetched.
fn build_tests(tools: &Tools, protoc: &Path) -> Result<Vec<PathBuf>, String> {
    let mut cargo = harness::cargo();
    cargo.current_dir(tools.source.join("rust"));
    cargo.args(["metadata", "--format-version=1", "--locked"]);
    let json =
        process::run(&mut cargo, b"", Duration::from_secs(300))?.success("cargo metadata")?;
    let json: serde_json::Value = serde_json::from_str(&json).map_err(|e| e.to_string())?;
    let packages = json["packages"].as_array().into_iter().flatten();
    let manifest = packages
        .filter(|package| package["name"] == "etcd-client")
        .find_map(|package| package["manifest_path"].as_str());
    let manifest = manifest.ok_or("no source of etcd-client")?;
    let target = harness::root().join("target/conformance/rust");
    let mut cargo = harness::cargo();
    cargo.args(["test", "--no-run", "--tests", "--locked", "--message-format=json"]);
    cargo.args(["--manifest-path", manifest]).env("CARGO_TARGET_DIR", target);
    cargo.env("PROTOC", protoc).current_dir(&tools.work);
    let lines = process::run(&mut cargo, b"", Duration::from_secs(900))?.success("cargo test")?;
    let artifacts = lines.lines().filter_map(|line| serde_json::from_str(line).ok());
    let tests = artifacts.filter_map(|artifact: serde_json::Value| {
        let is_test = artifact["target"]["kind"][0] == "test";
        artifact["executable"].as_str().filter(|_| is_test).map(PathBuf::from)
    });
    Ok(tests.collect())
}

/// Builds the package in this directory, and returns the path of its program.
fn build(tools: &Tools, dir: &str, binary: &str, protoc: Option<&Path>) -> Result<PathBuf, String> {
    let target = harness::root().join("target/conformance/rust");
    // Several checkouts may share the target directory, and cargo cannot tell their sources apart.
    for task in ["clean", "build"] {
        let mut cargo = harness::cargo();
        cargo.current_dir(tools.source.join(dir)).env("CARGO_TARGET_DIR", &target);
        cargo.args([task, "--quiet", "--locked", "--package", binary]);
        cargo.envs(protoc.map(|protoc| ("PROTOC", protoc)));
        process::run(&mut cargo, b"", Duration::from_secs(900))?.success("cargo")?;
    }
    Ok(target.join("debug").join(binary))
}

#[cfg(test)]
mod tests {
    use super::parse_results;

    #[test]
    fn test_output_is_not_mistaken_for_a_verdict() {
        let report = "test a ... ok\ntest b ... a line\nok\ntest c ... FAILED\ntest d - should panic ... ok\ntest result: FAILED. 3 passed\n";
        let expected = [("a", true), ("b", true), ("c", false), ("d", true)];
        assert_eq!(parse_results(report).into_iter().collect::<Vec<_>>(), expected);
    }
}
