//! Tests with a leader that is frozen, or has a lower priority than another member.

use rustix::process::Signal;
use testkit::etcd::Cluster;
use testkit::eventually;

use crate::support::{NO_ELECTIONS, NO_SLOW_TRANSFER, freeze};

const QUICK_ELECTIONS: [&str; 3] =
    ["--heartbeat-interval=30", "--election-timeout=300", NO_SLOW_TRANSFER];

#[test]
fn a_write_through_a_follower_outlives_a_frozen_leader_and_is_applied_once() {
    // The write has a long timeout, because its member has a long election timeout. That member
    // does not vote so soon either, but three of the others are a quorum.
    const FOLLOWER: usize = 4;
    let mut cluster = Cluster::start("frozen", 0, &[NO_SLOW_TRANSFER]);
    cluster.start_together(0..5, |cluster, number| {
        let launch = cluster.launch(number, 5, "new");
        if number == FOLLOWER { launch.flags(&NO_ELECTIONS) } else { launch }
    });
    let client = cluster.server(FOLLOWER).client();
    let leader = cluster.server(cluster.leader());
    freeze(leader);
    client.put(b"k", b"v").expect("a write that outlives its leader");
    leader.send(Signal::CONT);
    // The former leader finds the first copy of the write in its socket, before this one.
    (0..5).for_each(|number| cluster.put(number, &format!("later {number}")));
    let (_, keys) = client.all().expect("a read");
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
        eventually("the favorite leads", || cluster.leader() == preferred);
    }
}
