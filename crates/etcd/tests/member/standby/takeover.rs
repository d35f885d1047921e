//! `etcdctl standby takeover` and `etcdctl standby lost`.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fs, thread};

use serde_json::{Value, json};
use testkit::{must, process};

use super::*;
use crate::auth::{PASSWORD, enable_with_users, login, no_token};
use crate::support::{assert_unavailable, grant, kill_all};

const TAKEOVER: &str = "standby takeover --yes";
const FENCED: &str = "so this member serves no client";

#[test]
fn the_most_recent_standby_fails_over_and_the_old_member_stays_apart() {
    let mut cluster = sites("standby-takeover", 1, 3, &["--self-heal"]);
    let lease = grant(&cluster.server(0).client(), 0, 600).expect("a lease");
    cluster.stop(1);
    cluster.stop(3);
    cluster.put(2, "kept");
    let old = header(&cluster, 2);
    cluster.stop(2);
    cluster.put(0, "lost");
    cluster.server(0).client().delete(b"first").expect("a deletion");
    cluster.take(0).kill();
    cluster.start_together(1..4, standby);

    let text = run(&cluster, 1..4, TAKEOVER).expect("a takeover");
    assert_contains(&text, "with the data of n2");
    assert_contains(&text, &format!("MAY BE LOST: all writes after revision {}", old.revision));
    let endpoints = cluster.endpoints()[1..].join(",");
    assert_contains(&text, &format!("only these endpoints: {endpoints}\n"));
    assert_eq!(voters(&cluster, 1), ["n1", "n2", "n3"]);
    let new = header(&cluster, 1);
    assert_ne!(new.cluster_id, old.cluster_id);
    let client = cluster.server(3).client();
    let ended = watch(&client, old.revision + 1000).next::<pb::WatchResponse>().expect("an end");
    assert_eq!(ended.compact_revision, new.revision);
    assert_eq!(renew(&client, lease), 600);
    let old_db_path = format!("member/before-takeover-{:x}/snap/db", new.cluster_id);
    assert!((1..4).all(|number| cluster.data(number).join(&old_db_path).exists()));

    let mut returned = cluster.launch(0, 1, "new").start_waiting();
    returned.wait_for_text(FENCED);
    let client = Client::connect(&cluster.address(0)).with_metadata("accept-outdated", "true");
    let (last, _) = eventually("the old member", || client.all().ok());
    assert_lost_writes(&cluster, old, last);
    assert_rejected(run(&cluster, 0..1, DOCTOR), "another cluster has taken over");
    kill_all(&mut cluster, 1..4);
    cluster.start_together(1..4, standby);
    cluster.put(1, "new");
    assert_eq!(cluster.agree(), 3);
    assert_eq!(cluster.server(1).client().get(b"lost"), Ok(None));
    assert_fenced(&cluster);
    assert_contains(&run(&cluster, 1..4, TAKEOVER).expect("nothing to do"), "begun already");
    assert_eq!(header(&cluster, 1).cluster_id, new.cluster_id);
}

fn assert_lost_writes(cluster: &Cluster, old: pb::ResponseHeader, last: i64) {
    let command = format!("standby lost {:x} {}", old.cluster_id, old.revision);
    let put = format!("{} put \"lost\" \"v\"\n", last - 1);
    assert_contains(
        &run(cluster, 0..1, &command).expect("a list"),
        &format!("{put}{last} del \"first\"\n"),
    );
    assert_rejected(run(cluster, 1..2, &command), "Give the old members");
}

/// Checks that member 0 serves no client, and no write to one that accepts outdated data.
fn assert_fenced(cluster: &Cluster) {
    let client = Client::connect(&cluster.address(0));
    let outdated = Client::connect(&cluster.address(0)).with_metadata("accept-outdated", "true");
    assert_unavailable(client.get(b"first"), "taken over");
    assert_unavailable(client.put(b"doomed", b"v"), "taken over");
    assert_unavailable(outdated.put(b"doomed", b"v"), "taken over");
}

#[test]
fn an_old_voter_stays_fenced_and_lists_its_lost_writes_to_root() {
    let mut cluster = sites("standby-fenced", 1, 1, &[]);
    enable_with_users(&cluster.server(0).client());
    login(cluster.server(1), "root");
    cluster.stop(1);
    let root = format!("--user=root:{PASSWORD}");
    let client = cluster.server(0).client().with(&login(cluster.server(0), "root"));
    client.put(b"lost", b"compacted").expect("a put");
    let last = client.put(b"lost", b"v").expect("a put");
    run(&cluster, 0..1, &format!("compaction {last} {root}")).expect("a compaction");
    cluster.take(0).kill();
    cluster.insert(1, standby(&cluster, 1).start());
    let text = run(&cluster, 1..2, &format!("{TAKEOVER} {root}")).expect("a takeover");
    let (_, command) = text.rsplit_once(" standby lost ").expect("advice");
    let command = format!("standby lost {} {root}", command.lines().next().expect("a command"));

    cluster.restart(0);
    cluster.server_mut(0).wait_for_text(FENCED);
    cluster.stop(1);
    cluster.take(0).kill();
    cluster.restart(0);
    assert_fenced(&cluster);
    let text = run(&cluster, 0..1, &command).expect("a list");
    assert_contains(&text, &format!("{last} put \"lost\" \"v\"\n"));
    assert_contains(&text, "history is compacted");

    cluster.stop(0);
    fs::remove_file(cluster.data(0).join("member/successor")).expect("a file");
    cluster.restart(0);
    run(&cluster, 0..1, &format!("put kept v {root}")).expect("a put");
}

#[test]
fn a_drill_says_that_it_is_one() {
    let mut cluster = sites("standby-drill", 1, 1, &[]);
    cluster.take(0).kill();
    assert_contains(
        &run(&cluster, 1..2, &format!("{TAKEOVER} --drill")).expect("a drill"),
        "drill",
    );
    assert_contains(&run(&cluster, 1..2, "standby status").expect("a status"), "is a drill");
    assert_rejected(run(&cluster, 1..2, TAKEOVER), "Add --drill");
    cluster.restart(0);
    cluster.put(0, "kept");
}

#[test]
fn a_failover_is_rejected_while_any_other_member_responds() {
    let mut cluster = sites("standby-answers", 2, 2, &[]);
    let old = header(&cluster, 2).cluster_id;
    assert_rejected(run(&cluster, 2..4, TAKEOVER), "n0 still answers");
    cluster.agree();
    cluster.take(0).kill();
    assert_rejected(run(&cluster, 2..4, TAKEOVER), "n1 still answers");
    cluster.take(1).kill();
    assert_rejected(run(&cluster, 2..3, TAKEOVER), "--without=n3");
    assert_rejected(run(&cluster, 2..3, "standby takeover --yes --without=n3"), "n3 still answers");
    assert!((2..4).all(|number| header(&cluster, number).cluster_id == old));
}

#[test]
fn a_failover_gives_up_on_a_member_that_accepts_connections_but_is_silent() {
    let mut cluster = sites("standby-silent", 1, 1, &[]);
    cluster.agree();
    cluster.take(0).kill();
    let _silent = TcpListener::bind(cluster.address(0)).expect("a free port");
    let unconfirmed = run(&cluster, 1..2, &format!("standby takeover {SHORT_TIMEOUT}"));
    assert_rejected(unconfirmed, "No answer from n0.");
}

#[test]
fn alarms_of_the_first_site_stop_a_move_and_end_with_a_failover() {
    let mut cluster = sites("standby-alarms", 1, 1, &[]);
    raise_alarm(&cluster, pb::AlarmType::Nospace);
    raise_alarm(&cluster, pb::AlarmType::Corrupt);
    assert_rejected(run(&cluster, 1..2, "standby move --yes"), "has an alarm");
    cluster.take(0).kill();
    run(&cluster, 1..2, TAKEOVER).expect("a takeover");
    cluster.server(1).client().put(b"new", b"v").expect("no alarm");
}

#[test]
fn two_failovers_at_once_make_one_cluster() {
    let mut cluster = sites("standby-twice", 1, 3, &[]);
    cluster.agree();
    cluster.take(0).kill();
    let commands = [(); 2].map(|()| etcdctl(&cluster, 1..4, TAKEOVER));
    let running =
        commands.map(|mut command| thread::spawn(move || outcome(output_of(&mut command))));
    let results = running.map(|thread| thread.join().expect("a result"));
    assert!(results.iter().any(Result::is_ok), "{results:?}");
    for text in results.into_iter().filter_map(Result::err) {
        assert!(text.contains("another takeover") || text.contains("changed nothing"), "{text}");
    }
    cluster.put(1, "new");
    assert_eq!(cluster.agree(), 2);
}

#[test]
fn a_standby_that_is_a_day_behind_says_so_before_the_confirmation() {
    const DAY: Duration = Duration::from_secs(24 * 3600);
    let mut cluster = sites("standby-day", 1, 1, &[]);
    let old = header(&cluster, 1).cluster_id;
    let timestamp_file = cluster.data(1).join("member/standby-current-at");
    eventually("a note of the time", || timestamp_file.exists());
    cluster.stop(1);
    cluster.take(0).kill();
    let yesterday = (SystemTime::now() - DAY).duration_since(UNIX_EPOCH).expect("a time");
    fs::write(timestamp_file, yesterday.as_secs().to_string()).expect("a file");
    cluster.insert(1, standby(&cluster, 1).start());

    let metrics = cluster.server(1).metrics();
    assert!(metrics["etcd_server_standby_lag_seconds"] >= DAY.as_secs_f64());
    assert!(metrics["etcd_server_standby_lag_revisions"].is_infinite());
    assert_rejected(run(&cluster, 1..2, "standby status"), "n1 is not current");
    assert_rejected(run(&cluster, 1..2, &format!("{DOCTOR} {SHORT_TIMEOUT}")), "no voter answers");
    assert_rejected(run(&cluster, 1..2, "standby takeover"), "last known to be current 24h");
    assert_eq!(header(&cluster, 1).cluster_id, old);

    let mut command = etcdctl(&cluster, 1..2, "standby takeover");
    let output = must(process::run(&mut command, b"yes\n", PATIENCE));
    assert_contains(&outcome(output).expect("a takeover"), "fewer than three voters");
    assert!(header(&cluster, 1).revision > 100_000 * DAY.as_secs().cast_signed());
}

#[test]
fn only_root_fails_over_although_no_authentication_is_possible() {
    let mut cluster = sites("standby-root", 1, 1, &[]);
    enable_with_users(&cluster.server(1).client());
    // The index in this token is one that the new Raft log does not reach.
    let old_token = login(cluster.server(1), "root");
    cluster.take(0).kill();
    let as_user = |user: &str| run(&cluster, 1..2, &format!("{TAKEOVER} --user={user}"));
    assert_rejected(run(&cluster, 1..2, TAKEOVER), "(401)");
    assert_rejected(as_user("root:wrong"), "refuses the name or the password");
    assert_rejected(as_user(&format!("alice:{PASSWORD}")), "the role root");
    as_user(&format!("root:{PASSWORD}")).expect("a takeover");
    let server = cluster.server(1);
    assert_eq!(server.client().with(&old_token).put(b"new", b"v"), Err(no_token()));
    assert_eq!(server.client().with(&login(server, "root")).get(b"first"), Ok(Some("v".into())));
}

#[test]
fn a_cluster_with_users_and_a_separate_log_moves_back_after_a_failover() {
    let mut cluster = sites("standby-back", 1, 0, &[]);
    add_learner(&cluster, 1);
    let wal_dir = format!("--wal-dir={}", cluster.scratch.join("log").display());
    cluster.insert(1, standby(&cluster, 1).flags(&[&wal_dir]).start());
    cluster.take(0).kill();
    run(&cluster, 1..2, TAKEOVER).expect("a takeover");

    fs::remove_dir_all(cluster.data(0)).expect("an empty disk");
    let add = format!("member add n0 --learner --peer-urls={}", cluster.peer_url(0));
    run(&cluster, 1..2, &add).expect("a learner");
    cluster.insert(0, cluster.launch(0, 2, "existing").flags(&["--standby"]).start());
    enable_with_users(&cluster.server(0).client());
    let line = format!("standby move --yes --user=root:{PASSWORD} {SHORT_TIMEOUT}");
    run(&cluster, 0..1, &line).expect("a move");
    assert_eq!(cluster.take(1).wait().code(), 0);
    let server = cluster.server(0);
    assert_eq!(server.client().with(&login(server, "root")).get(b"first"), Ok(Some("v".into())));
}

/// Simulates a failover of standbys 1 to 3 that is interrupted after these members. The first of
/// them is the source.
fn start_failover(cluster: &Cluster, numbers: &[usize]) {
    let report: Value =
        serde_json::from_str(&cluster.server(numbers[0]).page("/standby")).expect("JSON");
    let mut members = report["members"].as_array().expect("a list")[1..].to_vec();
    members.iter_mut().for_each(|member| member["is_learner"] = false.into());
    let plan = json!({
        "old_cluster_id": report["cluster_id"],
        "cluster_id": "7",
        "source": report["id"],
        "kept_revision": report["revision"],
        "new_revision": 2_000_000_000,
        "members": members,
    });
    for &number in numbers {
        post(&cluster.address(number), &json!({ "takeover": plan }).to_string());
        eventually("the new cluster", || {
            let (Ok(text) | Err(text)) = run(cluster, number..number + 1, "standby status");
            text.contains("comes from a takeover")
        });
    }
}

fn post(address: &str, json: &str) {
    let mut socket = TcpStream::connect(address).expect("a connection");
    socket.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    let head = format!(
        "Host: {address}\r\nContent-Type: application/json\r\nContent-Length: {}",
        json.len()
    );
    write!(socket, "POST /standby HTTP/1.0\r\n{head}\r\n\r\n{json}").expect("a request");
    // The member may restart before it has responded.
    let _ = socket.read_to_end(&mut Vec::new());
}

/// A failover was interrupted after these members. The primary site is back, and standby 2 has
/// replicated a new write from it.
fn outdated_failover(name: &str, numbers: &[usize]) -> Cluster {
    let mut cluster = sites(name, 1, 3, &[]);
    cluster.agree();
    cluster.take(0).kill();
    start_failover(&cluster, numbers);
    // A voter that found a majority of the new cluster would accept no write.
    numbers.iter().for_each(|number| cluster.stop(*number));
    cluster.restart(0);
    // The standby has learned of the failover, so it serves no client.
    let revision = eventually("a write", || cluster.server(0).client().put(b"newer", b"v").ok());
    eventually("the write at the standby", || header(&cluster, 2).revision >= revision);
    for &number in numbers {
        cluster.insert(number, standby(&cluster, number).start());
    }
    cluster
}

#[test]
fn an_interrupted_failover_is_abandoned_if_the_first_site_has_been_back() {
    let mut cluster = outdated_failover("standby-abandon", &[3]);
    assert_rejected(run(&cluster, 1..4, "standby status"), "data of n3 is unfinished");
    assert_rejected(run(&cluster, 1..4, TAKEOVER), "To abandon it, stop n3");
    cluster.take(0).kill();
    assert_rejected(run(&cluster, 1..4, TAKEOVER), "take over with --without=n3");
    let without = "standby takeover --yes --without=n3";
    assert_rejected(run(&cluster, 1..3, without), "n3 answers for another cluster");
    cluster.stop(3);
    run(&cluster, 1..3, without).expect("a takeover");
    assert_eq!(cluster.server(2).client().get(b"newer"), Ok(Some("v".into())));
}

#[test]
fn a_standby_that_was_left_out_bootstraps_no_second_cluster() {
    let mut cluster = sites("standby-left-out", 1, 2, &[]);
    cluster.agree();
    cluster.stop(1);
    cluster.take(0).kill();
    let text = run(&cluster, 2..3, "standby takeover --yes --without=n1").expect("a takeover");
    assert_contains(&text, "Keep clients away from n0, n1");

    cluster.insert(1, standby(&cluster, 1).start());
    assert_rejected(run(&cluster, 1..3, "standby status"), "n1 was left behind");
    assert_rejected(run(&cluster, 1..2, "standby status"), "different clusters");
    let alone = "standby takeover --yes --without=n2";
    assert_rejected(run(&cluster, 1..2, alone), "n2 answers for another cluster");
    cluster.stop(2);
    assert_rejected(run(&cluster, 1..2, alone), "n1 has old data");
}

#[test]
fn a_resumed_failover_checks_the_members_and_queries_the_first_site_itself() {
    let mut cluster = sites("standby-resumed", 1, 3, &[]);
    cluster.agree();
    cluster.take(0).kill();
    start_failover(&cluster, &[3]);
    let without = "standby takeover --yes --without=n1";
    assert_rejected(run(&cluster, 2..4, TAKEOVER), "--without=n1");
    assert_rejected(run(&cluster, 2..4, without), "n1 is named in --without, but answers");

    // The standbys find nothing at the voter's peer URL.
    let hidden = cluster.launch(0, 1, "new").flags(&["--listen-peer-urls", "http://127.0.0.1:0"]);
    cluster.insert(0, hidden.start());
    assert_rejected(run(&cluster, 1..4, TAKEOVER), "n0 answers again");
    cluster.take(0).kill();
    cluster.stop(1);
    assert_contains(&run(&cluster, 2..4, without).expect("a takeover"), "n1 was left out");
}

#[test]
fn the_list_of_lost_writes_is_not_called_complete_after_a_forced_start() {
    let mut cluster = sites("standby-forced", 1, 1, &[]);
    cluster.agree();
    cluster.take(0).kill();
    let text = run(&cluster, 1..2, TAKEOVER).expect("a takeover");
    let (_, command) = text.rsplit_once(" etcdctl ").expect("advice");
    let command = command.lines().next().expect("a command");
    cluster.restart(0);
    assert_contains(&run(&cluster, 0..1, command).expect("a proof"), "have no write");

    cluster.stop(0);
    cluster.insert(0, cluster.launch(0, 1, "new").flags(&["--force-new-cluster"]).start());
    let text = run(&cluster, 0..1, command).expect_err("no proof");
    assert_contains(&text, "may miss writes");
    assert!(!text.contains("no write"), "{text}");
}

#[test]
fn an_interrupted_failover_that_has_a_majority_names_the_certain_loss() {
    let cluster = outdated_failover("standby-certain", &[3, 1]);
    eventually("the new cluster", || cluster.server(1).client().get(b"first").ok());
    let text = run(&cluster, 1..4, TAKEOVER).expect("a takeover");
    assert_contains(&text, "WILL BE LOST: the revisions");
    assert_contains(&text, "WILL BE LOST: the writes that only n0 has");
    assert_eq!(cluster.server(2).client().get(b"newer"), Ok(None));
}
