//! What a shadow has found, as text, as JSON and as an exit code.

use std::time::Instant;

use cluster::releases::Condition;
use gotext::json;
use metrics::Readings;
use serde::Serialize;

use super::server::APPLIED_INDEX_METRIC;
use super::{RunEnd, failure};
use crate::exit::{Exit, INTERRUPTED};
use crate::printable::{escape, escape_json};

/// One comparison of the shadow with all voters.
#[derive(Debug, Default)]
pub(super) struct ComparisonResult {
    pub(super) revision: i64,
    /// The voters with the same hash.
    pub(super) matching_voters: Vec<String>,
    /// How many keys were equal in ranges, if those were compared.
    pub(super) equal_key_count: Option<usize>,
    pub(super) differences: Vec<String>,
    /// Why parts of the comparison could not be made.
    pub(super) skip_reasons: Vec<String>,
}

impl ComparisonResult {
    pub(super) fn failed(reason: String) -> Self {
        Self { skip_reasons: vec![reason], ..Self::default() }
    }

    pub(super) fn to_line(&self) -> String {
        let mut parts = Vec::new();
        if !self.matching_voters.is_empty() {
            parts.push(format!("the same hash as {}", self.matching_voters.join(", ")));
        }
        if let Some(keys) = self.equal_key_count {
            parts.push(format!("{keys} sampled keys are equal"));
        }
        if !self.differences.is_empty() {
            parts.push("the data differs".to_owned());
        }
        parts.extend(self.skip_reasons.iter().cloned());
        match self.revision {
            0 => format!("No comparison: {}.", parts.join("; ")),
            revision => format!("Revision {revision}: {}.", parts.join("; ")),
        }
    }
}

/// The measurements of one member, with the field names of the JSON output. What could not be read
/// is `None`.
#[derive(Debug, Default, Serialize)]
pub(super) struct ResourceUsage {
    name: String,
    server: String,
    /// The maximum number of entries that were committed but not yet applied by this member.
    lag_entries_max: Option<u64>,
    /// 100 is one CPU.
    cpu_percent: Option<f64>,
    resident_bytes_max: Option<u64>,
    #[serde(skip)]
    cpu: CpuTime,
}

/// The member's total CPU time at a scrape.
#[derive(Clone, Copy, Debug)]
struct CpuSample {
    at: Instant,
    total_seconds: f64,
}

#[derive(Debug, Default)]
struct CpuTime {
    last_scrape: Option<CpuSample>,
    used_seconds: f64,
    measured_seconds: f64,
}

impl ResourceUsage {
    /// `release` is the version in the member's status; it is empty for the shadow.
    pub(super) fn new(name: &str, release: &str) -> Self {
        let server = if release.is_empty() { "quorate".into() } else { format!("etcd {release}") };
        Self { name: name.to_owned(), server, ..Self::default() }
    }

    /// Adds scraped metrics. The time since the previous ones counts only if `has_previous`.
    pub(super) fn add(&mut self, metrics: &Readings, commit_index: u64, has_previous: bool) {
        if metrics.is_quorate() == Some(true) {
            "quorate".clone_into(&mut self.server);
        }
        let lag =
            metrics.count(APPLIED_INDEX_METRIC).map(|applied| commit_index.saturating_sub(applied));
        self.lag_entries_max = self.lag_entries_max.max(lag);
        let resident_bytes = metrics.count("process_resident_memory_bytes");
        self.resident_bytes_max = self.resident_bytes_max.max(resident_bytes);
        let current = metrics
            .value("process_cpu_seconds_total")
            .map(|total_seconds| CpuSample { at: Instant::now(), total_seconds });
        let previous = std::mem::replace(&mut self.cpu.last_scrape, current);
        // A restart resets the member's counters.
        if has_previous
            && let (Some(previous), Some(current)) = (previous, current)
            && current.total_seconds >= previous.total_seconds
        {
            self.cpu.used_seconds += current.total_seconds - previous.total_seconds;
            self.cpu.measured_seconds += (current.at - previous.at).as_secs_f64();
            self.cpu_percent = Some(100.0 * self.cpu.used_seconds / self.cpu.measured_seconds);
        }
    }

    fn cells(&self) -> Vec<String> {
        let cells = [
            Some(escape(&self.name)),
            Some(escape(&self.server)),
            self.lag_entries_max.map(|entries| entries.to_string()),
            self.cpu_percent.map(|percent| format!("{percent:.1} %")),
            self.resident_bytes_max.map(gotext::size),
        ];
        cells.map(|cell| cell.unwrap_or_else(|| "unknown".to_owned())).into()
    }
}

/// The result, with the field names of the JSON output.
#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    pub(super) catch_up_seconds: f64,
    comparisons: usize,
    /// The comparisons in which the shadow matched the hash or the ranges of at least one voter,
    /// and differed from none.
    equal_comparisons: usize,
    /// The revision of the last of those.
    equal_revision: i64,
    sampled_keys: usize,
    pub(super) differences: Vec<String>,
    /// Why parts of the last comparison could not be made.
    #[serde(rename = "obstacles")]
    skip_reasons: Vec<String>,
    /// The voters, and last the shadow.
    pub(super) members: Vec<ResourceUsage>,
    /// What the shadow has seen in the Raft log that makes a member's release unsafe.
    #[serde(skip)]
    pub(super) conditions: Vec<Condition>,
    #[serde(skip)]
    is_last_equal: bool,
}

impl Report {
    pub(super) fn add(&mut self, outcome: ComparisonResult) {
        self.comparisons += 1;
        let has_evidence = !outcome.matching_voters.is_empty() || outcome.equal_key_count.is_some();
        self.is_last_equal = has_evidence && outcome.differences.is_empty();
        if self.is_last_equal {
            self.equal_comparisons += 1;
            self.equal_revision = outcome.revision;
        }
        self.sampled_keys += outcome.equal_key_count.unwrap_or(0);
        self.differences.extend(outcome.differences);
        self.skip_reasons = outcome.skip_reasons;
    }

    pub(super) fn has_comparisons(&self) -> bool {
        self.comparisons > 0
    }

    pub(super) fn print(&self, is_json: bool) -> String {
        if is_json {
            return escape_json(&json::to_string(self, json::Style::Html)) + "\n";
        }
        let mut text = String::new();
        if self.members.iter().any(|usage| usage.lag_entries_max.is_some()) {
            let rows: Vec<_> = self.members.iter().map(ResourceUsage::cells).collect();
            text += &gotext::table(&["member", "runs", "max lag", "cpu", "max memory"], &rows);
            text += "The lag is in entries. The shadow serves no clients, so a member has more to do.\n";
        }
        if self.equal_comparisons > 0 {
            text += &format!(
                "Equal in {} of {} comparisons, up to revision {}, with {} sampled keys.\n",
                self.equal_comparisons, self.comparisons, self.equal_revision, self.sampled_keys
            );
        }
        for skip_reason in &self.skip_reasons {
            text += &format!("Not compared: {}\n", escape(skip_reason));
        }
        for difference in &self.differences {
            text += &format!("DIFFERENCE: {}\n", escape(difference));
        }
        text
    }

    /// Success needs evidence: the last comparison must have been made, and be equal.
    pub(super) fn conclude(&self, end: RunEnd) -> Result<(), Exit> {
        if !self.differences.is_empty() {
            Err(failure(
                "the data differs; do not replace a member. `etcdctl migrate plan` shows whether the members differ among themselves",
            ))
        } else if self.is_last_equal {
            Ok(())
        } else if end == RunEnd::Interrupted && !self.has_comparisons() {
            Err(Exit::new(INTERRUPTED, "interrupted before the first comparison"))
        } else {
            Err(failure("the last comparison could not be made, so the result is open"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit::ERROR;

    #[test]
    fn success_needs_an_equal_last_comparison() {
        let code = |report: &Report, end| report.conclude(end).err().map(|exit| exit.code);
        let equal = || ComparisonResult {
            revision: 9,
            matching_voters: vec!["n1".to_owned()],
            ..ComparisonResult::default()
        };
        let mut report = Report::default();
        assert_eq!(code(&report, RunEnd::Interrupted), Some(INTERRUPTED));
        report.add(equal());
        assert_eq!(code(&report, RunEnd::Interrupted), None);
        report.add(ComparisonResult::failed("it is behind".to_owned()));
        assert_eq!(code(&report, RunEnd::Finished), Some(ERROR));
        report.add(equal());
        assert_eq!(code(&report, RunEnd::Finished), None);
        report.add(ComparisonResult { differences: vec!["n2 differs".to_owned()], ..equal() });
        assert_eq!(code(&report, RunEnd::Finished), Some(ERROR));
    }
}
