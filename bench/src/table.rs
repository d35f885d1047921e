//! Formats results as Markdown tables.

use std::{fs, thread};

/// A measured quantity of both servers. The baseline is etcd, or our release build in the PGO
/// comparison.
pub(crate) struct Row {
    pub(crate) what: String,
    pub(crate) unit: &'static str,
    pub(crate) baseline: f64,
    pub(crate) candidate: f64,
    /// The lowest and the highest value of each server, if there were several rounds.
    pub(crate) spread: Option<[[f64; 2]; 2]>,
}

impl Row {
    pub(crate) fn new(what: String, unit: &'static str, baseline: f64, candidate: f64) -> Self {
        Self { what, unit, baseline, candidate, spread: None }
    }

    fn label(&self) -> String {
        match self.unit {
            "count" => self.what.clone(),
            unit => format!("{}, {unit}", self.what),
        }
    }

    /// The median of each server, with its range.
    pub(crate) fn cells(&self) -> [String; 2] {
        let text = |value| cell(value, self.unit);
        let medians = [self.baseline, self.candidate].map(text);
        let Some(ranges) = self.spread else { return medians };
        std::array::from_fn(|side| match ranges[side] {
            [lowest, _] if !lowest.is_finite() => medians[side].clone(),
            [lowest, highest] => {
                format!("{} ({} to {})", medians[side], text(lowest), text(highest))
            }
        })
    }

    pub(crate) fn line(&self, label: &str) -> String {
        let [baseline, candidate] = self.cells();
        let ratio = match self.candidate / self.baseline {
            ratio if !ratio.is_normal() => "-".to_owned(),
            ratio if ratio < 0.1 => format!("{ratio:.3}"),
            ratio => format!("{ratio:.2}"),
        };
        format!("| {label} | {baseline} | {candidate} | {ratio} |")
    }
}

/// Finds the one row with this label. The label may omit the title before the colon.
pub(crate) fn find<'a>(rows: &'a [Row], label: &str) -> Result<&'a Row, String> {
    let suffix = format!(": {label}");
    let mut matching =
        rows.iter().filter(|row| row.label() == label || row.label().ends_with(&suffix));
    match (matching.next(), matching.next()) {
        (Some(row), None) => Ok(row),
        _ => Err(format!("{label:?} must name exactly one row of the table above")),
    }
}

pub(crate) fn markdown([baseline, candidate]: [&str; 2], rows: &[Row]) -> String {
    let lines: Vec<_> = rows.iter().map(|row| row.line(&row.label())).collect();
    format!("| | {baseline} | {candidate} | ratio |\n|---|---:|---:|---:|\n{}\n", lines.join("\n"))
}

/// Describes the CPUs and the kernel.
pub(crate) fn machine() -> String {
    let cores = thread::available_parallelism().map_or(0, usize::from);
    let info = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = info.lines().find_map(|line| line.strip_prefix("model name")?.split(": ").nth(1));
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let kernel: Vec<_> = release.split('.').take(2).collect();
    format!("{cores} CPUs ({}), Linux {}", model.unwrap_or("unknown model"), kernel.join("."))
}

/// A value of a table. Counts have no decimals.
pub(crate) fn cell(value: f64, unit: &str) -> String {
    if unit == "count" && !value.is_nan() { value.to_string() } else { digits(value) }
}

/// The number with three significant digits, or a dash if it was not measured. The latency of a
/// request that has timed out is infinite.
pub(crate) fn digits(value: f64) -> String {
    match value {
        v if v.is_nan() => "-".to_owned(),
        f64::INFINITY => "timed out".to_owned(),
        v if v >= 100.0 => format!("{v:.0}"),
        v if v >= 10.0 => format!("{v:.1}"),
        v if v >= 1.0 => format!("{v:.2}"),
        v => format!("{v:.3}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_has_no_figure_and_no_ratio() {
        let line = |baseline, candidate| {
            let spread = Some([[baseline; 2], [candidate; 2]]);
            Row { spread, ..Row::new(String::new(), "s", baseline, candidate) }.line("a")
        };
        assert_eq!(line(f64::INFINITY, 2.0), "| a | timed out | 2.00 (2.00 to 2.00) | - |");
        assert_eq!(line(2.0, f64::INFINITY), "| a | 2.00 (2.00 to 2.00) | timed out | - |");
    }
}
