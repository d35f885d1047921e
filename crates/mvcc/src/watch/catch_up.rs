//! How watchers that are behind catch up from the store, some of them at a time.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;
use std::time::Duration;

use api::key_value::KeyValueRef;
use api::wire::Encode;
use backend::Bucket;
use bytes::Bytes;
use known_bugs::known_bug;

use super::group::Group;
use super::{Hub, Kind, Response};
use crate::hash::parse;
use crate::view::{View, decode};
use crate::{Error, Event, EventKind, Rev};

/// The number of watchers served in one pass.
const WATCHERS_MAX: usize = 512;
/// The number of revisions in one response.
const REVISIONS_MAX: usize = 1000;
/// The number of rows read in one pass. A revision that was begun is always finished.
const ROWS_MAX: usize = 16 * 1024;
/// The number of bytes of events collected in one pass if all of its watchers allow fragments.
const FRAGMENTED_BYTES_MAX: usize = 16 << 20;
/// The most bytes that the encoding of an event adds to its rows.
const EVENT_BYTES: usize = 20;

/// One pass over the rows of some revisions.
struct Pass<'a> {
    hub: &'a Hub,
    view: View<'a>,
    compact: i64,
    /// The watchers that this pass serves. `group` holds their positions in `chosen`, by key.
    chosen: &'a [usize],
    group: Group,
    found: Vec<usize>,
    /// The events for all of them. `own` has, for each watcher, the positions of its events.
    events: Vec<Event>,
    own: Vec<Vec<usize>>,
    /// The revision being read.
    main: i64,
    rows: usize,
    revisions: usize,
    /// The encoded size of `events`, and its limit. Only a single revision may exceed that.
    bytes: usize,
    bytes_max: usize,
    /// The number of events before `main`.
    earlier_events: usize,
    /// Whether a watcher gets an event of `main`.
    hit: bool,
}

impl Hub {
    /// Lets some of the watchers that are behind catch up. Call it as long as [`Hub::has_work`]
    /// says so, and handle new commands and events between the calls.
    ///
    /// # Errors
    /// If the store is damaged. The watcher that was furthest behind has then got [`Kind::Damaged`], and the others go on.
    pub fn sync(&mut self, now: Duration, out: &mut Vec<Response>) -> Result<(), Error> {
        self.tick(now, out);
        if self.needs_users() {
            return Ok(());
        }
        let reader = self.reader.clone();
        let _guard = reader.shared.enter();
        let compact = reader.compact_revision();
        self.cancel_all_compacted(compact, out);
        let chosen = self.choose();
        let Some(&first) = chosen.first() else {
            self.answer_progress(out);
            return Ok(());
        };
        let mut pass = Pass::new(self, reader.view(), compact, &chosen);
        let end = match pass.walk(self.watchers[first].min_revision) {
            Ok(end) => end,
            Err(damage) => {
                reader.note(&damage);
                self.end_watcher(first, Kind::Damaged, out);
                return Err(damage);
            }
        };
        if reader.is_retired() {
            // The events may lack their previous values. The watchers catch up from the next store.
            return Ok(());
        }
        let (events, own) = (pass.events, pass.own);
        self.deliver(&chosen, &events, own, end, out);
        self.answer_progress(out);
        Ok(())
    }

    /// Cancels all watchers that wait for a compacted revision. There is no limit for one pass,
    /// because these watchers can never catch up.
    fn cancel_all_compacted(&mut self, compact: i64, out: &mut Vec<Response>) {
        while let Some(&(min_revision, watcher)) = self.behind.first()
            && min_revision < compact
        {
            if self.is_full(self.watchers[watcher].stream, 0) {
                self.stall(watcher);
            } else {
                self.cancel_compacted(watcher, compact, out);
            }
        }
    }

    /// Chooses the next watchers of the sweep. A sweep goes from the lowest awaited revision to the
    /// highest and then starts again, so every watcher gets its turn, however many join.
    fn choose(&mut self) -> Vec<usize> {
        let after = self.sweep.take().map_or(Bound::Unbounded, Bound::Excluded);
        let mut chosen = self.choose_after(after);
        if chosen.is_empty() {
            chosen = self.choose_after(Bound::Unbounded);
        }
        chosen
    }

    fn choose_after(&mut self, after: Bound<(i64, usize)>) -> Vec<usize> {
        let mut chosen = Vec::new();
        let mut stalled = Vec::new();
        // The number of responses that this pass may send to each stream.
        let mut reserved: BTreeMap<usize, usize> = BTreeMap::new();
        for &(_, watcher) in self.behind.range((after, Bound::Unbounded)) {
            if chosen.len() == WATCHERS_MAX {
                break;
            }
            let stream = self.watchers[watcher].stream;
            let reserved = reserved.entry(stream).or_default();
            if self.is_full(stream, 0) {
                stalled.push(watcher);
            } else if !self.is_full(stream, *reserved) {
                *reserved += 1;
                chosen.push(watcher);
            }
        }
        for watcher in stalled {
            self.stall(watcher);
        }
        chosen
    }

    /// Sends the events that a pass has found. The pass has read all revisions below `end`.
    fn deliver(
        &mut self,
        chosen: &[usize],
        events: &[Event],
        own: Vec<Vec<usize>>,
        end: i64,
        out: &mut Vec<Response>,
    ) {
        let mut slices: BTreeMap<Vec<usize>, Arc<Vec<Event>>> = BTreeMap::new();
        for (&watcher, own) in chosen.iter().zip(own) {
            let min_revision = self.watchers[watcher].min_revision;
            if min_revision >= end {
                continue;
            }
            // The responses to earlier watchers of this pass may have filled the stream.
            if !own.is_empty() && self.is_full(self.watchers[watcher].stream, 0) {
                continue;
            }
            self.behind.remove(&(min_revision, watcher));
            self.sweep = Some((min_revision, watcher));
            self.watchers[watcher].min_revision = end;
            if !own.is_empty() {
                let slice = slices.entry(own).or_insert_with_key(|own| {
                    Arc::new(own.iter().map(|number| events[*number].clone()).collect())
                });
                // DIFF(etcd): etcd names its current revision even if more events follow. Clients that
                // resume after the header's revision would lose those.
                self.respond_events(watcher, end - 1, Arc::clone(slice), out);
            }
            if end > self.revision {
                self.join_synced(watcher);
            } else {
                self.fall_behind(watcher);
            }
        }
    }
}

impl<'a> Pass<'a> {
    fn new(hub: &'a Hub, view: View<'a>, compact: i64, chosen: &'a [usize]) -> Self {
        let mut group = Group::default();
        for (place, watcher) in chosen.iter().enumerate() {
            group.add(&hub.watchers[*watcher].keys, place);
        }
        // DIFF(etcd): etcd puts up to 1,000 revisions of any size into a response, which clients with
        // gRPC's default limit cannot receive.
        let wanted_bytes = match chosen.iter().all(|watcher| hub.watchers[*watcher].fragment) {
            true => FRAGMENTED_BYTES_MAX,
            false => hub.options.response_bytes_max,
        };
        Self {
            hub,
            view,
            compact,
            chosen,
            group,
            found: Vec::new(),
            events: Vec::new(),
            own: vec![Vec::new(); chosen.len()],
            main: 0,
            rows: 0,
            revisions: 0,
            bytes: 0,
            bytes_max: hub.reserve.affordable(wanted_bytes, &hub.options),
            earlier_events: 0,
            hit: false,
        }
    }

    /// Reads the rows from revision `first` on. Returns the first revision that was not read, which
    /// is the one after the hub's revision unless a limit was reached.
    fn walk(&mut self, first: i64) -> Result<i64, Error> {
        let mut end = self.hub.revision + 1;
        let (from, to) = (Rev::first_of(first).to_key(), Rev::first_of(end).to_key());
        let mut looked = Ok(());
        self.view.backend.scan(Bucket::Key, &from, &to, 0, |key, value| {
            match self.look(key, value) {
                Ok(None) => return ControlFlow::Continue(()),
                Ok(Some(enough)) => end = enough,
                Err(error) => looked = Err(error),
            }
            ControlFlow::Break(())
        })?;
        looked.map(|()| end)
    }

    /// Handles a row. If a limit was reached, the row's revision is left out and returned.
    fn look(&mut self, key: &[u8], value: &[u8]) -> Result<Option<i64>, Error> {
        let (rev, tombstone) = parse(key)?;
        if rev.main != self.main {
            self.revisions += usize::from(self.hit);
            // Stop early if one more revision of the average size would have to be read twice.
            let expected = self.bytes + self.bytes / self.revisions.max(1);
            let full = self.rows >= ROWS_MAX
                || expected > self.bytes_max
                || self.revisions >= REVISIONS_MAX;
            if full {
                return Ok(Some(rev.main));
            }
            self.main = rev.main;
            self.hit = false;
            self.earlier_events = self.events.len();
        }
        self.rows += 1;
        if tombstone && rev.main == self.compact && known_bug!("19179") {
            return Ok(None);
        }
        let kv = decode(value)?;
        let kind = if tombstone { EventKind::Delete } else { EventKind::Put };
        let mut found = std::mem::take(&mut self.found);
        self.group.find(kv.key, &mut found);
        let mut wanted = false;
        let mut wants_prev = false;
        for place in found.drain(..) {
            let watcher = &self.hub.watchers[self.chosen[place]];
            if rev.main >= watcher.min_revision && !watcher.drops(kind) {
                self.own[place].push(self.events.len());
                wanted = true;
                wants_prev |= watcher.prev_kv;
            }
        }
        self.found = found;
        if wanted {
            self.hit = true;
            let event = self.event(rev, kind, &kv, value, wants_prev)?;
            let prev_bytes = event.prev_kv.as_ref().map_or(0, Bytes::len);
            self.bytes += EVENT_BYTES + event.kv.len() + prev_bytes;
            self.events.push(event);
            if self.bytes > self.bytes_max && self.earlier_events > 0 {
                self.drop_last_revision();
                return Ok(Some(rev.main));
            }
        }
        Ok(None)
    }

    fn drop_last_revision(&mut self) {
        self.events.truncate(self.earlier_events);
        for own in &mut self.own {
            own.truncate(own.partition_point(|number| *number < self.earlier_events));
        }
    }

    fn event(
        &self,
        rev: Rev,
        kind: EventKind,
        kv: &KeyValueRef<'_>,
        value: &[u8],
        wants_prev: bool,
    ) -> Result<Event, Error> {
        let created = kind == EventKind::Put && kv.create_revision == kv.mod_revision;
        let prev_kv = if wants_prev && !created && rev.main > self.compact {
            self.view.row_at(kv.key, rev.main - 1)?
        } else {
            None
        };
        let kv = match kind {
            EventKind::Put => Bytes::copy_from_slice(value),
            EventKind::Delete => KeyValueRef::deleted(kv.key, rev.main).encode_to_vec().into(),
        };
        Ok(Event { kind, kv, prev_kv })
    }
}
