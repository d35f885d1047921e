//! Runs test scripts: blocks of commands, each followed by `----` and the expected output.
//!
//! A script is a snapshot file of insta, which shows a mismatch as a diff by lines.
//! `INSTA_UPDATE=always` rewrites the scripts instead.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

/// Runs all scripts in the directory `tests/scripts` of the crate in `crate_dir`. `start` returns
/// the function that runs a line of a new script and returns its output.
pub fn run_all<F: FnMut(&str) -> String>(crate_dir: &str, start: impl Fn() -> F) {
    check_all(&Path::new(crate_dir).join("tests/scripts"), |script| replay(script, start()));
}

/// Checks that `replay` reproduces each script in a directory, which must have one.
pub fn check_all(dir: &Path, replay: impl Fn(&str) -> String) {
    let files = fs::read_dir(dir).expect("a directory").map(|file| file.expect("a file").path());
    let mut scripts: Vec<PathBuf> = files.collect();
    // Insta leaves the output of a failed script beside it.
    scripts.retain(|path| path.extension().is_none_or(|extension| extension != "new"));
    assert!(!scripts.is_empty(), "{} has no script", dir.display());
    scripts.sort();
    for script in scripts {
        check(&script, &replay);
    }
}

/// Checks that `replay`, which returns a script with the actual output of its commands, reproduces
/// the script in a file.
pub fn check(path: &Path, replay: impl FnOnce(&str) -> String) {
    let text = fs::read_to_string(path).expect("a script");
    let name = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".snap"));
    let script = text.strip_prefix("---\n").and_then(|rest| rest.split_once("\n---\n"));
    let (Some(name), Some((_header, script))) = (name, script) else {
        panic!("{} needs the extension .snap, and the header of the other scripts", path.display());
    };
    let mut settings = insta::Settings::clone_current();
    settings.set_snapshot_path(path.parent().expect("a directory"));
    settings.set_prepend_module_to_snapshot(false);
    settings.set_omit_expression(true);
    settings.bind(|| insta::assert_snapshot!(name, replay(script)));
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
