//! Random watchers with random histories: whether streams are slow, batches get lost or revisions
//! are compacted, each watcher gets each of its events once and in order, or is told that it
//! cannot. Each progress request is answered, and never too early.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use api::key_value::KeyValueRef;
use api::wire::Encode;
use mvcc::watch::{Command, Create, Hub, Kind, Options, Response};
use mvcc::{Event, EventBatch, EventKind, Rev};
use platform::MemDisk;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::TestRunner;

use crate::harness::{Member, show_event};
use crate::model::{Model, Record, contains};
use crate::store::{key, range_end};

const STREAMS: u64 = 3;

#[derive(Clone, Debug)]
enum Step {
    Put(Vec<Vec<u8>>),
    Delete(Vec<u8>, Vec<u8>),
    /// The hub receives up to this many of the waiting batches.
    Notify(usize),
    /// All waiting batches are lost.
    Lose,
    Create(Watch),
    Cancel(u64, usize),
    Close(u64),
    Progress(u64),
    Ack(u64, u32),
    Sync,
    Tick,
    Compact(i64),
    CompactionSteps(usize),
    Commit,
    /// The hub gets a new reader, as after a snapshot.
    Restored,
}

#[derive(Clone, Debug)]
struct Watch {
    stream: u64,
    key: Vec<u8>,
    range_end: Vec<u8>,
    /// How many revisions below the current one it starts; `None` for start revision 0.
    revisions_back: Option<i64>,
    flags: [bool; 4],
}

fn step() -> impl Strategy<Value = Step> {
    let stream = || 1..=STREAMS;
    let watch = (stream(), key(), range_end(), proptest::option::of(-3i64..25), any::<[bool; 4]>())
        .prop_map(|(stream, key, range_end, revisions_back, flags)| Watch {
            stream,
            key,
            range_end,
            revisions_back,
            // Make filters rare.
            flags: [flags[0], flags[1] && flags[2], flags[3] && flags[2], flags[1]],
        });
    prop_oneof![
        12 => vec(key(), 1..3).prop_map(Step::Put),
        4 => (key(), range_end()).prop_map(|(key, end)| Step::Delete(key, end)),
        12 => (1usize..4).prop_map(Step::Notify),
        1 => Just(Step::Lose),
        6 => watch.prop_map(Step::Create),
        1 => (stream(), 0usize..4).prop_map(|(stream, nth)| Step::Cancel(stream, nth)),
        1 => stream().prop_map(Step::Close),
        3 => stream().prop_map(Step::Progress),
        8 => (stream(), 1u32..6).prop_map(|(stream, responses)| Step::Ack(stream, responses)),
        4 => Just(Step::Sync),
        2 => Just(Step::Tick),
        1 => (0i64..12).prop_map(Step::Compact),
        3 => (1usize..4).prop_map(Step::CompactionSteps),
        1 => Just(Step::Commit),
        1 => Just(Step::Restored),
    ]
}

/// A watcher, and what it has received.
struct WatcherState {
    watch: Watch,
    start: i64,
    /// The last revision received.
    revision: i64,
    events: Vec<String>,
    compacted: bool,
}

struct Fixture {
    member: Member,
    model: Model,
    hub: Hub,
    pending_batches: VecDeque<EventBatch>,
    watchers: BTreeMap<(u64, i64), WatcherState>,
    options: Options,
    /// The number of events and bytes of each unacknowledged response, by stream.
    outstanding: BTreeMap<u64, VecDeque<(usize, usize)>>,
    /// The number of watchers that were created, by stream.
    created: BTreeMap<u64, usize>,
    /// The streams that must still get a response to a progress request, with the revision at their
    /// last request.
    progress_requests: BTreeMap<u64, i64>,
    out: Vec<Response>,
    now: Duration,
    events_received: usize,
}

impl Fixture {
    fn new(options: Options) -> Self {
        let member = Member::open(MemDisk::new());
        let hub = Hub::new(options.clone(), member.store.reader());
        Self {
            member,
            model: Model::new(),
            hub,
            pending_batches: VecDeque::new(),
            watchers: BTreeMap::new(),
            options,
            outstanding: BTreeMap::new(),
            created: BTreeMap::new(),
            progress_requests: BTreeMap::new(),
            out: Vec::new(),
            now: Duration::ZERO,
            events_received: 0,
        }
    }

    fn run(&mut self, step: &Step) {
        match step {
            Step::Put(keys) => self.put(keys),
            Step::Delete(key, end) => self.delete(key, end),
            Step::Notify(batches) => {
                for _ in 0..*batches {
                    if let Some(batch) = self.pending_batches.pop_front() {
                        self.hub.notify(&batch, &mut self.out);
                    }
                }
            }
            Step::Lose => {
                self.pending_batches.clear();
                self.hub.handle_gap(self.model.current_rev);
            }
            Step::Restored => self.hub.handle_restore(self.member.store.reader()),
            Step::Create(watch) => self.create(watch),
            Step::Cancel(stream, nth) => self.cancel(*stream, *nth),
            Step::Close(stream) => {
                self.hub.command(Command::Close { stream: *stream }, &mut self.out);
                self.watchers.retain(|(owner_stream, _), _| owner_stream != stream);
                self.outstanding.remove(stream);
                self.created.remove(stream);
            }
            Step::Progress(stream) => {
                self.progress_requests.insert(*stream, self.model.current_rev);
                self.hub.command(Command::Progress { stream: *stream }, &mut self.out);
            }
            Step::Ack(stream, responses) => self.ack(*stream, *responses),
            Step::Sync => self.hub.sync(self.now, &mut self.out).expect("well"),
            Step::Tick => {
                self.now += Duration::from_millis(70);
                self.hub.tick(self.now, &mut self.out);
            }
            Step::Compact(revisions_back) => {
                let revision = self.model.current_rev - revisions_back;
                if self.member.store.compact(&mut self.member.backend, revision).is_ok() {
                    self.model.compact_rev = revision;
                }
            }
            Step::CompactionSteps(steps) => {
                for _ in 0..*steps {
                    self.member.store.compaction_step(&mut self.member.backend, 3).expect("well");
                }
            }
            Step::Commit => self.member.commit(),
        }
        self.check_responses();
    }

    fn put(&mut self, keys: &[Vec<u8>]) {
        let main = self.model.current_rev + 1;
        let want_prev = self.hub.want_prev().get();
        let mut txn = self.member.store.begin(&mut self.member.backend, want_prev);
        let mut sub = 0;
        for (number, key) in keys.iter().enumerate() {
            // Requests that put a key twice are rejected before they get here.
            if keys[..number].contains(key) {
                continue;
            }
            let value = main.to_string().into_bytes();
            txn.put(key, &value, 0, false).expect("well");
            self.model.put(Rev { main, sub }, key, &value, 0);
            sub += 1;
        }
        self.model.current_rev = main;
        self.pending_batches.extend(txn.finish());
    }

    fn delete(&mut self, key: &[u8], range_end: &[u8]) {
        let main = self.model.current_rev + 1;
        let want_prev = self.hub.want_prev().get();
        let mut txn = self.member.store.begin(&mut self.member.backend, want_prev);
        txn.delete_range(key, range_end, false).expect("well");
        if !self.model.delete(Rev { main, sub: 0 }, key, range_end).is_empty() {
            self.model.current_rev = main;
        }
        self.pending_batches.extend(txn.finish());
    }

    fn create(&mut self, watch: &Watch) {
        let start = watch
            .revisions_back
            .map_or(0, |revisions_back| (self.model.current_rev - revisions_back).max(0));
        let [prev_kv, no_put, no_delete, progress_notify] = watch.flags;
        let create = Create {
            stream: watch.stream,
            watch_id: 0,
            key: watch.key.clone().into(),
            range_end: watch.range_end.clone().into(),
            start_revision: start,
            progress_notify,
            no_put,
            no_delete,
            prev_kv,
            fragment: false,
            user: None,
        };
        let before = self.out.len();
        self.hub.command(Command::Create(create), &mut self.out);
        let [created] = &self.out[before..] else {
            panic!("one answer to a create");
        };
        assert_eq!(created.revision, self.model.current_rev);
        match created.kind {
            Kind::Created => {
                let start = if start == 0 { self.model.current_rev + 1 } else { start };
                let received = WatcherState {
                    watch: watch.clone(),
                    start,
                    revision: start - 1,
                    events: Vec::new(),
                    compacted: false,
                };
                let before = self.watchers.insert((watch.stream, created.watch_id), received);
                assert!(before.is_none());
            }
            Kind::Refused(_) => {
                assert!(!watch.range_end.is_empty() && watch.key >= watch.range_end);
            }
            _ => panic!("{created:?}"),
        }
    }

    fn cancel(&mut self, stream: u64, nth: usize) {
        let ids = self.watchers.keys().filter(|(owner_stream, _)| *owner_stream == stream);
        let Some((_, watch_id)) = ids.copied().nth(nth) else {
            return;
        };
        let before = self.out.len();
        self.hub.command(Command::Cancel { stream, watch_id }, &mut self.out);
        assert!(matches!(self.out[before].kind, Kind::Canceled));
        self.watchers.remove(&(stream, watch_id));
    }

    fn ack(&mut self, stream: u64, responses: u32) {
        if let Some(outstanding) = self.outstanding.get_mut(&stream) {
            outstanding.drain(..outstanding.len().min(responses as usize));
            self.hub.command(Command::Ack { stream, responses }, &mut self.out);
        }
    }

    /// Checks and consumes the responses of the hub.
    fn check_responses(&mut self) {
        self.consume_responses();
        // A request may be dropped if its stream has no watcher, or one that starts later.
        self.progress_requests.retain(|stream, revision| {
            let all = self
                .watchers
                .iter()
                .filter(|((owner_stream, _), entry)| owner_stream == stream && !entry.compacted);
            let starts =
                all.map(
                    |(_, entry)| if entry.watch.revisions_back.is_some() { entry.start } else { 0 },
                );
            starts.max().is_some_and(|start| start <= *revision)
        });
        let pending = self.outstanding.values().flatten().map(|(events, _)| events).sum::<usize>();
        assert_eq!(self.hub.stats().pending_events, pending);
    }

    fn consume_responses(&mut self) {
        for response in std::mem::take(&mut self.out) {
            let outstanding = self.outstanding.entry(response.stream).or_default();
            let before = outstanding.len();
            let bytes_before: usize = outstanding.iter().map(|(_, bytes)| bytes).sum();
            outstanding.push_back(match &response.kind {
                Kind::Events { events, prev_kv, .. } => {
                    let prev = |event: &Event| event.prev_kv.as_ref().map_or(0, |kv| kv.len());
                    let bytes = |event| prev(event) * usize::from(*prev_kv) + event.kv.len();
                    (events.len(), events.iter().map(bytes).sum())
                }
                _ => (0, 0),
            });
            match &response.kind {
                Kind::Created => {
                    *self.created.entry(response.stream).or_default() += 1;
                    assert!(response.revision >= 1);
                    continue;
                }
                Kind::Denied(_) | Kind::Corrupted => panic!("there are no users, and no damage"),
                Kind::Refused(_) | Kind::Canceled => {
                    assert!(response.revision >= 1);
                    continue;
                }
                Kind::Compacted { .. } => assert_eq!(response.revision, 0),
                Kind::Progress | Kind::Events { .. } if self.options.reserve_bytes > 0 => {
                    // The last response may exceed the reserve.
                    assert!(self.hub.borrowed_bytes() < self.options.reserve_bytes + 3000);
                }
                Kind::Progress | Kind::Events { .. } => {
                    let created = self.created.get(&response.stream).copied().unwrap_or(0);
                    let share = self.options.outstanding_per_watcher * created;
                    let max = self.options.outstanding_max.max(share);
                    assert!(before < max, "a slow stream gets no more");
                    let bytes_max = self.options.outstanding_bytes_max;
                    assert!(bytes_before < bytes_max, "a slow stream gets no more bytes");
                    assert!(response.revision <= self.model.current_rev);
                }
            }
            self.check_response(&response);
        }
    }

    fn check_response(&mut self, response: &Response) {
        let id = (response.stream, response.watch_id);
        match &response.kind {
            Kind::Events { events, prev_kv, .. } => {
                let received = self.watchers.get_mut(&id).expect("it was created");
                assert!(!events.is_empty() && !received.compacted);
                assert_eq!(*prev_kv, received.watch.flags[0]);
                let mut last = received.revision;
                for event in &events[..] {
                    let revision = KeyValueRef::decode(&event.kv).expect("a row").mod_revision;
                    assert!(revision > received.revision, "no revision comes in two responses");
                    assert!(revision >= last && revision <= response.revision);
                    last = revision;
                    check_prev(&self.model, event, *prev_kv, revision);
                    received.events.push(show_event(event, false));
                }
                received.revision = last;
                check_complete(&self.model, received, response.revision);
                self.events_received += events.len();
            }
            Kind::Progress if response.watch_id == -1 => {
                let requested = self.progress_requests.remove(&response.stream);
                assert!(requested.is_none_or(|revision| revision <= response.revision));
                let all = self
                    .watchers
                    .iter()
                    .filter(|((owner_stream, _), _)| *owner_stream == response.stream);
                for (_, received) in all.filter(|(_, received)| !received.compacted) {
                    assert!(received.start <= response.revision + 1);
                    check_complete(&self.model, received, response.revision);
                }
            }
            Kind::Progress => {
                let received = &self.watchers[&id];
                assert!(received.watch.flags[3] && !received.compacted);
                check_complete(&self.model, received, response.revision);
            }
            Kind::Compacted { compact_revision } => {
                assert_eq!(*compact_revision, self.model.compact_rev);
                let received = self.watchers.get_mut(&id).expect("it was created");
                assert!(!received.compacted);
                received.compacted = true;
                let all = expected_events(&self.model, received, i64::MAX);
                assert!(all.starts_with(&received.events), "what it heard has no gap");
            }
            _ => unreachable!("others were looked at before"),
        }
    }

    /// Delivers everything that is still waiting.
    fn drain_all(&mut self) {
        self.run(&Step::Notify(self.pending_batches.len()));
        for _ in 0..10_000 {
            for stream in 1..=STREAMS {
                self.run(&Step::Ack(stream, 100));
            }
            if !self.hub.has_work() {
                break;
            }
            self.run(&Step::Sync);
        }
        assert_eq!(self.hub.stats().slow_watchers, 0);
        for stream in 1..=STREAMS {
            self.run(&Step::Ack(stream, u32::MAX));
        }
        assert!(
            self.progress_requests.is_empty(),
            "progress requests without an answer: {:?}",
            self.progress_requests
        );
        assert!(self.outstanding.values().flatten().count() > 0 || self.hub.borrowed_bytes() == 0);
        for received in self.watchers.values().filter(|received| !received.compacted) {
            check_complete(&self.model, received, self.model.current_rev);
        }
    }
}

/// The events up to `until` that a watcher should receive.
fn expected_events(model: &Model, received: &WatcherState, until: i64) -> Vec<String> {
    let [_, no_put, no_delete, _] = received.watch.flags;
    let watch = &received.watch;
    let matching = model.records.iter().filter(|record| {
        let dropped = if record.tombstone { no_delete } else { no_put };
        let revisions = received.start..=until;
        revisions.contains(&record.rev.main)
            && !dropped
            && contains(&watch.key, &watch.range_end, &record.key)
    });
    matching.map(|record| show_event(&event(record), false)).collect()
}

fn event(record: &Record) -> Event {
    let (kind, kv) = match record.tombstone {
        true => (EventKind::Delete, KeyValueRef::deleted(&record.key, record.rev.main)),
        false => (EventKind::Put, record.kv()),
    };
    Event { kind, kv: kv.encode_to_vec().into(), prev_kv: None }
}

fn check_complete(model: &Model, received: &WatcherState, until: i64) {
    let expected = expected_events(model, received, until);
    let below = received.events.len().min(expected.len());
    assert_eq!(received.events[..below], expected, "{:?} until {until}", received.watch);
    // The hub may already have sent later events.
    let all = expected_events(model, received, i64::MAX);
    assert!(all.starts_with(&received.events));
}

fn check_prev(model: &Model, event: &Event, expected: bool, revision: i64) {
    let live_keys = model.live_keys(revision - 1);
    let before = live_keys.get(event.key()).map(|record| record.kv().encode_to_vec());
    match &event.prev_kv {
        Some(prev) => assert_eq!(Some(prev.to_vec()), before),
        None => assert!(!expected || before.is_none() || revision - 1 < model.compact_rev),
    }
}

/// Runs random steps with a hub that has these limits on unacknowledged responses.
fn check_each_watcher_receives_its_events(
    outstanding_max: usize,
    outstanding_per_watcher: usize,
    outstanding_bytes_max: usize,
    reserve_bytes: usize,
) {
    let events_received = Cell::new(0);
    let mut runner = TestRunner::new(ProptestConfig::with_cases(200));
    let checked = runner.run(&vec(step(), 1..200), |steps| {
        let mut fixture = Fixture::new(Options {
            progress_notify_interval: Duration::from_millis(100),
            seed: 3,
            outstanding_max,
            outstanding_per_watcher,
            outstanding_bytes_max,
            crowded_bytes: 2000,
            reserve_bytes,
            response_bytes_max: 200,
        });
        for step in &steps {
            fixture.run(step);
        }
        fixture.drain_all();
        events_received.set(events_received.get() + fixture.events_received);
        Ok(())
    });
    if let Err(error) = checked {
        panic!("{error}");
    }
    let events_received = events_received.get();
    assert!(events_received > 4_000, "too little happened: {events_received} events");
}

#[test]
fn with_few_responses_in_flight() {
    check_each_watcher_receives_its_events(6, 0, 1 << 20, 0);
}

#[test]
fn with_few_responses_for_each_watcher_in_flight() {
    check_each_watcher_receives_its_events(1, 2, 1 << 20, 0);
}

#[test]
fn with_few_bytes_in_flight() {
    check_each_watcher_receives_its_events(1000, 0, 60, 0);
}

#[test]
fn with_a_small_memory_pool() {
    check_each_watcher_receives_its_events(2, 0, 60, 4000);
}
