//! Logs etcd's "trace" line, which breaks down the latency of a slow request by step.
//!
//! DIFF(etcd): etcd has finer steps inside the store, and traces compactions and rounds of reads,
//! too. Here the steps are made from the times that are measured for each request anyway. etcd also
//! writes more of these lines in a second.

use std::time::Duration;

use api::internal::{InternalRequestRef, OpRef};
use api::request::{PutRequestRef, RangeRequestRef};
use apply::{Outcome, TxnOutcome};
use daemon::log::List;
use gotext::{log_time, std_duration};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use rustc_hash::FxHashMap;

use super::ReadOutcome;
use super::activity::response_revision;
use super::operation::truncate_lossy;
use crate::call::CallKey;
use crate::message::Frame;

/// A request that takes longer is logged. As in etcd, no flag changes this.
const SLOW_REQUEST_THRESHOLD: Duration = Duration::from_millis(100);
/// A step that takes longer is shown. A request has at most three, so a slow one always shows some.
pub(super) const SLOW_STEP_THRESHOLD: Duration = Duration::from_millis(25);
/// The maximum number of lines per reactor per second. With the largest default number of reactors,
/// the total stays below the 100 at which etcd starts sampling its log.
const LINES_PER_TICK_MAX: u32 = 6;

// Scripts search for the first two, which are etcd's.
const STEP_READ_INDEX: &str = "agreement among raft nodes before linearized reading";
const STEP_RAFT: &str = "process raft request";
const STEP_QUEUED: &str = "wait to be served";
const STEP_READ: &str = "read keys from the index and the database";
const STEP_APPLY: &str = "apply the request";

/// The name of a step, and how long it took.
struct Step {
    name: &'static str,
    latency: Duration,
}

/// Writes the lines of one reactor.
#[derive(Debug, Default)]
pub(super) struct SlowSteps {
    /// The age of each read when its read index arrived, if that exceeded [`SLOW_STEP_THRESHOLD`].
    read_index_waits: FxHashMap<CallKey, Duration>,
    /// The number of lines since the last tick.
    lines_since_tick: u32,
}

impl SlowSteps {
    /// Keeps how long a read has waited for its read index, until it ends or [`SlowSteps::forget`]
    /// is called.
    pub(super) fn on_read_index(&mut self, call: CallKey, latency: Duration) {
        if latency > SLOW_STEP_THRESHOLD {
            self.read_index_waits.insert(call, latency);
        }
    }

    /// Drops what is kept for a call that has failed.
    #[inline]
    pub(super) fn forget(&mut self, call: CallKey) {
        if !self.read_index_waits.is_empty() {
            self.read_index_waits.remove(&call);
        }
    }

    /// Must be called about once a second.
    pub(super) fn tick(&mut self) {
        self.lines_since_tick = 0;
    }

    /// Ends a range. `response` is `None` if it has failed.
    pub(super) fn on_range(
        &mut self,
        call: CallKey,
        request: &[u8],
        latency: Duration,
        read_outcome: ReadOutcome,
        response: Option<&Frame>,
    ) {
        let steps = self.read_steps(call, latency, read_outcome);
        if !self.should_log(latency) {
            return;
        }
        let Ok(range) = RangeRequestRef::decode(request) else { return };
        let mut detail = format!(
            "range_begin:{}; range_end:{}; ",
            truncate_lossy(range.key),
            truncate_lossy(range.range_end)
        );
        if let Some(response) = response {
            let revision = response_revision(response.message_head());
            let kv_count = response.range_counts.kv_count;
            detail += &format!("response_count:{kv_count}; response_revision:{revision}; ");
        }
        log("range", &detail, latency, &steps);
    }

    /// Ends a transaction that only reads. `outcome` is `None` if it has failed.
    pub(super) fn on_txn(
        &mut self,
        call: CallKey,
        latency: Duration,
        read_outcome: ReadOutcome,
        outcome: Option<&TxnOutcome>,
    ) {
        let steps = self.read_steps(call, latency, read_outcome);
        if self.should_log(latency) {
            log("transaction", &txn_detail(true, outcome), latency, &steps);
        }
    }

    /// Ends a write with this log entry, which has spent `apply_time` of its time being applied. As
    /// in etcd, a deletion gets no line.
    pub(super) fn on_write(
        &mut self,
        entry: &[u8],
        latency: Duration,
        apply_time: Duration,
        outcome: &Outcome,
    ) {
        if !matches!(outcome, Outcome::Put(_) | Outcome::Txn(_)) || !self.should_log(latency) {
            return;
        }
        let apply_time = apply_time.min(latency);
        let steps = [
            Step { name: STEP_RAFT, latency: latency - apply_time },
            Step { name: STEP_APPLY, latency: apply_time },
        ];
        let op = InternalRequestRef::decode(entry).ok().and_then(|request| request.op);
        match (outcome, op) {
            (Outcome::Put(put), Some(OpRef::Put(request))) => {
                let key = PutRequestRef::decode(request)
                    .map(|request_ref| truncate_lossy(request_ref.key));
                let detail = format!(
                    "key:{}; req_size:{}; response_revision:{}; ",
                    key.unwrap_or_default(),
                    request.len(),
                    put.revision
                );
                log("put", &detail, latency, &steps);
            }
            (Outcome::Txn(txn), _) => {
                log("transaction", &txn_detail(false, Some(txn)), latency, &steps);
            }
            _ => {}
        }
    }

    /// Breaks down the latency of a finished read into steps.
    fn read_steps(
        &mut self,
        call: CallKey,
        latency: Duration,
        read_outcome: ReadOutcome,
    ) -> [Step; 3] {
        let read_index_wait = self.read_index_waits.remove(&call).unwrap_or_default();
        let (read_index_wait, store_time) = match read_outcome {
            ReadOutcome::Inline(store_time) | ReadOutcome::OnWorker { store_time, .. } => {
                (read_index_wait, store_time)
            }
            ReadOutcome::Rejected | ReadOutcome::Expired => (latency, Duration::ZERO),
        };
        let queue_time = latency.saturating_sub(read_index_wait + store_time);
        [
            Step { name: STEP_READ_INDEX, latency: read_index_wait },
            Step { name: STEP_QUEUED, latency: queue_time },
            Step { name: STEP_READ, latency: store_time },
        ]
    }

    /// Whether a request with this latency is logged. If so, the line counts towards the rate
    /// limit.
    fn should_log(&mut self, latency: Duration) -> bool {
        let is_logged =
            latency > SLOW_REQUEST_THRESHOLD && self.lines_since_tick < LINES_PER_TICK_MAX;
        self.lines_since_tick += u32::from(is_logged);
        is_logged
    }
}

fn txn_detail(is_read_only: bool, outcome: Option<&TxnOutcome>) -> String {
    let result = outcome.map(|txn| {
        format!("number_of_response:{}; response_revision:{}; ", txn.responses.len(), txn.revision)
    });
    format!("read_only:{is_read_only}; {}", result.unwrap_or_default())
}

/// The long steps in etcd's form. Between its two spaces, etcd has the fields of a step.
fn format_steps(steps: &[Step]) -> Vec<String> {
    let long = steps.iter().filter(|step| step.latency > SLOW_STEP_THRESHOLD);
    long.map(|Step { name, latency }| format!("'{name}'  (duration: {})", std_duration(*latency)))
        .collect()
}

fn log(operation: &str, detail: &str, latency: Duration, steps: &[Step]) {
    let mut id = [0; 4];
    // The ID only tells lines apart, so a line without one is still of use.
    let _ = platform::random(&mut id);
    let end = Timestamp::now();
    let start = end.checked_sub(latency).unwrap_or_default();
    let zone = TimeZone::system();
    let steps = format_steps(steps);
    let detail = format!("{{{detail}}}");
    tracing::info!(
        trace_id = u32::from_le_bytes(id) >> 1,
        operation,
        detail,
        duration = std_duration(latency),
        start = log_time(start, &zone),
        end = log_time(end, &zone),
        steps = ?List::new(&steps),
        step_count = steps.len(),
        "trace"
    );
}

#[cfg(test)]
mod tests {
    use http2::StreamId;

    use super::*;
    use crate::call::ConnectionKey;

    const CALL: CallKey =
        CallKey { connection: ConnectionKey { index: 0, generation: 0 }, stream: StreamId(1) };

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn a_wait_after_the_read_index_is_not_blamed_on_raft() {
        let mut slow = SlowSteps::default();
        slow.on_read_index(CALL, ms(30));
        let end = ReadOutcome::OnWorker { store_time: ms(70), is_success: true };
        assert_eq!(
            format_steps(&slow.read_steps(CALL, ms(500), end)),
            [
                "'agreement among raft nodes before linearized reading'  (duration: 30ms)",
                "'wait to be served'  (duration: 400ms)",
                "'read keys from the index and the database'  (duration: 70ms)",
            ]
        );
        assert!(slow.read_index_waits.is_empty());
    }

    #[test]
    fn a_read_shows_only_the_steps_in_which_it_has_spent_time() {
        let mut slow = SlowSteps::default();
        assert_eq!(
            format_steps(&slow.read_steps(CALL, ms(201), ReadOutcome::Inline(ms(200)))),
            ["'read keys from the index and the database'  (duration: 200ms)"]
        );
        assert_eq!(
            format_steps(&slow.read_steps(CALL, ms(7000), ReadOutcome::Rejected)),
            ["'agreement among raft nodes before linearized reading'  (duration: 7s)"]
        );
    }

    #[test]
    fn a_flood_of_slow_requests_gets_few_lines_in_each_second() {
        let mut slow = SlowSteps::default();
        for _ in 0..2 {
            assert!((0..1000).all(|_| !slow.should_log(SLOW_REQUEST_THRESHOLD)));
            let lines = (0..1000).filter(|_| slow.should_log(ms(101))).count();
            assert_eq!(lines, LINES_PER_TICK_MAX as usize);
            slow.tick();
        }
    }
}
