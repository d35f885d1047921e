//! Backup processes that are started by mistake, idle clusters, retention, health, and
//! `verify --restore`.

use std::fs;
use std::net::TcpStream;

use client::auth::{KeyRange, PermissionType};
use testkit::{PATIENCE, eventually, exchange};

use super::mock_s3::{Fault, MockS3};
use super::support::{Setup, wait_for};

/// The flag that enables the backup process's HTTP endpoints, and their address.
pub(crate) fn metrics_listener(setup: &Setup) -> (String, String) {
    let address = setup.host.address(12483);
    (format!("--listen-metrics-urls http://{address}"), address)
}

pub(crate) fn http_get(address: &str, path: &str) -> String {
    exchange(address, &format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n"), PATIENCE)
        .expect("a response")
}

pub(crate) fn metric(address: &str, name: &str) -> f64 {
    let text = http_get(address, "/metrics");
    let prefix = format!("etcd_backup_{name} ");
    text.lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok()).expect(name)
}

pub(crate) fn wait_for_metric(address: &str, name: &str, minimum: f64) {
    eventually(&format!("{name} to reach {minimum}"), || metric(address, name) >= minimum);
}

pub(crate) fn replace_cluster(setup: &mut Setup) {
    setup.serve_with("other", |config| server::Config {
        initial_cluster_token: "other".to_owned(),
        ..config
    });
}

#[test]
fn a_backup_process_that_fails_preflight_does_not_modify_the_store() {
    let setup = Setup::new();
    let mut other = Setup::new();
    setup.call(async |client| {
        client.user_add("root", "secret").await?;
        client.user_grant_role("root", "root").await?;
        client.role_add("reader").await?;
        client.role_grant_permission("reader", KeyRange::prefix(""), PermissionType::Read).await?;
        client.user_add("reader", "secret").await?;
        client.user_grant_role("reader", "reader").await?;
        client.auth_enable().await
    });
    let (listen, _) = metrics_listener(&setup);
    let first = setup.follow(&format!("--user root:secret {listen}"), "stored a base");
    setup.record(2..=2);
    let owner = || fs::read(setup.dir.join("store/owner")).expect("an owner");
    let expected = owner();
    let other_cluster_flag = format!("--endpoints {}", other.endpoint);
    let unreachable_address = setup.host.address(12484);
    let check = |flags: &str, message| {
        setup.follow(flags, message);
        assert_eq!(owner(), expected, "{flags}");
    };
    check("", "The cluster has authentication enabled");
    check("--user root:wrong", "Check the name and the password");
    check("--user reader:secret", "Give its user the role root");
    check("--user root:secret --work-dir missing", "no such file");
    check(&format!("--user root:secret {listen}"), "cannot listen on");
    check(
        &format!("--endpoints {unreachable_address} --command-timeout 50ms"),
        "cannot follow the cluster",
    );
    check(&other_cluster_flag, "another follower seems to be at work");
    replace_cluster(&mut other);
    check(&other_cluster_flag, "another follower seems to be at work");
    setup.record(3..=3);
    first.stop();
}

#[test]
fn another_cluster_is_followed_only_with_the_flag_that_names_it() {
    let mut setup = Setup::new();
    let (listen, address) = metrics_listener(&setup);
    let backup_process = setup.follow(&listen, "stored a base");
    setup.record(2..=2);
    replace_cluster(&mut setup);
    let accept = setup.accept_flag();
    backup_process.wait_for_log(&accept);
    assert!(http_get(&address, "/health").starts_with("HTTP/1.1 503"));
    assert!(metric(&address, "failures_total{kind=\"other_cluster\"}") > 0.0);
    setup.serve("data");
    setup.record(3..=3);
    assert!(!setup.succeeds("list").contains("Timeline 2"));
    backup_process.stop();
    replace_cluster(&mut setup);
    setup.follow("--accept-cluster-id 1", "the backup has stopped").stop();
    setup.follow(&format!("{accept} --accept-cluster-id 1"), "stored a base");
}

#[test]
fn retention_prunes_and_merges_but_keeps_the_timeline_before_a_restore() {
    let mut setup = Setup::new();
    let (listen, address) = metrics_listener(&setup);
    let backup_process =
        setup.follow(&format!("--keep 0s --merge-after 0s {listen}"), "stored a base");
    setup.record(2..=5);
    backup_process.wait_for_log("merged segments");
    setup.call(async |client| client.role_add("new").await);
    backup_process.wait_for_log("pruned the timeline");
    setup.fails_with("restore --at 2", "not in the backup");
    setup.succeeds("restore --data-dir new");
    setup.serve("new");
    backup_process.wait_for_log("retention keeps the earlier timelines");
    let before = metric(&address, "retention_timestamp_seconds");
    wait_for_metric(&address, "retention_timestamp_seconds", before + 0.001);
    setup.assert_restorable(5);
}

#[test]
fn health_follows_the_store_and_failed_retention_does_not_stop_the_backup() {
    let mut setup = Setup::new();
    let s3 = MockS3::attach(&mut setup);
    let (listen, address) = metrics_listener(&setup);
    s3.state().fault = Fault::DeletesLeft(0);
    let backup_process =
        setup.follow(&format!("--keep 0s --base-interval 50ms {listen}"), "stored a base");
    setup.record(2..=2);
    backup_process.wait_for_log("retention has failed");
    setup.record(3..=3);
    let _idle =
        Vec::from_iter((0..40).map(|_| TcpStream::connect(&address).expect("a connection")));
    wait_for("\"health\":\"true\"", || http_get(&address, "/health"));
    assert!(http_get(&address, "/other").starts_with("HTTP/1.1 404"));
    s3.state().fault = Fault::Unreachable;
    setup.put("k", "4");
    wait_for("the store may lack the changes", || http_get(&address, "/health"));
    assert_eq!(
        [metric(&address, "stored_revision"), metric(&address, "cluster_revision")],
        [3.0, 4.0]
    );
    s3.state().fault = Fault::None;
    wait_for("HTTP/1.1 200", || http_get(&address, "/health"));
}

#[test]
fn a_rejection_of_the_store_is_shown_without_the_token_that_it_repeats() {
    let mut setup = Setup::new();
    let s3 = MockS3::attach(&mut setup);
    let (listen, address) = metrics_listener(&setup);
    s3.state().returns_version_on_write_only = true;
    let backup_process = setup.follow(&listen, "stored a base");
    s3.state().fault = Fault::Expired;
    setup.put("k", "v");
    wait_for("ExpiredToken", || http_get(&address, "/health"));
    backup_process.wait_for_log("ExpiredToken");
    let printed = backup_process.log() + &http_get(&address, "/health");
    assert!(
        !printed.contains("of the session") && !printed.contains("keeps versions"),
        "{printed}"
    );
}

#[test]
fn an_idle_backup_process_writes_little_and_readers_still_detect_whether_it_runs() {
    let setup = Setup::new();
    let (listen, address) = metrics_listener(&setup);
    let flags = format!("--flush-interval 2ms --base-interval 10ms {listen}");
    setup.put("k", "2");
    let backup_process = setup.follow(&flags, "stored a base");
    let written = metric(&address, "written_objects_total");
    let started_at = backup::now();
    // The newest recorded time, and the time that `--at` can name.
    let recorded = || {
        let list: serde_json::Value =
            serde_json::from_str(&setup.succeeds("list -w json")).expect("JSON");
        assert_eq!(list["bases"].as_array().map(Vec::len), Some(1));
        list["bases"][0]["last_time"].as_str().expect("a time").to_owned()
    };
    // The backup process runs for a thousand flush intervals.
    let end = backup::format_time(started_at + 2_000_000_000);
    eventually("two idle seconds in the store", || recorded() > end);
    let writes = metric(&address, "written_objects_total") - written;
    assert!(writes < 25.0, "{writes} writes");
    let get = format!("get k --tolerance 0 --at {}", backup::format_time(backup::now()));
    wait_for("\"k\" \"2\"", || setup.run(&get).1);
    eventually("a backup that is recent", || setup.run("list --max-age 100ms").0 == 0);
    drop(backup_process);
    let after_kill = backup::format_time(backup::now());
    setup.fails_with(&format!("get k --tolerance 0 --at {after_kill}"), "revision 2 or later");
    wait_for("the backup ends at", || setup.run("list --max-age 100ms").2);
}

#[test]
fn a_restore_is_compared_with_the_hashes_across_compactions() {
    let mut setup = Setup::new();
    let compact = |setup: &Setup, revision| {
        setup.call(async |client| client.compact(revision, true).await);
    };
    let compared = |setup: &Setup, at: i64| {
        let result = setup.succeeds(&format!("verify --restore --at {at} -w json"));
        let result: serde_json::Value = serde_json::from_str(&result).expect("JSON");
        let hashes = result["matched_hashes"].as_array().expect("hashes").iter();
        Vec::from_iter(hashes.map(|hash_json| {
            format!("{}/{}", hash_json["revision"], hash_json["compact_revision"])
        }))
        .join(" ")
    };
    for key in ["kept", "gone", "k", "k"] {
        setup.put(key, "old");
    }
    compact(&setup, 5);
    let backup_process = setup.follow("--hash-interval 0", "\"confirmed_by\": 1");
    setup.call(async |client| client.delete("gone").await);
    setup.record(7..=9);
    backup_process.stop();
    assert!(
        setup
            .succeeds("verify --restore")
            .contains("No hash was recorded for the revisions 6 to 9")
    );
    compact(&setup, 7);
    let backup_process = setup.follow("", "following");
    wait_for("9/7", || compared(&setup, 9));
    backup_process.stop();
    assert_eq!(
        [compared(&setup, 5), compared(&setup, 7), compared(&setup, 9)],
        ["5/5", "5/5 9/7", "9/7"]
    );
    setup.serve_bumped("", 109);
    setup.follow("", "\"confirmed_by\": 1").stop();
    assert_eq!(compared(&setup, 109), "109/109");
    setup.succeeds("verify");
    setup.fails_with("verify --at 5", "it needs --restore");
}

#[test]
fn hashes_need_the_key_and_a_backup_process_with_other_keys_does_not_take_over() {
    let setup = Setup::new();
    let [right, wrong] = ["right", "wrong"].map(|file| setup.make_key(file));
    let flags = format!("--recipient {right} --hash-interval 50ms");
    let backup_process = setup.follow(&flags, "stored a base");
    setup.follow(&format!("--recipient {wrong}"), "with other recipients");
    setup.follow("", "would write plain text");
    setup.record(2..=2);
    // The backup process records no hash at shutdown if the member is slow.
    let has_hash = "At revision 2, the data has the hash";
    wait_for(has_hash, || setup.run("verify --restore --identity right").1);
    backup_process.stop();
    let keyless = setup.succeeds("verify");
    assert!(keyless.contains("no restore is proved") && !keyless.contains("intact"), "{keyless}");
    assert!(!setup.succeeds("verify --identity right").contains("only the checksums"));
    setup.fails_with("verify --restore", "no private key was given");
    let compared = setup.succeeds("verify --restore --identity right");
    assert!(compared.contains(has_hash), "{compared}");
}

#[test]
fn a_backup_process_is_protected_before_its_first_flush() {
    let setup = Setup::new();
    let [right, wrong] = ["right", "wrong"].map(|file| setup.make_key(file));
    // The first backup process begins the timeline, and the second continues it.
    for expected_log in ["stored a base", "following the cluster"] {
        let backup_process =
            setup.follow(&format!("--recipient {right} --flush-interval 1h"), expected_log);
        setup.follow(&format!("--recipient {wrong}"), "with other recipients");
        backup_process.stop();
    }
}
