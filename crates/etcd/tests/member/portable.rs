//! Runs a member on the code that macOS and Windows use instead of the calls and files of Linux.
#![cfg(debug_assertions)]

use testkit::etcd::{Client, Launch};
use testkit::{Scratch, eventually};

use crate::support::defragment;

/// With this many values, the database outgrows its first map.
const VALUES: u8 = 20;

fn value(number: u8) -> Vec<u8> {
    vec![number; 1 << 20]
}

fn check_values(client: &Client) {
    for number in 0..VALUES {
        assert!(client.get(&[number]).expect("get").is_some_and(|stored| stored == value(number)));
    }
}

#[test]
fn a_member_grows_defragments_and_recovers_without_what_only_linux_has() {
    let scratch = Scratch::new("portable");
    let launch = Launch::new(&scratch.data()).env("QUORATE_PORTABLE", "1");
    let launch = launch.flags(&["--backend-batch-limit=1"]);
    let server = launch.start();
    let client = server.client();
    for number in 0..VALUES {
        client.put(&[number], &value(number)).expect("put");
    }
    check_values(&client);
    defragment(&client).expect("defragmented");
    check_values(&client);
    let revision = client.put(b"last", b"").expect("put");
    assert_eq!(server.metrics()["etcd_server_has_leader"], 1.0);
    server.kill();

    let server = launch.start();
    let client = server.client();
    check_values(&client);
    assert_eq!(client.delete(b"last").expect("delete"), revision + 1);
    server.terminate();
}

#[test]
fn a_scrub_that_reads_the_cache_says_so_once() {
    let scratch = Scratch::new("portable-scrub");
    let launch = Launch::new(&scratch.data()).env("QUORATE_PORTABLE", "1");
    let server = launch.flags(&["--scrub-interval=1s"]).start();
    let pass_after = |time: f64| {
        let last_pass = || server.metrics()["etcd_server_scrub_last_pass_timestamp_seconds"];
        eventually("a pass", || Some(last_pass()).filter(|pass_time| *pass_time > time))
    };
    pass_after(pass_after(0.0));
    assert_eq!(server.metrics()["etcd_server_scrub_reads_cache"], 1.0);
    assert_eq!(server.metrics()["etcd_server_scrub_damaged_pages"], 0.0);
    let log = server.terminate().log();
    assert_eq!(log.matches("scrub: may read a cache instead of the disk").count(), 1, "{log}");
}
