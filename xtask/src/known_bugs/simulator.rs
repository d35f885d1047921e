//! Lets the simulator search for a bug.
//!
//! A bug's line has the simulator's options for the kind of run. The seed that has found a bug is
//! cached outside the repository, and tried first. It only saves time, so errors of the cache are
//! ignored.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use super::{Finder, KnownBug, Outcome, select_bug};

/// The last seed that is tried for a bug. The search begins with 1.
const SEEDS_MAX: u64 = 6000;

pub(super) fn finder() -> Result<Finder, String> {
    let program = crate::sim::build("sim")?;
    let cache = cache_dir();
    Ok(Box::new(move |bug| search(&program, cache.as_deref(), bug)))
}

/// The directory with a file for each bug, in the cache that `.ci/steps.sh` uses.
fn cache_dir() -> Option<PathBuf> {
    let chosen = env::var_os("XDG_CACHE_HOME").filter(|dir| !dir.is_empty()).map(PathBuf::from);
    Some(chosen.or_else(|| Some(env::home_dir()?.join(".cache")))?.join("quorate/known-bugs"))
}

fn search(program: &Path, cache: Option<&Path>, bug: &KnownBug) -> Result<Outcome, String> {
    let run = |injected_bug: Option<&KnownBug>, first_seed: u64, seeds: u64| {
        let mut simulator = Command::new(program);
        // The long idle period at the end of an ordinary run would take more time than everything
        // before it.
        simulator.args(["--no-rest", "--first-failure"]).args(&bug.arguments);
        simulator.args(["--first-seed", &first_seed.to_string(), "--seeds", &seeds.to_string()]);
        first_finding(select_bug(&mut simulator, injected_bug))
    };
    let cached = cache.and_then(|dir| fs::read_to_string(dir.join(&bug.name)).ok());
    let mut failure = match cached.and_then(|text| text.trim().parse().ok()) {
        // A seed that the search cannot reach would find the bug on this machine only.
        Some(seed @ 1..=SEEDS_MAX) => run(Some(bug), seed, 1)?,
        _ => None,
    };
    if failure.is_none() {
        failure = run(Some(bug), 1, SEEDS_MAX)?;
    }
    let Some(SeedFailure { seed, finding }) = failure else {
        return Ok(Outcome::Missed(format!("none of {SEEDS_MAX} seeds fails")));
    };
    // A seed that fails without the bug would seem to find every bug.
    if let Some(SeedFailure { finding, .. }) = run(None, seed, 1)? {
        return Ok(Outcome::Missed(format!("seed {seed} without the bug: {finding}")));
    }
    if let Some(dir) = cache {
        let _ = fs::create_dir_all(dir);
        let _ = fs::write(dir.join(&bug.name), format!("{seed}\n"));
    }
    Ok(Outcome::Found(format!("seed {seed}: {finding}")))
}

struct SeedFailure {
    seed: u64,
    finding: String,
}

/// Runs the simulator, and returns the first seed that it reports, with the finding.
fn first_finding(simulator: &mut Command) -> Result<Option<SeedFailure>, String> {
    let output = simulator.stdin(Stdio::null()).output().map_err(|err| format!("sim: {err}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let failure = text.lines().find_map(|line| {
        let (seed, finding) = line.strip_prefix("seed ")?.split_once(": ")?;
        Some(SeedFailure { seed: seed.parse().ok()?, finding: finding.to_owned() })
    });
    let has_totals = text.trim_end().ends_with(" failed");
    if failure.is_none() && !has_totals {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{simulator:?} has ended with {}: {text}{errors}", output.status));
    }
    Ok(failure)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::{KnownBug, Outcome, search};

    /// Stands in for the simulator. The seeds 7 and 9000 fail, but only with a bug.
    const SIMULATOR: &str = r#"
        echo "$4+$6" >>"$0.runs"
        for seed in 7 9000; do
            if [ "$KNOWN_BUG" ] && [ $4 -le $seed ] && [ $seed -lt $(($4 + $6)) ]; then
                echo "seed $seed: lost"
            fi
        done
        echo '0 passed, 0 failed'"#;

    #[test]
    fn the_cache_only_saves_time() {
        let dir = tempfile::tempdir().expect("a directory");
        let program = dir.path().join("sim");
        // No process may have the file open for writing when it starts, so a child writes it.
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", r#"printf '#!/bin/sh%s' "$1" >"$0" && chmod +x "$0""#]);
        assert!(shell.arg(&program).arg(SIMULATOR).status().expect("a shell").success());
        let bug = KnownBug { name: "gap".to_owned(), arguments: Vec::new(), text: String::new() };
        let runs = |cache: Option<&Path>| {
            let log = program.with_extension("runs");
            fs::write(&log, "").expect("an empty log");
            let outcome = search(&program, cache, &bug);
            assert!(matches!(outcome, Ok(Outcome::Found(text)) if text == "seed 7: lost"));
            fs::read_to_string(log).expect("the log")
        };
        let searched = "1+6000\n7+1\n";
        assert_eq!(runs(None), searched);
        assert_eq!(runs(Some(&program.join("below-a-file"))), searched);
        let cache = dir.path().join("cache");
        assert_eq!(runs(Some(&cache)), searched);
        assert_eq!(runs(Some(&cache)), "7+1\n7+1\n");
        for (cached, first_run) in [("3", "3+1\n"), ("9000", ""), ("seven", "")] {
            fs::write(cache.join("gap"), cached).expect("a cached seed");
            assert_eq!(runs(Some(&cache)), format!("{first_run}{searched}"), "{cached}");
        }
    }
}
