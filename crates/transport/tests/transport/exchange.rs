//! Tests of transports that are connected over the loopback address.

mod connections;
mod handshake_metadata;
mod mtu_probe;
mod node;
mod pauses;
mod requests;
mod resume;
mod sending;
mod slow;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use raft::{Entry, Message, MessageType, SnapshotStatus};
use testkit::{PATIENCE, eventually};
use transport::{Event, MinThroughput, SnapshotDb};

use self::node::{CLUSTER, InMemory, Node, database, listen, message, pair, read, snapshot};

#[test]
fn all_kinds_of_messages_arrive_in_order() {
    let (one, two) = pair();
    let types = [
        MessageType::Prop,
        MessageType::AppResp,
        MessageType::Vote,
        MessageType::VoteResp,
        MessageType::Heartbeat,
        MessageType::HeartbeatResp,
        MessageType::TransferLeader,
        MessageType::TimeoutNow,
        MessageType::ReadIndex,
        MessageType::ReadIndexResp,
        MessageType::PreVote,
        MessageType::PreVoteResp,
        MessageType::ForgetLeader,
    ];
    let sent: Vec<Message> = types
        .iter()
        .zip(1..)
        .map(|(&msg_type, index)| Message { term: 3, index, ..message(msg_type, 1, 2) })
        .collect();
    one.transport.send(sent.clone());
    let received: Vec<Message> = sent.iter().map(|_| two.wait_message()).collect();
    assert_eq!(received, sent);

    let entry = |index, data: &'static [u8]| Entry {
        term: 3,
        index,
        data: Bytes::from_static(data),
        ..Entry::default()
    };
    let appends: Vec<Message> = (5..105)
        .map(|index| Message {
            term: 3,
            log_term: 3,
            index,
            entries: vec![entry(index + 1, b"data")],
            commit: index,
            ..message(MessageType::App, 2, 1)
        })
        .collect();
    two.transport.send(appends.clone());
    let received: Vec<Message> = appends.iter().map(|_| one.wait_message()).collect();
    assert_eq!(received, appends);
    assert_eq!(one.transport.active_peers(), 1);
    assert!(two.transport.active_since(1).is_some());
    assert!(one.metrics.peer_received_bytes_total.with_label_values(&["2"]).get() > 0);
}

#[test]
fn local_messages_and_those_to_others_do_not_arrive() {
    let (one, two) = pair();
    let to_two = |msg_type| Message { term: 1, ..message(msg_type, 1, 2) };
    one.transport.send([to_two(MessageType::Hup), to_two(MessageType::StorageAppend)]);
    one.transport.send([to_two(MessageType::Vote)]);
    assert_eq!(two.wait_message().msg_type, MessageType::Vote);
}

#[test]
fn a_snapshot_arrives_with_its_database() {
    let (one, two) = pair();
    let db = database(3_000_000);
    let message = snapshot(1, 2, 0x1234);
    one.transport.send_snapshot(message.clone(), InMemory(db.clone()));
    assert_eq!(two.wait_message(), message);
    // The database is complete before Raft gets the message.
    assert_eq!(read(&two.disk, "/member/snap/0000000000001234.snap.db"), db);
    let status = one.wait("the status of the snapshot", |event| match event {
        Event::Snapshot { to: 2, status } => Some(status),
        _ => None,
    });
    assert_eq!(status, SnapshotStatus::Finish);
    assert_eq!(one.metrics.snapshot_send_success.with_label_values(&["2"]).get(), 1);
    assert_eq!(two.metrics.snapshot_receive_success.with_label_values(&["1"]).get(), 1);
}

/// A database that can't be read to its end.
struct FailingDb(InMemory);

impl SnapshotDb for FailingDb {
    fn size(&self) -> u64 {
        2 * self.0.size()
    }

    fn read_at(&mut self, into: &mut [u8], offset: u64) -> std::io::Result<usize> {
        match self.0.read_at(into, offset)? {
            0 => Err(std::io::Error::other("the disk has failed")),
            read => Ok(read),
        }
    }
}

#[test]
fn a_broken_snapshot_leaves_nothing() {
    let (one, two) = pair();
    one.transport.send_snapshot(snapshot(1, 2, 7), FailingDb(InMemory(database(1_500_000))));
    assert_eq!(one.wait_snapshot(), SnapshotStatus::Failure);
    for (db, to) in [(vec![1; 9000], 2), (Vec::new(), 2), (Vec::new(), 99)] {
        one.transport.send_snapshot(snapshot(1, to, 7), InMemory(db));
        assert_eq!(one.wait_snapshot(), SnapshotStatus::Failure);
    }
    // The vote is the first message to arrive, so none of the snapshots has.
    one.transport.send([message(MessageType::Vote, 1, 2)]);
    assert_eq!(two.wait_message().msg_type, MessageType::Vote);
    two.wait_files(&[]);
}

#[test]
fn a_member_that_is_not_known_yet_is_answered_by_the_pipeline() {
    let one = Node::start(1);
    let two = Node::start(2);
    // Node two knows node one; node one learns of node two from its requests for streams.
    two.add(&one);
    two.transport.send([message(MessageType::Vote, 2, 1)]);
    assert_eq!(one.wait_message().msg_type, MessageType::Vote);
    let response = message(MessageType::VoteResp, 1, 2);
    one.transport.send([response.clone()]);
    assert_eq!(two.wait_message(), response);
}

#[test]
fn a_removed_member_is_notified() {
    let (one, two) = pair();
    one.transport.remove_peer(2);
    two.wait("its removal", |event| matches!(event, Event::Removed).then_some(()));
}

#[test]
fn only_the_last_removed_members_keep_their_metrics() {
    let one = Node::start(1);
    let (_listener, url) = listen();
    let urls = vec![url];
    let sent = |id: u64| one.metrics.snapshot_send_success.with_label_values(&[format!("{id:x}")]);
    one.transport.add_peer(2, &urls).expect("a URL");
    sent(2).inc();
    for id in 3..30 {
        one.transport.add_peer(id, &urls).expect("a URL");
        sent(id).inc();
        if id % 2 == 0 {
            one.transport.remove_peer(id);
        } else {
            one.transport.replace_peers(&[(2, urls.clone())], 3..=id).expect("a URL");
        }
    }
    let kept: Vec<u64> = (2..30).filter(|id| sent(*id).get() > 0).collect();
    assert_eq!(kept, [2, 22, 23, 24, 25, 26, 27, 28, 29]);
}

#[test]
fn what_was_sent_before_a_removal_arrives() {
    let (one, two) = pair();
    let message = |index| Message { index, ..message(MessageType::HeartbeatResp, 1, 2) };
    one.transport.send((1..=1000).map(message));
    one.transport.remove_peer(2);
    for index in 1..=1000 {
        assert_eq!(two.wait_message().index, index);
    }
    two.wait("its removal", |event| matches!(event, Event::Removed).then_some(()));
}

#[test]
fn a_member_whose_process_ends_is_gone() {
    let (one, two) = pair();
    let mut two = two;
    let _port = Arc::clone(&two.port);
    two.is_stopped.store(true, Ordering::Relaxed);
    let _ = TcpStream::connect(&two.address);
    let acceptor = two.acceptor.take().expect("an acceptor");
    acceptor.join().expect("the end of the acceptor");
    drop(two);
    let gone = one.wait("the end of its peer", |event| match event {
        Event::Gone(id) => Some(id),
        _ => None,
    });
    assert_eq!(gone, 2);
    assert_eq!(one.transport.active_peers(), 0);
}

#[test]
fn messages_that_overflow_a_queue_are_dropped_and_reported() {
    let one = Node::start(1);
    // A listener that accepts and never responds.
    let (_unresponsive, url) = listen();
    one.transport.add_peer(2, &[url]).expect("a URL");
    let message = message(MessageType::Heartbeat, 1, 2);
    one.transport.send(vec![message; transport::PIPELINE_MESSAGES_MAX + 5]);
    assert_eq!(one.wait_unreachable(), 2);
}

#[test]
fn an_owner_with_a_full_queue_gets_the_snapshot_event_later() {
    let one = Node::start(1);
    one.owner.is_full.store(true, Ordering::Relaxed);
    one.transport.send_snapshot(snapshot(1, 2, 7), InMemory(Vec::new()));
    one.owner.is_full.store(false, Ordering::Relaxed);
    one.wait("the status", |event| matches!(event, Event::Snapshot { to: 2, .. }).then_some(()));
}

/// A peer that responds to requests for streams with `stream`, and then sends nothing more.
struct FakePeer {
    url: String,
    requests: Receiver<String>,
}

impl FakePeer {
    fn start(stream: &'static [u8]) -> Self {
        let head =
            "HTTP/1.1 200 OK\r\nX-Server-Version: 3.7.5\r\nTransfer-Encoding: chunked\r\n\r\n";
        Self::responding(head, stream)
    }

    fn responding(response: &'static str, stream: &'static [u8]) -> Self {
        let (listener, url) = listen();
        let (sender, requests) = channel();
        thread::spawn(move || {
            let mut open = Vec::new();
            for mut connection in listener.incoming().flatten() {
                let mut head = [0; 2048];
                let len = connection.read(&mut head).unwrap_or(0);
                let head = String::from_utf8_lossy(&head[..len]).into_owned();
                let line = head.lines().next().unwrap_or_default().to_owned();
                let _ = connection.write_all(response.as_bytes());
                let _ = connection.write_all(stream);
                open.push(connection);
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        Self { url, requests }
    }

    /// Waits for `count` requests for the stream `name`.
    fn wait(&self, name: &str, count: usize) {
        let mut seen = 0;
        eventually(&format!("{count} requests {name}"), || {
            seen += self.requests.try_iter().filter(|line| line.contains(name)).count();
            seen >= count
        });
    }
}

#[test]
fn an_unresponsive_stream_is_closed_and_redialled() {
    let fake = FakePeer::start(b"");
    let one = Node::start_with(1, CLUSTER, Duration::from_millis(300), MinThroughput::default());
    one.transport.add_peer(2, std::slice::from_ref(&fake.url)).expect("a URL");
    fake.wait("GET /raft/stream/msgapp/1 ", 3);
}

#[test]
fn a_stream_of_garbage_is_closed_and_redialled() {
    // An unknown message type; bytes that are an unknown type on one stream and a length of 2^63 on
    // the other; and a body that is not chunked.
    for stream in [b"1\r\n\x09\r\n".as_slice(), b"9\r\n\x80\0\0\0\0\0\0\0\0\r\n", b"junk"] {
        let fake = FakePeer::start(stream);
        let one = Node::start(1);
        one.transport.add_peer(2, std::slice::from_ref(&fake.url)).expect("a URL");
        fake.wait("GET /raft/stream/msgapp/1 ", 2);
        one.wait_no_message();
    }
}

#[test]
fn a_stream_with_a_malformed_version_is_redialled() {
    let fake = FakePeer::responding("HTTP/1.1 200 OK\r\nX-Server-Version: v3\r\n\r\n", b"");
    let one = Node::start(1);
    one.transport.add_peer(2, std::slice::from_ref(&fake.url)).expect("a URL");
    fake.wait("GET /raft/stream/msgapp/1 ", 2);
}

/// A peer URL may reach another member, which must not make the sender stop.
#[test]
fn only_a_rejection_that_names_the_removal_means_that_the_sender_was_removed() {
    const FORBIDDEN: &str = "HTTP/1.1 403 Forbidden\r\nContent-Length: 15\r\n\r\n";
    for (body, is_removed) in [(b"mismatch member", false), (b"removed member\n", true)] {
        let fake = FakePeer::responding(FORBIDDEN, body);
        let one = Node::start(1);
        one.transport.add_peer(2, std::slice::from_ref(&fake.url)).expect("a URL");
        one.transport.send(vec![message(MessageType::Vote, 1, 2)]);
        let outcome = one.wait("the rejection", |event| match event {
            Event::Removed => Some(true),
            Event::Unreachable(_) => Some(false),
            _ => None,
        });
        assert_eq!(outcome, is_removed);
    }
}

/// Reads a request that posts a message, and returns the message; `None` for any other request and
/// at the end.
fn read_post(connection: &mut TcpStream) -> Option<Message> {
    let mut request = Vec::new();
    let mut part = [0; 2048];
    loop {
        let text = String::from_utf8_lossy(&request);
        if let Some((head, _)) = text.split_once("\r\n\r\n") {
            let head = head.to_lowercase();
            let (_, rest) = head.strip_prefix("post /raft ")?.split_once("content-length: ")?;
            let len: usize = rest.lines().next()?.parse().ok()?;
            let body = request.get(head.len() + 4..).unwrap_or_default();
            if body.len() == len {
                return Message::decode(Bytes::copy_from_slice(body)).ok();
            }
        }
        let len = connection.read(&mut part).ok().filter(|len| *len > 0)?;
        request.extend_from_slice(&part[..len]);
    }
}

/// A proposal that arrives twice is applied twice.
#[test]
fn what_may_have_arrived_is_not_sent_again() {
    let (listener, url) = listen();
    let (sender, arrived) = channel();
    // Responds to only the first message of each connection.
    thread::spawn(move || {
        for mut connection in listener.incoming().flatten() {
            let sender = sender.clone();
            thread::spawn(move || {
                for is_answered in [true, false] {
                    let Some(message) = read_post(&mut connection) else { return };
                    if is_answered {
                        let _ = connection.write_all(b"HTTP/1.1 204 No Content\r\n\r\n");
                    }
                    let _ = sender.send((message.index, is_answered));
                }
            });
        }
    });
    let one = Node::start(1);
    one.transport.add_peer(2, &[url]).expect("a URL");
    let mut lost = 0;
    for index in 1..=16 {
        let message = Message { index, ..message(MessageType::Prop, 1, 2) };
        one.transport.send(vec![message]);
        let (found, is_answered) = arrived.recv_timeout(PATIENCE).expect("a message");
        assert_eq!(found, index);
        if !is_answered {
            lost += 1;
            assert_eq!(one.wait_unreachable(), 2);
        }
    }
    assert!(lost > 0);
    assert!(arrived.try_recv().is_err());
}

#[test]
fn many_messages_at_once_arrive_or_are_said_to_be_lost() {
    let (one, two) = pair();
    let data = Bytes::from(vec![7; 10_000]);
    let message = |index| Message {
        term: 1,
        log_term: 1,
        index,
        entries: vec![Entry { term: 1, index: index + 1, data: data.clone(), ..Entry::default() }],
        ..message(MessageType::App, 1, 2)
    };
    let sent = 2 * transport::STREAM_MESSAGES_MAX as u64;
    one.transport.send((0..sent).map(message));
    // Then sends one more message until it arrives, which it does when there is capacity again.
    let mut last = 0;
    let mut received = 0;
    let mut is_over = false;
    eventually("the last message", || {
        one.transport.send([message(1_000_000)]);
        for event in two.events.try_iter() {
            let Event::Message(message) = event else { continue };
            is_over |= message.index == 1_000_000;
            assert!(message.index >= last, "{} behind {last}", message.index);
            last = message.index;
            received += u64::from(!is_over);
        }
        is_over
    });
    if received < sent {
        assert_eq!(one.wait_unreachable(), 2);
    }
}

#[test]
fn members_of_another_cluster_do_not_talk() {
    let one = Node::start_in(1, 0xa);
    let two = Node::start_in(2, 0xb);
    one.add(&two);
    two.add(&one);
    one.transport.send([message(MessageType::Vote, 1, 2)]);
    assert_eq!(one.wait_unreachable(), 2);
    assert_eq!((one.streams_to(&two), two.streams_to(&one)), (0, 0));
    assert!(two.events.try_recv().is_err());
}
