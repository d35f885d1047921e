//! Warnings about requests that took long to apply or that failed, with the same fields as in etcd.

use std::sync::atomic::Ordering;
use std::time::Duration;

use api::etcdserverpb::ResponseHeader;
use apply::Outcome;
use metrics::Metrics;
use platform::Clock;
use raft::{Entry, EntryType};
use rpc::State;
use tracing::warn;

/// Measures the entries of a batch one by one.
pub(super) struct Stopwatch<'a, C> {
    pub(super) clock: &'a C,
    pub(super) state: &'a State,
    pub(super) metrics: &'a Metrics,
    /// A longer duration is logged.
    pub(super) expected: Duration,
    /// When the previous entry was applied.
    pub(super) since: Duration,
}

impl<C: Clock> Stopwatch<'_, C> {
    /// Called after an entry was applied. `result` is the result of its request, if that is known yet.
    pub(super) fn on_applied(
        &mut self,
        entry: &Entry,
        result: Option<&Result<Outcome, api::Error>>,
    ) {
        let now = self.clock.monotonic();
        let took = now.saturating_sub(std::mem::replace(&mut self.since, now));
        let is_slow = took > self.expected;
        let failed = result.and_then(|result| result.as_ref().err());
        let is_request = entry.entry_type == EntryType::Normal && !entry.data.is_empty();
        if !is_request || (!is_slow && failed.is_none()) {
            return;
        }
        let took = format!("{took:?}");
        let request = api::loggable::entry(&entry.data);
        let response = match result {
            Some(Ok(outcome)) => {
                format!("size:{}", apply::response_size(outcome, self.header()))
            }
            _ => String::new(),
        };
        let error = failed.map(|err| err.internal_message());
        if is_slow {
            self.metrics.server_slow_apply_total.inc();
            let expected = format!("{:?}", self.expected);
            warn!(
                took,
                "expected-duration" = expected,
                prefix = "",
                request,
                response,
                error,
                "apply request took too long"
            );
        }
        if failed.is_some_and(|err| *err != api::Error::Compacted) {
            warn!(took, request, response, error, "failed to apply request");
        }
    }

    fn header(&self) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.state.cluster_id,
            member_id: self.state.member_id,
            raft_term: self.state.term.load(Ordering::Relaxed),
            ..ResponseHeader::default()
        }
    }
}
