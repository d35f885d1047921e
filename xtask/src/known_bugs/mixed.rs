//! Lets a test with members of etcd search for a bug. The bug's line has the test's options, such
//! as the release of etcd and the kinds of request.

use std::path::Path;
use std::process::Command;

use super::{Finder, KnownBug, Outcome, select_bug};

/// A program in `tests`.
#[derive(Clone, Copy)]
pub(super) struct Test {
    program: &'static str,
    /// The part of the program that searches, if it has several.
    part: Option<&'static str>,
    /// What it prints when it finds a bug. Any other failure proves nothing.
    findings: [&'static str; 2],
}

pub(super) const RANDOM: Test = Test {
    program: "conformance",
    part: Some("mixed-random"),
    findings: ["the members differ", "has stopped"],
};
pub(super) const TWINS: Test =
    Test { program: "twins", part: None, findings: ["not served", "too slow"] };

/// The programs of the workspace must have been built.
pub(super) fn finder(test: Test) -> Finder {
    let programs = crate::target_dir().join("debug");
    Box::new(move |bug| search(&programs, test, bug))
}

fn search(programs: &Path, test: Test, bug: &KnownBug) -> Result<Outcome, String> {
    let Test { program, part, findings } = test;
    let mut test = Command::new(programs.join(program));
    test.args(part).args(&bug.arguments).arg("--ours").arg(programs.join("etcd"));
    // A test that fails without a bug would seem to find every bug.
    if let Some(failure) = first_failure(select_bug(&mut test, None))? {
        return Ok(Outcome::Missed(format!("without the bug: {failure}")));
    }
    Ok(match first_failure(select_bug(&mut test, Some(bug)))? {
        Some(failure) if findings.iter().any(|finding| failure.contains(finding)) => {
            Outcome::Found(failure)
        }
        Some(failure) => Outcome::Missed(format!("another failure: {failure}")),
        None => Outcome::Missed("the test passes".to_owned()),
    })
}

/// Runs the test, and returns the first line of its failure, if it fails.
fn first_failure(test: &mut Command) -> Result<Option<String>, String> {
    let program = test.get_program().display().to_string();
    let output = test.output().map_err(|err| format!("{program}: {err}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    match text.lines().find_map(|line| line.split_once("FAIL ")) {
        Some((_, failure)) => Ok(Some(failure.to_owned())),
        None if output.status.success() => Ok(None),
        None => Err(format!("{program}: {text}{}", String::from_utf8_lossy(&output.stderr))),
    }
}
