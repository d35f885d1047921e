//! A client's watcher: turns the events of its broadcast into responses, with the options that the
//! client has chosen.

use std::rc::Rc;
use std::time::{Duration, Instant};

use api::etcdserverpb::watch_create_request::FilterType;
use api::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchResponse};
use api::wire::{Encode, Sink};
use api::{Code, Error, Status};

use super::broadcast::{Cursor, Phase, WatchBroadcast};
use super::buffer::Event;
use super::ranges::Subscription;
use crate::grpc_proxy::call::{Call, encode};

/// The maximum bytes of events in a fragment: a member's default limit for requests.
const FRAGMENT_BYTES: usize = 3 << 19;
/// The interval of progress notifications if the member sends none, because it has events that the
/// watcher filters out.
const NOTIFY_INTERVAL: Duration = Duration::from_secs(600);

/// Makes clients reauthenticate and resume their watchers, as after the loss of a member.
const TOKEN_EXPIRED: Status =
    Status::fixed(Code::Unavailable, "grpc-proxy: the watch stream needs a new token");

pub(super) struct Watcher {
    subscription: Subscription,
    pub(super) start_revision: i64,
    /// How many progress requests its stream had received before its creation.
    pub(super) earlier_progress_requests: u64,
    prev_kv: bool,
    no_put: bool,
    no_delete: bool,
    fragment: bool,
    /// When the last progress notification was sent; `None` if the client wants none.
    notified_at: Option<Instant>,
}

impl Watcher {
    pub(super) fn new(
        request: &WatchCreateRequest,
        subscription: Subscription,
        earlier_progress_requests: u64,
    ) -> Self {
        Self {
            subscription,
            start_revision: request.start_revision,
            earlier_progress_requests,
            prev_kv: request.prev_kv,
            no_put: request.filters.contains(&FilterType::Noput.into()),
            no_delete: request.filters.contains(&FilterType::Nodelete.into()),
            fragment: request.fragment,
            notified_at: if request.progress_notify { Some(Instant::now()) } else { None },
        }
    }

    pub(super) fn broadcast(&self) -> &Rc<WatchBroadcast> {
        &self.subscription.broadcast
    }

    pub(super) fn cursor(&self) -> &Cursor {
        &self.subscription.cursor
    }

    /// The response that ends this watcher.
    pub(super) fn canceled(&self) -> WatchResponse {
        let header = Some(self.broadcast().header.get());
        let watch_id = self.cursor().id;
        WatchResponse { header, watch_id, canceled: true, ..WatchResponse::default() }
    }

    /// Appends the next events up to `revision_max` to `frames`. If the watcher ends, returns its
    /// last response.
    ///
    /// # Errors
    /// The status with which the whole stream ends.
    pub(super) fn step(
        &mut self,
        call: &Call,
        frames: &mut Vec<u8>,
        revision_max: i64,
    ) -> Result<Option<WatchResponse>, Status> {
        self.cursor().is_queued.set(false);
        if self.cursor().next_revision.get() < self.broadcast().buffer.borrow().first_revision() {
            self.subscription.resubscribe();
        }
        if !self.read(call, frames, revision_max.saturating_add(1))? {
            return Ok(None);
        }
        match self.broadcast().phase.get() {
            Phase::Compacted(compact_revision)
                if self.cursor().next_revision.get() < compact_revision =>
            {
                return Ok(Some(WatchResponse { compact_revision, ..self.canceled() }));
            }
            Phase::Compacted(_) => self.subscription.resubscribe(),
            Phase::Rejected => return self.on_rejection().map(Some),
            _ if self.broadcast().is_leaderless.get() && call.caller.requires_leader => {
                return Err(Error::NoLeader.into());
            }
            Phase::Paused => self.broadcast().upstream_wakeup.notify_one(),
            Phase::Current => self.notify_progress(call, frames)?,
            Phase::CatchingUp => {}
        }
        self.subscription.coalesce();
        Ok(None)
    }

    /// Moves the cursor over the events of one response, but not beyond `limit`. Returns whether it
    /// is at the end of the event buffer.
    fn read(&self, call: &Call, frames: &mut Vec<u8>, limit: i64) -> Result<bool, Status> {
        let buffer = self.broadcast().buffer.borrow();
        let cursor = self.cursor();
        let unread = buffer.since(cursor.next_revision.get());
        let (events, later) = unread.split_at(self.response_len(unread, limit));
        if let Some(last) = events.last() {
            // Some clients resume after the header's revision, so it must not cover events that are
            // still to come.
            let is_split =
                later.first().is_some_and(|next| next.header.as_ptr() == last.header.as_ptr());
            let split_header = if is_split {
                Some(encode(&ResponseHeader {
                    revision: last.revision,
                    ..self.broadcast().header.get()
                }))
            } else {
                None
            };
            self.append_events(
                call,
                frames,
                split_header.as_ref().unwrap_or(&last.header),
                events,
            )?;
        }
        let next_revision = later.first().map_or(buffer.next_revision(), |event| event.revision);
        let next_revision = next_revision.min(limit).max(cursor.next_revision.get());
        cursor.next_revision.set(next_revision);
        if next_revision < buffer.next_revision().min(limit) {
            cursor.wake();
        }
        Ok(next_revision >= buffer.next_revision())
    }

    /// How many of the events go into the next response: whole revisions before `limit`.
    fn response_len(&self, events: &[Event], limit: i64) -> usize {
        let mut count = 0;
        let mut bytes = 0;
        for revision_events in events.chunk_by(|a, b| a.revision == b.revision) {
            bytes +=
                revision_events.iter().map(|event| event.bytes(self.prev_kv).len()).sum::<usize>();
            if revision_events[0].revision >= limit
                || count > 0 && bytes > knobs::PROXY_WATCH_RESPONSE_BYTES.get()
            {
                break;
            }
            count += revision_events.len();
        }
        count
    }

    fn append_events(
        &self,
        call: &Call,
        frames: &mut Vec<u8>,
        header: &[u8],
        mut rest: &[Event],
    ) -> Result<(), Status> {
        while let Some(first) = rest.iter().position(|event| self.wants(event)) {
            let events;
            (events, rest) = rest[first..].split_at(self.fragment_len(&rest[first..]));
            let is_fragment = rest.iter().any(|event| self.wants(event));
            call.append(frames, &Response { watcher: self, header, events, is_fragment })?;
        }
        Ok(())
    }

    /// How many of the events go into one message; at least one.
    fn fragment_len(&self, events: &[Event]) -> usize {
        if !self.fragment {
            return events.len();
        }
        let mut bytes = 0;
        let fits = |event: &&Event| {
            bytes += event.bytes(self.prev_kv).len();
            bytes <= FRAGMENT_BYTES
        };
        events.iter().take_while(fits).count().max(1)
    }

    fn wants(&self, event: &Event) -> bool {
        if event.is_delete { !self.no_delete } else { !self.no_put }
    }

    fn notify_progress(&mut self, call: &Call, frames: &mut Vec<u8>) -> Result<(), Status> {
        let Some(notified_at) = self.notified_at else { return Ok(()) };
        let is_overdue = (self.no_put || self.no_delete) && notified_at.elapsed() > NOTIFY_INTERVAL;
        let header = self.broadcast().header.get();
        let revision = self.cursor().next_revision.get() - 1;
        if (self.subscription.take_notification() || is_overdue) && revision <= header.revision {
            self.notified_at = Some(Instant::now());
            let header = &encode(&ResponseHeader { revision, ..header });
            call.append(
                frames,
                &Response { watcher: self, header, events: &[], is_fragment: false },
            )?;
        }
        Ok(())
    }

    fn on_rejection(&self) -> Result<WatchResponse, Status> {
        let reason = self.broadcast().rejection.get().cloned().unwrap_or_default();
        let token_errors = [Error::InvalidAuthToken, Error::AuthOldRevision, Error::UserEmpty];
        if token_errors.iter().any(|error| reason.ends_with(error.message())) {
            return Err(TOKEN_EXPIRED);
        }
        Ok(WatchResponse { cancel_reason: reason, ..self.canceled() })
    }
}

/// A `WatchResponse` that is put together from encoded parts.
struct Response<'a> {
    watcher: &'a Watcher,
    header: &'a [u8],
    events: &'a [Event],
    is_fragment: bool,
}

impl Encode for Response<'_> {
    fn write(&self, sink: &mut impl Sink) {
        sink.present_bytes(1, self.header);
        sink.int64(2, self.watcher.cursor().id);
        sink.bool(7, self.is_fragment);
        for event in self.events.iter().filter(|event| self.watcher.wants(event)) {
            sink.present_bytes(11, event.bytes(self.watcher.prev_kv));
        }
    }
}
