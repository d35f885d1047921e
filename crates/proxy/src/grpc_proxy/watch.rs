//! Serves client watch streams by coalescing their watchers onto shared upstream watches.
//!
//! ```text
//! member -> upstream task -> WatchBroadcast (buffer) -> Watcher (cursor) -> client stream task
//! ```
//!
//! A *broadcast* is one upstream watch, and buffers every event of its key range between two
//! revisions. A watcher is only the next revision that its client needs, and can read from any
//! broadcast that covers it. So no event is missed or repeated when a watcher changes
//! broadcasts, or a broadcast changes members. A watcher that no broadcast covers starts a
//! new one, and returns to the shared one when it has caught up. Events are encoded for a client
//! only as fast as it reads.
//!
//! Only watchers with the same token share a broadcast, so that the member checks each event for
//! its user. Before a watcher is created, a member confirms that this token may read the range.
//!
//! DIFF(etcd): etcd's proxy shares a watch between all users.

mod access_check;
mod broadcast;
mod buffer;
mod ranges;
mod upstream;
mod watcher;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::time::Duration;

use api::error::{WATCH_DUPLICATE_ID, WATCH_EMPTY_RANGE};
use api::etcdserverpb::watch_create_request::FilterType;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse};
use api::{Error, Status};
use bytes::Bytes;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::call::{Call, decode, encode};
use super::connection_state::MemoryReservation;
use super::key_range::KeyRange;
use super::members::{MemberClients, is_transient};
use access_check::{AccessChecks, check_access, check_batch};
use broadcast::{Phase, ReadyQueue, Topic, WatchBroadcast};
use watcher::Watcher;

pub(super) use ranges::WatchRanges;

/// The ID in a response that is not for a single watcher.
const NO_WATCHER: i64 = -1;
/// The maximum number of watchers per stream.
const WATCHERS_MAX: usize = 1 << 20;
/// The part of a watcher's keys that does not count as memory of its stream's request.
/// [`WATCHERS_MAX`] bounds it.
const UNCOUNTED_KEY_BYTES: usize = 256;
/// The copies of a watcher's keys: in its broadcast, and in the request to a member before and
/// after it is encoded.
const KEY_COPIES: usize = 3;
/// How long a progress request initially delays events so that lagging watchers can catch up, in
/// addition to two RTTs.
const DELIVERY_PAUSE_MIN: Duration = Duration::from_secs(1);
/// The maximum number of pending progress requests, whose responses are all sent at once. Further
/// requests are coalesced with them.
const PROGRESS_REQUESTS_MAX: u64 = 4096;

pub(super) async fn serve(
    watch_ranges: &Rc<WatchRanges>,
    members: &Rc<MemberClients>,
    call: &Call,
) -> Result<(), Status> {
    let stream = WatchProxyStream {
        watch_ranges,
        members,
        call,
        ready_queue: Rc::new(ReadyQueue::default()),
        watchers: RefCell::default(),
        compacted: RefCell::default(),
        reservations: RefCell::default(),
        next_id: Cell::new(0),
        revision_max: Cell::new(i64::MAX),
        idle: Notify::new(),
        progress_requests: Cell::new(0),
        progress_source: RefCell::default(),
        progress_requested: Notify::new(),
    };
    tokio::try_join!(stream.handle_requests(), stream.deliver(), stream.report_progress()).map(drop)
}

/// The watch stream of a client.
struct WatchProxyStream<'a> {
    watch_ranges: &'a Rc<WatchRanges>,
    members: &'a Rc<MemberClients>,
    call: &'a Call,
    ready_queue: Rc<ReadyQueue>,
    watchers: RefCell<BTreeMap<i64, Watcher>>,
    /// The watchers that a compaction has ended, with the header of that response. As at a member,
    /// they keep their IDs until the client cancels them.
    compacted: RefCell<HashMap<i64, Option<ResponseHeader>>>,
    /// The memory of the watchers that have long keys.
    reservations: RefCell<HashMap<i64, MemoryReservation<'a>>>,
    next_id: Cell<i64>,
    /// Later events are held back while a progress request is served.
    revision_max: Cell<i64>,
    /// Notified when all watchers have sent what they can, or one is cancelled.
    idle: Notify,
    /// How many progress requests have come while the stream had watchers.
    progress_requests: Cell<u64>,
    /// The broadcast of one of those watchers, until the pending requests are served.
    progress_source: RefCell<Option<Rc<WatchBroadcast>>>,
    progress_requested: Notify,
}

impl WatchProxyStream<'_> {
    /// Lets each watcher with pending updates send one response, round robin.
    async fn deliver(&self) -> Result<(), Status> {
        loop {
            self.ready_queue.wait().await;
            self.call.writable().await;
            tokio::task::consume_budget().await;
            let mut watchers = self.watchers.borrow_mut();
            let mut frames = Vec::with_capacity(knobs::PROXY_WATCH_CHUNK_BYTES.get());
            while frames.len() < knobs::PROXY_WATCH_CHUNK_BYTES.get() {
                let Some(id) = self.ready_queue.pop() else { break };
                let Some(watcher) = watchers.get_mut(&id) else { continue };
                if let Some(final_response) =
                    watcher.step(self.call, &mut frames, self.revision_max.get())?
                {
                    watchers.remove(&id);
                    if final_response.compact_revision != 0 {
                        self.compacted.borrow_mut().insert(id, final_response.header);
                    }
                    self.reservations.borrow_mut().remove(&id);
                    self.call.send_frames(std::mem::take(&mut frames));
                    self.call.send(&encode(&final_response))?;
                }
            }
            self.call.send_frames(frames);
            if self.ready_queue.is_empty() {
                self.idle.notify_waiters();
            }
        }
    }

    /// Creates and cancels watchers in request order. Watchers keep running after the client
    /// half-closes the stream.
    async fn handle_requests(&self) -> Result<(), Status> {
        loop {
            let requests = self.call.requests().await?;
            if requests.is_empty() {
                return Ok(());
            }
            let requests: Vec<_> =
                requests.into_iter().map(decode_request).collect::<Result<_, _>>()?;
            let ranges = requests.iter().filter_map(|request| match request {
                Some(RequestUnion::CreateRequest(create)) => Some(self.range_of(create)),
                _ => None,
            });
            let ranges = ranges.collect();
            let mut checks = check_batch(self.members, self.call, ranges).await;
            for request in requests.into_iter().flatten() {
                self.call.writable().await;
                let response = match request {
                    RequestUnion::CreateRequest(create) => {
                        Some(self.create(&create, &mut checks).await?)
                    }
                    RequestUnion::CancelRequest(cancel) => self.cancel(cancel.watch_id),
                    RequestUnion::ProgressRequest(_) => {
                        self.request_progress();
                        None
                    }
                };
                if let Some(response) = response {
                    self.call.send(&encode(&response))?;
                }
            }
        }
    }

    async fn create(
        &self,
        request: &WatchCreateRequest,
        checks: &mut AccessChecks,
    ) -> Result<WatchResponse, Status> {
        if request.start_revision < 0 {
            return Ok(rejection(Error::Compacted.message()));
        }
        let key_bytes =
            (request.key.len() + request.range_end.len()).saturating_sub(UNCOUNTED_KEY_BYTES);
        let Ok(reservation) = self.call.reserve_memory(KEY_COPIES * key_bytes) else {
            return Ok(rejection(
                "grpc-proxy: the watchers of this connection have too many long keys",
            ));
        };
        let range = self.range_of(request);
        if !checks.contains_key(&range) {
            checks
                .insert(range.clone(), check_access(self.members, &self.call.caller, &range).await);
        }
        let header = match &checks[&range] {
            Ok(header) => *header,
            Err(status) if is_transient(status) => return Err(status.clone()),
            Err(status) => return Ok(rejection(&status.to_string())),
        };
        if range.is_empty() {
            return Ok(rejection(WATCH_EMPTY_RANGE));
        }
        let watch_id = match self.choose_id(request.watch_id) {
            Ok(id) => id,
            Err(reason) => return Ok(rejection(reason)),
        };
        let next_revision = match request.start_revision {
            0 => header.revision.saturating_add(1),
            start_revision => start_revision,
        };
        let subscription = self.watch_ranges.subscribe(
            &Topic { range, token: self.call.caller.token.clone() },
            self.ready_queue.cursor(watch_id, next_revision),
            header,
        );
        if self.call.caller.requires_leader {
            // The check has found a leader, which the broadcast may not have noticed yet.
            subscription.broadcast.is_leaderless.set(false);
        }
        let watcher = Watcher::new(request, subscription, self.progress_requests.get());
        self.watchers.borrow_mut().insert(watch_id, watcher);
        if key_bytes > 0 {
            self.reservations.borrow_mut().insert(watch_id, reservation);
        }
        Ok(WatchResponse { header: Some(header), watch_id, created: true, ..Default::default() })
    }

    fn cancel(&self, watch_id: i64) -> Option<WatchResponse> {
        if let Some(header) = self.compacted.borrow_mut().remove(&watch_id) {
            return Some(WatchResponse { header, watch_id, canceled: true, ..Default::default() });
        }
        self.idle.notify_waiters();
        self.reservations.borrow_mut().remove(&watch_id);
        self.watchers.borrow_mut().remove(&watch_id).map(|watcher| watcher.canceled())
    }

    /// Like a member, the proxy ignores a progress request if the stream has no watchers.
    fn request_progress(&self) {
        if let Some(watcher) = self.watchers.borrow().values().next() {
            self.progress_source.replace(Some(Rc::clone(watcher.broadcast())));
            self.progress_requests.set(self.progress_requests.get() + 1);
            self.progress_requested.notify_one();
        }
    }

    fn range_of(&self, request: &WatchCreateRequest) -> KeyRange {
        let key: &[u8] = if request.key.is_empty() { b"\0" } else { &request.key };
        KeyRange::new(key, &request.range_end).in_namespace(&self.members.namespace)
    }

    fn choose_id(&self, requested_id: i64) -> Result<i64, &'static str> {
        let watchers = self.watchers.borrow();
        let compacted = self.compacted.borrow();
        if watchers.len() + compacted.len() >= WATCHERS_MAX {
            return Err("grpc-proxy: too many watchers on a stream");
        }
        let is_taken = |id: i64| watchers.contains_key(&id) || compacted.contains_key(&id);
        match requested_id {
            0 => loop {
                let id = self.next_id.replace(self.next_id.get() + 1);
                if !is_taken(id) {
                    break Ok(id);
                }
            },
            _ if is_taken(requested_id) => Err(WATCH_DUPLICATE_ID),
            _ => Ok(requested_id),
        }
    }

    /// Responds to progress requests. Those that wait together share a revision, and block no other
    /// request.
    ///
    /// DIFF(etcd): etcd's proxy ignores progress requests, IDs that clients choose, and `fragment`.
    async fn report_progress(&self) -> Result<(), Status> {
        let mut served = 0;
        loop {
            self.progress_requested.notified().await;
            self.call.writable().await;
            let Some(source) = self.progress_source.take() else { continue };
            let earlier = std::mem::replace(&mut served, self.progress_requests.get());
            let count = PROGRESS_REQUESTS_MAX.min(served - earlier);
            if let header @ Some(_) = self.sync_watchers(&source, earlier).await {
                let response =
                    encode(&WatchResponse { header, watch_id: NO_WATCHER, ..Default::default() });
                (0..count).try_for_each(|_| self.call.send(&response))?;
            }
        }
    }

    /// Brings all watchers to one revision, and returns the header that names it. No watcher may be
    /// ahead of that revision, since clients resume from there and would get events twice. So later
    /// events are held back, but only for a while, because a member may be hung. If a watcher has
    /// gone ahead after that, the next attempt holds them back for longer.
    async fn sync_watchers(&self, source: &WatchBroadcast, served: u64) -> Option<ResponseHeader> {
        let mut pause_timeout = DELIVERY_PAUSE_MIN;
        loop {
            let requested_at = Instant::now();
            let header = self.progress_header(source, served).await?;
            self.revision_max.set(header.revision);
            let catch_up_result = timeout(
                pause_timeout + 2 * requested_at.elapsed(),
                self.wait_for_revision(header.revision),
            )
            .await;
            self.revision_max.set(i64::MAX);
            self.watchers.borrow().values().for_each(|watcher| watcher.cursor().wake());
            if catch_up_result.is_err() {
                pause_timeout *= 2;
                self.wait_for_revision(header.revision).await;
            }
            if self.last_sent_revision().is_none_or(|revision| revision == header.revision) {
                return Some(header);
            }
        }
    }

    /// Waits until all watchers have sent their events up to this revision. If no member accepts
    /// streams that require a leader, one must also have sent progress, which a stalled one does
    /// not.
    async fn wait_for_revision(&self, revision: i64) {
        let is_behind = |watcher: &&Watcher| {
            let broadcast = watcher.broadcast();
            watcher.cursor().next_revision.get() <= revision
                || (broadcast.is_leaderless.get() && broadcast.phase.get() == Phase::CatchingUp)
        };
        let request_progress =
            |watcher: &Watcher| watcher.broadcast().request_progress_to(revision);
        self.watchers.borrow().values().for_each(request_progress);
        // A watcher that is created meanwhile may be behind, too.
        loop {
            match self.watchers.borrow().values().find(is_behind) {
                Some(watcher) => request_progress(watcher),
                None => return,
            }
            self.idle.notified().await;
        }
    }

    /// The highest revision up to which a watcher has sent its events.
    fn last_sent_revision(&self) -> Option<i64> {
        self.watchers
            .borrow()
            .values()
            .map(|watcher| watcher.cursor().next_revision.get() - 1)
            .max()
    }

    /// The header for a progress response. It answers the requests after the first `served`. Like a
    /// member, the proxy sends none if a watcher from before them starts at a future revision.
    ///
    /// DIFF(etcd): nor does it if a later watcher starts beyond the next revision. The response
    /// would follow its creation, and make its client resume before its start.
    async fn progress_header(
        &self,
        source: &WatchBroadcast,
        served: u64,
    ) -> Option<ResponseHeader> {
        // If the token has expired, fall back to the last revision that the broadcast has seen.
        let current = check_access(
            self.members,
            &self.call.caller,
            &KeyRange::new(&source.topic.range.key, &[]),
        )
        .await;
        let header = current.unwrap_or_else(|_| source.header.get());
        let starts_later = |watcher: &Watcher| {
            let follows_request = watcher.earlier_progress_requests > served;
            watcher.start_revision - i64::from(follows_request) > header.revision
        };
        if self.watchers.borrow().values().any(starts_later) {
            return None;
        }
        let revision = header.revision.max(self.last_sent_revision().unwrap_or(0));
        Some(ResponseHeader { revision, ..header })
    }
}

fn decode_request(request: Bytes) -> Result<Option<RequestUnion>, Status> {
    let mut request = decode::<WatchRequest>(request)?.request_union;
    if let Some(RequestUnion::CreateRequest(create)) = &mut request {
        create.filters = known_filters(&create.filters);
    }
    Ok(request)
}

/// Deduplicates the filters. A request can have millions of them, which take four times their
/// encoded size.
fn known_filters(filters: &[i32]) -> Vec<i32> {
    let supported = [FilterType::Noput, FilterType::Nodelete].map(i32::from);
    supported.into_iter().filter(|filter| filters.contains(filter)).collect()
}

fn rejection(reason: &str) -> WatchResponse {
    WatchResponse {
        header: Some(ResponseHeader::default()),
        watch_id: NO_WATCHER,
        created: true,
        canceled: true,
        cancel_reason: reason.to_owned(),
        ..WatchResponse::default()
    }
}
