//! How the work of the hub grows with the number of watchers, and whether very many of them get
//! their events.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use api::key_value::KeyValueRef;
use backend::Backend;
use platform::MemDisk;
use proptest::collection::vec;
use proptest::prelude::*;

use super::{Command, Create, Hub, Kind, Options, Response};
use crate::Store;

/// The work that the hub has done.
#[derive(Debug, Default)]
pub(super) struct Steps {
    /// The records that it has read.
    pub(super) records: usize,
    /// How often it has tried to respond to the progress requests of a stream.
    pub(super) streams: usize,
    /// How often it has moved or inspected a watcher.
    watchers: Cell<usize>,
}

impl Steps {
    pub(super) fn count_watcher(&self) {
        self.watchers.set(self.watchers.get() + 1);
    }
}

struct Fixture {
    backend: Backend,
    store: Store,
    hub: Hub,
    now: Duration,
    out: Vec<Response>,
    /// The revisions of the events that each watcher has received, by its ID.
    received: BTreeMap<i64, Vec<i64>>,
    /// The watchers that a compaction has canceled.
    compacted_watchers: Vec<i64>,
}

impl Fixture {
    fn new(options: Options) -> Self {
        let sizes =
            backend::Options { map_bytes: 1 << 20, alloc_bytes: 1 << 16, ..Default::default() };
        let (mut backend, _) = Backend::open(MemDisk::new(), Path::new("db"), sizes).expect("well");
        let (store, _) = Store::restore(&mut backend).expect("well");
        let hub = Hub::new(options, store.reader());
        let (received, compacted) = Default::default();
        Self {
            backend,
            store,
            hub,
            now: Duration::ZERO,
            out: Vec::new(),
            received,
            compacted_watchers: compacted,
        }
    }

    fn with_other_records(records: usize) -> Self {
        let mut fixture = Self::new(Options::default());
        fixture.put_others(records);
        fixture
    }

    /// Writes one revision, and returns it.
    fn put(&mut self, keys: impl IntoIterator<Item = String>, bytes: usize) -> i64 {
        let mut txn = self.store.begin(&mut self.backend, false);
        for key in keys {
            txn.put(key.as_bytes(), &vec![0; bytes], 0, false).expect("well");
        }
        let batch = txn.finish().expect("well");
        self.hub.notify(&batch, &mut self.out);
        batch.revision
    }

    fn put_others(&mut self, revisions: usize) {
        for _ in 0..revisions {
            self.put(["other".to_owned()], 1);
        }
    }

    fn command(&mut self, command: Command) {
        self.hub.command(command, &mut self.out);
    }

    /// Watches a prefix. The IDs begin at 1.
    fn watch(&mut self, stream: u64, id: usize, prefix: &str, start_revision: i64) {
        self.command(Command::Create(Create {
            stream,
            watch_id: id as i64,
            key: prefix.to_owned().into(),
            range_end: format!("{prefix}~").into(),
            start_revision,
            ..Create::default()
        }));
    }

    fn sync(&mut self) {
        self.hub.sync(self.now, &mut self.out).expect("well");
    }

    /// Lets the clients read, and acknowledges each response.
    fn read(&mut self) {
        for Response { stream, watch_id, kind, .. } in std::mem::take(&mut self.out) {
            match kind {
                Kind::Events { events, .. } => {
                    let records =
                        events.iter().map(|event| KeyValueRef::decode(&event.kv).expect("well"));
                    self.received
                        .entry(watch_id)
                        .or_default()
                        .extend(records.map(|kv| kv.mod_revision));
                }
                Kind::Compacted { .. } => self.compacted_watchers.push(watch_id),
                _ => {}
            }
            self.command(Command::Ack { stream, responses: 1 });
        }
    }

    /// Runs the hub as the server does until no watcher is behind. The clients read only when it
    /// can do no more.
    fn run_until_synced(&mut self) {
        for _ in 0..100_000 {
            self.sync();
            if self.hub.has_work() {
                continue;
            }
            if !self.out.is_empty() {
                self.read();
            } else if self.hub.stats().slow_watchers == 0 {
                return;
            } else {
                let wait = self.hub.idle_time(self.now);
                assert!(wait <= Duration::from_millis(100), "{wait:?}");
                self.now += wait;
            }
        }
        panic!("the watchers do not catch up");
    }

    /// How many calls of `sync` it takes until a watcher has an event. `between` runs before each.
    fn syncs_until_received(
        &mut self,
        id: i64,
        mut between: impl FnMut(&mut Self, usize),
    ) -> usize {
        let is_received = |syncs: &usize| {
            between(self, *syncs);
            self.sync();
            self.read();
            self.received.contains_key(&id)
        };
        (1..200).find(is_received).expect("the watcher starves")
    }
}

fn key(number: usize) -> String {
    format!("k{number:06}")
}

/// Asserts that ten times the size takes at most twelve times the steps.
#[track_caller]
fn assert_linear(size: usize, steps: impl Fn(usize) -> usize) {
    let small = steps(size);
    let large = steps(10 * size);
    assert!(small > 0 && large <= 12 * small, "{small} steps, and then {large}");
}

#[test]
fn watchers_that_resume_one_after_the_other_share_the_records() {
    for spread in [0, 7] {
        assert_linear(200, |watchers| {
            let mut fixture = Fixture::with_other_records(10 * watchers);
            let revision = fixture.put((1..=watchers).map(key), 1);
            for id in 1..=watchers {
                let start = 2 + (id * 61 % watchers * spread) as i64;
                fixture.watch(id as u64 % 10, id, &key(id), start);
                if id % 10 == 0 {
                    fixture.now += Duration::from_micros(200);
                    fixture.sync();
                    fixture.read();
                }
            }
            fixture.run_until_synced();
            assert!((1..=watchers).all(|id| fixture.received[&(id as i64)] == [revision]));
            fixture.hub.steps.records + fixture.hub.steps.watchers.get()
        });
    }
}

#[test]
fn watchers_that_fall_behind_together_read_each_record_once() {
    const WATCHERS: usize = 3000;
    let mut fixture = Fixture::new(Options::default());
    (1..=WATCHERS).for_each(|id| fixture.watch(1, id, &key(id), 0));
    fixture.read();
    for id in (1..=WATCHERS).cycle().take(3 * WATCHERS) {
        let mut txn = fixture.store.begin(&mut fixture.backend, false);
        txn.put(key(id).as_bytes(), b"", 0, false).expect("well");
        drop(txn.finish());
    }
    fixture.hub.skip_to_store();
    fixture.run_until_synced();
    assert_eq!(fixture.received.values().flatten().count(), 3 * WATCHERS);
    assert_eq!(fixture.hub.steps.records, 3 * WATCHERS);
}

#[test]
fn a_large_event_for_the_watchers_of_one_stream_moves_each_a_few_times() {
    for is_live in [true, false] {
        assert_linear(1000, |watchers| {
            let mut fixture = Fixture::new(Options::default());
            if !is_live {
                fixture.put([key(0)], 10_000);
            }
            (1..=watchers).for_each(|id| fixture.watch(1, id, &key(0), 2));
            if is_live {
                fixture.put([key(0)], 10_000);
            }
            fixture.run_until_synced();
            assert!((1..=watchers).all(|id| fixture.received[&(id as i64)] == [2]));
            fixture.hub.steps.watchers.get()
        });
    }
}

#[test]
fn a_watcher_that_is_a_little_behind_does_not_wait_for_those_far_behind() {
    let mut fixture = Fixture::with_other_records(20_000);
    // One scan has a watcher with many events, one has a quiet watcher, and the queue has many
    // watchers of one key.
    (3..600).for_each(|id| fixture.watch(id as u64, id, "other", 2));
    fixture.watch(1, 2, "quiet", 18_000);
    fixture.sync();
    fixture.sync();
    let revision = fixture.put([key(1)], 1);
    fixture.watch(1, 1, &key(1), revision - 10);
    assert!(fixture.syncs_until_received(1, |_, _| {}) <= 4);
}

#[test]
fn neither_new_watchers_nor_writes_starve_a_watcher() {
    let mut fixture = Fixture::with_other_records(10_000);
    fixture.put([key(1)], 1);
    fixture.watch(1, 2, "quiet", 2);
    fixture.sync();
    fixture.watch(1, 1, &key(1), 2);
    let syncs = fixture.syncs_until_received(1, |fixture, syncs| {
        fixture.now += Duration::from_millis(20);
        fixture.watch(1, 2 + syncs, "quiet", 2);
        fixture.put_others(4200);
    });
    assert!(syncs <= 20, "{syncs}");
}

#[test]
fn a_progress_request_does_not_inspect_the_watchers() {
    for watchers in [100, 1000] {
        let mut fixture = Fixture::with_other_records(1);
        (1..=watchers).for_each(|id| fixture.watch(1, id, &key(id), 0));
        fixture.read();
        fixture.command(Command::Progress { stream: 1 });
        assert!(matches!(fixture.out[..], [Response { revision: 2, kind: Kind::Progress, .. }]));
        assert_eq!(fixture.hub.steps.watchers.get(), 0);
    }
}

#[test]
fn progress_requests_that_wait_for_watchers_cost_events_nothing_and_share_a_response() {
    const STREAMS: u64 = 1000;
    let mut fixture = Fixture::with_other_records(1);
    (0..STREAMS).for_each(|stream| fixture.watch(stream, 1, "quiet", 2));
    fixture.read();
    for stream in (0..STREAMS).cycle().take(10 * STREAMS as usize) {
        fixture.command(Command::Progress { stream });
    }
    fixture.hub.steps.streams = 0;
    fixture.put_others(100);
    assert_eq!(fixture.hub.steps.streams, 0);
    assert!(fixture.out.is_empty());
    while fixture.hub.has_work() {
        fixture.sync();
    }
    let is_response = |message: &Response| {
        matches!(message, Response { revision: 102, kind: Kind::Progress, .. })
    };
    assert!(fixture.out.iter().all(is_response));
    fixture.out.sort_by_key(|response| response.stream);
    assert!(fixture.out.iter().map(|response| response.stream).eq(0..STREAMS));
}

#[derive(Clone, Debug)]
enum Step {
    /// Puts this many keys from the first on, with values of this size.
    Put(usize, usize, usize),
    PutOthers(usize),
    /// Creates this many watchers, all of one key or each of its own, at this percentage of the
    /// history.
    Watch(usize, bool, i64),
    Cancel(usize),
    Sync(usize),
    Read,
    /// Compacts this percentage of the history.
    Compact(i64),
}

fn step() -> impl Strategy<Value = Step> {
    let count_strategy = || prop_oneof![3 => 1usize..4, 1 => 500usize..700];
    prop_oneof![
        8 => (0usize..3, count_strategy(), 0usize..300).prop_map(|(a, b, c)| Step::Put(a, b, c)),
        3 => (0usize..3000).prop_map(Step::PutOthers),
        6 => (count_strategy(), any::<bool>(), 0i64..100).prop_map(|(a, b, c)| Step::Watch(a, b, c)),
        2 => (0usize..1000).prop_map(Step::Cancel),
        8 => (1usize..6).prop_map(Step::Sync),
        3 => Just(Step::Read),
        1 => (0i64..60).prop_map(Step::Compact),
    ]
}

/// The stream of a watcher.
fn stream_of(id: usize) -> u64 {
    u64::from(id.is_multiple_of(5))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn very_many_watchers_of_a_long_history_get_each_event_once(steps in vec(step(), 30..60)) {
        let mut fixture = Fixture::new(Options { outstanding_bytes_max: 30_000, ..Options::default() });
        let mut changes: BTreeMap<usize, Vec<i64>> = BTreeMap::new();
        // The key and the start revision of each watcher.
        let mut watchers = Vec::new();
        let mut canceled = Vec::new();
        for step in steps {
            let part = |percent| 1 + fixture.store.revision() * percent / 100;
            match step {
                Step::Put(first, keys, bytes) => {
                    let revision = fixture.put((first..first + keys).map(key), bytes);
                    (first..first + keys).for_each(|key| changes.entry(key).or_default().push(revision));
                }
                Step::PutOthers(revisions) => fixture.put_others(revisions),
                Step::Watch(count, is_one_key, percent) => {
                    let start = part(percent);
                    for number in 0..count {
                        let watched = if is_one_key { 1 } else { number };
                        let start = start + number as i64 % 3;
                        watchers.push((watched, start));
                        fixture.watch(stream_of(watchers.len()), watchers.len(), &key(watched), start);
                    }
                }
                Step::Cancel(nth) => {
                    for id in (1 + nth % 50..=watchers.len()).step_by(50) {
                        canceled.push(id as i64);
                        fixture.command(Command::Cancel { stream: stream_of(id), watch_id: id as i64 });
                    }
                }
                Step::Sync(times) => (0..times).for_each(|_| fixture.sync()),
                Step::Read => fixture.read(),
                Step::Compact(percent) => {
                    let revision = part(percent);
                    if fixture.store.compact(&mut fixture.backend, revision).is_ok() {
                        fixture.store.compaction_step(&mut fixture.backend, 1000).expect("well");
                    }
                }
            }
        }
        fixture.run_until_synced();
        for (id, (watched, start)) in (1..).zip(watchers) {
            let all = changes.get(&watched).into_iter().flatten().copied();
            let expected: Vec<i64> = all.filter(|revision| *revision >= start).collect();
            let received = fixture.received.remove(&id).unwrap_or_default();
            let is_compacted = fixture.compacted_watchers.contains(&id);
            prop_assert!(!is_compacted || start < fixture.store.compact_revision());
            if is_compacted || canceled.contains(&id) {
                prop_assert!(expected.starts_with(&received));
            } else {
                prop_assert_eq!(received, expected);
            }
        }
    }
}
