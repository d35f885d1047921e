//! Histograms of how long requests took. Each child of a histogram is looked up only once.

use std::time::Duration;

use api::service::Rpc;
use prometheus::Histogram;

use crate::Metrics;

/// The `type` labels of `etcd_server_request_duration_seconds`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestType {
    Range,
    ReadonlyTxn,
    Put,
    DeleteRange,
    Txn,
    Compaction,
    LeaseGrant,
    LeaseRevoke,
    Alarm,
}

impl RequestType {
    const COUNT: usize = 9;

    const fn name(self) -> &'static str {
        match self {
            Self::Range => "Range",
            Self::ReadonlyTxn => "ReadonlyTxn",
            Self::Put => "Put",
            Self::DeleteRange => "DeleteRange",
            Self::Txn => "Txn",
            Self::Compaction => "Compaction",
            Self::LeaseGrant => "LeaseGrant",
            Self::LeaseRevoke => "LeaseRevoke",
            Self::Alarm => "Alarm",
        }
    }

    const fn of_proposal(rpc: Rpc) -> Option<Self> {
        match rpc {
            Rpc::KvPut => Some(Self::Put),
            Rpc::KvDeleteRange => Some(Self::DeleteRange),
            Rpc::KvTxn => Some(Self::Txn),
            Rpc::KvCompact => Some(Self::Compaction),
            Rpc::LeaseGrant => Some(Self::LeaseGrant),
            Rpc::LeaseRevoke => Some(Self::LeaseRevoke),
            Rpc::MaintenanceAlarm => Some(Self::Alarm),
            _ => None,
        }
    }
}

/// The histograms and their children. A child is created at its first use, because a new member
/// shows none, as in etcd.
#[derive(Debug)]
pub(super) struct LatencyHistograms {
    request_histograms: prometheus::HistogramVec,
    range_histograms: prometheus::HistogramVec,
    request_children: [[Option<Histogram>; 2]; RequestType::COUNT],
    range_children: [Option<Histogram>; 2],
}

impl LatencyHistograms {
    pub(super) fn new(metrics: &Metrics) -> Self {
        Self {
            request_histograms: metrics.server_request_duration_seconds.clone(),
            range_histograms: metrics.server_range_duration_seconds.clone(),
            request_children: Default::default(),
            range_children: Default::default(),
        }
    }

    /// Records the latency of a successful or failed request.
    pub(super) fn record_request(&mut self, kind: RequestType, success: bool, latency: Duration) {
        let histograms = &self.request_histograms;
        self.request_children[kind as usize][usize::from(success)]
            .get_or_insert_with(|| histograms.with_label_values(&[kind.name(), label(success)]))
            .observe(latency.as_secs_f64());
    }

    /// Records the latency of an applied proposal. It counts as a success, whatever its result.
    #[inline]
    pub(super) fn record_applied(&mut self, rpc: Rpc, latency: Duration) {
        self.record_proposal(rpc, true, latency);
    }

    /// Records the latency of a proposal that got no reply from apply.
    pub(super) fn record_failed(&mut self, rpc: Rpc, latency: Duration) {
        self.record_proposal(rpc, false, latency);
    }

    fn record_proposal(&mut self, rpc: Rpc, success: bool, latency: Duration) {
        match RequestType::of_proposal(rpc) {
            Some(kind) => self.record_request(kind, success, latency),
            None => self.record_auth(rpc, success, latency),
        }
    }

    /// Records an Auth request. These are rare, so the child is looked up each time.
    fn record_auth(&self, rpc: Rpc, success: bool, latency: Duration) {
        let method = rpc.method();
        if method.service != "etcdserverpb.Auth" {
            return;
        }
        // `AuthEnable` and `Authenticate` keep their names, but `UserAdd` becomes `AuthUserAdd`.
        let prefix = if method.name.starts_with("Auth") { "" } else { "Auth" };
        let kind = format!("{prefix}{}", method.name);
        let child = self.request_histograms.with_label_values(&[kind.as_str(), label(success)]);
        child.observe(latency.as_secs_f64());
    }

    /// Records how long the store took for a range.
    pub(super) fn record_range(&mut self, success: bool, latency: Duration) {
        let histograms = &self.range_histograms;
        self.range_children[usize::from(success)]
            .get_or_insert_with(|| histograms.with_label_values(&[label(success)]))
            .observe(latency.as_secs_f64());
    }
}

const fn label(success: bool) -> &'static str {
    if success { "true" } else { "false" }
}
