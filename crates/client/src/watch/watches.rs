//! The state of a stream's watchers, without the stream itself: takes responses and commands, and
//! returns requests.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{
    self as pb, WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest,
};
use api::mvccpb::Event;

use super::queue::Queue;
use super::{Command, WatchResponse};
use crate::error::{Error, Result};

/// The watch ID in responses that concern no single watcher: the watcher could not be created, or
/// the response is a broadcast.
const NO_ID: i64 = -1;

/// The watch ID in a request that lets the server choose.
const AUTO_ID: i64 = 0;

/// What is known of how the server of a stream treats watch IDs.
///
/// As in clientv3, the server chooses the IDs. Only one request can then be in flight, because kine
/// and etcd's proxy respond in any order. IDs of the client's choice save those round trips, but
/// kine rejects them, and etcd's proxy ignores them. So the client tries one only when watchers
/// queue up at a server that may be etcd.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum WatchIdMode {
    /// No watcher was created yet.
    #[default]
    Unknown,
    /// The server counts from 0 on each stream, as etcd does and kine does not.
    Untried,
    /// The request in flight is the first with an ID.
    Trying,
    /// That request was rejected, and is retried without its ID.
    Retrying,
    ClientChooses,
    ServerChooses,
}

/// The watchers of a stream, and the requests that are to be sent for them.
#[derive(Debug, Default)]
pub(crate) struct Watches {
    /// The watchers, by the keys of their queues.
    watchers: BTreeMap<u64, WatcherState>,
    /// The keys of the watchers, by the IDs that the server has given them.
    keys_by_watch_id: BTreeMap<i64, u64>,
    /// The watchers that are to be created, in order.
    pending_creates: VecDeque<u64>,
    /// The watchers that the server is creating, by the numbers of their requests. They may have
    /// been dropped since.
    in_flight_creates: BTreeMap<i64, u64>,
    /// The number of the last request, and its ID if the client chooses. Numbers begin with 1, so
    /// they are always ahead of the IDs that a server counts from 0.
    last_request_number: i64,
    id_mode: WatchIdMode,
    /// Why the server has rejected some of `in_flight_creates`. A rejection has no ID, so it is not
    /// known which.
    rejections: Vec<Error>,
    requests: VecDeque<WatchRequest>,
    /// The progress requests on this stream without a response. A server ignores those that it
    /// cannot answer at once.
    unanswered_progress_requests: usize,
}

#[derive(Debug)]
struct WatcherState {
    queue: Arc<Queue>,
    /// The request that creates the watcher again. It starts after the last revision that was
    /// delivered.
    request: WatchCreateRequest,
    /// Whether the watcher exists on this stream, or was requested there.
    is_requested: bool,
    id: Option<i64>,
    /// The fragments of the current response that have arrived so far.
    fragments: Vec<Event>,
    earlier_progress: EarlierProgress,
}

/// The responses to progress requests that were sent before a watcher was requested.
///
/// etcd may send them after the response that creates the watcher, but they do not cover it.
/// DIFF(etcd): clientv3 delivers them, and skips the watcher's history if the stream then breaks.
#[derive(Clone, Copy, Debug, Default)]
struct EarlierProgress {
    /// How many may still arrive.
    count: usize,
    /// The revision at which the watcher was created. None of them has a higher one.
    revision_max: i64,
    /// Progress was requested again since, so a response may be for this watcher after all.
    is_requested_again: bool,
}

impl Watches {
    /// Whether there are no watchers.
    pub(crate) fn is_empty(&self) -> bool {
        self.watchers.is_empty()
    }

    pub(crate) fn handle_command(&mut self, command: Command) {
        match command {
            Command::Create(queue, request) => {
                self.pending_creates.push_back(queue.key());
                let watcher = WatcherState {
                    queue,
                    request,
                    is_requested: false,
                    id: None,
                    fragments: Vec::new(),
                    earlier_progress: EarlierProgress::default(),
                };
                self.watchers.insert(watcher.queue.key(), watcher);
            }
            Command::Resume(key) => self.pending_creates.push_back(key),
            Command::Cancel(key) => {
                if let Some(id) = self.remove(key) {
                    self.cancel(id);
                }
            }
            // Without watchers, no progress has to be reported.
            Command::Progress if self.watchers.is_empty() => {}
            Command::Progress => self.request_progress(),
        }
    }

    fn request_progress(&mut self) {
        self.unanswered_progress_requests += 1;
        for watcher in self.watchers.values_mut() {
            watcher.earlier_progress.is_requested_again = true;
        }
        let progress = RequestUnion::ProgressRequest(WatchProgressRequest {});
        self.requests.push_back(WatchRequest { request_union: Some(progress) });
    }

    /// Returns the next request to send.
    pub(crate) fn next_request(&mut self) -> Option<WatchRequest> {
        if let Some(request) = self.requests.pop_front() {
            return Some(request);
        }
        // After a rejection, the other responses come first, since they show which watcher it
        // concerns.
        while self.in_flight_creates.is_empty()
            || (self.id_mode == WatchIdMode::ClientChooses && self.rejections.is_empty())
        {
            let key = self.pending_creates.pop_front()?;
            // The watcher may have been dropped, or may exist again since the stream broke.
            let watcher = self.watchers.get_mut(&key).filter(|watcher| !watcher.is_requested);
            let Some(watcher) = watcher else { continue };
            watcher.is_requested = true;
            let count = self.unanswered_progress_requests;
            watcher.earlier_progress = EarlierProgress { count, ..EarlierProgress::default() };
            self.last_request_number += 1;
            self.in_flight_creates.insert(self.last_request_number, key);
            if self.id_mode == WatchIdMode::Untried && !self.pending_creates.is_empty() {
                self.id_mode = WatchIdMode::Trying;
            }
            let has_id = matches!(self.id_mode, WatchIdMode::Trying | WatchIdMode::ClientChooses);
            let watch_id = if has_id { self.last_request_number } else { AUTO_ID };
            let create = WatchCreateRequest { watch_id, ..watcher.request.clone() };
            return Some(WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) });
        }
        None
    }

    /// Prepares for a new stream, on which all watchers have to be created again.
    pub(crate) fn on_stream_end(&mut self) {
        self.keys_by_watch_id.clear();
        self.in_flight_creates.clear();
        self.id_mode = WatchIdMode::Unknown;
        self.rejections.clear();
        self.requests.clear();
        self.unanswered_progress_requests = 0;
        self.pending_creates.clear();
        for (&key, watcher) in &mut self.watchers {
            watcher.is_requested = false;
            watcher.id = None;
            watcher.fragments.clear();
            // A paused watcher is created again when its queue has capacity.
            if !watcher.queue.is_paused() {
                self.pending_creates.push_back(key);
            }
        }
    }

    /// Ends all watchers with this error.
    pub(crate) fn end_all(&mut self, error: &Error) {
        for watcher in std::mem::take(&mut self.watchers).into_values() {
            watcher.queue.finish(error.clone());
        }
        self.on_stream_end();
    }

    /// Handles a response.
    ///
    /// # Errors
    /// If the stream must be opened again with a new token.
    pub(crate) fn handle_response(
        &mut self,
        response: pb::WatchResponse,
        should_refresh_token: impl Fn(&Error) -> bool,
    ) -> Result<()> {
        if response.created {
            return self.handle_created(response, should_refresh_token);
        }
        let header = response.header.unwrap_or_default();
        if response.watch_id == NO_ID && !response.canceled {
            self.broadcast_progress(header);
            return Ok(());
        }
        let Some(&key) = self.keys_by_watch_id.get(&response.watch_id) else {
            // The watcher was just cancelled, or is unknown.
            if !response.canceled {
                self.cancel(response.watch_id);
            }
            return Ok(());
        };
        if response.canceled {
            let error = cancel_error(&response);
            if should_refresh_token(&error) {
                return Err(error);
            }
            self.end(key, error);
            return Ok(());
        }
        let Some(watcher) = self.watchers.get_mut(&key) else { return Ok(()) };
        // The server sends its responses to watchers and to progress requests in order.
        watcher.earlier_progress.count = 0;
        let has_capacity =
            if response.events.is_empty() && !response.fragment && watcher.fragments.is_empty() {
                watcher.deliver_progress(header)
            } else {
                watcher.deliver_events(header, response.events, response.fragment)
            };
        if !has_capacity {
            watcher.is_requested = false;
            watcher.id = None;
            self.keys_by_watch_id.remove(&response.watch_id);
            self.cancel(response.watch_id);
        }
        Ok(())
    }

    /// Delivers the response to a progress request to the watchers that it is known to cover.
    fn broadcast_progress(&mut self, header: pb::ResponseHeader) {
        self.unanswered_progress_requests = self.unanswered_progress_requests.saturating_sub(1);
        let mut should_repeat = false;
        for watcher in self.watchers.values_mut() {
            let earlier = watcher.earlier_progress;
            watcher.earlier_progress.count = earlier.count.saturating_sub(1);
            if watcher.id.is_none() {
                continue;
            }
            if earlier.count == 0 || header.revision > earlier.revision_max {
                watcher.earlier_progress.count = 0;
                watcher.deliver_progress(header);
            } else if header.revision < watcher.request.start_revision {
                // The watcher has no events up to this revision.
                watcher.deliver_progress(header);
            } else {
                should_repeat |= earlier.is_requested_again;
            }
        }
        if should_repeat {
            self.request_progress();
        }
    }

    /// Handles the response to the request that creates a watcher.
    fn handle_created(
        &mut self,
        response: pb::WatchResponse,
        should_refresh_token: impl Fn(&Error) -> bool,
    ) -> Result<()> {
        if response.canceled || response.watch_id == NO_ID {
            let error = cancel_error(&response);
            if should_refresh_token(&error) {
                return Err(error);
            }
            self.handle_rejection(error);
        } else {
            self.handle_accepted(response.watch_id, response.header.unwrap_or_default());
        }
        // Once all responses are in, the watchers that remain are those that were rejected.
        if self.rejections.len() >= self.in_flight_creates.len() {
            let rejected = std::mem::take(&mut self.in_flight_creates).into_values();
            for (key, error) in rejected.zip(std::mem::take(&mut self.rejections)) {
                self.end(key, error);
            }
        }
        Ok(())
    }

    fn handle_rejection(&mut self, error: Error) {
        if self.id_mode == WatchIdMode::Trying {
            self.id_mode = WatchIdMode::Retrying;
            if let Some((_, key)) = self.in_flight_creates.pop_first()
                && let Some(watcher) = self.watchers.get_mut(&key)
            {
                watcher.is_requested = false;
                self.pending_creates.push_front(key);
            }
            return;
        }
        if self.id_mode == WatchIdMode::Retrying {
            // The ID was not the reason.
            self.id_mode = WatchIdMode::Untried;
        }
        self.rejections.push(error);
    }

    /// Handles the response that the server has created a watcher with this ID.
    fn handle_accepted(&mut self, id: i64, header: pb::ResponseHeader) {
        self.id_mode = match self.id_mode {
            WatchIdMode::Unknown if id == 0 => WatchIdMode::Untried,
            WatchIdMode::Trying if self.in_flight_creates.contains_key(&id) => {
                WatchIdMode::ClientChooses
            }
            WatchIdMode::Unknown | WatchIdMode::Trying | WatchIdMode::Retrying => {
                WatchIdMode::ServerChooses
            }
            WatchIdMode::Untried | WatchIdMode::ClientChooses | WatchIdMode::ServerChooses => {
                self.id_mode
            }
        };
        let key = if self.id_mode == WatchIdMode::ClientChooses {
            self.in_flight_creates.remove(&id)
        } else {
            self.in_flight_creates.pop_first().map(|(_, key)| key)
        };
        let Some(watcher) = key.and_then(|key| self.watchers.get_mut(&key)) else {
            return self.cancel(id);
        };
        self.keys_by_watch_id.insert(id, watcher.queue.key());
        watcher.id = Some(id);
        watcher.earlier_progress.revision_max = header.revision;
        // kine returns no revision here. Resuming after revision 0 would replay the whole history.
        if watcher.request.start_revision == 0 && header.revision > 0 {
            // DIFF(etcd): a watch of new events begins after this revision, even if the stream
            // breaks before there were any.
            watcher.request.start_revision = header.revision.saturating_add(1);
        }
        watcher.queue.set_created(WatchResponse {
            header,
            created: true,
            ..WatchResponse::default()
        });
    }

    /// Ends one watcher with this error.
    fn end(&mut self, key: u64, error: Error) {
        if let Some(watcher) = self.watchers.get(&key) {
            watcher.queue.finish(error);
        }
        self.remove(key);
    }

    /// Removes a watcher. Returns its ID if it exists on the server.
    fn remove(&mut self, key: u64) -> Option<i64> {
        let id = self.watchers.remove(&key)?.id?;
        self.keys_by_watch_id.remove(&id);
        Some(id)
    }

    fn cancel(&mut self, watch_id: i64) {
        let cancel = RequestUnion::CancelRequest(WatchCancelRequest { watch_id });
        self.requests.push_back(WatchRequest { request_union: Some(cancel) });
    }
}

impl WatcherState {
    /// Delivers the progress up to the revision in the header. Returns whether the queue has
    /// capacity for more.
    fn deliver_progress(&mut self, header: pb::ResponseHeader) -> bool {
        let start_revision = &mut self.request.start_revision;
        *start_revision = (*start_revision).max(header.revision.saturating_add(1));
        self.queue.push(WatchResponse { header, ..WatchResponse::default() })
    }

    /// Delivers events, once all fragments of the response have arrived. Returns whether the queue
    /// has capacity for more.
    fn deliver_events(
        &mut self,
        header: pb::ResponseHeader,
        mut events: Vec<Event>,
        is_fragment: bool,
    ) -> bool {
        let start_revision = self.request.start_revision;
        let mod_revision = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        events.retain(|event| mod_revision(event) >= start_revision);
        if self.fragments.is_empty() {
            self.fragments = events;
        } else {
            self.fragments.append(&mut events);
        }
        if is_fragment {
            return true;
        }
        let events = std::mem::take(&mut self.fragments);
        let Some(last) = events.last() else { return true };
        self.request.start_revision = mod_revision(last).saturating_add(1);
        self.queue.push(WatchResponse { header, events, created: false })
    }
}

/// Why the server has ended a watcher, or has not created it.
fn cancel_error(response: &pb::WatchResponse) -> Error {
    if response.compact_revision != 0 {
        return Error::Compacted { revision: response.compact_revision };
    }
    let reason = response.cancel_reason.as_str();
    let text = reason.split_once("desc = ").map_or(reason, |(_, text)| text);
    match api::Error::from_message(text) {
        Some(error) => error.into(),
        None => Error::WatchCanceled(reason.to_owned()),
    }
}

#[cfg(test)]
mod tests;
