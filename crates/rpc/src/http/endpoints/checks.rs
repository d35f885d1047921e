//! `/health`, `/livez` and `/readyz`.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use api::Error;
use api::etcdserverpb::AlarmType;
use gate::{Freshness, Need};
use http::StatusCode;
use mvcc::RangeArgs;

use super::{HttpResponse, Shared, TEXT, error, nosniff, query_values};
use crate::Redundancy;

/// How long the check `redundancy` waits for the other members.
const REDUNDANCY_TIMEOUT: Duration = Duration::from_millis(500);

/// A single health check. Those of etcd also have a path of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
    /// DIFF(etcd): etcd has no such check. It runs only with `?include=redundancy`.
    Redundancy,
    /// DIFF(etcd): etcd has no such check. It runs only with `?include=authentication`.
    Authentication,
}

/// The checks that belong to a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CheckGroup {
    kind: &'static str,
    checks: &'static [Check],
}

impl CheckGroup {
    pub(super) const LIVE: Self = Self { kind: "livez", checks: &[Check::SerializableRead] };
    pub(super) const READY: Self = Self::ready(&[
        Check::DataCorruption,
        Check::SerializableRead,
        Check::LinearizableRead,
        Check::NonLearner,
    ]);

    pub(super) const fn ready(checks: &'static [Check]) -> Self {
        Self { kind: "readyz", checks }
    }
}

impl Check {
    const fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
            Self::Redundancy => "redundancy",
            Self::Authentication => "authentication",
        }
    }

    async fn run(self, shared: &Shared) -> Result<(), String> {
        match self {
            Self::DataCorruption => {
                let corrupt = i32::from(AlarmType::Corrupt);
                let is_active =
                    shared.state.alarms.read().iter().any(|alarm| alarm.alarm == corrupt);
                if is_active {
                    Err("alarm activated: CORRUPT".to_owned())
                } else {
                    shared.check_gate(Need::RIGHT_DATA).await
                }
            }
            Self::SerializableRead => read(shared),
            Self::LinearizableRead => {
                shared.check_gate(Need::RIGHT_DATA).await?;
                linearizable_read(shared).await
            }
            Self::NonLearner => {
                let is_learner = shared.state.is_regular_learner();
                if is_learner { Err("not supported for learner".to_owned()) } else { Ok(()) }
            }
            Self::Redundancy => await_redundancy(shared).await,
            Self::Authentication => {
                let is_enabled = shared.state.auth.read().is_enabled();
                if is_enabled { Ok(()) } else { Err("authentication is not enabled".to_owned()) }
            }
        }
    }
}

async fn await_redundancy(shared: &Shared) -> Result<(), String> {
    let redundancy = shared.state.redundancy();
    redundancy.send_if_modified(|state| {
        let is_first = *state == Redundancy::Unasked;
        if is_first {
            *state = Redundancy::Awaited;
        }
        is_first
    });
    let mut receiver = redundancy.subscribe();
    let reached = receiver.wait_for(|state| *state == Redundancy::Reached);
    tokio::time::timeout(REDUNDANCY_TIMEOUT, reached).await.map(drop).map_err(|_| {
        "the cluster could not lose another member yet; the log names those that are missing"
            .to_owned()
    })
}

/// Runs the checks. Returns `ok`, or status 503 with the checks that have failed.
pub(super) async fn handle(shared: &Shared, group: CheckGroup, query: &str) -> HttpResponse {
    let excluded: Vec<String> = query_values(query, "exclude").collect();
    let mut report = String::new();
    let mut is_ok = true;
    let is_included = |check: &Check| {
        group == CheckGroup::READY
            && query_values(query, "include").any(|name| name == check.name())
    };
    let mut checks = group.checks.to_vec();
    checks.extend([Check::Redundancy, Check::Authentication].into_iter().filter(is_included));
    for check in checks {
        let name = check.name();
        if excluded.iter().any(|excluded| excluded == name) {
            let _ = writeln!(report, "[+]{name} excluded: ok");
            continue;
        }
        let result = check.run(shared).await;
        record_result(shared, group.kind, name, result.is_ok());
        match result {
            Ok(()) => {
                let _ = writeln!(report, "[+]{name} ok");
            }
            Err(reason) => {
                is_ok = false;
                let _ = writeln!(report, "[-]{name} failed: {reason}");
            }
        }
    }
    if !is_ok {
        tracing::error!(path = group.kind, output = report, "Health check error");
        return error(StatusCode::SERVICE_UNAVAILABLE, &report);
    }
    if query_values(query, "verbose").next().is_none() {
        report.clear();
    }
    report.push_str("ok\n");
    nosniff(super::build_response(StatusCode::OK, TEXT, report))
}

fn record_result(shared: &Shared, kind: &str, name: &str, is_ok: bool) {
    let status = if is_ok { "success" } else { "error" };
    shared.metrics.server_healthcheck.with_label_values(&[kind, name]).set(i64::from(is_ok));
    shared.metrics.server_healthchecks_total.with_label_values(&[kind, name, status]).inc();
}

/// Handles `/health`: checks the alarms, then that there is a leader, then makes a read.
pub(super) async fn health(shared: &Shared, query: &str) -> HttpResponse {
    let excluded: Vec<String> = query_values(query, "exclude").collect();
    let is_serializable = query_values(query, "serializable").next().as_deref() == Some("true");
    // The serializable form also serves as a liveness probe, which must pass during a long startup.
    let freshness = if is_serializable { Freshness::Any } else { Freshness::Started };
    let reason = if let Err(denial) =
        shared.check_gate(Need { freshness, ..Need::LOCAL_DATA }).await
    {
        denial
    } else if let Some(alarm) = active_alarm(shared, &excluded) {
        alarm.to_owned()
    } else if !is_serializable && !shared.state.has_leader() {
        "RAFT NO LEADER".to_owned()
    } else {
        // These reads need no permissions.
        let result = if is_serializable { read(shared) } else { linearizable_read(shared).await };
        match result {
            Ok(()) => String::new(),
            Err(error) => format!("RANGE ERROR:{error}"),
        }
    };
    let is_healthy = reason.is_empty();
    let reason = serde_json::Value::from(reason);
    let text = format!(r#"{{"health":"{is_healthy}","reason":{reason}}}"#);
    if is_healthy {
        shared.metrics.server_health_success.inc();
        super::build_response(StatusCode::OK, TEXT, text)
    } else {
        shared.metrics.server_health_failures.inc();
        tracing::warn!(output = text, "serving /health false");
        error(StatusCode::SERVICE_UNAVAILABLE, &text)
    }
}

fn active_alarm(shared: &Shared, excluded: &[String]) -> Option<&'static str> {
    let alarms = shared.state.alarms.read();
    let kinds = alarms.iter().map(|alarm| AlarmType::try_from(alarm.alarm));
    let mut reasons = kinds.filter_map(|kind| {
        let name = kind.map_or("", |kind| kind.as_str_name());
        let reason = match kind {
            Ok(AlarmType::Nospace) => "ALARM NOSPACE",
            Ok(AlarmType::Corrupt) => "ALARM CORRUPT",
            _ => "ALARM UNKNOWN",
        };
        if excluded.iter().any(|excluded| excluded == name) { None } else { Some(reason) }
    });
    reasons.next()
}

/// Makes a small read of this member's own state. The metrics count it like a client's range.
fn read(shared: &Shared) -> Result<(), String> {
    let args = RangeArgs { key: b"\0", limit: 1, keys_only: true, ..RangeArgs::default() };
    let reader = shared.reader.read().clone();
    let started_at = Instant::now();
    let result = reader.range(&args, |_| ());
    let latency_seconds = started_at.elapsed().as_secs_f64();
    let metrics = &shared.metrics;
    let success = if result.is_ok() { "true" } else { "false" };
    metrics.mvcc_range_total.inc();
    metrics.server_range_duration_seconds.with_label_values(&[success]).observe(latency_seconds);
    let request_durations = &metrics.server_request_duration_seconds;
    request_durations.with_label_values(&["Range", success]).observe(latency_seconds);
    match result {
        // A member that installs a snapshot is alive, and must not be restarted for it.
        Ok(_) | Err(mvcc::Error::Retired) => Ok(()),
        Err(mvcc::Error::Compacted) => Err(Error::Compacted.to_string()),
        Err(error) => Err(error.to_string()),
    }
}

/// Makes the same read after everything that is committed now was applied.
async fn linearizable_read(shared: &Shared) -> Result<(), String> {
    shared.linearizable_read().await.map_err(|error| error.to_string())?;
    read(shared)
}
