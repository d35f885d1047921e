//! Measures how long each request takes to apply. Warns of slow ones and of failures, with the same
//! fields as etcd.

use std::sync::atomic::Ordering;
use std::time::Duration;

use api::etcdserverpb::ResponseHeader;
use api::internal::InternalRequestRef;
use apply::{Outcome, Reply};
use metrics::Metrics;
use platform::Clock;
use raft::{Entry, EntryType};
use rpc::State;
use tracing::warn;

/// A request that is applied faster is not charged for its time.
const CHARGE_THRESHOLD: Duration = Duration::from_micros(50);

/// The ID of a request and how long it took to apply.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ExpensiveRequest {
    id: u64,
    took: Duration,
}

/// Measures the entries of a batch one by one.
pub(super) struct Stopwatch<'a, C> {
    pub(super) clock: &'a C,
    pub(super) state: &'a State,
    pub(super) metrics: &'a Metrics,
    /// A longer duration is logged.
    pub(super) warning_duration: Duration,
    /// When the previous entry was applied.
    pub(super) last_applied_at: Duration,
    /// The requests that took at least [`CHARGE_THRESHOLD`].
    pub(super) expensive_requests: Vec<ExpensiveRequest>,
}

impl<C: Clock> Stopwatch<'_, C> {
    /// Called after an entry was applied. `result` is the result of its request, if that is known
    /// yet.
    pub(super) fn on_applied(
        &mut self,
        entry: &Entry,
        result: Option<&Result<Outcome, api::Error>>,
    ) {
        let now = self.clock.monotonic();
        let took = now.saturating_sub(std::mem::replace(&mut self.last_applied_at, now));
        let is_slow = took > self.warning_duration;
        let failure = result.and_then(|result| result.as_ref().err());
        let is_request = entry.entry_type == EntryType::Normal && !entry.data.is_empty();
        if took >= CHARGE_THRESHOLD
            && is_request
            && let Ok(request) = InternalRequestRef::decode(&entry.data)
        {
            self.expensive_requests.push(ExpensiveRequest { id: request.id, took });
        }
        if !is_request || (!is_slow && failure.is_none()) {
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
        let error = failure.map(|err| err.internal_message());
        if is_slow {
            self.metrics.server_slow_apply_total.inc();
            let expected = format!("{:?}", self.warning_duration);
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
        if failure.is_some_and(|err| *err != api::Error::Compacted) {
            warn!(took, request, response, error, "failed to apply request");
        }
    }

    /// Writes the times into the replies of the batch.
    pub(super) fn attribute_times(mut self, replies: &mut [Reply]) {
        self.expensive_requests.sort_unstable();
        for reply in replies {
            if let Ok(index) =
                self.expensive_requests.binary_search_by_key(&reply.id, |request| request.id)
            {
                let took = self.expensive_requests[index].took;
                reply.took = reply.took.max(took);
            }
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
