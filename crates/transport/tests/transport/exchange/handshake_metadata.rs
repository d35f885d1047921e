//! A member's introduction arrives ahead of its messages on every path that they can take.

use std::sync::atomic::Ordering;

use raft::{Message, MessageType, SnapshotStatus};
use testkit::eventually;

use super::node::{InMemory, Node, database, message, pair, snapshot};

fn set_metadata(node: &Node, text: &'static str) {
    *node.owner.introduction.lock() = text.into();
}

/// Sends a message of each stream under the receiver's introduction, then under another one, and
/// then under its own again.
fn expect_only_admitted_messages(one: &Node, two: &Node) {
    set_metadata(two, "ours");
    for msg_type in [MessageType::App, MessageType::Vote] {
        for (index, text) in [(1, "ours"), (2, "theirs"), (3, "ours")] {
            set_metadata(one, text);
            let rejections = || two.owner.rejections.load(Ordering::Relaxed);
            let before = rejections();
            let sent = Message { term: 3, log_term: 3, index, ..message(msg_type, 1, 2) };
            one.transport.send(vec![sent.clone()]);
            match text {
                "ours" => assert_eq!(two.wait_message(), sent),
                _ => eventually("a refusal", || (rejections() > before).then_some(())),
            }
        }
    }
}

#[test]
fn a_stream_follows_each_change_of_the_introduction() {
    let (one, two) = pair();
    expect_only_admitted_messages(&one, &two);
}

#[test]
fn the_pipeline_has_the_introduction_in_each_request() {
    let one = Node::start(1);
    let two = Node::start(2);
    one.add(&two);
    expect_only_admitted_messages(&one, &two);
}

#[test]
fn the_receiver_of_a_snapshot_learns_the_introduction_of_its_sender() {
    let (one, two) = pair();
    [&one, &two].into_iter().for_each(|node| set_metadata(node, "ours"));
    one.transport.send_snapshot(snapshot(1, 2, 9), InMemory(database(1000)));
    assert_eq!(one.wait_snapshot(), SnapshotStatus::Finish);
    assert_eq!(*two.owner.expected.lock(), b"ours");
}

#[test]
fn a_rejected_snapshot_leaves_no_database() {
    let (one, two) = pair();
    set_metadata(&one, "theirs");
    one.transport.send_snapshot(snapshot(1, 2, 9), InMemory(database(1000)));
    assert_eq!(one.wait_snapshot(), SnapshotStatus::Failure);
    two.wait_files(&[]);
    two.wait_no_message();
}
