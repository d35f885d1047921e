//! Runs test scripts: blocks of commands, each followed by `----` and the expected output.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

/// Runs all scripts in the directory `tests/scripts` of the crate in `crate_dir`, of which there
/// are at least `min_count`, and compares the output. `UPDATE=1` rewrites the scripts instead.
/// `start` returns the function that runs a line of a new script and returns its output.
pub fn run_all<F: FnMut(&str) -> String>(crate_dir: &str, min_count: usize, start: impl Fn() -> F) {
    let dir = Path::new(crate_dir).join("tests/scripts");
    let mut count = 0;
    for file in fs::read_dir(dir).expect("scripts") {
        let path = file.expect("script").path();
        let script = fs::read_to_string(&path).expect("script");
        let replayed = replay(&script, start());
        if std::env::var_os("UPDATE").is_some() {
            fs::write(&path, replayed).expect("script");
        } else {
            assert_eq!(replayed, script, "{}", path.display());
        }
        count += 1;
    }
    assert!(count >= min_count, "scripts are missing");
}

/// Returns the script with the actual output of its commands.
fn replay(script: &str, mut run: impl FnMut(&str) -> String) -> String {
    let mut text = String::new();
    for block in script.split("\n\n") {
        let commands = block.split("----").next().expect("a block").trim();
        if commands.is_empty() {
            continue;
        }
        if commands.lines().all(|line| line.starts_with('#')) {
            let _ = writeln!(text, "{commands}\n");
            continue;
        }
        let lines = commands.lines().filter(|line| !line.starts_with('#'));
        let output: String = lines.map(&mut run).collect();
        let _ = writeln!(text, "{commands}\n----\n{output}");
    }
    text
}
