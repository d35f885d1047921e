//! Tests of `--force-new-cluster` that stays in the settings, or comes with other peer URLs.

use testkit::etcd::{Cluster, Launch};

use crate::support::{add_member, assert_contains};

const FLAG: &str = "--force-new-cluster";
const ASKING: &str = "asking the other members before --force-new-cluster acts again";

fn forced(cluster: &Cluster, number: usize, size: usize) -> Launch {
    cluster.launch(number, size, "new").flags(&[FLAG])
}

/// Two stopped voters with a key, both of which have had the flag since their first start.
fn two_voters(name: &str, flags: &[&'static str]) -> Cluster {
    let mut cluster = Cluster::start(name, 2, &[&[FLAG], flags].concat());
    cluster.put(0, "k");
    cluster.agree();
    for number in [1, 0] {
        cluster.stop(number);
    }
    cluster
}

#[test]
fn the_flag_acts_again_if_its_record_is_deleted_or_the_member_is_renamed() {
    for flags in [&[][..], &["--self-heal"]] {
        let mut cluster = Cluster::start("force-once", 1, flags);
        drop(cluster.take(0).kill());
        cluster.insert(0, forced(&cluster, 0, 1).start());
        for is_renamed in [false, true] {
            add_member(&cluster, 0, 1, true);
            drop(cluster.take(0).kill());
            cluster.insert(0, forced(&cluster, 0, 1).flags(&["--snapshot-count=77"]).start());
            assert_eq!(cluster.list(0).len(), 2);
            let record = cluster.data(0).join("member/forced");
            assert_contains(&cluster.take(0).terminate().log(), &record.display().to_string());
            let mut launch = forced(&cluster, 0, 1);
            if is_renamed {
                launch = launch.flags(&["--name=other"]);
            } else {
                std::fs::remove_file(record).expect("a file");
            }
            cluster.insert(0, launch.start());
            assert_eq!(cluster.list(0).len(), 1);
        }
    }
}

#[test]
fn the_flag_acts_again_if_the_other_voter_is_gone() {
    let mut cluster = two_voters("force-gone", &["--self-heal"]);
    cluster.restart(0);
    assert_eq!(cluster.list(0).len(), 1);
    assert!(cluster.server(0).client().get(b"k").expect("a read").is_some());
}

#[test]
fn two_voters_that_both_have_the_flag_stay_together() {
    let mut cluster = two_voters("force-both", &[]);
    // The time for an answer grows with this flag.
    let patient = cluster.launch(0, 2, "new").flags(&["--election-timeout=50000"]);
    let mut first = patient.start_waiting();
    first.wait_for_text(ASKING);
    cluster.restart(1);
    first.wait_for_text("ignoring --force-new-cluster");
    assert_eq!(cluster.list(1).len(), 2);
}

#[test]
fn a_forced_member_takes_its_advertised_peer_url() {
    let mut cluster = Cluster::start("force-url", 1, &[]);
    cluster.stop(0);
    let url = cluster.peer_url(1);
    let launch = forced(&cluster, 0, 1).flags(&["--initial-advertise-peer-urls", &url]);
    cluster.insert(0, launch.start());
    assert_eq!(cluster.list(0)[0].peer_urls, [url.as_str()]);
    // An empty value means the default, which is not explicit.
    cluster.stop(0);
    std::fs::remove_file(cluster.data(0).join("member/forced")).expect("a file");
    cluster.insert(0, forced(&cluster, 0, 1).flags(&["--initial-advertise-peer-urls="]).start());
    assert_eq!(cluster.list(0)[0].peer_urls, [url]);
}
