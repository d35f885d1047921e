//! Part `metrics`: runs the same scenario with etcd and with ours, and compares how each metric
//! changes.
//!
//! Help text and type of each metric must be etcd's, and each series must change in a chapter in
//! which it changes in etcd. `conformance/metrics.txt` lists the exceptions, with reasons.

mod scrape;
mod story;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use harness::{Outcome, run_both};

use story::Told;

use super::Setup;
use super::exceptions::{self, Exception, is_known};

/// The number of etcd's own metrics, without those of its libraries. Without this check, a metric
/// that neither server shows would go unnoticed.
const ETCD_METRICS: usize = 109;

/// The chapters in which each series changed.
type Changes<'a> = BTreeMap<&'a str, BTreeSet<&'static str>>;

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, ours, work, .. } = *setup;
    let exceptions = exceptions::read(tools, "metrics.txt")?;
    let etcd = tools.bin("etcd");
    let tell = |server: &Path, name: &str| {
        story::tell(server, &work.join(name)).map_err(|why| format!("{name}: {why}"))
    };
    let (theirs, ours) = run_both(|| tell(&etcd, "etcd"), || tell(ours, "ours"));
    let theirs = theirs?;
    let ours = ours?;
    for (name, about) in &theirs.families {
        let result = match ours.families.get(name) {
            Some(own) if own == about => Ok(()),
            _ if is_known(&exceptions, name) => Ok(()),
            own => Err(format!("etcd describes it as {about:?}, ours as {own:?}")),
        };
        outcome.case(&format!("metrics: description of {name}"), result);
    }
    let theirs = changes(&theirs);
    let ours = changes(&ours);
    compare(&theirs, &ours, &exceptions, outcome);
    for line in exceptions::unused(&exceptions) {
        println!("metrics: metrics.txt:{line}: no difference needed this exception");
    }
    Ok(())
}

fn changes(told: &Told) -> Changes<'_> {
    let mut changes = Changes::new();
    // A metric that never changes has an empty set of chapters.
    for name in told.families.keys().filter(|name| is_etcds(name)) {
        changes.insert(name, BTreeSet::new());
    }
    for (chapter, series) in &told.chapters {
        for series in series {
            changes.entry(series).or_default().insert(chapter);
        }
    }
    changes
}

fn is_etcds(series: &str) -> bool {
    let is_ours =
        series.starts_with("etcd_server_scrub_") || series == "etcd_log_dropped_lines_total";
    (series.starts_with("etcd_") && !is_ours) || series.starts_with("os_fd_")
}

fn is_compared(series: &str) -> bool {
    is_etcds(series) || series.starts_with("grpc_server_") || series.starts_with("process_network_")
}

fn compare(
    theirs: &Changes<'_>,
    ours: &Changes<'_>,
    exceptions: &[Exception],
    outcome: &mut Outcome,
) {
    let none = BTreeSet::new();
    let all: BTreeSet<&str> = theirs.keys().chain(ours.keys()).copied().collect();
    println!("metrics: chapters in which a series changed, in etcd and in ours");
    let mut names = BTreeSet::new();
    for series in all.into_iter().filter(|series| is_compared(series)) {
        let expected = theirs.get(series).unwrap_or(&none);
        let actual = ours.get(series).unwrap_or(&none);
        let name = series.split('{').next().unwrap_or(series);
        let has_labels = name != series || !is_etcds(series);
        if is_etcds(series) {
            names.insert(name);
            println!("metrics: {:>3} {:>3} {series}", expected.len(), actual.len());
        }
        // If the series of a name have labels, the name itself is only here for its description.
        let is_name_only =
            !has_labels && theirs.keys().any(|other| other.starts_with(&format!("{series}{{")));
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
    names.extend(exceptions::names(exceptions).filter(|name| is_etcds(name)));
    let count = if names.len() == ETCD_METRICS {
        Ok(())
    } else {
        Err(format!("{} metrics are shown or listed", names.len()))
    };
    outcome.case(&format!("metrics: all {ETCD_METRICS} of etcd's"), count);
}
