//! A standby as the endpoint of clients, and as a learner that stays one.

use std::fs;

use rustix::process::Signal;
use testkit::Scratch;
use testkit::etcd::{Failure, refused};

use super::*;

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
    assert_eq!(renew(&client, grant(&client, 600)), 600);
    assert_eq!(cluster.server(1).page("/readyz").trim(), "ok");

    let list = |linearizable| {
        client.call::<pb::MemberListResponse>(
            "Cluster/MemberList",
            &pb::MemberListRequest { linearizable },
        )
    };
    assert!(list(true).is_err());
    assert_eq!(list(false).expect("a list").members.len(), 2);
    assert_says(&run(&cluster, 1..2, "standby status").expect("a status"), "n1, standby");
    let (Ok(report) | Err(report)) = run(&cluster, 1..2, "doctor");
    assert_says(&report, "the standby n1 is");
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

    cluster.server(0).send(Signal::STOP);
    let no_leader = Failure::Status(14, "etcdserver: no leader".to_owned());
    assert_eq!(events.next::<pb::WatchResponse>(), Err(no_leader));
    let refusal = stale_read(&strict).expect_err("a refusal");
    assert!(
        matches!(refusal, Failure::Status(14, text) if text.contains("--standby-max-staleness"))
    );
    assert!(stale_read(&lenient).is_ok());
    let metrics = cluster.server(2).metrics();
    assert!(metrics["etcd_server_standby_lag_seconds"] > 1.0);
    assert!(metrics["etcd_server_standby_lag_revisions"].is_infinite());

    cluster.server(0).send(Signal::CONT);
    eventually("stale reads again", || stale_read(&strict).ok());
}

#[test]
fn nothing_promotes_a_standby_that_joins_or_heals() {
    let flags = ["--self-heal", "--feature-gates=AutoPromoteLearners=true"];
    let mut cluster = sites("standby-stays", 1, 1, &flags);
    cluster.insert(2, standby(&cluster, 2).flags(&["--join"]).start());
    cluster.take(1).kill();
    fs::remove_dir_all(cluster.data(1)).expect("an empty disk");
    cluster.insert(1, standby(&cluster, 1).start());

    // The standbys have been candidates for longer than this learner.
    add_learner(&cluster, 3);
    cluster.run(3, 4);
    eventually("a promotion", || voters(&cluster, 0).contains(&"n3".to_owned()).then_some(()));
    assert_eq!(voters(&cluster, 0), ["n0", "n3"]);
}

#[test]
fn a_bound_that_no_read_can_meet_is_refused() {
    let scratch = Scratch::new("standby-bound");
    let end = Launch::new(&scratch.data()).flags(&["--standby", "--standby-max-staleness=0"]).end();
    assert_says(&refused(&end), "must be at least 100ms");
}

#[test]
fn a_refused_learner_does_not_appear_when_the_limit_is_raised() {
    let mut cluster = sites("standby-limit", 1, 0, &["--max-learners=1"]);
    add_learner(&cluster, 1);
    let add = format!("member add n2 --learner --peer-urls={}", cluster.peer_url(2));
    assert_refused(run(&cluster, 0..1, &add), "too many learner");
    assert_says(
        &standby(&cluster, 1).flags(&["--max-learners=0"]).end().log(),
        "the same --max-learners",
    );

    // This member replays the whole log.
    cluster.insert(1, standby(&cluster, 1).flags(&["--max-learners=4"]).start());
    let list = run(&cluster, 1..2, "member list --consistency=s").expect("a list");
    assert!(!list.contains(&cluster.peer_url(2)), "{list}");
}
