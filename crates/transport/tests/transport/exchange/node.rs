//! A transport with a peer port for the tests, its owner, and things to send.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use platform::{Disk, File, MemDisk, Open};
use raft::{Message, MessageType, Snapshot, SnapshotMetadata, SnapshotStatus};
use testkit::{PATIENCE, Port, eventually};
use tokio::sync::oneshot;
use transport::{
    Config, Event, HashKv, LeaseRefusal, LeaseTtl, Metrics, MinThroughput, Owner, Refusal, Request,
    SnapshotDb, Socket, Transport, Versions,
};
use wal::snap::Snapshotter;

pub(crate) const CLUSTER: u64 = 0xc1;
/// The default for the timeouts of a node. A test fails before one of them can end its wait.
pub(crate) const NEVER: Duration = Duration::from_secs(3600);
pub(crate) const SNAP: &str = "/member/snap";
/// The lease whose keep-alives the test answers itself.
pub(crate) const SLOW_LEASE: i64 = 3;
/// What each node tells as [`Owner::users_changed_at`].
pub(crate) const USERS_CHANGED_AT: u64 = 41;

/// Passes events to the test, and handles requests as a member would.
pub(crate) struct Recorder {
    events: Sender<Event>,
    pub(crate) is_full: AtomicBool,
    pub(crate) has_lacked_disk_space: AtomicBool,
    /// How many more times it pauses an append stream.
    pub(crate) pauses_left: AtomicUsize,
    pub(crate) slow_keep_alives: Mutex<Vec<oneshot::Sender<Result<i64, LeaseRefusal>>>>,
    /// It admits only members with the same introduction.
    pub(crate) introduction: Mutex<Bytes>,
    pub(crate) rejections: AtomicUsize,
    /// The introduction that came with the last snapshot.
    pub(crate) expected: Mutex<Vec<u8>>,
}

impl Owner for Recorder {
    fn users_changed_at(&self) -> Option<u64> {
        Some(USERS_CHANGED_AT)
    }

    fn has_database(&self) -> bool {
        true
    }

    fn event(&self, event: Event) -> Option<Event> {
        if self.is_full.load(Ordering::Relaxed) {
            return Some(event);
        }
        self.events.send(event).err().map(|err| err.0)
    }

    fn pauses_appends(&self, _: u64) -> bool {
        let pauses = self.pauses_left.load(Ordering::Relaxed) > 0;
        self.pauses_left.fetch_sub(usize::from(pauses), Ordering::Relaxed);
        pauses
    }

    fn snapshot_found_no_room(&self) {
        self.has_lacked_disk_space.store(true, Ordering::Relaxed);
    }

    fn introduction(&self) -> Bytes {
        self.introduction.lock().clone()
    }

    fn admits(&self, _: u64, introduction: &[u8]) -> bool {
        let admits = self.introduction() == introduction;
        self.rejections.fetch_add(usize::from(!admits), Ordering::Relaxed);
        admits
    }

    fn expect_snapshot(&self, introduction: &[u8]) {
        *self.expected.lock() = introduction.to_vec();
    }

    fn request(&self, request: Request) {
        match request {
            Request::Members { reply } => drop(reply.send("[]".to_owned())),
            Request::Version { reply } => {
                let cluster = Some("3.7.0".to_owned());
                drop(reply.send(Versions { cluster, storage: None }));
            }
            Request::Promote { id: 7, token, reply, .. } => {
                drop(reply.send(Ok(format!("[{}]", token.unwrap_or_default()))));
            }
            Request::Promote { reply, .. } => {
                let text = "membership: ID not found".to_owned();
                drop(reply.send(Err(Refusal { status: 404, text })));
            }
            Request::HashKv { revision: 5, reply } => {
                let hash = HashKv { revision: 9, hash: 77, compact_revision: -1, hash_revision: 5 };
                drop(reply.send(Ok(hash)));
            }
            Request::HashKv { reply, .. } => {
                let text = "mvcc: required revision is a future revision";
                drop(reply.send(Err(text.to_owned())));
            }
            // Never answered, as by a server that stops.
            Request::DowngradeEnabled { .. } => {}
            Request::LeaseRenew { auth_epoch: Some(1), reply, .. } => {
                let _ = reply.send(Err(LeaseRefusal::OutdatedUsers));
            }
            Request::LeaseRenew { id: 1, reply, .. } => drop(reply.send(Ok(60))),
            Request::LeaseRenew { id: SLOW_LEASE, reply, .. } => {
                self.slow_keep_alives.lock().push(reply)
            }
            Request::LeaseRenew { reply, .. } => drop(reply.send(Err(LeaseRefusal::NotFound))),
            Request::LeaseTimeToLive { id: 0, reply, .. } => {
                drop(reply.send(Err(LeaseRefusal::NotFound)));
            }
            Request::LeaseTimeToLive { id: 8, reply, keys: false } => {
                drop(reply.send(Ok(LeaseTtl { ttl: 3, granted_ttl: 60, keys: Vec::new() })));
            }
            Request::LeaseTimeToLive { reply, keys: true, .. } => {
                let ttl = LeaseTtl { ttl: 3, granted_ttl: 60, keys: vec![b"k".to_vec()] };
                drop(reply.send(Ok(ttl)));
            }
            Request::LeaseTimeToLive { reply, .. } => {
                drop(reply.send(Err(LeaseRefusal::NotPrimary)));
            }
        }
    }
}

/// A transport with a peer port, and the events that it reports.
pub(crate) struct Node {
    pub(crate) id: u64,
    pub(crate) address: String,
    is_secure: bool,
    /// A clone keeps the address from other tests after the node has ended.
    pub(crate) port: Arc<Port>,
    pub(crate) transport: Arc<Transport>,
    pub(crate) owner: Arc<Recorder>,
    pub(crate) events: Receiver<Event>,
    pub(crate) disk: MemDisk,
    pub(crate) metrics: Metrics,
    pub(crate) is_stopped: Arc<AtomicBool>,
    pub(crate) acceptor: Option<thread::JoinHandle<()>>,
}

impl Node {
    pub(crate) fn start(id: u64) -> Self {
        Self::start_in(id, CLUSTER)
    }

    pub(crate) fn start_in(id: u64, cluster_id: u64) -> Self {
        Self::start_with(id, cluster_id, NEVER, MinThroughput::default())
    }

    pub(crate) fn start_with(
        id: u64,
        cluster_id: u64,
        read_timeout: Duration,
        pace: MinThroughput,
    ) -> Self {
        Self::start_changed(id, |config| {
            config.cluster_id = cluster_id;
            config.read_timeout = read_timeout;
            config.pace = pace;
        })
    }

    /// Starts a node with changed settings. If they have TLS, its port speaks TLS.
    pub(crate) fn start_changed(id: u64, change: impl FnOnce(&mut Config)) -> Self {
        let port = Arc::new(Port::reserve());
        let address = port.address();
        let listener = TcpListener::bind(&address).expect("a reserved port");
        let (sender, events) = channel();
        let owner = Arc::new(Recorder {
            events: sender,
            is_full: AtomicBool::new(false),
            has_lacked_disk_space: AtomicBool::new(false),
            pauses_left: AtomicUsize::new(0),
            slow_keep_alives: Mutex::default(),
            introduction: Mutex::default(),
            rejections: AtomicUsize::new(0),
            expected: Mutex::default(),
        });
        let disk = MemDisk::new();
        disk.create_dir_all(Path::new(SNAP), 0o700).expect("a folder");
        let mut config = Config {
            id,
            cluster_id: CLUSTER,
            urls: vec![format!("http://{address}")],
            version: "3.7.5".to_owned(),
            dial_timeout: NEVER,
            read_timeout: NEVER,
            write_timeout: NEVER,
            pace: MinThroughput::default(),
            tls: None,
        };
        change(&mut config);
        let is_secure = config.tls.is_some();
        let metrics = Metrics::new().expect("metrics");
        let transport = Transport::start(
            config,
            Arc::clone(&owner) as Arc<dyn Owner>,
            Snapshotter::new(disk.clone(), Path::new(SNAP)),
            metrics.clone(),
        );
        let transport = Arc::new(transport.expect("a transport"));
        let is_stopped = Arc::new(AtomicBool::new(false));
        let acceptor = {
            let transport = Arc::clone(&transport);
            let is_stopped = Arc::clone(&is_stopped);
            thread::spawn(move || {
                for stream in listener.incoming() {
                    if is_stopped.load(Ordering::Relaxed) {
                        return;
                    }
                    let socket = Socket::Tcp(stream.expect("a connection"));
                    transport.serve_with(socket, is_secure, true, ());
                }
            })
        };
        let acceptor = Some(acceptor);
        Self {
            id,
            address,
            is_secure,
            port,
            transport,
            owner,
            events,
            disk,
            metrics,
            is_stopped,
            acceptor,
        }
    }

    pub(crate) fn urls(&self) -> Vec<String> {
        vec![format!("{}://{}", if self.is_secure { "https" } else { "http" }, self.address)]
    }

    pub(crate) fn add(&self, other: &Self) {
        self.transport.add_peer(other.id, &other.urls()).expect("a URL");
    }

    /// Waits for the next event for which `pick` returns a value.
    pub(crate) fn wait<T>(&self, what: &str, mut pick: impl FnMut(Event) -> Option<T>) -> T {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let Ok(event) = self.events.recv_timeout(left) else {
                panic!("member {} waited in vain for {what}", self.id)
            };
            if let Some(found) = pick(event) {
                return found;
            }
        }
    }

    pub(crate) fn wait_message(&self) -> Message {
        self.wait("a message", |event| match event {
            Event::Message(message) => Some(message),
            _ => None,
        })
    }

    /// Waits until a message to a peer was lost, and returns the peer's ID.
    pub(crate) fn wait_unreachable(&self) -> u64 {
        self.wait("a lost message", |event| match event {
            Event::Unreachable(id) => Some(id),
            _ => None,
        })
    }

    /// Waits until a snapshot was sent, or was given up.
    pub(crate) fn wait_snapshot(&self) -> SnapshotStatus {
        self.wait("the status of a snapshot", |event| match event {
            Event::Snapshot { status, .. } => Some(status),
            _ => None,
        })
    }

    pub(crate) fn wait_no_message(&self) {
        while let Ok(event) = self.events.try_recv() {
            assert!(!matches!(event, Event::Message(_)), "{event:?}");
        }
    }

    /// Waits until both streams to the other node are open.
    pub(crate) fn wait_for_streams(&self, other: &Self) {
        let what = format!("the streams from {} to {}", self.id, other.id);
        eventually(&what, || self.streams_to(other) >= 2);
    }

    /// Waits until the snapshot directory has these files and no others.
    pub(crate) fn wait_files(&self, names: &[&str]) {
        eventually(&format!("the files {names:?}"), || {
            let found = self.disk.list(Path::new(SNAP)).expect("a folder");
            if found == names { Ok(()) } else { Err(format!("{found:?}")) }
        });
    }

    /// How many streams to the other node are open.
    pub(crate) fn streams_to(&self, other: &Self) -> usize {
        self.transport.open_streams(other.id)
    }

    /// Opens a connection to the peer port, on which no read or write waits for ever.
    pub(crate) fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(&self.address).expect("a connection");
        stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        stream.set_write_timeout(Some(PATIENCE)).expect("a timeout");
        stream
    }

    /// Sends a raw request and returns the response, headers and body.
    pub(crate) fn send_raw_request(&self, request: &str) -> String {
        let mut stream = self.connect();
        stream.write_all(request.as_bytes()).expect("a request");
        let mut response = Vec::new();
        stream.read_to_end(&mut response).expect("an answer");
        String::from_utf8(response).expect("text")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        let _ = TcpStream::connect(&self.address);
        if let Some(acceptor) = self.acceptor.take() {
            let _ = acceptor.join();
        }
    }
}

pub(crate) fn pair() -> (Node, Node) {
    let one = Node::start(1);
    let two = Node::start(2);
    join(&one, &two);
    (one, two)
}

pub(crate) fn join(one: &Node, two: &Node) {
    one.add(two);
    two.add(one);
    one.wait_for_streams(two);
    two.wait_for_streams(one);
}

pub(crate) fn database(len: usize) -> Vec<u8> {
    let mut bytes: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
    bytes[16..20].copy_from_slice(&0xED0C_DAED_u32.to_le_bytes());
    bytes
}

pub(crate) fn message(msg_type: MessageType, from: u64, to: u64) -> Message {
    Message { msg_type, from, to, ..Message::default() }
}

/// A port on which the test plays the peer, and its URL.
pub(crate) fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    (listener, url)
}

pub(crate) fn snapshot(from: u64, to: u64, index: u64) -> Message {
    let metadata = SnapshotMetadata { index, term: 2, ..SnapshotMetadata::default() };
    let snapshot = Snapshot { data: Bytes::from_static(b"{}"), metadata };
    let snapshot = Some(Box::new(snapshot));
    Message { term: 2, snapshot, ..message(MessageType::Snap, from, to) }
}

/// The database of a snapshot.
pub(crate) struct InMemory(pub(crate) Vec<u8>);

impl SnapshotDb for InMemory {
    fn size(&self) -> u64 {
        self.0.len() as u64
    }

    fn read_at(&mut self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        (&self.0[offset as usize..]).read(into)
    }
}

pub(crate) fn read(disk: &MemDisk, path: &str) -> Vec<u8> {
    let file = disk.open(Path::new(path), Open::Read).expect("a file");
    let mut bytes = vec![0; file.len().expect("a length") as usize];
    file.read_exact_at(&mut bytes, 0).expect("bytes");
    bytes
}

/// The headers of an honest member 2 of the cluster.
pub(crate) const VALID_HEADERS: &str = "X-Server-From: 2\r\nX-Server-Version: 3.6.0\r\nX-Min-Cluster-Version: 3.0.0\r\nX-Etcd-Cluster-ID: c1\r\n";
