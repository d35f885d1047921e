//! Reads the output of one test's process.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use harness::go_test::{Verdict, parse_result};

use super::expectations::Expectations;

/// The mark of lines that the testing package itself writes, with `-test.v=test2json`.
const MARK: char = '\u{16}';

/// The test framework's warning about its own goroutines that still wait for a process that it
/// has stopped. With further tests in the same process, they would have ended in time.
const GOROUTINE_LEAK: &str = "\u{16}PASS\nUnexpected goroutines running after all test(s).";

/// The result of one test with its subtests.
#[derive(Debug)]
pub(super) struct Report {
    name: String,
    /// The tests without subtests.
    pub(super) leaves: BTreeMap<String, Verdict>,
    code: i32,
    text: String,
    log: Option<PathBuf>,
}

impl Report {
    pub(super) fn read(name: &str, text: &str, code: i32, log: PathBuf) -> Self {
        let mut started = BTreeSet::new();
        let mut ended = BTreeMap::new();
        for line in text.lines() {
            let Some((_, line)) = line.split_once(MARK) else { continue };
            if let Some(test) = line.strip_prefix("=== RUN") {
                started.insert(test.trim());
            } else if let Some((verdict, test, _)) = parse_result(line) {
                ended.insert(test, verdict);
            }
        }
        let is_leaf = |test: &&&str| {
            let prefix = format!("{test}/");
            // The tests are in order, but others may come between a test and its subtests.
            !started.iter().any(|other| other.starts_with(&prefix))
        };
        // A test does not end if another one panics or the time is over.
        let verdict = |test: &str| ended.get(test).copied().unwrap_or(Verdict::Fail);
        let leaves = started.iter().filter(is_leaf).map(|test| (test.to_string(), verdict(test)));
        Self {
            name: name.to_owned(),
            leaves: leaves.collect(),
            code,
            text: text.to_owned(),
            log: Some(log),
        }
    }

    /// The report for a process that could not be run.
    pub(super) fn failed_to_run(name: &str, reason: &str) -> Self {
        let leaves = BTreeMap::from([(name.to_owned(), Verdict::Fail)]);
        Self { name: name.to_owned(), leaves, code: -1, text: reason.to_owned(), log: None }
    }

    /// Renames the log, so that a repetition does not overwrite it, and returns its new path.
    pub(super) fn preserve_first_log(&mut self) -> Option<&Path> {
        let log = self.log.take()?;
        let first = log.with_extension("first.log");
        self.log = fs::rename(log, &first).ok().map(|()| first);
        self.log.as_deref()
    }

    /// The tests whose results differ from the list, and why.
    pub(super) fn unexpected<'a>(
        &'a self,
        expectations: &'a Expectations,
    ) -> impl Iterator<Item = (&'a str, String)> {
        let leaves = self.leaves.iter().filter_map(|(leaf, verdict)| {
            let reason = match (verdict, expectations.expects_failure(leaf)) {
                (Verdict::Fail, false) => self.failure_summary(),
                (Verdict::Pass, true) => "passes now: take it off the list".to_owned(),
                _ => return None,
            };
            Some((leaf.as_str(), reason))
        });
        // A test may fail after all its subtests have passed, and the process after all tests.
        let is_explained = self.code == 0
            || self.text.contains(GOROUTINE_LEAK)
            || self.leaves.values().any(|verdict| *verdict == Verdict::Fail);
        let rest = (!is_explained).then(|| (self.name.as_str(), self.failure_summary()));
        leaves.chain(rest)
    }

    /// Whether something has failed, and the list allows a second attempt for all of it. A marked
    /// subtest gives its siblings none.
    pub(super) fn needs_retry(&self, expectations: &Expectations) -> bool {
        let mut failed = self.unexpected(expectations).peekable();
        failed.peek().is_some() && failed.all(|(test, _)| expectations.allows_retry(test))
    }

    /// The most informative lines of the output, and the path of the whole log.
    pub(super) fn failure_summary(&self) -> String {
        const KEYWORDS: [&str; 6] =
            ["Error:  ", "panic: ", "Error Trace:", "could not ", "timed out", "Messages:"];
        let has_keyword = |line: &&str| KEYWORDS.iter().any(|word| line.contains(word));
        let mut lines: Vec<&str> = self.text.lines().filter(has_keyword).take(8).collect();
        if lines.is_empty() {
            lines = self.text.lines().rev().take(4).collect();
            lines.reverse();
        }
        let short = |line: &str| line.trim().chars().take(300).collect::<String>();
        let lines: Vec<String> = lines.into_iter().map(short).collect();
        let log = self.log.as_deref().map_or(String::new(), |log| log.display().to_string());
        format!("exit code {}\n    {}\n    all of it: {log}", self.code, lines.join("\n    "))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::PathBuf;

    use super::{Expectations, Report, Verdict};

    #[test]
    fn leaves_are_counted_and_what_never_ended_has_failed() {
        let text = "\u{16}=== RUN   TestA\n\u{16}=== RUN   TestA/b\nnoise\u{16}=== RUN   TestA/b/c_(d)\n\
                    \u{16}--- PASS: TestA/b/c_(d) (0.10s)\n\u{16}=== RUN   TestA/bb\n\u{16}--- SKIP: TestA/bb (0.00s)\n\
                    --- PASS: TestZ (0.00s)\n\u{16}=== RUN   TestA/e\npanic: no";
        let report = Report::read("TestA", text, 2, PathBuf::from("log"));
        let expected = [
            ("TestA/b/c_(d)", Verdict::Pass),
            ("TestA/bb", Verdict::Skip),
            ("TestA/e", Verdict::Fail),
        ];
        let expected: BTreeMap<_, _> =
            expected.into_iter().map(|(name, verdict)| (name.to_owned(), verdict)).collect();
        assert_eq!(report.leaves, expected);
        let expectations = Expectations::default();
        let unexpected: Vec<_> = report.unexpected(&expectations).map(|(name, _)| name).collect();
        assert_eq!(unexpected, ["TestA/e"]);
    }

    #[test]
    fn only_failures_that_the_list_marks_are_retried() {
        let list = "retry TestA/marked  why\nalone TestA/timed  why\nout TestA/out  why";
        let expectations = Expectations::parse(list).expect("a list");
        for (results, code, expected) in [
            (&[("marked", "FAIL"), ("other", "PASS")][..], 1, true),
            (&[("marked", "FAIL"), ("out", "FAIL")], 1, true),
            (&[("marked", "PASS")], 0, false),
            (&[("marked", "PASS"), ("other", "FAIL")], 1, false),
            (&[("marked", "FAIL"), ("other", "FAIL")], 1, false),
            (&[("marked", "FAIL"), ("out", "PASS")], 1, false),
            (&[("timed", "FAIL")], 1, false),
            // The process has failed outside the marked subtest.
            (&[("marked", "PASS")], 1, false),
        ] {
            let lines = results.iter().map(|(name, verdict)| {
                format!("\u{16}=== RUN   TestA/{name}\n\u{16}--- {verdict}: TestA/{name} (0.00s)")
            });
            let text = lines.collect::<Vec<_>>().join("\n");
            let report = Report::read("TestA", &text, code, PathBuf::from("log"));
            assert_eq!(report.needs_retry(&expectations), expected, "{results:?}, code {code}");
        }
    }

    #[test]
    fn a_process_that_fails_after_its_subtests_has_failed() {
        let text = "\u{16}=== RUN   TestA\n\u{16}--- PASS: TestA (0.00s)\nToo many goroutines";
        let report = Report::read("TestA", text, 1, PathBuf::from("log"));
        let expectations = Expectations::default();
        assert_eq!(report.unexpected(&expectations).count(), 1);
        let text = "\u{16}=== RUN   TestA\n\u{16}--- PASS: TestA (0.00s)\n\u{16}=== NAME  \n\u{16}PASS\n\
                    Unexpected goroutines running after all test(s).\n1 instances of:";
        let report = Report::read("TestA", text, 1, PathBuf::from("log"));
        assert_eq!(report.unexpected(&expectations).count(), 0);
    }
}
