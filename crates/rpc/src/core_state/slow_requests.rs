//! Logs slow requests in etcd's words: "request stats" for unary calls, and "apply request took too long" for reads,
//! which do not pass the apply thread.

use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::{InternalRequestRef, OpRef};
use api::service::Rpc;
use api::{Status, loggable};
use apply::{OpOutcome, Outcome, TxnOutcome};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use pb::request_op::Request;
use prost::Message as _;
use tracing::Level;

use super::{CoreState, PendingProposal, PendingRead, ReadOp};
use crate::call::CallInfo;
use crate::transport::Remote;

/// What the line "request stats" tells about a request and its response. For most kinds of calls there is nothing to
/// tell.
#[derive(Debug)]
pub(super) struct RequestStats {
    took: Duration,
    request_count: i64,
    request_size: i64,
    response_count: i64,
    response_size: i64,
    content: String,
}

/// The result of a range.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RangeCounts {
    /// Rows in the response.
    pub(crate) rows: usize,
    /// Keys in the range.
    pub(crate) count: i64,
}

/// A slow read, as the log shows it.
struct SlowRead<'a> {
    prefix: &'static str,
    took: Duration,
    content: String,
    response: String,
    error: Option<&'a Status>,
}

impl CoreState {
    /// How long a call has taken so far. `in_turn` is the time since the turn began.
    fn took(&self, call: &CallInfo, in_turn: Duration) -> Duration {
        self.now.saturating_duration_since(call.begun) + in_turn
    }

    fn has_stats(&self, took: Duration) -> bool {
        took > self.link.limits.warning_unary_request_duration || tracing::enabled!(Level::DEBUG)
    }

    /// Logs a range that was slow, and keeps its statistics. The response, if there is one, is in the core's frame.
    /// `in_turn` is the time since the turn began.
    pub(crate) fn record_range(
        &mut self,
        call: &CallInfo,
        request: &[u8],
        in_turn: Duration,
        result: Result<RangeCounts, &Status>,
    ) {
        let took = self.took(call, in_turn);
        let is_slow = took > self.link.limits.warning_apply_duration;
        if call.rpc != Rpc::KvRange || (!is_slow && !self.has_stats(took)) {
            return;
        }
        let content = loggable::range(request);
        let size = result.map_or(0, |_| self.frame.message_len());
        if is_slow {
            let response = result.map_or(String::new(), |found| {
                format!("range_response_count:{} size:{}", found.rows, self.bare_size(size))
            });
            let (content, error) = (content.clone(), result.err());
            self.warn(SlowRead { prefix: "read-only range ", took, content, response, error });
        }
        self.keep_stats(
            call,
            RequestStats {
                took,
                request_count: 0,
                request_size: request.len() as i64,
                response_count: result.map_or(0, |found| found.count),
                response_size: size as i64,
                content,
            },
        );
    }

    /// The same for a read-only transaction.
    pub(crate) fn record_txn(
        &mut self,
        call: &CallInfo,
        request: &pb::TxnRequest,
        in_turn: Duration,
        result: Result<&TxnOutcome, &Status>,
    ) {
        let took = self.took(call, in_turn);
        let is_slow = took > self.link.limits.warning_apply_duration;
        if !is_slow && !self.has_stats(took) {
            return;
        }
        let content = loggable::txn(&request.encode_to_vec());
        let size = result.map_or(0, |_| self.frame.message_len());
        if is_slow {
            let response = result.map_or(String::new(), |outcome| {
                let ranges = outcome.responses.iter().filter_map(|response| match response {
                    OpOutcome::Range(range) => {
                        Some(format!("range_response_count:{}", range.kvs.len()))
                    }
                    _ => None,
                });
                let ranges = ranges.collect::<Vec<_>>().join(" ");
                format!("responses:<{ranges}> size:{}", self.bare_size(size))
            });
            let (content, error) = (content.clone(), result.err());
            self.warn(SlowRead { prefix: "read-only txn ", took, content, response, error });
        }
        let branch = result.ok().map(|outcome| branch(request, outcome.succeeded));
        self.keep_stats(call, txn_stats(took, branch, size, content));
    }

    /// The same for a linearizable read that will not be served.
    pub(super) fn record_failed_read(
        &mut self,
        waiter: &PendingRead,
        arena: &[u8],
        error: &Status,
    ) {
        match &waiter.op {
            ReadOp::Range(part) => {
                let request = arena.get(part.clone()).unwrap_or_default();
                self.record_range(&waiter.call, request, Duration::ZERO, Err(error));
            }
            ReadOp::Txn(request) => {
                self.record_txn(&waiter.call, request, Duration::ZERO, Err(error));
            }
            _ => {}
        }
    }

    /// Keeps the statistics of a proposal that was answered, with its response in the core's frame, or that has failed.
    pub(crate) fn record_write(&mut self, proposed: &PendingProposal, outcome: Option<&Outcome>) {
        let took = self.took(&proposed.call, Duration::ZERO);
        if !self.has_stats(took) {
            return;
        }
        let Ok(InternalRequestRef { op: Some(op), .. }) =
            InternalRequestRef::decode(&proposed.data)
        else {
            return;
        };
        let response_size = outcome.map_or(0, |_| self.frame.message_len());
        let stats = |request: &[u8], request_count, response_count, content| RequestStats {
            took,
            request_count,
            request_size: request.len() as i64,
            response_count,
            response_size: response_size as i64,
            content,
        };
        let stats = match op {
            OpRef::Put(put) => stats(put, 1, 0, loggable::put(put)),
            OpRef::DeleteRange(delete) => {
                let deleted = match outcome {
                    Some(Outcome::DeleteRange(delete)) => delete.deleted,
                    _ => 0,
                };
                stats(delete, 0, deleted, loggable::delete_range(delete))
            }
            OpRef::Txn(txn) => {
                let request = pb::TxnRequest::decode(txn).unwrap_or_default();
                let branch = match outcome {
                    Some(Outcome::Txn(outcome)) => Some(branch(&request, outcome.succeeded)),
                    _ => None,
                };
                txn_stats(took, branch, response_size, loggable::txn(txn))
            }
            _ => return,
        };
        self.keep_stats(&proposed.call, stats);
    }

    /// The size of a response as etcd logs it: the revision is the only field of its header that counts.
    fn bare_size(&self, size: usize) -> usize {
        size.saturating_sub(prost::Message::encoded_len(&self.header(0)))
    }

    fn warn(&self, read: SlowRead<'_>) {
        self.link.metrics.server_slow_apply_total.inc();
        let error = read.error.map(|status| {
            let text = &*status.message;
            text.strip_prefix("etcdserver: ")
                .filter(|text| text.starts_with("mvcc: "))
                .unwrap_or(text)
        });
        tracing::warn!(
            took = ?read.took,
            "expected-duration" = ?self.link.limits.warning_apply_duration,
            prefix = read.prefix,
            request = read.content,
            response = read.response,
            error,
            "apply request took too long"
        );
    }

    fn keep_stats(&mut self, call: &CallInfo, stats: RequestStats) {
        if self.has_stats(stats.took) {
            self.stats.insert(call.key, stats);
        }
    }

    /// Drops the statistics of calls that were gone when their answer came. Must be called at the end of a turn.
    pub(crate) fn forget_stats(&mut self) {
        // Calls that do not know of their failure yet end in the next turn, and their statistics are logged then.
        if !self.stats.is_empty() && !self.has_failures() {
            self.stats.clear();
        }
    }

    /// Logs "request stats" for a unary call that has ended: all calls at the debug level if that is enabled, else
    /// slow ones as warnings.
    pub(crate) fn log_call(&mut self, call: &CallInfo, remote: &Remote) {
        if !call.is_unary() {
            return;
        }
        let stats = if self.stats.is_empty() { None } else { self.stats.remove(&call.key) };
        let took =
            stats.as_ref().map_or_else(|| self.took(call, Duration::ZERO), |stats| stats.took);
        if !self.has_stats(took) {
            return;
        }
        let stats = stats.unwrap_or(RequestStats {
            took,
            request_count: -1,
            request_size: -1,
            response_count: -1,
            response_size: -1,
            content: String::new(),
        });
        let started = Timestamp::now().checked_sub(took).unwrap_or_default();
        macro_rules! tell {
            ($level:expr) => {
                tracing::event!(
                    $level,
                    "start time" = gotext::log_time(started, &TimeZone::system()),
                    "time spent" = ?took,
                    remote = %remote,
                    "response type" = call.rpc.method().path,
                    "request count" = stats.request_count,
                    "request size" = stats.request_size,
                    "response count" = stats.response_count,
                    "response size" = stats.response_size,
                    "request content" = stats.content,
                    "request stats"
                )
            };
        }
        // With the debug level enabled, etcd logs slow calls at that level, too.
        if tracing::enabled!(Level::DEBUG) { tell!(Level::DEBUG) } else { tell!(Level::WARN) }
    }
}

/// The branch of a transaction that was run.
fn branch(request: &pb::TxnRequest, succeeded: bool) -> &[pb::RequestOp] {
    if succeeded { &request.success } else { &request.failure }
}

fn txn_stats(
    took: Duration,
    branch: Option<&[pb::RequestOp]>,
    response_size: usize,
    content: String,
) -> RequestStats {
    let size = |ops: &[pb::RequestOp]| ops.iter().map(pb::RequestOp::encoded_len).sum::<usize>();
    RequestStats {
        took,
        request_count: branch.map_or(0, |ops| ops.len() as i64),
        request_size: branch.map_or(0, |ops| size(ops) as i64),
        response_count: 0,
        response_size: response_size as i64,
        content: if branch.is_some() { content } else { String::new() },
    }
}

/// How many reads of the store a read-only transaction has needed: one for each condition and each range.
pub(crate) fn reads(request: &pb::TxnRequest, succeeded: bool, responses: &[OpOutcome]) -> u64 {
    let ops = branch(request, succeeded).iter().zip(responses);
    let inner = ops.map(|(op, response)| match (&op.request, response) {
        (Some(Request::RequestTxn(inner)), OpOutcome::Txn { succeeded, responses }) => {
            reads(inner, *succeeded, responses)
        }
        _ => 1,
    });
    request.compare.len() as u64 + inner.sum::<u64>()
}
