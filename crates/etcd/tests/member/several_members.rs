//! Tests of multi-member clusters: RPCs through any member, failures, and membership changes.

use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use bytes::Bytes;
use testkit::etcd::embedded::run;
use testkit::etcd::{Client, Cluster, Failure, Outcome, refused};
use testkit::grpc::{Connection, Windows};
use testkit::{eventually, eventually_within, http, in_time};
use tokio::net::TcpStream;

use crate::operator_errors::list;
use crate::support::{
    NO_HEALTH_CHECK, add_learner, add_member, assert_contains, empty, kill_all, promote_member,
    put_through_each, remove_member, wait_until_known, with_one_leader,
};

#[test]
fn a_cluster_of_three_survives_the_loss_of_any_member() {
    let mut cluster = Cluster::start("three", 3, &[]);
    put_through_each(&cluster, "k");
    assert_eq!(cluster.agree(), 3);
    for round in 0..3 {
        let leader = cluster.leader();
        let server = cluster.take(leader);
        // The leader is killed, then one stops, then a follower is killed.
        match round {
            0 => drop(server.kill()),
            1 => assert_eq!(server.terminate().signal(), Some(15)),
            _ => {
                let follower = cluster.running()[0];
                cluster.insert(leader, server);
                drop(cluster.take(follower).kill());
            }
        }
        put_through_each(&cluster, &format!("without {round} "));
        let stopped = (0..3).find(|number| !cluster.running().contains(number)).expect("one");
        cluster.run(stopped, 3);
        let client = cluster.server(stopped).client();
        let key = format!("without {round} {}", (stopped + 1) % 3);
        assert!(client.get(key.as_bytes()).expect("a linearizable read").is_some());
    }
    assert_eq!(cluster.agree(), 9);
}

/// A cluster of [`with_one_leader`] that has no leader after this time is waiting for its election
/// timeout.
const BEFORE_ELECTIONS: Duration = Duration::from_secs(45);

#[test]
fn a_leader_that_stops_transfers_leadership() {
    let mut cluster = with_one_leader("hand-over", 3, &[]);
    let leader = cluster.leader();
    let id = cluster.id(leader);
    let term = cluster.server(leader).client().status().raft_term;
    let end = cluster.take(leader).terminate();
    assert_eq!(end.signal(), Some(15), "{}", end.log());
    let next = cluster.leader();
    cluster.put(next, "k");
    assert_eq!(cluster.server(next).client().status().raft_term, term + 1);
    assert_contains(
        &cluster.take(next).quit().log(),
        &format!("[term {term}] received MsgTimeoutNow from {id:x}"),
    );
}

#[test]
fn members_do_not_wait_for_a_leader_that_is_gone() {
    let mut cluster = with_one_leader("gone", 3, &[]);
    for round in 0..2 {
        let leader = cluster.leader();
        let id = cluster.id(leader);
        drop(cluster.take(leader).kill());
        let other = cluster.running()[0];
        eventually_within(BEFORE_ELECTIONS, "another leader", || {
            let new_leader = cluster.server(other).client().status().leader;
            new_leader != 0 && new_leader != id
        });
        let next = cluster.leader();
        cluster.server_mut(next).wait_for_text(&format!("forgetting leader {id:x}"));
        cluster.put(next, &format!("k{round}"));
        cluster.run(leader, 3);
    }
    assert_eq!(cluster.agree(), 2);
}

#[test]
fn leadership_moves() {
    let cluster = with_one_leader("move", 3, &[]);
    let leader = cluster.leader();
    let follower = cluster.follower();
    let request = pb::MoveLeaderRequest { target_id: cluster.id(follower) };
    let move_leader = |through: usize| {
        let client = cluster.server(through).client();
        client.call::<pb::MoveLeaderResponse>("Maintenance/MoveLeader", &request)
    };
    let not_leader = Failure::Status(9, "etcdserver: not leader".to_owned());
    assert_eq!(move_leader(follower), Err(not_leader));
    assert_eq!(move_leader(leader), Ok(pb::MoveLeaderResponse { header: None }));
    assert_eq!(cluster.leader(), follower);
    cluster.put(leader, "k");
}

#[test]
fn members_come_and_go() {
    let mut cluster = Cluster::start("come-and-go", 3, &[]);
    cluster.put(0, "before");
    let follower = cluster.follower();
    let added = add_member(&cluster, follower, 3, true);
    assert_eq!(added.members.len(), 4);
    let id = added.member.expect("the member").id;
    wait_until_known(&cluster, id);

    cluster.run(3, 4);
    assert_eq!(cluster.id(3), id);
    let learner = cluster.server(3).client();
    let rejected = Failure::Status(9, "etcdserver: rpc not supported for learner".to_owned());
    assert_eq!(learner.put(b"k", b"v"), Err(rejected));
    assert!(learner.status().is_learner);

    let promoted = promote_member(&cluster, follower, id);
    assert!(promoted.members.iter().all(|member| !member.is_learner));
    cluster.put(3, "after");
    assert_eq!(cluster.agree(), 2);

    let leader = cluster.leader();
    let removed = remove_member(&cluster, 3, cluster.id(leader));
    assert_eq!(removed.members.len(), 3);
    let end = cluster.take(leader).wait();
    let removal = "the member has been permanently removed from the cluster";
    assert_eq!((end.code(), end.errors().contains(&removal.to_owned())), (0, true));
    cluster.put(3, "without");
    assert_eq!(cluster.agree(), 3);
    let mut names: Vec<String> = cluster.list(3).into_iter().map(|member| member.name).collect();
    names.sort();
    assert_eq!(names.len(), 3);
    assert!(!names.contains(&format!("n{leader}")));
    // The removed member still has its data, and is notified of its removal again.
    let end = match cluster.launch(leader, 4, "existing").run() {
        Outcome::Ended(end) => end,
        Outcome::Serving(server) => server.wait(),
    };
    assert_eq!((end.code(), end.errors().contains(&removal.to_owned())), (0, true));
}

#[test]
fn a_removed_url_can_be_added_again_at_once() {
    let cluster = Cluster::start("add-again", 1, &[]);
    for _ in 0..5 {
        let id = add_member(&cluster, 0, 1, true).member.expect("a member").id;
        remove_member(&cluster, 0, id);
    }
}

#[test]
fn any_member_accepts_a_promotion() {
    let mut cluster = with_one_leader("promotion", 3, &[NO_HEALTH_CHECK]);
    let leader = cluster.leader();
    let follower = cluster.follower();
    let learner = add_learner(&cluster, leader, 3);
    let promote = |cluster: &Cluster, id: u64| {
        let address = cluster.peer_url(follower).replace("http://", "");
        http(address, &format!("POST /members/promote/{id}"))
    };
    assert_eq!(promote(&cluster, 7), (404, "membership: ID not found\n".to_owned()));
    let not_ready =
        "etcdserver: can only promote a learner member which is in sync with leader\n".to_owned();
    assert_eq!(promote(&cluster, learner), (412, not_ready));
    cluster.run(3, 4);
    let members = eventually("the learner is ready", || {
        let (status, members) = promote(&cluster, learner);
        (status == 200).then_some(members)
    });
    assert!(members.contains(&format!(r#""id":{learner},"#)), "{members}");
    assert!(!members.contains("isLearner"), "{members}");
    // The leader counts promotions.
    let metrics = cluster.server(leader).metrics();
    assert_eq!(metrics["etcd_server_learner_promote_successes"], 1.0);
    let reason = "etcd_server_learner_promote_failures{Reason=\"membership: ID not found\"}";
    assert_eq!(metrics[reason], 1.0);
}

#[test]
fn a_member_with_another_url_is_found() {
    let mut cluster = Cluster::start("update", 3, &[]);
    let moved = format!("http://{}:3380", cluster.host);
    let request = pb::MemberUpdateRequest { id: cluster.id(2), peer_urls: vec![moved.clone()] };
    let through = (cluster.leader() + 1) % 2;
    let _: pb::MemberUpdateResponse = cluster.change(through, "Cluster/MemberUpdate", &request);
    drop(cluster.take(2).kill());
    let launch = cluster.launch(2, 3, "existing").flags(&["--listen-peer-urls", &moved]);
    cluster.insert(2, launch.start());
    cluster.put(2, "k");
    assert_eq!(cluster.agree(), 1);
}

/// Grants a lease, and attaches a key to it. Both requests go out in one write, so the member
/// proposes them together, and the lease cannot expire between them.
fn put_with_lease(address: &str, key: &'static str, lease: i64, ttl: i64) {
    run(in_time("a key with a lease", async {
        let socket = TcpStream::connect(address).await.expect("the member listens");
        let windows = Windows { stream: None, connection: 1 << 16 };
        let (connection, _) = Connection::over(socket, windows).await.expect("a connection");
        let open = async |path| connection.open(path, &[]).await.expect("a call");
        let mut grant = open("/etcdserverpb.Lease/LeaseGrant").await;
        let mut put = open("/etcdserverpb.KV/Put").await;
        // The connection's task writes only when this one waits for a response.
        grant.send(&pb::LeaseGrantRequest { ttl, id: lease }, true).expect("an open call");
        let request = pb::PutRequest { key: key.into(), lease, ..Default::default() };
        put.send(&request, true).expect("an open call");
        grant.answer::<pb::LeaseGrantResponse>().await.expect("a lease");
        put.answer::<pb::PutResponse>().await.expect("a put");
    }));
}

#[test]
fn leases_work_through_any_member() {
    const TTL: i64 = 600;
    let cluster = Cluster::start("leases", 3, &[]);
    let leader = cluster.leader();
    let follower = cluster.follower();
    let client = cluster.server(follower).client();
    let time_to_live = |number: usize, id: i64| -> pb::LeaseTimeToLiveResponse {
        let request = pb::LeaseTimeToLiveRequest { id, keys: true };
        cluster.server(number).client().call("Lease/LeaseTimeToLive", &request).expect("an answer")
    };
    let renew = |id: i64| -> pb::LeaseKeepAliveResponse {
        let mut stream = client.stream("Lease/LeaseKeepAlive", &pb::LeaseKeepAliveRequest { id });
        stream.next().expect("an answer")
    };
    let address = &cluster.server(follower).address;
    let [long, short] = [1, 2];
    put_with_lease(address, "long", long, TTL);
    for number in [leader, follower] {
        let lease = time_to_live(number, long);
        assert!(lease.ttl >= 0 && lease.granted_ttl == TTL, "{lease:?}");
        assert_eq!(lease.keys, [Bytes::from_static(b"long")]);
        assert_eq!(time_to_live(number, 8).ttl, -1);
    }

    put_with_lease(address, "short", short, 2);
    eventually("the end of the lease", || client.get(b"short").expect("a read").is_none());
    assert_eq!(renew(short).ttl, 0);

    // The other lease has aged meanwhile. Renewing it through the follower gives it more time at
    // the leader.
    eventually("an older lease", || time_to_live(leader, long).ttl < TTL - 1);
    let before_renewal = Instant::now();
    let renewed = renew(long);
    assert_eq!((renewed.id, renewed.ttl), (long, TTL));
    let ttl = time_to_live(leader, long).ttl;
    // The time to live is rounded down.
    let least = TTL - 1 - before_renewal.elapsed().as_secs().cast_signed();
    assert!(ttl >= least, "{ttl} is less than {least}");
    assert!(client.get(b"long").expect("a read").is_some());
}

#[test]
fn a_lagging_member_gets_a_snapshot() {
    let flags = ["--snapshot-count=10", "--snapshot-catchup-entries=5", NO_HEALTH_CHECK];
    let mut cluster = with_one_leader("behind", 3, &flags);
    let leader = cluster.leader();
    let lagging = cluster.follower();
    drop(cluster.take(lagging).kill());
    for number in 0..100 {
        cluster.put(leader, &format!("k{number}"));
    }
    cluster.run(lagging, 3);
    assert_eq!(cluster.agree(), 100);
    let added = add_member(&cluster, leader, 3, false);
    wait_until_known(&cluster, added.member.expect("the new member").id);
    cluster.run(3, 4);
    cluster.put(3, "k100");
    assert_eq!(cluster.agree(), 101);
    for (member, name) in [
        (leader, "etcd_disk_backend_snapshot_duration_seconds_count"),
        (lagging, "etcd_snap_db_save_total_duration_seconds_count"),
        (lagging, "etcd_snap_db_fsync_duration_seconds_count"),
    ] {
        assert!(cluster.server(member).metrics()[name] > 0.0, "{name}");
    }
    let end = cluster.take(lagging).quit();
    assert!(end.log().contains("applied snapshot"), "{}", end.log());
    // State received in a snapshot survives a crash.
    cluster.run(lagging, 4);
    assert_eq!(cluster.agree(), 101);
}

/// The leader has only the last few megabytes of these entries in memory.
#[test]
fn a_lagging_member_gets_large_entries_from_the_wal() {
    let mut cluster = with_one_leader("files", 3, &[]);
    let leader = cluster.leader();
    let lagging = cluster.follower();
    drop(cluster.take(lagging).kill());
    let client = cluster.server(leader).client();
    let value = |number: u8| vec![number; 1_000_000];
    for number in 0..12 {
        client.put(&[b'k', number], &value(number)).expect("a put");
    }
    cluster.run(lagging, 3);
    let client = cluster.server(lagging).client();
    for number in 0..12 {
        assert!(
            client
                .get(&[b'k', number])
                .expect("a read")
                .is_some_and(|stored| stored == value(number))
        );
    }
    let log = cluster.take(lagging).quit().log();
    assert!(!log.contains("applied snapshot"), "{log}");
}

#[test]
fn force_new_cluster_restarts_one_member_alone() {
    let mut cluster = Cluster::start("alone", 3, &["--backend-batch-interval=1h"]);
    // Neither the WAL nor the database shows this last entry as committed.
    cluster.put(0, "k");
    let id = cluster.id(0);
    kill_all(&mut cluster, 0..3);
    let launch = cluster.launch(0, 3, "new").flags(&["--force-new-cluster"]);
    cluster.insert(0, launch.start());
    let list = cluster.list(0);
    assert_eq!((list.len(), list[0].id), (1, id));
    cluster.put(0, "alone");
    drop(cluster.take(0).kill());
    cluster.run(0, 3);
    let client = cluster.server(0).client();
    for key in ["k", "alone"] {
        assert!(client.get(key.as_bytes()).expect("a read").is_some(), "{key}");
    }
}

#[test]
fn a_non_member_is_rejected() {
    let mut cluster = Cluster::start("refused", 3, &[]);
    let non_member = cluster.launch(3, 4, "existing").end();
    let text = refused(&non_member);
    assert!(
        text.starts_with("error validating peerURLs {ClusterID:")
            && text.ends_with("}: member count is unequal"),
        "{text}"
    );
    let initial = list(&cluster, &[("n0", 0), ("n1", 1), ("n3", 3)]);
    let other = cluster.launch(3, 2, "existing").flags(&["--initial-cluster", &initial]);
    let text = refused(&other.end());
    assert!(text.contains("PeerURLs: no match found for existing member ("), "{text}");

    let id = cluster.id(2);
    // The new process may query any member, so all must know that this one has started.
    cluster.agree();
    empty(&mut cluster, 2);
    let text = refused(&cluster.launch(2, 3, "new").end());
    assert_eq!(text, format!("member {id:x} has already been bootstrapped"));

    kill_all(&mut cluster, 0..2);
    let text = refused(&cluster.launch(2, 3, "existing").end());
    assert_eq!(
        text,
        "cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs"
    );
}

#[test]
fn a_client_sees_one_cluster() {
    let cluster = with_one_leader("one", 3, &[]);
    let headers: Vec<pb::ResponseHeader> = (0..3)
        .map(|number| cluster.server(number).client().status().header.expect("a header"))
        .collect();
    assert!(headers.iter().all(|header| header.cluster_id == headers[0].cluster_id));
    for number in 0..3 {
        eventually("common version", || {
            let version = cluster.server(number).page("/version");
            let expected = r#"{"etcdserver":"3.7.5","etcdcluster":"3.7.0","storage":"3.7.0"}"#;
            version == expected
        });
    }
    for number in 0..3 {
        let address = cluster.host.address(cluster.place(number).peer_port());
        let page = http(address, "GET /downgrade/enabled");
        assert_eq!(page, (200, "false".to_owned()));
        let downgrade = cluster.server(number).client().status().downgrade_info;
        assert_eq!(downgrade, Some(pb::DowngradeInfo::default()));
    }
    let clients: Vec<Client> = (0..3).map(|number| cluster.server(number).client()).collect();
    // All members must show at once what one of them has acknowledged.
    for number in 0..30 {
        let key = format!("k{number}");
        clients[number % 3].put(key.as_bytes(), b"v").expect("a write");
        for client in &clients {
            assert!(client.get(key.as_bytes()).expect("a read").is_some());
        }
    }
}

#[test]
fn a_first_join_that_fails_creates_no_database_and_removes_none() {
    let mut cluster = Cluster::start("failed-join", 1, &[]);
    let joining = cluster.launch(1, 2, "existing");
    let database = cluster.data(1).join("member/snap/db");
    let text = refused(&joining.end());
    assert!(text.contains("error validating peerURLs"), "{text}");
    assert!(!database.exists());

    drop(cluster.take(0).kill());
    assert!(refused(&joining.end()).contains("cannot fetch cluster info"));
    assert!(!database.exists());

    std::fs::write(&database, b"").expect("the file of an interrupted start");
    assert!(refused(&joining.end()).contains("cannot fetch cluster info"));
    assert!(database.exists());
}
