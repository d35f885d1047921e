//! The result of an examination.

use serde::Serialize;

/// What the doctor found. Each check is in `passed`, or else in `findings`, in `not_checked` or in
/// both.
///
/// Strings contain names and messages from the members, with control characters escaped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    /// The most severe first.
    pub findings: Vec<Finding>,
    /// The checks that could not run, or not for all members.
    pub not_checked: Vec<NotChecked>,
    /// The checks that were made for all members, and found nothing.
    pub passed: Vec<&'static str>,
}

impl Report {
    /// Sums up the report.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        match self.findings.iter().map(|finding| finding.severity).max() {
            Some(Severity::Critical) => Verdict::Critical,
            Some(Severity::Warning) => Verdict::Warning,
            _ if self.not_checked.iter().any(|check| !check.skipped) => Verdict::Unknown,
            Some(Severity::Info) | None => Verdict::Ok,
        }
    }
}

/// The health of a cluster in one word.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// No check has failed or found a problem.
    Ok,
    /// No problem was found, but a check could not run.
    Unknown,
    /// The worst finding is a warning.
    Warning,
    /// A finding is critical.
    Critical,
}

/// One problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The name of the check, such as `quota`.
    pub check: &'static str,
    /// How urgent it is.
    pub severity: Severity,
    /// One sentence.
    pub summary: String,
    /// What was observed, one fact on each line.
    pub evidence: String,
    /// Lines for a shell. Steps that are not commands are comments.
    pub remedy: String,
}

/// How urgent a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Informational.
    Info,
    /// The cluster works, but needs attention.
    Warning,
    /// The cluster fails, or is about to.
    Critical,
}

/// A check that could not run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NotChecked {
    /// The name of the check.
    pub check: &'static str,
    /// Why not.
    pub reason: String,
    /// Whether the check was left out, by the options or because it does not apply. Otherwise it
    /// was tried and has failed.
    pub skipped: bool,
}
