//! Random histories, compactions and crashes: the store must give the same results as the model.

use std::ops::ControlFlow;

use api::key_value::KeyValueRef;
use api::wire::Encode;
use backend::Bucket;
use mvcc::{CompactionProgress, Error, KvHash, RangeArgs, Rev, SortOrder, SortTarget};
use platform::MemDisk;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use crate::harness::{Member, format_record};
use crate::model::Model;

#[derive(Clone, Debug)]
enum Op {
    Put(Vec<u8>, Vec<u8>, i64),
    Delete(Vec<u8>, Vec<u8>),
}

#[derive(Clone, Debug)]
enum Step {
    Txn(Vec<Op>),
    /// Compacts to this many revisions below the current one.
    Compact(i64),
    CompactionSteps(usize, usize),
    Commit,
    Crash,
    Range(Query),
    Hash(i64),
}

#[derive(Clone, Debug)]
struct Query {
    key: Vec<u8>,
    range_end: Vec<u8>,
    limit: i64,
    /// How many revisions below the current one to read; `None` for revision 0.
    revisions_back: Option<i64>,
    order: SortOrder,
    target: SortTarget,
    flags: (bool, bool),
    bounds: [i64; 4],
}

pub(crate) fn key() -> impl Strategy<Value = Vec<u8>> {
    vec(select(&b"ab\0"[..]), 1..4)
}

pub(crate) fn range_end() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![3 => Just(Vec::new()), 2 => Just(vec![0]), 2 => key()]
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        4 => (key(), vec(any::<u8>(), 0..3), select(&[0i64, 0, 1, 2][..]))
            .prop_map(|(key, value, lease)| Op::Put(key, value, lease)),
        1 => (key(), range_end()).prop_map(|(key, end)| Op::Delete(key, end)),
    ]
}

fn query() -> impl Strategy<Value = Query> {
    let orders = select(&[SortOrder::None, SortOrder::Ascend, SortOrder::Descend][..]);
    let targets = select(
        &[
            SortTarget::Key,
            SortTarget::Version,
            SortTarget::Create,
            SortTarget::Mod,
            SortTarget::Value,
        ][..],
    );
    let bound = || prop_oneof![6 => Just(0i64), 1 => 1i64..40];
    (
        (key(), range_end(), -1i64..5, proptest::option::of(-2i64..20)),
        (orders, targets, (any::<bool>(), proptest::bool::weighted(0.1))),
        [bound(), bound(), bound(), bound()],
    )
        .prop_map(
            |((key, range_end, limit, revisions_back), (order, target, flags), bounds)| Query {
                key,
                range_end,
                limit,
                revisions_back,
                order,
                target,
                flags,
                bounds,
            },
        )
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => vec(op(), 1..4).prop_map(Step::Txn),
        1 => (-1i64..12).prop_map(Step::Compact),
        2 => (1usize..5, 0usize..8).prop_map(|(limit, steps)| Step::CompactionSteps(limit, steps)),
        1 => Just(Step::Commit),
        1 => Just(Step::Crash),
        5 => query().prop_map(Step::Range),
        1 => (-2i64..12).prop_map(Step::Hash),
    ]
}

/// The store and the model, driven by the same steps.
struct StoreWithModel {
    member: Member,
    model: Model,
    /// The model at the last commit.
    durable: Model,
    /// The revisions of the unfinished compactions.
    compactions: Vec<i64>,
    /// The last unfinished compaction at the last commit; it resumes after a crash.
    durable_compaction: Option<i64>,
    hashes: Vec<KvHash>,
}

impl StoreWithModel {
    fn new() -> Self {
        Self {
            member: Member::open(MemDisk::new()),
            model: Model::new(),
            durable: Model::new(),
            compactions: Vec::new(),
            durable_compaction: None,
            hashes: Vec::new(),
        }
    }

    fn run(&mut self, step: &Step) {
        match step {
            Step::Txn(ops) => self.txn(ops),
            Step::Compact(revisions_back) => self.compact(self.model.current_rev - revisions_back),
            Step::CompactionSteps(limit, steps) => self.compaction_steps(*limit, *steps),
            Step::Commit => {
                self.member.commit();
                self.durable = self.model.clone();
                self.durable_compaction = self.compactions.last().copied();
            }
            Step::Crash => {
                self.member = self.member.restart();
                self.model = self.durable.clone();
                self.hashes.clear();
                self.compactions = self.durable_compaction.into_iter().collect();
                self.check_leases();
            }
            Step::Range(query) => self.range(query),
            Step::Hash(revisions_back) => self.hash(self.model.current_rev - revisions_back),
        }
        assert_eq!(self.member.store.revision(), self.model.current_rev);
        assert_eq!(self.member.store.compact_revision(), self.model.compact_rev);
    }

    fn txn(&mut self, ops: &[Op]) {
        let store = &mut self.member.store;
        let model = &mut self.model;
        let mut txn = store.begin(&mut self.member.backend, true);
        let main = model.current_rev + 1;
        let before = model.records.len();
        for op in ops {
            let rev = Rev { main, sub: (model.records.len() - before) as i64 };
            match op {
                Op::Put(key, value, lease) => {
                    let put = txn.put(key, value, *lease, true).expect("well");
                    let live_keys = model.live_keys(i64::MAX);
                    let prev = live_keys.get(key.as_slice()).copied().cloned();
                    let expected = prev.as_ref().map(|record| record.kv().encode_to_vec());
                    assert_eq!(put.prev_kv.map(|record| record.to_vec()), expected);
                    assert_eq!(put.prev_lease, prev.map_or(0, |record| record.lease));
                    model.put(rev, key, value, *lease);
                }
                Op::Delete(key, end) => {
                    let deleted = txn.delete_range(key, end, true).expect("well");
                    let removed = model.delete(rev, key, end);
                    let keys: Vec<_> = removed
                        .iter()
                        .map(|record| (record.key.clone().into(), record.lease))
                        .collect();
                    assert_eq!(deleted.count, keys.len());
                    let leased: Vec<_> =
                        keys.into_iter().filter(|(_, lease)| *lease != 0).collect();
                    assert_eq!(deleted.leased, leased);
                    let records: Vec<_> =
                        removed.iter().map(|record| record.kv().encode_to_vec()).collect();
                    assert_eq!(deleted.prev_kvs, records);
                }
            }
        }
        let events = txn.finish().map_or(Vec::new(), |batch| {
            assert_eq!(batch.revision, main);
            batch.events.to_vec()
        });
        let changes = &model.records[before..];
        assert_eq!(events.len(), changes.len());
        for (event, record) in events.iter().zip(changes) {
            let kv = match record.tombstone {
                true => KeyValueRef::deleted(&record.key, main),
                false => record.kv(),
            };
            assert_eq!(event.kv, kv.encode_to_vec());
            assert_eq!(event.key(), record.key);
        }
        if !changes.is_empty() {
            model.current_rev = main;
        }
    }

    fn compact(&mut self, revision: i64) {
        let compacted = self.member.store.compact(&mut self.member.backend, revision);
        match compacted {
            Err(Error::Compacted) => assert!(revision <= self.model.compact_rev),
            Err(Error::Future) => assert!(revision > self.model.current_rev),
            Err(error) => panic!("{error}"),
            Ok(()) => {
                // It replaces one that waits behind the first.
                self.compactions.truncate(1);
                self.compactions.push(revision);
                self.model.compact_rev = revision;
            }
        }
    }

    fn compaction_steps(&mut self, limit: usize, steps: usize) {
        for _ in 0..steps {
            let step = self.member.store.compaction_step(&mut self.member.backend, limit);
            if let CompactionProgress::Finished { revision, hash, .. } = step.expect("well") {
                self.finished(revision, hash);
            }
        }
    }

    fn finished(&mut self, revision: i64, hash: Option<KvHash>) {
        assert_eq!(self.compactions.remove(0), revision);
        let retained_revisions = self.model.retained_revisions(revision);
        if let Some(hash) = hash {
            let expected = self.model.hash(revision, hash.compact_revision, &retained_revisions);
            assert_eq!(hash.hash, expected);
            self.hashes.push(hash);
            let surplus = self.hashes.len().saturating_sub(10);
            self.hashes.drain(..surplus);
        }
        if self.compactions.is_empty() {
            self.check_records(revision, &retained_revisions);
        }
    }

    /// Checks the records in the backend after a compaction.
    fn check_records(&self, revision: i64, retained_revisions: &std::collections::BTreeSet<Rev>) {
        let mut records = Vec::new();
        let reader = self.member.backend.reader();
        let scanned = reader.scan(Bucket::Key, b"", b"", 0, |key, value| {
            records.push((key.to_vec(), format_record(value)));
            ControlFlow::Continue(())
        });
        scanned.expect("well");
        let stays = |rev: &Rev| rev.main > revision || retained_revisions.contains(rev);
        let expected = self.model.records.iter().filter(|record| stays(&record.rev));
        let expected: Vec<_> = expected
            .map(|record| (record.record_key(), format_record(&record.kv().encode_to_vec())))
            .collect();
        assert_eq!(records, expected);
    }

    fn check_leases(&self) {
        let live_keys = self.model.live_keys(self.model.current_rev);
        let leased = live_keys.values().filter(|record| record.lease != 0);
        let expected: Vec<_> =
            leased.map(|record| (record.key.clone().into(), record.lease)).collect();
        assert_eq!(self.member.leases, expected);
    }

    fn range(&self, query: &Query) {
        let args = RangeArgs {
            key: &query.key,
            range_end: &query.range_end,
            limit: query.limit,
            revision: query
                .revisions_back
                .map_or(0, |revisions_back| self.model.current_rev - revisions_back),
            sort_order: query.order,
            sort_target: query.target,
            keys_only: query.flags.0,
            count_only: query.flags.1,
            min_mod_revision: query.bounds[0],
            max_mod_revision: query.bounds[1],
            min_create_revision: query.bounds[2],
            max_create_revision: query.bounds[3],
        };
        let expected = self.model.range(&args);
        match self.member.range(&args) {
            Ok((result, records)) => {
                assert_eq!(result.revision, self.model.current_rev);
                assert_eq!(Some((result.count, result.more, records)), expected, "{args:?}");
            }
            Err(error) => {
                assert!(expected.is_none(), "{args:?}: {error}");
                assert_eq!(matches!(error, Error::Future), args.revision > self.model.current_rev);
            }
        }
        self.chunks(&args);
    }

    /// A stream of chunks must return the same records as a single range.
    fn chunks(&self, args: &RangeArgs<'_>) {
        let full_range = RangeArgs {
            key: args.key,
            range_end: args.range_end,
            revision: args.revision,
            keys_only: args.keys_only,
            ..RangeArgs::default()
        };
        let Some((_, _, expected)) = self.model.range(&full_range) else {
            return;
        };
        let limit = args.limit.max(1);
        let mut records = Vec::new();
        let mut next = Some(args.key.to_vec());
        while let Some(key) = next {
            let part = RangeArgs { key: &key, limit, ..full_range };
            let before = records.len();
            let chunk = self
                .member
                .store
                .reader()
                .range_chunk(&part, |record| records.push(record.to_vec()));
            let chunk = chunk.expect("the whole can be read");
            assert_eq!(chunk.records, records.len() - before);
            assert!(chunk.next.is_none() || chunk.records as i64 == limit);
            next = chunk.next;
        }
        assert_eq!(records, expected);
    }

    /// The model is the one that [`Self::finished`] checks the compactions against.
    fn check_hash_of_compaction(&self) {
        let Model { current_rev: current, compact_rev: compact, .. } = self.model;
        let actual = self.member.store.reader().hash_of_compaction_without_keys().expect("a hash");
        let expected = self.model.hash(current, compact, &self.model.retained_revisions(current));
        let has_keys = !self.model.live_keys(current).is_empty();
        assert_eq!(actual.map(|result| result.hash), (!has_keys).then_some(expected));
    }

    fn hash(&self, revision: i64) {
        self.check_hash_of_compaction();
        let actual = self.member.store.reader().hash_kv(revision);
        let cached = self.hashes.iter().find(|hash| revision > 0 && hash.revision == revision);
        if let Some(cached) = cached {
            assert_eq!(actual.expect("it is cached").0, *cached);
            return;
        }
        match actual {
            Err(Error::Compacted) => assert!(revision > 0 && revision < self.model.compact_rev),
            Err(Error::Future) => assert!(revision > self.model.current_rev),
            Err(error) => panic!("{error}"),
            Ok((hash, current)) => {
                assert_eq!(current, self.model.current_rev);
                let at = if revision <= 0 { current } else { revision };
                let live_keys = self.model.live_keys(at);
                // etcd overlooks a key that was deleted and put again at the hashed revision.
                let before = self.model.live_keys(at - 1);
                let is_empty = live_keys.iter().all(|(key, record)| {
                    record.kv().create_revision == at && before.contains_key(key)
                });
                let reader = self.member.store.reader();
                assert_eq!(reader.is_hashed_as_empty(at).expect("a revision"), is_empty);
                let keep =
                    live_keys.values().map(|record| record.rev).filter(|_| !is_empty).collect();
                if !is_empty || self.compactions.is_empty() {
                    assert_eq!(hash.hash, self.model.hash(at, self.model.compact_rev, &keep));
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]
    #[test]
    fn the_store_matches_the_model(steps in vec(step(), 1..120)) {
        let mut fixture = StoreWithModel::new();
        for step in &steps {
            fixture.run(step);
        }
        fixture.compaction_steps(3, 100_000.min(200 + fixture.model.records.len() * 10));
        fixture.run(&Step::Commit);
        fixture.run(&Step::Crash);
    }
}
