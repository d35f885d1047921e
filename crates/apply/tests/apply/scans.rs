//! What transactions read: the same whether ranges are read inline or deferred, no more than was
//! measured, and nothing for a client that does not wait.

use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::OpRef;
use apply::{MeasureError, OpOutcome, Options, Outcome, Output, ReadLimits};
use pb::request_op::Request;
use proptest::prelude::*;
use prost::Message as _;
use raft::EntryId;
use testkit::kv;

use crate::member::Member;

/// Enough for a range to be long.
const KEYS: usize = 150;

impl Member {
    /// A member with [`KEYS`] keys that begin with `m`, all of revision 2, and one more revision.
    fn with_keys(defers_long_ranges: bool) -> Self {
        Self::with_keys_and(Options { defers_long_ranges, ..Options::default() })
    }

    fn with_keys_and(options: Options) -> Self {
        let mut member = Self::with(options);
        member.txn((0..KEYS).map(|number| put(&format!("m{number:03}"))).collect());
        member.txn(vec![put("m000")]);
        member
    }

    fn txn(&mut self, requests: Vec<Request>) -> Output {
        self.propose(OpRef::Txn(&kv::txn(requests).encode_to_vec()))
    }

    /// Deletes all keys, and compacts as far as it can.
    fn erase_history(&mut self) {
        self.txn(vec![delete("a", "\0")]);
        let revision = self.applier.reader().current_revision();
        self.propose(OpRef::Compaction(
            &pb::CompactionRequest { revision, physical: false }.encode_to_vec(),
        ));
        self.work();
    }

    fn work(&mut self) {
        for _ in 0..10 {
            self.now += Duration::from_secs(1);
            let mut out = self.tick();
            self.commit(&mut out);
        }
    }
}

fn put(key: &str) -> Request {
    Request::RequestPut(kv::put(key, "v"))
}

fn delete(key: &'static str, range_end: &'static str) -> Request {
    Request::RequestDeleteRange(kv::delete(key, range_end))
}

fn range(range_end: &'static str, revision: i64) -> Request {
    Request::RequestRange(pb::RangeRequest { revision, ..kv::range("m", range_end) })
}

#[test]
fn a_deferred_range_sees_what_it_would_have_seen_inline() {
    // Each write, and whether it is within the keys from `m` to `n`.
    let writes = [
        (put("l"), false),
        (put("m"), true),
        (put("n"), false),
        (delete("a", "m"), false),
        (delete("l", "m001"), true),
        (delete("m149", "\0"), true),
    ];
    let nested = Request::RequestTxn(kv::txn([delete("b", ""), range("n", 0)]));
    for (earlier, is_earlier_within) in &writes {
        for (later, is_later_within) in &writes {
            let is_between = *is_earlier_within && *is_later_within;
            for (read, is_deferred) in [
                (range("n", 0), !is_between),
                (nested.clone(), !is_between),
                (range("\0", 2), true),
                (range("m010", 0), false),
            ] {
                let requests = vec![earlier.clone(), read, later.clone()];
                let expected =
                    Member::with_keys(false).txn(requests.clone()).replies.remove(0).result;
                let mut member = Member::with_keys(true);
                let mut out = member.txn(requests.clone());
                assert_eq!(out.unfinished.len(), usize::from(is_deferred), "{requests:?}");
                member.erase_history();
                assert_eq!(
                    member.applier.is_busy(),
                    is_deferred,
                    "the compaction waits for the range"
                );
                out.replies.extend(out.unfinished.drain(..).map(|reply| reply.finish(&|| false)));
                assert!(expected.is_ok() && out.replies.len() == 1);
                assert_eq!(out.replies[0].result, expected, "{requests:?}");
                member.work();
                assert!(!member.applier.is_busy());
            }
        }
    }
}

/// The bytes of the key-value pairs in these responses.
fn returned_bytes(responses: &[OpOutcome]) -> usize {
    let sum = |records: &[bytes::Bytes]| records.iter().map(bytes::Bytes::len).sum();
    let sizes = responses.iter().map(|response| match response {
        OpOutcome::Range(range) => sum(&range.kvs),
        OpOutcome::Put(put) => sum(put.prev_kv.as_slice()),
        OpOutcome::DeleteRange(delete) => sum(&delete.prev_kvs),
        OpOutcome::Txn { responses, .. } => returned_bytes(responses),
    });
    sizes.sum()
}

fn txn_bytes(result: &Result<Outcome, api::Error>) -> usize {
    let Ok(Outcome::Txn(txn)) = result else { panic!("unexpected {result:?}") };
    returned_bytes(&txn.responses)
}

/// `copies` nested transactions, each with `copies` of this request.
fn tree(request: &Request, copies: usize) -> pb::TxnRequest {
    kv::txn(vec![Request::RequestTxn(kv::txn(vec![request.clone(); copies])); copies])
}

fn any_request() -> impl Strategy<Value = Request> {
    let key = || "m(0[0-4]|1[0-4])[0-9]";
    let leaf = prop_oneof![
        (key(), key(), 0..3_i64, 0..5_i32).prop_map(|(key, end, limit, sort_target)| {
            Request::RequestRange(pb::RangeRequest { limit, sort_target, ..kv::range(key, end) })
        }),
        key().prop_map(|key| Request::RequestRange(kv::range(key, ""))),
        (key(), key()).prop_map(|(key, end)| {
            let delete = pb::DeleteRangeRequest { prev_kv: true, ..kv::delete(key, end) };
            Request::RequestDeleteRange(delete)
        }),
        key().prop_map(|key| {
            Request::RequestPut(pb::PutRequest { prev_kv: true, ..kv::put(key, [0; 5000]) })
        }),
    ];
    leaf.prop_recursive(2, 8, 4, |inner| {
        prop::collection::vec(inner, 0..4).prop_map(|ops| Request::RequestTxn(kv::txn(ops)))
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_response_is_no_larger_than_was_measured(
        requests in prop::collection::vec(any_request(), 1..5),
    ) {
        let txn = kv::txn(requests.clone());
        let mut keys = Vec::from_iter(mvcc::quota::puts(&txn).iter().map(|put| put.key));
        keys.sort_unstable();
        prop_assume!(keys.windows(2).all(|pair| pair[0] != pair[1]));
        let mut member = Member::with_keys(false);
        let limits = ReadLimits::new(0, 0, usize::MAX);
        let measured = apply::measure(&member.applier.reader(), &txn, limits, &|| false);
        let returned = txn_bytes(&member.txn(requests).replies[0].result);
        prop_assert!(measured.is_ok_and(|measured| returned <= measured), "{returned} {measured:?}");
    }
}

#[test]
fn the_limits_hold_for_the_whole_tree() {
    let mut member = Member::with_keys(false);
    member.txn(vec![Request::RequestPut(kv::put("large", [0; 1000]))]);
    let limits = ReadLimits { keys: 10 * KEYS, read_bytes: 100_000, response_bytes: 20_000 };
    let measure = |txn| apply::measure(&member.applier.reader(), &txn, limits, &|| false);
    let compare =
        |key: &'static str, range_end: &'static str, target: pb::compare::CompareTarget| {
            let compare = vec![pb::Compare {
                key: key.into(),
                range_end: range_end.into(),
                target: target.into(),
                ..pb::Compare::default()
            }];
            Request::RequestTxn(pb::TxnRequest { compare, ..pb::TxnRequest::default() })
        };
    let sorted = pb::RangeRequest { limit: 1, sort_target: 3, ..kv::range("m", "n") };
    let kept = pb::PutRequest { ignore_value: true, ..kv::put("large", "") };
    for (request, copies, error) in [
        (compare("m", "n", pb::compare::CompareTarget::Version), 4, MeasureError::Keys(1500)),
        (delete("m", "n"), 4, MeasureError::Keys(1500)),
        (Request::RequestRange(sorted), 4, MeasureError::Keys(1500)),
        (
            compare("large", "", pb::compare::CompareTarget::Value),
            10,
            MeasureError::ReadBytes(100_000),
        ),
        (Request::RequestRange(kv::range("large", "")), 5, MeasureError::ResponseBytes(20_000)),
        (Request::RequestPut(kept), 5, MeasureError::ResponseBytes(20_000)),
    ] {
        assert!(measure(tree(&request, copies - 1)).is_ok(), "{request:?}");
        assert!(!apply::is_always_within_limits(&tree(&request, copies)), "{request:?}");
        assert_eq!(measure(tree(&request, copies)), Err(error), "{request:?}");
    }
    let page = Request::RequestRange(pb::RangeRequest { limit: 1, ..kv::range("m", "n") });
    assert!(measure(tree(&page, 20)).is_ok(), "a page visits only its own keys");
    let too_early =
        Request::RequestRange(pb::RangeRequest { revision: 99, ..kv::range("large", "") });
    assert!(measure(tree(&too_early, 5)).is_err(), "the revision may come before apply");
}

#[test]
fn keys_that_do_not_exist_at_the_revision_of_a_range_count_as_visited() {
    let range = |revision, limit, count_only| {
        Request::RequestRange(pb::RangeRequest {
            revision,
            limit,
            count_only,
            ..kv::range("m", "n")
        })
    };
    let unborn = Member::with_keys(false);
    let mut deleted = Member::with_keys(false);
    // Each leaf of the index keeps a key, so that none can be skipped.
    let mostly = (0..KEYS).filter(|number| number % 30 != 29);
    let ops = mostly.map(|number| kv::delete(format!("m{number:03}"), ""));
    deleted.txn(ops.map(Request::RequestDeleteRange).collect());
    for (member, request) in [
        (&unborn, range(1, 0, false)),
        (&unborn, range(1, 1, false)),
        (&unborn, range(1, 0, true)),
        (&deleted, range(0, 0, false)),
        (&deleted, delete("m", "n")),
    ] {
        let reader = member.applier.reader();
        let limits = ReadLimits { keys: 10 * KEYS, ..ReadLimits::new(0, 0, usize::MAX) };
        let measure = |copies| apply::measure(&reader, &tree(&request, copies), limits, &|| false);
        assert!(measure(3).is_ok(), "{request:?}");
        assert_eq!(measure(4), Err(MeasureError::Keys(1500)), "{request:?}");
        assert!(apply::is_short(&reader, &tree(&request, 2)), "{request:?}");
        assert!(!apply::is_short(&reader, &tree(&request, 3)), "{request:?}");
    }
}

#[test]
fn a_response_that_outgrows_its_limit_ends_with_an_error_and_the_writes_stay() {
    // The first range is deferred. The second lies between two of its changes, and cannot be.
    for requests in [vec![put("a"), range("n", 0)], vec![put("m"), range("n", 0), put("m1")]] {
        let options =
            Options { defers_long_ranges: true, response_bytes_max: 1000, ..Options::default() };
        let mut member = Member::with_keys_and(options);
        let mut out = member.txn(requests);
        out.replies.extend(out.unfinished.drain(..).map(|reply| reply.finish(&|| false)));
        assert_eq!(out.replies[0].result, Err(api::Error::Timeout));
        assert_eq!(member.applier.reader().current_revision(), 4);
    }
}

#[test]
fn apply_defers_many_short_ranges_and_reads_none_for_a_client_that_has_left() {
    let mut member = Member::with_keys(true);
    member.txn(vec![Request::RequestPut(kv::put("large", vec![0; 1 << 20]))]);
    let reads = vec![Request::RequestRange(kv::range("large", "")); 10];
    for (is_cancelled, values) in [(false, 10), (true, 2)] {
        let unfinished = member.txn(reads.clone()).unfinished.remove(0);
        assert_eq!(txn_bytes(&unfinished.finish(&|| is_cancelled).result) >> 20, values);
    }
}

#[test]
fn the_requests_of_an_earlier_process_get_no_response() {
    let requests = || vec![put("a"), range("n", 0), range("m010", 0)];
    let mut member = Member::with_keys(true);
    let term = member.applier.backend().consistent_index().term;
    let last_replayed = EntryId { term, index: member.index + 1 };
    let mut restarted = Member::with_keys_and(Options {
        defers_long_ranges: true,
        last_replayed,
        ..Options::default()
    });
    let out = restarted.txn(requests());
    assert!(out.replies.is_empty() && out.unfinished.is_empty());
    assert_eq!(member.txn(requests()).unfinished.len(), 1);
    assert_eq!(restarted.applier.reader().hash_kv(0).ok(), member.applier.reader().hash_kv(0).ok());
    assert_eq!(restarted.txn(requests()).unfinished.len(), 1, "this one is its own");
}
