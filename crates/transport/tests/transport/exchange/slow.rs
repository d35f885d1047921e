//! Tests of bodies that arrive too slowly.

use std::io::{Read, Write};
use std::thread;
use std::time::Duration;

use raft::{MessageType, SnapshotStatus};
use testkit::eventually;
use transport::MinThroughput;
use transport::codec::MessageEncoder;

use super::node::{
    CLUSTER, InMemory, NEVER, Node, VALID_HEADERS, database, join, listen, message, snapshot,
};

/// Sends a request, and then its body byte by byte until there is a response, which it returns.
fn trickle(node: &Node, path: &str, begin: &[u8]) -> thread::JoinHandle<String> {
    let mut stream = node.connect();
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n{VALID_HEADERS}\r\n"
    );
    stream.write_all(head.as_bytes()).expect("a request");
    stream.write_all(begin).expect("the begin of a body");
    let mut receiver = stream.try_clone().expect("a socket");
    let answered = thread::spawn(move || {
        let mut response = Vec::new();
        // A server that stops reading resets the connection after its response.
        let _ = receiver.read_to_end(&mut response);
        String::from_utf8(response).expect("text")
    });
    thread::spawn(move || {
        while !answered.is_finished() && stream.write_all(b"x").is_ok() {
            thread::sleep(Duration::from_millis(100));
        }
        answered.join().expect("an answer")
    })
}

#[test]
fn a_trickling_request_times_out() {
    let pace = MinThroughput { bytes: 16, window: Duration::from_millis(500) };
    // The read timeout is too long to end the requests.
    let one = Node::start(1);
    let two = Node::start_with(2, CLUSTER, NEVER, pace);
    join(&one, &two);
    let mut database_head = Vec::new();
    MessageEncoder::encode(&snapshot(1, 2, 7), &mut database_head);
    database_head.extend_from_slice(&database(5000));
    let slow = [
        ("/raft/snapshot", database_head.as_slice()),
        // Ends within the message before a database.
        ("/raft/snapshot", b"\0\0\0\0\0\0\x10\0\x08\x07"),
        ("/raft", b"\x08\x05\x10"),
        ("/leases", b"\x08"),
    ];
    let slow = slow.map(|(path, begin)| trickle(&two, path, begin));
    let failures = two.metrics.snapshot_receive_failures.with_label_values(&["1"]);
    let arriving = two.metrics.snapshot_receive_inflights_total.with_label_values(&["1"]);
    eventually("the slow snapshot", || arriving.get() > 0 || failures.get() > 0);
    // Meanwhile, a fast snapshot is received.
    let fast = snapshot(1, 2, 0x1234);
    let db = database(300_000);
    one.transport.send_snapshot(fast.clone(), InMemory(db));
    assert_eq!(two.wait_message(), fast);
    let responses = slow.map(|slow| slow.join().expect("an answer"));
    for (response, parts) in responses.iter().zip([
        ["HTTP/1.1 500 ", "failed to save KV snapshot (the body comes too slowly)\n"],
        ["HTTP/1.1 400 ", "failed to decode raft message (the body comes too slowly)\n"],
        ["HTTP/1.1 400 ", "error reading raft message\n"],
        ["HTTP/1.1 400 ", "error reading body\n"],
    ]) {
        assert!(parts.iter().all(|part| response.contains(part)), "{parts:?}: {response}");
    }
    two.wait_files(&["0000000000001234.snap.db"]);
    assert_eq!((arriving.get(), failures.get()), (0, 1));
    two.wait_no_message();
    // The member still takes messages.
    let vote = message(MessageType::Vote, 1, 2);
    one.transport.send([vote.clone()]);
    assert_eq!(two.wait_message(), vote);
}

#[test]
fn a_trickling_response_times_out() {
    let (listener, url) = listen();
    thread::spawn(move || {
        for mut connection in listener.incoming().flatten() {
            thread::spawn(move || {
                let mut head = [0; 2048];
                let _ = connection.read(&mut head);
                // Like etcd, this peer does not resume transfers.
                if String::from_utf8_lossy(&head).contains("/raft/snapshot/resume") {
                    let _ = connection.write_all(b"HTTP/1.1 404 \r\nContent-Length: 0\r\n\r\n");
                    return;
                }
                let mut part = b"HTTP/1.1 500 \r\nContent-Length: 1000000\r\n\r\n".as_slice();
                while connection.write_all(part).is_ok() {
                    part = b"x";
                    thread::sleep(Duration::from_millis(100));
                }
            });
        }
    });
    let pace = MinThroughput { bytes: 16, window: Duration::from_millis(500) };
    let one = Node::start_with(1, CLUSTER, NEVER, pace);
    one.transport.add_peer(2, &[url]).expect("a URL");
    one.transport.send_snapshot(snapshot(1, 2, 7), InMemory(Vec::new()));
    assert_eq!(one.wait_snapshot(), SnapshotStatus::Failure);
}
