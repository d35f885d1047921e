//! A standby that is out of space or has diverged reports it, and does not stop the voters.

use std::fs::{self, File};
use std::io;

use super::*;
use crate::auto_free::no_space;
use crate::corruption::{alarms, alter, assert_stopped};
use crate::space::with_small_disk;
use crate::support::try_promote;

/// Writes 2 MiB through a member.
fn write(cluster: &Cluster, through: usize) {
    let client = cluster.server(through).client();
    for number in 0..16 {
        client.put(&[number], &vec![b'v'; 128 << 10]).expect("a put");
    }
}

#[test]
fn the_quota_of_a_standby_counts_only_after_its_promotion() {
    let mut cluster = sites("standby-quota", 1, 0, &[]);
    let id = add_learner(&cluster, 1);
    let mut server = standby(&cluster, 1).flags(&["--quota-backend-bytes=1000000"]).start();
    write(&cluster, 0);
    server.wait_for_text("this member has no space: its database has reached its quota");
    cluster.insert(1, server);
    write(&cluster, 1);
    assert_eq!(alarms(&cluster, 0), []);
    assert_rejected(run(&cluster, 1..2, "standby status"), "standby over its quota");
    assert_rejected(run(&cluster, 1..2, "standby move --yes"), "n1 has no space");

    let client = cluster.server(0).client();
    eventually("the promotion", || try_promote(&client, id).ok());
    assert_eq!(eventually("the alarm", || client.put(b"k", b"v").err()), no_space());
    let cause = "the database of n1 has reached its quota";
    assert_rejected(run(&cluster, 0..1, "put k v --debug"), &format!("Cause: {cause}"));
    cluster.take(0).wait_for_text(cause);
}

#[test]
fn a_standby_waits_on_a_full_disk_and_then_catches_up() {
    let mut cluster = sites("standby-full", 1, 0, &[]);
    add_learner(&cluster, 1);
    let Some(launch) = with_small_disk(standby(&cluster, 1), &cluster.data(1), 140) else { return };
    let mut server = launch.start();
    // The volume is mounted only for the member's process.
    let path = format!("/proc/{}/root{}/other", server.pid(), cluster.data(1).display());
    let mut other = File::create(&path).expect("a file on the volume");
    eventually("a write that waits", || {
        io::copy(&mut io::repeat(0), &mut other).expect_err("a full disk");
        write(&cluster, 0);
        server.metrics()[r#"etcd_server_standby_out_of_space{cause="disk"}"#] > 0.0
    });
    server.wait_for_text(r#""msg":"the disk is full, and a write waits"#);
    server.wait_for_text("this member has no space: its disk is full");
    cluster.insert(1, server);
    cluster.put(0, "meanwhile");
    eventually("the finding", || {
        run(&cluster, 0..1, DOCTOR).err().filter(|text| text.contains("n1 has no space"))
    });

    drop(other);
    fs::remove_file(path).expect("space");
    eventually("a sound standby", || run(&cluster, 1..2, "standby status").ok());
    cluster.agree();
    assert_eq!(alarms(&cluster, 0), []);
}

/// A voter and its standbys, of which the last has diverged.
fn with_altered_standby(name: &str, standbys: usize) -> Cluster {
    let mut cluster = sites(name, 1, standbys, &[]);
    cluster.agree();
    cluster.take(standbys).terminate();
    alter(&cluster.data(standbys));
    cluster.insert(standbys, standby(&cluster, standbys).start());
    assert_stopped(cluster.server(standbys));
    cluster
}

#[test]
fn a_move_is_rejected_until_the_standby_with_other_data_is_removed() {
    let cluster = with_altered_standby("standby-differs-move", 2);
    let assert_no_move = || {
        let rejection = run(&cluster, 1..3, "standby move --yes").expect_err("a refusal");
        assert_contains(&rejection, "the data of n2 is damaged");
        assert_eq!(voters(&cluster, 0), ["n0"]);
    };
    assert_no_move();
    eventually("the finding", || {
        run(&cluster, 0..1, DOCTOR).err().filter(|text| text.contains("n2 has stopped serving"))
    });
    cluster.put(0, "second");
    let compact = format!("compaction {}", header(&cluster, 0).revision);
    run(&cluster, 0..1, &compact).expect("a compaction");
    assert_no_move();

    run(&cluster, 0..1, &format!("member remove {:x}", cluster.id(2))).expect("a removal");
    cluster.put(1, "third");
    run(&cluster, 1..2, "standby move --yes").expect("a move");
    assert_eq!(voters(&cluster, 1), ["n1"]);
}

#[test]
fn a_standby_with_other_data_stops_no_start_raises_no_alarm_and_is_not_promoted() {
    let mut cluster = with_altered_standby("standby-differs", 1);
    let id = cluster.id(1);
    cluster.take(0).terminate();
    let checks = ["--corrupt-check-time=200ms", "--feature-gates=InitialCorruptCheck=true"];
    let mut voter = cluster.launch(0, 1, "new").flags(&checks).start();
    voter.wait_for_text("finished peer corruption check");
    cluster.insert(0, voter);
    let series = format!(r#"etcd_server_learner_data_differs{{server_id="{id:x}"}}"#);
    let is_shown = |cluster: &Cluster| cluster.server(0).metrics().contains_key(&series);
    eventually("the metric", || is_shown(&cluster));
    assert_eq!(alarms(&cluster, 0), []);

    let rejection = run(&cluster, 0..1, &format!("member promote {id:x}")).expect_err("a refusal");
    assert_contains(&rejection, "can only promote a learner member which is in sync");
    // Its log is still complete, but it can no longer report its data.
    cluster.take(1).terminate();
    let rejection = run(&cluster, 0..1, &format!("member promote {id:x}")).expect_err("a refusal");
    assert_contains(&rejection, "can only promote a learner member which is in sync");
    run(&cluster, 0..1, &format!("member remove {id:x}")).expect("a removal");
    assert!(!is_shown(&cluster));
}
