//! Tests a member whose disk stalls.

use api::etcdserverpb as pb;
use testkit::etcd::Failure;
use testkit::eventually;
use testkit::injection::{self, Injection};

use crate::auth::{add_users, enable, login};
use crate::support::{NO_HEALTH_CHECK, add_member, led_by_first, with_one_leader};

/// Makes each fsync of a process take an hour, until the result is dropped.
fn stall_syncs(pid: u32) -> Result<Injection, String> {
    Injection::start(pid, "fdatasync", "delay_enter=3600000000")
}

#[test]
fn a_leader_whose_disk_stalls_steps_down() {
    if let Some(reason) = injection::missing() {
        return testkit::skip(&format!("a stalled disk, since strace cannot attach: {reason}"));
    }
    // Only the leader itself can bring about another leader.
    let mut cluster = led_by_first("stall", 3, &[]);
    cluster.put(0, "before");
    let leader = cluster.leader();
    let id = cluster.id(leader);
    let others: Vec<usize> = (0..3).filter(|number| *number != leader).collect();
    let stall = stall_syncs(cluster.server(leader).pid()).expect("strace attaches");
    for other in &others {
        cluster.put(*other, &format!("stalled {other}"));
    }
    eventually("another leader", || {
        let leaders = others.iter().map(|other| cluster.server(*other).client().status().leader);
        leaders.into_iter().all(|leader_id| leader_id != 0 && leader_id != id)
    });
    for other in &others {
        cluster.put(*other, &format!("led by another {other}"));
    }
    drop(stall);
    assert_eq!(cluster.agree(), 5);
    let end = cluster.take(leader).quit();
    assert!(end.log().contains("its disk has stalled"), "{}", end.log());
}

#[test]
fn a_leader_with_a_slow_disk_knows_each_change_that_a_follower_has_acknowledged() {
    if let Some(reason) = injection::missing() {
        return testkit::skip(&format!("a stalled disk, since strace cannot attach: {reason}"));
    }
    let cluster = with_one_leader("slow-changes", 3, &[NO_HEALTH_CHECK]);
    let follower = cluster.follower();
    let pid = cluster.server(cluster.leader()).pid();
    let _slow = Injection::start(pid, "fdatasync", "delay_enter=200000").expect("strace attaches");
    let client = cluster.server(follower).client();
    let refusal_to_promote = |id| {
        let request = pb::MemberPromoteRequest { id };
        match client.call::<pb::MemberPromoteResponse>("Cluster/MemberPromote", &request) {
            Err(Failure::Status(_, text)) => text,
            other => panic!("{other:?}"),
        }
    };
    for number in 3..6 {
        let id = add_member(&cluster, follower, number, true).member.expect("the learner").id;
        assert!(refusal_to_promote(id).ends_with("in sync with leader"));
        let _: pb::MemberRemoveResponse =
            cluster.change(follower, "Cluster/MemberRemove", &pb::MemberRemoveRequest { id });
        assert_eq!(refusal_to_promote(id), "etcdserver: member not found");
    }
}

#[test]
fn a_member_whose_wal_stalls_serves_the_rescues_of_root() {
    if let Some(reason) = injection::missing() {
        return testkit::skip(&format!("a stalled disk, since strace cannot attach: {reason}"));
    }
    // The member counts a stall in election timeouts, so the one with the usual timeout stalls.
    let cluster = led_by_first("rescue", 3, &["--bcrypt-cost=4"]);
    cluster.make_leader(1);
    let target_id = cluster.id(2);
    add_users(&cluster.server(1).client());
    enable(&cluster.server(1).client());
    let token = login(cluster.server(0), "root");
    let client = |number| cluster.server(number).client().with(&token);
    // Only the WAL stalls, because a defragmentation writes the database, as in etcd.
    let pid = cluster.server(0).pid();
    let _stall = Injection::on_threads(pid, &["disk"], "fdatasync", "delay_enter=3600000000")
        .expect("strace attaches");
    let value = b"a write that only the others have synced";
    let revision = client(1).put(b"a", value).expect("a quorum");

    let stalled = client(0);
    // The first request catches up, unless the member has already stopped applying.
    let hash: pb::HashResponse =
        stalled.call("Maintenance/Hash", &pb::HashRequest {}).expect("a hash");
    let is_applied = testkit::etcd::revision(hash.header) == revision;
    let mut snapshot = stalled.stream("Maintenance/Snapshot", &pb::SnapshotRequest {});
    let mut file = Vec::new();
    loop {
        let chunk: pb::SnapshotResponse = snapshot.next().expect("a chunk");
        file.extend(chunk.blob);
        if chunk.remaining_bytes == 0 {
            break;
        }
    }
    assert_eq!(file.windows(value.len()).any(|bytes| bytes == value), is_applied);
    let defragmented = stalled.call("Maintenance/Defragment", &pb::DefragmentRequest {});
    defragmented.map(|_: pb::DefragmentResponse| ()).expect("a defragmentation");
    let request = pb::MoveLeaderRequest { target_id };
    let moved = stalled.call::<pb::MoveLeaderResponse>("Maintenance/MoveLeader", &request);
    assert_eq!(moved, Err(Failure::Status(9, api::Error::NotLeader.to_string())));
}
