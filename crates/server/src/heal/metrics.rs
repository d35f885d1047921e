//! The metrics of self-healing.

use std::sync::Arc;

use heal::{HashCheckResult, Status};
use metrics::Metrics;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts};
use rpc::State;

/// Adds the metrics `etcd_server_self_heal_*`, which export [`State::self_heal`]. A member without
/// self-healing does not have them.
///
/// # Panics
/// If it is called twice.
// DIFF(etcd): etcd has no such metrics.
pub(super) fn register(metrics: &Metrics, state: &Arc<State>) {
    let prototypes = collectors(&Status::default());
    let descriptions = prototypes.iter().flat_map(|collector| collector.desc()).cloned().collect();
    metrics.show(vec![Box::new(SelfHealCollector { state: Arc::clone(state), descriptions })]);
}

/// Reads the status once for each scrape, so that all values belong to the same hash check.
struct SelfHealCollector {
    state: Arc<State>,
    descriptions: Vec<Desc>,
}

impl Collector for SelfHealCollector {
    fn desc(&self) -> Vec<&Desc> {
        self.descriptions.iter().collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let collectors =
            self.state.self_heal().map(|status| collectors(&status)).unwrap_or_default();
        collectors.iter().flat_map(|collector| collector.collect()).collect()
    }
}

fn collectors(status: &Status) -> Vec<Box<dyn Collector>> {
    let last_check = status.last_hash_check;
    let verified_at =
        status.last_replacement.as_ref().and_then(|replacement| replacement.verified_at);
    let help = "The total number of audits of this member's data, by verdict.";
    let checks_total =
        IntCounterVec::new(options("audits_total", help), &["verdict"]).expect(STATIC_DESCRIPTION);
    let help = "1 for the verdict of the last audit, 0 for the others.";
    let last_outcome = IntGaugeVec::new(options("last_audit_verdict", help), &["verdict"])
        .expect(STATIC_DESCRIPTION);
    for outcome in HashCheckResult::ALL {
        let count = status.hash_checks.get(&outcome).copied().unwrap_or(0);
        checks_total.with_label_values(&[outcome.name()]).inc_by(count);
        let is_last = last_check.is_some_and(|last_check| last_check.result == outcome);
        last_outcome.with_label_values(&[outcome.name()]).set(is_last.into());
    }
    let help = "The total number of replacements that this data directory has seen.";
    let replacements_total =
        IntCounter::with_opts(options("replacements_total", help)).expect(STATIC_DESCRIPTION);
    replacements_total.inc_by(status.replacements);
    let help = "The total number of pages and databases that were repaired in this data directory.";
    let repairs_total =
        IntCounterVec::new(options("repairs_total", help), &["kind"]).expect(STATIC_DESCRIPTION);
    repairs_total.with_label_values(&["page"]).inc_by(status.repairs.pages);
    repairs_total.with_label_values(&["database"]).inc_by(status.repairs.databases);
    vec![
        Box::new(repairs_total),
        Box::new(checks_total),
        Box::new(last_outcome),
        Box::new(replacements_total),
        gauge("alarm", "1 if this member needs an operator.", status.alarm.is_some().into()),
        gauge(
            "dry_run",
            "1 if this member only reports what it would do.",
            status.is_dry_run.into(),
        ),
        gauge(
            "last_audit_revision",
            "The revision that the last audit has compared, or 0.",
            last_check.map_or(0, |last_check| last_check.revision),
        ),
        gauge(
            "last_audit_timestamp_seconds",
            "The unix time at which the last audit has ended, or 0.",
            last_check.map_or(0, |last_check| last_check.time.as_secs().cast_signed()),
        ),
        gauge(
            "last_replacement_timestamp_seconds",
            "The unix time at which the data of the last replacement was verified, or 0.",
            verified_at.map_or(0, |time| time.as_secs().cast_signed()),
        ),
    ]
}

const STATIC_DESCRIPTION: &str = "a fixed description";

fn options(name: &str, help: &str) -> Opts {
    Opts::new(format!("etcd_server_self_heal_{name}"), help)
}

fn gauge(name: &str, help: &str, value: i64) -> Box<dyn Collector> {
    let gauge = IntGauge::with_opts(options(name, help)).expect(STATIC_DESCRIPTION);
    gauge.set(value);
    Box::new(gauge)
}
