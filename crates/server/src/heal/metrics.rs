//! The metrics of self-healing.

use std::sync::Arc;

use audit::Verdict;
use heal::Status;
use metrics::{Metrics, optional};
use prometheus::IntGauge;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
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

/// Reads the status once for each scrape, so that all values belong to the same audit.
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
    let last_audit = status.last_audit;
    let verified_at =
        status.last_replacement.as_ref().and_then(|replacement| replacement.verified_at);
    let audits_total = optional::self_heal_audits_total();
    let last_verdict = optional::self_heal_last_audit_verdict();
    for verdict in Verdict::ALL {
        let count = status.audits.get(&verdict).copied().unwrap_or(0);
        audits_total.with_label_values(&[verdict.name()]).inc_by(count);
        let is_last = last_audit.is_some_and(|last_audit| last_audit.verdict == verdict);
        last_verdict.with_label_values(&[verdict.name()]).set(is_last.into());
    }
    let replacements_total = optional::self_heal_replacements_total();
    replacements_total.inc_by(status.replacements);
    let repairs_total = optional::self_heal_repairs_total();
    repairs_total.with_label_values(&["page"]).inc_by(status.repairs.pages);
    repairs_total.with_label_values(&["database"]).inc_by(status.repairs.databases);
    vec![
        Box::new(repairs_total),
        Box::new(audits_total),
        Box::new(last_verdict),
        Box::new(replacements_total),
        with_value(optional::self_heal_alarm(), status.alarm.is_some().into()),
        with_value(optional::self_heal_dry_run(), status.is_dry_run.into()),
        with_value(
            optional::self_heal_last_audit_revision(),
            last_audit.map_or(0, |last_audit| last_audit.revision),
        ),
        with_value(
            optional::self_heal_last_audit_timestamp_seconds(),
            last_audit.map_or(0, |last_audit| last_audit.time.as_secs().cast_signed()),
        ),
        with_value(
            optional::self_heal_last_replacement_timestamp_seconds(),
            verified_at.map_or(0, |time| time.as_secs().cast_signed()),
        ),
    ]
}

fn with_value(gauge: IntGauge, value: i64) -> Box<dyn Collector> {
    gauge.set(value);
    Box::new(gauge)
}
