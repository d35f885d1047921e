//! Tests how a full database frees itself.

use testkit::etcd::{Client, Cluster, Failure, Launch};
use testkit::{Scratch, eventually};

use crate::space::on_small_disk;

pub(crate) fn no_space() -> Failure {
    Failure::Status(8, "etcdserver: mvcc: database space exceeded".to_owned())
}

/// Puts values of this size until one is refused.
fn fill(client: &Client, bytes: usize, key: impl Fn(usize) -> String) -> usize {
    let value = vec![b'v'; bytes];
    let is_refused =
        |number: &usize| client.put(key(*number).as_bytes(), &value) == Err(no_space());
    (0..5000).find(is_refused).expect("a refused put")
}

#[test]
fn the_alarm_ends_when_the_last_member_has_freed_its_database() {
    let cluster =
        Cluster::start("auto-free", 3, &["--unsafe-no-fsync", "--quota-backend-bytes=3000000"]);
    let client = cluster.server(0).client();
    let alarms = || client.status().errors.iter().filter(|it| it.contains("NOSPACE")).count();
    // Each member refuses a write, and so raises its own alarm.
    fill(&client, 20_000, |number| format!("k{}", number % 10));
    for number in 0..3 {
        let other = cluster.server(number).client();
        eventually("an alarm", || {
            (other.put(b"k", &[0; 1 << 20]).is_err() && alarms() > number).then_some(())
        });
    }
    eventually("three alarms", || (alarms() == 3).then_some(()));
    let keys = eventually("the keys", || client.all().ok());
    for number in 0..3 {
        assert_eq!(client.put(b"k", b""), Err(no_space()));
        crate::live_settings::set(
            cluster.server(number),
            &serde_json::json!({"auto-free-retention": "1s"}),
        );
        eventually("one alarm less", || (alarms() == 2 - number).then_some(()));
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
    eventually("a compaction", || (compacted() >= count as f64).then_some(()));
    assert!(client.all().expect("the keys").1.len() >= count);
    for number in 0..count {
        client.delete(key(number).as_bytes()).expect("a deletion");
    }
    eventually("room", || client.put(b"k", b"").ok());
}

#[test]
fn writes_stop_while_the_disk_has_room_for_a_defragmentation() {
    let scratch = Scratch::new("auto-free-disk");
    let Some(launch) = on_small_disk(&scratch, 400) else { return };
    let mut server = launch.flags(&["--auto-free-retention=1s"]).start();
    let client = server.client();
    let count = fill(&client, 256 << 10, |number| number.to_string());
    server.wait_for_text("the disk is nearly full");
    let request = api::etcdserverpb::DefragmentRequest {};
    let _: api::etcdserverpb::DefragmentResponse =
        client.call("Maintenance/Defragment", &request).expect("the copy fits");
    for number in 0..count {
        client.delete(number.to_string().as_bytes()).expect("a deletion");
    }
    eventually("room", || client.put(b"k", b"").ok());
}

#[test]
fn settings_that_would_drop_history_or_rules_by_mistake_are_refused() {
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
