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
    scripts.retain(|path| !is_left_by_a_tool(path));
    assert!(!scripts.is_empty(), "{} has no script", dir.display());
    scripts.sort();
    for script in scripts {
        check(&script, &replay);
    }
}

/// Editors keep hidden files and backups beside a script, and insta the output of a failed one.
fn is_left_by_a_tool(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.starts_with(['.', '#']) || name.ends_with('~') || name.ends_with(".new")
}

/// Checks that `replay`, which returns a script with the actual output of its commands, reproduces
/// the script in a file.
#[expect(clippy::print_stdout, reason = "the test runner shows it after a failure")]
pub fn check(path: &Path, replay: impl FnOnce(&str) -> String) {
    // The output of a failed test then names the script, also if a command panics.
    println!("running {}", path.display());
    let text = fs::read_to_string(path).expect("a script").replace("\r\n", "\n");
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

#[cfg(test)]
mod tests {
    use std::panic;

    use super::*;
    use crate::Scratch;

    const SCRIPT: &str = "---\nsource: a.rs\n---\necho\n----\necho\n";

    /// Whether a directory with these files passes, if each command prints itself.
    fn passes(files: &[(&str, &str)]) -> bool {
        let scratch = Scratch::new("scripts");
        for (name, text) in files {
            fs::write(scratch.join(name), text).expect("a file");
        }
        let echo = |script: &str| replay(script, |line| format!("{line}\n"));
        panic::catch_unwind(|| check_all(scratch.path(), echo)).is_ok()
    }

    #[test]
    fn scripts_are_accepted_as_editors_save_them() {
        assert!(passes(&[("a.snap", &SCRIPT.replace('\n', "\r\n"))]));
        assert!(passes(&[("a.snap", SCRIPT), (".a.snap.swp", ""), ("a.snap~", "")]));
    }

    #[test]
    fn a_script_is_never_left_out_silently() {
        assert!(!passes(&[]));
        assert!(!passes(&[("a.snap", SCRIPT), ("b.txt", SCRIPT)]));
        assert!(!passes(&[("a.snap", "echo\n----\necho\n")]));
    }
}
