//! Consensus may wait for a short entry only because that reads no page. Here every page of the file is destroyed first.

use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::{InternalRequestRef, OpRef};
use api::wire::Encode as _;
use apply::{Applier, Input, Output};
use mvcc::watch::{Command, Create};
use pb::request_op::Request;
use platform::OsDisk;
use prost::Message as _;
use raft::Entry;

use crate::threads::test_state;

const LEASE: i64 = 7;

fn entry(applier: &Applier, op: OpRef<'_>) -> Vec<Entry> {
    let request = InternalRequestRef { id: 1 << 48, op: Some(op), ..Default::default() };
    let index = applier.applied_index() + 1;
    vec![Entry { term: 1, index, data: request.encode_to_vec().into(), ..Entry::default() }]
}

/// Applies a request if it is short. Returns whether it is.
fn apply_if_short(applier: &mut Applier, op: OpRef<'_>) -> bool {
    let entries = entry(applier, op);
    let is_short = applier.is_short(&entries);
    if is_short {
        applier.handle(Input::Entries(entries), Duration::ZERO, &mut Output::default());
    }
    is_short
}

fn put(key: &str) -> pb::PutRequest {
    pb::PutRequest { key: key.to_owned().into(), ..Default::default() }
}

fn txn(compare: Vec<pb::Compare>, request: Request) -> pb::TxnRequest {
    let ops = vec![pb::RequestOp { request: Some(request) }];
    pb::TxnRequest { compare, success: ops.clone(), failure: ops }
}

/// A state with the keys `plain` and `leased`, of which only the index is left.
fn without_pages(is_prev_watched: bool) -> Applier {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("db");
    let (mut applier, mut hub, mut committer) =
        test_state::empty(OsDisk, &path, apply::Options::default());
    let grant = pb::LeaseGrantRequest { id: LEASE, ttl: 60 }.encode_to_vec();
    let leased = pb::PutRequest { lease: LEASE, ..put("leased") }.encode_to_vec();
    let plain = put("plain").encode_to_vec();
    let mut out = Output::default();
    for op in [OpRef::LeaseGrant(&grant), OpRef::Put(&leased), OpRef::Put(&plain)] {
        applier.handle(Input::Entries(entry(&applier, op)), Duration::ZERO, &mut out);
    }
    let done = committer.commit(applier.close().expect("a batch")).expect("a commit");
    applier.handle(Input::Committed(done), Duration::ZERO, &mut out);
    let create = Create { prev_kv: is_prev_watched, ..Create::default() };
    hub.command(Command::Create(create), &mut Vec::new());
    let file = std::fs::File::options().write(true).open(path).expect("the file");
    file.write_all_at(&vec![0xff; applier.backend().size() as usize], 0).expect("a write");
    applier
}

/// The ways in which a request can use `key`.
fn requests(key: &str) -> Vec<Request> {
    let bytes = put(key).key;
    let range = pb::RangeRequest { key: bytes.clone(), ..Default::default() };
    let puts = [
        put(key),
        pb::PutRequest { lease: LEASE, ..put(key) },
        pb::PutRequest { prev_kv: true, ..put(key) },
        pb::PutRequest { ignore_value: true, ..put(key) },
        pb::PutRequest { ignore_lease: true, ..put(key) },
    ];
    let ranges = [
        pb::RangeRequest { revision: 3, ..range.clone() },
        pb::RangeRequest { range_end: "z".into(), ..range.clone() },
        range,
    ];
    let delete = pb::DeleteRangeRequest { key: bytes.clone(), prev_kv: true, ..Default::default() };
    let mut all: Vec<_> = puts.into_iter().map(Request::RequestPut).collect();
    all.extend(ranges.map(Request::RequestRange));
    all.push(Request::RequestDeleteRange(delete));
    let nested: Vec<_> = all.iter().map(|request| txn(Vec::new(), request.clone())).collect();
    let compares = (0..5).flat_map(|target| ["", "z"].map(|end| (target, end)));
    let compared = compares.map(|(target, end)| {
        let compare =
            pb::Compare { key: bytes.clone(), range_end: end.into(), target, ..Default::default() };
        txn(vec![compare], Request::RequestPut(put("other")))
    });
    all.extend(nested.into_iter().chain(compared).map(Request::RequestTxn));
    all
}

#[test]
fn a_short_entry_reads_no_page() {
    let mut short = Vec::new();
    for is_prev_watched in [false, true] {
        for key in ["absent", "plain", "leased"] {
            let is_short = |request: &Request| {
                let mut applier = without_pages(is_prev_watched);
                let is_short = match request {
                    Request::RequestPut(it) => {
                        apply_if_short(&mut applier, OpRef::Put(&it.encode_to_vec()))
                    }
                    Request::RequestTxn(it) => {
                        apply_if_short(&mut applier, OpRef::Txn(&it.encode_to_vec()))
                    }
                    _ => false,
                };
                assert!(!applier.backend().reader().has_met_damage(), "{request:?}");
                is_short
            };
            short.push(requests(key).into_iter().filter(is_short).count());
        }
    }
    assert_eq!(short, [16, 4, 0, 16, 0, 0]);
}

#[test]
fn long_entries_and_those_out_of_order_are_not_short() {
    let mut applier = without_pages(false);
    let large = pb::PutRequest { value: vec![0; 1 << 20].into(), ..put("new") }.encode_to_vec();
    assert!(!apply_if_short(&mut applier, OpRef::Put(&large)));
    let mut entries = entry(&applier, OpRef::Put(&put("new").encode_to_vec()));
    assert!(applier.is_short(&entries));
    assert!(!applier.is_short(&vec![entries[0].clone(); 100]));
    entries[0].index += 1;
    assert!(!applier.is_short(&entries));
}
