//! Logs slow requests with etcd's messages: "request stats" for unary calls, and "apply request
//! took too long" for reads, which bypass the apply thread.

use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::{InternalRequestRef, OpRef};
use api::{Status, loggable};
use apply::{OpOutcome, Outcome, TxnOutcome};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use prost::Message as _;
use rustc_hash::FxHashMap;
use tracing::Level;

use crate::call::{CallInfo, CallKey};
use crate::message::Frame;
use crate::transport::Remote;
use crate::{Limits, Metrics, State};

/// The request and response fields of the "request stats" log line. Most methods have none.
#[derive(Debug)]
struct RequestStats {
    latency: Duration,
    request_count: i64,
    request_size: i64,
    response_count: i64,
    response_size: i64,
    content: String,
}

/// A slow read, as the log shows it.
struct SlowRead<'a> {
    prefix: &'static str,
    latency: Duration,
    content: &'a str,
    response: String,
    error: Option<&'a Status>,
}

/// The details of slow requests, until their calls end.
#[derive(Debug)]
pub(super) struct SlowRequests {
    state: Arc<State>,
    metrics: Arc<Metrics>,
    /// The statistics of calls that end in this iteration.
    stats: FxHashMap<CallKey, RequestStats>,
}

impl SlowRequests {
    pub(super) fn new(state: &Arc<State>, metrics: &Arc<Metrics>) -> Self {
        Self { state: Arc::clone(state), metrics: Arc::clone(metrics), stats: FxHashMap::default() }
    }

    /// Logs a range if it was slow, and keeps its statistics.
    pub(super) fn on_range(
        &mut self,
        call: CallKey,
        request: &[u8],
        latency: Duration,
        result: Result<&Frame, &Status>,
        limits: &Limits,
    ) {
        let is_slow = latency > limits.warning_apply_duration;
        if !is_slow && !should_log_stats(latency, limits) {
            return;
        }
        let content = loggable::range(request);
        let size = result.map_or(0, Frame::message_len);
        if is_slow {
            let response = result.map_or(String::new(), |frame| {
                format!(
                    "range_response_count:{} size:{}",
                    frame.range_counts.kv_count,
                    self.logged_size(size)
                )
            });
            let prefix = "read-only range ";
            let error = result.err();
            self.warn(SlowRead { prefix, latency, content: &content, response, error }, limits);
        }
        let stats = RequestStats {
            latency,
            request_count: 0,
            request_size: request.len() as i64,
            response_count: result.map_or(0, |frame| frame.range_counts.count),
            response_size: size as i64,
            content,
        };
        self.store_stats(call, stats, limits);
    }

    /// The same for a read-only transaction.
    pub(super) fn on_txn(
        &mut self,
        call: CallKey,
        request: &pb::TxnRequest,
        latency: Duration,
        result: Result<(&Frame, &TxnOutcome), &Status>,
        limits: &Limits,
    ) {
        let is_slow = latency > limits.warning_apply_duration;
        if !is_slow && !should_log_stats(latency, limits) {
            return;
        }
        let content = loggable::txn(&request.encode_to_vec());
        let size = result.map_or(0, |(frame, _)| frame.message_len());
        if is_slow {
            let response = result.map_or(String::new(), |(_, outcome)| {
                let ranges = outcome.responses.iter().filter_map(|response| match response {
                    OpOutcome::Range(range) => {
                        Some(format!("range_response_count:{}", range.kvs.len()))
                    }
                    _ => None,
                });
                let ranges = ranges.collect::<Vec<_>>().join(" ");
                format!("responses:<{ranges}> size:{}", self.logged_size(size))
            });
            let prefix = "read-only txn ";
            let error = result.err();
            self.warn(SlowRead { prefix, latency, content: &content, response, error }, limits);
        }
        let branch = result.ok().map(|(_, outcome)| branch(request, outcome.succeeded));
        self.store_stats(call, txn_stats(latency, branch, size, content), limits);
    }

    /// Keeps the statistics of a proposal with this log entry. `applied` is its response and its
    /// outcome, unless it has failed.
    pub(super) fn on_write(
        &mut self,
        call: CallKey,
        entry: &[u8],
        latency: Duration,
        applied: Option<(&Frame, &Outcome)>,
        limits: &Limits,
    ) {
        if !should_log_stats(latency, limits) {
            return;
        }
        let Ok(InternalRequestRef { op: Some(op), .. }) = InternalRequestRef::decode(entry) else {
            return;
        };
        let (response, outcome) = applied.unzip();
        let response_size = response.map_or(0, Frame::message_len);
        let stats = |request: &[u8], request_count, response_count, content| RequestStats {
            latency,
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
                txn_stats(latency, branch, response_size, loggable::txn(txn))
            }
            _ => return,
        };
        self.store_stats(call, stats, limits);
    }

    /// The size of a response as etcd logs it: the revision is the only field of its header that
    /// counts.
    fn logged_size(&self, size: usize) -> usize {
        size.saturating_sub(prost::Message::encoded_len(&self.state.header(0)))
    }

    fn warn(&self, read: SlowRead<'_>, limits: &Limits) {
        self.metrics.server_slow_apply_total.inc();
        let error = read.error.map(|status| {
            let text = &*status.message;
            match text.strip_prefix("etcdserver: ") {
                Some(mvcc_error) if mvcc_error.starts_with("mvcc: ") => mvcc_error,
                _ => text,
            }
        });
        tracing::warn!(
            took = ?read.latency,
            "expected-duration" = ?limits.warning_apply_duration,
            prefix = read.prefix,
            request = read.content,
            response = read.response,
            error,
            "apply request took too long"
        );
    }

    fn store_stats(&mut self, call: CallKey, stats: RequestStats, limits: &Limits) {
        if should_log_stats(stats.latency, limits) {
            self.stats.insert(call, stats);
        }
    }

    /// Drops the statistics that no call has requested.
    #[inline]
    pub(super) fn clear(&mut self) {
        if !self.stats.is_empty() {
            self.stats.clear();
        }
    }

    /// Logs "request stats" for a unary call that has ended: all calls at the debug level if that
    /// is enabled, else slow ones as warnings.
    pub(super) fn log_call(
        &mut self,
        call: &CallInfo,
        remote: &Remote,
        latency: Duration,
        limits: &Limits,
    ) {
        if !call.is_unary() {
            return;
        }
        let stats = if self.stats.is_empty() { None } else { self.stats.remove(&call.key) };
        let latency = stats.as_ref().map_or(latency, |stats| stats.latency);
        if !should_log_stats(latency, limits) {
            return;
        }
        let stats = stats.unwrap_or(RequestStats {
            latency,
            request_count: -1,
            request_size: -1,
            response_count: -1,
            response_size: -1,
            content: String::new(),
        });
        let started_at = Timestamp::now().checked_sub(latency).unwrap_or_default();
        macro_rules! log_at {
            ($level:expr) => {
                tracing::event!(
                    $level,
                    "start time" = gotext::log_time(started_at, &TimeZone::system()),
                    "time spent" = ?latency,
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
        if tracing::enabled!(Level::DEBUG) { log_at!(Level::DEBUG) } else { log_at!(Level::WARN) }
    }
}

/// Whether a call with this latency is logged with "request stats".
#[inline]
fn should_log_stats(latency: Duration, limits: &Limits) -> bool {
    latency > limits.warning_unary_request_duration || tracing::enabled!(Level::DEBUG)
}

/// The branch of a transaction that was run.
fn branch(request: &pb::TxnRequest, succeeded: bool) -> &[pb::RequestOp] {
    if succeeded { &request.success } else { &request.failure }
}

fn txn_stats(
    latency: Duration,
    branch: Option<&[pb::RequestOp]>,
    response_size: usize,
    content: String,
) -> RequestStats {
    let size = |ops: &[pb::RequestOp]| ops.iter().map(pb::RequestOp::encoded_len).sum::<usize>();
    RequestStats {
        latency,
        request_count: branch.map_or(0, |ops| ops.len() as i64),
        request_size: branch.map_or(0, |ops| size(ops) as i64),
        response_count: 0,
        response_size: response_size as i64,
        content: if branch.is_some() { content } else { String::new() },
    }
}
