//! Part `alerts`: Prometheus scrapes members of etcd and of ours in good and bad conditions, and
//! evaluates etcd's alert rules. The same alerts must fire for both.

mod prometheus;
mod rules;
mod scenario;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use harness::prometheus::Programs;
use harness::{Outcome, run_both};

use super::Setup;
use rules::Rules;
use scenario::Condition;

type Result<T = ()> = std::result::Result<T, String>;

/// The timeout for every wait.
const TIMEOUT: Duration = Duration::from_secs(90);

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result {
    let Setup { tools, quorate, work, .. } = *setup;
    let programs = match Programs::find() {
        Ok(programs) => programs,
        Err(reason) => {
            outcome.skipped.push(format!("alerts: put prometheus and promtool on PATH: {reason}"));
            return Ok(());
        }
    };
    let rules = Rules::save(&tools.alert_rules()?, work)?;
    let metrics = Vec::from_iter(rules.metrics());
    let run_scenario = |server: &Path, name: &str| {
        scenario::run(server, &work.join(name), &programs, &metrics)
            .map_err(|reason| format!("{name}: {reason}"))
    };
    let (reference, quorate) =
        run_both(|| run_scenario(&tools.bin("etcd"), "etcd"), || run_scenario(quorate, "ours"));
    let reference = reference?;
    let quorate = quorate?;
    for (server, conditions) in [("etcd", &reference), ("ours", &quorate)] {
        for (number, condition) in conditions.iter().enumerate() {
            let file = work.join(format!("{server}-{number}.yml"));
            let result = rules.check(&programs.promtool, condition, &file);
            outcome.case(&format!("alerts, {server}: {}", condition.name), result);
        }
    }
    for metric in metrics {
        let reference = labels_and_buckets(&reference, metric);
        let quorate = labels_and_buckets(&quorate, metric);
        let result = if reference == quorate && !quorate.is_empty() {
            Ok(())
        } else {
            Err(format!(
                "its labels and buckets are {reference:?} in etcd, and {quorate:?} in ours"
            ))
        };
        outcome.case(&format!("alerts: the metric {metric}"), result);
    }
    Ok(())
}

/// The names of a metric's labels, and the limits of its buckets. This is empty if the metric was
/// never scraped.
fn labels_and_buckets<'a>(conditions: &'a [Condition], metric: &str) -> BTreeSet<&'a String> {
    let series = conditions.iter().flat_map(|condition| condition.after.keys());
    let labels = series.filter(|labels| labels["__name__"] == metric).flatten();
    labels.map(|(name, value)| if name == "le" { value } else { name }).collect()
}
