//! Lets the simulator search for a bug.
//!
//! A rare bug has `--first-seed` in its line, with a seed that has found it. That only shortens the search: when the simulator
//! changes and draws other plans, the search goes on from there.

use std::path::Path;
use std::process::{Command, Stdio};

use super::{Finder, KnownBug, Outcome, choose};

/// The most seeds that are tried for a bug.
const SEEDS_MAX: &str = "5000";

pub(super) fn finder() -> Result<Finder, String> {
    let program = crate::sim::build("sim")?;
    Ok(Box::new(move |bug| search(&program, bug)))
}

fn search(program: &Path, bug: &KnownBug) -> Result<Outcome, String> {
    let mut search = Command::new(program);
    search.args([mode(&bug.name), "--seeds", SEEDS_MAX, "--first-failure"]).args(&bug.arguments);
    let Some((seed, finding)) = first_finding(choose(&mut search, Some(bug)))? else {
        return Ok(Outcome::Missed(format!("none of {SEEDS_MAX} seeds fails")));
    };
    // A seed that fails without the bug would seem to find every bug.
    let mut control = Command::new(program);
    control.args([mode(&bug.name), "--first-seed", &seed, "--seeds", "1"]);
    Ok(match first_finding(choose(&mut control, None))? {
        Some((_, finding)) => Outcome::Missed(format!("seed {seed} without the bug: {finding}")),
        None => Outcome::Found(format!("seed {seed}: {finding}")),
    })
}

/// The kind of run that looks for a bug. Ordinary runs leave out the long rest at the end, which would take more time than
/// everything before it.
fn mode(name: &str) -> &'static str {
    match name.split_once('-') {
        Some(("heal", _)) => "--mistakes",
        Some(("space", _)) => "--space",
        Some(("standby", _)) => "--standby",
        _ => "--no-rest",
    }
}

/// Runs the simulator, and returns the first seed that it reports, with the finding.
fn first_finding(simulator: &mut Command) -> Result<Option<(String, String)>, String> {
    let output = simulator.stdin(Stdio::null()).output().map_err(|err| format!("sim: {err}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let finding = text.lines().find_map(|line| line.strip_prefix("seed ")?.split_once(": "));
    let has_totals = text.trim_end().ends_with(" failed");
    if finding.is_none() && !has_totals {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{simulator:?} has ended with {}: {text}{errors}", output.status));
    }
    Ok(finding.map(|(seed, finding)| (seed.to_owned(), finding.to_owned())))
}
