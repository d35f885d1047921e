//! Lets the simulator search for a bug.
//!
//! A bug's line has the simulator's options: the kind of run, and `--first-seed` with a seed that
//! has found the bug. The seed only shortens the search: when the simulator changes and draws other
//! plans, the search goes on from there.

use std::path::Path;
use std::process::{Command, Stdio};

use super::{Finder, KnownBug, Outcome, select_bug};

/// The maximum number of seeds that are tried for a bug.
const SEEDS_MAX: &str = "5000";

pub(super) fn finder() -> Result<Finder, String> {
    let program = crate::sim::build("sim")?;
    Ok(Box::new(move |bug| search(&program, bug)))
}

fn search(program: &Path, bug: &KnownBug) -> Result<Outcome, String> {
    let run = |injected_bug: Option<&KnownBug>, seeds: &[&str]| {
        let mut simulator = Command::new(program);
        // The long idle period at the end of an ordinary run would take more time than everything
        // before it.
        simulator.args(["--no-rest", "--first-failure"]).args(&bug.arguments).args(seeds);
        first_finding(select_bug(&mut simulator, injected_bug))
    };
    // The first seed runs alone, because a search begins one seed on each CPU and waits for all of
    // them.
    let mut failure = run(Some(bug), &["--seeds", "1"])?;
    if failure.is_none() {
        failure = run(Some(bug), &["--seeds", SEEDS_MAX])?;
    }
    let Some(SeedFailure { seed, finding }) = failure else {
        return Ok(Outcome::Missed(format!("none of {SEEDS_MAX} seeds fails")));
    };
    // A seed that fails without the bug would seem to find every bug.
    Ok(match run(None, &["--first-seed", seed.as_str(), "--seeds", "1"])? {
        Some(SeedFailure { finding, .. }) => {
            Outcome::Missed(format!("seed {seed} without the bug: {finding}"))
        }
        None => Outcome::Found(format!("seed {seed}: {finding}")),
    })
}

struct SeedFailure {
    seed: String,
    finding: String,
}

/// Runs the simulator, and returns the first seed that it reports, with the finding.
fn first_finding(simulator: &mut Command) -> Result<Option<SeedFailure>, String> {
    let output = simulator.stdin(Stdio::null()).output().map_err(|err| format!("sim: {err}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let finding = text.lines().find_map(|line| line.strip_prefix("seed ")?.split_once(": "));
    let has_totals = text.trim_end().ends_with(" failed");
    if finding.is_none() && !has_totals {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{simulator:?} has ended with {}: {text}{errors}", output.status));
    }
    Ok(finding
        .map(|(seed, finding)| SeedFailure { seed: seed.to_owned(), finding: finding.to_owned() }))
}
