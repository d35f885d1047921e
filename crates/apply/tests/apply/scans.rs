//! A transaction has the same result whether its expensive ranges are read inline or deferred.

use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::OpRef;
use apply::{Options, Output};
use pb::request_op::Request;
use prost::Message as _;
use testkit::kv;

use crate::member::Member;

/// Enough for a range to be long.
const KEYS: usize = 150;

impl Member {
    /// A member with [`KEYS`] keys that begin with `m`, all of revision 2, and one more revision.
    fn with_keys(defers_long_ranges: bool) -> Self {
        let mut member = Self::with(Options { defers_long_ranges, ..Options::default() });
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
                out.replies.extend(out.unfinished.drain(..).map(|reply| reply.finish(&|| {})));
                assert!(expected.is_ok() && out.replies.len() == 1);
                assert_eq!(out.replies[0].result, expected, "{requests:?}");
                member.work();
                assert!(!member.applier.is_busy());
            }
        }
    }
}
