//! Runs h2spec in strict mode. All its cases must pass, except for those in
//! `conformance/http2/dropped.txt`, which names the sentence of RFC 9113 that dropped each of them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;
use std::time::Duration;

use harness::Outcome;
use harness::process;
use harness::server::{Member, Server};

use crate::Setup;

/// How long h2spec waits for a response, in seconds. A case that fails waits this long.
const TIMEOUT_SECONDS: &str = "20";
const TIMEOUT: Duration = Duration::from_secs(300);

/// The result of a case.
#[derive(Clone, Debug, PartialEq, Eq)]
enum CaseResult {
    Passed,
    Skipped,
    /// What h2spec expected, and what it received.
    Failed(String),
}

#[derive(Debug, PartialEq, Eq)]
struct Case {
    /// The section and the number of the case, such as `http2/5.3.1/2`.
    id: String,
    name: String,
    result: CaseResult,
}

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, quorate, work, .. } = *setup;
    let path = tools.source.join("http2/dropped.txt");
    let text = fs::read_to_string(&path).map_err(|e| format!("{}: {e}", path.display()))?;
    let mut dropped = parse_dropped(&text)?;
    let binary = tools.build("http2", "h2spec", "github.com/summerwind/h2spec/cmd/h2spec")?;
    let member = Member::new(work.join("h2spec"));
    // With the default there is no limit of streams that a case could exceed.
    let server = Server::start(quorate, &member, &["--max-concurrent-streams", "64"])?;
    let report = work.join("h2spec.xml");
    let mut command = Command::new(&binary);
    command.args(["--strict", "--timeout", TIMEOUT_SECONDS, "--junit-report"]).arg(&report);
    command.args(["--port", &server.member.client_port.to_string()]);
    let output = process::run(&mut command, b"", TIMEOUT)?;
    let report = fs::read_to_string(&report)
        .map_err(|e| format!("no report: {e}: {}", process::last_lines(&output.text(), 3)))?;
    for case in parse_report(&report) {
        let is_dropped = dropped.remove(case.id.as_str());
        let name = format!("h2spec {}: {}", case.id, case.name);
        match (case.result, is_dropped) {
            (CaseResult::Passed, false) => outcome.case(&name, Ok(())),
            (CaseResult::Passed, true) => {
                outcome.case(&name, Err("it passes, and is in dropped.txt".to_owned()));
            }
            (CaseResult::Skipped, _) => outcome.case(&name, Err("h2spec skips it".to_owned())),
            (CaseResult::Failed(reason), false) => outcome.case(&name, Err(reason)),
            (CaseResult::Failed(_), true) => println!("h2spec: dropped by RFC 9113: {name}"),
        }
    }
    for id in dropped {
        outcome.case(&format!("h2spec {id}"), Err("no such case, but in dropped.txt".to_owned()));
    }
    server.stop()
}

/// The IDs in the list of dropped cases, each of which must have a reason.
fn parse_dropped(text: &str) -> Result<BTreeSet<&str>, String> {
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|line| match line.split_once(char::is_whitespace) {
            Some((id, _)) => Ok(id),
            None => Err(format!("dropped.txt: no reason: {line}")),
        })
        .collect()
}

/// Parses h2spec's report. Each element begins on a new line, and texts are not escaped.
fn parse_report(text: &str) -> Vec<Case> {
    let mut counts = BTreeMap::new();
    let mut cases: Vec<Case> = Vec::new();
    for line in text.lines() {
        let line = line.trim_start();
        if line.starts_with("<testcase ") {
            let section = attribute(line, "package");
            let count = counts.entry(section).or_insert(0);
            *count += 1;
            let id = format!("{section}/{count}");
            let name = attribute(line, "classname").to_owned();
            cases.push(Case { id, name, result: CaseResult::Passed });
            continue;
        }
        let Some(case) = cases.last_mut() else { continue };
        if line.starts_with("<skipped>") {
            case.result = CaseResult::Skipped;
        } else if let Some(what) = line.strip_prefix("<error>").or(line.strip_prefix("<failure>")) {
            case.result = CaseResult::Failed(format!("one of: {what}"));
        } else if let CaseResult::Failed(what) = &mut case.result
            && !line.starts_with("</")
        {
            what.push_str("; ");
            what.push_str(line);
        }
        if let CaseResult::Failed(what) = &mut case.result
            && let Some(end) = what.find("</")
        {
            what.truncate(end);
        }
    }
    cases
}

fn attribute<'l>(line: &'l str, name: &str) -> &'l str {
    let value = line.split_once(&format!("{name}=\"")).map(|(_, rest)| rest);
    value.and_then(|value| value.split_once('"')).map_or("", |(value, _)| value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_read() {
        let text = r#"<?xml version="1.0" encoding="UTF-8"?>
<testsuites>
  <testsuite name="5.3.1. Dependencies" package="http2/5.3.1" id="5.3.1" tests="2" errors="1">
    <testcase package="http2/5.3.1" classname="Sends one" time="2.0014">
      <error>GOAWAY Frame
Connection closed
DATA Frame (length:37)</error>
    </testcase>
    <testcase package="http2/5.3.1" classname="Sends another" time="0.0001"></testcase>
  </testsuite>
  <testsuite name="6. Frames" package="http2/6" id="6" tests="1">
    <testcase package="http2/6" classname="Sends none" time="0.0001">
      <skipped></skipped>
    </testcase>
  </testsuite>
</testsuites>"#;
        let cases = parse_report(text);
        let stdout: Vec<_> =
            cases.iter().map(|case| (case.id.as_str(), case.name.as_str())).collect();
        let expected = [
            ("http2/5.3.1/1", "Sends one"),
            ("http2/5.3.1/2", "Sends another"),
            ("http2/6/1", "Sends none"),
        ];
        assert_eq!(stdout, expected);
        let reason = "one of: GOAWAY Frame; Connection closed; DATA Frame (length:37)";
        assert_eq!(cases[0].result, CaseResult::Failed(reason.to_owned()));
        assert_eq!(cases[1].result, CaseResult::Passed);
        assert_eq!(cases[2].result, CaseResult::Skipped);
    }

    #[test]
    fn dropped_cases_have_a_reason() {
        let ids = parse_dropped("# a comment\n\nhttp2/1/1  why\n").expect("a list");
        assert_eq!(ids.into_iter().collect::<Vec<_>>(), ["http2/1/1"]);
        assert!(parse_dropped("http2/1/1").is_err());
    }
}
