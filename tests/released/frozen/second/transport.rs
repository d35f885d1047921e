//! A program in which two members exchange a request, a message and a snapshot.

use std::io::{self, Read};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster::InitialError;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use platform::{Disk, MemDisk};
use prometheus::core::Collector;
use prometheus::{Histogram, HistogramVec, IntCounterVec, IntGaugeVec};
use raft::{DecodeError, Message, MessageType, Snapshot, SnapshotMetadata, SnapshotStatus};
use server::tls;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use transport::codec::{AppendDecoder, AppendEncoder, CodecError, MessageDecoder, MessageEncoder};
use transport::{
    Answer, Call, Collectors, Config, Connection, Event, HashKv, LeaseRefusal, LeaseTtl, Metrics,
    MinThroughput, OutSnapshot, Owner, PeerUrl, Refusal, Request, SnapshotDb, Socket, Tls,
    TlsError, TlsFiles, TlsVersion, Transport, Versions,
};
use wal::snap::Snapshotter;

use crate::support::PATIENCE;

fields! { Config {
    id: u64, cluster_id: u64, urls: Vec<String>, version: String, dial_timeout: Duration,
    read_timeout: Duration, write_timeout: Duration, pace: MinThroughput, tls: Option<Tls>,
} }
fields! { MinThroughput { bytes: usize, window: Duration } }
variants! { Event {
    Message(Message), Unreachable(u64), Gone(u64), Snapshot { to: u64, status: SnapshotStatus },
    Removed,
} }
variants! { Request {
    Members { reply: oneshot::Sender<String> }, Version { reply: oneshot::Sender<Versions> },
    Promote { id: u64, token: Option<String>, reply: oneshot::Sender<Result<String, Refusal>> },
    HashKv { revision: i64, reply: oneshot::Sender<Result<HashKv, String>> },
    DowngradeEnabled { reply: oneshot::Sender<Result<bool, String>> },
    LeaseRenew { id: i64, reply: oneshot::Sender<Result<i64, LeaseRefusal>> },
    LeaseTimeToLive { id: i64, keys: bool, reply: oneshot::Sender<Result<LeaseTtl, LeaseRefusal>> },
} }
fields! { Versions { cluster: Option<String>, storage: Option<String> } }
fields! { Refusal { status: u16, text: String } }
fields! { HashKv { revision: i64, hash: u32, compact_revision: i64, hash_revision: i64 } }
fields! { LeaseTtl { ttl: i64, granted_ttl: i64, keys: Vec<Vec<u8>> } }
variants! { LeaseRefusal { NotFound, NotPrimary, Timeout } }
variants! { Socket { Tcp(TcpStream), Tls(TcpStream), Unix(UnixStream) } }
fields! { OutSnapshot { message: Message, db: Box<dyn Read + Send>, db_bytes: u64 } }
fields! { Call {
    method: Method, url: PeerUrl, tls: Option<Tls>, path: String,
    headers: Vec<(HeaderName, HeaderValue)>, content: Option<(&'static str, Bytes)>,
    answer_bytes_max: usize, timeout: Duration,
} }
methods! { Call {
    get: fn(PeerUrl, &str, Duration) -> Self;
    with_tls: fn(Self, Option<&Tls>) -> Self;
    send_blocking: fn(Self) -> io::Result<Answer>;
    raft: fn(PeerUrl, u64, &raft::Message, Duration) -> Self;
} }
fields! { Answer { status: u16, headers: HeaderMap, body: Bytes } }
methods! { Tls {
    load: fn(&TlsFiles) -> Result<Self, TlsError>;
    new: fn(&tls::Options) -> Result<Self, tls::Error>;
    replace: fn(&Self, &Self);
    connecting_from: fn(Self, Option<IpAddr>) -> Self;
} }
fields! { TlsFiles {
    cert: PathBuf, key: PathBuf, trusted_ca: PathBuf, min: TlsVersion, max: TlsVersion,
} }
variants! { TlsVersion { V12, V13 } }
variants! { TlsError { File(PathBuf, String), Setup(String) } }
methods! { Transport {
    start: fn(Config, Arc<dyn Owner>, Snapshotter<MemDisk>, Metrics) -> io::Result<Self>;
    send: fn(&Self, Vec<Message>);
    send_snapshot: fn(&Self, OutSnapshot);
    send_resumable_snapshot: fn(&Self, Message, Database);
    serve: fn(&Self, Socket, ());
    serve_secure: fn(&Self, Socket, ());
    serve_connection: fn(&Self, Box<dyn Connection>);
    add_peer: fn(&Self, u64, &[String]) -> Result<(), InitialError>;
    add_remote: fn(&Self, u64, &[String]);
    remove_peer: fn(&Self, u64);
    replace_peers: fn(&Self, &[(u64, Vec<String>)], Vec<u64>) -> Result<(), InitialError>;
    update_peer: fn(&Self, u64, &[String]) -> Result<(), InitialError>;
    active_since: fn(&Self, u64) -> Option<Instant>;
    active_peers: fn(&Self) -> usize;
    open_streams: fn(&Self, u64) -> usize;
    call: fn(&Self, Call) -> oneshot::Receiver<io::Result<Answer>>;
    handle: fn(&Self) -> &Handle;
    stop: fn(&mut Self);
} }
variants! { CodecError { LimitExceeded, Malformed(DecodeError), UnknownType(u8), IndexOverflow } }
methods! { AppendDecoder {
    new: fn(u64, u64) -> Self;
    push: fn(&mut Self, &[u8]);
    next_message: fn(&mut Self) -> Result<Option<Message>, CodecError>;
} }
methods! { AppendEncoder {
    encode: fn(&mut Self, &Message, &mut Vec<u8>);
} }
methods! { MessageDecoder {
    stream: fn() -> Self;
    snapshot: fn() -> Self;
    push: fn(&mut Self, &[u8]);
    next_message: fn(&mut Self) -> Result<Option<Message>, CodecError>;
    is_between: fn(&Self) -> bool;
    into_rest: fn(Self) -> Bytes;
} }
methods! { MessageEncoder {
    encode: fn(&Message, &mut Vec<u8>);
} }
variants! { InitialError {
    NoUrls, Url(String), LocalName(String), DuplicateUrl(String), Unset,
    NotAdvertised { missing: String, advertised: String, reason: String },
    NotInCluster { missing: String, initial: String },
    Unresolved { advertised: String, initial: String, reason: String }, IdenticalId(u64), NoId,
    UnequalCount, NoMatch { id: u64, urls: String, reason: String },
} }
methods! { PeerUrl {
    parse: fn(&str) -> Result<Self, String>;
    parse_list: fn(&str) -> Result<Vec<Self>, String>;
    parse_all: fn(&[String]) -> Result<Vec<Self>, InitialError>;
    scheme: fn(&Self) -> &str;
    is_secure: fn(&Self) -> bool;
    is_unix: fn(&Self) -> bool;
    address: fn(&Self) -> &str;
    socket_path: fn(&Self) -> Option<&str>;
    host_port: fn(&Self) -> Option<(&str, &str)>;
    as_str: fn(&Self) -> &str;
    with_address: fn(&Self, &str) -> Self;
    check_bindable: fn(&Self) -> Result<(), String>;
    check_host: fn(&Self) -> Result<(), String>;
} }
const _: fn() -> Message = transport::codec::link_heartbeat;
const _: fn(&Message) -> bool = transport::codec::is_link_heartbeat;
const _: fn(u64) -> String = transport::human_size;
const _: fn(&[u8]) -> Option<HashKv> = |json| HashKv::from_json(json).ok();
const _: fn(transport::Pace) -> MinThroughput = |pace| pace;
const _: Duration = transport::DEFAULT_IO_TIMEOUT;
const _: [usize; 2] = [transport::PIPELINE_MESSAGES_MAX, transport::STREAM_MESSAGES_MAX];
const _: [u64; 3] = [
    transport::codec::ENTRIES_MAX,
    transport::codec::MESSAGE_BYTES_MAX,
    transport::codec::SNAPSHOT_MESSAGE_BYTES_MAX,
];
const _: fn(Socket, &Tls, Call) = |socket, tls, call| {
    let _ = async move {
        let _: Option<Vec<String>> = transport::decline(socket, Some(tls), "not yet").await;
        let _: io::Result<Answer> = call.send().await;
    };
};
fields! { Collectors {
    active_peers: IntGaugeVec, disconnected_peers_total: IntCounterVec,
    peer_sent_bytes_total: IntCounterVec, peer_received_bytes_total: IntCounterVec,
    peer_sent_failures_total: IntCounterVec, peer_received_failures_total: IntCounterVec,
    snapshot_send_success: IntCounterVec, snapshot_send_inflights_total: IntGaugeVec,
    snapshot_send_failures: IntCounterVec, snapshot_send_total_duration_seconds: HistogramVec,
    snapshot_receive_success: IntCounterVec, snapshot_receive_inflights_total: IntGaugeVec,
    snapshot_receive_failures: IntCounterVec, snapshot_receive_total_duration_seconds: HistogramVec,
    peer_round_trip_time_seconds: HistogramVec, snap_db_fsync_duration_seconds: Histogram,
    snap_db_save_total_duration_seconds: Histogram,
} }
methods! { Metrics {
    new: fn() -> Result<Self, prometheus::Error>;
    collectors: fn(&Self) -> Vec<Box<dyn Collector>>;
} }
shared!(Config, Metrics, PeerUrl, Tls, TlsError, Transport);

const SNAP_DIR: &str = "/snap";

struct Inbox(mpsc::Sender<Event>);

impl Owner for Inbox {
    fn event(&self, event: Event) -> Option<Event> {
        // The receiver is gone when the test is over.
        let _ = self.0.send(event);
        None
    }

    fn request(&self, request: Request) {
        if let Request::Members { reply } = request {
            let _ = reply.send("[]".to_owned());
        }
    }
}

struct Database(Vec<u8>);

impl SnapshotDb for Database {
    fn size(&self) -> u64 {
        self.0.len() as u64
    }

    fn read_at(&mut self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        (&self.0[offset as usize..]).read(into)
    }
}

struct Member {
    urls: Vec<String>,
    disk: MemDisk,
    transport: Arc<Transport>,
    events: mpsc::Receiver<Event>,
}

fn start(id: u64) -> Result<Member, Box<dyn std::error::Error>> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let urls = vec![format!("http://{}", listener.local_addr()?)];
    let config = Config {
        id,
        cluster_id: 1,
        urls: urls.clone(),
        version: "3.7.4".to_owned(),
        dial_timeout: PATIENCE,
        read_timeout: PATIENCE,
        write_timeout: PATIENCE,
        pace: MinThroughput { bytes: 1, window: PATIENCE },
        tls: None,
    };
    let disk = MemDisk::new();
    disk.create_dir_all(Path::new(SNAP_DIR), 0o700)?;
    let snapshotter = Snapshotter::new(disk.clone(), Path::new(SNAP_DIR));
    let (sender, events) = mpsc::channel();
    let owner = Arc::new(Inbox(sender));
    let transport = Arc::new(Transport::start(config, owner, snapshotter, Metrics::new()?)?);
    let server = Arc::downgrade(&transport);
    thread::spawn(move || {
        while let Ok((socket, _)) = listener.accept() {
            let Some(server) = server.upgrade() else { return };
            server.serve(Socket::Tcp(socket), ());
        }
    });
    Ok(Member { urls, disk, transport, events })
}

fn next_message(member: &Member) -> Message {
    loop {
        if let Event::Message(message) = member.events.recv_timeout(PATIENCE).expect("an event") {
            return message;
        }
    }
}

#[test]
fn two_members_talk() -> Result<(), Box<dyn std::error::Error>> {
    let one = start(1)?;
    let two = start(2)?;
    two.transport.add_peer(1, &one.urls)?;
    one.transport.add_peer(2, &two.urls)?;

    let url = PeerUrl::parse(&two.urls[0])?;
    let answer =
        one.transport.call(Call::get(url.clone(), "/members", PATIENCE)).blocking_recv()??;
    assert_eq!((answer.status, answer.body.trim_ascii()), (200, &b"[]"[..]));

    let vote =
        Message { msg_type: MessageType::Vote, from: 1, to: 2, term: 1, ..Message::default() };
    assert_eq!(Call::raft(url, 1, &vote, PATIENCE).send_blocking()?.status, 204);
    assert_eq!(next_message(&two), vote);

    let metadata = SnapshotMetadata { index: 7, term: 1, ..SnapshotMetadata::default() };
    let snapshot = Some(Box::new(Snapshot { data: "{}".into(), metadata }));
    let message = Message { msg_type: MessageType::Snap, snapshot, ..vote };
    // The receiver checks bbolt's magic number.
    let mut database = vec![0; 65_536];
    database[16..20].copy_from_slice(&0xED0C_DAED_u32.to_le_bytes());
    one.transport.send_resumable_snapshot(message.clone(), Database(database));
    assert_eq!(next_message(&two), message);
    let path = Path::new(SNAP_DIR).join(wal::snap::db_name(7));
    assert_eq!(two.disk.files(Path::new(SNAP_DIR)), [(path, 65_536)]);
    Ok(())
}
