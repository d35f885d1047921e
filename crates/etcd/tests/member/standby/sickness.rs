//! A standby without space, or with wrong data, says so and does not stop the voters.

use std::fs::{self, File};
use std::io;

use super::*;
use crate::auto_free::no_space;
use crate::corruption::{alarms, alter};
use crate::space::with_small_disk;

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
    assert_refused(run(&cluster, 1..2, "standby status"), "standby over its quota");
    assert_refused(run(&cluster, 1..2, "standby move --yes"), "n1 has no space");

    let client = cluster.server(0).client();
    let request = pb::MemberPromoteRequest { id };
    let promote = || client.call("Cluster/MemberPromote", &request).ok();
    let _: pb::MemberPromoteResponse = eventually("the promotion", promote);
    assert_eq!(eventually("the alarm", || client.put(b"k", b"v").err()), no_space());
    let cause = "the database of n1 has reached its quota";
    assert_refused(run(&cluster, 0..1, "put k v --debug"), &format!("Cause: {cause}"));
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
        (server.metrics()[r#"etcd_server_standby_out_of_space{cause="disk"}"#] > 0.0).then_some(())
    });
    server.wait_for_text("this member has no space: its disk is full");
    cluster.insert(1, server);
    cluster.put(0, "meanwhile");
    eventually("the finding", || {
        run(&cluster, 0..1, "doctor").err().filter(|text| text.contains("n1 has no space"))
    });

    drop(other);
    fs::remove_file(path).expect("space");
    eventually("a sound standby", || run(&cluster, 1..2, "standby status").ok());
    cluster.agree();
    assert_eq!(alarms(&cluster, 0), []);
}

#[test]
fn a_standby_with_other_data_raises_no_alarm_and_stops_no_start() {
    let mut cluster = sites("standby-differs", 1, 1, &[]);
    cluster.agree();
    cluster.take(1).terminate();
    alter(&cluster.data(1));
    cluster.insert(1, standby(&cluster, 1).start());
    cluster.take(0).terminate();
    let checks = ["--corrupt-check-time=200ms", "--feature-gates=InitialCorruptCheck=true"];
    let mut voter = cluster.launch(0, 1, "new").flags(&checks).start();
    voter.wait_for_text("a learner has other data");
    voter.wait_for_text("finished peer corruption check");
    cluster.insert(0, voter);
    assert_eq!(alarms(&cluster, 0), []);
}
