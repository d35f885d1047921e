//! Distributed tracing: records a span for each sampled call, and a child span for each operation,
//! as etcd does.
//!
//! Spans are kept beside the calls, not in them, so that a call that is not sampled pays only for
//! lookups in a map. Without tracing that map is empty.
//!
//! DIFF(etcd): etcd also records spans that belong to no call, and `server.address` for the gateway
//! and Unix sockets.

mod context;
pub(crate) mod operation;
mod span;

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;

use api::Status;
use api::otlp::Span;
use api::service::Rpc;
use mvcc::watch::{Kind, Response};
use rustc_hash::FxHashMap;
use tokio::sync::mpsc;

use crate::call::CallKey;
pub(crate) use context::Context;
use operation::Operation;

/// Which calls are traced, and where their spans go.
#[derive(Clone, Debug)]
pub struct Tracer {
    /// How many of a million calls without a `traceparent` are sampled.
    pub samples_per_million: u32,
    /// The queue for spans that have ended. If it is full, they are dropped.
    pub spans: mpsc::Sender<Span>,
}

/// The open spans of one reactor. Methods do nothing for a call that is not sampled.
#[derive(Debug)]
pub(super) struct Traces {
    tracer: Option<Tracer>,
    calls: FxHashMap<CallKey, CallSpans>,
}

#[derive(Debug)]
struct CallSpans {
    /// The parent of the operations.
    context: Context,
    /// `None` for an internal call, whose operations belong to the client's call.
    call: Option<Span>,
    /// Operations that wait for their response, the oldest first.
    operations: VecDeque<Span>,
    /// Watchers by their IDs, which clients choose.
    watchers: HashMap<i64, Span>,
}

impl Traces {
    pub(super) fn new(tracer: Option<Tracer>) -> Self {
        Self { tracer, calls: FxHashMap::default() }
    }

    /// Starts a client's call, which has arrived at `local_address`. `parent` is only called if
    /// tracing is on.
    pub(super) fn start_call(
        &mut self,
        call: CallKey,
        rpc: Rpc,
        local_address: Option<SocketAddr>,
        parent: impl FnOnce() -> Option<Context>,
    ) {
        let Some(tracer) = &self.tracer else { return };
        let parent = parent().unwrap_or_else(|| Context::root(tracer.samples_per_million));
        if parent.is_sampled {
            let (span, context) =
                span::start(&parent, Span::SERVER, operation::call(rpc, local_address));
            self.insert(call, context, Some(span));
        }
    }

    /// Starts an internal call that is a step of `parent`.
    pub(super) fn start_step(&mut self, call: CallKey, parent: CallKey) {
        if let Some(parent) = self.calls.get(&parent) {
            self.insert(call, parent.context.clone(), None);
        }
    }

    fn insert(&mut self, key: CallKey, context: Context, call: Option<Span>) {
        let operations = VecDeque::new();
        let watchers = HashMap::new();
        self.calls.insert(key, CallSpans { context, call, operations, watchers });
    }

    /// Starts an operation. It ends with its call at the latest.
    pub(super) fn start(&mut self, call: CallKey, operation: impl FnOnce() -> Operation) {
        if let Some(spans) = self.calls.get_mut(&call) {
            spans.operations.push_back(span::start(&spans.context, Span::INTERNAL, operation()).0);
        }
    }

    /// Adds an event to the current operation, or to the call if there is none.
    pub(super) fn add_event(&mut self, call: CallKey, name: &str) {
        if let Some(spans) = self.calls.get_mut(&call)
            && let Some(span) = spans.operations.back_mut().or(spans.call.as_mut())
        {
            span::add_event(span, name);
        }
    }

    /// Ends the oldest operation of a stream.
    pub(super) fn end_operation(&mut self, call: CallKey) {
        let ended = self.calls.get_mut(&call).and_then(|spans| spans.operations.pop_front());
        self.export(ended);
    }

    /// Tracks the lifecycle of watchers. The hub handles create requests in order.
    pub(super) fn on_watch_responses(&mut self, call: CallKey, responses: &[Response]) {
        for Response { watch_id, kind, .. } in responses {
            let Some(CallSpans { operations, watchers, .. }) = self.calls.get_mut(&call) else {
                return;
            };
            let ended = match kind {
                Kind::Created => {
                    watchers.extend(operations.pop_front().map(|span| (*watch_id, span)));
                    None
                }
                Kind::Refused(_) => operations.pop_front(),
                Kind::Canceled | Kind::Compacted { .. } | Kind::Denied(_) | Kind::Corrupted => {
                    watchers.remove(watch_id)
                }
                Kind::Progress | Kind::Events { .. } => None,
            };
            self.export(ended);
        }
    }

    /// Ends a call and all of its operations.
    pub(super) fn end_call(&mut self, call: CallKey, status: &Status) {
        // Unlike a lookup, a removal hashes the key even if the map is empty.
        if !self.calls.is_empty()
            && let Some(CallSpans { call, operations, watchers, .. }) = self.calls.remove(&call)
        {
            let call = call.map(|span| span::with_status(span, status));
            self.export(operations.into_iter().chain(watchers.into_values()).chain(call));
        }
    }

    fn export(&self, spans: impl IntoIterator<Item = Span>) {
        let Some(tracer) = &self.tracer else { return };
        for span in spans {
            // Clients must not wait for a collector.
            let _ = tracer.spans.try_send(span::end(span));
        }
    }
}
