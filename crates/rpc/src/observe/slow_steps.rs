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

use super::ReadEnd;
use super::activity::response_revision;
use super::operation::shortened;
use crate::call::CallKey;
use crate::message::Frame;

/// A request that takes longer is logged. As in etcd, no flag changes this.
const SLOW: Duration = Duration::from_millis(100);
/// A step that takes longer is shown. A request has at most three, so a slow one always shows some.
pub(super) const LONG_STEP: Duration = Duration::from_millis(25);
/// The maximum number of lines per reactor per second. With the largest default number of reactors,
/// the total stays below the 100 at which etcd starts sampling its log.
const LINES_PER_TICK_MAX: u32 = 6;

// Scripts search for the first two, which are etcd's.
const AGREEMENT: &str = "agreement among raft nodes before linearized reading";
const RAFT: &str = "process raft request";
const WAIT: &str = "wait to be served";
const READ: &str = "read keys from the index and the database";
const APPLY: &str = "apply the request";

/// The name of a step, and how long it took.
type Step = (&'static str, Duration);

/// Writes the lines of one reactor.
#[derive(Debug, Default)]
pub(super) struct SlowSteps {
    /// The age of each read when its read index arrived, if that exceeded [`LONG_STEP`].
    agreements: FxHashMap<CallKey, Duration>,
    /// The number of lines since the last tick.
    lines: u32,
}

impl SlowSteps {
    /// Keeps how long a read has waited for its read index, until it ends or [`SlowSteps::forget`]
    /// is called.
    pub(super) fn on_agreement(&mut self, call: CallKey, took: Duration) {
        if took > LONG_STEP {
            self.agreements.insert(call, took);
        }
    }

    /// Drops what is kept for a call that has failed.
    #[inline]
    pub(super) fn forget(&mut self, call: CallKey) {
        if !self.agreements.is_empty() {
            self.agreements.remove(&call);
        }
    }

    /// Must be called about once a second.
    pub(super) fn tick(&mut self) {
        self.lines = 0;
    }

    /// Ends a range. `response` is `None` if it has failed.
    pub(super) fn on_range(
        &mut self,
        call: CallKey,
        request: &[u8],
        took: Duration,
        end: ReadEnd,
        response: Option<&Frame>,
    ) {
        let steps = self.steps_of_read(call, took, end);
        if !self.takes_line(took) {
            return;
        }
        let Ok(range) = RangeRequestRef::decode(request) else { return };
        let mut detail = format!(
            "range_begin:{}; range_end:{}; ",
            shortened(range.key),
            shortened(range.range_end)
        );
        if let Some(response) = response {
            let revision = response_revision(response.message_head());
            let rows = response.found.rows;
            detail += &format!("response_count:{rows}; response_revision:{revision}; ");
        }
        log("range", &detail, took, &steps);
    }

    /// Ends a transaction that only reads. `outcome` is `None` if it has failed.
    pub(super) fn on_txn(
        &mut self,
        call: CallKey,
        took: Duration,
        end: ReadEnd,
        outcome: Option<&TxnOutcome>,
    ) {
        let steps = self.steps_of_read(call, took, end);
        if self.takes_line(took) {
            log("transaction", &txn_detail(true, outcome), took, &steps);
        }
    }

    /// Ends a write with this log entry, which has spent `in_apply` of its time being applied. As
    /// in etcd, a deletion gets no line.
    pub(super) fn on_write(
        &mut self,
        entry: &[u8],
        took: Duration,
        in_apply: Duration,
        outcome: &Outcome,
    ) {
        if !matches!(outcome, Outcome::Put(_) | Outcome::Txn(_)) || !self.takes_line(took) {
            return;
        }
        let in_apply = in_apply.min(took);
        let steps = [(RAFT, took - in_apply), (APPLY, in_apply)];
        let op = InternalRequestRef::decode(entry).ok().and_then(|request| request.op);
        match (outcome, op) {
            (Outcome::Put(put), Some(OpRef::Put(request))) => {
                let key = PutRequestRef::decode(request).map(|it| shortened(it.key));
                let detail = format!(
                    "key:{}; req_size:{}; response_revision:{}; ",
                    key.unwrap_or_default(),
                    request.len(),
                    put.revision
                );
                log("put", &detail, took, &steps);
            }
            (Outcome::Txn(txn), _) => {
                log("transaction", &txn_detail(false, Some(txn)), took, &steps);
            }
            _ => {}
        }
    }

    /// Breaks down the latency of a finished read into steps.
    fn steps_of_read(&mut self, call: CallKey, took: Duration, end: ReadEnd) -> [Step; 3] {
        let agreement = self.agreements.remove(&call).unwrap_or_default();
        let (agreement, in_store) = match end {
            ReadEnd::InTurn(in_store) | ReadEnd::OnWorker { took: in_store, .. } => {
                (agreement, in_store)
            }
            ReadEnd::Refused | ReadEnd::Expired => (took, Duration::ZERO),
        };
        let waited = took.saturating_sub(agreement + in_store);
        [(AGREEMENT, agreement), (WAIT, waited), (READ, in_store)]
    }

    /// Whether a request with this latency is logged. If so, the line counts towards the rate
    /// limit.
    fn takes_line(&mut self, took: Duration) -> bool {
        let is_logged = took > SLOW && self.lines < LINES_PER_TICK_MAX;
        self.lines += u32::from(is_logged);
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
    let long = steps.iter().filter(|(_, took)| *took > LONG_STEP);
    long.map(|(name, took)| format!("'{name}'  (duration: {})", std_duration(*took))).collect()
}

fn log(operation: &str, detail: &str, took: Duration, steps: &[Step]) {
    let mut id = [0; 4];
    // The ID only tells lines apart, so a line without one is still of use.
    let _ = platform::random(&mut id);
    let end = Timestamp::now();
    let start = end.checked_sub(took).unwrap_or_default();
    let zone = TimeZone::system();
    let steps = format_steps(steps);
    let detail = format!("{{{detail}}}");
    tracing::info!(
        trace_id = u32::from_le_bytes(id) >> 1,
        operation,
        detail,
        duration = std_duration(took),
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
        slow.on_agreement(CALL, ms(30));
        let end = ReadEnd::OnWorker { took: ms(70), is_success: true };
        assert_eq!(
            format_steps(&slow.steps_of_read(CALL, ms(500), end)),
            [
                "'agreement among raft nodes before linearized reading'  (duration: 30ms)",
                "'wait to be served'  (duration: 400ms)",
                "'read keys from the index and the database'  (duration: 70ms)",
            ]
        );
        assert!(slow.agreements.is_empty());
    }

    #[test]
    fn a_read_shows_only_the_steps_in_which_it_has_spent_time() {
        let mut slow = SlowSteps::default();
        assert_eq!(
            format_steps(&slow.steps_of_read(CALL, ms(201), ReadEnd::InTurn(ms(200)))),
            ["'read keys from the index and the database'  (duration: 200ms)"]
        );
        assert_eq!(
            format_steps(&slow.steps_of_read(CALL, ms(7000), ReadEnd::Refused)),
            ["'agreement among raft nodes before linearized reading'  (duration: 7s)"]
        );
    }

    #[test]
    fn a_flood_of_slow_requests_gets_few_lines_in_each_second() {
        let mut slow = SlowSteps::default();
        for _ in 0..2 {
            assert!((0..1000).all(|_| !slow.takes_line(SLOW)));
            let lines = (0..1000).filter(|_| slow.takes_line(ms(101))).count();
            assert_eq!(lines, LINES_PER_TICK_MAX as usize);
            slow.tick();
        }
    }
}
