//! Members that cannot serve the backup process, and members with wrong data.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, thread};

use client::{Compare, Comparison, Put};
use server::Url;
use testkit::etcd::embedded::{Endpoints as _, TestCluster};
use testkit::{PATIENCE, eventually_async, listen};

use super::support::{BackupProcess, Setup, wait_for};

/// Starts three members, of which one can have a wrong value and still serve, as with etcd. Their
/// requests for each other's hashes get lost. The RPCs of the setup go to the third member.
fn start_cluster(setup: &mut Setup) -> TestCluster {
    let cluster = TestCluster::start_with(3, |config| {
        let address = config.listen_peer_urls[0].to_string().replace("http://", "");
        let (relay, _) = relay(&[address], b"/members/hashkv");
        config.advertise_peer_urls = vec![Url::parse(&format!("http://{relay}")).expect("a URL")];
    });
    let cluster = cluster.expect("a cluster");
    setup.endpoint = cluster.address(2);
    cluster
}

/// Writes a new key exactly once, also if the leader changes meanwhile.
fn create(setup: &Setup, key: &str, value: &str) {
    setup.call(async |client| {
        let is_new = Compare::version(key, Comparison::Equal, 0);
        let txn = client.txn().when(is_new).then(Put::new(key, value));
        eventually_async("a write", async || txn.clone().await.is_ok()).await;
        Ok(())
    });
}

/// The addresses of the first `count` members.
fn addresses(cluster: &TestCluster, count: usize) -> Vec<String> {
    (0..count).map(|number| cluster.address(number)).collect()
}

fn endpoints_flag(cluster: &TestCluster, count: usize) -> String {
    format!("--endpoints {}", addresses(cluster, count).join(","))
}

/// Changes a value in the file of the first member, at a time when it has no checksums.
fn corrupt(cluster: &mut TestCluster) {
    let path = cluster.config(0).data_dir.join("member/snap/db");
    wait_for("GOOD-VALUE", || {
        String::from_utf8_lossy(&fs::read(&path).expect("read")).into_owned()
    });
    cluster.stop(0);
    let raw = bolt::raw::RawFile::open(&platform::OsDisk, &path).expect("a database");
    let patches = bolt::surgery::remove_checksums(&raw).expect("meta pages");
    let page_size = raw.page_size();
    drop(raw);
    let bytes = fs::read(&path).expect("read");
    let file = fs::File::options().write(true).open(&path);
    let file = file.expect("open");
    for (at, _) in (0..).zip(bytes.windows(10)).filter(|(_, text)| *text == b"GOOD-VALUE") {
        file.write_all_at(b"EVIL", at).expect("write");
    }
    for patch in patches {
        file.write_all_at(&patch.bytes, patch.page * u64::from(page_size)).expect("write");
    }
    cluster.restart(0).expect("a restart");
}

/// Starts a [`relay`] whose connections fall silent at the word `SILENCE`.
fn balancer(endpoints: &[String]) -> (String, Arc<AtomicBool>) {
    relay(endpoints, b"SILENCE")
}

/// Starts a round-robin load balancer for the endpoints. With the switch on, it drops what they
/// send. A connection that carries the `word` drops everything from then on.
fn relay(endpoints: &[String], word: &'static [u8]) -> (String, Arc<AtomicBool>) {
    let mut endpoints = endpoints.to_vec();
    let freeze_flag = Arc::new(AtomicBool::new(false));
    let switch = Arc::clone(&freeze_flag);
    let forward = move |mut from: TcpStream, mut to: TcpStream, is_frozen: Arc<AtomicBool>| {
        let mut buffer = [0; 4096];
        let mut is_unresponsive = false;
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            is_unresponsive |= buffer[..length].windows(word.len()).any(|text| text == word);
            if !is_unresponsive && !is_frozen.load(Ordering::Relaxed) {
                to.write_all(&buffer[..length])?;
            }
        }
        to.shutdown(Shutdown::Both)
    };
    let address = listen(move |client| {
        let member = TcpStream::connect(&endpoints[0])?;
        endpoints.rotate_left(1);
        for (from, to) in [(client.try_clone()?, member.try_clone()?), (member, client)] {
            let freeze_flag = Arc::clone(&freeze_flag);
            to.set_nodelay(true)?;
            thread::spawn(move || forward(from, to, freeze_flag));
        }
        Ok(())
    });
    (address, switch)
}

#[test]
fn the_backup_process_leaves_a_member_that_is_connected_but_does_not_serve() {
    let setup = Setup::new();
    let [(first, first_is_frozen), (second, second_is_frozen)] =
        [(); 2].map(|()| balancer(std::slice::from_ref(&setup.endpoint)));
    // Keepalive must not be what ends the connection.
    let flags = format!("--endpoints {first},{second} --command-timeout 1s --keepalive-time 1h");
    let backup_process = setup.follow(&flags, "stored a base");
    first_is_frozen.store(true, Ordering::Relaxed);
    setup.record(2..=2);
    setup.call(async |client| client.role_add("new").await);
    backup_process.wait_for_log("stored a base\t{\"revision\": 2");
    first_is_frozen.store(false, Ordering::Relaxed);
    second_is_frozen.store(true, Ordering::Relaxed);
    setup.record(3..=3);
    assert!(!setup.succeeds("list").contains("Timeline 2"));
}

#[test]
fn the_backup_process_leaves_a_member_that_responds_to_probes_but_sends_no_revisions() {
    let setup = Setup::new();
    let (first, _) = balancer(std::slice::from_ref(&setup.endpoint));
    let flags = format!("--endpoints {first},{} --keepalive-time 1h", setup.endpoint);
    let _backup_process = setup.follow(&flags, "stored a base");
    setup.put("k", "SILENCE");
    setup.wait_stored(2);
}

#[test]
fn wrong_data_of_a_member_is_kept_out_of_the_store_or_reported() {
    let mut setup = Setup::new();
    let mut cluster = start_cluster(&mut setup);
    let all = endpoints_flag(&cluster, 3);
    let good = "\"k\" \"GOOD-VALUE\"\n";
    setup.store = "backlog";
    setup.follow(&all, "stored a base").stop();
    setup.store = "spared";
    setup.follow(&all, "stored a base").stop();
    setup.store = "store";
    let backup_process = setup.follow(&all, "stored a base");
    create(&setup, "k", "GOOD-VALUE");
    create(&setup, "last", "");
    setup.wait_stored(3);
    backup_process.stop();
    corrupt(&mut cluster);

    // With no other member to query, the base is stored. The segments contradict it.
    setup
        .follow(&format!("{} --base-interval 1ms", endpoints_flag(&cluster, 1)), "stored a base")
        .stop();
    setup.fails_with("verify", "and the segments have different changes in revision 2");
    assert_eq!(setup.succeeds("get k"), good);

    setup.store = "spared";
    let backup_process = follow_with_known_corruption(&setup, &cluster);
    setup.wait_stored(3);
    backup_process.stop();
    assert_eq!(setup.succeeds("get k"), good);

    // The backlog comes from the corrupted member, and the hash from the majority.
    setup.store = "backlog";
    let backup_process =
        setup.follow(&format!("{} --hash-interval 0", endpoints_flag(&cluster, 1)), "following");
    setup.wait_stored(3);
    backup_process.stop();
    let intact = format!("--endpoints {}", addresses(&cluster, 3)[1..].join(","));
    let backup_process = setup.follow(&intact, "following");
    wait_for("does not have the hash", || setup.run("verify --restore").2);
    backup_process.stop();
    setup.fails_with("verify --restore", "does not have the hash");

    let balanced = format!("--endpoints {}", balancer(&addresses(&cluster, 3)).0);
    for (store, flags) in [("direct", &all), ("balanced", &balanced)] {
        setup.store = store;
        setup.follow(flags, "\"confirmed_by\": 2").stop();
        assert_eq!(setup.succeeds("get k"), good);
    }

    setup.store = "tie";
    setup
        .follow(&endpoints_flag(&cluster, 2), "stored a base")
        .wait_for_log("since the timeline has no other");
    setup.fails_with("verify", "was contradicted by members");
    setup.fails_with("restore", "has data from a damaged member");
}

/// Starts a backup process that has compared all members. It waits only for a majority of its
/// endpoints, so two endpoints at which nothing listens make it wait for all three members.
fn follow_with_known_corruption(setup: &Setup, cluster: &TestCluster) -> BackupProcess {
    let members = endpoints_flag(cluster, 3);
    let unused = [12484, 12485].map(|port| setup.host.address(port)).join(",");
    let timeout = 2 * PATIENCE.as_secs();
    let flags = format!("{members},{unused} --command-timeout {timeout}s");
    let backup_process = setup.follow(&flags, "following");
    let log = backup_process.log();
    let (startup, _) = log.split_once("following").expect("a session");
    assert!(startup.contains("the members' data differs"), "{log}");
    backup_process
}
