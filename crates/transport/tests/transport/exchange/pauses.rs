//! An owner pauses the append stream to hold its sender back.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use raft::{Entry, Message, MessageType};
use testkit::eventually;
use transport::Event;

use super::node::{NEVER, Node, join, message};

/// Their bytes exceed the buffers of a connection.
const APPENDS: u64 = 64;
const LATER_INDEX: u64 = 1000;

fn append(index: u64, data: Bytes) -> Message {
    let entries = vec![Entry { term: 1, index: index + 1, data, ..Entry::default() }];
    Message { term: 1, log_term: 1, index, entries, ..message(MessageType::App, 1, 2) }
}

/// A sender, and a receiver that has paused after the first of its appends.
fn paused_pair(sender_timeout: Duration, receiver_timeout: Duration) -> (Node, Node) {
    let one = Node::start_changed(1, |config| config.write_timeout = sender_timeout);
    let two = Node::start_changed(2, |config| config.write_timeout = receiver_timeout);
    two.owner.pauses_left.store(1, Ordering::Relaxed);
    join(&one, &two);
    let data = Bytes::from(vec![7; 1 << 20]);
    one.transport.send([append(0, data.clone())]);
    assert_eq!(two.wait_message().index, 0);
    eventually("the pause", || two.owner.pauses_left.load(Ordering::Relaxed) == 0);
    one.transport.send((1..APPENDS).map(|index| append(index, data.clone())));
    (one, two)
}

/// Sends appends until one arrives. None of the earlier ones may arrive.
fn expect_only_later_appends(one: &Node, two: &Node) {
    eventually("a later append", || {
        one.transport.send([append(LATER_INDEX, Bytes::new())]);
        two.events.try_iter().any(|event| {
            let Event::Message(message) = event else { return false };
            assert_eq!(message.index, LATER_INDEX);
            true
        })
    });
}

#[test]
fn heartbeats_pass_a_paused_stream_and_no_append_is_lost() {
    let (one, two) = paused_pair(NEVER, NEVER);
    for _ in 0..20 {
        one.transport.send([message(MessageType::Heartbeat, 1, 2)]);
        assert_eq!(two.wait_message().msg_type, MessageType::Heartbeat);
    }
    assert!(two.metrics.peer_received_bytes_total.with_label_values(&["1"]).get() < 2 << 20);
    two.transport.resume_appends(1);
    for index in 1..APPENDS {
        assert_eq!(two.wait_message().index, index);
    }
}

#[test]
fn discarded_appends_are_not_received() {
    let (one, two) = paused_pair(NEVER, NEVER);
    two.transport.discard_appends(1);
    assert_eq!(one.wait_unreachable(), 2);
    expect_only_later_appends(&one, &two);
}

#[test]
fn a_long_pause_replaces_the_stream_before_the_sender_gives_it_up() {
    let (one, two) = paused_pair(NEVER, Duration::from_millis(500));
    assert_eq!(one.wait_unreachable(), 2);
    two.wait_no_message();
    two.transport.resume_appends(1);
    eventually("a later append", || {
        one.transport.send([append(LATER_INDEX, Bytes::new())]);
        let mut events = two.events.try_iter();
        events.any(|event| matches!(event, Event::Message(sent) if sent.index == LATER_INDEX))
    });
}

#[test]
fn a_stream_that_the_sender_has_given_up_is_replaced_during_the_pause() {
    let (one, two) = paused_pair(Duration::from_millis(500), NEVER);
    assert_eq!(one.wait_unreachable(), 2);
    expect_only_later_appends(&one, &two);
    one.wait_for_streams(&two);
}
