//! Tests of repairs under the same ID, and of ties, with `--self-heal`.

use std::fs;

use testkit::etcd::{Cluster, Server};
use testkit::{eventually, http_with};

use crate::auth::{enable_with_users, login};
use crate::checksums::{fill, flip_value, flush, unavailable, value};
use crate::corruption::{alter, await_confirmation, forget_confirmation, log_altered_values};
use crate::healing_operator_errors::alarm;
use crate::support::start_all;

const KEYS: usize = 40;
const COPIED: &str = "self-heal: a majority confirms the copy, and it has replaced the database";
const CONFIRMED: &str = "self-heal: a majority confirms this member's data";

/// Three members whose databases have 40 keys, and their IDs.
fn filled(name: &str, flags: &[&'static str]) -> (Cluster, [u64; 3]) {
    let cluster = Cluster::start(name, 3, &[&["--self-heal"], flags].concat());
    fill(&cluster.server(cluster.leader()).client());
    assert_eq!(cluster.agree(), KEYS);
    (0..3).for_each(|number| flush(&cluster.server(number).client()));
    let ids = [0, 1, 2].map(|number| cluster.id(number));
    (cluster, ids)
}

/// Stops the leader last. Its leadership transfer would add entries, and a member that has missed
/// them may need a snapshot, which it does not get during a tie.
fn stop_all(cluster: &mut Cluster) {
    let leader = cluster.leader();
    let mut numbers = cluster.running();
    numbers.sort_by_key(|number| *number == leader);
    numbers.into_iter().for_each(|number| cluster.stop(number));
}

fn repairs(server: &Server, kind: &str) -> f64 {
    server.metrics()[&format!("etcd_server_self_heal_repairs_total{{kind=\"{kind}\"}}")]
}

/// Checks that a running member mends the page of a key, and is unavailable until then.
fn assert_mended(server: &Server, key: usize) {
    // A restart would end this connection.
    let client = server.client();
    let read = eventually("a mended page", || match client.get(format!("{key:02}").as_bytes()) {
        Err(failure) if failure == unavailable() => None,
        other => Some(other),
    });
    assert_eq!(read, Ok(Some(value(key).into())));
    eventually("the count", || repairs(server, "page") == 1.0);
}

fn assert_intact(cluster: &Cluster, ids: [u64; 3]) {
    assert_eq!(([0, 1, 2].map(|number| cluster.id(number)), cluster.agree()), (ids, KEYS));
    assert_eq!(cluster.server(0).client().get(b"20"), Ok(Some(value(20).into())));
}

/// Restarts a member until it has stored a confirmed hash of all keys.
fn confirm(cluster: &mut Cluster, number: usize) {
    cluster.stop(number);
    cluster.restart(number);
    await_confirmation(&cluster.data(number), KEYS + 1);
}

#[test]
fn a_repair_source_serves_records_that_its_file_does_not_have_yet() {
    let cluster =
        Cluster::start("mend-waiting", 3, &["--self-heal", "--backend-batch-interval=1h"]);
    fill(&cluster.server(cluster.leader()).client());
    assert_eq!(cluster.agree(), KEYS);
    flush(&cluster.server(0).client());
    flip_value(&cluster.data(0), 20);
    assert_mended(cluster.server(0), 20);
}

#[test]
fn running_members_repair_each_other_and_go_on_serving() {
    let (cluster, ids) = filled("mend-running", &[]);
    let corrupted = [(0, 5), (1, 20), (2, 30)];
    corrupted.into_iter().for_each(|(number, key)| flip_value(&cluster.data(number), key));
    for (number, key) in corrupted {
        assert_mended(cluster.server(number), key);
    }
    assert_intact(&cluster, ids);
}

#[test]
fn members_that_cannot_start_repair_each_other_without_a_quorum() {
    let (mut cluster, ids) = filled("mend-stopped", &[]);
    stop_all(&mut cluster);
    flip_value(&cluster.data(0), 5);
    flip_value(&cluster.data(1), 20);
    start_all(&mut cluster, &[0, 1]);
    cluster.run(2, 3);
    assert_intact(&cluster, ids);
    assert_eq!([0, 1].map(|number| repairs(cluster.server(number), "page")), [1.0; 2]);
}

#[test]
fn with_authentication_and_no_peer_certificates_a_member_is_replaced_instead() {
    let (mut cluster, ids) = filled("mend-users", &["--bcrypt-cost=4"]);
    let client = cluster.server(0).client();
    let cluster_id = client.status().header.unwrap_or_default().cluster_id;
    let peer_address = cluster.peer_url(0).replace("http://", "");
    let statuses = |headers: &str| {
        let headers = format!("X-Etcd-Cluster-ID: {cluster_id:x}\r\n{headers}");
        ["POST /members/rows", "GET /members"]
            .map(|request| http_with(&peer_address, request, &headers, "").0)
    };
    assert_eq!(statuses(""), [200, 200]);
    assert_eq!(statuses("Origin: http://site.example\r\n"), [403, 403]);
    enable_with_users(&client);
    assert_eq!(statuses(""), [403, 200]);

    let token = login(cluster.server(2), "root");
    flush(&cluster.server(2).client().with(&token));
    cluster.take(2).kill();
    let database = fs::File::options().write(true).open(cluster.data(2).join("member/snap/db"));
    database.and_then(|file| file.set_len(10_000)).expect("truncated");
    cluster.run(2, 3);
    let client = cluster.server(2).client().with(&token);
    let header = eventually("a replacement", || {
        let status: api::etcdserverpb::StatusResponse =
            client.call("Maintenance/Status", &()).ok()?;
        status.header
    });
    assert_ne!(header.member_id, ids[2]);
}

#[test]
fn what_records_cannot_repair_is_copied() {
    let (mut cluster, ids) = filled("mend-copy", &["--snapshot-count=5"]);
    let path = cluster.data(2).join("member/snap/db");
    let losses: [fn(&mut Vec<u8>); 3] = [
        |bytes| {
            bytes
                .chunks_mut(4096)
                .filter(|page| page[8..10] == [1, 0])
                .for_each(|page| page.fill(0))
        },
        |bytes| bytes.truncate(10_000),
        Vec::clear,
    ];
    for (copies, lose) in (1..).zip(losses) {
        cluster.take(2).kill();
        let mut bytes = fs::read(&path).expect("read");
        lose(&mut bytes);
        fs::write(&path, bytes).expect("written");
        // The copy is ahead of the member's Raft log.
        (0..3).for_each(|_| cluster.put(0, "00"));
        cluster.run(2, 3);
        assert_intact(&cluster, ids);
        assert_eq!(repairs(cluster.server(2), "database"), f64::from(copies));
        let confirmed_checks = r#"etcd_server_self_heal_audits_total{verdict="confirmed"}"#;
        eventually("an audit", || cluster.server(2).metrics()[confirmed_checks] > 0.0);
    }
}

#[test]
fn the_same_corrupted_page_on_all_members_is_an_alarm_and_the_rest_is_served() {
    let (cluster, _) = filled("mend-same", &[]);
    (0..3).for_each(|number| flip_value(&cluster.data(number), 20));
    for server in (0..3).map(|number| cluster.server(number)) {
        assert_eq!(server.client().get(b"20"), Err(unavailable()));
        assert!(alarm(server).contains("the quorum needs this member"));
        assert_eq!(server.client().get(b"00"), Ok(Some(value(0).into())));
    }
    cluster.put(0, "new");
}

#[test]
fn wrong_records_of_a_peer_are_rejected() {
    let (mut cluster, ids) = filled("mend-wrong", &[]);
    stop_all(&mut cluster);
    flip_value(&cluster.data(0), 20);
    alter(&cluster.data(1));
    let _wrong = cluster.launch(1, 3, "new").start_waiting();
    let mut corrupted = cluster.launch(0, 3, "new").start_waiting();
    corrupted.wait_for_text("no member that answers can mend it");
    cluster.run(2, 3);
    corrupted.wait_for("self-heal: mended damaged pages");
    corrupted.wait_for(CONFIRMED);
    corrupted.kill();
    cluster.run(0, 3);
    assert_eq!((cluster.id(0), cluster.agree()), (ids[0], KEYS));
}

#[test]
fn a_tie_is_decided_against_the_member_whose_confirmed_hash_has_changed() {
    let (mut cluster, ids) = filled("tie-decided", &["--snapshot-count=5"]);
    confirm(&mut cluster, 1);
    stop_all(&mut cluster);
    alter(&cluster.data(1));
    fs::remove_file(cluster.data(2).join("member/snap/db")).expect("removed");
    start_all(&mut cluster, &[0, 1]);
    assert!(alarm(cluster.server(1)).contains("have another hash now"));
    cluster.run(2, 3);
    cluster.server_mut(1).wait_for(COPIED);
    cluster.server_mut(1).wait_for(CONFIRMED);
    cluster.take(1).kill();
    cluster.restart(1);
    assert_intact(&cluster, ids);
}

#[test]
fn in_an_open_tie_no_member_takes_the_data_of_either_side() {
    let (mut cluster, ids) = filled("tie-open", &["--snapshot-count=5"]);
    log_altered_values(cluster.server(1));
    stop_all(&mut cluster);
    alter(&cluster.data(1));
    forget_confirmation(&cluster.data(1));
    let database = cluster.data(2).join("member/snap/db");
    let moved = cluster.data(2).join("db");
    fs::rename(&database, &moved).expect("moved");
    start_all(&mut cluster, &[0, 1]);
    (0..2)
        .for_each(|number| assert!(alarm(cluster.server(number)).contains("none has a majority")));
    let mut waiting = cluster.launch(2, 3, "new").start_waiting();
    waiting.wait_for_text("has got none that a majority confirms");
    waiting.kill();

    fs::rename(&moved, &database).expect("moved");
    cluster.run(2, 3);
    assert_eq!([0, 2].map(|number| cluster.id(number)), [ids[0], ids[2]]);
    let read = eventually("a read", || cluster.server(2).client().get(b"20").ok());
    assert_eq!(read, Some(value(20).into()));
}

#[test]
fn in_a_tie_a_voter_that_lags_gets_no_snapshot() {
    let (mut cluster, _) =
        filled("tie-snapshot", &["--snapshot-count=5", "--snapshot-catchup-entries=8"]);
    cluster.stop(2);
    (0..30).for_each(|number| cluster.put(0, &format!("later{number}")));
    log_altered_values(cluster.server(1));
    stop_all(&mut cluster);
    alter(&cluster.data(1));
    forget_confirmation(&cluster.data(1));
    start_all(&mut cluster, &[0, 1]);
    let leader = cluster.server(cluster.leader());
    assert!(alarm(leader).contains("none has a majority"));
    let mut lagging = cluster.launch(2, 3, "new").start_waiting();
    lagging.wait_for_text("elected leader");
    // A hash check decides whether the snapshot may be sent.
    let disputes = || leader.metrics()[r#"etcd_server_self_heal_audits_total{verdict="disputed"}"#];
    let before = disputes();
    eventually("further audits", || disputes() >= before + 2.0);
    assert!(!lagging.quit().log().contains("receiving database snapshot"));
}
