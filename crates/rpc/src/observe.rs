//! Observability for RPCs. Each reactor has one [`Observer`], and only that knows the recorders:
//!
//! ```text
//!  owner of a call: begins, keeps the request, ends  -+              +-> call counters, versions, durations
//!                                                     +-> Observer --+-> traces
//!  handler: the request begins, the request ends     -+              +-> slow requests, their steps
//!                                                                    +-> hot spots, access log (`activity`)
//! ```
//!
//! Calls and requests have different lifetimes: a stream has many requests, a call may be rejected
//! before its request arrives, and a write continues after its call is cancelled. So call owners
//! report through `calls`, and handlers through `requests`.

pub(crate) mod activity;
mod calls;
mod durations;
mod rejections;
mod requests;
mod retained;
mod slow_requests;
mod slow_steps;
pub(crate) mod trace;
mod versions;

use std::sync::Arc;
use std::time::Duration;

use api::service::Rpc;
use metrics::CallCounters;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::call::users::Users;
use crate::call::{CallInfo, CallKey};
use crate::{Limits, Link, Metrics};
use activity::Recorder;
pub(crate) use activity::RetainedMessage;
pub(crate) use calls::{EndedCall, Source, Stage};
use durations::LatencyHistograms;
pub(crate) use requests::{ProposalFailure, ReadOutcome, Reply};
pub(crate) use retained::{RequestLocation, Retained, WaitingRequests};
use slow_requests::SlowRequests;
use slow_steps::{SLOW_STEP_THRESHOLD, SlowSteps};
use trace::Traces;
pub(crate) use trace::operation;
use versions::ApiVersionCounters;

/// Takes the reports about the calls of one reactor, and passes them to the recorders. It reads no
/// clock for a call that is neither traced nor logged.
#[derive(Debug)]
pub(crate) struct Observer {
    /// The time at which the iteration started.
    now: Instant,
    limits: Arc<Limits>,
    metrics: Arc<Metrics>,
    counters: Arc<CallCounters>,
    /// The bytes of this iteration's messages. They are added to the metrics at once, because all
    /// reactors share those.
    received_bytes: u64,
    sent_bytes: u64,
    versions: ApiVersionCounters,
    durations: LatencyHistograms,
    traces: Traces,
    /// `slow_requests` and `slow_steps` ignore requests up to this latency, except at debug level.
    slow_threshold: Duration,
    slow_requests: SlowRequests,
    slow_steps: SlowSteps,
    activity: Recorder,
    throttles: rejections::Throttles,
    no_space_notify: Arc<Notify>,
    /// Where the latest request that waits for consensus is, with its call.
    last_location: Option<(CallKey, RequestLocation)>,
}

impl Observer {
    /// The observer of the reactor with this number.
    pub(crate) fn new(link: &Link, reactor: u8, now: Instant) -> Self {
        Self {
            now,
            limits: Arc::clone(&link.limits),
            metrics: Arc::clone(&link.metrics),
            counters: link.metrics.reactor(),
            received_bytes: 0,
            sent_bytes: 0,
            versions: ApiVersionCounters::new(&link.metrics),
            durations: LatencyHistograms::new(&link.metrics),
            traces: Traces::new(link.tracer.clone()),
            slow_threshold: slow_threshold(&link.limits),
            slow_requests: SlowRequests::new(&link.state, &link.metrics),
            slow_steps: SlowSteps::default(),
            activity: Recorder::new(&link.activity, &link.state, u64::from(reactor)),
            throttles: rejections::Throttles::new(),
            no_space_notify: Arc::clone(&link.state.no_space_notify),
            last_location: None,
        }
    }

    #[inline]
    pub(crate) fn start_iteration(&mut self, now: Instant) {
        self.now = now;
    }

    /// Applies changed settings.
    pub(crate) fn set_limits(&mut self, limits: Arc<Limits>) {
        self.slow_threshold = slow_threshold(&limits);
        self.limits = limits;
    }

    /// Whether the access log has so many lines to write that further writes must be rejected.
    #[inline]
    pub(crate) fn is_access_log_full(&self) -> bool {
        self.activity.logger.as_ref().is_some_and(|logger| logger.is_queue_full())
    }

    /// Passes the bytes of this iteration to the metrics, and its lines to the access log.
    #[inline]
    pub(crate) fn submit(&mut self) {
        for (bytes, counter) in [
            (&mut self.received_bytes, &self.metrics.network_client_grpc_received_bytes_total),
            (&mut self.sent_bytes, &self.metrics.network_client_grpc_sent_bytes_total),
        ] {
            if *bytes > 0 {
                counter.inc_by(std::mem::take(bytes));
            }
        }
        if let Some(logger) = &mut self.activity.logger {
            logger.submit();
        }
    }

    /// Drops the state of finished requests whose calls had already ended. Must be called at the
    /// end of an event loop iteration, unless failures are still to be delivered to their calls.
    #[inline]
    pub(crate) fn clear_ended_requests(&mut self) {
        self.slow_requests.clear();
    }

    /// Must be called about once a second.
    pub(crate) fn tick(&mut self) {
        self.activity.tick(self.now);
        self.slow_steps.tick();
        if let Some(logger) = &mut self.activity.logger {
            logger.tick(self.now, self.limits.request_timeout());
        }
    }

    /// Logs all writes whose outcome is still unknown, because this reactor is shutting down.
    pub(crate) fn close(&mut self) {
        if let Some(logger) = &mut self.activity.logger {
            logger.close(self.now);
        }
    }

    /// How long a call had taken when this iteration started.
    #[inline]
    fn age(&self, call: &CallInfo) -> Duration {
        self.now.saturating_duration_since(call.started_at)
    }

    /// Whether a request with this latency may be logged.
    #[inline]
    fn may_log(&self, latency: Duration) -> bool {
        latency > self.slow_threshold || tracing::enabled!(tracing::Level::DEBUG)
    }
}

/// The lowest latency threshold above which a request is recorded or logged.
fn slow_threshold(limits: &Limits) -> Duration {
    SLOW_STEP_THRESHOLD
        .min(limits.warning_apply_duration)
        .min(limits.warning_unary_request_duration)
}

/// The user on whose behalf a call is made, if there is one.
fn user_name(users: &mut Users, call: &CallInfo) -> Option<Arc<str>> {
    // These calls may carry an expired token, and looking at it would log a warning.
    let ignores_token = matches!(
        call.rpc,
        Rpc::Authenticate | Rpc::HealthCheck | Rpc::HealthList | Rpc::HealthWatch
    );
    if ignores_token {
        return None;
    }
    let user = users.identify(call.credentials).ok()?;
    if user.is_nobody() { None } else { Some(Arc::clone(&user.name)) }
}
