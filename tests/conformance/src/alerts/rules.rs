//! etcd's alert rules, and their evaluation by `promtool`.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use harness::process;
use serde_json::{Value, json};

use super::prometheus::Labels;
use super::story::Situation;
use super::{PATIENCE, Result};

/// For how long a situation lasts in the evaluation. This is more than any rule waits.
const MINUTES: u32 = 30;
/// A busy machine can cause these alerts in any situation.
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
    /// Writes a rule file into `folder`.
    pub(super) fn save(text: &str, folder: &Path) -> Result<Self> {
        let file = folder.join("rules.yml");
        fs::write(&file, text).map_err(|e| format!("{}: {e}", file.display()))?;
        let groups: Value = serde_json::from_str(text).map_err(|e| format!("the rules: {e}"))?;
        let rules = groups["groups"][0]["rules"].as_array().ok_or("there are no rules")?;
        Ok(Self { file, expressions: rules.iter().filter_map(|it| it["expr"].as_str()).collect() })
    }

    /// The metrics that the rules name. Each has a selector after its name.
    pub(super) fn metrics(&self) -> BTreeSet<&str> {
        let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let words = self.expressions.split_inclusive(|c| !is_name(c));
        words.filter_map(|word| word.strip_suffix('{')).collect()
    }

    /// Checks which alerts fire if the change between the two scrapes of a situation repeats in
    /// each minute.
    pub(super) fn check(&self, promtool: &Path, situation: &Situation, file: &Path) -> Result {
        // A counter with labels appears with its first count.
        let before = |labels| situation.before.get(labels).copied().unwrap_or_default();
        // Thousands of series are about methods that were not called. They have no rate, and would
        // take most of the time.
        let has_grown = |(labels, after): &(_, &f64)| **after > before(*labels);
        let grown = situation.after.iter().filter(has_grown);
        let called: BTreeSet<_> = grown.filter_map(|(it, _)| it.get("grpc_method")).collect();
        let matters =
            |labels: &Labels| labels.get("grpc_method").is_none_or(|it| called.contains(it));
        let series =
            situation.after.iter().filter(|(labels, _)| matters(labels)).map(|(labels, after)| {
                let values = format!("{}{:+}x{MINUTES}", before(labels), after - before(labels));
                json!({ "series": selector(labels), "values": values })
            });
        let sample = |(alert, member): &(&str, String)| {
            let mut labels = Labels::from([("alertname".to_owned(), (*alert).to_owned())]);
            labels.extend((!member.is_empty()).then(|| ("instance".to_owned(), member.clone())));
            json!({ "labels": selector(&labels), "value": 1 })
        };
        let is_expected = |alert: &&str| situation.alerts.iter().any(|(it, _)| it == alert);
        let ignored: Vec<_> = LATENCY_ALERTS.into_iter().filter(|it| !is_expected(it)).collect();
        let firing = format!("ALERTS{{alertstate='firing', alertname!~'{}'}}", ignored.join("|"));
        let test = json!({ "rule_files": [self.file], "tests": [{
            "interval": "1m",
            "input_series": series.collect::<Vec<_>>(),
            "promql_expr_test": [{
                "expr": format!("group by (alertname, instance) ({firing})"),
                "eval_time": format!("{MINUTES}m"),
                "exp_samples": situation.alerts.iter().map(sample).collect::<Vec<_>>(),
            }],
        }]});
        fs::write(file, test.to_string()).map_err(|e| format!("{}: {e}", file.display()))?;
        let mut command = Command::new(promtool);
        let output = process::run(command.args(["test", "rules"]).arg(file), b"", PATIENCE)?;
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
