//! A member starts, serves and exits even if its log outputs and its service manager are blocked.

use std::fs::File;
use std::io::Write as _;
use std::os::unix::net::UnixDatagram;

use rustix::fs::{Mode, OFlags};
use rustix::process::Signal;
use testkit::etcd::Launch;
use testkit::{PATIENCE, Scratch, eventually};

use crate::support::{assert_contains, make_pipe};

/// A FIFO that is open for reading, and full.
struct FullPipe {
    path: String,
    _reader: File,
}

impl FullPipe {
    fn new(scratch: &Scratch) -> Self {
        let path = scratch.join("pipe").to_str().expect("UTF-8").to_owned();
        make_pipe(path.as_ref());
        let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let mut file = File::from(rustix::fs::open(&path, flags, Mode::empty()).expect("open"));
        while file.write(b"\n").is_ok() {}
        Self { path, _reader: file }
    }

    /// Makes the pipe a program's standard error. The test reads its standard output as the log.
    fn as_stderr_of(&self, launch: Launch) -> Launch {
        launch.under(&["sh", "-c", r#"ulimit -c 0 && exec "$@" >&2 2>"$0""#, &self.path])
    }
}

#[test]
fn a_member_serves_and_ends_while_nobody_reads_its_standard_error() {
    let scratch = Scratch::new("stuck-stderr");
    let pipe = FullPipe::new(&scratch);
    let launch = pipe
        .as_stderr_of(Launch::new(&scratch.data()))
        .flags(&["--log-outputs=stderr,stdout", "--log-level=debug"])
        .env("GODEBUG", "http2debug=2");
    for (signal, last_line) in [
        (Signal::TERM, "closed etcd server"),
        (Signal::QUIT, "exiting immediately"),
        (Signal::BUS, "bus error"),
    ] {
        let server = launch.start();
        server.client().put(b"key", b"value").expect("put");
        let log = server.signal(signal).log();
        assert!(log.contains(last_line), "{log}");
    }
}

#[test]
fn a_failed_start_ends_while_nobody_reads_its_standard_error() {
    let scratch = Scratch::new("stuck-refusal");
    let pipe = FullPipe::new(&scratch);
    for launch in [
        Launch::new(&scratch.data()).flags(&["--log-outputs=/dev/null/log"]),
        Launch::new(&scratch.data()).flags(&["--heartbeat-interval=0"]),
        Launch::bare(scratch.path()).flags(&["gateway", "start", "--listen-addr=no-port"]),
    ] {
        assert_eq!(pipe.as_stderr_of(launch).end().code(), 1);
    }
}

#[test]
fn lines_that_a_full_disk_rejects_are_counted() {
    let scratch = Scratch::new("full-log");
    for rotation in ["--enable-log-rotation=false", "--enable-log-rotation"] {
        let flags = ["--log-outputs=/dev/full,stderr", rotation];
        let server = Launch::new(&scratch.data()).flags(&flags).start();
        server.client().put(b"key", b"value").expect("put");
        let dropped = || server.metrics()["etcd_log_dropped_lines_total"];
        eventually("dropped lines", || dropped() > 0.0);
    }
}

#[test]
fn a_stalled_access_log_does_not_hold_up_the_shutdown() {
    let scratch = Scratch::new("stuck-access-log");
    let pipe = FullPipe::new(&scratch);
    let server = Launch::new(&scratch.data()).flags(&["--access-log", &pipe.path]).start();
    server.client().put(b"key", b"value").expect("put");
    assert_contains(&server.terminate().log(), "the access log has stalled");
}

#[test]
fn a_stuck_service_manager_holds_up_nothing_and_later_learns_that_the_member_is_ready() {
    let scratch = Scratch::new("stuck-systemd");
    let path = scratch.join("notify");
    let manager = UnixDatagram::bind(&path).expect("bind");
    manager.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    // One sender's buffer could be full before the manager's queue is.
    let send = || {
        let sender = UnixDatagram::unbound()?;
        sender.set_nonblocking(true)?;
        sender.send_to(b"STATUS=", &path)
    };
    while send().is_ok() {}
    let launch = Launch::new(&scratch.data()).env("NOTIFY_SOCKET", path.to_str().expect("UTF-8"));
    assert_eq!(launch.start().terminate().signal(), Some(15));

    let _server = launch.start();
    let mut message = [0; 7];
    while &message != b"READY=1" {
        manager.recv(&mut message).expect("a datagram");
    }
}
