//! Tests a member that is embedded in this process.

use api::etcdserverpb as pb;
use bytes::Bytes;
use platform::{Disk, File, Open, OsDisk};
use server::{Config, Member, Url};
use testkit::Scratch;
use testkit::etcd::Client;

use crate::support::with_timeout;

/// The member can be restarted at once, because nothing of the first one still reads the database.
#[test]
fn a_member_restarts_in_the_same_process() {
    with_timeout("the restarts of an embedded member", restart_repeatedly);
}

fn restart_repeatedly() {
    let scratch = Scratch::new("embedded");
    let url = |text: &str| vec![Url::parse(text).expect("a URL")];
    let config = Config {
        data_dir: scratch.data(),
        listen_client_urls: url("http://127.0.0.1:0"),
        listen_peer_urls: url("http://127.0.0.1:0"),
        unsafe_no_fsync: true,
        ..Config::default()
    };
    let value = vec![b'v'; 100_000];
    for round in 0..5 {
        let member = Member::start(&config).expect("starts");
        let client = Client::connect(&member.client_addresses()[0]);
        for number in 0..20 {
            client.put(format!("k{number}").as_bytes(), &value).expect("a put");
        }
        let all = pb::RangeRequest {
            key: Bytes::from_static(b"k"),
            range_end: Bytes::from_static(b"l"),
            ..Default::default()
        };
        // Both responses are larger than what a socket buffers, and the client does not read them.
        let range = client.stream("KV/Range", &all);
        let snapshot = client.stream("Maintenance/Snapshot", &pb::SnapshotRequest {});
        member.stop();
        let file = OsDisk.open(&config.data_dir.join("member/snap/db"), Open::ReadWrite);
        let file = file.expect("the database");
        assert!(file.try_lock().expect("a lock"), "round {round}: the database is locked");
        assert!(!file.is_read_elsewhere().expect("readers"), "round {round}: it is still read");
        drop((range, snapshot));
    }
}
