//! Tests that this server applies Raft log entries that etcd members have written.

use std::path::Path;

use api::etcdserverpb as pb;
use api::internal::{InternalRequestRef, OpRef};
use api::wire::Encode as _;
use bytes::Bytes;
use platform::OsDisk;
use prost::Message as _;
use raft::{Entry, HardState};
use testkit::etcd::Launch;
use testkit::{Scratch, kv};
use wal::{SnapshotRecord, Wal};

use crate::auth::no_user;

/// Appends committed entries to the WAL of a member that has stopped.
fn commit(data: &Path, requests: Vec<Vec<u8>>) {
    let dir = data.join("member/wal");
    let options = wal::Options::default();
    let (mut log, replay) =
        Wal::open(OsDisk, &dir, &SnapshotRecord::default(), options).expect("a log");
    let last = replay.entries.last().map_or(0, |entry| entry.index);
    let term = replay.hard_state.term;
    let entry = |(index, data): (u64, Vec<u8>)| Entry {
        term,
        index,
        data: data.into(),
        ..Entry::default()
    };
    let entries: Vec<Entry> = (last + 1..).zip(requests).map(entry).collect();
    let state = HardState { commit: last + entries.len() as u64, ..replay.hard_state };
    log.save(&state, &entries, true).expect("saved");
    log.close().expect("closed");
}

fn request(op: OpRef<'_>) -> Vec<u8> {
    InternalRequestRef { id: 5, op: Some(op), ..Default::default() }.encode_to_vec()
}

/// Both the first startup with these entries and a later one must succeed.
#[test]
fn a_log_with_auth_queries_is_applied() {
    let scratch = Scratch::new("questions");
    let launch = Launch::new(&scratch.data());
    launch.start().terminate();
    let user = pb::AuthUserAddRequest { name: "x".to_owned(), ..Default::default() };
    let put = kv::put("after", "all");
    commit(
        &scratch.data(),
        vec![
            request(OpRef::AuthStatus(&[])),
            request(OpRef::AuthUserList(&[])),
            request(OpRef::Authenticate(&[])),
            request(OpRef::AuthUserAdd(&user.encode_to_vec())),
            // An entry for etcd's v2 store, and one that is not a request at all.
            b"\x08\x07\x12\x03PUT\x1a\x06/1/key\x22\x05value\x28\x00".to_vec(),
            b"junk".to_vec(),
            request(OpRef::Put(&put.encode_to_vec())),
        ],
    );
    for _ in 0..2 {
        let server = launch.start();
        let value = server.client().get(b"after").expect("get");
        assert_eq!(value, Some(Bytes::from_static(b"all")));
        server.terminate();
    }
}

/// The Raft log of a cluster in which authentication was enabled, but not yet applied here.
#[test]
fn authentication_counts_from_its_entry_on() {
    let scratch = Scratch::new("enabled");
    let launch = Launch::new(&scratch.data());
    let server = launch.start();
    server.client().put(b"secret", b"treasure").expect("put");
    server.terminate();
    let root = pb::AuthUserAddRequest { name: "root".to_owned(), ..Default::default() };
    let role = pb::AuthUserGrantRoleRequest { user: "root".to_owned(), role: "root".to_owned() };
    commit(
        &scratch.data(),
        vec![
            request(OpRef::AuthUserAdd(&root.encode_to_vec())),
            request(OpRef::AuthUserGrantRole(&role.encode_to_vec())),
            request(OpRef::AuthEnable(&[])),
        ],
    );
    for _ in 0..2 {
        let server = launch.start();
        assert_eq!(server.client().get(b"secret"), Err(no_user()));
        server.terminate();
    }
}
