//! `--memory-mlock`, as the kernel sees it.

use std::fs;

use rustix::process::{Resource, getrlimit};
use testkit::etcd::{Launch, Server};
use testkit::{Scratch, eventually};

use crate::support::{compact, defragment};

/// A size in the status that the kernel has of a server.
pub(crate) fn kib_in_status(server: &Server, field: &str) -> i64 {
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid())).expect("it lives");
    let size = status.lines().find_map(|line| line.strip_prefix(field)).expect("a size");
    size.trim_end_matches("kB").trim().parse().expect("a number")
}

/// Waits until exactly the database is locked, and its size in KiB is in this range.
fn wait_until_locked(server: &Server, expected: std::ops::Range<i64>) {
    eventually("a locked database", || {
        let locked = kib_in_status(server, "VmLck:");
        expected.contains(&locked) && locked << 10 == server.client().status().db_size
    });
}

#[test]
fn the_lock_follows_growth_and_defragmentation() {
    if getrlimit(Resource::Memlock).current.is_some_and(|bytes| bytes < 4 << 20) {
        return testkit::skip("--memory-mlock, since `ulimit -l` is below 4 MiB");
    }
    let scratch = Scratch::new("mlock");
    let server = Launch::new(&scratch.data()).flags(&["--memory-mlock"]).start();
    wait_until_locked(&server, 1..512);
    let client = server.client();
    client.put(b"a", &vec![0; 512 << 10]).expect("written");
    wait_until_locked(&server, 512..4096);

    let revision = client.put(b"a", b"").expect("written");
    compact(&client, revision, true);
    defragment(&client).expect("defragmented");
    wait_until_locked(&server, 1..512);
}

#[test]
fn a_member_that_may_not_lock_memory_warns_and_serves() {
    let scratch = Scratch::new("mlock-limit");
    let mut wrapper = vec!["prlimit", "--memlock=0"];
    if rustix::process::geteuid().is_root() {
        wrapper.extend(["setpriv", "--bounding-set=-ipc_lock", "--inh-caps=-ipc_lock"]);
    }
    let server = Launch::new(&scratch.data()).flags(&["--memory-mlock"]).under(&wrapper).start();
    server.client().put(b"a", b"1").expect("written");
    assert_eq!(server.terminate().log().matches("failed to lock the database").count(), 1);
}
