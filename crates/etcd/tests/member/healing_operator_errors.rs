//! Tests of `--self-heal` under an operator's mistakes. The simulator generates many more; these
//! cover the server's part.

use std::fs;
use std::path::Path;

use api::etcdserverpb as pb;
use platform::OsDisk;
use prost::Message as _;
use testkit::etcd::{Cluster, Launch, Server, refused};
use testkit::{copy_dir, eventually};

use crate::corruption::{alter, assert_stopped, await_confirmation};
use crate::healing::{KEYS, assert_copied, assert_logged, assert_replaced, filled, filled_with};
use crate::support::{add_member, empty, grant, remove_member, start_all};

const ALARM: &str = "self-heal: this member needs an operator";
const OTHER_HISTORY: &str = "this member has data that the other members lack";

/// Waits for the alarm that a member shows in its status.
pub(crate) fn alarm(server: &Server) -> String {
    eventually("an alarm", || {
        server.client().status().errors.into_iter().find(|error| error.starts_with("self-heal"))
    })
}

fn volume(cluster: &Cluster, number: usize) -> std::path::PathBuf {
    cluster.data(number).with_extension("volume")
}

fn unmount(cluster: &mut Cluster, number: usize) {
    cluster.take(number).terminate();
    fs::rename(cluster.data(number), volume(cluster, number)).expect("moved");
}

fn mount(cluster: &mut Cluster, number: usize) {
    empty(cluster, number);
    fs::rename(volume(cluster, number), cluster.data(number)).expect("moved");
}

/// Replaces the first record of a bucket in the database of a stopped member.
fn replace_record(data: &Path, bucket: &[u8], value: &[u8]) {
    let path = data.join("member/snap/db");
    let mut db = bolt::Db::open(OsDisk, &path, bolt::Options::default()).expect("a database");
    let key = {
        let tx = db.begin_read();
        let mut cursor = tx.cursor(bucket).expect("read").expect("a bucket");
        cursor.first().expect("read").expect("a row").key.to_vec()
    };
    let mut tx = db.begin_write().expect("write");
    tx.bucket(bucket).expect("read").expect("a bucket").put(&key, value).expect("write");
    tx.commit().expect("commit");
}

#[test]
fn a_copied_configuration_is_rejected_and_removes_no_member() {
    let mut cluster = filled("heal-copy", 3);
    let before = cluster.list(0);
    let list: Vec<_> =
        (0..3).map(|number| format!("n{number}={}", cluster.peer_url(number))).collect();
    let copy = Launch::new(&cluster.data(3))
        .flags(&["--self-heal", "--name", "n0", "--initial-cluster", &list.join(",")])
        .flags(&["--listen-peer-urls", &cluster.peer_url(3)])
        .flags(&["--initial-advertise-peer-urls", &cluster.peer_url(0)]);
    assert!(refused(&copy.end()).contains("a running member answers"));
    assert_eq!(cluster.list(0), before);

    // Nor does the copy take the place of a member that is down for a moment.
    cluster.take(0).terminate();
    let mut waiting = copy.start_waiting();
    waiting.wait_for_text("do not reach this process");
    assert_eq!(cluster.list(1), before);
}

#[test]
fn a_volume_that_returns_heals_again_and_a_removed_member_stays_removed() {
    let mut cluster = filled("heal-volume", 3);
    unmount(&mut cluster, 2);
    cluster.run(2, 3);
    let replacement = cluster.id(2);
    mount(&mut cluster, 2);
    cluster.run(2, 3);
    assert_replaced(&cluster, replacement);

    let id = cluster.id(2);
    cluster.take(2).terminate();
    remove_member(&cluster, 0, id);
    let end = cluster.launch(2, 3, "existing").end();
    assert_eq!(end.code(), 0);
    assert!(end.log().contains("permanently removed"));
}

#[test]
fn a_volume_that_returns_between_removal_and_addition_heals_too() {
    let mut cluster = filled("heal-vacancy", 3);
    let old = cluster.id(2);
    // This learner fills the only learner slot, so the others reject the replacement.
    let added = add_member(&cluster, 0, 3, true);
    unmount(&mut cluster, 2);
    let mut emptied = cluster.launch(2, 3, "new").flags(&["--max-learners=2"]).start_waiting();
    emptied.wait_for_text("proposed to add the learner");
    cluster.insert(2, emptied);
    mount(&mut cluster, 2);

    let mut returned = cluster.launch(2, 3, "new").start_waiting();
    returned.wait_for_text("as many as --max-learners permits");
    returned.kill();
    remove_member(&cluster, 0, added.member.expect("a learner").id);
    cluster.run(2, 3);
    assert_replaced(&cluster, old);
}

/// A cluster that was bootstrapped again on empty volumes, while the real ones are not mounted.
fn bootstrapped_again(name: &str) -> Cluster {
    let mut cluster = filled(name, 3);
    (0..3).for_each(|number| unmount(&mut cluster, number));
    start_all(&mut cluster, &[0, 1, 2]);
    // The stray cluster overtakes the real one, so that only the histories tell them apart.
    (0..3 * KEYS).for_each(|number| cluster.put(0, &format!("stray{number}")));
    cluster
}

#[test]
fn real_data_is_kept_next_to_a_cluster_that_was_bootstrapped_on_empty_volumes() {
    let mut cluster = bootstrapped_again("heal-late");
    let first = cluster.follower();
    mount(&mut cluster, first);
    let mut waiting = cluster.launch(first, 3, "new").start_waiting();
    waiting.wait_for_text(OTHER_HISTORY);
    waiting.kill();

    cluster.running().into_iter().for_each(|number| mount(&mut cluster, number));
    start_all(&mut cluster, &[0, 1, 2]);
    assert_eq!(cluster.agree(), KEYS);
    assert!((0..3).all(|number| !cluster.data(number).join("member/damaged").exists()));
}

#[test]
fn a_member_that_is_ahead_of_a_rolled_back_majority_keeps_its_data() {
    let mut cluster = filled("heal-rollback", 3);
    for number in 0..3 {
        cluster.take(number).terminate();
        copy_dir(&cluster.data(number), &volume(&cluster, number));
    }
    start_all(&mut cluster, &[0, 1, 2]);
    (0..KEYS).for_each(|number| cluster.put(0, &format!("later{number}")));
    assert_eq!(cluster.agree(), 2 * KEYS);
    cluster.take(0).terminate();
    (1..3).for_each(|number| mount(&mut cluster, number));
    start_all(&mut cluster, &[1, 2]);
    let before = cluster.list(1);

    let mut ahead = cluster.launch(0, 3, "new").start_waiting();
    ahead.wait_for_text(OTHER_HISTORY);
    assert_eq!(cluster.list(1), before);
    assert!(!cluster.data(0).join("member/damaged").exists());
}

#[test]
fn a_member_of_another_history_takes_part_in_no_quorum() {
    let mut cluster = bootstrapped_again("heal-apart");
    (0..2).for_each(|number| mount(&mut cluster, number));
    // To Raft, this member and the stray one would be a quorum.
    let mut real = cluster.launch(0, 3, "new").start_waiting();
    real.wait_for("self-heal: refusing the messages of a member with another history");
    real.wait_for_text(OTHER_HISTORY);
    let second = cluster.launch(1, 3, "new").start();
    assert_eq!(second.client().all().expect("a read").1.len(), KEYS);
    assert!(alarm(cluster.server(2)).contains(OTHER_HISTORY));
}

#[test]
fn a_corrupted_member_stays_while_the_quorum_needs_it_and_does_not_force_a_cluster_again() {
    let flags = ["--self-heal", "--corrupt-check-time=200ms", "--strict-reconfig-check=false"];
    let mut cluster = filled_with("heal-needed", 1, &flags);
    cluster.take(0).terminate();
    cluster.insert(0, cluster.launch(0, 1, "new").flags(&["--force-new-cluster"]).start());
    for number in 1..3 {
        add_member(&cluster, 0, number, false);
        (1..number).for_each(|other| drop(cluster.list(other)));
        cluster.run(number, number + 1);
    }
    let old = cluster.id(0);
    cluster.take(2).terminate();
    fs::remove_file(cluster.data(0).join("member/snap/db")).expect("removed");
    assert!(alarm(cluster.server(0)).contains("the quorum needs this member"));
    cluster.put(0, "k0");

    cluster.run(2, 3);
    cluster
        .server_mut(0)
        .wait_for("self-heal: a majority confirms the copy, and it has replaced the database");
    cluster.server_mut(0).wait_for("self-heal: a majority confirms this member's data");
    cluster.take(0).kill();
    cluster.run(0, 3);
    assert_copied(&cluster, 0, old, 1);
    assert_eq!(cluster.list(0).len(), 3);
}

#[test]
fn a_healthy_member_keeps_its_data_and_its_vote_against_two_with_the_same_corruption() {
    // With these flags no member needs a snapshot, which would carry the corruption as it does in
    // etcd.
    let mut cluster = filled_with("heal-twins", 3, &["--self-heal"]);
    cluster.take(2).terminate();
    // This startup confirms the data with all keys.
    cluster.run(2, 3);
    let id = cluster.id(2);
    await_confirmation(&cluster.data(2), KEYS + 1);
    (0..3).for_each(|number| drop(cluster.take(number).terminate()));
    (0..2).for_each(|number| alter(&cluster.data(number)));
    start_all(&mut cluster, &[0, 1]);
    let server = cluster.launch(2, 3, "new").start();
    assert!(alarm(&server).contains("The others may have the same damage"));
    assert!(cluster.list(0).iter().any(|member| member.id == id && !member.is_learner));
}

#[test]
fn hash_checks_cover_leases_and_users() {
    let mut cluster = filled("heal-tables", 3);
    let client = cluster.server(0).client();
    grant(&client, 7, 900).expect("granted");
    let user = pb::AuthUserAddRequest {
        name: "ann".to_owned(),
        password: "secret".to_owned(),
        ..Default::default()
    };
    let _: pb::AuthUserAddResponse = client.call("Auth/UserAdd", &user).expect("added");
    assert_eq!(cluster.agree(), KEYS);

    let lease = api::leasepb::Lease { id: 7, ttl: 901, remaining_ttl: 0 }.encode_to_vec();
    let user = api::authpb::User { name: "ann".into(), ..Default::default() }.encode_to_vec();
    for (number, bucket, record) in [(1, "lease", lease), (2, "authUsers", user)] {
        let old = cluster.id(number);
        cluster.take(number).terminate();
        replace_record(&cluster.data(number), bucket.as_bytes(), &record);
        cluster.run(number, 3);
        assert_copied(&cluster, number, old, 1);
    }
}

#[test]
fn a_dry_run_reports_and_changes_nothing() {
    let mut cluster = filled("heal-dry", 3);
    let before = cluster.list(0);
    cluster.take(2).terminate();
    alter(&cluster.data(2));
    let flags = ["--self-heal-dry-run", "--feature-gates=InitialCorruptCheck=false"];
    let server = cluster.launch(2, 3, "existing").flags(&flags).start();
    assert!(alarm(&server).contains("would now be repaired or replaced"));
    let ids = |members: Vec<pb::Member>| members.iter().map(|member| member.id).collect::<Vec<_>>();
    assert_eq!(ids(cluster.list(0)), ids(before));
    assert_stopped(&server);
    assert_logged(server, ALARM);
}
