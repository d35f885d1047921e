//! Reports tests that are skipped on this machine.

use std::io::{self, Write};

/// Says that a test leaves something out, and why, in a line that `.ci/run` repeats in its summary.
pub fn skip(what: &str) {
    // The test runner hides what a passing test prints with `eprintln!`, and may have begun a line
    // of its own.
    let _ = io::stderr().write_all(format!("\nskipped: {what}\n").as_bytes());
}
