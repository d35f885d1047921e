//! Clusters that lose their data, backup stores that lose objects while the backup process runs,
//! and operator errors.

use std::fs;
use std::time::Duration;

use backup::Retention;

use super::follow::{http_get, metrics_listener};
use super::support::{Setup, wait_for};

#[test]
fn the_timeline_before_another_history_stays_until_it_is_dropped() {
    for changes in [0, 3] {
        let mut setup = Setup::new();
        setup.back_up("", 2..=3);
        setup.serve("emptied");
        (0..changes).for_each(|_| setup.put("other", "history"));
        setup.follow(&setup.accept_flag(), "stored a base").stop();
        assert!(setup.succeeds("prune --keep 0s").contains("pass --drop-timeline 1"));
        // A compaction starts a third timeline. The second is pruned, along with the record of why
        // it was started.
        (0..3).for_each(|_| setup.put("other", "more"));
        setup.call(async |client| client.compact(changes + 4, true).await);
        setup.follow("", "stored a base").stop();
        assert!(setup.succeeds("prune --keep 0s").contains("Removed all of timeline 2"));
        assert!(setup.succeeds("prune --keep 0s").contains("Timeline 1 stays"));
        assert_eq!(setup.succeeds("get --timeline 1"), "\"k\" \"3\"\n");
        for line in ["restore", "restore --at now", "export new.db"] {
            setup.fails_with(line, "ends at revision 3");
            setup.fails_with(line, "pass --timeline 1");
        }
        setup.succeeds("restore --data-dir old --timeline 1");
        setup.succeeds("restore --data-dir new --timeline 3");
        setup.fails_with("prune --keep 0s --drop-timeline 3", "nothing was removed");
        let preview = setup.succeeds("prune --keep 0s --drop-timeline 1 --dry-run");
        assert!(preview.contains("Would remove all of timeline 1"), "{preview}");
        setup.succeeds("prune --keep 0s --drop-timeline 1");
        assert!(!setup.succeeds("list").contains("Timeline 1"));
    }
}

#[test]
fn data_that_contradicts_a_recorded_hash_is_restored_only_on_request() {
    let mut setup = Setup::new();
    let backup_process = setup.follow("--hash-interval 0", "stored a base");
    setup.put("k", "wrong");
    setup.put("last", "");
    setup.wait_stored(3);
    backup_process.stop();
    // The hash comes from a member that differs only in revision 2. The leases lengthen its Raft
    // log, so that it is not taken for a restored cluster.
    setup.serve("sound");
    for _ in 0..10 {
        setup.call(async |client| client.lease_grant(7777).await);
    }
    setup.put("k", "right");
    setup.put("last", "");
    let backup_process = setup.follow("", "following");
    wait_for("does not have the hash", || setup.run("verify --restore").2);
    backup_process.stop();
    for line in ["restore", "restore --at 2", "export new.db"] {
        setup.fails_with(line, "does not have the hash");
    }
    setup.succeeds("restore --data-dir before --at 1");
    let flags = setup.succeeds("restore --data-dir wrong --skip-hash-check");
    assert!(flags.ends_with(" --skip-hash-check\n"), "{flags}");
}

#[test]
fn a_running_backup_process_replaces_what_the_newest_point_has_lost() {
    let setup = Setup::new();
    let (listen, address) = metrics_listener(&setup);
    let flags = format!("--flush-interval 5ms --idle-interval 0 --work-dir work {listen}");
    let work = setup.dir.join("work");
    fs::create_dir(&work).expect("a folder");
    let backup_process = setup.follow(&flags, "stored a base");
    setup.record(2..=3);
    // Without its work directory, the backup process cannot take a base snapshot.
    fs::remove_dir(&work).expect("remove");
    fs::write(setup.object("segment", 2), "").expect("write");
    setup.fails_with("list --max-age 1d", "The newest point cannot be restored");
    wait_for("a new base is needed", || http_get(&address, "/health"));
    fs::create_dir(&work).expect("a folder");
    backup_process.wait_for_log("stored a base\t{\"revision\": 3");
    wait_for("HTTP/1.1 200", || http_get(&address, "/health"));
    setup.fails_with("verify", "needs none of these pieces");
    fs::remove_file(setup.object("part", 3)).expect("remove");
    backup_process.wait_for_log("the newest base is incomplete");
    wait_for("\"k\" \"3\"", || setup.run("get").1);
    setup.succeeds("prune --keep 0s");
    setup.succeeds("verify");
}

#[test]
fn a_starting_backup_process_replaces_a_corrupted_or_incomplete_base() {
    for is_removed in [false, true] {
        let setup = Setup::new();
        setup.record_two_bases().stop();
        let part = setup.object("part", 3);
        fs::write(&part, &fs::read(&part).expect("read")[..100]).expect("write");
        if is_removed {
            fs::remove_file(part).expect("remove");
        }
        setup.follow("", "stored a base\t{\"revision\": 5").stop();
        setup.fails_with("verify", "revision 5 of timeline 1, needs none");
    }
}

#[test]
fn other_keys_are_named_and_fail_the_verification() {
    let setup = Setup::new();
    let [old, new] = ["old", "new"].map(|file| setup.make_key(file));
    setup.back_up(&format!("--recipient {old}"), 2..=2);
    setup.fails_with("verify --identity new", "fits the newest base");
    let log = setup.follow(&format!("--recipient {new}"), "stored a base").log();
    let first = log.lines().next().expect("a line");
    assert!(first.contains("/store\"") && first.contains(&new[..16]), "{log}");
    assert!(
        log.lines().any(|log_line| log_line.contains(&old[..16]) && log_line.contains(&new[..16])),
        "{log}"
    );
    setup.succeeds("verify --identity new");
    setup.fails_with("history --identity new", "pass --from");
}

#[test]
fn misplaced_stores_and_unix_times_get_advice() {
    let mut setup = Setup::new();
    setup.env_vars.push(("AWS_ENDPOINT_URL", format!("http://{}", setup.endpoint)));
    setup.follow("", "may be a bucket or a directory");
    setup.env_vars.pop();
    setup.follow("", "stored a base");
    setup.fails_with(&format!("get --at {}", backup::now() / 1_000_000_000), "write @");
    for (store, reason) in [
        ("~/backups", "expanded the ~"),
        ("store/a/b", "inside the store"),
        ("data", "data directory of a member"),
        ("data/member/backups", "data directory of a member"),
    ] {
        setup.store = store;
        setup.follow("", reason);
    }
    setup.store = "data";
    setup.fails_with("list", "/data\". Check the name");
}

#[test]
fn a_backup_process_that_takes_over_does_not_prune_at_once() {
    let setup = Setup::new();
    let first = setup.record_two_bases();
    let second = setup.follow("--keep 0s --merge-after 0s", "the retention differs");
    drop(first);
    second.wait_for_log("removes nothing for an hour");
    // The first prune would begin together with the first merge.
    second.wait_for_log("merged segments");
    setup.assert_restorable(2);
}

#[test]
fn the_timeline_before_a_restore_that_raises_the_revision_stays() {
    // The smallest amount puts the restore right behind the end of the backup.
    for bump in [3, 1_000_000_000] {
        let mut setup = Setup::new();
        setup.back_up("", 2..=5);
        setup.serve_bumped("--at 3", 3 + bump);
        setup.follow("", "stored a base").stop();
        assert!(setup.succeeds("prune --keep 0s").contains("pass --drop-timeline 1"));
        assert_eq!(setup.succeeds("get --timeline 1"), "\"k\" \"5\"\n");
    }
}

#[test]
fn a_compaction_of_only_stored_revisions_is_no_gap() {
    for compacted in [2, 3, 4] {
        let setup = Setup::new();
        setup.back_up("", 2..=3);
        (4..=5).for_each(|revision| setup.put("k", &revision.to_string()));
        setup.call(async |client| client.compact(compacted, true).await);
        let _backup_process = setup.follow("", "following");
        setup.record(6..=6);
        assert_eq!(setup.succeeds("history --timeline 1").lines().count(), 5);
        setup.assert_restorable(4);
    }
}

#[test]
fn a_base_that_is_overdue_follows_the_first_change() {
    let mut setup = Setup::new();
    setup.copy_fixture("etcdbak1");
    setup.succeeds("restore --data-dir new --bump-revision=0");
    setup.serve_with_former_id("new");
    let backup_process = setup.follow("--keep 0s", "Retention removes nothing for an hour");
    setup.record(8..=9);
    backup_process.wait_for_log("the base interval has passed");
    setup.assert_restorable(2);
}

#[test]
fn a_wrong_clock_or_unit_removes_no_history() {
    let setup = Setup::new();
    setup.record_two_bases().stop();
    for flags in ["--keep 7d --keep-daily 6m", "--keep 1m --keep-daily 6m"] {
        setup.fails_with(&format!("prune {flags}"), "m means minutes");
        setup.follow(flags, "Error: invalid --keep-daily");
    }
    setup.fails_with("prune --keep 6m", "minutes or months");
    let backup_process = setup.follow("--keep 6m", "following");
    backup_process.wait_for_log("nothing is pruned");
    backup_process.stop();
    setup.succeeds("prune --keep 6min");
    setup.fails_with("prune --keep 7d --keep-daily 6d", "shorter than --keep");
    let pruned = setup.with_store(async |store| {
        let retention = Retention { window: Duration::from_secs(3600), daily: Duration::ZERO };
        backup::prune(store, &[], retention, i64::MAX, false).await
    });
    assert_eq!(pruned.objects, 0);
    setup.assert_restorable(2);
    setup.follow("--keep 0", "--keep 0 keeps only the newest base");
}
