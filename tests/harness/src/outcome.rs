//! Counts the cases of a run.

use std::time::Instant;

use crate::process;

/// The result of a run.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The number of cases that have passed.
    pub passed: usize,
    /// The number of cases that have failed.
    pub failed: usize,
    /// What could not run on this machine, with the reason.
    pub skipped: Vec<String>,
}

impl Outcome {
    /// Whether the caller may exit with 0: nothing has failed and, if the environment says
    /// `CI=true`, nothing was skipped.
    #[must_use]
    pub fn success(&self) -> bool {
        let ci = std::env::var("CI").is_ok_and(|value| value == "true" || value == "1");
        self.failed == 0 && (self.skipped.is_empty() || !ci)
    }

    /// Records a case, and prints it if it has failed.
    pub fn case(&mut self, name: &str, result: Result<(), String>) {
        match result {
            Ok(()) => self.passed += 1,
            Err(reason) => {
                self.failed += 1;
                println!("FAIL {name}: {reason}");
            }
        }
    }

    /// Adds the results of a checking program, from lines such as `ok name`, `FAIL name: why` and
    /// `skipped name: why`. A program that dies or stops early has failed, whatever it has printed.
    pub fn lines(&mut self, part: &str, output: &process::Output) {
        let mut total = false;
        for line in output.text().lines() {
            if line.starts_with("ok ") {
                self.passed += 1;
            } else if line.starts_with("FAIL ") {
                self.failed += 1;
                println!("{part}: {line}");
            } else if let Some(what) = line.strip_prefix("skipped ") {
                self.skipped.push(format!("{part}: {what}"));
            } else if line.contains(" passed, ") {
                total = true;
                println!("{part}: {line}");
            } else {
                println!("{part}: | {line}");
            }
        }
        if !total || !matches!(output.code, 0 | 1) {
            self.failed += 1;
            let stderr = String::from_utf8_lossy(&output.stderr);
            let tail = process::last_lines(&stderr, 12);
            println!("FAIL {part}: ended with {} before its total: {tail}", output.code);
        }
    }

    /// Prints what was skipped, and the totals: `NAME: N passed, N failed in N s`. Returns
    /// [`Outcome::success`].
    pub fn finish(&self, name: &str, started_at: Instant) -> bool {
        self.print_skipped();
        println!(
            "{name}: {} passed, {} failed in {:.0} s",
            self.passed,
            self.failed,
            started_at.elapsed().as_secs_f64()
        );
        self.success()
    }

    /// Prints what could not run on this machine. CI's summary repeats lines that begin with `!!`.
    pub fn print_skipped(&self) {
        for what in &self.skipped {
            println!("!! skipped: {what}");
        }
    }
}
