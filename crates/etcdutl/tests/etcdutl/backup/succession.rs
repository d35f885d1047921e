//! Which cluster a backup process follows once its own is gone.

use super::follow::{http_get, metrics_listener, replace_cluster};
use super::monitoring::findings;
use super::support::{Setup, wait_for};

const STOPPED: &str = "the backup has stopped";
const WAITS: &str = "a backup process waits, and does not record this cluster: attention";

impl Setup {
    /// Writes a value, and waits until the newest timeline has it. `flags` are those for reading.
    #[track_caller]
    pub(crate) fn assert_is_followed(&self, flags: &str, value: &str) {
        self.put("marker", value);
        wait_for(value, || self.run(&format!("get marker {flags}")).1);
    }

    fn timeline_count(&self) -> usize {
        self.succeeds("list -w json").lines().count()
    }

    fn compact(&self) {
        self.call(async |client| {
            let header = client.get("k").await?.header.unwrap_or_default();
            client.compact(header.revision, true).await
        });
    }

    /// Empties the cluster, and gives it more revisions and log entries than it had.
    fn overtake_with_other_keys(&mut self, keys: usize) {
        self.serve("emptied");
        for number in 0..8 {
            self.put(&format!("other-{}", number % keys), "");
            self.compact();
        }
    }

    /// Restores the store of `self` as the cluster of `other`.
    fn restore_into(&self, other: &mut Self, flags: &str) {
        self.succeeds(&format!("restore --data-dir {} {flags}", other.dir.join("copy").display()));
        other.serve("copy");
    }
}

#[test]
fn the_backup_goes_on_after_each_restore_and_latest_needs_no_timeline() {
    let mut setup = Setup::new();
    let _backup_process = setup.follow("", "stored a base");
    setup.record(2..=9);
    for (dir, point) in [("a", "--at 7 --bump-revision=0"), ("b", ""), ("c", "--timeline 1 --at 8")]
    {
        setup.succeeds(&format!("restore --data-dir {dir} {point}"));
        setup.serve(dir);
        setup.assert_is_followed("", &format!("after-{dir}"));
    }
    assert_eq!(setup.timeline_count(), 4);
}

#[test]
fn a_process_without_the_private_key_recognizes_a_restore_after_writes_and_a_compaction() {
    // The key that survives is in the base, or in a segment that is merged.
    for is_in_base in [true, false] {
        let mut setup = Setup::new();
        let flags = format!("--recipient {}", setup.make_key("key"));
        if is_in_base {
            setup.put("kept", "value");
            setup.put("k", "3");
        }
        let backup_process = setup.follow(&flags, "stored a base");
        if !is_in_base {
            setup.put("kept", "value");
            setup.record(3..=3);
        }
        setup.record(4..=5);
        backup_process.stop();
        setup.succeeds("prune --keep 7d --merge-after 0");
        setup.succeeds("restore --data-dir new --at 4 --identity key");
        setup.serve("new");
        setup.put("k", "later");
        setup.compact();
        let _backup_process = setup.follow(&flags, "stored a base");
        setup.assert_is_followed("--identity key", "after");
    }
}

#[test]
fn a_restore_from_an_old_store_is_recognized() {
    for fixture in ["etcdbak1", "etcdbak2"] {
        let mut setup = Setup::new();
        setup.copy_fixture(fixture);
        setup.succeeds("restore --data-dir new --at 5");
        setup.serve("new");
        let _backup_process = setup.follow("", "stored a base");
        setup.assert_is_followed("", "after");
    }
}

#[test]
fn an_emptied_cluster_or_a_stranger_with_the_same_first_writes_is_not_followed() {
    let mut setup = Setup::new();
    let backup_process = setup.follow(&setup.accept_flag(), "stored a base");
    setup.record(2..=4);
    setup.serve("emptied");
    setup.put("k", "2");
    wait_for(WAITS, || findings(&setup));
    backup_process.stop();

    // A process that starts waits as well.
    replace_cluster(&mut setup);
    (2..=5).for_each(|revision| setup.put("k", &revision.to_string()));
    let _backup_process = setup.follow("", STOPPED);
    wait_for(WAITS, || findings(&setup));
    assert_eq!(setup.succeeds("get"), "\"k\" \"4\"\n");

    setup.succeeds("restore --data-dir new");
    setup.serve("new");
    setup.assert_is_followed("", "after");
    assert_eq!(setup.timeline_count(), 2);
}

#[test]
fn an_emptied_cluster_that_has_overtaken_the_backup_is_no_gap() {
    // With one key, no record is left at a revision of the backup.
    for keys in [8, 1] {
        let mut setup = Setup::new();
        setup.back_up("", 2..=3);
        setup.overtake_with_other_keys(keys);
        let _backup_process = setup.follow("", STOPPED);
        setup.serve("data");
        setup.record(4..=4);
        assert_eq!(setup.timeline_count(), 1);
    }
}

#[test]
fn the_timeline_before_a_gap_stays_if_nothing_can_be_compared() {
    let mut setup = Setup::new();
    let flags = format!("--recipient {}", setup.make_key("key"));
    setup.back_up(&flags, 2..=3);
    setup.overtake_with_other_keys(1);
    setup.follow(&flags, "stored a base").stop();
    assert!(setup.succeeds("prune --keep 0s").contains("Timeline 1 stays"));
    setup.fails_with("restore --identity key", "pass --timeline 1");
}

#[test]
fn a_cluster_that_was_restored_from_another_backup_is_not_followed() {
    let mut setup = Setup::new();
    let stranger = Setup::new();
    for (cluster, value) in [(&setup, "ours"), (&stranger, "theirs")] {
        cluster.put("same", "value");
        cluster.put("different", value);
        cluster.back_up("", 4..=4);
    }
    stranger.restore_into(&mut setup, "");
    setup.follow("", "nothing shows that its data comes from this backup");
    assert_eq!(setup.timeline_count(), 1);
}

#[test]
fn a_rehearsal_is_not_followed_during_an_outage_of_the_cluster() {
    let mut setup = Setup::new();
    let mut rehearsal = Setup::new();
    setup.back_up("", 2..=3);
    setup.restore_into(&mut rehearsal, "");
    let flags =
        format!("--endpoints {},{} --command-timeout 1s", setup.endpoint, rehearsal.endpoint);
    let backup_process = setup.follow(&flags, "following the cluster");
    wait_for(WAITS, || findings(&rehearsal));
    setup.record(4..=4);
    setup.stop();
    backup_process.wait_for_log("it may be a rehearsal");
    setup.serve("data");
    setup.record(5..=5);
    assert_eq!(setup.timeline_count(), 1);
}

#[test]
fn a_process_at_a_rehearsal_does_not_take_over_when_the_owner_stops() {
    let setup = Setup::new();
    let mut rehearsal = Setup::new();
    let (listen, address) = metrics_listener(&setup);
    let owner = setup.follow("", "stored a base");
    setup.record(2..=3);
    setup.restore_into(&mut rehearsal, "");
    let _mistaken = setup.follow(&format!("--endpoints {} {listen}", rehearsal.endpoint), STOPPED);
    setup.record(4..=4);
    owner.stop();
    wait_for("it may be a rehearsal", || http_get(&address, "/health"));
    assert_eq!(setup.timeline_count(), 1);
}

#[test]
fn the_backup_returns_to_a_cluster_that_comes_back_in_place_of_its_restore() {
    let mut setup = Setup::new();
    let _backup_process = setup.follow("", "stored a base");
    setup.record(2..=3);
    setup.succeeds("restore --data-dir trial");
    for dir in ["trial", "data"] {
        setup.serve(dir);
        setup.assert_is_followed("", &format!("in-{dir}"));
    }
}

#[test]
fn the_timeline_before_a_restore_stays_until_it_is_dropped_and_its_verification_does_not_count() {
    let mut setup = Setup::new();
    let _backup_process = setup.follow("", "stored a base");
    setup.record(2..=4);
    setup.succeeds("verify");
    wait_for("and was verified", || findings(&setup));
    setup.succeeds("restore --data-dir new --at 3");
    setup.serve("new");
    setup.assert_is_followed("", "after");
    wait_for("s old, and has never been verified", || findings(&setup));
    setup.succeeds("verify");
    wait_for("and was verified", || findings(&setup));

    assert!(setup.succeeds("prune --keep 0s").contains("Timeline 1 stays"));
    setup.assert_restorable(4);
    setup.succeeds("prune --keep 0s --drop-timeline 1");
    assert_eq!(setup.timeline_count(), 1);
}
