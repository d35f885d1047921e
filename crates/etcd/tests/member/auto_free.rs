//! Tests automatic space reclamation in a full database.

use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request::RequestPut;
use testkit::etcd::{Client, Cluster, Failure, Launch};
use testkit::{Scratch, eventually, kv};

use crate::live_settings::set;
use crate::space::{on_small_disk, with_small_disk};
use crate::support::{compact, grant};

pub(crate) fn no_space() -> Failure {
    Failure::Status(8, "etcdserver: mvcc: database space exceeded".to_owned())
}

/// Puts values of this size until one is refused.
fn fill(client: &Client, bytes: usize, key: impl Fn(usize) -> String) -> usize {
    let value = vec![b'v'; bytes];
    let is_rejected =
        |number: &usize| client.put(key(*number).as_bytes(), &value) == Err(no_space());
    (0..5000).find(is_rejected).expect("a refused put")
}

#[test]
fn the_alarm_ends_when_the_last_member_has_freed_its_database() {
    let cluster =
        Cluster::start("auto-free", 3, &["--unsafe-no-fsync", "--quota-backend-bytes=3000000"]);
    let client = cluster.server(0).client();
    let alarms = || client.status().errors.iter().filter(|error| error.contains("NOSPACE")).count();
    // Each member refuses a write, and so raises its own alarm.
    fill(&client, 20_000, |number| format!("k{}", number % 10));
    for number in 0..3 {
        let other = cluster.server(number).client();
        eventually("an alarm", || other.put(b"k", &[0; 1 << 20]).is_err() && alarms() > number);
    }
    eventually("three alarms", || alarms() == 3);
    let keys = eventually("the keys", || client.all().ok());
    for number in 0..3 {
        assert_eq!(client.put(b"k", b""), Err(no_space()));
        set(cluster.server(number), &serde_json::json!({"auto-free-retention": "1s"}));
        eventually("one alarm less", || alarms() == 2 - number);
    }
    assert_eq!(eventually("the keys", || client.all().ok()), keys);
    cluster.put(0, "again");
}

#[test]
fn current_keys_stay_and_the_log_names_their_prefix() {
    let scratch = Scratch::new("auto-free-live");
    let flags = ["--unsafe-no-fsync", "--quota-backend-bytes=3000000", "--auto-free-retention=1s"];
    let mut server = Launch::new(&scratch.data()).flags(&flags).start();
    let client = server.client();
    let key = |number| format!("/registry/events/{number}/e");
    let count = fill(&client, 20_000, key);
    server.wait_for_text(r#""prefixes":"/registry/events/ grew by"#);
    let compacted = || server.metrics()["etcd_debugging_mvcc_compact_revision"];
    eventually("a compaction", || compacted() >= count as f64);
    assert!(client.all().expect("the keys").1.len() >= count);
    for number in 0..count {
        client.delete(key(number).as_bytes()).expect("a deletion");
    }
    eventually("room", || client.put(b"k", b"").ok());
}

/// Puts new keys of 256 KiB until a put fails. Returns their number, and the failure.
fn fill_disk(client: &Client) -> (usize, Failure) {
    let value = vec![b'v'; 256 << 10];
    let put = |number: usize| client.put(number.to_string().as_bytes(), &value).err();
    (0..5000).find_map(|number| Some((number, put(number)?))).expect("a full disk")
}

#[test]
fn a_member_takes_more_writes_than_one_without_the_setting_and_recovers() {
    let scratch = Scratch::new("auto-free-disk");
    let Some(launch) = on_small_disk(&scratch, 200) else { return };
    let baseline = launch.start();
    let (baseline_count, _) = fill_disk(&baseline.client());
    assert!(baseline.wait().log().contains("No space left on device"));

    let mut server = launch.flags(&["--auto-free-retention=1s"]).start();
    let client = server.client();
    let (count, failure) = fill_disk(&client);
    assert_eq!((count >= baseline_count, failure), (true, no_space()), "{count} {baseline_count}");
    server.wait_for_text("the disk is nearly full");
    // With half of the keys left there is no space to defragment, so the freed pages must suffice.
    for number in 0..count / 2 {
        client.delete(number.to_string().as_bytes()).expect("a deletion");
    }
    for number in 0..count / 4 {
        let key = format!("new{number}");
        eventually("room", || client.put(key.as_bytes(), &vec![b'v'; 256 << 10]).ok());
    }
}

#[test]
fn rejected_writes_take_no_space() {
    let scratch = Scratch::new("auto-free-refused");
    let Some(launch) = on_small_disk(&scratch, 100) else { return };
    let server = launch.flags(&["--auto-free-retention=1h"]).start();
    let client = server.client();
    assert_eq!(fill_disk(&client).1, no_space());
    let index = client.status().raft_index;
    let put = kv::put("k", "");
    let txn = kv::txn([RequestPut(put)]);
    for _ in 0..20 {
        assert_eq!(client.put(b"k", b"v"), Err(no_space()));
        assert_eq!(client.call::<pb::TxnResponse>("KV/Txn", &txn), Err(no_space()));
        assert_eq!(grant(&client, 0, 60), Err(no_space()));
    }
    // The member may have proposed its alarm once more.
    assert!(client.status().raft_index < index + 10);
    client.delete(b"0").expect("a deletion");
    assert!(server.quit().log().contains("smaller than two files of the log"));
}

#[test]
fn a_member_on_a_full_disk_outlives_the_end_of_the_setting() {
    let scratch = Scratch::new("auto-free-off");
    let Some(launch) = on_small_disk(&scratch, 100) else { return };
    let server = launch.flags(&["--auto-free-retention=1h"]).start();
    let client = server.client();
    assert_eq!(fill_disk(&client).1, no_space());
    set(&server, &serde_json::json!({"auto-free-retention": "0"}));
    for _ in 0..20 {
        client.delete(b"0").expect("a deletion");
    }
}

#[test]
fn a_volume_that_is_too_small_for_the_log_is_named() {
    for (mib, retention) in [(50, "0"), (100, "0"), (50, "1s")] {
        let scratch = Scratch::new("auto-free-tiny");
        let Some(launch) = on_small_disk(&scratch, mib) else { return };
        let log = launch.flags(&["--auto-free-retention", retention]).end().log();
        assert!(log.contains("two files of 64 MB"), "{log}");
    }
}

#[test]
fn a_log_lives_on_a_small_disk_of_its_own() {
    let scratch = Scratch::new("auto-free-wal-dir");
    let dir = scratch.join("wal");
    let flags = ["--auto-free-retention=1h", &format!("--wal-dir={}", dir.display())];
    let launch = Launch::new(&scratch.data()).flags(&flags);
    let Some(launch) = with_small_disk(launch, &dir, 130) else { return };
    let server = launch.start();
    let client = server.client();
    for _ in 0..150 {
        client.put(b"k", &vec![b'v'; 1 << 20]).expect("the log stays small");
    }
    assert!(server.metrics()["etcd_server_auto_free_disk_available_bytes"] < 130e6);
}

#[test]
fn one_full_disk_stops_writes_only_while_the_quorum_needs_it() {
    let scratch = Scratch::new("auto-free-mount");
    if on_small_disk(&scratch, 1).is_none() {
        return;
    }
    let mut cluster = Cluster::start("auto-free-quorum", 0, &["--auto-free-retention=1s"]);
    cluster.start_together(0..3, |cluster, number| {
        let launch = cluster.launch(number, 3, "new");
        match number {
            0 => with_small_disk(launch, &cluster.data(0), 100).expect("a mount"),
            _ => launch,
        }
    });
    let request = pb::MoveLeaderRequest { target_id: cluster.id(0) };
    eventually("the full member leads", || {
        let leader = cluster.leader();
        let client = cluster.server(leader).client();
        let moves = || client.call::<pb::MoveLeaderResponse>("Maintenance/MoveLeader", &request);
        leader == 0 || moves().is_ok()
    });
    cluster.server_mut(0).wait_for_text("is short of disk space");
    eventually("another leader", || cluster.leader() != 0);
    let client = cluster.server(1).client();
    cluster.put(1, "k");
    for _ in 0..150 {
        assert_ne!(client.put(b"k", b"v"), Err(no_space()));
    }

    cluster.stop(2);
    eventually("the alarm", || client.put(b"k", b"v") == Err(no_space()));
    cluster.server_mut(1).wait_for_text("database space exceeded: the disk of n0 is full");
    let is_full = || cluster.server(0).metrics()["etcd_server_auto_free_disk_full"] == 1.0;
    eventually("the gauge of the full disk", is_full);
    eventually("a deletion", || client.delete(b"k").ok());
    cluster.restart(2);
    cluster.put(1, "again");
}

#[test]
fn settings_that_would_drop_history_or_rules_by_mistake_are_rejected() {
    let scratch = Scratch::new("auto-free-mistakes");
    for (flags, expected) in [
        (&["--auto-free-retention=300ns"][..], "would keep no history"),
        (&["--auto-free-retention=-5m"], "is negative"),
        (&["--prefix-quotas=/a keys=1", "--prefix-quotas=/b keys=1"], "is given twice"),
    ] {
        let log = Launch::new(&scratch.data()).flags(flags).end().log();
        assert!(log.contains(expected), "{log}");
    }
}

#[test]
fn a_snapshot_file_without_space_does_not_hold_up_the_wal() {
    let scratch = Scratch::new("auto-free-last-byte");
    let Some(launch) = on_small_disk(&scratch, 140) else { return };
    let mut server = launch.flags(&["--auto-free-retention=1h", "--snapshot-count=30"]).start();
    let client = server.client();
    let commit = || client.call::<pb::HashResponse>("Maintenance/Hash", &pb::HashRequest {});
    // This leaves free pages, so that later commits need no space.
    client.put(b"k", &vec![b'v'; 500_000]).expect("a put");
    commit().expect("a commit");
    let revision = client.put(b"k", b"v").expect("a put");
    compact(&client, revision, true);

    let ballast = format!("/proc/{}/root{}/ballast", server.pid(), scratch.data().display());
    let mut file = std::fs::File::create(ballast).expect("a file");
    for _ in 0..40 {
        std::io::copy(&mut std::io::repeat(0), &mut file).expect_err("a full disk");
        client.delete(b"none").expect("a deletion");
        commit().expect("a commit");
    }
    file.set_len(0).expect("space");
    eventually("a put", || client.put(b"k", b"v").ok());
    server.wait_for("saved snapshot to disk");
}
