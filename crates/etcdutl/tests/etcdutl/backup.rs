//! Tests of `etcdutl backup` with a running member. `cargo xtask conformance backup` adds times,
//! restarts and upstream etcd.

mod age;
mod data_loss;
mod export;
mod faults;
mod follow;
mod formats;
mod listings;
mod maintenance;
mod members;
mod mock_s3;
mod monitoring;
mod points;
mod prefix;
mod repair;
mod spares;
mod store_support;
mod succession;
mod support;
mod volumes;

use std::os::unix::fs::PermissionsExt;

use client::{Delete, Put};
use support::Setup;

#[test]
fn a_restore_has_the_hash_and_the_leases_of_the_cluster() {
    let mut setup = Setup::new();
    setup.back_up("", 2..=2);
    let lease = setup.call(async |client| {
        let lease = client.lease_grant(7777).await?.id;
        client
            .txn()
            .then(Put::new("z", ""))
            .then(Delete::new("k"))
            .then(Put::new("a", "1").lease(lease))
            .await?;
        // The backup process receives these in fragments.
        for number in 0..3 {
            let put = |half| Put::new(format!("big/{number}/{half}"), vec![number; 450_000]);
            client.txn().then(put(1)).then(put(0)).await?;
        }
        client.delete("big/").prefix().await?;
        client.put("too", "late").await.map(|_| lease)
    });
    let backup_process = setup.follow("", "following");
    setup.wait_stored(8);
    backup_process.stop();

    let expected = setup.hash(7);
    setup.succeeds("restore --at 7 --data-dir new --bump-revision=0");
    setup.serve("new");
    assert_eq!(setup.hash(0), expected);
    let lease = setup.call(async |client| client.lease_time_to_live(lease, true).await);
    assert_eq!((lease.granted_ttl, lease.keys), (7777, vec!["a".into()]));
    for path in
        [setup.dir.join("store"), setup.object("part", 1), setup.dir.join("new/member/snap/db")]
    {
        assert_eq!(path.metadata().expect("a file").permissions().mode() & 0o077, 0, "{path:?}");
    }
}

#[test]
fn history_is_searched_and_compared_without_raw_bytes_in_the_output() {
    let setup = Setup::new();
    setup.put("a/old", "base");
    let _backup_process = setup.follow("", "stored a base");
    setup.call(async |client| {
        client.put(*b"a/\xff", "\x1b[2J\n").await?;
        client.put("b", "1").await?;
        client.delete("a/old").await?;
        client.put("b", "1").await
    });
    setup.wait_stored(6);
    let history = |line: &str| {
        let text = setup.succeeds(line);
        Vec::from_iter(text.split_whitespace().filter(|word| !word.ends_with('Z'))).join(" ")
    };
    assert_eq!(history("history a/ --prefix"), r#"3 PUT "a/\xff" "\x1b[2J\n" 5 DELETE "a/old""#);
    assert_eq!(history("history b --from @1 --to 5 --keys-only"), r#"4 PUT "b""#);
    assert_eq!(history("history a/") + &history("history --to @1"), "");
    assert_eq!(setup.succeeds("diff --from 3"), "- \"a/old\" \"base\"\n+ \"b\" \"1\"\n");
    assert_eq!(setup.succeeds("diff b --from 4"), "");
    assert!(setup.succeeds("get a/old --at 4 -w json").contains(r#""value":"YmFzZQ==""#));
    setup.fails_with("restore --at 7", "not in the backup");
    setup.fails_with("restore --at @1", "no base from before");
    setup.fails_with("restore --at @9000000000", "revision 6 or later");
    setup.fails_with("restore --at soon", "is not a point");
    setup.fails_with("list --max-age 0", "the backup ends at");
    setup.succeeds("list --max-age 1d");
}

#[test]
fn a_change_of_users_leads_to_a_base() {
    let mut setup = Setup::new();
    setup.call(async |client| {
        client.user_add("root", "secret").await?;
        client.user_grant_role("root", "root").await?;
        client.auth_enable().await
    });
    setup.follow("", "Error: etcdserver: user name is empty");
    setup.follow("--user root:wrong", "Error: etcdserver: authentication failed");
    setup.env_vars.push(("ETCDCTL_USER", "root:secret".to_owned()));
    setup.record_two_bases().stop();
    setup.serve_bumped("", 105);
    setup.call(async |client| client.role_get("new").await);
    let _backup_process = setup.follow("", "compacted to revision 105");
    setup.wait_stored(105);
    setup.record(106..=106);
    setup.assert_restorable(106);
}

#[test]
fn the_printed_flags_give_other_members_the_same_base() {
    let setup = Setup::new();
    let backup_process = setup.follow("", "stored a base");
    setup.record(2..=2);
    let first = setup.succeeds("restore --data-dir first");
    setup.call(async |client| client.role_add("later").await);
    backup_process.wait_for_log("stored a base\t{\"revision\": 2");
    let flags = first.lines().last().expect("flags");
    assert_eq!(setup.succeeds(&format!("restore --data-dir second {flags}")), first);
    assert_ne!(setup.succeeds("restore --data-dir third --at 2"), first);
    setup.fails_with("restore --base @1", "no base of");
}

#[test]
fn a_compaction_that_overtakes_the_backup_process_starts_a_timeline() {
    let setup = Setup::new();
    setup.back_up("", 2..=2);
    setup.put("k", "3");
    setup.put("k", "4");
    setup.call(async |client| client.compact(4, true).await);
    let _backup_process = setup.follow("", "the backup has a gap");
    setup.wait_stored(4);
    assert!(setup.succeeds("list").contains("compacted to revision 4"));
    setup.fails_with("restore --at 3", "not in the backup");
    assert_eq!(setup.succeeds("diff --from 2"), "- \"k\" \"2\"\n+ \"k\" \"4\"\n");

    setup.succeeds("prune --keep 0s --keep-daily 30d");
    setup.succeeds("verify");
    setup.succeeds("get --at 1");
    setup.fails_with("get --at 2", "not in the backup");
    setup.succeeds("prune --keep 0s");
    assert!(!setup.succeeds("list").contains("Timeline 1"));
    setup.assert_restorable(4);
}

#[test]
fn a_restored_cluster_starts_a_timeline_even_with_the_same_id() {
    let mut setup = Setup::new();
    setup.back_up("", 2..=3);
    setup.succeeds("restore --at 2 --data-dir diverged --bump-revision=0");
    setup.serve_with_former_id("diverged");
    setup.put("k", "other");
    let backup_process = setup.follow("", "revision 3 differs");
    backup_process.wait_for_log("stored a base");
    setup.fails_with("restore --at 3", "in the timelines [1, 2]");
    assert_eq!(setup.succeeds("get --at 3 --timeline 1"), "\"k\" \"3\"\n");
    assert_eq!(setup.succeeds("get"), "\"k\" \"other\"\n");
    setup.serve("empty");
    backup_process.wait_for_log("went back from revision 3 to 1");
    assert_eq!(setup.succeeds("get"), "\"k\" \"other\"\n");
}

#[test]
fn a_second_backup_process_takes_over_and_takes_periodic_bases() {
    let setup = Setup::new();
    let first = setup.follow("", "stored a base");
    setup.record(2..=2);
    let second = setup.follow("--base-interval 200ms", "waiting as a spare");
    first.stop();
    second.wait_for_log("the base interval has passed");
    setup.record(3..=3);
    second.wait_for_log("stored a base\t{\"revision\": 3");
    second.stop();
    setup.succeeds("verify");
    assert_eq!(setup.succeeds("history --timeline 1").lines().count(), 2);
}
