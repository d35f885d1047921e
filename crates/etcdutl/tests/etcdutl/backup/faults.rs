//! Backup stores that fail or lose objects, and snapshots that arrive corrupted.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::{fs, thread};

use testkit::process::{self, Signal};
use testkit::{KillOnDrop, eventually, listen, must};

use super::mock_s3::{Fault, MockS3};
use super::support::Setup;
use crate::process::exit_status;

#[test]
fn a_lost_object_is_reported_and_other_points_stay_restorable() {
    let setup = Setup::new();
    drop(setup.record_two_bases());
    // This completes the head. Stopping the first backup process might write its last segment
    // twice.
    setup.follow("", "following").stop();
    for (kind, revision, lost, retained) in [
        ("segment", 2, Some(2), 5),
        ("segment", 5, Some(5), 4),
        ("part", 1, Some(2), 3),
        ("part", 3, None, 5),
        ("base", 1, Some(2), 3),
        ("base", 3, None, 5),
    ] {
        let path = setup.object(kind, revision);
        let intact = fs::read(&path).expect("read");
        let check = |problem| {
            setup.fails_with("verify", problem);
            lost.into_iter()
                .for_each(|lost| setup.fails_with(&format!("restore --at {lost}"), "Error"));
            setup.assert_restorable(retained);
        };
        fs::write(&path, &intact[1..]).expect("write");
        check("is damaged");
        if (kind, revision) == ("part", 3) {
            setup.fails_with("prune --keep 0s", "nothing was removed");
        }
        fs::remove_file(&path).expect("remove");
        check("missing from the store");
        fs::write(&path, intact).expect("write");
    }
    setup.succeeds("verify");
    fs::remove_file(setup.object("segment", 5)).expect("remove");
    setup.fails_with("restore", "revisions 5 to 5");
    setup.follow("", "revisions 5 to 5").wait_for_log("stored a base");
    assert_eq!(setup.succeeds("get"), "\"k\" \"5\"\n");
}

#[test]
fn a_base_with_older_users_is_restored_only_if_it_is_named() {
    let setup = Setup::new();
    setup.record_two_bases().stop();
    for (kind, is_removed) in [("part", false), ("part", true), ("base", false), ("base", true)] {
        let path = setup.object(kind, 3);
        let intact = fs::read(&path).expect("read");
        fs::write(&path, &intact[1..]).expect("write");
        if is_removed {
            fs::remove_file(&path).expect("remove");
        }
        for line in ["restore", "export new.db", "verify --restore"] {
            setup.fails_with(line, "may bring back deleted users");
        }
        let log = setup.run("restore").2;
        let (_, rest) = log.split_once("pass --base ").expect("a flag");
        let base = rest.split_whitespace().next().expect("a time");
        setup.succeeds(&format!("restore --data-dir {kind}-{is_removed} --base {base}"));
        setup.succeeds(&format!("export {kind}-{is_removed}.db --at 2"));
        fs::write(&path, intact).expect("write");
    }
}

#[test]
fn the_backup_process_waits_for_a_store_that_is_full_unreachable_or_slow() {
    let mut setup = Setup::new();
    let s3 = MockS3::attach(&mut setup);
    let backup_process = setup.follow("--store-timeout 4s", "stored a base");
    for (revision, fault, message) in [
        (2, Fault::Full, "QuotaExceeded"),
        (3, Fault::Unreachable, "error sending request"),
        (4, Fault::Slow, "no answer within 4s"),
    ] {
        s3.state().fault = fault;
        setup.put("k", &revision.to_string());
        backup_process.wait_for_log(message);
        s3.state().fault = Fault::None;
        setup.wait_stored(revision);
    }
    setup.record(5..=5);
    setup.succeeds("verify");
    assert_eq!(setup.succeeds("history --timeline 1").lines().count(), 4);
    s3.state().fault = Fault::Unreachable;
    setup.fails_with("restore", "Check that the store is reachable");
}

#[test]
fn no_write_fails_on_a_store_that_allows_one_a_second_to_each_name() {
    let mut setup = Setup::new();
    let s3 = MockS3::attach(&mut setup);
    s3.state().write_times = Some(BTreeMap::new());
    // The second process writes the head right after the first one's last write of it.
    for (revision, message) in [(2, "stored a base"), (3, "following the cluster")] {
        let backup_process = setup.follow("", message);
        setup.record(revision..=revision);
        let log = backup_process.log();
        assert!(!log.contains("falling behind"), "{log}");
        backup_process.stop();
    }
    setup.assert_restorable(3);
}

#[test]
fn a_signal_leaves_no_copy_of_the_data() {
    let mut setup = Setup::new();
    let s3 = MockS3::attach(&mut setup);
    setup.record_two_bases().stop();
    s3.state().fault = Fault::BlocksSegmentReads;
    let work = setup.dir.join("work");
    fs::create_dir(&work).expect("a folder");
    for (line, signal) in [
        ("restore --data-dir work", Signal::INT),
        ("restore --data-dir work", Signal::TERM),
        ("verify --restore --work-dir work", Signal::KILL),
    ] {
        s3.state().blocked_reads = 0;
        let mut child = must(KillOnDrop::spawn(&mut setup.command(line)));
        // The segments are read after the base is written.
        eventually("a read of a segment", || s3.state().blocked_reads > 0);
        process::signal(&child.0, signal).expect("a signal");
        assert!(!exit_status(&mut child.0).success());
        assert_eq!(work.read_dir().expect("a folder").count(), 0, "{line}");
    }
}

#[test]
fn a_prune_may_be_interrupted_and_works_on_a_full_store() {
    let mut setup = Setup::new();
    let s3 = MockS3::attach(&mut setup);
    let _backup_process = setup.record_two_bases();
    assert!(setup.succeeds("prune --keep 7d").starts_with("Removed 0 objects"));
    assert!(setup.succeeds("prune --keep 0s --dry-run").starts_with("Would remove 4 objects"));
    setup.assert_restorable(2);
    for _ in 0..3 {
        s3.state().fault = Fault::DeletesLeft(1);
        setup.fails_with("prune --keep 0s", "AccessDenied");
        setup.succeeds("verify");
        setup.assert_restorable(4);
    }
    s3.state().fault = Fault::Full;
    setup.succeeds("prune --keep 0s");
    setup.record(6..=6);
    (3..=6).for_each(|revision| setup.assert_restorable(revision));
    setup.fails_with("restore --at 2", "not in the backup");
}

#[test]
fn bad_settings_are_rejected_before_any_request() {
    let mut setup = Setup::new();
    setup.fails_with("list", "No such file");
    let s3 = MockS3::attach(&mut setup);
    setup.fails_with("list --s3-endpoint http://127.0.0.1:99999", "is not a URL");
    setup.env_vars.push(("AWS_ACCESS_KEY_ID", "id\r".to_owned()));
    setup.fails_with("list", "AWS_ACCESS_KEY_ID has a space, a line break");
    setup.env_vars.retain(|(name, _)| !name.contains("ACCESS_KEY"));
    setup.fails_with("list", "no credentials");
    assert_eq!(s3.state().requests, 0);
}

#[test]
fn a_snapshot_that_fails_verification_is_not_stored() {
    let setup = Setup::new();
    let value = "v".repeat(2000);
    setup.put("k", &value);
    let faulty = corrupting_proxy(setup.endpoint.clone());
    setup.follow(&format!("--endpoints {faulty}"), "its SHA-256 does not match").stop();
    setup.fails_with("verify", "no base yet");
    let backup_process =
        setup.follow(&format!("--endpoints {faulty},{}", setup.endpoint), "stored a base");
    backup_process.wait_for_log("the snapshot failed verification");
    assert!(setup.succeeds("get k").contains(&value));
}

/// Starts a proxy that changes a byte in runs of `v` from the member. Returns its address.
fn corrupting_proxy(endpoint: String) -> String {
    let forward = |mut from: TcpStream, mut to: TcpStream| {
        let mut buffer = [0; 4096];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            if let Some(at) = buffer[..length].windows(16).position(|run| run == [b'v'; 16]) {
                buffer[at + 8] = b'w';
            }
            to.write_all(&buffer[..length])?;
        }
        to.shutdown(Shutdown::Both)
    };
    listen(move |client| {
        let member = TcpStream::connect(&endpoint)?;
        for (from, to) in [(client.try_clone()?, member.try_clone()?), (member, client)] {
            thread::spawn(move || forward(from, to));
        }
        Ok(())
    })
}

#[test]
fn an_error_page_that_repeats_the_password_of_a_proxy_is_not_shown() {
    let proxy = listen(|mut client| {
        let mut request = [0; 4096];
        let length = client.read(&mut request)?;
        write!(client, "HTTP/1.0 407 No\r\nContent-Length: {length}\r\n\r\n")?;
        client.write_all(&request[..length])
    });
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_etcdutl"));
    command.env_clear().env("HTTP_PROXY", format!("http://me:s3cret@{proxy}"));
    command.env("AWS_ACCESS_KEY_ID", "a").env("AWS_SECRET_ACCESS_KEY", "b");
    command.args(["backup", "list", "s3://bucket", &format!("--s3-endpoint=http://{proxy}")]);
    let output = process::output_of(command.env("AWS_ALLOW_HTTP", "true"));
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("407 Proxy") && !error.contains("bWU6czNjcmV0"), "{error}");
}
