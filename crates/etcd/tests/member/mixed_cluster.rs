//! Tests the membership and RBAC changes that this server rejects because etcd members would crash
//! or diverge on them.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::{fs, thread};

use api::Error;
use api::etcdserverpb as pb;
use api::etcdserverpb::downgrade_request::DowngradeAction;
use testkit::etcd::{Client, Failure, Launch};
use testkit::{Scratch, eventually};

use crate::support::{NO_HEALTH_CHECK, try_remove, with_one_leader};

const TWO_LEARNERS: [&str; 2] = ["--max-learners=2", NO_HEALTH_CHECK];
const UNSAFE_PEERS: &str = "etcd_server_unsafe_peers";

fn add_learner(client: &Client, url: String) -> Result<u64, Failure> {
    let request = pb::MemberAddRequest { peer_urls: vec![url], is_learner: true };
    let added: pb::MemberAddResponse = client.call("Cluster/MemberAdd", &request)?;
    Ok(added.member.expect("a member").id)
}

fn update(client: &Client, id: u64, urls: &[&str]) -> Result<pb::MemberUpdateResponse, Failure> {
    let peer_urls = urls.iter().map(|url| (*url).to_owned()).collect();
    client.call("Cluster/MemberUpdate", &pb::MemberUpdateRequest { id, peer_urls })
}

fn failure(code: i32, error: Error) -> Option<Failure> {
    Some(Failure::Status(code, error.to_string()))
}

/// Serves `/version` at a peer URL as this release of etcd does, until the tests end.
pub(crate) fn mock_etcd(url: &str, release: &'static str, cluster: &'static str) {
    let listener = TcpListener::bind(url.trim_start_matches("http://")).expect("a free port");
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            if head.first().is_some_and(|line| line.starts_with("GET /version ")) {
                let body = format!(r#"{{"etcdserver":"{release}","etcdcluster":"{cluster}"}}"#);
                let length = body.len();
                let _ = write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n{body}");
            }
        }
    });
}

#[test]
fn a_second_learner_is_accepted_until_a_member_is_etcd() {
    let mut cluster = with_one_leader("second-learner", 3, &TWO_LEARNERS);
    let leader = cluster.leader();
    let client = cluster.server(leader).client();
    add_learner(&client, cluster.peer_url(3)).expect("a first learner");
    let second = add_learner(&client, cluster.peer_url(4)).expect("a second learner");
    try_remove(&client, second).expect("removed");
    assert_eq!(cluster.server(leader).metrics().get(UNSAFE_PEERS), None);

    let replaced = cluster.follower();
    drop(cluster.take(replaced).kill());
    mock_etcd(&cluster.peer_url(replaced), "3.8.0", "3.7.0");
    let rejected = add_learner(&client, cluster.peer_url(5));
    assert_eq!(rejected.err(), failure(9, Error::TooManyLearners));
    assert_eq!(cluster.server(leader).metrics()[UNSAFE_PEERS], 1.0);
    cluster.take(leader).wait_for_text("an unknown minor release of etcd");
}

#[test]
fn authentication_stays_off_with_a_release_that_is_safe_only_without_it() {
    let flags = [&TWO_LEARNERS[..], &["--max-cluster-version=3.6"]].concat();
    let mut cluster = with_one_leader("no-users", 3, &flags);
    let leader = cluster.leader();
    let client = cluster.server(leader).client();
    let enable = || {
        let request = pb::AuthEnableRequest {};
        client.call::<pb::AuthEnableResponse>("Auth/AuthEnable", &request).err()
    };
    assert_eq!(enable(), failure(9, Error::RootUserNotExist));

    add_learner(&client, cluster.peer_url(3)).expect("a learner");
    let replaced = cluster.follower();
    drop(cluster.take(replaced).kill());
    mock_etcd(&cluster.peer_url(replaced), "3.6.8", "3.7.0");
    // This request triggers a query for the members' releases.
    add_learner(&client, cluster.peer_url(4)).expect_err("no room beside etcd");
    let rejected = enable();
    let names_upgrade =
        matches!(&rejected, Some(Failure::Status(9, text)) if text.contains("3.6.14"));
    assert!(names_upgrade, "{rejected:?}");
    assert_eq!(cluster.server(leader).metrics().get(UNSAFE_PEERS), None);
    cluster.take(leader).wait_for_text("as long as authentication stays off");
}

#[test]
fn a_member_at_version_3_5_proposes_nothing_that_stops_etcd() {
    let scratch = Scratch::new("held-changes");
    let launch = Launch::new(&scratch.data()).flags(&TWO_LEARNERS);
    let server = launch.flags(&["--max-cluster-version=3.5"]).start();
    let client = server.client();
    let voter = client.status().leader;
    let learner = add_learner(&client, "unix://first:1".to_owned()).expect("a learner");
    let index = client.status().raft_index;

    let second = add_learner(&client, "unix://second:1".to_owned());
    assert_eq!(second.err(), failure(9, Error::TooManyLearners));
    assert!(matches!(update(&client, learner, &["unix://moved:1"]), Err(Failure::Status(9, _))));
    assert_eq!(update(&client, 7, &["unix://moved:1"]).err(), failure(5, Error::MemberNotFound));
    for urls in [&[][..], &[""], &["127.0.0.1"], &["http://127.0.0.1:1", "http://127.0.0.1:1/a"]] {
        assert_eq!(update(&client, voter, urls).err(), failure(3, Error::MemberBadUrls));
    }
    assert_eq!(try_remove(&client, voter).err(), failure(2, Error::MemberNotEnoughStarted));
    let action = DowngradeAction::Enable.into();
    let request = pb::DowngradeRequest { action, version: "3.4".to_owned() };
    let downgrade = client.call::<pb::DowngradeResponse>("Maintenance/Downgrade", &request);
    assert_eq!(downgrade.err(), failure(3, Error::InvalidDowngradeTargetVersion));
    assert_eq!(client.status().raft_index, index, "nothing was proposed");

    let members = update(&client, voter, &[" HTTP://127.0.0.1:1"]).expect("updated").members;
    assert!(members.iter().any(|member| member.peer_urls == ["http://127.0.0.1:1"]));
}

#[test]
fn at_an_old_version_a_snapshot_follows_each_start_and_change_of_the_members() {
    let scratch = Scratch::new("held-snapshots");
    let launch = Launch::new(&scratch.data()).flags(&["--max-cluster-version=3.6"]);
    let wait_for_snapshot_after = |index: u64| {
        eventually("a snapshot", || {
            let files = fs::read_dir(scratch.data().join("member/snap")).expect("a directory");
            let mut indexes = files.flatten().filter_map(|file| {
                let name = file.file_name().into_string().ok()?;
                u64::from_str_radix(name.strip_suffix(".snap")?.split_once('-')?.1, 16).ok()
            });
            indexes.find(|snapshot_index| *snapshot_index > index)
        })
    };
    let write = |client: &Client| {
        client.put(b"a", b"b").expect("put");
        client.status().raft_index
    };
    let server = launch.start();
    wait_for_snapshot_after(0);
    let client = server.client();
    let before_change = write(&client);
    add_learner(&client, "unix://learner:1".to_owned()).expect("a learner");
    wait_for_snapshot_after(before_change);
    let before_start = write(&client);
    server.terminate();
    let _server = launch.start();
    wait_for_snapshot_after(before_start);
}
