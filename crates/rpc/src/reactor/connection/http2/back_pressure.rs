//! Backpressure: bounds the memory that a client can occupy with incomplete requests, queued
//! requests and unread responses.
//!
//! Unsent large ranges hold up only further large ranges. Since only its response shows the size of
//! a range, a congested connection reads each range speculatively, until it exceeds
//! [`Account::SMALL_BYTES_MAX`]. If it does, it waits for capacity and is read again.

use api::service::Rpc;
use http2::{Account, ErrorCode, Server, StreamId};

use super::Http2;
use super::call::QueuedRequest;
use crate::call::{CallInfo, CallKey};
use crate::reactor::call_owner::CallOwner as _;
use crate::reactor_state::ReactorState;
use crate::service::{self, CallState, CallStream};
use crate::task::Job;
use crate::task::reservation::TOO_MANY_INCOMPLETE;

/// The maximum bytes of incomplete and queued requests that one connection may hold.
const INCOMPLETE_BYTES_MAX: usize = 128 << 20;

/// Once this many response bytes are queued on a connection (not counting one oversized response),
/// new requests are queued, so that a client that stops reading cannot exhaust memory.
pub(super) const RESPONSE_BYTES_MAX: usize = 32 << 20;

/// The stream ID under which an incomplete header block is counted as an incomplete request; no
/// stream has it.
const HEADER_BLOCK_STREAM: StreamId = StreamId(0);

/// Which responses a connection has buffer capacity for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResponseCapacity {
    All,
    /// All but ranges that turn out large.
    Small,
    Nothing,
}

/// Prepares a call that begins with [`ResponseCapacity::Small`]. What it sends counts as small,
/// even if it is a range stream: otherwise nothing would limit the number of such calls.
#[cold]
pub(super) fn mark_congested(engine: &mut Server, call: &mut CallInfo) {
    call.is_congested = true;
    if call.rpc == Rpc::KvRangeStream {
        engine.set_account(call.key.stream, Account::Calls);
    }
}

impl Http2 {
    /// Whether new requests of this account must wait until more responses are sent. If memory is
    /// short, all responses count. Otherwise one oversized response does not.
    fn is_full(&self, account: Account, reactor: &ReactorState) -> bool {
        let limit = reactor.load.unwritten_bytes_limit(&reactor.link.limits, RESPONSE_BYTES_MAX);
        let unsent_bytes = self.engine.unsent_total();
        if unsent_bytes <= limit || limit < RESPONSE_BYTES_MAX {
            return unsent_bytes > limit;
        }
        let exempt_stream = if account == Account::Bulk { self.oversized_response } else { None };
        self.engine.unsent_up_to(account)
            > limit + exempt_stream.map_or(0, |stream| self.engine.unsent(stream))
    }

    /// Which new requests may start.
    pub(super) fn capacity(&self, reactor: &ReactorState) -> ResponseCapacity {
        if !self.is_full(Account::Bulk, reactor) {
            ResponseCapacity::All
        } else if self.is_full(Account::Calls, reactor) {
            ResponseCapacity::Nothing
        } else {
            ResponseCapacity::Small
        }
    }

    /// Keeps a request until there is capacity for a small response.
    pub(super) fn queue_call(
        &mut self,
        stream: StreamId,
        request: QueuedRequest,
        reactor: &mut ReactorState,
    ) {
        self.queued_calls.push_back(stream);
        self.store_queued(stream, request, reactor);
    }

    /// Stores a queued request in its call, and accounts for its memory. Exceeding the limit ends
    /// the call.
    fn store_queued(
        &mut self,
        stream: StreamId,
        request: QueuedRequest,
        reactor: &mut ReactorState,
    ) {
        let Some(call) = self.calls.get_mut(&stream) else { return };
        call.queued_request = Some(request);
        self.count_incomplete(stream, reactor);
    }

    /// Takes the queued request of a call; `None` if the call has ended.
    fn take_queued(
        &mut self,
        stream: StreamId,
        reactor: &mut ReactorState,
    ) -> Option<QueuedRequest> {
        let call = self.calls.get_mut(&stream)?;
        let request = call.queued_request.take()?;
        self.incomplete_bytes -= call.release_incomplete(reactor);
        Some(request)
    }

    /// Resumes queued requests as long as there is capacity for small responses.
    pub(super) fn resume_queued_calls(&mut self, reactor: &mut ReactorState) {
        while let capacity @ (ResponseCapacity::All | ResponseCapacity::Small) =
            self.capacity(reactor)
            && let Some(stream) = self.queued_calls.pop_front()
        {
            match (self.take_queued(stream, reactor), self.calls.get_mut(&stream)) {
                (Some(QueuedRequest::Read(read, request)), _) => {
                    self.on_read_ready(stream, read, &request, reactor);
                }
                (Some(QueuedRequest::Request(request)), Some(call)) => {
                    if capacity == ResponseCapacity::Small {
                        mark_congested(&mut self.engine, &mut call.info);
                    }
                    let result = service::dispatch(reactor, &call.info, &request);
                    self.on_result(stream, result, reactor);
                }
                _ => {}
            }
        }
    }

    /// Keeps a range stream that has turned out large until there is capacity for it.
    pub(super) fn queue_paused_stream(&mut self, stream: StreamId, reactor: &mut ReactorState) {
        let Some((_, CallState::Stream(CallStream::Range(range)))) = self.call(stream) else {
            return;
        };
        let request = QueuedRequest::Stream(range.request_bytes());
        self.paused_streams.push_back(stream);
        self.store_queued(stream, request, reactor);
        self.resume_paused_streams(reactor);
    }

    /// Resumes range streams as long as there is capacity for large responses.
    pub(super) fn resume_paused_streams(&mut self, reactor: &mut ReactorState) {
        while !self.is_full(Account::Bulk, reactor)
            && let Some(stream) = self.paused_streams.pop_front()
        {
            self.take_queued(stream, reactor);
            if let Some((_, CallState::Stream(CallStream::Range(range)))) = self.call(stream) {
                range.resume();
                self.engine.set_account(stream, Account::Bulk);
                self.send_stream(stream, reactor);
            }
        }
    }

    /// Lets further reads of the gateway begin if there is capacity for responses.
    pub(super) fn resume_gateway_reads(&mut self, reactor: &ReactorState) {
        if !self.is_full(Account::Calls, reactor)
            && let Some(http_streams) = &mut self.http_streams
        {
            http_streams.return_permits();
        }
    }

    /// Starts a job, or queues it if it must wait.
    pub(super) fn start_or_queue_job(
        &mut self,
        stream: StreamId,
        job: Job,
        reactor: &mut ReactorState,
    ) {
        // The call is among the running ones if its speculative read has just ended.
        self.running_jobs.retain(|running| *running != stream && self.calls.contains_key(running));
        if self.queued_jobs.is_empty()
            && self.running_jobs.len() < knobs::RUNNING_JOBS_MAX.get()
            && !self.is_full(Account::Bulk, reactor)
        {
            self.running_jobs.push(stream);
            return job.start();
        }
        self.queued_jobs.insert(stream);
        if job.min_response_bytes.is_none() {
            self.maybe_small_jobs.insert(stream);
        }
        self.store_queued(stream, QueuedRequest::Job(job), reactor);
        self.start_queued_jobs(reactor);
    }

    /// Starts the oldest jobs as long as there is capacity for responses, or their speculative
    /// reads if there is capacity only for small ones.
    pub(super) fn start_queued_jobs(&mut self, reactor: &mut ReactorState) {
        self.running_jobs.retain(|stream| self.calls.contains_key(stream));
        while self.running_jobs.len() < knobs::RUNNING_JOBS_MAX.get() {
            let (oldest, start): (_, fn(Job)) = match self.capacity(reactor) {
                ResponseCapacity::All => (self.queued_jobs.first(), Job::start),
                ResponseCapacity::Small => (self.maybe_small_jobs.first(), Job::start_speculative),
                ResponseCapacity::Nothing => return,
            };
            let Some(&stream) = oldest else { return };
            self.dequeue_job(stream);
            if let Some(QueuedRequest::Job(job)) = self.take_queued(stream, reactor) {
                self.running_jobs.push(stream);
                start(job);
            }
        }
    }

    pub(super) fn dequeue_job(&mut self, stream: StreamId) {
        if self.queued_jobs.remove(&stream) {
            self.maybe_small_jobs.remove(&stream);
        }
    }

    /// Whether output refers to memory of the database file, and is copied unless it is written in
    /// this iteration.
    pub(crate) fn has_borrowed_responses(&self) -> bool {
        !self.borrowed_responses.is_empty()
    }

    /// Returns flow-control window to the client for requests that were handled.
    pub(super) fn release_window(&mut self, stream: StreamId) {
        let Some(call) = self.calls.get_mut(&stream) else { return };
        let unreleased = std::mem::take(&mut call.unreleased_window_bytes);
        self.engine.release(stream, unreleased);
    }

    /// Counts the bytes of an incomplete or queued request, and ends the call if the connection
    /// holds more than [`INCOMPLETE_BYTES_MAX`].
    pub(super) fn count_incomplete(&mut self, stream: StreamId, reactor: &mut ReactorState) {
        let Some(call) = self.calls.get_mut(&stream) else { return };
        let new_bytes =
            call.input.pending() + call.queued_request.as_ref().map_or(0, QueuedRequest::len);
        let old_bytes = std::mem::replace(&mut call.incomplete_bytes, new_bytes);
        self.incomplete_bytes = self.incomplete_bytes + new_bytes - old_bytes;
        reactor.load.count_incomplete(call.info.key, old_bytes, new_bytes);
        if self.incomplete_bytes > INCOMPLETE_BYTES_MAX {
            self.abort_incomplete(stream, reactor);
        }
    }

    /// Updates the size of an incomplete header block in the reactor's load.
    pub(super) fn count_header_block(&mut self, reactor: &mut ReactorState) {
        let new_bytes = self.engine.unfinished_block();
        let old_bytes = std::mem::replace(&mut self.header_block_bytes, new_bytes);
        if new_bytes != old_bytes {
            let key = CallKey { connection: self.key, stream: HEADER_BLOCK_STREAM };
            reactor.load.count_incomplete(key, old_bytes, new_bytes);
        }
    }

    /// Whether a request has not arrived in full, or is queued.
    pub(crate) fn is_incomplete(&self, stream: StreamId) -> bool {
        if stream == HEADER_BLOCK_STREAM {
            return self.header_block_bytes > 0;
        }
        self.calls.get(&stream).is_some_and(|call| call.incomplete_bytes > 0)
    }

    /// Ends an incomplete request because such requests hold too much memory. If it is an
    /// incomplete header block, the whole connection ends.
    pub(crate) fn abort_incomplete(&mut self, stream: StreamId, reactor: &mut ReactorState) {
        if stream == HEADER_BLOCK_STREAM {
            self.engine.go_away(ErrorCode::ENHANCE_YOUR_CALM, b"too many incomplete requests");
            return self.count_header_block(reactor);
        }
        self.finish(stream, TOO_MANY_INCOMPLETE, reactor);
    }

    /// Copies unwritten response data out of memory that is borrowed from the database file.
    /// Otherwise a client that does not read would keep database pages from being reused.
    pub(crate) fn copy_borrowed_responses(&mut self) {
        if !self.borrowed_responses.is_empty() {
            self.engine.own_unwritten(self.borrowed_responses.drain(..));
        }
    }

    /// Updates the unwritten byte count in the reactor's load.
    pub(crate) fn count_unwritten(&mut self, reactor: &mut ReactorState) {
        let new_bytes = self.engine.unwritten();
        let old_bytes = std::mem::replace(&mut self.unwritten_bytes, new_bytes);
        reactor.load.unwritten_bytes = reactor.load.unwritten_bytes + new_bytes - old_bytes;
    }

    /// Whether the client has stopped reading, and holds more than its fair share while unwritten
    /// responses exceed their memory limit.
    pub(super) fn is_stalled(&self, reactor: &ReactorState) -> bool {
        let limits = &reactor.link.limits;
        reactor.load.is_unwritten_over_limit(limits)
            && self.unwritten_bytes > reactor.load.unwritten_bytes_limit(limits, usize::MAX)
            && self.last_write_at + limits.stall_timeout <= reactor.now
    }
}
