//! Tests with a leader that is frozen, or has a lower priority than another member.

use rustix::process::Signal;
use testkit::etcd::Cluster;
use testkit::eventually;

const QUICK_ELECTIONS: [&str; 2] = ["--heartbeat-interval=30", "--election-timeout=300"];

#[test]
fn a_write_through_a_follower_outlives_a_frozen_leader_and_is_applied_once() {
    let cluster = Cluster::start("frozen", 3, &[]);
    let mut writes = 0;
    // On a machine that stalls for seconds, the write times out before there is a new leader.
    let follower = eventually("a write that outlives its leader", || {
        let leader = cluster.leader();
        let follower = (leader + 1) % 3;
        let client = cluster.server(follower).client();
        writes += 1;
        cluster.server(leader).send(Signal::STOP);
        let written = client.put(format!("k{writes}").as_bytes(), b"v");
        cluster.server(leader).send(Signal::CONT);
        written.ok().map(|_| follower)
    });
    // The former leader finds the first copy of the write in its socket, before this one.
    (0..3).for_each(|number| cluster.put(number, &format!("later {number}")));
    let (_, keys) = cluster.server(follower).client().all().expect("a read");
    let versions = keys.iter().filter(|kv| kv.key.starts_with(b"k")).map(|kv| kv.version);
    assert_eq!(versions.max(), Some(1));
    cluster.agree();
}

#[test]
fn the_member_with_the_highest_priority_comes_to_lead() {
    let mut cluster = Cluster::start("priority", 3, &QUICK_ELECTIONS);
    let preferred = cluster.follower();
    for _ in 0..2 {
        cluster.stop(preferred);
        let launch = cluster.launch(preferred, 3, "existing").flags(&["--leader-priority=7"]);
        cluster.insert(preferred, launch.start());
        eventually("the favorite leads", || (cluster.leader() == preferred).then_some(()));
    }
}
