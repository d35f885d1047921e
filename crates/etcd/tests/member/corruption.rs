//! Tests with a member whose data differs from the others': it stops serving, and under etcd's
//! checks all members refuse to write.

use std::path::Path;

use api::etcdserverpb as pb;
use api::etcdserverpb::alarm_request::AlarmAction;
use api::etcdserverpb::alarm_request::AlarmAction::Deactivate;
use api::mvccpb::KeyValue;
use platform::OsDisk;
use prost::Message as _;
use testkit::etcd::{Cluster, Failure, Server};
use testkit::eventually;

use crate::support::{
    assert_unavailable, change_alarm, compact, members, try_remove, with_one_leader,
};

pub(crate) const CORRUPT: i32 = pb::AlarmType::Corrupt as i32;
const COMPACTIONS: [&str; 2] =
    ["--feature-gates=CompactHashCheck=true", "--compact-hash-check-time=200ms"];

fn altered_value(value: &[u8]) -> Vec<u8> {
    value.iter().map(|byte| byte.wrapping_add(1)).collect()
}

/// Puts the values that [`alter`] makes into the WAL, in a branch that does not run. The WAL then
/// cannot decide a tie.
pub(crate) fn log_altered_values(server: &Server) {
    let client = server.client();
    let all: pb::RangeResponse =
        eventually("the keys", || client.call("KV/Range", &testkit::kv::range("\0", "\0")).ok());
    let puts = all.kvs.iter().map(|kv| testkit::kv::put(&kv.key, altered_value(&kv.value)));
    let failure = testkit::kv::txn(puts.map(pb::request_op::Request::RequestPut)).success;
    let txn = pb::TxnRequest { failure, ..pb::TxnRequest::default() };
    eventually("the transaction", || client.call::<pb::TxnResponse>("KV/Txn", &txn).is_ok());
}

/// Waits until a member has stored that a majority has confirmed this revision.
pub(crate) fn await_confirmation(data: &Path, revision: usize) {
    eventually("a stored confirmation", || {
        let text = std::fs::read_to_string(data.join("member/comparison")).unwrap_or_default();
        text.contains(&format!(" -1 {revision} "))
    });
}

/// Removes the confirmed hash of a stopped member, if it has one, so that it cannot decide a tie.
pub(crate) fn forget_confirmation(data: &Path) {
    let _ = std::fs::remove_file(data.join("member/comparison"));
}

/// Changes the value of each key in a database that is not in use.
pub(crate) fn alter(data: &Path) {
    let path = data.join("member/snap/db");
    let mut db = bolt::Db::open(OsDisk, &path, bolt::Options::default()).expect("a database");
    let mut records = Vec::new();
    {
        let tx = db.begin_read();
        let mut cursor = tx.cursor(b"key").expect("read").expect("a bucket");
        let mut next = cursor.first().expect("read");
        while let Some(item) = next {
            let mut kv = KeyValue::decode(item.value).expect("a row");
            kv.value = altered_value(&kv.value).into();
            records.push((item.key.to_vec(), kv.encode_to_vec()));
            next = cursor.next().expect("read");
        }
    }
    assert!(!records.is_empty(), "nothing to alter in {}", path.display());
    let mut tx = db.begin_write().expect("write");
    let mut bucket = tx.bucket(b"key").expect("read").expect("a bucket");
    for (key, value) in records {
        bucket.put(&key, &value).expect("write");
    }
    tx.commit().expect("commit");
}

/// Writes some keys, stops a follower, and changes its database.
fn altered(mut cluster: Cluster) -> (Cluster, usize) {
    for number in 0..10 {
        cluster.put(number % 3, &format!("k{number}"));
    }
    assert_eq!(cluster.agree(), 10);
    let altered = cluster.follower();
    let end = cluster.take(altered).terminate();
    assert_eq!(end.signal(), Some(15), "{}", end.log());
    alter(&cluster.data(altered));
    (cluster, altered)
}

pub(crate) fn alarms(cluster: &Cluster, through: usize) -> Vec<(u64, i32)> {
    let request = pb::AlarmRequest { action: AlarmAction::Get.into(), ..Default::default() };
    let response: pb::AlarmResponse = cluster
        .server(through)
        .client()
        .call("Maintenance/Alarm", &request)
        .expect("the list of alarms");
    response.alarms.into_iter().map(|alarm| (alarm.member_id, alarm.alarm)).collect()
}

/// Waits until a member refuses its data, and says why.
pub(crate) fn assert_stopped(server: &Server) {
    const REASON: &str = "data differs from that of a majority";
    let client = server.client();
    eventually("the stop", || client.status().errors.iter().any(|error| error.contains(REASON)));
    let range = pb::RangeRequest { key: "k1".into(), serializable: true, ..Default::default() };
    assert_unavailable(client.call::<pb::RangeResponse>("KV/Range", &range), REASON);
    assert_unavailable(client.get(b"k1"), REASON);
    assert_unavailable(client.put(b"k1", b"v"), REASON);
    assert!(server.page_with("/readyz", 503).contains("[-]data_corruption failed"));
    for path in ["/health", "/readyz"] {
        assert!(server.page_with(path, 503).contains(REASON));
    }
    server.page_with("/livez", 200);
    assert!(server.metrics().keys().any(|name| name.starts_with("etcd_server_data_outvoted")));
}

/// Checks that all members know of the alarm, and that those with the right data refuse to write.
fn corrupt(cluster: &Cluster, id: u64) {
    for through in 0..3 {
        eventually("alarm", || alarms(cluster, through) == [(id, CORRUPT)]);
        if cluster.id(through) == id {
            assert_stopped(cluster.server(through));
            continue;
        }
        let client = cluster.server(through).client();
        let rejected = Failure::Status(15, "etcdserver: corrupt cluster".to_owned());
        assert_eq!(client.put(b"k", b"v"), Err(rejected));
        assert!(client.get(b"k1").expect("a read").is_some());
        assert_eq!(client.status().errors, [format!("memberID:{id} alarm:CORRUPT")]);
    }
}

#[test]
fn a_member_with_other_data_serves_none_until_it_is_repaired() {
    let mut cluster = Cluster::start("outvoted", 3, &[]);
    cluster.put(0, "k1");
    cluster.agree();
    cluster.take(2).terminate();
    let database = cluster.data(2).join("member/snap/db");
    let copy = cluster.data(2).join("db");
    std::fs::copy(&database, &copy).expect("copied");
    alter(&cluster.data(2));
    cluster.run(2, 3);
    assert_stopped(cluster.server(2));
    cluster.put(0, "k2");
    assert_eq!(alarms(&cluster, 0), []);

    // The others have no majority against it now, and need its vote.
    cluster.take(1).terminate();
    let end = cluster.take(2).terminate();
    assert!(end.log().contains("etcdctl member remove"), "{}", end.log());
    cluster.run(2, 3);
    assert!(!cluster.server(2).client().status().errors.is_empty());
    assert_stopped(cluster.server(2));
    cluster.put(0, "k3");

    cluster.take(2).terminate();
    std::fs::rename(&copy, &database).expect("moved");
    cluster.run(2, 3);
    eventually("a read", || cluster.server(2).client().get(b"k3").ok().flatten());
}

#[test]
fn the_wal_decides_a_tie() {
    for flags in [&[][..], &["--self-heal"]] {
        let (mut cluster, altered) = altered(Cluster::start("tie", 3, flags));
        let running = cluster.running();
        cluster.take(running[0]).terminate();
        cluster.run(altered, 3);
        assert_stopped(cluster.server(altered));
        cluster.put(running[1], "written");
    }
}

/// Three members, of which the last has stopped. The second has other data and is stopped too, and
/// its WAL does not show that.
fn altered_without_trace(name: &str) -> (Cluster, [u64; 3]) {
    let mut cluster = Cluster::start(name, 3, &[]);
    cluster.put(0, "k1");
    log_altered_values(cluster.server(0));
    cluster.agree();
    let ids = [0, 1, 2].map(|number| cluster.id(number));
    cluster.stop(1);
    cluster.restart(1);
    await_confirmation(&cluster.data(1), 2);
    (1..3).for_each(|number| cluster.stop(number));
    alter(&cluster.data(1));
    (cluster, ids)
}

fn assert_tied(server: &Server) {
    const REASON: &str = "no majority decides";
    let client = server.client();
    eventually("the tie", || client.status().errors.iter().any(|error| error.contains(REASON)));
    assert_unavailable(client.get(b"k1"), REASON);
    assert_unavailable(client.put(b"k1", b"v"), REASON);
    assert!(server.page_with("/readyz", 503).contains(REASON));
    eventually("the metric", || {
        server.metrics().keys().any(|name| name.starts_with("etcd_server_data_disputed"))
    });
}

fn assert_serves(server: &Server) {
    let value = eventually("a read", || server.client().get(b"k1").ok());
    assert_eq!(value.as_deref(), Some(&b"v"[..]));
}

#[test]
fn a_confirmed_hash_decides_a_tie() {
    let (mut cluster, _) = altered_without_trace("tie-confirmed");
    cluster.run(1, 3);
    assert_stopped(cluster.server(1));
    assert_serves(cluster.server(0));
}

#[test]
fn an_open_tie_stops_both_members_until_the_third_returns() {
    let (mut cluster, _) = altered_without_trace("tie-third");
    forget_confirmation(&cluster.data(1));
    cluster.run(1, 3);
    (0..2).for_each(|number| assert_tied(cluster.server(number)));
    cluster.run(2, 3);
    assert_stopped(cluster.server(1));
    [0, 2].into_iter().for_each(|number| assert_serves(cluster.server(number)));
}

#[test]
fn the_operator_decides_an_open_tie_by_removing_members() {
    let (mut cluster, ids) = altered_without_trace("tie-operator");
    forget_confirmation(&cluster.data(1));
    cluster.run(1, 3);
    (0..2).for_each(|number| assert_tied(cluster.server(number)));
    for id in [ids[2], ids[1]] {
        assert_tied(cluster.server(0));
        eventually("the removal", || {
            let client = cluster.server(0).client();
            let _ = try_remove(&client, id);
            members(&client, false).is_ok_and(|list| list.iter().all(|member| member.id != id))
        });
    }
    assert_serves(cluster.server(0));
    let log = cluster.take(0).quit().log();
    assert!(log.contains(&format!(r#""differing-voters":"n1 ({:x})""#, ids[1])), "{log}");
}

#[test]
fn a_member_with_other_data_does_not_start() {
    let gate = ["--feature-gates=InitialCorruptCheck=true"];
    let (mut cluster, altered) = altered(Cluster::start("corrupt-start", 3, &gate));
    let other = cluster.running()[0];
    let id = eventually("id", || {
        let list = cluster.list(other);
        list.into_iter().find(|member| member.name == format!("n{altered}")).map(|m| m.id)
    });
    let end = cluster.launch(altered, 3, "existing").end();
    assert_eq!(end.code(), 1);
    let text = format!("{id:x} found data inconsistency with peers");
    assert_eq!(end.errors(), [text.as_str(), text.as_str()], "{}", end.log());
    for message in [
        "starting initial corruption check",
        "found different hash values from remote peer",
        "checkInitialHashKV failed",
        "failed to start",
    ] {
        assert!(end.log().contains(message), "no {message:?} in {}", end.log());
    }
    // A member with the right data passes the check, also beside the one that differs.
    let ungated = ["--feature-gates=InitialCorruptCheck=false"];
    cluster.insert(altered, cluster.launch(altered, 3, "existing").flags(&ungated).start());
    let server = cluster.take(other);
    assert_eq!(server.terminate().signal(), Some(15));
    cluster.run(other, 3);
    let end = cluster.take(other).quit();
    assert!(end.log().contains("initial corruption checking passed; no corruption"));
}

#[test]
fn the_periodic_check_finds_a_diverged_member() {
    let flags = ["--corrupt-check-time=200ms"];
    let (mut cluster, altered) = altered(with_one_leader("corrupt-periodic", 3, &flags));
    cluster.run(altered, 3);
    let id = cluster.id(altered);
    corrupt(&cluster, id);
    let leader = cluster.leader();
    assert!(cluster.server(leader).page_with("/health", 503).contains("ALARM CORRUPT"));
    let end = cluster.take(leader).quit();
    for message in ["enabled corruption checking", "same compact revision then hashes must match"] {
        assert!(end.log().contains(message), "no {message:?} in {}", end.log());
    }
}

#[test]
fn the_compaction_hash_check_finds_a_diverged_member() {
    let (mut cluster, altered) = altered(with_one_leader("corrupt-compaction", 3, &COMPACTIONS));
    // The healthy members finish first. With only two hashes there is no majority, and the alarm
    // names no member.
    compact(&cluster.server(cluster.leader()).client(), 5, true);
    for healthy in cluster.running() {
        cluster.server_mut(healthy).wait_for("finished scheduled compaction");
    }
    cluster.run(altered, 3);
    let id = cluster.id(altered);
    corrupt(&cluster, id);
    // The next check finds the same difference, and the leader raises the alarm again.
    let client = cluster.server(altered).client();
    change_alarm(&client, Deactivate, id, pb::AlarmType::Corrupt);
    eventually("second alarm", || alarms(&cluster, 0) == [(id, CORRUPT)]);
    let leader = cluster.leader();
    for message in ["starting compact hash check", "Detected compaction hash mismatch"] {
        cluster.server_mut(leader).wait_for(message);
    }
}

#[test]
fn equal_members_are_found_equal() {
    let flags = ["--corrupt-check-time=100ms", COMPACTIONS[0], COMPACTIONS[1]];
    let mut cluster = with_one_leader("not-corrupt", 3, &flags);
    // The checks run during writes and compactions, when some members have not applied all of them.
    let mut revision = 0;
    for number in 0..200 {
        let client = cluster.server(number % 3).client();
        let key = format!("k{}", number % 7);
        revision = client.put(key.as_bytes(), b"v").expect("a write");
        if number % 20 == 19 {
            compact(&client, revision - 5, false);
        }
    }
    compact(&cluster.server(0).client(), revision, true);
    let leader = cluster.leader();
    let server = cluster.server_mut(leader);
    server.wait_for("successfully checked hash on whole cluster");
    server.wait_for("finished peer corruption check");
    for through in 0..3 {
        assert_eq!(alarms(&cluster, through), []);
    }
    assert_eq!(cluster.agree(), 7);
}
