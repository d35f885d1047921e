//! Part `metrics`: runs the same scenario with etcd and with ours, and compares how each metric
//! changes.
//!
//! Help text and type of each metric must be etcd's, and each series must change in a phase in
//! which it changes in etcd. `conformance/metrics.txt` lists the exceptions, with reasons.

mod scenario;
mod scrape;
mod scraper;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use harness::{Outcome, run_both};

use scenario::Observations;

use super::Setup;
use super::exceptions::{self, Exception, is_known};

/// The number of etcd's own metrics, without those of its libraries. Without this check, a metric
/// that neither server shows would go unnoticed.
const ETCD_METRICS: usize = 109;

/// The phases in which each series changed.
type Changes<'a> = BTreeMap<&'a str, BTreeSet<&'static str>>;

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, quorate, work, .. } = *setup;
    let exceptions = exceptions::read(tools, "metrics.txt")?;
    let etcd = tools.bin("etcd");
    let run_scenario = |server: &Path, name: &str| {
        scenario::run(server, &work.join(name)).map_err(|reason| format!("{name}: {reason}"))
    };
    let (reference, quorate) =
        run_both(|| run_scenario(&etcd, "etcd"), || run_scenario(quorate, "ours"));
    let reference = reference?;
    let quorate = quorate?;
    for (name, metadata) in &reference.families {
        let result = match quorate.families.get(name) {
            Some(actual) if actual == metadata => Ok(()),
            _ if is_known(&exceptions, name) => Ok(()),
            actual => Err(format!("etcd describes it as {metadata:?}, ours as {actual:?}")),
        };
        outcome.case(&format!("metrics: description of {name}"), result);
    }
    let reference = changes(&reference);
    let quorate = changes(&quorate);
    compare(&reference, &quorate, &exceptions, outcome);
    for line in exceptions::unused(&exceptions) {
        println!("metrics: metrics.txt:{line}: no difference needed this exception");
    }
    Ok(())
}

fn changes(observations: &Observations) -> Changes<'_> {
    let mut changes = Changes::new();
    // A metric that never changes has an empty set of phases.
    for name in observations.families.keys().filter(|name| is_etcd_metric(name)) {
        changes.insert(name, BTreeSet::new());
    }
    for (phase, series) in &observations.phases {
        for series in series {
            changes.entry(series).or_default().insert(phase);
        }
    }
    changes
}

fn is_etcd_metric(series: &str) -> bool {
    let is_ours = series.starts_with("etcd_server_scrub_")
        || series.starts_with("etcd_server_memory_budget_")
        || ["etcd_log_dropped_lines_total", "etcd_server_disk_available_bytes"].contains(&series);
    (series.starts_with("etcd_") && !is_ours) || series.starts_with("os_fd_")
}

fn is_compared(series: &str) -> bool {
    is_etcd_metric(series)
        || series.starts_with("grpc_server_")
        || series.starts_with("process_network_")
}

fn compare(
    reference: &Changes<'_>,
    quorate: &Changes<'_>,
    exceptions: &[Exception],
    outcome: &mut Outcome,
) {
    let none = BTreeSet::new();
    let all: BTreeSet<&str> = reference.keys().chain(quorate.keys()).copied().collect();
    println!("metrics: chapters in which a series changed, in etcd and in ours");
    let mut names = BTreeSet::new();
    for series in all.into_iter().filter(|series| is_compared(series)) {
        let expected = reference.get(series).unwrap_or(&none);
        let actual = quorate.get(series).unwrap_or(&none);
        let name = series.split('{').next().unwrap_or(series);
        let has_labels = name != series || !is_etcd_metric(series);
        if is_etcd_metric(series) {
            names.insert(name);
            println!("metrics: {:>3} {:>3} {series}", expected.len(), actual.len());
        }
        // If the series of a name have labels, the name itself is only here for its description.
        let is_name_only =
            !has_labels && reference.keys().any(|other| other.starts_with(&format!("{series}{{")));
        let result =
            if is_name_only || !expected.is_disjoint(actual) || is_known(exceptions, series) {
                Ok(())
            } else if expected.is_empty() && actual.is_empty() {
                Err("the story does not change it".to_owned())
            } else {
                Err(format!("changed in etcd in {expected:?}, in ours in {actual:?}"))
            };
        outcome.case(&format!("metrics: {series}"), result);
    }
    names.extend(exceptions::names(exceptions).filter(|name| is_etcd_metric(name)));
    let count = if names.len() == ETCD_METRICS {
        Ok(())
    } else {
        Err(format!("{} metrics are shown or listed", names.len()))
    };
    outcome.case(&format!("metrics: all {ETCD_METRICS} of etcd's"), count);
}
