//! etcd's alert rules, and their evaluation by `promtool`.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use harness::process;
use serde_json::{Value, json};

use super::prometheus::Labels;
use super::scenario::Condition;
use super::{Result, TIMEOUT};

/// For how long a condition lasts in the evaluation. This is more than any rule waits.
const MINUTES: u32 = 30;
/// A busy machine can cause these alerts in any condition.
const LATENCY_ALERTS: [&str; 4] = [
    "etcdGRPCRequestsSlow",
    "etcdMemberCommunicationSlow",
    "etcdHighFsyncDurations",
    "etcdHighCommitDurations",
];

pub(super) struct Rules {
    file: PathBuf,
    /// The expressions of all rules.
    expressions: String,
}

impl Rules {
    /// Writes a rule file into `dir`.
    pub(super) fn save(text: &str, dir: &Path) -> Result<Self> {
        let file = dir.join("rules.yml");
        fs::write(&file, text).map_err(|e| format!("{}: {e}", file.display()))?;
        let groups: Value = serde_json::from_str(text).map_err(|e| format!("the rules: {e}"))?;
        let rules = groups["groups"][0]["rules"].as_array().ok_or("there are no rules")?;
        Ok(Self {
            file,
            expressions: rules.iter().filter_map(|rule| rule["expr"].as_str()).collect(),
        })
    }

    /// The metrics that the rules name. Each has a selector after its name.
    pub(super) fn metrics(&self) -> BTreeSet<&str> {
        let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let tokens = self.expressions.split_inclusive(|c| !is_name(c));
        tokens.filter_map(|token| token.strip_suffix('{')).collect()
    }

    /// Checks which alerts fire if the change between the two scrapes of a condition repeats in
    /// each minute.
    pub(super) fn check(&self, promtool: &Path, condition: &Condition, file: &Path) -> Result {
        // A counter with labels appears with its first count.
        let before = |labels| condition.before.get(labels).copied().unwrap_or_default();
        // Thousands of series are about methods that were not called. They have no rate, and would
        // take most of the time.
        let has_grown = |(labels, after): &(_, &f64)| **after > before(*labels);
        let grown = condition.after.iter().filter(has_grown);
        let called: BTreeSet<_> =
            grown.filter_map(|(labels, _)| labels.get("grpc_method")).collect();
        let is_relevant = |labels: &Labels| {
            labels.get("grpc_method").is_none_or(|method| called.contains(method))
        };
        let series = condition.after.iter().filter(|(labels, _)| is_relevant(labels)).map(
            |(labels, after)| {
                let values = format!("{}{:+}x{MINUTES}", before(labels), after - before(labels));
                json!({ "series": selector(labels), "values": values })
            },
        );
        let sample = |(alert, member): &(&str, String)| {
            let mut labels = Labels::from([("alertname".to_owned(), (*alert).to_owned())]);
            if !member.is_empty() {
                labels.insert("instance".to_owned(), member.clone());
            }
            json!({ "labels": selector(&labels), "value": 1 })
        };
        let is_expected = |alert: &&str| condition.alerts.iter().any(|(name, _)| name == alert);
        let ignored: Vec<_> =
            LATENCY_ALERTS.into_iter().filter(|alert| !is_expected(alert)).collect();
        let firing = format!("ALERTS{{alertstate='firing', alertname!~'{}'}}", ignored.join("|"));
        let test = json!({ "rule_files": [self.file], "tests": [{
            "interval": "1m",
            "input_series": series.collect::<Vec<_>>(),
            "promql_expr_test": [{
                "expr": format!("group by (alertname, instance) ({firing})"),
                "eval_time": format!("{MINUTES}m"),
                "exp_samples": condition.alerts.iter().map(sample).collect::<Vec<_>>(),
            }],
        }]});
        fs::write(file, test.to_string()).map_err(|e| format!("{}: {e}", file.display()))?;
        let mut command = Command::new(promtool);
        let output = process::run(command.args(["test", "rules"]).arg(file), b"", TIMEOUT)?;
        if output.code == 0 {
            return Ok(());
        }
        Err(output.text() + &String::from_utf8_lossy(&output.stderr))
    }
}

fn selector(labels: &Labels) -> String {
    let pairs: Vec<_> = labels.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
    format!("{{{}}}", pairs.join(","))
}
