//! A report as text.

use doctor::{Check, Finding, Report, Severity};

use crate::terminal::{Colorizer, Style};

/// The findings, the skipped checks, the passed checks and the summary. The report's strings are
/// already escaped.
pub(super) fn text(report: &Report, summary: &str, colorizer: Colorizer) -> String {
    let mut lines = Vec::new();
    for finding in &report.findings {
        lines.extend(finding_lines(finding, colorizer));
        lines.push(String::new());
    }
    for (title, skipped) in [("NOT CHECKED", false), ("Skipped", true)] {
        for (reason, checks) in by_reason(report, skipped) {
            lines.push(format!("{title}: {}", checks.join(", ")));
            lines.push(format!("  {reason}"));
        }
    }
    if !report.passed.is_empty() {
        lines.push(colorizer.on(Style::Good, &format!("Passed: {}", report.passed.join(", "))));
    }
    lines.push(colorizer.on(Style::Bold, summary));
    lines.join("\n") + "\n"
}

fn finding_lines(finding: &Finding, colorizer: Colorizer) -> Vec<String> {
    let (label, style) = match finding.severity {
        Severity::Critical => ("CRITICAL", Style::Bad),
        Severity::Warning => ("WARNING", Style::Bold),
        Severity::Info => ("INFO", Style::Plain),
    };
    let mut lines =
        vec![colorizer.on(style, &format!("{label} {}: {}", finding.check, finding.summary))];
    lines.extend(finding.evidence.lines().map(|line| format!("  {line}")));
    if !finding.remedy.is_empty() {
        lines.push("  Remedy:".to_owned());
    }
    lines.extend(finding.remedy.lines().map(|line| format!("    {line}")));
    lines
}

/// Each reason with the checks that it has prevented. An unreachable member is a reason for all of
/// them.
fn by_reason(report: &Report, skipped: bool) -> Vec<(&str, Vec<&str>)> {
    let mut groups: Vec<(&str, Vec<&str>)> = Vec::new();
    for not_checked in
        report.not_checked.iter().filter(|not_checked| not_checked.skipped == skipped)
    {
        match groups.iter_mut().find(|(reason, _)| *reason == not_checked.reason) {
            Some((_, checks)) => checks.push(not_checked.check),
            None => groups.push((&not_checked.reason, vec![not_checked.check])),
        }
    }
    groups
}

/// One line about a cluster.
pub(super) fn summary(report: &Report) -> String {
    let count =
        |severity| report.findings.iter().filter(|finding| finding.severity == severity).count();
    let is_complete = report.not_checked.iter().all(|not_checked| not_checked.skipped);
    let counts = [Severity::Critical, Severity::Warning, Severity::Info].map(count);
    match (counts, is_complete) {
        ([0, 0, 0], true) => "No problem was found.".to_owned(),
        ([0, 0, 0], false) => "The state is unknown: not all checks could be made.".to_owned(),
        ([critical, warning, info], _) => {
            let suffix = if is_complete { "" } else { " Not all checks could be made." };
            let verdict = protection(report);
            format!(
                "Findings: {critical} critical, {warning} warning, {info} info.{verdict}{suffix}"
            )
        }
    }
}

/// Says whether the members and the backup protect the cluster, if the report shows that.
fn protection(report: &Report) -> &'static str {
    let findings_of =
        |check: Check| report.findings.iter().filter(move |finding| finding.check == check.name());
    // The report of a backup that is current and verified has no remedy.
    let mut findings = findings_of(Check::Protection).chain(findings_of(Check::Backup));
    if findings.any(|finding| !finding.remedy.is_empty()) {
        return " The cluster is not fully protected.";
    }
    let is_protected = report.passed.contains(&Check::Protection.name())
        && findings_of(Check::Backup).next().is_some()
        && report.findings.iter().all(|finding| finding.severity == Severity::Info);
    if is_protected { " The cluster is protected." } else { "" }
}
