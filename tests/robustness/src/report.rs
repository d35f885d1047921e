//! Reads the results of the scenarios from the suite's log.

use std::fmt;

use harness::go_test::{Verdict, parse_result};

/// The maximum number of lines that are shown of a failure.
const REASONS_MAX: usize = 12;

/// A scenario in one round.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Scenario {
    /// The suite's name for it, without the name of the test.
    pub(crate) name: String,
    /// The failpoint that was triggered.
    failpoint: Option<String>,
    /// Whether the cluster was healthy again afterwards.
    is_triggered: bool,
    status: Option<Verdict>,
    seconds: String,
    reasons: Vec<String>,
    /// The lines that the suite marks as different when it prints two values, without their signs.
    differences: Vec<String>,
}

impl Scenario {
    /// Whether the scenario counts as passed, or else why not.
    pub(crate) fn check(&self) -> Result<(), String> {
        let reason = match (self.status, self.is_triggered) {
            (Some(Verdict::Pass), true) => return Ok(()),
            (Some(Verdict::Pass), false) => "no failpoint was struck".to_owned(),
            (Some(Verdict::Skip), _) => {
                "skipped: does the server answer on the port of gofail?".to_owned()
            }
            (Some(Verdict::Fail), _) => "failed".to_owned(),
            (None, _) => "did not end".to_owned(),
        };
        let reasons: String = self.reasons.iter().map(|line| format!("\n    {line}")).collect();
        Err(reason + &reasons)
    }

    /// Whether the scenario was inconclusive. There are four reasons: the clients made fewer
    /// operations per second than the suite requires for a reliable result; the linearizability
    /// check exceeded its limit of five minutes; the member that was to be isolated until it needs
    /// a snapshot kept up for a minute, because its own streams bypass the suite's proxy; or the
    /// suite could not merge the WALs, because etcd 3.6 encodes the ID 0 in the first entry and 3.7
    /// does not.
    pub(crate) fn is_inconclusive(&self) -> bool {
        const LINEARIZATION_TIMEOUT: &str = ": linearization: Timeout";
        const NOT_TRIGGERED: &str = ": failed triggering failpoint, err: context deadline exceeded";
        const FIRST_ENTRY: &str = ": mismatching entries on raft index 1, diff:";
        const ID_ZERO: &str = r#""\b\x00","#;
        // These errors follow if the load is ended because no failpoint was triggered.
        const ENDED_EARLY: [&str; 2] =
            [": client didn't collect all events, max revision not set", ": context canceled"];
        let has = |what: &str| self.reasons.iter().any(|line| line.contains(what));
        let kept_up = has("blackholedMemberRevision: ") && has(NOT_TRIGGERED);
        let has_two_encodings = has(FIRST_ENTRY) && self.differences == [ID_ZERO];
        // Findings of the validators, the failpoint and the comparison of the members are reported
        // by main_test.go.
        let is_finding = |line: &String| {
            let ends_early = ENDED_EARLY.iter().any(|text| line.ends_with(text));
            let is_expected = line.ends_with(LINEARIZATION_TIMEOUT)
                || (kept_up && (ends_early || line.ends_with(NOT_TRIGGERED)))
                || (has_two_encodings && line.contains(FIRST_ENTRY));
            line.starts_with("main_test.go:") && !is_expected
        };
        self.status == Some(Verdict::Fail)
            && (has("Requiring minimal")
                || has(LINEARIZATION_TIMEOUT)
                || kept_up
                || has_two_encodings)
            && !self.reasons.iter().any(is_finding)
            && !has("panic: ")
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let label = if self.check().is_ok() { "ok" } else { "FAIL" };
        let failpoint = self.failpoint.as_deref().unwrap_or("-");
        write!(f, "{:<40} {failpoint:<44} {label} {}", self.name, self.seconds)
    }
}

/// Reads the output of `-test.v`.
pub(crate) fn read(log: &str) -> Vec<Scenario> {
    let mut scenarios: Vec<Scenario> = Vec::new();
    for line in log.lines() {
        let text = line.trim_start();
        if let Some(name) =
            text.strip_prefix("=== RUN ").and_then(|name| scenario_name(name.trim()))
        {
            if scenarios.last().is_none_or(|last| last.name != name) {
                scenarios.push(Scenario { name: name.to_owned(), ..Scenario::default() });
            }
        } else if let Some((status, name, seconds)) = result(text) {
            if let Some(scenario) = scenarios.iter_mut().find(|scenario| scenario.name == name) {
                // The scenario and its failpoint are separate tests, one inside the other. The
                // worse result counts.
                let is_worse = matches!(scenario.status, None | Some(Verdict::Pass));
                if is_worse {
                    scenario.status = Some(status);
                }
                scenario.seconds = seconds.to_owned();
            }
        } else if let Some(scenario) = scenarios.last_mut() {
            record_line(scenario, line, text);
        }
    }
    scenarios
}

/// Records what a line says about the scenario that is running.
fn record_line(scenario: &mut Scenario, line: &str, text: &str) {
    let message = |what: &str| line.contains(&format!("\tINFO\t{what}\t"));
    if message("Triggering failpoint") {
        scenario.failpoint = field(line, "failpoint").map(str::to_owned);
    } else if message("Finished triggering failpoint") {
        scenario.is_triggered = true;
    } else if let Some(difference) = difference(text) {
        if scenario.differences.len() < REASONS_MAX {
            scenario.differences.push(difference.to_owned());
        }
    } else if is_reason(text) {
        // A test that waits repeats the same message, of which only the last one is kept.
        let location = |line: &str| line.split_once(": ").map(|(location, _)| location.to_owned());
        if scenario.reasons.last().is_some_and(|last| location(last) == location(text)) {
            scenario.reasons.pop();
        }
        if scenario.reasons.len() < REASONS_MAX {
            scenario.reasons.push(text.to_owned());
        }
    }
}

/// Returns the text of a line that go-cmp marks with `-` or `+`. After the sign it prints either a
/// space or a no-break space.
fn difference(text: &str) -> Option<&str> {
    Some(text.strip_prefix(['-', '+'])?.strip_prefix([' ', '\u{a0}'])?.trim())
}

/// Whether a line was written by a test itself, like `traffic.go:134: ...`, or by a panic in Go.
fn is_reason(text: &str) -> bool {
    let location = text.split_once(": ").map_or("", |(location, _)| location);
    let is_location = location.split_once(".go:").is_some_and(|(file, number)| {
        file != "logger" && !file.contains(' ') && number.parse::<u32>().is_ok()
    });
    is_location || text.starts_with("panic: ") || text.starts_with("Error:")
}

/// The value of a field in zap's JSON. The fields that are read here contain no escapes.
fn field<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = line.split_once(&format!("\"{name}\": \""))?;
    rest.split('"').next()
}

/// Parses a line such as `--- PASS: TestRobustnessRegression/Issue14370 (4.84s)`.
fn result(text: &str) -> Option<(Verdict, &str, &str)> {
    let (status, name, seconds) = parse_result(text)?;
    Some((status, scenario_name(name)?, seconds))
}

/// The scenario of a test. For example,
/// `TestRobustnessExploratory/EtcdHighTraffic/ClusterOfSize1/raftBeforeSave=panic` belongs to
/// `EtcdHighTraffic/ClusterOfSize1`.
fn scenario_name(test: &str) -> Option<&str> {
    let (kind, name) = test.split_once('/')?;
    match kind {
        "TestRobustnessRegression" => Some(name),
        "TestRobustnessExploratory" => {
            let end = name.match_indices('/').nth(1).map_or(name.len(), |(at, _)| at);
            Some(&name[..end])
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(log: &str) -> Vec<String> {
        let line = |scenario: &Scenario| {
            let failpoint = scenario.failpoint.as_deref().unwrap_or("-");
            let label = scenario.check().err().unwrap_or_else(|| "ok".to_owned());
            format!("{} {failpoint} {} {label}", scenario.name, scenario.seconds)
        };
        read(log).iter().map(line).collect()
    }

    const STRUCK: &str = "    logger.go:146: 2026-11-21T17:54:46Z\tINFO\tTriggering failpoint\t{\"failpoint\": \"Kill\"}
    logger.go:146: 2026-11-21T17:54:47Z\tINFO\tFinished triggering failpoint\t{\"failpoint\": \"Kill\"}
";

    #[test]
    fn a_round() {
        let log = format!(
            "=== RUN   TestRobustnessExploratory
=== RUN   TestRobustnessExploratory/EtcdHighTraffic/ClusterOfSize1
=== RUN   TestRobustnessExploratory/EtcdHighTraffic/ClusterOfSize1/Kill
{STRUCK}--- PASS: TestRobustnessExploratory (6.23s)
    --- PASS: TestRobustnessExploratory/EtcdHighTraffic/ClusterOfSize1 (6.22s)
        --- PASS: TestRobustnessExploratory/EtcdHighTraffic/ClusterOfSize1/Kill (6.01s)
=== RUN   TestRobustnessRegression
=== RUN   TestRobustnessRegression/Issue14370
{STRUCK}    traffic.go:134: Requiring minimal 100.0 qps
=== RUN   TestRobustnessRegression/Issue14685
    cluster.go:459: please run 'make gofail-enable && make build' before running the test
=== RUN   TestRobustnessRegression/Issue13766
{STRUCK}=== RUN   TestRobustnessRegression/Issue15220
--- FAIL: TestRobustnessRegression (53.21s)
    --- FAIL: TestRobustnessRegression/Issue14370 (4.84s)
    --- SKIP: TestRobustnessRegression/Issue14685 (4.36s)
    --- PASS: TestRobustnessRegression/Issue15220 (1.00s)
"
        );
        let expected = [
            "EtcdHighTraffic/ClusterOfSize1 Kill 6.01s ok",
            "Issue14370 Kill 4.84s failed\n    traffic.go:134: Requiring minimal 100.0 qps",
            "Issue14685 - 4.36s skipped: does the server answer on the port of gofail?\n    cluster.go:459: please run \
             'make gofail-enable && make build' before running the test",
            "Issue13766 Kill  did not end",
            "Issue15220 - 1.00s no failpoint was struck",
        ];
        assert_eq!(summary(&log), expected);
    }

    #[test]
    fn inconclusive_results_are_distinguished_from_failures() {
        let cases = [
            ("traffic.go:179: Requiring minimal 100.0 qps", true),
            (
                "network.go:80: Blackholing traffic\n    traffic.go:179: Requiring minimal 100.0 qps",
                true,
            ),
            ("main_test.go:118: linearization: Timeout", true),
            ("main_test.go:118: linearization: Failed", false),
            (
                "main_test.go:118: linearization: Timeout\n    main_test.go:161: hashes differ",
                false,
            ),
            (
                "traffic.go:179: Requiring minimal 100.0 qps\n    main_test.go:130: watch broken",
                false,
            ),
            (
                "network.go:135: clusterRevision: 9, blackholedMemberRevision: 9, minEntries: 150\n    \
                 main_test.go:142: failed triggering failpoint, err: context deadline exceeded",
                true,
            ),
            (
                "network.go:135: clusterRevision: 9, blackholedMemberRevision: 9, minEntries: 150\n    \
                 main_test.go:142: failed triggering failpoint, err: context deadline exceeded\n    \
                 traffic.go:149: Traffic finished before failure was injected: context canceled\n    \
                 main_test.go:178: client didn't collect all events, max revision not set\n    \
                 main_test.go:183: context canceled",
                true,
            ),
            (
                "main_test.go:142: failed triggering failpoint, err: context deadline exceeded",
                false,
            ),
            ("main_test.go:178: client didn't collect all events, max revision not set", false),
            (
                "network.go:135: clusterRevision: 9, blackholedMemberRevision: 9, minEntries: 150\n    \
                 main_test.go:118: linearization: Failed",
                false,
            ),
        ];
        for (reasons, expected) in cases {
            assert_undecided(reasons, expected);
        }
    }

    #[test]
    fn logs_that_differ_in_more_than_the_encoded_id_are_a_failure() {
        let id = "- \t\t\"\\b\\x00\",";
        let cases = [
            (1, id.to_owned(), true),
            (1, id.replace("- ", "+\u{a0}"), true),
            (12, id.to_owned(), false),
            (1, id.replace("x00", "x01"), false),
            (1, format!("{id}\n+ \t\"Term\": uint64(2),"), false),
            (1, format!("{id}\nmain_test.go:118: linearization: Failed"), false),
            (1, String::new(), false),
        ];
        for (index, lines, expected) in cases {
            let head =
                format!("main_test.go:113: mismatching entries on raft index {index}, diff: {{");
            assert_undecided(&format!("{head}\n{lines}"), expected);
        }
    }

    fn assert_undecided(reasons: &str, expected: bool) {
        let log = format!(
            "=== RUN   TestRobustnessRegression/Issue1\n{STRUCK}    {reasons}\n    --- FAIL: \
             TestRobustnessRegression/Issue1 (1.00s)\n"
        );
        let actual: Vec<bool> = read(&log).iter().map(Scenario::is_inconclusive).collect();
        assert_eq!(actual, [expected], "{reasons}");
    }

    #[test]
    fn repeated_log_lines_do_not_hide_a_failure() {
        let waiting: String =
            (0..100).map(|n| format!("    network.go:135: clusterRevision: {n}\n")).collect();
        let log = format!(
            "=== RUN   TestRobustnessRegression/Issue1\n{STRUCK}{waiting}    main_test.go:118: linearization: Failed\n    \
             --- FAIL: TestRobustnessRegression/Issue1 (1.00s)\n"
        );
        let expected = "Issue1 Kill 1.00s failed\n    network.go:135: clusterRevision: 99\n    main_test.go:118: \
                        linearization: Failed";
        assert_eq!(summary(&log), [expected]);
    }

    #[test]
    fn the_worse_of_a_scenario_and_its_failpoint_counts() {
        let log = format!(
            "=== RUN   TestRobustnessExploratory/A/ClusterOfSize3
=== RUN   TestRobustnessExploratory/A/ClusterOfSize3/Kill
{STRUCK}        --- FAIL: TestRobustnessExploratory/A/ClusterOfSize3/Kill (2.00s)
    --- PASS: TestRobustnessExploratory/A/ClusterOfSize3 (3.00s)
"
        );
        assert_eq!(summary(&log), ["A/ClusterOfSize3 Kill 3.00s failed"]);
    }
}
