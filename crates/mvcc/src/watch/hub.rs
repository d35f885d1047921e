//! The hub with its streams and watchers, and the commands that create and remove them.

use std::collections::{BTreeMap, BTreeSet};

use known_bugs::known_bug;
use slab::Slab;

use super::group::{Keys, WatcherGroup};
use super::interval::End;
use super::pool::MemoryPool;
use super::progress::Progress;
use super::shared_scan::LagTiers;
use super::stream::Stream;
use super::watcher::{StreamKey, SyncState, Watcher, WatcherKey};
use super::{Command, Create, Kind, NO_WATCHER, Options, WatchRejection};
use super::{Response, Stats, StreamId, WantPrev};
use crate::Reader;

/// All watchers of a member.
#[derive(Debug)]
pub struct Hub {
    pub(super) options: Options,
    pub(super) reader: Reader,
    pub(super) users: auth::Reader,
    pub(super) pool: MemoryPool,
    want_prev: WantPrev,
    /// All events up to this revision have been sent, except to watchers that are behind.
    pub(super) revision: i64,
    pub(super) watchers: Slab<Watcher>,
    pub(super) streams: Slab<Stream>,
    pub(super) stream_keys: BTreeMap<StreamId, StreamKey>,
    /// The synced watchers.
    pub(super) synced: WatcherGroup,
    /// The scans, with the watchers that catch up in them.
    pub(super) tiers: LagTiers,
    /// The other watchers that are behind and not stalled, ordered by the first revision that they
    /// lack.
    pub(super) unsynced_queue: BTreeSet<(i64, WatcherKey)>,
    /// The position in `unsynced_queue` up to which the present round has served it, and the
    /// revision at which that round ends.
    pub(super) queue_cursor: (i64, WatcherKey),
    pub(super) round_end_rev: i64,
    /// The tier or part of the queue that was served last.
    pub(super) last_served_group: usize,
    /// The streams that have drained and still have stalled watchers, and the last one whose
    /// watchers have resumed.
    pub(super) resuming_streams: BTreeSet<StreamKey>,
    pub(super) last_resumed_stream: StreamKey,
    /// The number of stalled watchers.
    pub(super) stalled_watchers: usize,
    /// The number of events in unacknowledged responses.
    pub(super) pending_events: usize,
    pub(super) progress: Progress,
    /// Buffers of [`Hub::notify`], kept so that it allocates nothing: the watchers of one event,
    /// and pairs of a watcher and the number of an event.
    pub(super) matched_watchers: Vec<WatcherKey>,
    pub(super) watcher_event_pairs: Vec<(WatcherKey, usize)>,
    #[cfg(test)]
    pub(super) steps: super::tests::Steps,
}

impl Hub {
    /// Creates a hub without watchers, at the reader's current revision.
    #[must_use]
    pub fn new(options: Options, reader: Reader) -> Self {
        let revision = reader.written_revision();
        Self {
            pool: MemoryPool::new(options.reserve_bytes),
            options,
            reader,
            users: auth::Reader::default(),
            want_prev: WantPrev::default(),
            revision,
            watchers: Slab::new(),
            streams: Slab::new(),
            stream_keys: BTreeMap::new(),
            synced: WatcherGroup::default(),
            tiers: LagTiers::default(),
            unsynced_queue: BTreeSet::new(),
            queue_cursor: (0, 0),
            round_end_rev: 0,
            last_served_group: 0,
            resuming_streams: BTreeSet::new(),
            last_resumed_stream: 0,
            stalled_watchers: 0,
            pending_events: 0,
            progress: Progress::default(),
            matched_watchers: Vec::new(),
            watcher_event_pairs: Vec::new(),
            #[cfg(test)]
            steps: super::tests::Steps::default(),
        }
    }

    /// Tells apply whether events should carry the previous key-value pair.
    #[must_use]
    pub fn want_prev(&self) -> WantPrev {
        self.want_prev.clone()
    }

    /// The current counts, for metrics.
    #[must_use]
    pub fn stats(&self) -> Stats {
        Stats {
            streams: self.streams.len(),
            watchers: self.watchers.len(),
            slow_watchers: self.tiers.watchers()
                + self.unsynced_queue.len()
                + self.stalled_watchers,
            pending_events: self.pending_events,
        }
    }

    /// The bytes that streams have borrowed from the memory pool.
    #[must_use]
    pub fn borrowed_bytes(&self) -> usize {
        self.pool.bytes()
    }

    /// The size of the memory pool.
    #[must_use]
    pub fn pool_bytes(&self) -> usize {
        self.options.reserve_bytes
    }

    /// The first keys of some watchers, from the position `from` on, and the position of the next
    /// ones if there are more. The first position is 0. Keys are truncated after `key_bytes_max`
    /// bytes.
    #[must_use]
    pub fn watched_keys(&self, from: usize, key_bytes_max: usize) -> (Vec<Vec<u8>>, Option<usize>) {
        const STEP_WATCHERS: usize = 1000;
        let end = from.saturating_add(STEP_WATCHERS);
        let keys = (from..end).filter_map(|key| self.watchers.get(key)).map(|watcher| {
            let (Keys::Single(key) | Keys::Range(key, _)) = &watcher.keys;
            key[..key.len().min(key_bytes_max)].to_vec()
        });
        let next_position = if end < self.watchers.capacity() { Some(end) } else { None };
        (keys.collect(), next_position)
    }

    /// Handles a command. A stream begins with its first [`Command::Create`] or [`Command::Deny`];
    /// other commands for an unknown stream are ignored.
    pub fn command(&mut self, command: Command, out: &mut Vec<Response>) {
        match command {
            Command::Create(create) => self.create(create, out),
            Command::Deny { stream, error } => {
                let stream = self.find_or_add_stream(stream);
                let rejection = Kind::Refused(WatchRejection::Denied(error));
                self.respond(stream, NO_WATCHER, self.reader.current_revision(), rejection, out);
            }
            Command::Cancel { stream, watch_id } => self.cancel(stream, watch_id, out),
            Command::Progress { stream } => self.request_progress(stream, out),
            Command::Close { stream } => self.close(stream),
            Command::Ack { stream, responses } => self.acknowledge(stream, responses, out),
        }
    }

    fn create(&mut self, create: Create, out: &mut Vec<Response>) {
        let stream = self.find_or_add_stream(create.stream);
        let current_rev = self.reader.current_revision();
        match self.check_create(stream, &create) {
            Ok((watch_id, keys)) => {
                self.respond(stream, watch_id, current_rev, Kind::Created, out);
                let watcher = self.add_watcher(stream, watch_id, keys, current_rev, create);
                // The permission may have changed since the RPC layer checked it.
                self.watchers[watcher].check_permission(&self.users);
            }
            Err(rejection) => {
                self.respond(stream, NO_WATCHER, current_rev, Kind::Refused(rejection), out)
            }
        }
    }

    fn find_or_add_stream(&mut self, id: StreamId) -> StreamKey {
        if let Some(stream) = self.stream_keys.get(&id) {
            return *stream;
        }
        let progress_interval = self.progress.next_interval(&self.options);
        let stream = self.streams.insert(Stream::new(id, progress_interval));
        self.stream_keys.insert(id, stream);
        self.progress.add_stream(stream);
        stream
    }

    /// Checks a request. Returns the ID and the keys of the new watcher, or why it is rejected.
    fn check_create(
        &mut self,
        stream: StreamKey,
        create: &Create,
    ) -> Result<(i64, Keys), WatchRejection> {
        if create.start_revision < 0 {
            return Err(WatchRejection::Compacted);
        }
        let key: &[u8] = if create.key.is_empty() { b"\0" } else { &create.key };
        let keys = match &create.range_end[..] {
            b"" => Keys::Single(key.into()),
            b"\0" => Keys::Range(key.into(), End::Unbounded),
            end if key < end => Keys::Range(key.into(), End::Before(end.into())),
            _ => return Err(WatchRejection::EmptyRange),
        };
        let stream = &mut self.streams[stream];
        match create.watch_id {
            0 => Ok((stream.allocate_watch_id(), keys)),
            duplicate if stream.watchers.contains_key(&duplicate) => {
                Err(WatchRejection::DuplicateId)
            }
            watch_id => Ok((watch_id, keys)),
        }
    }

    fn add_watcher(
        &mut self,
        stream: StreamKey,
        watch_id: i64,
        keys: Keys,
        current_rev: i64,
        create: Create,
    ) -> WatcherKey {
        // Without a start revision, a watcher starts after the store's revision, not after the
        // hub's, which may be older: the client gets the store's revision with the `created`
        // response.
        let mut min_revision = match create.start_revision {
            0 => current_rev + 1,
            start => start,
        };
        if known_bug!("new-watcher-gets-old-events") && create.start_revision == 0 {
            min_revision = self.revision + 1;
        }
        let watcher = self.watchers.insert(Watcher {
            stream,
            watch_id,
            keys,
            user: create.user,
            is_restricted: false,
            start_revision: create.start_revision,
            min_revision,
            no_put: create.no_put,
            no_delete: create.no_delete,
            prev_kv: create.prev_kv,
            fragment: create.fragment,
            has_had_events: false,
            state: SyncState::Queued,
        });
        self.streams[stream].add_watcher(watcher, &self.watchers[watcher]);
        if create.progress_notify {
            self.start_notifications(watcher);
        }
        if create.prev_kv {
            self.want_prev.add();
        }
        if min_revision > self.revision {
            self.join_synced(watcher);
        } else {
            self.join_scan(watcher, true);
        }
        watcher
    }

    fn cancel(&mut self, stream: StreamId, watch_id: i64, out: &mut Vec<Response>) {
        let Some(stream) = self.stream_keys.get(&stream).copied() else {
            return;
        };
        if let Some(&watcher) = self.streams[stream].watchers.get(&watch_id) {
            self.cancel_watcher(watcher, Kind::Canceled, out);
            self.respond_to_progress(out);
        }
    }

    /// Removes a watcher, and tells its client why.
    pub(super) fn cancel_watcher(
        &mut self,
        key: WatcherKey,
        reason: Kind,
        out: &mut Vec<Response>,
    ) {
        let Watcher { stream, watch_id, .. } = self.watchers[key];
        self.streams[stream].watchers.remove(&watch_id);
        self.remove_watcher(key);
        self.retry_progress(stream);
        let current_rev = self.reader.current_revision();
        self.respond(stream, watch_id, current_rev, reason, out);
    }

    fn close(&mut self, stream: StreamId) {
        let Some(key) = self.stream_keys.remove(&stream) else {
            return;
        };
        for watcher in std::mem::take(&mut self.streams[key].watchers).into_values() {
            self.remove_watcher(watcher);
        }
        self.resuming_streams.remove(&key);
        let mut stream = self.streams.remove(key);
        self.pending_events -= stream.acknowledge(u32::MAX, &mut self.pool);
        self.progress.remove_stream(key);
    }

    pub(super) fn remove_watcher(&mut self, key: WatcherKey) {
        self.detach(key);
        self.stop_notifications(key);
        if self.watchers.remove(key).prev_kv {
            self.want_prev.remove();
        }
    }

    fn acknowledge(&mut self, stream: StreamId, responses: u32, out: &mut Vec<Response>) {
        let Some(key) = self.stream_keys.get(&stream).copied() else {
            return;
        };
        let stream = &mut self.streams[key];
        self.pending_events -= stream.acknowledge(responses, &mut self.pool);
        // The watchers resume only when the stream has drained, not after each acknowledgement.
        // Otherwise the watchers of a slow stream would switch between stalled and behind all the
        // time.
        let mut may_resume =
            !stream.stalled_watchers.is_empty() && stream.is_drained(&self.options, &self.pool);
        if known_bug!("slow-watcher-starves") {
            may_resume = false;
        }
        if may_resume && self.resuming_streams.insert(key) {
            self.resume(key);
        }
        self.respond_to_progress(out);
    }
}
