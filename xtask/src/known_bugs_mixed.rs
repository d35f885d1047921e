//! `known-bugs mixed [NAME...]`: compiles all bugs of `crates/etcd/known-bugs.txt` into one server, and lets the random
//! test of mixed clusters search for each.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Instant;

use crate::known_bugs;

/// The server takes its bug from this environment variable.
const VARIABLE: &str = "KNOWN_BUG";

/// For each bug, the release of etcd and the kinds of request. 3.5.21 is for bugs that no supported release shows in this test.
const SEARCHES: [(&str, &str, &str); 6] = [
    ("client-bytes", "3.5.36", "spellings"),
    ("txn-rules", "3.5.21", "users"),
    ("failed-range", "3.6.18", "ranges,compactions"),
    ("under-alarm", "3.5.21", "users,lasting-alarms"),
    ("second-learner", "3.5.37", "members,second-learner"),
    ("learner-update", "3.5.21", "members"),
];

/// What the test prints when members differ or stop. Any other failure proves nothing about a bug.
const FINDINGS: [&str; 2] = ["the members differ", "has stopped"];

/// Searches for each bug, or for those named. Writes a table and, at the end, `N passed, N failed`.
/// True if all were found.
pub(crate) fn run(root: &Path, names: &[String], out: &mut impl Write) -> Result<bool, String> {
    let mut bugs = known_bugs::listed(root, "etcd")?;
    known_bugs::check_all_listed(root)?;
    if let Some(name) = names.iter().find(|name| bugs.iter().all(|bug| bug.name != **name)) {
        return Err(format!("no bug {name}\nusage: cargo xtask known-bugs mixed [NAME...]"));
    }
    bugs.retain(|bug| bug.exists && (names.is_empty() || names.contains(&bug.name)));
    let server = build(root)?;
    let mut passed = 0;
    for bug in &bugs {
        let name = bug.name.as_str();
        let search = SEARCHES.into_iter().find(|search| search.0 == name);
        let (_, release, kinds) = search.ok_or(format!("{name}: no release is chosen for it"))?;
        let begun = Instant::now();
        // A test that fails without a bug would seem to find every bug.
        let (is_found, finding) = match test(&server, release, kinds, None)? {
            Some(failure) => (false, format!("without the bug: {failure}")),
            None => match test(&server, release, kinds, Some(name))? {
                Some(failure) => (FINDINGS.iter().any(|it| failure.contains(it)), failure),
                None => (false, "the test passes".to_owned()),
            },
        };
        passed += usize::from(is_found);
        let verdict = if is_found { "ok  " } else { "FAIL" };
        let seconds = begun.elapsed().as_secs();
        writeln!(out, "{name:<14} {verdict}  {} ({seconds} s)", bug.text)
            .and_then(|()| writeln!(out, "{:<20} {kinds}; {finding:.200}", ""))
            .map_err(|err| err.to_string())?;
    }
    let failed = bugs.len() - passed;
    writeln!(out, "{passed} passed, {failed} failed").map_err(|err| err.to_string())?;
    Ok(passed > 0 && failed == 0)
}

/// Builds the server with all bugs, and returns its path.
fn build(root: &Path) -> Result<PathBuf, String> {
    let target = known_bugs::target_dir(root).join("known-bugs");
    let mut cargo = crate::cargo();
    cargo.current_dir(root).args(["build", "--quiet", "--locked", "-p", "etcd", "--bin", "etcd"]);
    known_bugs::put_back_all(cargo.env("CARGO_TARGET_DIR", &target))?;
    if !cargo.status().map_err(|err| format!("cargo: {err}"))?.success() {
        return Err("the server can't be built".to_owned());
    }
    Ok(target.join("debug").join("etcd"))
}

/// Runs the random test with its default seed. Returns the first line of its failure, if it fails.
fn test(
    server: &Path,
    release: &str,
    kinds: &str,
    bug: Option<&str>,
) -> Result<Option<String>, String> {
    let mut cargo = crate::cargo();
    cargo.current_dir(crate::root());
    cargo.args(["run", "--quiet", "--package", "conformance", "--", "mixed-random"]);
    cargo.args(["--release", release, "--kinds", kinds, "--ours"]).arg(server);
    cargo.env_remove(VARIABLE).envs(bug.map(|name| (VARIABLE, name)));
    let output = cargo.output().map_err(|err| format!("cargo: {err}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    match text.lines().find_map(|line| line.split_once("FAIL ")) {
        Some((_, failure)) => Ok(Some(failure.to_owned())),
        None if output.status.success() => Ok(None),
        None => Err(format!("conformance: {text}{}", String::from_utf8_lossy(&output.stderr))),
    }
}
