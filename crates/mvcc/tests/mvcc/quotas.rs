//! Prefix quotas, and the prefix scan.

mod admission;
mod tenants;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use api::range::{prefix_end, show_prefix};
use mvcc::PrefixScan;
use mvcc::quota::{CHILDREN_MAX, PERIOD_STEPS, Rules, RulesError};
use platform::{Disk as _, File as _, MemDisk, Open};
use proptest::collection::{btree_set, vec};
use proptest::prelude::{prop_assert_eq, proptest};

use crate::harness::Member;

const START: Duration = Duration::ZERO;

fn rules(text: &str) -> Rules {
    Rules::parse(&[text]).expect("valid rules")
}

fn with_rules(text: &str) -> Member {
    let mut member = Member::open(MemDisk::new());
    member.store.count_writes(true);
    set_rules(&mut member, text);
    member
}

fn set_rules(member: &mut Member, text: &str) {
    start(member, &rules(text), START);
}

/// Sets the rules, and lets the member count its keys.
fn start(member: &mut Member, rules: &Rules, now: Duration) {
    member.store.set_quotas(rules, now);
    let mut steps = 0..1_000_000;
    while member.store.quotas_due_at() == Some(now) {
        steps.next().expect("the end of the count");
        member.store.tick_quotas(now);
    }
}

/// Puts a key that has `size` bytes with its value.
fn put(member: &mut Member, key: &str, size: usize) {
    let mut txn = member.store.begin(&mut member.backend, false);
    txn.put(key.as_bytes(), &vec![0; size - key.len()], 0, false).expect("a put");
    drop(txn.finish());
}

fn delete(member: &mut Member, prefix: &str) {
    let mut txn = member.store.begin(&mut member.backend, false);
    txn.delete_range(prefix.as_bytes(), &prefix_end(prefix.as_bytes()), false).expect("a deletion");
    drop(txn.finish());
}

fn admits<const N: usize>(member: &Member, keys: [&str; N]) -> [bool; N] {
    let reader = member.store.reader();
    keys.map(|key| !reader.has_full_prefix() || reader.admits(key.as_bytes(), &[0; 2000]))
}

/// The keys and bytes of each account.
fn used(member: &Member) -> BTreeMap<String, (u64, u64)> {
    let usages = member.store.reader().quotas().expect("quotas").usages;
    usages.iter().map(|usage| (usage.name(), (usage.keys, usage.bytes))).collect()
}

#[test]
fn a_full_child_gets_no_new_keys_and_then_no_growth_until_it_deletes() {
    let mut member = with_rules("t/* bytes=1000\nt/big/ bytes=1MB");
    let keys = ["t/a/1", "t/a/new", "t/b/new", "t/big/new", "other"];
    put(&mut member, "t/big/1", 5000);
    for (size, updates, creates) in
        [(999, true, true), (1000, true, false), (1100, true, false), (1101, false, false)]
    {
        put(&mut member, "t/a/1", size);
        assert_eq!(admits(&member, keys), [updates, creates, true, true, true], "{size}");
    }
    assert!(member.store.reader().admits(b"t/a/1", &[0; 1101 - 5]), "it keeps its size");
    let mut reached = Vec::new();
    member.store.take_reached_quotas(&mut reached);
    assert_eq!(reached.iter().map(|usage| usage.name()).collect::<Vec<_>>(), ["t/a/"]);
    delete(&mut member, "t/a/");
    assert!(!member.store.reader().has_full_prefix());
    assert!(!used(&member).contains_key("t/a/"));
}

#[test]
fn a_quota_below_what_is_stored_leaves_the_margin_and_can_be_lifted() {
    let mut member = with_rules("");
    (0..600).for_each(|number| put(&mut member, &format!("a/{number}"), 100));
    for (text, creates) in [
        ("a/ bytes=100", false),
        ("a/ bytes=100 report-only", true),
        ("a/ keys=600", false),
        ("a/ keys=601", true),
        ("* keys=1", false),
        ("", true),
    ] {
        set_rules(&mut member, text);
        assert_eq!(admits(&member, ["a/1", "a/new"]), [true, creates], "{text}");
        assert_eq!(member.store.reader().has_full_prefix(), !creates, "{text}");
    }
}

#[test]
fn a_read_error_in_the_first_count_gives_a_full_prefix_no_new_space() {
    let mut member = with_rules("");
    (0..20).for_each(|number| put(&mut member, &format!("a/{number}"), 1000));
    member.commit();
    let mut member = member.restart();
    let file = member.disk.open(Path::new("db"), Open::ReadWrite).expect("the file");
    let mut intact = vec![0; usize::try_from(member.backend.size()).expect("a small file")];
    file.read_exact_at(&mut intact, 0).expect("a read");
    file.write_all_at(&vec![0; intact.len()], 0).expect("a write");
    member.store.set_quotas(&rules("a/ bytes=1000"), START);
    assert!(member.store.reader().quotas().expect("quotas").is_counting);
    file.write_all_at(&intact, 0).expect("a write");
    set_rules(&mut member, "a/ bytes=1000");
    assert_eq!(admits(&member, ["a/1", "a/new"]), [false, false]);
    // A rule that is added later gets its margin.
    put(&mut member, "b/1", 1500);
    set_rules(&mut member, "a/ bytes=1000\nb/ bytes=1000");
    assert_eq!(admits(&member, ["a/1", "b/1"]), [false, true]);
}

#[test]
fn a_restored_store_gives_a_full_prefix_no_new_space_even_before_its_first_tick() {
    for text in ["a/ bytes=1000", "* bytes=1000", "a/* bytes=1000"] {
        let mut member = with_rules(text);
        put(&mut member, "a/deleted", 500);
        delete(&mut member, "a/deleted");
        for (size, grows) in [(1000, true), (1100, true), (1101, false), (1900, false)] {
            put(&mut member, "a/1", size);
            member.commit();
            let before = used(&member);
            member = member.restart();
            // A change of any other setting sets the same rules again.
            for _ in 0..2 {
                member.store.set_quotas(&rules(text), START);
                assert_eq!(used(&member), before);
                assert_eq!(admits(&member, ["a/1", "a/new"]), [grows, false], "{text} {size}");
                assert!(member.store.reader().admits(b"a/1", &vec![0; size - 3]));
            }
        }
    }
}

#[test]
fn written_bytes_count_for_a_period_even_if_they_are_deleted() {
    let mut member = with_rules("t/* written=1000/1m\nu/ written=1000/1h");
    put(&mut member, "t/a/1", 1000);
    put(&mut member, "u/1", 1000);
    delete(&mut member, "t/");
    assert_eq!(member.store.quotas_due_at(), Some(Duration::from_secs(60) / PERIOD_STEPS));
    for (seconds, expected) in [(59, [false, false]), (60, [true, false]), (3600, [true, true])] {
        member.store.tick_quotas(Duration::from_secs(seconds));
        assert_eq!(admits(&member, ["t/a/2", "u/2"]), expected, "{seconds}");
    }
}

#[test]
fn a_changed_rule_gives_a_full_tenant_no_new_space() {
    for (text, seconds) in [
        ("a/ written=1000/16s", 16),
        ("a/ written=1000/32s", 32),
        ("a/ written=900/16s keys=9", 16),
        ("a/ written=1000/8s", 8),
    ] {
        let mut member = with_rules("a/ written=1000/16s");
        put(&mut member, "a/1", 1000);
        member.store.tick_quotas(Duration::from_secs(1));
        start(&mut member, &rules(text), Duration::from_secs(1));
        for now in 1..=seconds {
            member.store.tick_quotas(Duration::from_secs(now));
            assert_eq!(admits(&member, ["a/2"]), [now == seconds], "{text} {now}");
        }
    }
    for (text, grows) in [
        ("a/ bytes=999", false),
        ("a/ bytes=1000 keys=9", false),
        ("a/ bytes=1001", true),
        ("a/ keys=1", true),
    ] {
        let mut member = with_rules("a/ bytes=1000");
        put(&mut member, "a/1", 1000);
        put(&mut member, "a/1", 1101);
        set_rules(&mut member, text);
        assert_eq!(admits(&member, ["a/1"]), [grows], "{text}");
    }
}

#[test]
fn written_bytes_count_equally_long_whenever_a_member_has_started() {
    for started in 0..16 {
        let mut member = with_rules("a/ written=1000/16s");
        member.store.tick_quotas(Duration::from_secs(started));
        put(&mut member, "a/1", 1000);
        for age in 1..=16 {
            member.store.tick_quotas(Duration::from_secs(started + age));
            assert_eq!(admits(&member, ["a/2"]), [age == 16], "{started} {age}");
        }
    }
}

#[test]
fn written_bytes_count_once_after_a_restart_whatever_the_file_has() {
    const MINUTE: Duration = Duration::from_secs(60);
    let text = "t/* written=1MB/16m";
    let written = |member: &Member| -> u64 {
        member.store.reader().quotas().expect("quotas").usages.iter().map(|item| item.written).sum()
    };
    // Of three puts, the file has the first `committed`, and the checkpoint the first `saved`. The
    // WAL has all.
    for (committed, saved) in [(3, 3), (3, 1), (1, 3), (1, 2), (2, 1)] {
        let mut before = with_rules(text);
        let mut checkpoint = Vec::new();
        for number in 1..=3 {
            put(&mut before, "t/a/1", 100);
            if number == committed {
                before.commit();
            }
            if number == saved {
                checkpoint = before.store.save_written(START, 100 * MINUTE).expect("a record");
            }
        }
        for (downtime, is_corrupted, expected) in [(10, false, 300), (16, false, 0), (10, true, 0)]
        {
            let mut member = before.restart();
            set_rules(&mut member, text);
            let checkpoint = &checkpoint[usize::from(is_corrupted)..];
            let is_intact =
                member.store.resume_written(checkpoint, START, (100 + downtime) * MINUTE);
            assert_eq!(is_intact, !is_corrupted);
            (committed..3).for_each(|_| put(&mut member, "t/a/1", 100));
            member.store.count_writes(true);
            for (minutes, expected) in [(5, expected), (6, 0)] {
                member.store.tick_quotas(minutes * MINUTE);
                assert_eq!(written(&member), expected, "{committed} {saved} {downtime} {minutes}");
            }
        }
    }
}

#[test]
fn a_store_from_a_snapshot_inherits_the_written_bytes() {
    let mut old = with_rules("t/* written=1000/1h");
    put(&mut old, "t/a/1", 1000);
    let checkpoint = old.store.save_written(START, START).expect("a record");
    let mut member = with_rules("t/* written=1000/1h");
    member.store.inherit_written(&checkpoint, START);
    assert_eq!(admits(&member, ["t/a/2", "t/b/2"]), [false, true]);
}

#[test]
fn the_children_of_one_rule_take_no_accounts_from_another() {
    let text = "j/* keys=1 report-only\nt/* keys=2";
    let mut member = with_rules(text);
    (0..=CHILDREN_MAX).for_each(|number| put(&mut member, &format!("j/{number}/k"), 10));
    for key in ["t/a/1", "t/b/1"] {
        put(&mut member, key, 10);
    }
    member.commit();
    let mut restarted = member.restart();
    set_rules(&mut restarted, text);
    for member in [member, restarted] {
        assert_eq!(used(&member)["j/*"], (1, 10));
        assert_eq!(admits(&member, ["t/a/2", "t/b/2", "t/new/1"]), [true; 3]);
    }
}

#[test]
fn writes_on_both_sides_of_a_usage_scan_are_counted_once() {
    let mut member = with_rules("");
    // A step ends at its limit of keys, or at that of bytes.
    for size in [10, 20_000] {
        set_rules(&mut member, "");
        (100..700).for_each(|number| put(&mut member, &format!("a/{number}"), size));
        member.store.set_quotas(&rules("a/ keys=9999"), START);
        member.store.tick_quotas(START);
        assert!(member.store.reader().quotas().expect("quotas").is_counting);
        for (changed, deleted) in [("a/100", "a/101"), ("a/698", "a/699")] {
            put(&mut member, changed, size + 1);
            delete(&mut member, deleted);
        }
        set_rules(&mut member, "a/ keys=8888");
        assert_eq!(used(&member)["a/"], (598, 598 * size as u64 + 2));
    }
}

#[test]
fn children_beyond_the_limit_share_one_quota() {
    let mut member = with_rules("t/* keys=3");
    (0..CHILDREN_MAX + 2).for_each(|number| put(&mut member, &format!("t/{number}/k"), 10));
    put(&mut member, "t/in-no-folder", 20);
    assert_eq!(used(&member)["t/*"], (3, 40));
    assert_eq!(admits(&member, ["t/0/new", "t/new/k"]), [true, false]);
    delete(&mut member, "t/0/");
    put(&mut member, &format!("t/{CHILDREN_MAX}/k"), 10);
    assert_eq!(used(&member)["t/*"], (2, 30));
    delete(&mut member, "t/");
    assert_eq!(used(&member), [("t/*".to_owned(), (0, 0))].into());
}

proptest! {
    #[test]
    fn each_key_counts_for_the_prefix_that_it_has(
        prefixes in btree_set("[ab]?(aaaaaaaaa)?[ab\0]{1,3}", 1..12),
        keys in vec("[ab]?(aaaaaaaaa)?[ab\0]{1,4}", 30),
    ) {
        let is_inner = |candidate: &String| prefixes.iter().any(|outer| candidate != outer && candidate.starts_with(outer));
        let outer: Vec<_> = prefixes.iter().filter(|candidate| !is_inner(candidate)).collect();
        let rule = |prefix: &&String| format!("{} keys=99\n", show_prefix(prefix.as_bytes()));
        let mut member = with_rules(&outer.iter().map(rule).collect::<String>());
        keys.iter().for_each(|key| put(&mut member, key, 20));
        for prefix in outer {
            let matching_keys: BTreeSet<_> = keys.iter().filter(|key| key.starts_with(prefix)).collect();
            prop_assert_eq!(used(&member)[&show_prefix(prefix.as_bytes())].0, matching_keys.len() as u64);
        }
    }
}

#[test]
fn errors_in_rules_are_reported() {
    for (one, other) in [
        ("/a", "/a"),
        ("/t1", "/t10"),
        ("/t/", "/t/*"),
        ("/t/*", "/t/a"),
        ("/t/*", "/t/a/b/"),
        ("/*", "/t/*"),
    ] {
        let parsed = Rules::parse(&[format!("{other} keys=1"), format!("{one} keys=2")]);
        assert_eq!(parsed, Err(RulesError::Overlap(one.into(), other.into())));
    }
    for (text, expected) in [
        ("/a", "has no limit"),
        ("keys=1 bytes=2", "where the prefix should"),
        ("/a size=1", "is none of"),
        ("/a bytes=0", "a size above 0"),
        ("/a keys=-1", "a whole number"),
        ("/a written=1MB", "needs a period"),
        ("/a keys=1 keys=2", "twice"),
        ("/*/a keys=1", "only at its end"),
        ("\"/a\" keys=1", "quotation mark"),
        (r"/a\xé keys=1", "backslash"),
    ] {
        let error = Rules::parse(&[text]).expect_err(text).to_string();
        assert!(error.contains(expected), "{error}");
    }
    let checksum = rules("/a bytes=1024 keys=1\n/b written=1/60s").checksum();
    assert_eq!(
        rules("/b\twritten=1B/1m\r\n\r\n#/c keys=1\n /\\x61 keys=1 bytes=1KiB").checksum(),
        checksum
    );
    assert_ne!(rules("/a bytes=1024 keys=1\n/b written=1/61s").checksum(), checksum);
}

#[test]
fn a_prefix_scan_ranks_the_growing_prefix_before_the_largest() {
    let mut member = with_rules("");
    (0..300).for_each(|number| put(&mut member, &format!("/r/old/{number}"), 1000));
    let mut scan = PrefixScan::new(member.store.revision(), 50_000);
    (0..100).for_each(|number| put(&mut member, &format!("/r/events/{number}/e"), 1000));
    put(&mut member, "/r/old/1", 1000);
    put(&mut member, "small", 10);
    let prefix_sizes =
        (0..100).find_map(|_| scan.step(&member.store).expect("a step")).expect("an end");
    let prefix_sizes: Vec<_> =
        prefix_sizes.iter().map(|item| (&item.prefix[..], item.keys, item.new_bytes > 0)).collect();
    assert_eq!(
        prefix_sizes,
        [(&b"/r/events/"[..], 100, true), (b"", 1, true), (b"/r/old/", 300, false)]
    );
}
