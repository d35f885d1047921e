//! Compression, encryption, and the stored fixtures of each format.

use std::fmt::Write;
use std::fs;

use super::support::Setup;

const SECRET: &str = "a-value-that-only-the-key-reveals";

#[test]
fn only_restoring_needs_the_key_and_errors_name_it() {
    let setup = Setup::new();
    let [first, second, wrong] = ["first", "second", "wrong"].map(|file| setup.make_key(file));
    fs::write(setup.dir.join("recipients"), format!("\u{feff}# on call\r\n{second} \r\n"))
        .expect("write");
    let flags = format!("--recipient {first} --recipients-file recipients");
    setup.put(SECRET, SECRET);
    let backup_process = setup.follow(&flags, "stored a base");
    setup.put(SECRET, SECRET);
    setup.wait_stored(3);
    backup_process.stop();
    let backup_process = setup.follow(&flags, "following");
    setup.record(4..=6);
    backup_process.stop();
    assert!(setup.succeeds("prune --keep 0s --merge-after 0").contains("Merged 3 segments into 1"));
    setup.succeeds("verify");
    assert!(setup.succeeds("list").contains(&first[..16]));
    for file in setup.files("") {
        let text = String::from_utf8_lossy(&fs::read(&file).expect("read")).into_owned();
        assert!(!text.contains(&SECRET[..12]) && !text.contains(&first), "{file:?}");
    }
    for key in ["first", "second"] {
        assert_eq!(
            setup.succeeds(&format!("get k --at 4 --timeline 1 --identity {key}")),
            "\"k\" \"4\"\n"
        );
    }
    setup.fails_with("restore", &first[..16]);
    setup.fails_with("history", "no private key was given");
    setup.fails_with("restore --identity wrong", &format!("belongs to {}", &wrong[..16]));
    setup.fails_with("restore --identity recipients", "this is a public key");
    setup.fails_with("restore --identity lost", "no such file");
    setup.fails_with("follow --recipients-file first", "this is a private key");
    setup.fails_with("follow --recipient=", "it is empty");
    setup.fails_with(&format!("follow --recipient {}", &first[..60]), "mistyped");
    setup.succeeds("verify --identity first");

    let owner = fs::read(setup.dir.join("store/owner")).expect("read");
    setup.follow("", "would write plain text");
    fs::remove_file(&setup.files("head")[0]).expect("remove");
    setup.follow("", "would write plain text");
    assert_eq!(fs::read(setup.dir.join("store/owner")).expect("read"), owner);
    fs::write(&setup.files("part")[0], "other bytes").expect("write");
    setup.fails_with("verify", "is damaged");
}

#[test]
fn after_a_change_of_keys_each_key_restores_its_own_points() {
    let setup = Setup::new();
    let [old, new] = ["old", "new"].map(|file| setup.make_key(file));
    setup.back_up(&format!("--recipient {old}"), 2..=3);
    let backup_process = setup.follow(&format!("--recipient {new}"), "the recipients have changed");
    backup_process.wait_for_log("stored a base");
    setup.record(4..=6);
    backup_process.stop();
    setup.succeeds("prune --keep 7d --merge-after 0");
    for (revision, key) in [(2, "old"), (3, "old"), (3, "new"), (5, "new")] {
        let value = setup.succeeds(&format!("get k --timeline 1 --at {revision} --identity {key}"));
        assert_eq!(value, format!("\"k\" \"{revision}\"\n"));
    }
    setup.fails_with("restore --at 2 --identity new", &old[..16]);
    setup.fails_with("restore --identity old", &format!("encrypted to {}", &new[..16]));
    assert_eq!(setup.succeeds("history --identity old --identity new").lines().count(), 5);
}

#[test]
fn a_restored_cluster_is_noticed_without_the_private_key() {
    let mut setup = Setup::new();
    let flags = format!("--recipient {}", setup.make_key("key"));
    setup.back_up(&flags, 2..=3);
    setup.succeeds("restore --at 2 --data-dir diverged --identity key --bump-revision=0");
    setup.serve_with_former_id("diverged");
    setup.put("k", "x");
    setup.follow(&flags, "revision 3 differs");
}

#[test]
fn a_store_of_the_first_format_is_read_and_continued() {
    read_and_continue("etcdbak1");
}

#[test]
fn a_store_of_the_second_format_is_read_and_continued() {
    read_and_continue("etcdbak2");
}

fn read_and_continue(fixture: &str) {
    let mut setup = Setup::new();
    setup.copy_fixture(fixture);
    setup.succeeds("verify");
    (2..=7).for_each(|revision| setup.assert_restorable(revision));
    let merged = setup.succeeds("prune --keep 5000w --merge-after 0");
    assert!(merged.contains("Merged"), "{merged}");

    setup.succeeds("restore --data-dir new --bump-revision=0");
    setup.serve_with_former_id("new");
    let backup_process = setup.follow("--base-interval 5000w", "following");
    setup.record(8..=9);
    backup_process.stop();
    let backup_process =
        setup.follow(&format!("--recipient {}", setup.make_key("key")), "stored a base");
    setup.record(10..=10);
    backup_process.stop();
    let history = setup.succeeds("history --timeline 1 --identity key");
    assert_eq!(history.lines().count(), 8);
    assert!(setup.succeeds("prune --keep 5000w --merge-after 0").contains("Merged"));
    assert_eq!(setup.succeeds("history --timeline 1 --identity key"), history);
    (2..=9).for_each(|revision| setup.assert_restorable(revision));
    setup.succeeds("verify --identity key");
}

#[test]
fn values_of_kubernetes_take_at_most_half_of_their_plain_size() {
    for is_encrypted in [false, true] {
        let setup = Setup::new();
        let flags = format!("--recipient {}", setup.make_key("key"));
        let mut random = fastrand::Rng::with_seed(1);
        let mut put = |number| {
            let pod = pod(&mut random);
            setup.put(&format!("/registry/pods/default/web-{number}"), &pod);
            pod.len() as u64
        };
        let in_base: u64 = (2..=20).map(&mut put).sum();
        let backup_process = setup.follow(if is_encrypted { &flags } else { "" }, "stored a base");
        // One value in each segment is the worst case.
        let in_segments: u64 =
            (21..=25).map(|revision| (put(revision), setup.wait_stored(revision)).0).sum();
        backup_process.stop();
        // The format `etcdbak1` takes more than the values.
        for (kind, uncompressed) in [("part", in_base), ("segment", in_segments)] {
            let stored: u64 =
                setup.files(kind).iter().map(|file| file.metadata().expect("a file").len()).sum();
            assert!(
                uncompressed / 5 < stored && stored <= uncompressed / 2,
                "{kind}: {stored} of {uncompressed}"
            );
        }
    }
}

/// About 12 kB that compress like a real pod, between 2.4 and 2.8 times: repeated names of fields,
/// and random IDs.
fn pod(random: &mut fastrand::Rng) -> String {
    let mut text = "k8s\0v1 Pod".to_owned();
    for _ in 0..60 {
        let name = String::from_iter((0..12).map(|_| random.lowercase()));
        let token = String::from_iter((0..38).map(|_| random.alphanumeric()));
        let uid = random.u128(..);
        let port = random.u16(..);
        write!(
            text,
            r#""k:{{\"name\":\"{name}\"}}":{{".":{{}},"f:name":{{}},"f:valueFrom":{{"f:secretKeyRef":{{}}}}}} {name} {token} uid={uid:032x} containerPort={port} TCP"#
        )
        .expect("a string grows");
    }
    text
}
