//! The list of tests that do not pass yet, and of those that take long.

use std::fs;
use std::path::Path;

/// The lines of a list. Each has a kind, a pattern and a reason.
#[derive(Clone, Debug, Default)]
pub(super) struct Expectations(Vec<Line>);

/// A line of the list.
#[derive(Clone, Debug)]
pub(super) struct Line {
    /// The name of a test or subtest, in which `*` matches any characters.
    pub(super) pattern: String,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// `out`: the test fails.
    Out,
    /// `ours`: the test fails with our tools, and passes with the official ones.
    Ours,
    /// `skip`: the test shows nothing about a server binary, so it does not run.
    Skip,
    /// `alone`: the test measures time, so it runs after all others.
    Alone,
    /// `long`: the test takes so long that it begins first, and runs with one set of tools.
    Long,
    /// `early`: the test begins first too, but runs with each set of tools.
    Early,
    /// `retry`: the test fails at times with etcd too, so it gets a second attempt.
    Retry,
}

impl Expectations {
    pub(super) fn read(file: &Path) -> Result<Self, String> {
        let text = fs::read_to_string(file).map_err(|e| format!("{}: {e}", file.display()))?;
        Self::parse(&text).map_err(|reason| format!("{}: {reason}", file.display()))
    }

    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut lines = Vec::new();
        for (index, line) in text.lines().enumerate() {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let mut fields = line.split_whitespace();
            let kind = fields.next();
            let pattern = fields.next();
            let kind = match kind {
                Some("out") => Kind::Out,
                Some("ours") => Kind::Ours,
                Some("skip") => Kind::Skip,
                Some("alone") => Kind::Alone,
                Some("long") => Kind::Long,
                Some("early") => Kind::Early,
                Some("retry") => Kind::Retry,
                _ => {
                    let kinds = "out, ours, skip, alone, long, early or retry";
                    return Err(format!("line {}: not {kinds}", index + 1));
                }
            };
            let Some(pattern) = pattern.filter(|_| fields.next().is_some()) else {
                return Err(format!("line {}: no reason", index + 1));
            };
            lines.push(Line { pattern: pattern.to_owned(), kind });
        }
        Ok(Self(lines))
    }

    /// The list for the runs with our tools.
    pub(super) fn with_our_tools(&self) -> Self {
        let mut list = self.clone();
        for line in list.0.iter_mut().filter(|line| line.kind == Kind::Ours) {
            line.kind = Kind::Out;
        }
        list
    }

    fn lines(&self, kind: Kind) -> impl Iterator<Item = &Line> {
        self.0.iter().filter(move |line| line.kind == kind)
    }

    /// The lines of tests that are expected to fail.
    pub(super) fn failing(&self) -> impl Iterator<Item = &Line> {
        self.lines(Kind::Out)
    }

    /// Whether this test is expected to fail.
    pub(super) fn expects_failure(&self, test: &str) -> bool {
        self.failing().any(|line| line.matches(test))
    }

    /// Whether this test runs only if it is named.
    pub(super) fn skips(&self, test: &str) -> bool {
        self.lines(Kind::Skip).any(|line| line.matches(test))
    }

    /// The patterns of tests that take long, and whether these run with each set of tools.
    pub(super) fn long(&self) -> impl Iterator<Item = (&str, bool)> {
        let is_long = |line: &&Line| matches!(line.kind, Kind::Long | Kind::Early);
        let long = self.0.iter().filter(is_long);
        long.map(|line| (line.pattern.as_str(), line.kind == Kind::Early))
    }

    /// Whether this test measures time, and so needs the machine for itself.
    pub(super) fn runs_alone(&self, test: &str) -> bool {
        self.lines(Kind::Alone).any(|line| line.matches(test))
    }

    /// Whether this test gets a second attempt after a failure.
    pub(super) fn allows_retry(&self, test: &str) -> bool {
        self.lines(Kind::Retry).any(|line| line.matches(test))
    }
}

impl Line {
    pub(super) fn matches(&self, test: &str) -> bool {
        let mut parts = self.pattern.split('*');
        let Some(mut rest) = test.strip_prefix(parts.next().unwrap_or_default()) else {
            return false;
        };
        let parts: Vec<&str> = parts.collect();
        let Some((last, middle)) = parts.split_last() else { return rest.is_empty() };
        for part in middle {
            let Some(at) = rest.find(part) else { return false };
            rest = rest.get(at + part.len()..).unwrap_or_default();
        }
        rest.ends_with(last)
    }
}

#[cfg(test)]
mod tests {
    use super::Expectations;

    #[test]
    fn patterns_match_as_people_expect() {
        let text = "# why\nout TestAuth*  no auth\nout */TLS  none\nout TestA/*x/b  c\nout TestB d\nalone TestC* e\nlong TestL/* 60 s\nearly TestT 90 s\nskip TestS f";
        let expectations = Expectations::parse(text).expect("a list");
        for (test, expected) in [
            ("TestAuthEnable", true),
            ("TestX/TLS", true),
            ("TestX/y/TLS", true),
            ("TestX/NoTLS", false),
            ("TestX/TLS/more", false),
            ("TestA/x/b", true),
            ("TestA/yx/b", true),
            ("TestA/y/b", false),
            ("TestB", true),
            ("TestBB", false),
            ("TestC/D", false),
        ] {
            assert_eq!(expectations.expects_failure(test), expected, "{test}");
        }
        assert!(
            expectations.skips("TestS")
                && !expectations.expects_failure("TestS")
                && !expectations.skips("TestB")
        );
        assert!(expectations.runs_alone("TestCD") && !expectations.runs_alone("TestB"));
        assert_eq!(expectations.long().collect::<Vec<_>>(), [("TestL/*", false), ("TestT", true)]);
    }

    #[test]
    fn a_difference_of_our_tools_is_not_expected_of_the_official_ones() {
        let list = Expectations::parse("ours TestA why").expect("a list");
        assert!(!list.expects_failure("TestA") && list.with_our_tools().expects_failure("TestA"));
    }

    #[test]
    fn a_line_without_reason_is_refused() {
        for text in ["out TestA", "TestA because", "alone  TestA  ", "retry TestA"] {
            Expectations::parse(text).expect_err(text);
        }
    }
}
