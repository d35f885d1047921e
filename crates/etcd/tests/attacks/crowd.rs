//! Tests with connection counts at and above the server's file descriptor limit.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use rustix::net::sockopt::set_socket_linger;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use testkit::etcd::{Authority, Launch, THREADS_VARIABLE, with};
use testkit::{KillOnDrop, PATIENCE, Port, Scratch, eventually, http};

use crate::frames::{PREFACE, settings};
use crate::measure::{idle_usage, launch, run_well_behaved_client, usage};
use crate::processors::Processor;

/// The number of connections to open, if the machine permits it.
const CONNECTIONS: usize = 20_000;
/// The memory that a server may hold for each idle connection, in a debug build.
const CONNECTION_BYTES: usize = 12 << 10;
/// The number of handshakes that are begun at the same time.
const HANDSHAKES: usize = 10_000;
/// The memory that a server may hold for each unfinished handshake.
const HANDSHAKE_BYTES: usize = 16 << 10;
/// The beginning of a TLS handshake, which announces more bytes than are sent.
const PARTIAL_CLIENT_HELLO: [u8; 11] = [22, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3];
/// The beginning of a TLS record that is too long, so that the server ends the handshake.
const OVERSIZED_RECORD: [u8; 9] = [22, 3, 1, 0xff, 0xff, 1, 0xff, 0xff, 0xff];
/// Descriptors that a server with up to 32 threads does not give to clients, at most.
const SERVER_RESERVED_FDS: usize = 330;
/// Descriptors that this process leaves to other tests.
const OTHER_TESTS_FDS: usize = 500;
/// The environment variable that passes a child process its protocol, address and connection count.
const CHILD_VARIABLE: &str = "QUORATE_CROWD";

/// Raises the limit of descriptors as far as this machine permits, and returns it.
fn descriptors() -> usize {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let expected = (CONNECTIONS + OTHER_TESTS_FDS) as u64;
    let raised = maximum.map_or(expected, |maximum| maximum.min(expected));
    let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(raised), maximum });
    getrlimit(Resource::Nofile).current.map_or(usize::MAX, |limit| limit as usize)
}

/// Opens connections, and sends the HTTP/2 preface on each.
fn open_connections(address: &str, count: usize) -> Vec<TcpStream> {
    open_connections_sending(&[PREFACE, &settings(&[])].concat(), address, count)
}

fn open_connections_sending(greeting: &[u8], address: &str, count: usize) -> Vec<TcpStream> {
    (0..count)
        .map(|_| {
            let mut socket = TcpStream::connect(address).expect("connect");
            // It is closed with a reset. Otherwise all these ephemeral ports would stay in use for
            // another minute.
            set_socket_linger(&socket, Some(Duration::ZERO)).expect("TCP");
            socket.write_all(greeting).expect("open");
            socket
        })
        .collect()
}

/// Whether the server has sent its connection preface.
fn is_served(socket: &mut TcpStream, timeout: Duration) -> bool {
    socket.set_read_timeout(Some(timeout)).expect("a timeout");
    socket.read_exact(&mut [0; 9]).is_ok()
}

/// A child process that holds some of the connections, because both ends of a connection need a
/// descriptor.
struct ConnectionHolder {
    process: KillOnDrop,
}

impl ConnectionHolder {
    /// Starts the child. With the protocol `tls`, its connections start a handshake and stall.
    /// Otherwise they begin as HTTP/2 does, and count as open once the server has responded.
    fn start(protocol: &str, address: &str, count: usize) -> Self {
        let binary = std::env::current_exe().expect("this test");
        let mut command = Command::new(binary);
        command.args(["--exact", "crowd::a_part_of_the_crowd", "--nocapture"]);
        command.env(CHILD_VARIABLE, format!("{protocol} {address} {count}"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        Self { process: KillOnDrop(command.spawn().expect("start")) }
    }

    /// Waits until all connections of the child are open.
    fn wait(&mut self) {
        let stdout = BufReader::new(self.process.0.stdout.take().expect("piped"));
        let reader = std::thread::spawn(move || {
            stdout.lines().map_while(Result::ok).any(|line| line.contains("gathered"))
        });
        eventually("the connections of a child", || reader.is_finished());
        assert!(reader.join().expect("no panic"), "a part of the crowd did not come together");
    }
}

/// The entry point of each [`ConnectionHolder`]. Run as an ordinary test, it opens only a few
/// connections.
#[test]
fn a_part_of_the_crowd() {
    if let Ok(part) = std::env::var(CHILD_VARIABLE) {
        let args: Vec<&str> = part.split(' ').collect();
        let [protocol, address, count] = args[..] else { panic!("{part}") };
        descriptors();
        let count = count.parse().expect("a number");
        let connections = match protocol {
            "tls" => open_connections_sending(&PARTIAL_CLIENT_HELLO, address, count),
            _ => {
                let mut connections = open_connections(address, count);
                assert!(connections.iter_mut().all(|socket| is_served(socket, PATIENCE)));
                connections
            }
        };
        eprintln!("{} connections", connections.len());
        std::io::stdout().write_all(b"gathered\n").expect("written");
        // Waits until this process is killed.
        let _ = std::io::stdin().read(&mut [0]);
        return;
    }
    let scratch = Scratch::new("small-crowd");
    let server = launch(&scratch).start();
    let mut connections = open_connections(&server.address, 50);
    assert!(connections.iter_mut().all(|socket| is_served(socket, PATIENCE)));
    server.terminate();
}

#[test]
fn twenty_thousand_connections() {
    let _processor = Processor::reserve();
    let limit = descriptors();
    let capacity = limit - SERVER_RESERVED_FDS;
    if capacity < CONNECTIONS {
        testkit::skip(&format!(
            "{CONNECTIONS} connections at a time, since a process has {limit} descriptors here: {capacity}, and the others wait"
        ));
    }
    let scratch = Scratch::new("crowd");
    let server = launch(&scratch).start();
    let before = idle_usage(server.pid());
    let served = capacity.min(CONNECTIONS);
    // Slots are left for the well-behaved client, which has up to two connections, and for the HTTP
    // endpoints.
    let mut holders: Vec<ConnectionHolder> = (0..2)
        .map(|_| ConnectionHolder::start("http2", &server.address, (served - 10) / 2))
        .collect();
    holders.iter_mut().for_each(ConnectionHolder::wait);
    let grown_mib = (usage(server.pid()).memory_mib - before.memory_mib) as usize;
    eprintln!("{served} connections: +{grown_mib} MiB");
    assert!(
        grown_mib << 20 <= served * CONNECTION_BYTES,
        "{grown_mib} MiB for {served} connections"
    );
    let calls = AtomicUsize::new(0);
    run_well_behaved_client(&server.address, &calls, &AtomicBool::new(true));
    assert!(calls.into_inner() > 0);
    drop(holders);
    eventually("the end of all connections", || {
        usage(server.pid()).descriptors <= before.descriptors
    });
    server.terminate();
}

/// Waits until a server with one client I/O thread has read all handshakes that have begun, or has
/// given up on them. It takes them in order, so that is when it ends one that begins now.
fn wait_for_earlier_handshakes(address: &str) {
    let mut last = open_connections_sending(&OVERSIZED_RECORD, address, 1).remove(0);
    last.set_nonblocking(true).expect("TCP");
    eventually("the server to end the last handshake", || {
        !last.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    });
}

/// Stalled handshakes must cost little memory, must not delay others, and must be ended.
#[test]
fn ten_thousand_handshakes_that_stall() {
    let _processor = Processor::reserve();
    let count = HANDSHAKES.min(descriptors() - SERVER_RESERVED_FDS - 10);
    let scratch = Scratch::new("handshakes");
    let authority = Authority::new(&scratch);
    authority.sign("server", 1);
    let launch = with(launch(&scratch), &authority.flags("")).env(THREADS_VARIABLE, "1");
    let server = launch.flags(&["--listen-client-urls=https://127.0.0.1:0"]).start();
    let connect = || authority.client(Some("server"), "h2").connect(&server.address);
    connect().expect("served").put(b"a", b"b").expect("a write");
    let before = idle_usage(server.pid());
    let mut holders: Vec<ConnectionHolder> =
        (0..2).map(|_| ConnectionHolder::start("tls", &server.address, count / 2)).collect();
    holders.iter_mut().for_each(ConnectionHolder::wait);
    // The kernel opens connections faster than the server reads them. A handshake that queued
    // behind the unread ones would reach its timeout of ten seconds on a slow machine.
    wait_for_earlier_handshakes(&server.address);
    let grown_mib = usage(server.pid()).memory_mib.saturating_sub(before.memory_mib) as usize;
    eprintln!("{count} handshakes: +{grown_mib} MiB");
    assert!(grown_mib << 20 <= count * HANDSHAKE_BYTES, "{grown_mib} MiB for {count} handshakes");
    connect().expect("served beside them").put(b"a", b"c").expect("a write");
    eventually("the end of all handshakes", || {
        usage(server.pid()).descriptors <= before.descriptors
    });
    server.terminate();
}

/// A server with 256 descriptors, of which clients get 94.
fn short_of_descriptors(scratch: &Scratch) -> Launch {
    launch(scratch).env(THREADS_VARIABLE, "1").under(&[
        "sh",
        "-c",
        "ulimit -n 256; exec \"$0\" \"$@\"",
    ])
}

#[test]
fn connections_beyond_the_limit_wait() {
    descriptors();
    let scratch = Scratch::new("limit");
    let server = short_of_descriptors(&scratch).start();
    let capacity = 94;
    // More connections wait than fit into the backlog that the standard library asks for.
    let mut connections = open_connections(&server.address, capacity + 300);
    for socket in &mut connections[..capacity] {
        assert!(is_served(socket, PATIENCE));
    }
    assert!(!is_served(&mut connections[capacity], Duration::from_millis(300)), "one too many");
    // When one connection ends, the next is accepted.
    connections.remove(0);
    assert!(is_served(&mut connections[capacity - 1], PATIENCE));
    drop(connections);
    server.client().put(b"a", b"b").expect("served after");
    // Connections that end at each point of the preface.
    for iteration in 0..1000 {
        let mut socket = TcpStream::connect(&server.address).expect("connect");
        let partial_preface = &PREFACE[..iteration % PREFACE.len()];
        socket.write_all(partial_preface).expect("open");
    }
    assert_eq!(server.client().get(b"a").expect("served after").as_deref(), Some(&b"b"[..]));
    server.terminate();
}

#[test]
fn a_low_descriptor_limit_is_reported() {
    let scratch = Scratch::new("few");
    let launch = launch(&scratch).under(&["sh", "-c", "ulimit -n 150; exec \"$0\" \"$@\""]);
    let end = launch.end();
    assert_ne!(end.code(), 0);
    let text = "file descriptor limit of etcd process is too low; please set higher";
    assert!(end.log().contains(text), "{}", end.log());
}

#[test]
fn exhausting_peer_connections_does_not_stop_the_member() {
    descriptors();
    let scratch = Scratch::new("probes");
    let port = Port::reserve();
    let peer = port.address();
    let server = short_of_descriptors(&scratch)
        .flags(&["--listen-peer-urls", &format!("http://{peer}"), "--snapshot-count", "10"])
        .start();
    let probes: Vec<TcpStream> =
        (0..300).map(|_| TcpStream::connect(&peer).expect("connect")).collect();
    let client = server.client();
    // The WAL, the snapshots and the database must still be able to open files.
    for iteration in 0..40 {
        client.put(b"key", format!("{iteration}").as_bytes()).expect("a put");
    }
    drop(probes);
    eventually("a response on the peer port", || http(&peer, "GET /version").0 == 200);
    server.terminate();
}
