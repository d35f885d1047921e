//! An incremental deletion is indistinguishable from an immediate one, and each of its steps is
//! short.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::OpRef;
use apply::{Answer, Applier, Command, Input, Options, Outcome, Output, SideEffect};
use backend::{Batch, Bucket, Committer};
use bytes::Bytes;
use fastrand::Rng;
use mvcc::watch::{self, Hub, Kind};
use mvcc::{Event, EventBatch, RangeArgs, SortOrder, SortTarget};
use pb::request_op::Request;
use platform::MemDisk;
use prost::Message;
use testkit::kv;

use crate::member::{LOCAL, empty, encode, next_entry};

const KEYS: usize = 24;
const LEASES: i64 = 3;

type Reply = (Result<Outcome, api::Error>, Option<Box<SideEffect>>);

/// An applier with its watchers. It holds a frozen batch back until the test commits it.
struct Driver {
    applier: Applier,
    committer: Committer<MemDisk>,
    hub: Hub,
    now: Duration,
    frozen: Option<Batch>,
    replies: BTreeMap<u64, Reply>,
    answers: Vec<Answer>,
    events: Vec<Arc<EventBatch>>,
    responses: Vec<watch::Response>,
}

impl Driver {
    /// With 0 keys in a step, the member deletes at once.
    fn new(step_keys: usize) -> Self {
        let deletion_step_keys = NonZeroUsize::new(step_keys);
        let options = Options { deletion_step_keys, snapshot_count: 20, ..Options::default() };
        let (applier, committer, hub) = empty(options);
        let now = Duration::ZERO;
        let (replies, answers, events, responses) = Default::default();
        Self { applier, committer, hub, now, frozen: None, replies, answers, events, responses }
    }

    fn handle(&mut self, input: Input) {
        let mut out = Output::default();
        self.applier.handle(input, self.now, &mut out);
        self.take(out);
    }

    fn apply(&mut self, number: u32, message: &[u8]) {
        let id = LOCAL | (self.applier.applied_index() + 1);
        let op = OpRef::new(number, message).expect("a request");
        self.handle(next_entry(&self.applier, encode(id, op)));
    }

    fn tick(&mut self) {
        let mut out = Output::default();
        self.now += Duration::from_millis(40);
        self.applier.tick(self.now, &mut out);
        self.take(out);
    }

    fn take(&mut self, out: Output) {
        assert!(out.skipped.is_empty());
        if let Some(snapshot) = out.snapshot {
            assert!(snapshot.metadata.index <= self.stored_index(), "the file has the snapshot");
        }
        self.frozen = self.frozen.take().or(out.commit);
        for reply in out.replies {
            assert!(self.replies.insert(reply.id, (reply.result, reply.side_effect)).is_none());
        }
        self.answers.extend(out.answers.into_iter().map(|(_, response)| response));
        // As in the server, a hub without streams gets no events.
        for batch in out.events.iter().filter(|_| self.hub.stats().streams > 0).collect::<Vec<_>>()
        {
            self.hub.notify(batch, &mut self.responses);
        }
        self.events.extend(out.events);
        while self.hub.has_work() {
            self.hub.sync(self.now, &mut self.responses).expect("a sound store");
        }
    }

    /// Writes the frozen batch. Returns whether there was one.
    fn commit(&mut self) -> bool {
        let Some(batch) = self.frozen.take() else { return false };
        let done = self.committer.commit(batch).expect("a disk in memory");
        self.handle(Input::Committed(done));
        true
    }

    fn file(&self) -> backend::Reader {
        backend::Reader::of_file(bolt::ReadTx::clone(&self.applier.backend().reader().snapshot()))
    }

    /// The store that a restart after a crash would find.
    fn restored(&self) -> mvcc::Reader {
        mvcc::Store::read_only(self.file()).expect("a sound store")
    }

    fn stored_index(&self) -> u64 {
        let record = self.file().get(Bucket::Meta, backend::CONSISTENT_INDEX_KEY).expect("a file");
        record.map_or(0, |record| u64::from_be_bytes(record[..].try_into().expect("a number")))
    }

    /// Begins to watch all keys from the oldest revision that no compaction has touched, and
    /// returns that.
    fn watch(&mut self) -> i64 {
        let start_revision = self.applier.reader().compact_revision().max(1) + 1;
        let create = watch::Create {
            stream: 1,
            range_end: "\0".into(),
            start_revision,
            ..Default::default()
        };
        self.hub.skip_to_store();
        self.hub.command(watch::Command::Create(create), &mut self.responses);
        self.take(Output::default());
        start_revision
    }

    fn range(&self, args: &RangeArgs<'_>) -> String {
        let mut records = Vec::new();
        let result = self.applier.reader().range(args, |record| records.push(record.to_owned()));
        let chunk =
            self.applier.reader().range_chunk(args, |record| records.push(record.to_owned()));
        format!("{result:?} {chunk:?} {records:?}")
    }

    /// What others can read in the lessor.
    fn leases(&self, from: &[u8]) -> String {
        let leases = self.applier.leases();
        let table = leases.table();
        let of = |id| (table.get(id), table.keys(id).collect::<Vec<_>>(), table.next_key(id, from));
        let later: Vec<_> = table.attachments(Some((2, from))).collect();
        format!("{:?} {later:?}", (1..=LEASES).map(of).collect::<Vec<_>>())
    }
}

/// The hash of the keys, the revision, and the records of the leases.
fn state(store: &mvcc::Reader) -> String {
    let mut leases = Vec::new();
    let scanned = store.backend().scan(Bucket::Lease, b"", b"", 0, |_, record| {
        leases.push(record.to_vec());
        ControlFlow::Continue(())
    });
    format!("{:?} {scanned:?} {leases:?}", store.hash_kv(0))
}

fn key(number: usize) -> Bytes {
    format!("k{number:06}").into()
}

/// A key and the end of a range: none, an open one, or any key.
fn random_range(rng: &mut Rng) -> (Bytes, Bytes) {
    let first = rng.usize(..KEYS);
    let end = match rng.u8(..8) {
        0..=2 => Bytes::new(),
        3 => Bytes::from_static(b"\0"),
        _ => key((first + rng.usize(..12)).saturating_sub(1)),
    };
    (key(first), end)
}

fn random_put(rng: &mut Rng) -> pb::PutRequest {
    pb::PutRequest {
        key: key(rng.usize(..KEYS)),
        value: rng.u32(..).to_string().into(),
        lease: rng.i64(-1..=LEASES).max(0),
        prev_kv: rng.bool(),
        ignore_lease: rng.u8(..10) == 0,
        ..Default::default()
    }
}

fn random_delete(rng: &mut Rng) -> pb::DeleteRangeRequest {
    let (key, range_end) = random_range(rng);
    pb::DeleteRangeRequest { key, range_end, prev_kv: rng.bool() }
}

fn random_txn(rng: &mut Rng) -> pb::TxnRequest {
    let (key, range_end) = random_range(rng);
    let result = rng.i32(0..4);
    let target = rng.i32(0..5);
    let compare = vec![pb::Compare { key, range_end, result, target, target_union: None }];
    let mut branch = || {
        let ops = (0..rng.usize(1..3)).map(|_| match rng.u8(..12) {
            0..=3 => Request::RequestPut(random_put(rng)),
            4..=6 => Request::RequestDeleteRange(random_delete(rng)),
            7 => Request::RequestTxn(random_txn(rng)),
            _ => {
                let (key, range_end) = random_range(rng);
                let limit = rng.i64(0..3);
                Request::RequestRange(pb::RangeRequest { limit, ..kv::range(key, range_end) })
            }
        });
        ops.map(|op| pb::RequestOp { request: Some(op) }).collect()
    };
    pb::TxnRequest { compare, success: branch(), failure: branch() }
}

/// The number of a request's field in an entry, and its message.
fn random_request(rng: &mut Rng, revision: i64) -> (u32, Vec<u8>) {
    let id = rng.i64(1..=LEASES);
    let number = |op: OpRef<'_>| op.number();
    match rng.u8(..100) {
        0..=7 => (number(OpRef::DeleteRange(&[])), random_delete(rng).encode_to_vec()),
        8..=21 => (number(OpRef::Txn(&[])), random_txn(rng).encode_to_vec()),
        22..=25 => (number(OpRef::LeaseRevoke(&[])), pb::LeaseRevokeRequest { id }.encode_to_vec()),
        26..=37 => {
            (number(OpRef::LeaseGrant(&[])), pb::LeaseGrantRequest { id, ttl: 9 }.encode_to_vec())
        }
        38 => {
            let request =
                pb::CompactionRequest { revision: revision - rng.i64(0..9), physical: false };
            (number(OpRef::Compaction(&[])), request.encode_to_vec())
        }
        _ => (number(OpRef::Put(&[])), random_put(rng).encode_to_vec()),
    }
}

fn compare_reads(rng: &mut Rng, incremental: &Driver, immediate: &Driver) {
    let local = incremental.applier.reader();
    let remote = immediate.applier.reader();
    let current = remote.current_revision();
    assert_eq!((local.current_revision(), local.keys()), (current, remote.keys()));
    let deletion = incremental.applier.withheld_events().map_or(current, |(revision, _)| revision);
    let revisions = [0, deletion - 1, deletion, rng.i64(deletion..=current), rng.i64(1..=current)];
    for revision in revisions {
        let (key, range_end) = random_range(rng);
        let targets = [SortTarget::Key, SortTarget::Key, SortTarget::Mod, SortTarget::Value];
        let args = RangeArgs {
            key: &key,
            range_end: &range_end,
            revision,
            limit: rng.i64(0..4),
            sort_order: if rng.bool() { SortOrder::None } else { SortOrder::Descend },
            sort_target: targets[rng.usize(..targets.len())],
            keys_only: rng.bool(),
            count_only: rng.u8(..4) == 0,
            ..RangeArgs::default()
        };
        assert_eq!(incremental.range(&args), immediate.range(&args), "{args:?}");
        assert_eq!(incremental.leases(&key), immediate.leases(&key));
    }
    let revision = revisions[rng.usize(..revisions.len())];
    // A member that has finished a compaction returns that compaction's hash, and only one of the
    // two members is ticked.
    if local.compaction_hashes().iter().all(|hash| hash.revision != revision) {
        assert_eq!(local.hash_kv(revision).ok(), remote.hash_kv(revision).ok(), "at {revision}");
    }
}

/// Runs one history. Returns how many entries were applied in the middle of a deletion, and have
/// left it in progress.
fn run(seed: u64) -> usize {
    let rng = &mut Rng::with_seed(seed);
    let mut incremental = Driver::new(rng.usize(1..4));
    let mut immediate = Driver::new(0);
    let mut states = vec![state(&immediate.applier.reader())];
    let mut watched_from = None;
    let mut overtaking_entries = 0;
    for _ in 0..120 {
        let (number, message) = random_request(rng, immediate.applier.reader().current_revision());
        let under_way =
            |member: &Driver| member.applier.withheld_events().map(|withheld| withheld.0);
        let before = under_way(&incremental);
        incremental.apply(number, &message);
        immediate.apply(number, &message);
        overtaking_entries += usize::from(before.is_some() && before == under_way(&incremental));
        states.push(state(&immediate.applier.reader()));
        loop {
            if before.is_some() || incremental.applier.is_deleting() {
                compare_reads(rng, &incremental, &immediate);
            }
            match rng.u8(..16) {
                0..=2 => incremental.tick(),
                3 | 4 if incremental.commit() => {
                    assert_eq!(
                        state(&incremental.restored()),
                        states[incremental.stored_index() as usize]
                    );
                }
                5 => incremental.handle(Input::Command { token: 0, command: Command::View }),
                6 if watched_from.is_none() && incremental.applier.is_deleting() => {
                    watched_from = Some(incremental.watch());
                }
                _ => break,
            }
        }
    }
    incremental.handle(Input::Stop);
    assert_eq!(incremental.replies, immediate.replies);
    assert_eq!(incremental.events, immediate.events);
    assert_eq!(incremental.applier.stats().deletes, immediate.applier.stats().deletes);
    assert_eq!(incremental.leases(b""), immediate.leases(b""));
    if let Some(from) = watched_from {
        let received = incremental.responses.iter().flat_map(|response| match &response.kind {
            Kind::Events { events, .. } => &events[..],
            _ => &[],
        });
        let batches = immediate.events.iter().filter(|batch| batch.revision >= from);
        let changes = batches.flat_map(|batch| batch.events.iter());
        let change = |event: &Event| (event.kind, event.kv.clone());
        assert_eq!(
            received.map(change).collect::<Vec<_>>(),
            changes.map(change).collect::<Vec<_>>()
        );
    }
    while incremental.commit() {}
    incremental.frozen = incremental.applier.close();
    incremental.commit();
    assert_eq!(Some(&state(&incremental.restored())), states.last());
    overtaking_entries
}

#[test]
#[expect(clippy::print_stdout, reason = "a failure shows the output, which names its seed")]
fn an_incremental_deletion_is_indistinguishable_from_an_immediate_one() {
    let overtaking_entries: usize = (0..50)
        .map(|seed| {
            println!("seed {seed}");
            run(seed)
        })
        .sum();
    assert!(overtaking_entries > 250, "only {overtaking_entries} entries have passed a deletion");
}

/// A member with this many keys, which all have lease 1.
fn filled(keys: usize, step_keys: usize) -> Driver {
    let mut member = Driver::new(step_keys);
    let grant = pb::LeaseGrantRequest { id: 1, ttl: 9 }.encode_to_vec();
    member.apply(OpRef::LeaseGrant(&[]).number(), &grant);
    (0..keys).for_each(|number| put(&mut member, key(number), 1));
    member
}

fn put(member: &mut Driver, key: Bytes, lease: i64) {
    let put = pb::PutRequest { key, lease, ..Default::default() };
    member.apply(OpRef::Put(&[]).number(), &put.encode_to_vec());
}

/// The three requests that delete all keys of [`filled`] in steps.
fn large_requests() -> [(u32, Vec<u8>); 3] {
    let delete = pb::DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: true };
    let txn = kv::txn([Request::RequestDeleteRange(delete.clone())]);
    [
        (OpRef::DeleteRange(&[]).number(), delete.encode_to_vec()),
        (OpRef::Txn(&[]).number(), txn.encode_to_vec()),
        (OpRef::LeaseRevoke(&[]).number(), pb::LeaseRevokeRequest { id: 1 }.encode_to_vec()),
    ]
}

#[test]
fn a_step_writes_no_more_records_for_ten_times_the_keys_and_puts_are_served_in_between() {
    const STEP_KEYS: usize = 300;
    for (number, message) in large_requests() {
        for keys in [1000, 10_000] {
            let mut member = filled(keys, STEP_KEYS);
            // The first batch is never written, so all records stay in the open one.
            let records = |member: &Driver| member.applier.backend().pending();
            let mut before = records(&member);
            member.apply(number, &message);
            let id = LOCAL | member.applier.applied_index();
            assert_eq!(member.applier.reader().keys(), 0);
            assert!(records(&member) - before <= 1, "the entry removes only the row of a lease");
            let mut iterations = 0;
            let mut steps = 0..10_000;
            while !member.replies.contains_key(&id) {
                steps.next().expect("the reply to the deletion");
                assert_eq!(member.applier.next_tick(), Some(Duration::ZERO));
                put(&mut member, "other".into(), 0);
                assert!(member.replies.contains_key(&(LOCAL | member.applier.applied_index())));
                member.tick();
                let written = records(&member) - std::mem::replace(&mut before, records(&member));
                assert!(written <= STEP_KEYS + STEP_KEYS / 10, "{written} rows of {keys}");
                iterations += 1;
            }
            assert!(iterations <= keys.div_ceil(STEP_KEYS), "{iterations} turns for {keys} keys");
        }
    }
}

#[test]
fn tombstones_count_as_unwritten_when_the_file_can_take_them_and_their_client_is_charged() {
    let [(number, message), ..] = large_requests();
    let mut incremental = filled(10, 4);
    let mut immediate = filled(10, 0);
    let unwritten = |member: &Driver| member.applier.backend().unwritten_bytes();
    let before = unwritten(&incremental);
    incremental.apply(number, &message);
    immediate.apply(number, &message);
    let mut out = Output::default();
    let mut steps = 0..10_000;
    while incremental.applier.is_deleting() {
        steps.next().expect("the end of the deletion");
        assert_eq!(unwritten(&incremental), before);
        incremental.applier.tick(Duration::ZERO, &mut out);
    }
    assert_eq!(unwritten(&incremental), unwritten(&immediate));
    assert!(out.replies[0].took > Duration::ZERO);
}

#[test]
fn a_late_tombstone_does_not_backdate_the_changes_of_its_neighbours() {
    let mut member = filled(10, 2);
    for (key, range_end) in [(key(1), key(10)), (key(0), Bytes::new())] {
        let delete = pb::DeleteRangeRequest { key, range_end, prev_kv: false };
        member.apply(OpRef::DeleteRange(&[]).number(), &delete.encode_to_vec());
    }
    let (revision, _) = member.applier.withheld_events().expect("a deletion");
    member.handle(Input::Stop);
    let args = RangeArgs { key: b"k", range_end: b"l", revision, ..RangeArgs::default() };
    assert_eq!(member.applier.reader().range(&args, |_| ()).expect("a range").count, 1);
}

#[test]
fn a_view_waits_for_the_deletion_and_has_all_of_it() {
    let mut member = filled(10, 4);
    while member.commit() {}
    let [(number, message), ..] = large_requests();
    member.apply(number, &message);
    member.handle(Input::Command { token: 0, command: Command::View });
    let mut steps = 0..10_000;
    while member.applier.is_deleting() {
        steps.next().expect("the end of the deletion");
        assert!(!member.commit() && member.answers.is_empty());
        member.tick();
    }
    member.commit();
    let [Answer::View(view)] = &member.answers[..] else { panic!("{:?}", member.answers) };
    let file = backend::Reader::of_file(bolt::ReadTx::clone(&view.tx));
    let store = mvcc::Store::read_only(file).expect("a sound store");
    assert_eq!((store.current_revision(), store.keys()), (12, 0));
}

#[test]
fn a_series_of_deletions_does_not_keep_the_batch_open() {
    let mut member = filled(10, 2);
    while member.commit() {}
    member.handle(Input::Command { token: 0, command: Command::View });
    member.commit();
    for (from, to) in [(0, 5), (5, 10)] {
        let delete = pb::DeleteRangeRequest { key: key(from), range_end: key(to), prev_kv: false };
        member.apply(OpRef::DeleteRange(&[]).number(), &delete.encode_to_vec());
        member.handle(Input::Command { token: 0, command: Command::View });
    }
    assert!(member.applier.is_deleting() && member.commit());
    assert_eq!(member.stored_index(), member.applier.applied_index() - 1);
}

#[test]
fn a_snapshot_or_the_end_of_the_process_completes_the_deletion() {
    let [(number, message), ..] = large_requests();
    let deleting = || {
        let mut member = filled(10, 2);
        while member.commit() {}
        member.apply(number, &message);
        member
    };
    let mut member = deleting();
    member.handle(Input::Install(raft::Snapshot::default()));
    assert_eq!(member.events.last().map(|batch| batch.events.len()), Some(10));
    assert!(member.replies.contains_key(&(LOCAL | 12)));

    let mut member = deleting();
    member.frozen = member.applier.close();
    member.commit();
    assert_eq!((member.stored_index(), member.restored().keys()), (12, 0));
}
