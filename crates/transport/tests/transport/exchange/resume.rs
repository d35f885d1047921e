//! Tests of snapshots whose connections break, or whose receiver has a full disk.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, channel};
use std::thread;

use platform::{Disk, File, Open};
use raft::SnapshotStatus;
use transport::codec::MessageEncoder;

use super::node::{InMemory, Node, VALID_HEADERS, database, listen, read, snapshot};

const SAVED: &str = "0000000000000007.snap.db";

/// A member that sends `db` to member 2 at `url`.
fn sender(url: String, db: &[u8]) -> Node {
    let one = Node::start(1);
    one.transport.add_peer(2, &[url]).expect("a URL");
    one.transport.send_snapshot(snapshot(1, 2, 7), InMemory(db.to_vec()));
    one
}

fn assert_saved(node: &Node, db: &[u8]) {
    assert_eq!(node.wait_message(), snapshot(1, 2, 7));
    assert!(read(&node.disk, &format!("/member/snap/{SAVED}")) == db);
}

/// Starts a relay to `node` that cuts every connection after `bytes`, and returns its URL.
fn cutting_relay(node: &Node, bytes: u64) -> String {
    let (listener, url) = listen();
    let address = node.address.clone();
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let Ok(far) = TcpStream::connect(&address) else { return };
            thread::spawn(move || {
                thread::scope(|scope| {
                    scope.spawn(|| io::copy(&mut &far, &mut &near));
                    let _ = io::copy(&mut (&near).take(bytes), &mut &far);
                    let _ = near.shutdown(Shutdown::Both);
                    let _ = far.shutdown(Shutdown::Write);
                });
            });
        }
    });
    url
}

/// Starts a peer that, like etcd, has no endpoint for resuming, and whose connections break.
/// Returns its URL and the lines of its requests.
fn peer_without_resuming() -> (String, Receiver<String>) {
    let (listener, url) = listen();
    let (lines, requests) = channel();
    thread::spawn(move || {
        for mut connection in listener.incoming().flatten() {
            let mut head = [0; 2048];
            let _ = connection.read(&mut head);
            let text = String::from_utf8_lossy(&head);
            let _ = lines.send(text.lines().next().unwrap_or_default().to_owned());
            if head.starts_with(b"GET") {
                let _ = connection.write_all(b"HTTP/1.1 404 \r\nContent-Length: 0\r\n\r\n");
            }
        }
    });
    (url, requests)
}

/// A request that the test makes itself.
#[derive(Clone, Copy)]
struct Post<'a> {
    /// The ID of the transfer. etcd sends neither an ID nor a size.
    id: Option<u64>,
    size: usize,
    index: u64,
    offset: Option<usize>,
    bytes: &'a [u8],
    /// Whether the connection ends before the body does.
    breaks: bool,
}

impl<'a> Post<'a> {
    fn whole(db: &'a [u8]) -> Self {
        Self { id: Some(1), size: db.len(), index: 7, offset: None, bytes: db, breaks: false }
    }

    /// Sends the request and returns the response.
    fn send(self, node: &Node) -> String {
        let mut body = Vec::new();
        MessageEncoder::encode(&snapshot(1, 2, self.index), &mut body);
        body.extend_from_slice(self.bytes);
        let line = match self.offset {
            Some(offset) => format!("/resume HTTP/1.1\r\nX-Snapshot-Offset: {offset}"),
            None => " HTTP/1.1".to_owned(),
        };
        let headers = |id| format!("X-Snapshot-Id: {id}\r\nX-Snapshot-Size: {}\r\n", self.size);
        let transfer = self.id.map(headers).unwrap_or_default();
        let len = body.len() + usize::from(self.breaks);
        let head = format!(
            "POST /raft/snapshot{line}\r\nHost: x\r\nConnection: close\r\nContent-Length: {len}\r\n\
             {transfer}{VALID_HEADERS}\r\n"
        );
        let mut stream = node.connect();
        stream.write_all(&[head.as_bytes(), &body].concat()).expect("a request");
        if self.breaks {
            stream.shutdown(Shutdown::Write).expect("an open connection");
        }
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("an answer");
        response
    }
}

#[test]
fn a_snapshot_arrives_although_no_connection_lasts_for_a_third_of_it() {
    let two = Node::start(2);
    let db = database(3_500_000);
    let one = sender(cutting_relay(&two, 1_000_003), &db);
    assert_eq!(one.wait_snapshot(), SnapshotStatus::Finish);
    assert_saved(&two, &db);
    two.wait_files(&[SAVED]);
}

#[test]
fn a_peer_that_cannot_resume_never_gets_the_rest_of_a_database() {
    let (url, requests) = peer_without_resuming();
    assert_eq!(sender(url, &database(100_000)).wait_snapshot(), SnapshotStatus::Failure);
    let posts: Vec<String> = requests.try_iter().filter(|line| line.starts_with("POST")).collect();
    assert_eq!(posts, ["POST /raft/snapshot HTTP/1.1"]);
}

#[test]
fn a_snapshot_of_a_peer_that_cannot_resume_arrives() {
    let two = Node::start(2);
    let db = database(3000);
    assert!(Post { id: None, ..Post::whole(&db) }.send(&two).starts_with("HTTP/1.1 204"));
    assert_saved(&two, &db);
}

#[test]
fn only_the_same_transfer_continues_a_file() {
    let two = Node::start(2);
    let db = database(3000);
    Post { bytes: &db[..1000], breaks: true, ..Post::whole(&db) }.send(&two);
    let rest = Post { bytes: &db[1000..], offset: Some(1000), ..Post::whole(&db) };
    let other = Post { bytes: &[0; 2000], ..rest };
    for post in [
        Post { id: Some(2), ..other },
        Post { index: 8, ..other },
        Post { size: 3001, ..other },
        Post { offset: Some(999), ..other },
    ] {
        assert!(post.send(&two).contains("no such transfer"));
    }
    assert!(rest.send(&two).starts_with("HTTP/1.1 204"));
    assert_saved(&two, &db);
}

#[test]
fn a_new_snapshot_removes_the_partial_file_and_must_have_its_announced_size() {
    let two = Node::start(2);
    let db = database(3000);
    Post { bytes: &db[..1000], breaks: true, ..Post::whole(&db) }.send(&two);
    two.wait_files(&["tmp0"]);
    for size in [2999, 3001] {
        assert!(
            Post { id: Some(2), size, ..Post::whole(&db) }.send(&two).contains("announced size")
        );
        two.wait_files(&[]);
    }
    two.wait_no_message();
}

#[test]
fn a_receiver_with_a_full_disk_explains_keeps_its_data_and_takes_the_snapshot_later() {
    let two = Node::start(2);
    let db = database(3000);
    let own = two.disk.open(Path::new("/member/snap/db"), Open::Create(0o600)).expect("a file");
    own.write_all_at(b"own data", 0).expect("room");
    two.disk.set_capacity(Some(2000));
    let response = Post::whole(&db).send(&two);
    assert!(
        response.contains("the disk is too full") && response.contains("Free space"),
        "{response}"
    );
    assert!(two.owner.has_lacked_disk_space.load(Ordering::Relaxed));
    two.wait_files(&["db"]);
    two.wait_no_message();
    assert_eq!(read(&two.disk, "/member/snap/db"), b"own data");
    two.disk.set_capacity(None);
    assert_eq!(sender(two.urls().remove(0), &db).wait_snapshot(), SnapshotStatus::Finish);
    assert_saved(&two, &db);
}

#[test]
fn a_snapshot_to_a_member_that_is_removed_meanwhile_is_reported() {
    let (_unresponsive, url) = listen();
    let one = sender(url, &database(3000));
    one.transport.remove_peer(2);
    assert_eq!(one.wait_snapshot(), SnapshotStatus::Failure);
}
