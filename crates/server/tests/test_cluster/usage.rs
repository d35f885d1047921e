//! Starts, stops and restarts members. All async tests have a current-thread runtime, whose clients
//! are frozen while a method of the cluster runs.

use std::io::ErrorKind;
use std::net::TcpStream;
use std::time::Instant;

use server::{Config, LaunchError, Member, TestCluster, Url};
use testkit::{PATIENCE, eventually, eventually_async};
use tokio::net::TcpSocket;

use crate::{connect, put};

async fn value_at(cluster: &TestCluster, index: usize) -> Vec<u8> {
    let client = connect(&cluster.endpoints()[index..=index]).await;
    let found = eventually_async("a read", async || client.get("k").await.ok()).await;
    found.kvs[0].value.to_vec()
}

#[tokio::test]
async fn the_status_is_a_copy_of_what_clients_are_told() {
    let cluster = TestCluster::start(1).expect("a cluster");
    let member = cluster.member(0).expect("it runs");
    let before = member.status();
    let client = connect(&cluster.endpoints()).await;
    let header = client.put("k", "v").await.expect("a put").header.expect("a header");
    let status = eventually("the applied index", || {
        Some(member.status()).filter(|status| status.applied_index() > before.applied_index())
    });
    assert_eq!((before.revision(), status.revision()), (1, header.revision));
    assert_eq!((status.cluster_id(), status.member_id()), (header.cluster_id, header.member_id));
    assert_eq!((status.leader(), status.term()), (Some(header.member_id), header.raft_term));
    assert!(status.is_leader() && !status.is_learner());
    assert!(status.commit_index() >= status.applied_index());
    assert!(status.db_size() > 0 && status.db_size_in_use() > 0);
}

#[tokio::test]
async fn a_restarted_leader_catches_up_at_the_same_address() {
    let mut cluster = TestCluster::start(3).expect("a cluster");
    let endpoints = cluster.endpoints();
    let client = connect(&endpoints).await;
    put(&client, "first").await;
    let leader = eventually("a leader", || cluster.leader());
    cluster.stop(leader);
    cluster.stop(leader);
    assert!(cluster.member(leader).is_none());
    assert_ne!(eventually("another leader", || cluster.leader()), leader);
    put(&client, "second").await;
    cluster.restart(leader).expect("a restart");
    assert_eq!(cluster.endpoints(), endpoints);
    assert_eq!(value_at(&cluster, leader).await, b"second");
}

#[tokio::test]
async fn a_killed_leader_is_replaced_and_can_be_restarted() {
    let mut cluster = TestCluster::start(3).expect("a cluster");
    let leader = eventually("a leader", || cluster.leader());
    cluster.kill(leader);
    cluster.kill(leader);
    assert!(cluster.member(leader).is_none());
    let next = eventually("another leader", || cluster.leader());
    put(&connect(&cluster.endpoints()[next..=next]).await, "later").await;
    cluster.restart(leader).expect("a restart");
    assert_eq!(value_at(&cluster, leader).await, b"later");
}

#[tokio::test]
async fn an_isolated_leader_serves_stale_keys_until_it_is_reconnected() {
    let cluster = TestCluster::start(3).expect("a cluster");
    let leader = eventually("a leader", || cluster.leader());
    let client = connect(&cluster.endpoints()[leader..=leader]).await;
    put(&client, "first").await;
    cluster.isolate(leader);
    let next = eventually("another leader", || cluster.leader().filter(|index| *index != leader));
    put(&connect(&cluster.endpoints()[next..=next]).await, "second").await;
    let stale = client.get("k").serializable().await.expect("a local read");
    assert_eq!(stale.kvs[0].value, "first");
    cluster.reconnect(leader);
    assert_eq!(value_at(&cluster, leader).await, b"second");
}

#[tokio::test]
async fn a_restart_ends_an_isolation_and_does_not_wait_for_isolated_members() {
    let mut cluster = TestCluster::start(3).expect("a cluster");
    put(&connect(&cluster.endpoints()).await, "kept").await;
    cluster.isolate(0);
    cluster.isolate(1);
    cluster.restart(2).expect("a restart without a majority");
    cluster.restart(0).expect("a restart");
    assert_eq!(value_at(&cluster, 0).await, b"kept");
}

#[tokio::test]
async fn all_members_can_be_stopped_and_restarted_one_by_one() {
    for size in [1, 3] {
        let mut cluster = TestCluster::start(size).expect("a cluster");
        put(&connect(&cluster.endpoints()).await, "kept").await;
        (0..size).for_each(|index| cluster.stop(index));
        assert_eq!(cluster.leader(), None);
        (0..size).for_each(|index| cluster.restart(index).expect("a restart"));
        cluster.restart(0).expect("a restart of a running member");
        for index in 0..size {
            assert_eq!(value_at(&cluster, index).await, b"kept");
        }
    }
}

#[test]
fn a_stopped_member_keeps_its_ports() {
    let mut cluster = TestCluster::start(1).expect("a cluster");
    cluster.stop(0);
    let Config { listen_client_urls, listen_peer_urls, .. } = cluster.config(0);
    for address in [listen_client_urls[0].address(), listen_peer_urls[0].address()] {
        // A child process of another test has a copy of the listener until its exec.
        let refusal = eventually("a refused connection", || TcpStream::connect(address).err());
        assert_eq!(refusal.kind(), ErrorKind::ConnectionRefused);
        let socket = TcpSocket::new_v4().expect("a socket");
        let error = socket.bind(address.parse().expect("an address")).expect_err("it is taken");
        assert_eq!(error.kind(), ErrorKind::AddrInUse);
    }
}

/// Waiting for a leader transfer would take the whole election timeout.
#[tokio::test]
async fn a_cluster_without_a_quorum_is_dropped_without_waiting_for_a_timeout() {
    let mut cluster =
        TestCluster::start_with(3, |config| config.election_ms = 50_000).expect("a cluster");
    let leader = cluster.leader().expect("a leader");
    let client = connect(&cluster.endpoints()[leader..=leader]).await;
    put(&client, "v").await;
    (0..3).filter(|index| *index != leader).for_each(|index| cluster.stop(index));
    let stuck = client.with_timeout(PATIENCE / 1000).put("k", "stuck").await;
    stuck.expect_err("no quorum");
    let started_at = Instant::now();
    drop(cluster);
    assert!(started_at.elapsed().as_secs() < 45, "it has waited for a leader transfer");
}

/// A first leader that stepped down would be replaced only after this election timeout.
#[tokio::test]
async fn the_first_leader_keeps_its_leadership() {
    for _ in 0..5 {
        let cluster =
            TestCluster::start_with(3, |config| config.election_ms = 50_000).expect("a cluster");
        let leader = cluster.leader().expect("a leader");
        let member = cluster.member(leader).expect("it runs");
        let term = member.status().term();
        put(&connect(&cluster.endpoints()).await, "v").await;
        assert_eq!((cluster.leader(), member.status().term()), (Some(leader), term));
    }
}

#[tokio::test]
async fn a_test_adjusts_the_configuration_of_each_member() {
    let adjust = |config: &mut Config| {
        config.name = config.name.replace("member", "mine");
        config.max_request_bytes = 1000;
    };
    let cluster = TestCluster::start_with(3, adjust).expect("a cluster");
    let client = connect(&cluster.endpoints()).await;
    let error = client.put("k", vec![0; 2000]).await.expect_err("it is too large");
    assert!(error.to_string().contains("request is too large"), "{error}");
    let list = eventually_async("the members", async || client.member_list().await.ok()).await;
    let mut names: Vec<_> = list.members.iter().map(|member| member.name.as_str()).collect();
    names.sort_unstable();
    assert_eq!(names, ["mine-0", "mine-1", "mine-2"]);
}

#[tokio::test]
async fn a_removed_member_does_not_restart() {
    let mut cluster = TestCluster::start_with(3, |config| config.strict_reconfig_check = false)
        .expect("a cluster");
    let id = cluster.member(2).expect("it runs").status().member_id();
    cluster.stop(2);
    let client = connect(&cluster.endpoints()[..2]).await;
    eventually_async("the removal", async || {
        drop(client.member_remove(id).await);
        client.member_list().await.is_ok_and(|list| list.members.len() == 2)
    })
    .await;
    let error = cluster.restart(2).expect_err("it was removed");
    assert_eq!(error.to_string(), "member-2 has been removed from the cluster");
    assert!(cluster.member(2).is_none());
}

#[test]
fn a_directory_that_is_in_use_is_not_waited_for() {
    let first = TestCluster::start(1).expect("a cluster");
    let share = |config: &mut Config| config.data_dir = first.config(0).data_dir();
    let error = TestCluster::start_with(1, share).expect_err("it is locked");
    assert!(matches!(error, LaunchError::Backend(_)), "{error}");
}

/// Joining asks the other members, for which the member runs a runtime of its own.
#[tokio::test]
async fn a_member_that_asks_its_peers_starts_within_a_runtime() {
    let cluster = TestCluster::start(1).expect("a cluster");
    let port = testkit::Port::reserve();
    let url = format!("http://{}", port.address());
    let client = connect(&cluster.endpoints()).await;
    client.member_add_as_learner([url.clone()]).await.expect("a new member");
    let voter = cluster.config(0);
    let learner = Member::start(&Config {
        name: "learner".to_owned(),
        data_dir: voter.data_dir.with_file_name("learner"),
        listen_client_urls: vec![Url::parse("http://127.0.0.1:0").expect("a URL")],
        listen_peer_urls: vec![Url::parse(&url).expect("a URL")],
        advertise_peer_urls: vec![Url::parse(&url).expect("a URL")],
        initial_cluster: format!("{},learner={url}", voter.initial_cluster),
        initial_cluster_existing: true,
        ..voter.clone()
    });
    let learner = learner.expect("it starts");
    assert!(learner.status().is_learner() && !learner.status().is_leader());
    learner.stop();
}
