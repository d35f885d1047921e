//! Parses the output of Go test binaries.

/// The result of a test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Pass,
    Skip,
    Fail,
}

/// Splits a line such as `--- PASS: TestName (4.84s)` into the result, the test's name and its
/// duration.
#[must_use]
pub fn parse_result(line: &str) -> Option<(Verdict, &str, &str)> {
    let (verdict, rest) = line.strip_prefix("--- ")?.split_once(": ")?;
    let verdict = match verdict {
        "PASS" => Verdict::Pass,
        "SKIP" => Verdict::Skip,
        "FAIL" => Verdict::Fail,
        _ => return None,
    };
    let (name, duration) = rest.rsplit_once(" (")?;
    Some((verdict, name, duration.trim_end_matches(')')))
}
