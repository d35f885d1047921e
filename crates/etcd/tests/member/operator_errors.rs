//! Operator mistakes with membership. Each is rejected with etcd's error message, and the other
//! members keep running.

use std::collections::BTreeMap;
use std::fs;
use std::thread;

use api::etcdserverpb as pb;
use testkit::etcd::{Cluster, Launch, refused};
use testkit::{Scratch, eventually};

use crate::support::{empty, kill_all, put_through_each, remove_member, with_one_leader};

/// A member that bootstraps a cluster, with its name, its advertised URLs and its list of members.
fn initial_member(scratch: &Scratch, name: &str, advertised: &str, initial: &str) -> Launch {
    Launch::new(&scratch.data()).flags(&["--name", name]).flags(&[
        "--initial-advertise-peer-urls",
        advertised,
        "--initial-cluster",
        initial,
    ])
}

#[test]
fn the_list_of_members_must_fit_the_member() {
    let scratch = Scratch::new("lists");
    let one = "http://127.0.0.1:1";
    let other = "http://127.0.0.1:2";
    for (name, advertised, initial, expected) in [
        (
            // Another member has this name.
            "a",
            other,
            "a=http://127.0.0.1:1,b=http://127.0.0.1:3",
            "--initial-cluster has a=http://127.0.0.1:1 but missing from --initial-advertise-peer-urls=http://127.0.0.1:2 (resolved urls: \"http://127.0.0.1:2\" != \"http://127.0.0.1:1\")",
        ),
        (
            // Two members would have the same ID.
            "a",
            one,
            "a=http://127.0.0.1:1,b=http://127.0.0.1:1",
            "initial cluster a=http://127.0.0.1:1,b=http://127.0.0.1:1 has duplicate url",
        ),
        (
            "c",
            one,
            "a=http://127.0.0.1:1,b=http://127.0.0.1:2",
            "couldn't find local name \"c\" in the initial cluster configuration",
        ),
        (
            "a",
            "http://127.0.0.1:1,http://127.0.0.1:2",
            "a=http://127.0.0.1:1",
            "--initial-advertise-peer-urls has http://127.0.0.1:2 but missing from --initial-cluster=a=http://127.0.0.1:1,a=http://127.0.0.1:2",
        ),
        (
            // As in etcd, the name is not looked up.
            "a",
            one,
            "a=http://localhost:1",
            "--initial-cluster has a=http://localhost:1 but missing from --initial-advertise-peer-urls=http://127.0.0.1:1 (resolved urls: \"http://127.0.0.1:1\" != \"http://localhost:1\")",
        ),
    ] {
        let end = initial_member(&scratch, name, advertised, initial).end();
        assert_eq!(refused(&end), expected);
    }
    // The system resolves this short form to the same address.
    let launch = initial_member(&scratch, "a", one, "a=http://127.1:1");
    let end = launch.start().terminate();
    assert!(end.log().contains("resolved URL Host"), "{}", end.log());
}

#[test]
fn an_initial_member_with_another_list_does_no_harm() {
    let mut cluster = Cluster::start("disagrees", 3, &[]);
    let misconfigured = cluster.follower();
    empty(&mut cluster, misconfigured);
    // It bootstraps a cluster of its own with another ID, and never has a majority.
    let launch =
        cluster.launch(misconfigured, 3, "new").flags(&["--initial-cluster-token", "other"]);
    let mut waiting = launch.start_waiting();
    waiting.wait_for("request sent was ignored by remote peer due to cluster ID mismatch");
    put_through_each(&cluster, "without ");
    let end = waiting.quit();
    assert!(!end.log().contains("ready to serve client requests"), "{}", end.log());
    assert_eq!(cluster.agree(), 2);
}

/// A value for `--initial-cluster`: each name with the number of its peer URL.
pub(crate) fn list(cluster: &Cluster, members: &[(&str, usize)]) -> String {
    let each = members.iter().map(|(name, number)| format!("{name}={}", cluster.peer_url(*number)));
    each.collect::<Vec<_>>().join(",")
}

/// Starts initial members together, each with changes of its command line, and waits until all
/// serve.
fn bootstrap(cluster: &mut Cluster, changes: &[(usize, &[&str])]) {
    let flags: BTreeMap<usize, &[&str]> = changes.iter().copied().collect();
    cluster.start_together(flags.keys().copied(), |cluster, number| {
        cluster.launch(number, 3, "new").flags(flags[&number])
    });
}

#[test]
fn initial_members_that_disagree_about_the_third_bootstrap_two_clusters() {
    const MISMATCH: &str = "request sent was ignored by remote peer due to cluster ID mismatch";
    let mut cluster = Cluster::start("third", 0, &[]);
    // Each of the two counts on the other, and on a third member that is not running.
    let other = list(&cluster, &[("n0", 0), ("n1", 1), ("n3", 3)]);
    let mut minority_member =
        cluster.launch(1, 3, "new").flags(&["--initial-cluster", &other]).start_waiting();
    let mut majority_member = cluster.launch(0, 3, "new").start_waiting();
    minority_member.wait_for(MISMATCH);
    majority_member.wait_for(MISMATCH);
    assert!(!majority_member.quit().log().contains("ready to serve client requests"));
    // The third member decides which of the two clusters gets a majority.
    bootstrap(&mut cluster, &[(0, &[]), (2, &[])]);
    minority_member.wait_for_text(&format!("\"remote-peer-server-name\":\"{:x}\"", cluster.id(2)));
    put_through_each(&cluster, "without ");
    assert!(!minority_member.quit().log().contains("ready to serve client requests"));
    // Its data says which cluster it has bootstrapped, so correcting the list does not help.
    let mut minority_member = cluster.launch(1, 3, "new").start_waiting();
    minority_member.wait_for(MISMATCH);
    assert!(!minority_member.quit().log().contains("ready to serve client requests"));
    fs::remove_dir_all(cluster.data(1)).expect("its data");
    bootstrap(&mut cluster, &[(1, &[])]);
    cluster.put(1, "with all");
    assert_eq!(cluster.agree(), 3);
}

#[test]
fn a_member_missing_from_its_own_list_is_rejected_and_the_others_continue() {
    let mut cluster = Cluster::start("not-in-list", 3, &[]);
    let stopped = cluster.follower();
    empty(&mut cluster, stopped);
    let others: Vec<_> = (0..3).filter(|number| *number != stopped).collect();
    let names = others.iter().map(|number| format!("n{number}")).collect::<Vec<_>>();
    let members = [(names[0].as_str(), others[0]), (names[1].as_str(), others[1])];
    let without = list(&cluster, &members);
    for state in ["new", "existing"] {
        let launch = cluster.launch(stopped, 3, state).flags(&["--initial-cluster", &without]);
        let expected =
            format!("couldn't find local name \"n{stopped}\" in the initial cluster configuration");
        assert_eq!(refused(&launch.end()), expected);
    }
    put_through_each(&cluster, "without ");
    assert_eq!(cluster.agree(), 2);
}

/// IDs are derived from URLs, so etcd allows two members with the same name, and lists both.
#[test]
fn two_members_of_one_name_are_distinguished_by_their_ids() {
    let mut cluster = Cluster::start("one-name", 0, &[]);
    let swapped = list(&cluster, &[("n1", 0), ("n0", 1), ("n2", 2)]);
    bootstrap(
        &mut cluster,
        &[(0, &[]), (1, &["--name", "n0", "--initial-cluster", &swapped]), (2, &[])],
    );
    for number in 0..3 {
        cluster.put(number, &format!("k{number}"));
        let names = eventually("all names", || {
            let mut members = cluster.list(number);
            members.sort_by_key(|member| member.peer_urls[0].clone());
            let names: Vec<String> = members.into_iter().map(|member| member.name).collect();
            names.iter().all(|name| !name.is_empty()).then_some(names)
        });
        assert_eq!(names, ["n0", "n0", "n2"]);
    }
    assert_eq!(cluster.agree(), 3);
    // A name that appears twice in one list means one member with two URLs.
    let twice = list(&cluster, &[("n0", 0), ("n0", 1), ("n2", 2)]);
    empty(&mut cluster, 1);
    let launch = cluster.launch(1, 3, "new").flags(&["--name", "n0", "--initial-cluster", &twice]);
    let first = cluster.peer_url(0);
    let second = cluster.peer_url(1);
    assert_eq!(
        refused(&launch.end()),
        format!(
            "--initial-cluster has n0={first} but missing from --initial-advertise-peer-urls={second} (len([\"{second}\"]) != len([\"{first}\" \"{second}\"]))"
        )
    );
    cluster.put(0, "k3");
    assert_eq!(cluster.agree(), 4);
}

#[test]
fn a_second_process_with_the_id_of_a_member_ends_and_the_others_go_on() {
    let cluster = with_one_leader("one-id", 3, &[]);
    let duplicated = cluster.follower();
    let id = cluster.id(duplicated);
    cluster.put(duplicated, "before");
    // The new process may query any member, so all must know that this one has started.
    cluster.agree();
    // Everything is like the running member's, except for the directory and the sockets.
    let data = cluster.data(7);
    let data = data.to_str().expect("a path in UTF-8");
    let elsewhere = [
        "--data-dir",
        data,
        "--listen-peer-urls",
        &cluster.peer_url(7),
        "--listen-client-urls",
        &cluster.endpoint(7),
    ];
    let launch = cluster.launch(duplicated, 3, "new").flags(&elsewhere);
    let expected = format!("member {id:x} has already been bootstrapped");
    assert_eq!(refused(&launch.end()), expected);
    let launch = cluster.launch(duplicated, 3, "existing").flags(&elsewhere);
    assert_eq!(refused(&launch.end()), expected);
    put_through_each(&cluster, "k");
    assert_eq!(cluster.agree(), 4);
}

#[test]
fn two_members_do_not_share_a_directory() {
    let mut cluster = Cluster::start("one-directory", 0, &[]);
    bootstrap(&mut cluster, &[(0, &[]), (2, &[])]);
    let data = cluster.data(0);
    let data = data.to_str().expect("a path in UTF-8");
    let mut second = cluster.launch(1, 3, "new").flags(&["--data-dir", data]).start_waiting();
    second.wait_for("server has already been initialized");
    put_through_each(&cluster, "k");
    assert!(!second.quit().log().contains("ready to serve client requests"));
    bootstrap(&mut cluster, &[(1, &[])]);
    cluster.put(1, "k1");
    assert_eq!(cluster.agree(), 3);
}

#[test]
fn a_member_waits_while_its_directory_is_in_use() {
    let scratch = Scratch::new("shared");
    let first = Launch::new(&scratch.data()).start();
    first.client().put(b"k", b"v").expect("a write");
    let mut second = Launch::new(&scratch.data()).start_waiting();
    second.wait_for("server has already been initialized");
    for _ in 0..20 {
        first.client().put(b"k", b"v").expect("a write");
    }
    assert_eq!(first.terminate().signal(), Some(15));
    second.wait_for("ready to serve client requests");
    assert_eq!(second.terminate().signal(), Some(15));
}

#[test]
fn a_change_waits_for_a_leader() {
    let mut cluster = with_one_leader("change-waits", 3, &[]);
    let ids = [0, 1, 2].map(|number| cluster.id(number));
    let peer_urls = vec![cluster.peer_url(2), "http://127.0.0.1:1".to_owned()];
    let request = pb::MemberUpdateRequest { id: ids[2], peer_urls: peer_urls.clone() };
    kill_all(&mut cluster, [1, 2]);
    eventually("loss of the leader", || cluster.server(0).client().status().leader == 0);
    let address = cluster.server(0).address.clone();
    let waiting = thread::spawn(move || {
        let client = testkit::etcd::Client::connect(&address);
        client.call::<pb::MemberUpdateResponse>("Cluster/MemberUpdate", &request)
    });
    // The change has a long timeout, and this member soon calls an election.
    cluster.insert(1, cluster.launch(1, 3, "existing").flags(&["--election-timeout=1000"]).start());
    let updated = waiting.join().expect("an answer").expect("a change");
    let member = updated.members.into_iter().find(|member| member.id == ids[2]);
    assert_eq!(member.expect("the member").peer_urls, peer_urls);
}

#[test]
fn the_remaining_member_of_two_keeps_serving() {
    for leader_goes in [true, false] {
        let mut cluster = Cluster::start("two", 2, &["--strict-reconfig-check=false"]);
        cluster.put(0, "both");
        let leader = cluster.leader();
        let stopped = if leader_goes { leader } else { 1 - leader };
        let removed = remove_member(&cluster, stopped, cluster.id(stopped));
        assert_eq!(removed.members.len(), 1);
        let end = cluster.take(stopped).wait();
        assert_eq!(end.code(), 0, "{}", end.log());
        cluster.put(1 - stopped, "one");
        assert_eq!(cluster.agree(), 2);
    }
}
