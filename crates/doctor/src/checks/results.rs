//! The results of one check. All strings of a report pass through here, and are escaped line by
//! line. A line break in a member's name would otherwise end a comment in a remedy, and begin a
//! command.

use gotext::escape;

use crate::state::Member;
use crate::text::comment;
use crate::{Check, Finding, NotChecked, Report, Severity};

pub(super) struct CheckResults {
    check: &'static str,
    findings: Vec<Finding>,
    not_checked: Vec<NotChecked>,
}

impl CheckResults {
    pub(super) fn new(check: Check) -> Self {
        Self { check: check.name(), findings: Vec::new(), not_checked: Vec::new() }
    }

    /// Adds a finding. Its evidence and its remedy are lines.
    pub(super) fn add_finding(
        &mut self,
        severity: Severity,
        summary: impl AsRef<str>,
        evidence: impl IntoIterator<Item = impl AsRef<str>>,
        remedy: impl IntoIterator<Item = impl AsRef<str>>,
    ) {
        self.findings.push(Finding {
            check: self.check,
            severity,
            summary: escape(summary.as_ref()),
            evidence: join(evidence, |line| line),
            remedy: join(remedy, |line| line.strip_prefix("# ").map(comment).unwrap_or(line)),
        });
    }

    /// Records that the check was tried, and could not be completed.
    pub(super) fn fail(&mut self, reason: &str) {
        self.record_not_checked(reason, false);
    }

    /// Like [`Self::fail`], for one member.
    pub(super) fn fail_for(&mut self, member: &Member, reason: &str) {
        self.fail(&format!("{}: {reason}", member.name()));
    }

    /// Records that the check was skipped, or does not apply. This is ignored after a failure,
    /// since it is then unknown whether the check applies.
    pub(super) fn skip(&mut self, reason: &str) {
        if self.not_checked.iter().all(|entry| entry.skipped) {
            self.record_not_checked(reason, true);
        }
    }

    fn record_not_checked(&mut self, reason: &str, skipped: bool) {
        let entry = NotChecked { check: self.check, reason: escape(reason), skipped };
        if !self.not_checked.contains(&entry) {
            self.not_checked.push(entry);
        }
    }

    pub(super) fn add_to(self, report: &mut Report) {
        if self.findings.is_empty() && self.not_checked.is_empty() {
            report.passed.push(self.check);
        }
        report.findings.extend(self.findings);
        report.not_checked.extend(self.not_checked);
    }
}

fn join(lines: impl IntoIterator<Item = impl AsRef<str>>, finish: fn(String) -> String) -> String {
    lines.into_iter().map(|line| finish(escape(line.as_ref()))).collect::<Vec<_>>().join("\n")
}
