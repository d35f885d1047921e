//! Tests the steps of the README with real processes.

use std::fs;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use testkit::{
    PATIENCE, Place, Port, Process, Scratch, eventually, http_with, must, process, program,
};

/// Members are numbered from 0, and their IDs begin at 1.
type Cluster = testkit::Cluster<Member>;

const ONE: usize = 0;
const TWO: usize = 1;
const THREE: usize = 2;
const FOUR: usize = 3;

/// A proposal is made again after this many checks for its effect.
const CHECKS_PER_PROPOSAL: usize = 100;

/// The status and body of a response.
type HttpResponse = (u16, String);

/// Opens a connection on which no read or write waits for ever.
fn connect(port: &Port) -> io::Result<TcpStream> {
    let socket = TcpStream::connect(port.address())?;
    socket.set_read_timeout(Some(PATIENCE))?;
    socket.set_write_timeout(Some(PATIENCE))?;
    Ok(socket)
}

/// Sends one request over a new connection.
fn send_request(port: &Port, request: &str) -> Option<HttpResponse> {
    let mut socket = connect(port).ok()?;
    socket.write_all(request.as_bytes()).ok()?;
    let mut response = String::new();
    socket.read_to_string(&mut response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
}

fn request(method: &str, target: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "{method} {target} HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    )
}

struct Member {
    process: Process,
    /// The API listens on all addresses, so the cluster's own address does not keep its port free.
    port: Port,
}

impl testkit::Member for Member {
    type Settings = ();
    type Launch = Command;

    fn launch((): &(), place: Place, initial: &[Place], state: &str) -> Command {
        let urls: Vec<String> = initial.iter().map(Place::peer_url).collect();
        let mut command = Command::new(program("raftexample"));
        command.args(["--id", &(place.number + 1).to_string(), "--cluster", &urls.join(",")]);
        command.args((state == "existing").then_some("--join"));
        command.current_dir(place.scratch.path());
        command
    }

    /// Does not wait, since a removed member may exit before it listens. Requests are retried
    /// instead.
    fn start(mut command: Command) -> Self {
        let port = Port::reserve();
        let process = Process::spawn(command.args(["--port", &port.number().to_string()]));
        Self { process: must(process), port }
    }

    /// Kills the process, as any signal would.
    fn stop(self) {}
}

impl Member {
    fn send_request(&self, method: &str, target: &str, body: &str) -> HttpResponse {
        eventually(&format!("{method} {target}"), || {
            send_request(&self.port, &request(method, target, body))
        })
    }

    fn has(&self, key: &str, value: &str) -> bool {
        let response = send_request(&self.port, &request("GET", key, ""));
        response == Some((200, value.to_owned()))
    }

    /// Waits until the member has the value.
    fn expect(&self, key: &str, value: &str) {
        eventually(key, || self.has(key, value));
    }

    fn wait_log(&mut self, text: &str) {
        eventually(text, || self.process.log().contains(text));
    }

    /// Waits until the member has exited because it was removed.
    fn expect_removal(mut self) {
        let end = must(self.process.finish());
        let last = end.lines.last().map(String::as_str);
        assert_eq!(last, Some("I've been removed from the cluster! Shutting down."));
        assert_eq!(end.code(), 0);
    }
}

/// Sends a request until it has had its effect. A proposal gets its response before it is
/// committed, and is silently lost if the leader changes or has crashed.
fn propose(member: &Member, [method, target, body]: [&str; 3], is_done: impl Fn() -> bool) {
    let mut checks = 0_usize;
    eventually(&format!("the effect of {method} {target}"), || {
        if checks.is_multiple_of(CHECKS_PER_PROPOSAL) {
            assert_eq!(member.send_request(method, target, body), (204, String::new()));
        }
        checks += 1;
        is_done()
    });
}

/// Writes through one member, and waits until all running members have the value.
fn put(cluster: &Cluster, through: usize, key: &str, value: &str) {
    propose(cluster.server(through), ["PUT", key, value], || {
        cluster.running().into_iter().all(|number| cluster.server(number).has(key, value))
    });
}

/// Waits until all running members work together, and a write through this one reaches them.
fn wait_for_convergence(cluster: &Cluster, through: usize) {
    static CALLS: AtomicUsize = AtomicUsize::new(0);
    put(cluster, through, &format!("/settled-{}", CALLS.fetch_add(1, Ordering::Relaxed)), "");
}

/// What a member knows of another one.
#[derive(Debug, PartialEq, Eq)]
enum PeerStatus {
    Unknown,
    Known,
    Removed,
}

/// Requests a peer stream from a member as `other`. The request names no receiver, so it is always
/// rejected.
fn peer_status(cluster: &Cluster, number: usize, other: usize) -> PeerStatus {
    let address = cluster.host.address(cluster.place(number).peer_port());
    let request = format!("GET /raft/stream/message/{}", other + 1);
    let headers = "X-Etcd-Cluster-ID: 1000\r\nX-Server-Version: 3.7.5\r\n";
    match http_with(address, &request, headers, "") {
        (404, _) => PeerStatus::Unknown,
        (410, _) => PeerStatus::Removed,
        (412, text) if text.contains("to field mismatch") => PeerStatus::Known,
        response => panic!("{response:?}"),
    }
}

/// Removes a member through another one, and waits until that one has applied the change.
fn remove(cluster: &Cluster, through: usize, removed: usize) {
    propose(cluster.server(through), ["DELETE", &format!("/{}", removed + 1), ""], || {
        peer_status(cluster, through, removed) == PeerStatus::Removed
    });
}

#[test]
fn the_walk_through() {
    let mut cluster = Cluster::start("walk", 3, &());
    put(&cluster, ONE, "/my-key", "foo");

    cluster.stop(TWO);
    put(&cluster, ONE, "/my-key", "bar");
    cluster.restart(TWO);
    cluster.server(TWO).expect("/my-key", "bar");

    propose(cluster.server(ONE), ["POST", "/4", &cluster.peer_url(FOUR)], || {
        peer_status(&cluster, ONE, FOUR) == PeerStatus::Known
    });
    cluster.run(FOUR, 4);
    cluster.server(FOUR).expect("/my-key", "bar");
    put(&cluster, FOUR, "/my-key", "from the fourth");

    remove(&cluster, TWO, THREE);
    cluster.take(THREE).expect_removal();
    for number in [ONE, TWO, FOUR] {
        wait_for_convergence(&cluster, number);
    }
}

/// The same happens to a member that is only slow.
#[test]
fn a_member_that_misses_its_removal_ends_like_one_that_applies_it() {
    let mut cluster = Cluster::start("missed", 3, &());
    wait_for_convergence(&cluster, ONE);
    cluster.stop(THREE);
    remove(&cluster, ONE, THREE);
    // After this write, both have applied the removal, and neither sends the entry any more.
    wait_for_convergence(&cluster, ONE);
    cluster.restart(THREE);
    cluster.take(THREE).expect_removal();
}

/// Puts the keys `/key-<number>` with pipelined requests, as fast as the member accepts them.
fn fill(member: &Member, numbers: std::ops::Range<usize>) {
    let mut requests = String::new();
    for number in numbers.clone() {
        let body = format!("value {number}");
        requests += &format!(
            "PUT /key-{number} HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
    }
    requests += &request("GET", "/none", "");
    let mut socket = connect(&member.port).expect("a connection");
    let mut writer = socket.try_clone().expect("a handle");
    let writing = thread::spawn(move || writer.write_all(requests.as_bytes()));
    let mut responses = String::new();
    socket.read_to_string(&mut responses).expect("answers");
    writing.join().expect("no panic").expect("written");
    assert_eq!(responses.matches("204 No Content").count(), numbers.len());
}

/// Puts keys until the member has compacted its log twice. A member that missed everything then
/// needs a snapshot, because a leader no longer has the entries. Only some keys are put at a time,
/// because a follower drops proposals that it cannot forward fast enough.
fn fill_two_snapshots(cluster: &mut Cluster) {
    const BATCH_SIZE: usize = 1000;
    // A member takes a snapshot after 10,000 entries.
    for round in 0..100 {
        fill(cluster.server(ONE), round * BATCH_SIZE..(round + 1) * BATCH_SIZE);
        wait_for_convergence(cluster, ONE);
        if cluster.server_mut(ONE).process.log().matches("compacted log at index").count() == 2 {
            return;
        }
    }
    panic!("the member has not compacted its log twice");
}

#[test]
fn snapshots_and_replay() {
    let mut cluster = Cluster::start("snapshots", 3, &());
    put(&cluster, ONE, "/first", "1");

    cluster.stop(THREE);
    wait_for_convergence(&cluster, ONE);
    fill_two_snapshots(&mut cluster);
    put(&cluster, ONE, "/last", "2");
    cluster.restart(THREE);
    let three = cluster.server_mut(THREE);
    three.wait_log("finished publishing snapshot at index");
    three.expect("/last", "2");
    three.expect("/first", "1");

    // The member restarts from its own snapshot and the WAL after it.
    let snapshots = fs::read_dir(cluster.scratch.join("raftexample-1-snap")).expect("a folder");
    assert_eq!(snapshots.count(), 2);
    cluster.stop(ONE);
    cluster.restart(ONE);
    let one = cluster.server_mut(ONE);
    one.wait_log("loading snapshot at term");
    one.expect("/first", "1");
    one.expect("/last", "2");
}

#[test]
fn requests_that_cannot_be_served() {
    let mut cluster = Cluster::start("requests", 1, &());
    let one = cluster.server_mut(ONE);
    let text = |text: &str| format!("{text}\n");
    assert_eq!(one.send_request("GET", "/none", ""), (404, text("Failed to GET")));
    assert_eq!(
        one.send_request("POST", "/four", "http://127.0.0.1:1"),
        (400, text("Failed on POST"))
    );
    assert_eq!(one.send_request("DELETE", "/", ""), (400, text("Failed on DELETE")));
    assert_eq!(one.send_request("PATCH", "/key", ""), (405, text("Method not allowed")));
    // This would remove the only member. The change is rejected, and the member continues.
    assert_eq!(one.send_request("DELETE", "/1", "").0, 204);
    one.wait_log("impossible change");
    assert_eq!(one.send_request("PUT", "/a?b=c", "with a query").0, 204);
    one.expect("/a?b=c", "with a query");
    let too_long = "PUT /long HTTP/1.1\r\nHost: a\r\nContent-Length: 17000000\r\n\r\n";
    let cut = format!("{too_long}{}", "x".repeat(100));
    let mut socket = connect(&one.port).expect("a connection");
    socket.write_all(cut.as_bytes()).expect("written");
    drop(socket);
    assert_eq!(one.send_request("GET", "/long", "").0, 404);
}

#[test]
fn invalid_command_lines_start_no_member() {
    let scratch = Scratch::new("flags");
    for (flags, code, text) in [
        (&["--id", "2", "--cluster", "http://127.0.0.1:1"][..], 1, "no member 2 among the 1"),
        (&["--cluster", "nowhere"], 1, "Failed parsing URL"),
        (&["--what"], 2, "flag provided but not defined: -what\nUsage of "),
        (&["--help"], 0, "  -join\n    \tjoin an existing cluster\n"),
    ] {
        let mut command = Command::new(program("raftexample"));
        let end =
            must(process::run(command.args(flags).current_dir(scratch.path()), b"", PATIENCE));
        let stderr = String::from_utf8_lossy(&end.stderr);
        assert_eq!(end.code, code, "{flags:?}: {stderr}");
        assert!(stderr.contains(text), "{flags:?}: {stderr}");
    }
    assert_eq!(fs::read_dir(scratch.path()).expect("a folder").count(), 0, "files were made");
}
