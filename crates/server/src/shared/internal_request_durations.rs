//! Measures the latency of a member's internal proposals: its name, the cluster's version, alarms,
//! expired leases, due compactions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::internal::InternalRequestRef;
use metrics::Metrics;

/// The in-flight requests, by ID.
#[derive(Debug)]
pub(crate) struct InternalRequestDurations {
    metrics: Arc<Metrics>,
    timeout: Duration,
    in_flight: BTreeMap<u64, InFlight>,
}

#[derive(Debug)]
struct InFlight {
    op: &'static str,
    proposed_at: Instant,
}

impl InternalRequestDurations {
    /// `timeout` is the client request timeout. A request that takes longer counts as lost.
    pub(crate) fn new(metrics: &Arc<Metrics>, timeout: Duration) -> Self {
        Self { metrics: Arc::clone(metrics), timeout, in_flight: BTreeMap::new() }
    }

    /// Records that an encoded request is sent to consensus.
    pub(crate) fn on_proposed(&mut self, request: &[u8]) {
        self.count_lost();
        if let Ok(InternalRequestRef { id, op: Some(op), .. }) = InternalRequestRef::decode(request)
        {
            self.in_flight
                .insert(id, InFlight { op: apply::op_name(op), proposed_at: Instant::now() });
        }
    }

    /// Records that a request was applied, with or without success.
    pub(crate) fn on_applied(&mut self, id: u64) {
        if let Some(InFlight { op, proposed_at }) = self.in_flight.remove(&id) {
            self.observe(op, "true", proposed_at);
        }
    }

    /// Counts as failed the requests that were lost because this member lost leadership or there
    /// was no leader.
    fn count_lost(&mut self) {
        // IDs ascend with time.
        while let Some(oldest) = self.in_flight.first_entry()
            && oldest.get().proposed_at.elapsed() > self.timeout
        {
            let InFlight { op, proposed_at } = oldest.remove();
            self.observe(op, "false", proposed_at);
        }
    }

    fn observe(&self, op: &str, success: &str, proposed_at: Instant) {
        let durations = &self.metrics.server_request_duration_seconds;
        durations.with_label_values(&[op, success]).observe(proposed_at.elapsed().as_secs_f64());
    }
}

#[cfg(test)]
mod tests {
    use api::internal::OpRef;
    use api::wire::Encode as _;

    use super::*;

    #[test]
    fn each_internal_request_is_counted_once() {
        let metrics = Arc::new(Metrics::new());
        let request = |id| {
            let op = Some(OpRef::LeaseRevoke(&[]));
            InternalRequestRef { id, op, ..Default::default() }.encode_to_vec()
        };
        let counts = || {
            ["true", "false"].map(|success| {
                let durations = &metrics.server_request_duration_seconds;
                durations.with_label_values(&["LeaseRevoke", success]).get_sample_count()
            })
        };
        let mut tracker = InternalRequestDurations::new(&metrics, Duration::MAX);
        tracker.on_proposed(&request(1));
        tracker.on_proposed(&request(2));
        tracker.on_proposed(b"junk");
        tracker.on_applied(3);
        assert_eq!(counts(), [0, 0]);
        tracker.on_applied(2);
        tracker.on_applied(2);
        assert_eq!(counts(), [1, 0]);
        tracker.timeout = Duration::ZERO;
        tracker.on_proposed(&request(3));
        assert_eq!(counts(), [1, 1]);
        tracker.on_applied(1);
        assert_eq!(counts(), [1, 1]);
    }
}
