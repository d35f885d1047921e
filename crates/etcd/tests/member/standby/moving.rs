//! `etcdctl standby move`.

use std::io::{BufRead, BufReader};
use std::sync::mpsc;
use std::thread;

use serde_json::{Value, json};
use testkit::{KillOnDrop, http_with};

use super::*;
use crate::support::{empty, kill_all, promote_member};

/// Runs a planned switchover, and kills it as soon as it reports a step. Returns whether it has
/// found nothing left to do.
fn move_one_step(cluster: &Cluster) -> bool {
    let mut command = etcdctl(cluster, 3..6, "standby move --yes");
    let mut child = KillOnDrop(command.stdout(Stdio::piped()).spawn().expect("etcdctl runs"));
    let output = BufReader::new(child.0.stdout.take().expect("a pipe"));
    let is_progress = |line: &String| {
        ["Promoted", "Moved", "Removed n", "The move is complete"]
            .iter()
            .any(|prefix| line.starts_with(prefix))
    };
    let (sender, step) = mpsc::channel();
    thread::spawn(move || {
        let lines = output.lines().map_while(Result::ok);
        lines.filter(is_progress).try_for_each(|line| sender.send(line))
    });
    step.recv_timeout(PATIENCE).expect("a step of the move").contains("complete")
}

#[test]
fn a_move_that_is_interrupted_at_each_step_loses_no_write_and_no_event() {
    let mut cluster = sites("standby-move", 3, 3, &[]);
    let before = header(&cluster, 0);
    let watcher = cluster.server(4).client();
    let mut events = watch(&watcher, before.revision + 1);
    let mut keys = 1;
    while !move_one_step(&cluster) {
        cluster.put(3, &format!("key{keys}"));
        keys += 1;
        assert!(keys < 20, "the move repeats its steps");
    }
    (0..3).for_each(|number| assert_eq!(cluster.take(number).wait().code(), 0));
    assert_eq!(voters(&cluster, 3), ["n3", "n4", "n5"]);
    assert_eq!(cluster.agree(), keys);
    let after = header(&cluster, 3);
    assert_eq!(after.cluster_id, before.cluster_id);
    let expected: Vec<i64> = (before.revision + 1..=after.revision).collect();
    assert_eq!(revisions_until(&mut events, after.revision), expected);
    assert_rejected(run(&cluster, 3..4, "standby move --yes"), "--allow-fewer");
}

#[test]
fn a_move_needs_all_standbys_their_flag_and_a_confirmation() {
    let mut cluster = sites("standby-move-refused", 1, 1, &[]);
    add_learner(&cluster, 2);
    cluster.run(2, 3);
    assert_rejected(run(&cluster, 1..3, "standby move --yes"), "runs without --standby");
    cluster.server(1).client().get(b"first").expect("the standby is current");
    assert_rejected(run(&cluster, 1..2, "standby move --yes"), "--without=n2");
    assert_rejected(run(&cluster, 1..2, "standby move --without=n9"), "--without names n9");
    assert_rejected(run(&cluster, 1..2, "standby move --without=n2"), "not confirmed");
    cluster.take(2).kill();
    assert_rejected(run(&cluster, 1..3, "standby move --yes"), "not all endpoints answer");
    assert_eq!(voters(&cluster, 0), ["n0"]);

    promote_member(&cluster, 0, cluster.id(1));
    cluster.agree();
    assert_rejected(run(&cluster, 1..2, "standby status"), "a move that is unfinished");
}

#[test]
fn the_status_shows_an_unfinished_move_if_the_voters_have_the_flag_too() {
    let mut cluster = sites("standby-move-flags", 1, 1, &["--standby"]);
    cluster.agree();
    run(&cluster, 1..2, "standby status").expect("no move has begun");
    promote_member(&cluster, 0, cluster.id(1));
    cluster.agree();
    assert_rejected(run(&cluster, 1..2, "standby status"), "a move that is unfinished");

    let text = run(&cluster, 1..2, &format!("standby move --yes {SHORT_TIMEOUT}")).expect("a move");
    assert_contains(&text, &format!("only these endpoints: {}\n", cluster.endpoint(1)));
    assert_contains(&text, "--join");
    assert_eq!(cluster.take(0).wait().code(), 0);
    run(&cluster, 1..2, "standby status").expect("the move is complete");
}

#[test]
fn a_standby_that_has_skipped_a_learner_fails_the_status_and_stops_a_move() {
    let mut cluster = sites("standby-move-lists", 1, 1, &[]);
    // Once the voter has accepted a second learner, it is sure to know the standby's limit.
    let id = add_learner(&cluster, 2);
    run(&cluster, 0..1, &format!("member remove {id:x}")).expect("a removal");
    // It would refuse the second learner while it sees the low limit.
    cluster.stop(1);
    add_learner(&cluster, 2);
    cluster.insert(1, standby(&cluster, 1).flags(&["--max-learners=1"]).start());
    eventually("a current standby", || cluster.server(1).client().get(b"first").ok());

    assert_rejected(run(&cluster, 1..2, "standby status"), "--max-learners");
    let text = run(&cluster, 1..2, "standby move --yes").expect_err("a refusal");
    assert_contains(&text, "--max-learners");
    assert_contains(&text, "changed nothing");
    assert_eq!(voters(&cluster, 0), ["n0"]);
}

#[test]
fn a_move_back_to_a_member_with_its_old_data_is_rejected() {
    let mut cluster = sites("standby-move-old", 1, 1, &[]);
    cluster.agree();
    cluster.take(0).kill();
    run(&cluster, 1..2, "standby takeover --yes").expect("a takeover");
    let add = format!("member add n0 --learner --peer-urls={}", cluster.peer_url(0));
    run(&cluster, 1..2, &add).expect("a learner");
    cluster.insert(0, cluster.launch(0, 2, "existing").flags(&["--standby"]).start());

    let line = "standby move --yes --without=n1";
    assert_rejected(run(&cluster, 0..1, line), "n1 answers for another cluster");
    assert_rejected(run(&cluster, 1..2, "standby status"), "different clusters");
}

/// Simulates a move to standbys 3 to 5 that is interrupted after its first promotion. The real
/// command would take further steps before a signal reaches it.
fn start_move(cluster: &Cluster, promoted: usize) {
    cluster.agree();
    let report: Value = serde_json::from_str(&cluster.server(3).page("/standby")).expect("JSON");
    let members = report["members"].as_array().expect("a list");
    let (staying, leaving): (Vec<_>, Vec<_>) =
        members.iter().partition(|member| member["is_learner"] == true);
    let announcement =
        json!({"cluster_id": report["cluster_id"], "staying": staying, "leaving": leaving});
    let body = json!({ "announcement": announcement }).to_string();
    for number in 3..6 {
        let headers = "Content-Type: application/json\r\n";
        let (status, text) = http_with(cluster.address(number), "POST /standby", headers, &body);
        assert!(status == 200 && text.contains("Ok"), "{status} {text}");
    }
    promote_member(cluster, 0, cluster.id(promoted));
}

#[test]
fn a_promoted_standby_that_a_failover_has_left_out_serves_no_client() {
    let mut cluster = sites("standby-move-left-out", 3, 3, &[]);
    let [left_out, source, third] = [3, 4, 5];
    start_move(&cluster, left_out);
    cluster.agree();
    kill_all(&mut cluster, [0, 1, 2, third]);
    // A commit index gets no fsync of its own, so after SIGKILL the member could be a learner
    // again.
    cluster.stop(left_out);
    let line = format!("standby takeover --yes --without=n{third}");
    assert_rejected(run(&cluster, source..source + 1, &line), &format!("--without=n{left_out}"));
    run(&cluster, source..source + 1, &format!("{line},n{left_out}")).expect("a takeover");

    let _first_site = [0, 1, 2].map(|number| cluster.launch(number, 3, "new").start_waiting());
    cluster.insert(left_out, standby(&cluster, left_out).start());
    let client = cluster.server(left_out).client();
    eventually("a refusal", || {
        let failure = client.put(b"late", b"v").expect_err("no write for the old cluster");
        format!("{failure:?}").contains("another cluster has taken over")
    });
    let status = run(&cluster, left_out..left_out + 1, "standby status");
    assert_rejected(status, "voter of the old cluster");
}

#[test]
fn a_member_whose_flags_name_only_the_first_site_heals_after_a_move() {
    let mut cluster = sites("standby-move-heal", 1, 3, &["--self-heal"]);
    assert_rejected(run(&cluster, 1..2, "migrate plan"), "only a standby or a learner");
    run(&cluster, 1..4, "standby move --yes").expect("a move");
    let old = cluster.id(1);
    cluster.take(0).kill();
    empty(&mut cluster, 1);
    cluster.insert(1, standby(&cluster, 1).start());
    assert_ne!(cluster.id(1), old);
    assert_eq!(cluster.agree(), 1);
    assert_eq!(voters(&cluster, 2), ["n1", "n2", "n3"]);
}
