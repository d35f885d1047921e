//! Kills servers while clients write, and checks what is there afterwards.

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::thread;
use std::time::Instant;

use api::etcdserverpb as pb;
use api::mvccpb::KeyValue;
use bytes::Bytes;
use testkit::etcd::{Client, Launch};
use testkit::{Scratch, kv};

use crate::support::{compact, grant};

const WRITERS: usize = 6;
const ROUNDS: usize = 4;
/// The number of acknowledged writes after which a round's server is killed.
const ACKNOWLEDGEMENTS: usize = 150;

/// An acknowledged write.
struct AcknowledgedWrite {
    key: Vec<u8>,
    value: Vec<u8>,
    revision: i64,
}

/// Writes keys of its own until the connection breaks. Every third write goes to the same key.
fn write(
    address: &str,
    writer: usize,
    round: usize,
    acknowledged: &mpsc::Sender<AcknowledgedWrite>,
) -> i64 {
    let client = Client::connect(address);
    let mut last = 0;
    for number in 0.. {
        let key = format!("{writer}/{}", if number % 3 == 2 { 0 } else { number }).into_bytes();
        let value = format!("{round}.{number}").into_bytes();
        let Ok(revision) = client.put(&key, &value) else { break };
        assert!(revision > last, "revision {revision} after {last}");
        last = revision;
        if acknowledged.send(AcknowledgedWrite { key, value, revision }).is_err() {
            break;
        }
    }
    last
}

#[test]
fn acknowledged_writes_survive_kills_under_load() {
    let scratch = Scratch::new("kills");
    // With snapshots and slow commits of the backend, the kills interrupt writes to all kinds of
    // files.
    let launch = Launch::new(&scratch.data()).flags(&[
        "--snapshot-count=100",
        "--snapshot-catchup-entries=20",
        "--backend-batch-interval=20ms",
    ]);
    let mut newest: BTreeMap<Vec<u8>, AcknowledgedWrite> = BTreeMap::new();
    let mut revision_max = 0;
    for round in 0..ROUNDS {
        let server = launch.start();
        verify(&server.client(), &newest, revision_max);
        let (sender, acknowledged) = mpsc::channel();
        let address = server.address.clone();
        thread::scope(|scope| {
            for writer in 0..WRITERS {
                let sender = sender.clone();
                let address = &address;
                scope.spawn(move || write(address, writer, round, &sender));
            }
            drop(sender);
            let mut server = Some(server);
            for (count, written) in acknowledged.iter().enumerate() {
                if count == ACKNOWLEDGEMENTS {
                    let end = server.take().expect("killed once").kill();
                    assert_eq!(end.signal(), Some(9));
                }
                revision_max = revision_max.max(written.revision);
                newest.insert(written.key.clone(), written);
            }
        });
    }
    let server = launch.start();
    verify(&server.client(), &newest, revision_max);
    assert_eq!(server.terminate().signal(), Some(15));
    let server = launch.start();
    verify(&server.client(), &newest, revision_max);
}

/// Checks that each acknowledged write is there, or a later one to the same key.
fn verify(client: &Client, newest: &BTreeMap<Vec<u8>, AcknowledgedWrite>, revision_max: i64) {
    let (revision, kvs) = client.all().expect("range");
    assert!(revision >= revision_max, "revision {revision}, {revision_max} was acknowledged");
    let stored: BTreeMap<&[u8], &KeyValue> = kvs.iter().map(|kv| (&*kv.key, kv)).collect();
    for written in newest.values() {
        let key = String::from_utf8_lossy(&written.key);
        let kv = stored.get(&*written.key).unwrap_or_else(|| panic!("lost {key}"));
        assert!(kv.mod_revision >= written.revision, "{key} is older than acknowledged");
        if kv.mod_revision == written.revision {
            assert_eq!(kv.value, written.value, "{key}");
        }
    }
    // No revision was used twice.
    let mut revisions: Vec<i64> = kvs.iter().map(|kv| kv.mod_revision).collect();
    revisions.sort_unstable();
    revisions.dedup();
    assert_eq!(revisions.len(), kvs.len());
}

#[test]
fn a_watch_goes_on_after_a_restart_where_it_ended() {
    let scratch = Scratch::new("watch");
    let server = Launch::new(&scratch.data()).start();
    let address = server.address.clone();
    let client = server.client();
    let first = client.put(b"k", b"0").expect("put");
    let mut seen = Vec::new();
    let mut events = client.stream("Watch/Watch", &kv::watch("k", "", first));
    let created: pb::WatchResponse = events.next().expect("created");
    assert!(created.created);
    let writer = server.client();
    writer.put(b"k", b"1").expect("put");
    while seen.len() < 2 {
        let response: pb::WatchResponse = events.next().expect("events");
        seen.extend(response.events.into_iter().map(value));
    }
    writer.put(b"k", b"2").expect("put");
    server.kill();
    while let Ok(response) = events.next::<pb::WatchResponse>() {
        seen.extend(response.events.into_iter().map(value));
    }
    // The server uses the same port again, and the watch starts after the last event received.
    let server = Launch::at(&scratch.data(), &address).start();
    let client = server.client();
    client.put(b"k", b"3").expect("put");
    let mut events = client.stream("Watch/Watch", &kv::watch("k", "", first + seen.len() as i64));
    while seen.len() < 4 {
        let response: pb::WatchResponse = events.next().expect("events");
        seen.extend(response.events.into_iter().map(value));
    }
    assert_eq!(seen, ["0", "1", "2", "3"]);
}

fn value(event: api::mvccpb::Event) -> String {
    String::from_utf8_lossy(&event.kv.expect("a key").value).into_owned()
}

#[test]
fn leases_and_compaction_survive_a_kill() {
    let scratch = Scratch::new("leases");
    let launch = Launch::new(&scratch.data());
    let server = launch.start();
    let client = server.client();
    let before_grant = Instant::now();
    grant(&client, 7, 600).expect("grant");
    let put = pb::PutRequest { key: Bytes::from_static(b"k"), lease: 7, ..Default::default() };
    client.call::<pb::PutResponse>("KV/Put", &put).expect("put");
    let revision = client.put(b"other", b"1").expect("put");
    compact(&client, revision, false);
    server.kill();

    let server = launch.start();
    let client = server.client();
    let ttl_request = pb::LeaseTimeToLiveRequest { id: 7, keys: true };
    let lease: pb::LeaseTimeToLiveResponse =
        client.call("Lease/LeaseTimeToLive", &ttl_request).expect("time to live");
    assert_eq!((lease.granted_ttl, lease.keys), (600, vec![Bytes::from_static(b"k")]));
    // The time to live is rounded down.
    let least = 599 - before_grant.elapsed().as_secs().cast_signed();
    assert!((least..=600).contains(&lease.ttl), "{} is not from {least} to 600", lease.ttl);
    let old = pb::RangeRequest { revision: revision - 1, ..kv::range("k", "") };
    let failure = client.call::<pb::RangeResponse>("KV/Range", &old).expect_err("compacted");
    let text = "etcdserver: mvcc: required revision has been compacted".to_owned();
    assert_eq!(failure, testkit::etcd::Failure::Status(11, text));
    let revoke = pb::LeaseRevokeRequest { id: 7 };
    client.call::<pb::LeaseRevokeResponse>("Lease/LeaseRevoke", &revoke).expect("revoke");
    assert_eq!(client.get(b"k").expect("get"), None);
    server.kill();

    let server = launch.start();
    assert_eq!(server.client().get(b"k").expect("get"), None);
    assert_eq!(server.client().get(b"other").expect("get"), Some(Bytes::from_static(b"1")));
}
