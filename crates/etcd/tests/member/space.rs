//! Tests how an operator frees space in a full database.

use std::path::Path;

use api::etcdserverpb as pb;
use api::etcdserverpb::alarm_request::AlarmAction::Deactivate;
use serde_json::{Value, json};
use testkit::etcd::{Client, Cluster, Launch};
use testkit::{Scratch, eventually, http};

use crate::auto_free::no_space;
use crate::live_settings::set;
use crate::support::{change_alarm, compact, defragment, with_one_leader, works};

const FINISHED: &str = "finished defragmenting directory";

/// Follows etcd's manual without pauses: compact, defragment, disarm. The compaction request does
/// not wait until the revisions are removed, which takes many steps with pauses between them.
#[test]
fn compact_defragment_and_disarm_free_a_full_database() {
    let scratch = Scratch::new("space");
    let server = Launch::new(&scratch.data())
        .flags(&[
            "--unsafe-no-fsync",
            "--quota-backend-bytes=2000000",
            "--compaction-batch-limit=10",
        ])
        .start();
    let client = server.client();
    for round in 0..3 {
        let value = vec![b'v'; 4000];
        let rejected = (0..5000).find_map(|number| {
            let key = format!("k{}", number % 20);
            client.put(key.as_bytes(), &value).err()
        });

        assert_eq!(rejected, Some(no_space()), "round {round}");

        let header = client.status().header.expect("a header");
        compact(&client, header.revision, false);
        defragment(&client).expect("smaller");
        change_alarm(&client, Deactivate, header.member_id, pb::AlarmType::Nospace);
        let size = client.status().db_size;
        assert!(size < 400_000, "20 rows of 4 kB take {size} bytes");
        client.put(b"k0", &value).expect("there is room again");
    }
}

#[test]
fn a_member_defragments_itself_after_a_compaction() {
    let scratch = Scratch::new("auto-defrag");
    let launch = Launch::new(&scratch.data()).flags(&["--auto-defrag-ratio=50%"]);
    let mut server = launch.start();
    let client = server.client();
    let revision =
        (0..30).fold(0, |_, byte| client.put(b"k", &vec![byte; 1 << 20]).expect("a put"));
    wait_for_size(&client, 30 << 20);
    compact(&client, revision, true);
    let mut puts = 0_u32;
    eventually("a small database", || {
        puts += 1;
        client.put(&puts.to_be_bytes(), b"").expect("a put meanwhile");
        client.status().db_size <= 8 << 20
    });
    server.wait_for(FINISHED);
    let all = client.all().expect("all keys");
    assert_eq!(all.1.len(), puts as usize + 1);
    server.kill();
    assert_eq!(launch.start().client().all().expect("all keys"), all);
}

/// A nightly job compacts, and then defragments the members whose databases are mostly free space.
#[test]
fn the_size_in_use_falls_with_a_compaction_that_no_write_follows() {
    let scratch = Scratch::new("size-in-use");
    let server = Launch::new(&scratch.data()).start();
    let client = server.client();
    let revision =
        (0..10).fold(0, |_, byte| client.put(b"k", &vec![byte; 1 << 20]).expect("a put"));
    wait_for_size(&client, 10 << 20);
    compact(&client, revision, true);
    let in_use = client.status().db_size_in_use;
    assert!((1 << 20..3 << 20).contains(&in_use), "{in_use} bytes are in use");
}

/// All members append to one log, so the order of its lines is the order of the events.
#[test]
fn members_take_slots_with_the_leader_last() {
    let scratch = Scratch::new("turns-log");
    let log = scratch.join("log");
    let outputs = format!("--log-outputs=stderr,{}", log.display()).leak();
    let flags = ["--auto-defrag-ratio=50%", "--unsafe-no-fsync", outputs];
    let cluster = with_one_leader("turns", 3, &flags);
    fragment(&cluster, &[0, 1, 2]);
    let leader = cluster.leader();
    compact_until_defragmented(&cluster, &[0, 1, 2]);

    let log = eventually("the lines of all members", || {
        let text = std::fs::read_to_string(&log).expect("the log");
        let is_complete = text.ends_with('\n') && text.matches(FINISHED).count() >= 3;
        is_complete.then_some(text)
    });
    let mut lines: Vec<Value> =
        log.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    // Each member writes in the background, so only the times tell the order.
    lines.sort_by(|a, b| a["ts"].as_str().cmp(&b["ts"].as_str()));
    let events: Vec<(usize, bool)> = lines
        .iter()
        .filter(|line| line["msg"] == "defragmenting" || line["msg"] == FINISHED)
        .map(|line| {
            let path = Path::new(line["path"].as_str().expect("a path"));
            let number = (0..3).find(|number| path.starts_with(cluster.data(*number)));
            (number.expect("a member's database"), line["msg"] == FINISHED)
        })
        .collect();
    assert_eq!(events.len(), 6, "{events:?}");
    for slot in events.chunks(2) {
        assert_eq!(slot, [(slot[0].0, false), (slot[0].0, true)], "{events:?}");
    }
    assert_eq!(events[5].0, leader, "{events:?}");
}

#[test]
fn members_without_slots_do_not_hold_up_the_others() {
    let mut cluster = Cluster::start("no-turns", 3, &["--unsafe-no-fsync"]);
    let peer_request = |cluster: &Cluster, method: &str, path: &str| {
        http(cluster.peer_url(0).trim_start_matches("http://"), &format!("{method} {path}"))
    };
    for method in ["GET", "POST"] {
        assert_eq!(
            peer_request(&cluster, method, "/members/defrag"),
            peer_request(&cluster, method, "/other")
        );
    }
    let set_ratio = |cluster: &Cluster, ratio: &str, status: u16| {
        set(cluster.server(0), &json!({"auto-defrag-ratio": ratio}));
        eventually("the page follows the ratio", || {
            peer_request(cluster, "GET", "/members/defrag").0 == status
        });
    };
    set_ratio(&cluster, "0.5", 200);
    // Member 1 responds like etcd, and member 2 is down.
    cluster.take(2).terminate();
    cluster.leader();
    fragment(&cluster, &[0, 1]);
    compact_until_defragmented(&cluster, &[0]);
    assert!(cluster.server(1).client().status().db_size > 16 << 20);
    set_ratio(&cluster, "0", 404);
}

/// Writes versions of one key, whose compaction frees enough for an automatic defragmentation of
/// these members.
fn fragment(cluster: &Cluster, numbers: &[usize]) {
    let client = cluster.server(0).client();
    for byte in 0..24 {
        eventually("a put", || client.put(b"k", &vec![byte; 1 << 20]).ok());
    }
    for number in numbers {
        wait_for_size(&cluster.server(*number).client(), 24 << 20);
    }
}

/// Waits until the writes are committed to the backend. A revision that is compacted before its
/// commit takes no space, and so frees none.
fn wait_for_size(client: &Client, bytes: i64) {
    eventually("a large database", || client.status().db_size >= bytes);
}

/// Compacts, and writes until these members have small databases. Freed pages count from the next
/// commit on.
fn compact_until_defragmented(cluster: &Cluster, numbers: &[usize]) {
    let client = cluster.server(0).client();
    // The read makes this member apply all writes.
    let revision = eventually("a read", || client.all().ok()).0;
    compact(&client, revision, true);
    eventually("small databases", || {
        client.put(b"other", b"").ok()?;
        let is_small = |number: &usize| cluster.server(*number).client().status().db_size < 8 << 20;
        numbers.iter().all(is_small).then_some(())
    });
}

#[test]
fn a_defragmentation_gives_up_before_it_fills_the_disk() {
    let scratch = Scratch::new("full-disk");
    let Some(launch) = on_small_disk(&scratch, 200) else { return };
    let server = launch.start();
    let client = server.client();
    for key in 0..160 {
        client.put(&[key], &vec![key; 256 << 10]).expect("a put");
    }
    let rejected = format!("{:?}", defragment(&client).expect_err("the copy does not fit"));
    assert!(rejected.contains("the database is unchanged; make room"), "{rejected}");

    let revision = (1..160).fold(0, |_, key| client.delete(&[key]).expect("a deletion"));
    compact(&client, revision, false);
    defragment(&client).expect("a small copy fits");
    assert_eq!(client.get(&[0]).expect("a read"), Some(vec![0; 256 << 10].into()));
}

/// A member whose disk has `mib` MiB, of which two WAL segments take 122. `None` if the test must
/// be skipped.
pub(crate) fn on_small_disk(scratch: &Scratch, mib: u64) -> Option<Launch> {
    with_small_disk(Launch::new(&scratch.data()), &scratch.data(), mib)
}

/// Gives a member a disk of `mib` MiB at `dir`. `None` if the test must be skipped.
pub(crate) fn with_small_disk(launch: Launch, dir: &Path, mib: u64) -> Option<Launch> {
    std::fs::create_dir_all(dir).expect("a mount point");
    let data = dir.display().to_string();
    let mount = format!(r#"mount -t tmpfs -o size={mib}m,mode=700 tmpfs "$0" && exec "$@""#);
    let wrapper = ["unshare", "--map-root-user", "--mount", "sh", "-c", &mount, &data];
    if !works(std::process::Command::new(wrapper[0]).args(&wrapper[1..]).arg("true")) {
        testkit::skip("this user can't mount a small file system");
        return None;
    }
    Some(launch.under(&wrapper))
}
