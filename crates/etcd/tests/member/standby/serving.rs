//! Tests that a standby serves clients and remains a learner.

use rustix::process::Signal;
use testkit::Scratch;
use testkit::etcd::{Failure, refused};

use super::*;
use crate::auth::{enable_with_users, login};
use crate::support::{assert_unavailable, empty, freeze, grant, kill_all, members};

const SUCCESSOR_KNOWN: &str = "etcd_server_standby_successor_known";

fn stale_read(client: &Client) -> Result<pb::RangeResponse, Failure> {
    let request =
        pb::RangeRequest { key: "first".into(), serializable: true, ..Default::default() };
    client.call("KV/Range", &request)
}

#[test]
fn a_standby_serves_clients_and_keeps_those_that_sync_their_endpoints() {
    let cluster = sites("standby-serves", 1, 1, &[]);
    let client = cluster.server(1).client();
    let mut events = watch(&client, 0);
    let near = cluster.server(0).client().put(b"near", b"1").expect("a put");
    assert_eq!(client.get(b"near"), Ok(Some("1".into())));
    let far = client.put(b"far", b"2").expect("a put");
    assert_eq!(revisions_until(&mut events, far), [near, far]);
    assert_eq!(renew(&client, grant(&client, 0, 600).expect("a lease")), 600);
    assert_eq!(cluster.server(1).page("/readyz").trim(), "ok");

    assert!(members(&client, true).is_err());
    assert_eq!(members(&client, false).expect("a list").len(), 2);
    assert_contains(&run(&cluster, 1..2, "standby status").expect("a status"), "n1, standby");
    let (Ok(report) | Err(report)) = run(&cluster, 1..2, DOCTOR);
    assert_contains(&report, "the standby n1 is");
    run(&cluster, 1..2, "usage").expect("a scan");
    cluster.server(0).page_with("/standby", 404);
}

#[test]
fn a_standby_that_is_cut_off_keeps_its_own_bound_and_shows_its_lag() {
    let mut cluster = sites("standby-cut", 1, 1, &["--standby-max-staleness=1h"]);
    add_learner(&cluster, 2);
    cluster.insert(2, standby(&cluster, 2).flags(&["--standby-max-staleness=1s"]).start());
    let [lenient, strict] = [1, 2].map(|number| cluster.server(number).client());
    eventually("stale reads", || stale_read(&lenient).and(stale_read(&strict)).ok());
    let watcher = cluster.server(2).client().with_metadata("hasleader", "true");
    let mut events = watch(&watcher, 0);

    freeze(cluster.server(0));
    let no_leader = Failure::Status(14, "etcdserver: no leader".to_owned());
    assert_eq!(events.next::<pb::WatchResponse>(), Err(no_leader));
    assert_unavailable(stale_read(&strict), "--standby-max-staleness");
    assert!(stale_read(&lenient).is_ok());
    let metrics = cluster.server(2).metrics();
    assert!(metrics["etcd_server_standby_lag_seconds"] > 1.0);
    assert!(metrics["etcd_server_standby_lag_revisions"].is_infinite());

    cluster.server(0).send(Signal::CONT);
    eventually("stale reads again", || stale_read(&strict).ok());
}

#[test]
fn the_members_that_have_missed_a_failover_serve_no_client() {
    const REASON: &str = "another cluster has taken over";
    let mut cluster = sites("standby-left-out", 1, 1, &["--standby-max-staleness=1h"]);
    // `etcdctl` does not query this URL, so the failover does not wait for the frozen standby at
    // each step.
    add_learner(&cluster, 2);
    cluster.insert(2, standby(&cluster, 2).flags(&["--advertise-client-urls=unix://n2:1"]).start());
    cluster.agree();
    let client = cluster.server(2).client();
    let mut events = watch(&client, 0);
    freeze(cluster.server(2));
    cluster.take(0).kill();
    run(&cluster, 1..2, "standby takeover --yes --without=n2").expect("a takeover");
    cluster.restart(0);
    cluster.server(2).send(Signal::CONT);

    assert!(cluster.server(2).client().put(b"late", b"v").is_err());
    assert_unavailable(events.next::<pb::WatchResponse>(), REASON);
    cluster.server_mut(0).wait_for_text("so this member serves no client");
    for number in [0, 2] {
        let server = cluster.server(number);
        assert_unavailable(stale_read(&server.client()), REASON);
        assert!(server.client().status().errors.iter().any(|error| error.contains(REASON)));
        for page in ["/readyz", "/health", "/health?serializable=true"] {
            assert_contains(&server.page_with(page, 503), REASON);
        }
        server.page("/livez");
        eventually("the news", || server.metrics().get(SUCCESSOR_KNOWN) == Some(&1.0));
        assert_rejected(run(&cluster, number..number + 1, DOCTOR), REASON);
    }
    let outdated = cluster.server(0).client().with_metadata("accept-outdated", "true");
    assert_eq!(outdated.get(b"late"), Ok(None));
    assert_alerts_find_their_metrics(&cluster.server(2).page("/metrics"));

    // No other member is left that could tell it again.
    kill_all(&mut cluster, 0..3);
    cluster.insert(2, standby(&cluster, 2).start());
    assert_unavailable(cluster.server(2).client().put(b"late", b"v"), REASON);
    cluster.server(2).page("/standby");
}

fn assert_alerts_find_their_metrics(page: &str) {
    let rules = include_str!("../../../../../contrib/monitoring/alerts.yml");
    let tokens = rules.split(|c: char| c != '_' && !c.is_ascii_alphanumeric());
    for name in tokens.filter(|token| token.starts_with("etcd_server_standby_")) {
        assert_contains(page, &format!("\n{name} "));
    }
}

#[test]
fn a_standby_that_has_missed_the_first_user_gives_nothing_to_a_caller_without_credentials() {
    let mut cluster = sites("standby-no-login", 1, 1, &["--standby-max-staleness=1h"]);
    cluster.stop(1);
    enable_with_users(&cluster.server(0).client());
    cluster.stop(0);
    // It also has a new address, which it cannot publish.
    let moved = standby(&cluster, 1).flags(&["--advertise-client-urls=http://localhost:1"]);
    cluster.insert(1, moved.start());

    let server = cluster.server(1);
    let client = server.client();
    let create = kv::watch("", "", 0);
    assert_unavailable(client.call::<()>("Watch/Watch", &create), "staleness");
    let range = pb::RangeRequest { serializable: true, ..kv::range("first", "") };
    let txn = kv::txn([pb::request_op::Request::RequestRange(range)]);
    assert_unavailable(client.call::<()>("KV/Txn", &txn), "staleness");
    for method in [
        "Lease/LeaseLeases",
        "Maintenance/Snapshot",
        "Maintenance/Hash",
        "Maintenance/HashKV",
        "Maintenance/Defragment",
    ] {
        assert_unavailable(client.call(method, &()).map(|()| method), "staleness");
    }
    server.page_with("/debug/busy", 503);
    server.page("/standby");
    run(&cluster, 1..2, "member list --consistency=s").expect("a list");
}

#[test]
fn a_standby_ends_watchers_without_a_user_when_authentication_is_turned_on() {
    let cluster = sites("standby-anonymous", 1, 1, &[]);
    let client = cluster.server(1).client();
    let mut events = watch(&client, 0);
    enable_with_users(&cluster.server(0).client());
    let root = cluster.server(0).client().with(&login(cluster.server(0), "root"));
    root.put(b"near", b"1").expect("a put");
    let end = events.next::<pb::WatchResponse>().expect("a response");
    assert!(end.canceled);
    assert_contains(&end.cancel_reason, "permission denied");
}

#[test]
fn a_voter_with_the_flag_serves_from_its_data_only_once_it_has_had_a_quorum() {
    let mut cluster = sites("standby-voter", 2, 0, &["--standby"]);
    cluster.agree();
    (0..2).for_each(|number| cluster.stop(number));
    cluster.restart(0);
    let client = cluster.server(0).client();
    assert_unavailable(stale_read(&client), "has not caught up");
    cluster.restart(1);
    eventually("a stale read", || stale_read(&client).ok());
}

#[test]
fn an_empty_standby_sends_watchers_to_another_member() {
    let mut cluster = sites("standby-empty", 2, 0, &["--standby"]);
    add_learner(&cluster, 2);
    cluster.agree();
    (0..2).for_each(|number| cluster.stop(number));
    cluster.restart(0);
    let _empty = standby(&cluster, 2).start_waiting();
    let address = cluster.address(2);
    eventually("the port", || std::net::TcpStream::connect(&address).ok());
    let create = kv::watch("", "", 0);
    let client = Client::connect(&address).with_metadata("hasleader", "true");
    assert_unavailable(client.call::<()>("Watch/Watch", &create), "has not caught up");
}

#[test]
fn nothing_promotes_a_standby_that_joins_or_heals() {
    let flags = ["--self-heal", "--feature-gates=AutoPromoteLearners=true"];
    let mut cluster = sites("standby-stays", 1, 1, &flags);
    cluster.insert(2, standby(&cluster, 2).flags(&["--join"]).start());
    empty(&mut cluster, 1);
    cluster.insert(1, standby(&cluster, 1).start());

    // The standbys have been candidates for longer than this learner.
    add_learner(&cluster, 3);
    cluster.run(3, 4);
    eventually("a promotion", || voters(&cluster, 0).contains(&"n3".to_owned()));
    assert_eq!(voters(&cluster, 0), ["n0", "n3"]);
}

#[test]
fn a_bound_that_no_read_can_meet_is_rejected() {
    let scratch = Scratch::new("standby-bound");
    let end = Launch::new(&scratch.data()).flags(&["--standby", "--standby-max-staleness=0"]).end();
    assert_contains(&refused(&end), "must be at least 100ms");
}

#[test]
fn a_rejected_learner_does_not_appear_when_the_limit_is_raised() {
    let mut cluster = sites("standby-limit", 1, 0, &["--max-learners=1"]);
    add_learner(&cluster, 1);
    let add = format!("member add n2 --learner --peer-urls={}", cluster.peer_url(2));
    assert_rejected(run(&cluster, 0..1, &add), "too many learner");
    assert_contains(
        &standby(&cluster, 1).flags(&["--max-learners=0"]).end().log(),
        "the same --max-learners",
    );

    // This member replays the whole Raft log.
    cluster.insert(1, standby(&cluster, 1).flags(&["--max-learners=4"]).start());
    let list = run(&cluster, 1..2, "member list --consistency=s").expect("a list");
    assert!(!list.contains(&cluster.peer_url(2)), "{list}");

    // A snapshot can bring more learners than the limit, so only a member that joins is refused.
    cluster.stop(1);
    cluster.insert(1, standby(&cluster, 1).flags(&["--max-learners=0"]).start());
    let again = run(&cluster, 1..2, "member list --consistency=s").expect("a list");
    assert_eq!(again, list);
}
