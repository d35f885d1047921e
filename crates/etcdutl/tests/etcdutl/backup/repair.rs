//! Tests of `backup repair`. The backup lags, and the repaired member must have all writes.

use std::fs;
use std::path::PathBuf;

use super::support::Setup;

const REPAIR: &str = "repair --data-dir data";
const PAGE_BYTES: usize = 4096;

fn value(origin: &str, number: usize) -> String {
    format!("{origin} {number:02}, ").repeat(60)
}

fn write(setup: &Setup, origin: &str, numbers: std::ops::Range<usize>) {
    numbers.for_each(|number| setup.put(&format!("k{}", number % 25), &value(origin, number)));
}

/// The hash of all revisions, and the roles.
fn state(setup: &Setup) -> (u32, Vec<String>) {
    setup.call(async |client| {
        client.get("k0").await?;
        Ok((client.hash_kv(&setup.endpoint, 0).await?.hash, client.role_list().await?.roles))
    })
}

/// A stopped member with 60 writes, of which the base has 20 and the backup 40, and its state. Its
/// WAL has later snapshots.
fn stopped_member(compact_revision: Option<i64>) -> (Setup, (u32, Vec<String>)) {
    let mut setup = Setup::new();
    setup.serve_with("data", |config| server::Config { snapshot_count: 5, ..config });
    write(&setup, "own", 0..20);
    let backup_process = setup.follow("", "stored a base");
    write(&setup, "own", 20..40);
    setup.wait_stored(41);
    backup_process.stop();
    write(&setup, "own", 40..60);
    setup.call(async |client| client.role_add("late").await);
    if let Some(revision) = compact_revision {
        setup.call(async |client| client.compact(revision, true).await);
    }
    let state = state(&setup);
    setup.stop();
    (setup, state)
}

fn database(setup: &Setup) -> PathBuf {
    setup.dir.join("data/member/snap/db")
}

/// Changes each page of the database.
fn change_pages(setup: &Setup, change: impl Fn(&mut [u8])) {
    let mut bytes = fs::read(database(setup)).expect("read");
    bytes.chunks_mut(PAGE_BYTES).take(300).for_each(change);
    fs::write(database(setup), bytes).expect("written");
}

fn flip_value(setup: &Setup, number: usize) {
    let value = value("own", number);
    change_pages(setup, |page| {
        if let Some(at) = page.windows(value.len()).position(|window| window == value.as_bytes()) {
            page[at] ^= 1;
        }
    });
}

fn zero_branches(setup: &Setup) {
    change_pages(setup, |page| {
        if page[8..10] == [1, 0] {
            page.fill(0);
        }
    });
}

#[test]
fn pages_are_repaired_also_after_a_compaction() {
    for compact_revision in [None, Some(36)] {
        let (mut setup, before) = stopped_member(compact_revision);
        assert!(setup.succeeds(REPAIR).starts_with("Found no damage"));
        let intact = fs::read(database(&setup)).expect("read");
        [10, 30].into_iter().for_each(|number| flip_value(&setup, number));
        assert_eq!(setup.succeeds(REPAIR), "Mended pages: 2. Start the member.\n");
        assert_eq!(fs::read(database(&setup)).expect("read").len(), intact.len());
        setup.serve("data");
        assert_eq!(state(&setup), before);
    }
}

#[test]
fn what_the_backup_lacks_comes_from_the_wal() {
    let corruptions: [fn(&Setup); 4] = [
        |setup| flip_value(setup, 50),
        zero_branches,
        |setup| change_pages(setup, |page| page.fill(0xa5)),
        |setup| fs::remove_file(database(setup)).expect("removed"),
    ];
    for corrupt in corruptions {
        let (mut setup, before) = stopped_member(Some(30));
        corrupt(&setup);
        let corrupted = fs::read(database(&setup)).ok();
        assert!(setup.succeeds(REPAIR).starts_with("Rebuilt the database"));
        assert!(fs::read(setup.dir.join("data/member/damaged/snap/db")).ok() == corrupted);
        setup.serve("data");
        assert_eq!(state(&setup), before);
    }
}

#[test]
fn the_wal_continues_a_base_that_was_emptied_and_compacted() {
    let mut setup = Setup::new();
    setup.serve_with("data", |config| server::Config { snapshot_count: 5, ..config });
    setup.call(async |client| {
        let lease = client.lease_grant(3600).await?.id;
        client.put("leased", "value").lease(lease).await?;
        client.lease_revoke(lease).await?;
        client.compact(3, true).await
    });
    setup.follow("", "stored a base").stop();
    write(&setup, "own", 0..20);
    let before = state(&setup);
    setup.stop();
    fs::remove_file(database(&setup)).expect("removed");
    assert!(setup.succeeds(REPAIR).starts_with("Rebuilt the database"));
    setup.serve("data");
    assert_eq!(state(&setup), before);
}

#[test]
fn a_backup_of_another_history_changes_nothing() {
    let (mut setup, _) = stopped_member(None);
    fs::rename(setup.dir.join("data"), setup.dir.join("old")).expect("moved");
    // The new cluster has the same ID, terms and indexes.
    setup.serve("data");
    setup.serve("data");
    write(&setup, "other", 0..25);
    write(&setup, "own", 25..60);
    setup.fails_with(&format!("{REPAIR} --timeout 10ms"), "Stop the member first");
    setup.stop();
    flip_value(&setup, 50);
    for reason in ["different histories", "nothing shows"] {
        let corrupted = fs::read(database(&setup)).expect("read");
        setup.fails_with(REPAIR, reason);
        assert!(fs::read(database(&setup)).expect("read") == corrupted);
        assert!(!database(&setup).with_extension("tmp.repair").exists());
        zero_branches(&setup);
    }
    setup.fails_with("repair --data-dir elsewhere", "there is no log");
}
