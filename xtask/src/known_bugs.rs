//! `cargo xtask known-bugs`: reintroduces known bugs one at a time, and requires that a test
//! detects each.
//!
//! A bug is in the source, behind `known_bug!("NAME")`, and in the `known-bugs.txt` of a crate.
//! That crate decides what must find it: the simulator for `sim`, the random test with etcd members
//! for `etcd`, and `twins` for its own list. A bug that a crate's own test finds needs no switch.

mod list;
mod mixed;
mod simulator;

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use list::KnownBug;

const USAGE: &str = "usage: cargo xtask known-bugs [CRATE | BUG]...";

/// A program that was built with the switches takes its bug from this environment variable.
const KNOWN_BUG_VARIABLE: &str = "KNOWN_BUG";

/// The result of a search for one bug.
enum Outcome {
    /// What has failed because of the bug.
    Found(String),
    /// Why the search shows nothing.
    Missed(String),
}

/// Searches for the bugs of one list. An error means that the search could not be made.
type Finder = Box<dyn Fn(&KnownBug) -> Result<Outcome, String>>;

/// Searches for the bugs of the named crates and for the named bugs, or for all. True if each was
/// found.
pub(crate) fn run(root: &Path, names: &[String]) -> Result<bool, String> {
    let mut lists = list::read_all(root)?;
    let exists = |name: &String| {
        lists.contains_key(name) || lists.values().flatten().any(|bug| bug.name == *name)
    };
    if let Some(name) = names.iter().find(|name| !exists(name)) {
        return Err(format!("no list or known bug has the name {name}\n{USAGE}"));
    }
    lists.retain(|krate, bugs| {
        bugs.retain(|bug| names.is_empty() || names.contains(krate) || names.contains(&bug.name));
        !bugs.is_empty()
    });

    // The simulator has its own build.
    if lists.keys().any(|krate| krate != "sim") {
        build_tests(root)?;
    }

    let mut passed = 0;
    let mut failed = 0;
    for (krate, bugs) in &lists {
        eprintln!("known-bugs: preparing the search for those of {krate}");
        let find = match krate.as_str() {
            "sim" => simulator::finder()?,
            "etcd" => mixed::finder(mixed::RANDOM),
            "twins" => mixed::finder(mixed::TWINS),
            _ => return Err(format!("nothing searches for the bugs in the list of {krate}")),
        };
        for bug in bugs {
            let started_at = Instant::now();
            let (status, count, detail) = match find(bug)? {
                Outcome::Found(finding) => ("ok  ", &mut passed, finding),
                Outcome::Missed(reason) => ("FAIL", &mut failed, reason),
            };
            *count += 1;
            let seconds = started_at.elapsed().as_secs();
            println!("{status} {krate} {}: {} ({seconds} s)", bug.name, bug.text);
            println!("     {detail:.200}");
        }
    }
    println!("known-bugs: {passed} passed, {failed} failed");
    Ok(failed == 0)
}

/// Makes a program run with this bug, or with none.
fn select_bug<'a>(command: &'a mut Command, bug: Option<&KnownBug>) -> &'a mut Command {
    command.env_remove(KNOWN_BUG_VARIABLE).envs(bug.map(|bug| (KNOWN_BUG_VARIABLE, &bug.name)))
}

/// Builds all tests and programs as `cargo test --workspace` does.
fn build_tests(root: &Path) -> Result<(), String> {
    let mut cargo = crate::cargo();
    cargo.current_dir(root).args(["build", "--locked", "--workspace", "--all-targets"]);
    let status = cargo.status().map_err(|err| format!("cargo: {err}"))?;
    if status.success() { Ok(()) } else { Err("the tests cannot be built".to_owned()) }
}
