//! Tests `/readyz?include=redundancy`, by which a rolling restart waits until the cluster can lose
//! the next member.

use testkit::etcd::{Cluster, Launch, Server};
use testkit::{Scratch, eventually, http};

use crate::support::{NO_HEALTH_CHECK, add_learner};

const PROBE: &str = "/readyz?include=redundancy";

fn is_ready(cluster: &Cluster, number: usize) -> bool {
    http(cluster.address(number), &format!("GET {PROBE}")).0 == 200
}

fn wait_until_ready(cluster: &Cluster, number: usize) {
    eventually("a ready member", || is_ready(cluster, number));
}

fn wait_until_it_misses(server: &mut Server, name: &str) {
    assert!(server.page_with(PROBE, 503).contains("[-]redundancy failed"));
    server.wait_for_text(&format!(r#""missing-members":"{name}""#));
}

#[test]
fn a_single_member_is_ready_and_only_the_query_adds_the_check() {
    let scratch = Scratch::new("redundancy-alone");
    let server = Launch::new(&scratch.data()).start();
    assert!(!server.page("/readyz?verbose").contains("redundancy"));
    assert!(!server.page("/livez?verbose&include=redundancy").contains("redundancy"));
    eventually("a ready member", || http(&server.address, &format!("GET {PROBE}")).0 == 200);
}

#[test]
fn a_restarted_member_waits_for_one_that_is_down_and_the_other_keeps_its_clients() {
    let mut cluster = Cluster::start("redundancy", 3, &[]);
    (0..3).for_each(|number| wait_until_ready(&cluster, number));
    cluster.stop(0);
    cluster.stop(2);
    cluster.run(2, 3);
    let down = cluster.place(0).name();
    wait_until_it_misses(cluster.server_mut(2), &down);
    wait_until_ready(&cluster, 1);
    eventually("etcd's checks", || http(cluster.address(2), "GET /readyz").0 == 200);
    assert!(!is_ready(&cluster, 2));
    cluster.run(0, 3);
    (0..3).for_each(|number| wait_until_ready(&cluster, number));
}

#[test]
fn one_of_two_members_that_both_wait_takes_the_clients() {
    let mut cluster = Cluster::start("redundancy-both", 3, &[]);
    cluster.stop(0);
    let ready = eventually("a ready member", || (1..3).find(|number| is_ready(&cluster, *number)));
    let down = cluster.place(0).name();
    wait_until_it_misses(cluster.server_mut(3 - ready), &down);
}

#[test]
fn a_standby_waits_for_a_voter_that_is_down() {
    let mut cluster = Cluster::start("redundancy-standby", 3, &[NO_HEALTH_CHECK]);
    add_learner(&cluster, 0, 3);
    cluster.insert(3, cluster.launch(3, 4, "existing").flags(&["--standby"]).start());
    cluster.stop(0);
    let down = cluster.place(0).name();
    wait_until_it_misses(cluster.server_mut(3), &down);
    cluster.run(0, 3);
    wait_until_ready(&cluster, 3);
}

#[test]
fn the_probe_can_also_wait_for_authentication() {
    let scratch = Scratch::new("redundancy-users");
    let server = Launch::new(&scratch.data()).flags(&["--bcrypt-cost=4"]).start();
    let probe = format!("{PROBE}&include=authentication");
    assert!(server.page_with(&probe, 503).contains("[-]authentication failed"));
    crate::auth::enable_with_users(&server.client());
    eventually("readiness", || http(&server.address, &format!("GET {probe}")).0 == 200);
}
