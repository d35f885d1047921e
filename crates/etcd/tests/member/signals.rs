//! Tests that each signal has the same effect as on etcd.

use std::fs;
use std::process::Command;

use api::etcdserverpb as pb;
use rustix::process::Signal;
use testkit::etcd::{Launch, Server};
use testkit::{Port, Process, Scratch, must};

/// Signals that Go programs ignore, by their numbers on Linux.
const IGNORED: [i32; 14] = [10, 12, 13, 14, 17, 18, 23, 24, 25, 26, 27, 28, 29, 30];
/// Signals that terminate Go programs with code 2. Faults (4, 7, 8, 11) terminate this server by
/// the signal itself.
const FATAL: [i32; 5] = [3, 5, 6, 16, 31];

fn named(number: i32) -> Signal {
    Signal::from_named_raw(number).expect("a signal")
}

#[test]
fn most_signals_are_ignored() {
    let scratch = Scratch::new("ignored");
    let server = Launch::new(&scratch.data()).start();
    for number in IGNORED {
        server.send(named(number));
        server.client().put(b"a", &[number as u8]).expect("it goes on");
    }
    assert_eq!(server.terminate().signal(), Some(15));
}

#[test]
fn fatal_signals_end_the_process_immediately() {
    let scratch = Scratch::new("fatal");
    let launch = Launch::new(&scratch.data());
    for number in FATAL {
        let end = launch.start().signal(named(number));
        assert_eq!(end.code(), 2, "signal {number}");
        assert!(end.log().contains("received signal; exiting immediately"), "{}", end.log());
    }
}

/// A process inherits which signals are ignored, so the test sets that itself: it may run under
/// `nohup`.
#[test]
fn a_hang_up_ends_the_process_unless_its_parent_has_ignored_it() {
    let scratch = Scratch::new("hang-up");
    let start = |option| Launch::new(&scratch.data()).under(&["env", option]).start();
    assert_eq!(start("--default-signal=HUP").signal(Signal::HUP).signal(), Some(1));

    let server = start("--ignore-signal=HUP");
    server.send(Signal::HUP);
    server.client().put(b"a", b"b").expect("it goes on");
    assert_eq!(server.terminate().signal(), Some(15));
}

/// A shell script starts a command in the background with SIGINT ignored.
#[test]
fn a_proxy_ends_only_on_the_signals_that_end_etcds() {
    let [port, endpoint] = [Port::reserve(), Port::reserve()];
    let mut command = Command::new("env");
    command.args(["--default-signal", "--ignore-signal=INT", "--block-signal=TERM"]);
    command.args([env!("CARGO_BIN_EXE_etcd"), "gateway", "start"]);
    command.args(["--listen-addr", &port.address(), "--endpoints", &endpoint.address()]);
    let mut start = || {
        let mut gateway = must(Process::spawn(&mut command));
        assert!(must(gateway.wait_for_line(|line| line.contains("ready to proxy"))).is_some());
        gateway
    };
    let mut gateway = start();
    must(gateway.signal(Signal::QUIT));
    assert_eq!(must(gateway.finish()).code(), 2);

    let mut gateway = start();
    for signal in IGNORED.map(named).into_iter().chain([Signal::INT]) {
        must(gateway.signal(signal));
    }
    let status = fs::read_to_string(format!("/proc/{}/status", gateway.pid())).expect("a status");
    // Only SIGINT and SIGPIPE are ignored.
    let ignored = status.lines().find(|line| line.starts_with("SigIgn:")).expect("a line");
    assert!(ignored.ends_with("0001002"), "{ignored}");
    must(gateway.signal(Signal::TERM));
    // The signal may arrive before the handler is installed.
    let end = must(gateway.finish());
    assert!(end.status.success() || end.signal() == Some(15), "{:?}: {}", end.status, end.log());
    assert!(!end.log().contains("interrupt"), "{}", end.log());
}

#[test]
fn a_member_that_is_starting_ends_at_once() {
    let scratch = Scratch::new("starting");
    let launch = Launch::new(&scratch.data());
    let ends = |server: Server, signal: Signal| {
        let end = server.signal(signal);
        assert_eq!(end.signal(), Some(signal.as_raw()), "{}", end.log());
    };
    for signal in [Signal::TERM, Signal::INT] {
        let end = launch.start_and_signal(signal);
        assert_eq!(end.signal(), Some(signal.as_raw()), "{}", end.log());
        // Another process uses the database.
        let first = launch.start();
        let mut second = launch.start_waiting();
        second.wait_for("starting an etcd server");
        ends(second, signal);
        first.terminate();
        // There is no quorum.
        let list = "default=http://127.0.0.1:0,other=http://127.0.0.1:1";
        let other = Scratch::new("waiting");
        let mut alone = Launch::new(&other.data())
            .flags(&["--initial-advertise-peer-urls", "http://127.0.0.1:0"])
            .flags(&["--initial-cluster", list])
            .start_waiting();
        alone.wait_for("now serving peer/client/metrics");
        ends(alone, signal);
    }
}

#[test]
fn further_signals_do_not_cut_the_shutdown_short() {
    let scratch = Scratch::new("second-signal");
    for first in [Signal::TERM, Signal::INT] {
        let mut server = Launch::new(&scratch.data()).start();
        // A client that does not close its stream prolongs the shutdown.
        let client = server.client();
        let request = pb::LeaseKeepAliveRequest::default();
        let _stream = client.stream("Lease/LeaseKeepAlive", &request);
        server.send(first);
        server.wait_for("received signal; shutting down");
        server.send(Signal::INT);
        let end = server.terminate();
        assert_eq!(end.signal(), Some(first.as_raw()), "{}", end.log());
        assert!(end.log().contains("closed etcd server"), "{}", end.log());
    }
}
