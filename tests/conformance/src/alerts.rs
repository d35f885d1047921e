//! Part `alerts`: Prometheus scrapes members of etcd and of ours in good and bad situations, and
//! evaluates etcd's alert rules. The same alerts must fire for both.

mod prometheus;
mod rules;
mod story;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use harness::prometheus::Programs;
use harness::{Outcome, run_both};

use super::Setup;
use rules::Rules;
use story::Situation;

type Result<T = ()> = std::result::Result<T, String>;

/// The timeout for every wait.
const PATIENCE: Duration = Duration::from_secs(90);

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result {
    let Setup { tools, ours, work, .. } = *setup;
    let programs = match Programs::find() {
        Ok(programs) => programs,
        Err(why) => {
            outcome.skipped.push(format!("alerts: put prometheus and promtool on PATH: {why}"));
            return Ok(());
        }
    };
    let rules = Rules::save(&tools.alert_rules()?, work)?;
    let metrics = Vec::from_iter(rules.metrics());
    let tell = |server: &Path, name: &str| {
        story::tell(server, &work.join(name), &programs, &metrics)
            .map_err(|why| format!("{name}: {why}"))
    };
    let (theirs, ours) = run_both(|| tell(&tools.bin("etcd"), "etcd"), || tell(ours, "ours"));
    let theirs = theirs?;
    let ours = ours?;
    for (server, situations) in [("etcd", &theirs), ("ours", &ours)] {
        for (number, situation) in situations.iter().enumerate() {
            let file = work.join(format!("{server}-{number}.yml"));
            let result = rules.check(&programs.promtool, situation, &file);
            outcome.case(&format!("alerts, {server}: {}", situation.name), result);
        }
    }
    for metric in metrics {
        let theirs = shape(&theirs, metric);
        let ours = shape(&ours, metric);
        let result = if theirs == ours && !ours.is_empty() {
            Ok(())
        } else {
            Err(format!("its labels and buckets are {theirs:?} in etcd, and {ours:?} in ours"))
        };
        outcome.case(&format!("alerts: the metric {metric}"), result);
    }
    Ok(())
}

/// The names of a metric's labels, and the limits of its buckets. This is empty if the metric was
/// never scraped.
fn shape<'a>(situations: &'a [Situation], metric: &str) -> BTreeSet<&'a String> {
    let series = situations.iter().flat_map(|situation| situation.after.keys());
    let labels = series.filter(|labels| labels["__name__"] == metric).flatten();
    labels.map(|(name, value)| if name == "le" { value } else { name }).collect()
}
