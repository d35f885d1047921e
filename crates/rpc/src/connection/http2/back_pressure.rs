//! Limits what a client can make this member keep in memory: incomplete requests, requests whose responses have no room
//! yet, and responses that it does not read.
//!
//! Unsent *lists*, the responses to ranges over several keys, hold up only further lists. Other requests go on meanwhile.

use std::collections::VecDeque;

use api::request::RangeRequestRef;
use api::service::Rpc;
use http2::{Account, ErrorCode, StreamId};

use super::Http2;
use super::call::QueuedRequest;
use crate::call::CallKey;
use crate::call_owner::CallOwner as _;
use crate::connection::TOO_MANY_INCOMPLETE;
use crate::core_state::CoreState;
use crate::service;

/// The most bytes of incomplete and queued requests that one connection may hold.
const INCOMPLETE_BYTES_MAX: usize = 128 << 20;

/// Once this many response bytes are queued on a connection (not counting one oversized response), new requests are
/// queued, so that a client that stops reading cannot exhaust memory.
pub(super) const RESPONSES_MAX: usize = 32 << 20;

/// The most jobs of one connection on worker threads. Their responses count against [`RESPONSES_MAX`] only when they are
/// complete, and other connections need workers, too.
const JOBS_MAX: usize = 4;

/// The stream id under which an incomplete header block is counted as an incomplete request; no stream has it.
const UNFINISHED_HEAD: StreamId = StreamId(0);

/// The requests for whose responses a connection has room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Room {
    ForAll,
    ExceptForLists,
    ForNone,
}

impl Room {
    /// The account in which a request must wait for room; `None` if it may begin.
    #[inline]
    pub(super) fn lacking_for(self, rpc: Rpc, request: &[u8]) -> Option<Account> {
        match self {
            Self::ForAll => None,
            _ if is_list(rpc, request) => Some(Account::Bulk),
            Self::ExceptForLists => None,
            Self::ForNone => Some(Account::Calls),
        }
    }
}

fn is_list(rpc: Rpc, request: &[u8]) -> bool {
    match rpc {
        Rpc::KvRange => RangeRequestRef::decode(request).is_ok_and(|it| !it.range_end.is_empty()),
        _ => rpc == Rpc::KvRangeStream,
    }
}

impl Http2 {
    /// Whether new requests of this account must wait until more responses are sent. If memory is short, all responses
    /// count. Otherwise one oversized response does not.
    fn is_full(&self, account: Account, core: &CoreState) -> bool {
        let max = core.load.unwritten_max(&core.link.limits, RESPONSES_MAX);
        let total = self.engine.unsent_total();
        if total <= max || max < RESPONSES_MAX {
            return total > max;
        }
        let free = self.oversized_response.filter(|_| account == Account::Bulk);
        self.engine.unsent_up_to(account)
            > max + free.map_or(0, |stream| self.engine.unsent(stream))
    }

    /// Which new requests may begin.
    pub(super) fn room(&self, core: &CoreState) -> Room {
        match self.is_full(Account::Bulk, core) {
            false => Room::ForAll,
            true if self.is_full(Account::Calls, core) => Room::ForNone,
            true => Room::ExceptForLists,
        }
    }

    fn queue_of(&mut self, account: Account) -> &mut VecDeque<StreamId> {
        if account == Account::Bulk { &mut self.queued_lists } else { &mut self.queued_calls }
    }

    /// Keeps a request until there is room for its response. It is dropped with its call.
    pub(super) fn queue_request(
        &mut self,
        stream: StreamId,
        account: Account,
        request: QueuedRequest,
        core: &mut CoreState,
    ) {
        let Some(call) = self.calls.get_mut(&stream) else { return };
        call.queued_request = Some(request);
        self.queue_of(account).push_back(stream);
        self.count_incomplete(stream, core);
    }

    /// Resumes queued requests as long as there is room for responses.
    pub(super) fn resume_queued_requests(&mut self, account: Account, core: &mut CoreState) {
        while !self.is_full(account, core) {
            let Some(stream) = self.queue_of(account).pop_front() else { return };
            let Some(call) = self.calls.get_mut(&stream) else { continue };
            let Some(request) = call.queued_request.take() else { continue };
            self.incomplete_bytes -= call.uncount(core);
            match request {
                QueuedRequest::Read(read, request) => {
                    self.on_read_ready(stream, read, &request, core)
                }
                QueuedRequest::Request(request) => {
                    let result = service::dispatch(core, &call.info, &request);
                    self.on_result(stream, result, core);
                }
            }
        }
    }

    /// Lets further reads of the gateway begin if there is room for responses.
    pub(super) fn resume_gateway_reads(&mut self, core: &CoreState) {
        if !self.is_full(Account::Bulk, core)
            && let Some(pages) = &mut self.pages
        {
            pages.return_turns();
        }
    }

    /// Starts the oldest jobs as long as there is room for responses.
    pub(super) fn start_queued_jobs(&mut self, core: &CoreState) {
        self.running_jobs.retain(|stream| self.calls.contains_key(stream));
        while self.running_jobs.len() < JOBS_MAX
            && !self.is_full(Account::Bulk, core)
            && let Some((stream, job)) = self.queued_jobs.pop_first()
        {
            self.running_jobs.push(stream);
            job.start();
        }
    }

    /// Whether output refers to memory of the database file, and is copied unless it is written in this turn.
    pub(crate) fn has_borrowed_responses(&self) -> bool {
        !self.borrowed_responses.is_empty()
    }

    /// Returns flow-control window to the client for requests that were handled.
    pub(super) fn release_window(&mut self, stream: StreamId) {
        let Some(call) = self.calls.get_mut(&stream) else { return };
        let held = std::mem::take(&mut call.unreleased_window_bytes);
        self.engine.release(stream, held);
    }

    /// Counts the bytes of an incomplete or queued request, and ends the call if the connection holds more than
    /// [`INCOMPLETE_BYTES_MAX`].
    pub(super) fn count_incomplete(&mut self, stream: StreamId, core: &mut CoreState) {
        let Some(call) = self.calls.get_mut(&stream) else { return };
        let pending =
            call.input.pending() + call.queued_request.as_ref().map_or(0, QueuedRequest::len);
        let before = std::mem::replace(&mut call.incomplete_bytes, pending);
        self.incomplete_bytes = self.incomplete_bytes + pending - before;
        core.load.count_incomplete(call.info.key, before, pending);
        if self.incomplete_bytes > INCOMPLETE_BYTES_MAX {
            self.end_incomplete(stream, core);
        }
    }

    /// Updates the size of an incomplete header block in the core's load.
    pub(super) fn count_header_block(&mut self, core: &mut CoreState) {
        let now = self.engine.unfinished_block();
        let before = std::mem::replace(&mut self.header_block_bytes, now);
        if now != before {
            let key = CallKey { connection: self.key, stream: UNFINISHED_HEAD };
            core.load.count_incomplete(key, before, now);
        }
    }

    /// Whether a request has not arrived in full, or is queued.
    pub(crate) fn is_incomplete(&self, stream: StreamId) -> bool {
        if stream == UNFINISHED_HEAD {
            return self.header_block_bytes > 0;
        }
        self.calls.get(&stream).is_some_and(|call| call.incomplete_bytes > 0)
    }

    /// Ends an incomplete request because such requests hold too much memory. If it is an incomplete header block,
    /// the whole connection ends.
    pub(crate) fn end_incomplete(&mut self, stream: StreamId, core: &mut CoreState) {
        if stream == UNFINISHED_HEAD {
            self.engine.go_away(ErrorCode::ENHANCE_YOUR_CALM, b"too many incomplete requests");
            return self.count_header_block(core);
        }
        self.finish(stream, TOO_MANY_INCOMPLETE, core);
    }

    /// Copies unwritten response data out of memory that is borrowed from the database file. Otherwise a client that
    /// does not read would keep pages of the file from being reused.
    pub(crate) fn copy_borrowed_responses(&mut self) {
        if !self.borrowed_responses.is_empty() {
            self.engine.own_unwritten(self.borrowed_responses.drain(..));
        }
    }

    /// Updates in the core's load how many bytes wait to be written.
    pub(crate) fn count_unwritten(&mut self, core: &mut CoreState) {
        let now = self.engine.unwritten();
        let before = std::mem::replace(&mut self.unwritten_bytes, now);
        core.load.unwritten_bytes = core.load.unwritten_bytes + now - before;
    }

    /// Whether the client has stopped reading while unwritten responses use too much memory, and more than its share
    /// of them is for this client.
    pub(super) fn is_stalled(&self, core: &CoreState) -> bool {
        let limits = &core.link.limits;
        core.load.is_unwritten_too_much(limits)
            && self.unwritten_bytes > core.load.unwritten_max(limits, usize::MAX)
            && self.last_written + limits.stall_timeout <= core.now
    }
}
