//! `etcd_server_client_requests_total`: counts requests by the API version that the client names.

use api::Error;
use api::service::Kind;
use prometheus::{IntCounter, IntCounterVec};

use crate::Metrics;

/// The maximum number of distinct version labels per request type.
// DIFF(etcd): etcd creates a child for every version that clients name.
const VERSION_LABELS_MAX: usize = 100;

/// The counters by kind of request and version. Each is looked up only once.
#[derive(Debug)]
pub(super) struct ApiVersionCounters {
    counters: IntCounterVec,
    unary_counters: Vec<(Vec<u8>, IntCounter)>,
    stream_counters: Vec<(Vec<u8>, IntCounter)>,
}

const UNKNOWN: &[u8] = b"unknown";

impl ApiVersionCounters {
    pub(super) fn new(metrics: &Metrics) -> Self {
        let counters = metrics.server_client_requests_total.clone();
        Self { counters, unary_counters: Vec::new(), stream_counters: Vec::new() }
    }

    /// Counts a request. It is an error if the version is not valid UTF-8.
    pub(super) fn count(&mut self, kind: Kind, version: Option<&[u8]>) -> Result<(), Error> {
        let (cached, label) = match kind {
            Kind::Unary => (&mut self.unary_counters, "unary"),
            _ => (&mut self.stream_counters, "stream"),
        };
        let mut version = version.unwrap_or(UNKNOWN);
        if let Some((_, counter)) = cached.iter().find(|(name, _)| name == version) {
            counter.inc();
            return Ok(());
        }
        let mut text = std::str::from_utf8(version).map_err(|_| Error::InvalidClientApiVersion)?;
        if cached.len() >= VERSION_LABELS_MAX {
            version = UNKNOWN;
            text = "unknown";
        }
        let counter = self.counters.with_label_values(&[label, text]);
        counter.inc();
        if cached.len() < VERSION_LABELS_MAX {
            cached.push((version.to_vec(), counter));
        }
        Ok(())
    }
}
