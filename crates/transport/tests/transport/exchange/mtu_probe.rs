//! The probe that tells a black hole from a slow or an absent peer.

use std::io;
use std::time::Duration;

use testkit::Port;

use super::node::{Node, listen, pair};

fn probe(node: &Node, id: u64) -> io::Result<bool> {
    node.transport.handle().block_on(node.transport.probe_mtu(id))
}

#[test]
fn a_probe_arrives_and_does_not_reach_raft() {
    let (one, two) = pair();
    assert!(probe(&one, 2).expect("an outcome"));
    two.wait_no_message();
}

#[test]
fn a_probe_says_nothing_about_a_peer_that_is_unknown_absent_or_foreign() {
    let one = Node::start(1);
    let closed = Port::reserve();
    one.transport.add_peer(2, &[format!("http://{}", closed.address())]).expect("a URL");
    let foreign = Node::start_in(3, 0xc2);
    one.add(&foreign);
    for id in [2, 3, 9] {
        assert!(probe(&one, id).is_err(), "{id}");
    }
}

#[test]
fn a_probe_is_lost_if_its_connection_stays_silent() {
    let one = Node::start_changed(1, |config| {
        config.read_timeout = Duration::from_millis(200);
        config.dial_timeout = Duration::from_millis(200);
    });
    // The kernel accepts the connections, and nothing responds.
    let (_listener, url) = listen();
    one.transport.add_peer(2, &[url]).expect("a URL");
    assert!(!probe(&one, 2).expect("an outcome"));
}
