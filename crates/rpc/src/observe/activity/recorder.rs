//! Records the calls of one reactor.

use std::sync::Arc;
use std::time::Duration;

use api::Status;
use api::service::{Kind, Rpc};
use bytes::{Bytes, BytesMut};
use hotspots::{Cost, Load, Sampler};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::fast_calls::FastCalls;
use super::line::{OutcomeStatus, time_now};
use super::logger::{CallResult, LoggedCall, Logger};
use super::{Activity, HotSpots, SlowRequest, fields, name_text, text};
use crate::call::CallInfo;
use crate::message::Frame;
use crate::transport::Remote;
use crate::{Limits, State};

/// A request that is this large with its response, or this slow, is always counted. Sampling could
/// miss it, and counting is cheap by comparison.
const LARGE_BYTES: usize = 16 << 10;
const SLOW_LATENCY: Duration = Duration::from_millis(250);
/// Kept requests lie side by side in buffers of this size, so that they share allocations and cache
/// lines.
const ARENA_BYTES: usize = 4096;

/// What is needed of a request when its call ends. The owner of the call keeps it.
#[derive(Clone, Debug)]
pub(crate) struct RetainedRequest<M = RetainedMessage> {
    pub(super) message: M,
    /// The size of the request, and of the responses that a stream has sent so far.
    pub(crate) bytes: usize,
    pub(crate) user: Option<Arc<str>>,
    is_counted: bool,
    pub(crate) is_logged: bool,
    pub(super) is_write: bool,
    /// The method of the lock or election call of which this is a step.
    pub(super) step_of: Option<Rpc>,
}

impl<M> RetainedRequest<M> {
    /// A request of this size that counts for the hot spots, and is not logged.
    #[inline]
    pub(crate) fn counted(message: M, bytes: usize) -> Self {
        Self {
            message,
            bytes,
            user: None,
            is_counted: true,
            is_logged: false,
            is_write: false,
            step_of: None,
        }
    }

    /// The same request with another form of its message.
    #[inline]
    fn with_message<N>(&self, message: N, user: Option<Arc<str>>) -> RetainedRequest<N> {
        let Self { bytes, is_counted, is_logged, is_write, step_of, .. } = *self;
        RetainedRequest { message, bytes, user, is_counted, is_logged, is_write, step_of }
    }
}

impl RetainedRequest {
    pub(super) fn borrowed(&self) -> RetainedRequest<&[u8]> {
        self.with_message(self.message.as_ref(), self.user.clone())
    }
}

/// The request message of an in-flight RPC.
#[derive(Clone, Debug)]
pub(crate) enum RetainedMessage {
    /// A copy without the values; see [`fields::retain`].
    Stripped(Bytes),
    /// The log entry that contains it. The proposal holds that in any case, so nothing is copied.
    Entry(Bytes),
}

impl RetainedMessage {
    /// Copies the message of a read, which has no values.
    pub(crate) fn copy_of(read: &[u8]) -> Self {
        Self::Stripped(Bytes::copy_from_slice(read))
    }
}

impl AsRef<[u8]> for RetainedMessage {
    fn as_ref(&self) -> &[u8] {
        match self {
            Self::Stripped(message) => message,
            Self::Entry(entry) => fields::operation_of_entry(entry),
        }
    }
}

/// Counts calls for the hot spots, and passes those that the access log wants to its [`Logger`].
#[derive(Debug)]
pub(crate) struct Recorder {
    activity: Arc<Activity>,
    hot_spots: Arc<Mutex<HotSpots>>,
    /// One for each [`Cost`].
    samplers: [Sampler; 2],
    /// A copy of [`hotspots::Slowest::threshold`], which spares most calls the lock.
    slow_threshold: Duration,
    fast_calls: FastCalls,
    /// `None` if the access log is off.
    pub(crate) logger: Option<Box<Logger>>,
    /// The unused part of the arena.
    arena: BytesMut,
    /// A request on its way into the arena.
    strip_buffer: Vec<u8>,
    /// The name of the last counted client.
    client_name: String,
}

impl Recorder {
    pub(crate) fn new(activity: &Arc<Activity>, state: &Arc<State>, seed: u64) -> Self {
        Self {
            activity: Arc::clone(activity),
            hot_spots: activity.add_reactor(),
            samplers: [Sampler::new(Cost::Low, seed), Sampler::new(Cost::High, !seed)],
            slow_threshold: Duration::ZERO,
            fast_calls: FastCalls::new(activity.origin, Duration::ZERO),
            logger: activity.access_log.as_ref().map(|log| Box::new(Logger::new(log, state))),
            arena: BytesMut::new(),
            strip_buffer: Vec::new(),
            client_name: String::new(),
        }
    }

    #[inline]
    fn has_log(&self) -> bool {
        self.logger.is_some()
    }

    /// Decides how a request that has arrived is recorded. `None` means not at all.
    #[inline]
    pub(crate) fn classify<'a>(
        &self,
        rpc: Rpc,
        message: &'a [u8],
        limits: &Limits,
    ) -> Option<RetainedRequest<&'a [u8]>> {
        let is_write = self.has_log() && fields::is_write(rpc, message);
        let is_logged = is_write || (self.has_log() && limits.access_log_reads);
        let is_counted = limits.enable_hot_spots;
        if !is_logged && !is_counted {
            return None;
        }
        let request = RetainedRequest::counted(message, message.len());
        Some(RetainedRequest { is_counted, is_logged, is_write, ..request })
    }

    /// Keeps a step of a lock or an election for the access log, if it is a write. The hot spots
    /// count only the whole call.
    pub(crate) fn retain_step(
        &mut self,
        rpc: Rpc,
        message: &[u8],
        parent_rpc: Rpc,
    ) -> Option<RetainedRequest> {
        if !fields::is_write(rpc, message) {
            return None;
        }
        let request = RetainedRequest {
            is_counted: false,
            is_logged: true,
            is_write: true,
            step_of: Some(parent_rpc),
            ..RetainedRequest::counted(message, message.len())
        };
        Some(self.retain(rpc, request, None))
    }

    /// Whether any request is recorded.
    #[inline]
    pub(crate) fn is_enabled(&self, limits: &Limits) -> bool {
        limits.enable_hot_spots || self.has_log()
    }

    /// Whether a request counts for the hot spots and is not logged.
    #[inline]
    pub(crate) fn only_counts(&self, is_write: bool, limits: &Limits) -> bool {
        let is_logged = || self.has_log() && (is_write || limits.access_log_reads);
        limits.enable_hot_spots && !is_logged()
    }

    /// Keeps what is needed of a request whose call goes on: its log entry if it has one, or else a
    /// copy.
    #[inline]
    pub(crate) fn retain(
        &mut self,
        rpc: Rpc,
        request: RetainedRequest<&[u8]>,
        entry: Option<RetainedMessage>,
    ) -> RetainedRequest {
        let RetainedRequest { message, is_logged, .. } = request;
        let message =
            entry.unwrap_or_else(|| RetainedMessage::Stripped(self.strip(rpc, message, is_logged)));
        request.with_message(message, None)
    }

    fn strip(&mut self, rpc: Rpc, message: &[u8], is_logged: bool) -> Bytes {
        self.strip_buffer.clear();
        fields::retain(rpc, message, is_logged, &mut self.strip_buffer);
        if self.strip_buffer.len() > ARENA_BYTES / 4 {
            return std::mem::take(&mut self.strip_buffer).into();
        }
        if self.arena.capacity() < self.strip_buffer.len() {
            self.arena = BytesMut::with_capacity(ARENA_BYTES);
        }
        self.arena.extend_from_slice(&self.strip_buffer);
        self.arena.split().freeze()
    }

    /// Records a call that has ended at `now`, with a response or with an error. `user` is only
    /// called if the user is needed and was not known when the request arrived.
    #[inline]
    pub(crate) fn record(
        &mut self,
        call: &CallInfo,
        remote: &Remote,
        request: RetainedRequest<impl AsRef<[u8]>>,
        result: Result<Option<&Frame>, &Status>,
        now: Instant,
        user: impl FnOnce() -> Option<Arc<str>>,
    ) {
        // Most calls end here, so this part is kept small enough to be inlined.
        let is_skipped = match result {
            Ok(Some(response)) if !request.is_logged => {
                self.try_skip(call, request.bytes, response, now)
            }
            _ => false,
        };
        if !is_skipped {
            self.record_slow_path(call, remote, request, result, now, user);
        }
    }

    /// Skips a completed call, unless it is the next sample or may be slow or large.
    #[inline]
    fn try_skip(
        &mut self,
        call: &CallInfo,
        request_bytes: usize,
        response: &Frame,
        now: Instant,
    ) -> bool {
        if self.fast_calls.now != now {
            self.fast_calls = FastCalls::new(now, self.slow_threshold.min(SLOW_LATENCY));
        }
        let is_ordinary = self.fast_calls.contains(call.started_at, response.store_time)
            && request_bytes + response.message_len() < LARGE_BYTES;
        is_ordinary && self.samplers[cost(call.rpc) as usize].skip()
    }

    /// Measures a call, and passes it on as needed to the hot spots, the list of the slowest
    /// requests and the access log.
    #[inline(never)]
    fn record_slow_path(
        &mut self,
        call: &CallInfo,
        remote: &Remote,
        mut request: RetainedRequest<impl AsRef<[u8]>>,
        result: Result<Option<&Frame>, &Status>,
        now: Instant,
        user: impl FnOnce() -> Option<Arc<str>>,
    ) {
        let response = result.unwrap_or_default();
        request.bytes += response.map_or(0, Frame::message_len);
        let mut latency = response.map_or(Duration::ZERO, |frame| frame.store_time);
        if now != call.started_at {
            latency += now.saturating_duration_since(call.started_at);
        }
        let service_time = if is_blocking_rpc(call.rpc) { Duration::ZERO } else { latency };
        let weight = if !request.is_counted {
            None
        } else if request.bytes >= LARGE_BYTES || service_time >= SLOW_LATENCY {
            Some(1)
        } else {
            self.samplers[cost(call.rpc) as usize].sample(|| self.activity.time(now))
        };
        // Without a quorum, clients repeat their logins, which would displace all other requests.
        let is_failed_login = call.rpc == Rpc::Authenticate && result.is_err();
        let is_slow = request.is_counted && service_time > self.slow_threshold && !is_failed_login;
        if weight.is_some() || is_slow || request.is_logged {
            let user = request.user.take().or_else(user);
            let request = request.with_message(request.message.as_ref(), user);
            let status = result.err().unwrap_or(const { &Status::OK });
            if let Some(weight) = weight {
                self.count(call.rpc, &request, remote, service_time, weight, now);
            }
            if is_slow {
                self.add_slow(call.rpc, &request, remote, service_time, status, now);
            }
            if request.is_logged
                && let Some(logger) = &mut self.logger
            {
                // A request on a stream has no result of its own.
                let has_result = call.rpc.method().kind != Kind::Bidi || result.is_err();
                let request = &request;
                let result = if has_result { Some(CallResult { latency, status }) } else { None };
                let outcome_status = OutcomeStatus::Known;
                logger.log(LoggedCall { call, remote, request, result, outcome_status }, response);
            }
        }
    }

    fn count(
        &mut self,
        rpc: Rpc,
        request: &RetainedRequest<&[u8]>,
        remote: &Remote,
        latency: Duration,
        weight: u64,
        now: Instant,
    ) {
        let client = match request.user.as_deref() {
            Some(user) => {
                self.client_name.clear();
                self.client_name.extend([user, "@", remote.host()]);
                self.client_name.as_bytes()
            }
            None => remote.name(),
        };
        let nanos = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
        let load = Load::of_sample(request.bytes as u64, nanos, weight);
        let key = fields::key(rpc, request.message);
        self.hot_spots.lock().window.add(self.activity.time(now), key, client, load);
    }

    #[cold]
    fn add_slow(
        &mut self,
        rpc: Rpc,
        request: &RetainedRequest<&[u8]>,
        remote: &Remote,
        latency: Duration,
        status: &Status,
        now: Instant,
    ) {
        let fields::KeyRange { key, range_end } = fields::range(rpc, request.message);
        let user = request.user.as_deref().or(remote.common_name()).unwrap_or_default();
        let slow = SlowRequest {
            time: time_now(),
            method: text::method(rpc),
            key: name_text(key),
            range_end: name_text(range_end),
            client: remote.address().to_owned(),
            user: name_text(user.as_bytes()),
            result: status.code.name(),
        };
        let now = self.activity.time(now);
        let slowest = &mut self.hot_spots.lock().slowest;
        slowest.add(now, latency, Arc::new(slow));
        self.slow_threshold = slowest.threshold(now);
    }

    /// Takes a request whose call has ended with `status`. If its write may still run, the logger
    /// keeps it until the outcome comes, and what is returned only counts for the hot spots.
    pub(crate) fn defer_write(
        &mut self,
        call: &CallInfo,
        remote: &Remote,
        request: RetainedRequest,
        status: &Status,
    ) -> RetainedRequest {
        match &mut self.logger {
            Some(logger) if request.is_write && logger.is_pending(call.key) => {
                logger.defer(call, remote, request.clone(), status);
                RetainedRequest { is_logged: false, ..request }
            }
            _ => request,
        }
    }

    /// Adapts the samplers and the threshold for slow calls to the load. Must be called about once
    /// a second.
    pub(crate) fn tick(&mut self, now: Instant) {
        let time = self.activity.time(now);
        self.samplers.iter_mut().for_each(|sampler| sampler.adapt(time));
        self.slow_threshold = self.hot_spots.lock().slowest.threshold(time);
    }
}

#[inline]
fn cost(rpc: Rpc) -> Cost {
    if matches!(rpc, Rpc::KvRange | Rpc::LeaseKeepAlive) { Cost::Low } else { Cost::High }
}

/// Whether an RPC blocks on other clients, so that its latency says nothing about the member.
fn is_blocking_rpc(rpc: Rpc) -> bool {
    matches!(rpc, Rpc::Lock | Rpc::ElectionCampaign | Rpc::ElectionObserve | Rpc::HealthWatch)
}
