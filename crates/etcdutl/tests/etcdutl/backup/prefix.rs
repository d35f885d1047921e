//! Restores one prefix into a running member.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex};
use std::thread;

use client::auth::{KeyRange, PermissionType};
use client::{Delete, Put};
use serde_json::Value;
use server::settings::ExtraSettings;
use testkit::listen;
use testkit::process::output_of;

use super::support::Setup;

const RESTORE: &str = "restore-prefix app/ --at latest";
/// Makes the prefix equal to the point.
const REVERT: &str = "restore-prefix app/ --at latest --overwrite --delete-new-keys";

/// Backs up these keys.
fn backed_up(keys: impl IntoIterator<Item = Put>) -> Setup {
    let setup = Setup::new();
    setup.call(async |client| {
        for put in keys {
            client.txn().then(put).await?;
        }
        Ok(())
    });
    setup.follow("", "stored a base").stop();
    setup
}

/// Backs up 300 keys, which need three transactions, and deletes them.
fn deleted_keys() -> Setup {
    let setup = backed_up((0..300).map(|n| Put::new(format!("app/{n:03}"), format!("value-{n}."))));
    setup.call(async |client| client.delete("app/").prefix().await);
    setup
}

/// Makes a preview, and returns the command that applies it.
#[track_caller]
fn apply_command(setup: &Setup, command: &str) -> String {
    format!("{command} {}", setup.succeeds(command).lines().last().expect("flags"))
}

fn live_keys(setup: &Setup, prefix: &str) -> Vec<String> {
    let kvs = setup.call(async |client| client.get(prefix).prefix().await).kvs;
    kvs.iter().map(|kv| format!("{}={}", kv.key.escape_ascii(), kv.value.escape_ascii())).collect()
}

#[test]
fn a_preview_writes_nothing_and_its_flags_apply_exactly_that() {
    let keys: [&[u8]; 5] = [b"app/changed", b"app/same", b"app/\xff\0", b"app0", b"apo"];
    let setup = backed_up(keys.map(|key| Put::new(key, "old")));
    setup.call(async |client| client.delete(keys[2]).await);
    for key in ["app/changed", "app/new", "app0"] {
        setup.put(key, "new");
    }
    let before = live_keys(&setup, "a");
    let preview = setup.succeeds(REVERT);
    let expected = [
        r#"CHANGE "app/changed" "new" -> "app/changed" "old""#,
        r#"DELETE "app/new" "new""#,
        r#"PUT "app/\xff\x00" "old""#,
        "Preview of revision 6: 1 to put, 1 to change, 1 to delete, 0 skipped.",
    ];
    assert_eq!(Vec::from_iter(preview.lines().take(4)), expected);
    let json = setup.succeeds(&format!("{RESTORE} --overwrite --keep-new-keys -w json"));
    let lines: Vec<Value> = json.lines().map(|line| line.parse().expect("JSON")).collect();
    assert_eq!(lines[1]["to"]["key"], "YXBwL/8A");
    assert_eq!((&lines[2]["deleted"], &lines[2]["previewed_revision"]), (&0.into(), &10.into()));
    setup.fails_with(&format!("{REVERT} --apply"), "would delete 1 keys");
    setup.fails_with(&format!("{RESTORE} --apply --previewed-revision 99"), "future revision");
    assert_eq!(live_keys(&setup, "a"), before);

    let apply = apply_command(&setup, REVERT);
    setup.put("app/later", "new");
    setup.put("app/same", "new");
    assert!(setup.succeeds(&apply).contains("1 put, 1 changed, 1 deleted"));
    assert!(setup.succeeds(&apply).contains("0 put, 0 changed, 0 deleted"));
    let expected = r"apo=old app/changed=old app/later=new app/same=new app/\xff\x00=old app0=new";
    assert_eq!(live_keys(&setup, "a").join(" "), expected);
}

#[test]
fn a_change_after_the_preview_stops_the_restore_before_it_writes() {
    let setup = backed_up(["app/a", "app/b", "app/c"].map(|key| Put::new(key, "old")));
    for key in ["app/a", "app/b", "app/c", "app/d"] {
        setup.put(key, "bad");
    }
    let apply = apply_command(&setup, REVERT);
    setup.put("app/b", "newer");
    setup.put("app/d", "newer");
    let revision = setup.call(async |client| client.delete("app/c").await).header.expect("header");
    setup.fails_with(&apply, r#"among them "app/b", "app/c", "app/d". Nothing was written"#);
    setup.call(async |client| client.compact(revision.revision, true).await);
    setup.fails_with(&apply, "Make a new preview");
    assert_eq!(live_keys(&setup, "app/"), ["app/a=bad", "app/b=newer", "app/d=newer"]);
}

#[test]
fn by_default_only_missing_keys_are_restored_while_others_change() {
    let setup = backed_up(["app/a", "app/b", "app/c"].map(|key| Put::new(key, "old")));
    setup.call(async |client| client.delete("app/").prefix().await);
    setup.put("app/b", "1");
    setup.put("app/new", "1");
    let apply = apply_command(&setup, RESTORE);
    for key in ["app/b", "app/c", "app/new"] {
        setup.put(key, "2");
    }
    assert!(setup.succeeds(&apply).contains("1 put, 0 changed, 0 deleted"));
    assert!(setup.succeeds(&format!("{RESTORE} --apply")).contains("0 put, 0 changed, 0 deleted"));
    assert_eq!(live_keys(&setup, "app/"), ["app/a=old", "app/b=2", "app/c=2", "app/new=2"]);
}

#[test]
fn one_revision_is_undone_and_each_later_write_stays() {
    let keys = ["app/d1", "app/d2", "app/d3", "app/p1", "app/p2", "app/p3", "app/x", "other"];
    let setup = backed_up(keys.map(|key| Put::new(key, "old")));
    let backup_process = setup.follow("", "following");
    setup.call(async |client| {
        let mut txn = client.txn().then(Delete::new("app/d").prefix());
        for key in ["app/n1", "app/n2", "app/p1", "app/p2", "app/p3", "other"] {
            txn = txn.then(Put::new(key, "bad"));
        }
        txn.await?;
        for key in ["app/d2", "app/d3", "app/n2", "app/p2"] {
            client.put(key, "later").await?;
        }
        let [first, second, third] = ["app/d3", "app/p3", "app/x"].map(Delete::new);
        client.txn().then(first).then(second).then(third).await
    });
    setup.wait_stored(15);
    backup_process.stop();
    let undo = "restore-prefix app/ --undo 10";
    assert!(apply_command(&setup, undo).contains("--timeline 1 --undo 10 --previewed-revision"));
    for done in ["1 put, 1 changed, 1 deleted", "0 put, 0 changed, 0 deleted"] {
        assert!(setup.succeeds(&format!("{undo} --apply")).contains(done));
        let expected = "app/d1=old app/d2=later app/n2=later app/p1=old app/p2=later other=bad";
        assert_eq!(live_keys(&setup, "").join(" "), expected);
    }
    setup.fails_with("restore-prefix app/ --undo 16", "the backup ends at revision 15");
    setup.fails_with(
        "restore-prefix app/ --undo 99999",
        "revision 99999 is not in the backup. A new write",
    );
    setup.fails_with("restore-prefix other --undo 11", "has changed no key");
    setup.fails_with("restore-prefix typo --at 9 --apply", "has no key with this prefix");
    setup.fails_with("restore-prefix app/ --undo 10 --at 9", "either --at");
}

fn restart_with_rule(setup: &mut Setup, rule: &str) {
    setup.extra_settings = ExtraSettings::default().with_prefix_quotas(vec![rule.to_owned()]);
    setup.serve("data");
}

#[test]
fn a_full_prefix_is_restored_if_the_keys_of_the_point_fit() {
    for rule in ["app/ keys=300", "app/ bytes=6kB"] {
        let mut setup = deleted_keys();
        setup.call(async |client| {
            for number in 0..300 {
                client.put(format!("app/junk-{number}"), "0123456789").await?;
            }
            Ok(())
        });
        restart_with_rule(&mut setup, rule);
        let text = setup.succeeds(&apply_command(&setup, REVERT));
        assert!(text.contains("300 put, 0 changed, 300 deleted"), "{text}");
        assert_eq!(live_keys(&setup, "app/").len(), 300);
    }
}

#[test]
fn a_restore_that_does_not_fit_names_the_quota_and_can_be_finished() {
    let mut setup = deleted_keys();
    let apply = format!("{RESTORE} --apply");
    restart_with_rule(&mut setup, "app/ keys=100");
    setup.fails_with(&apply, "stopped after 128 of 300 keys");
    setup.fails_with(&apply, "points to the quota of a prefix");
    restart_with_rule(&mut setup, "app/ keys=300");
    assert!(setup.succeeds(&apply).contains("172 put"));

    setup.call(async |client| client.delete("app/000").await);
    setup.serve_with("data", |config| server::Config { quota_backend_bytes: 1, ..config });
    setup.fails_with(&apply, "The alarm NOSPACE is raised");
}

/// Notifies the test that the marked request has arrived, and takes its decision. It is used once.
type Gate = Mutex<Option<(Sender<()>, Receiver<bool>)>>;

fn relay(mut client: TcpStream, mut server: TcpStream, gate: &Gate) -> io::Result<()> {
    const TRIGGER_BYTES: &[u8] = b"value-200.";
    let mut responses = server.try_clone()?;
    let mut to_client = client.try_clone()?;
    thread::spawn(move || {
        let _ = io::copy(&mut responses, &mut to_client);
        io::copy(&mut responses, &mut io::sink())
    });
    let mut buffer = vec![0; 1 << 16];
    let mut seen = Vec::new();
    while let size @ 1.. = client.read(&mut buffer)? {
        seen.extend_from_slice(&buffer[..size]);
        let has_trigger = seen.windows(TRIGGER_BYTES.len()).any(|bytes| bytes == TRIGGER_BYTES);
        let gate = gate.lock().expect("the gate").take_if(|_| has_trigger);
        if let Some((reached, decision)) = gate
            && reached.send(()).is_ok()
            && decision.recv() == Ok(true)
        {
            client.shutdown(Shutdown::Both)?;
        }
        server.write_all(&buffer[..size])?;
    }
    Ok(())
}

/// Runs a command through a proxy, and calls `on_intercept` just before the request with the key
/// 200 is passed on. If that returns true, the server's response is lost with the connection.
fn intercepted(
    setup: &Setup,
    command: &str,
    on_intercept: impl FnOnce() -> bool,
) -> (bool, String) {
    let endpoint = setup.endpoint.clone();
    let (reached, is_reached) = mpsc::channel();
    let (decide, decision) = mpsc::channel();
    let gate = Arc::new(Mutex::new(Some((reached, decision))));
    let address = listen(move |client| {
        let server = TcpStream::connect(&endpoint)?;
        let gate = gate.clone();
        thread::spawn(move || relay(client, server, &gate));
        Ok(())
    });
    let mut command =
        setup.command(&format!("{command} --endpoints {address} --command-timeout 2m"));
    let running = thread::spawn(move || output_of(&mut command));
    is_reached.recv_timeout(testkit::PATIENCE).expect("the second transaction");
    decide.send(on_intercept()).expect("the proxy");
    let output = running.join().expect("an end");
    (output.code == 0, String::from_utf8([output.stdout, output.stderr].concat()).expect("text"))
}

#[test]
fn a_key_that_is_created_during_the_restore_is_kept_and_the_others_are_restored() {
    let setup = deleted_keys();
    let (succeeded, log) = intercepted(&setup, &apply_command(&setup, RESTORE), || {
        setup.put("app/150", "theirs");
        false
    });
    assert!(succeeded && log.contains("299 put"), "{log}");
    assert!(log.contains(r#"KEEP "app/150" "theirs""#), "{log}");
    assert_eq!(live_keys(&setup, "app/150"), ["app/150=theirs"]);
}

#[test]
fn a_concurrent_change_stops_an_overwrite_and_another_run_finishes() {
    let setup = deleted_keys();
    let (succeeded, log) = intercepted(&setup, &apply_command(&setup, REVERT), || {
        setup.put("app/150", "theirs");
        false
    });
    assert!(!succeeded && log.contains("stopped after 128 of 300 keys"), "{log}");
    assert!(log.contains(r#"changed the key "app/150""#), "{log}");
    assert_eq!(live_keys(&setup, "app/15"), ["app/150=theirs"]);
    assert!(setup.succeeds(&apply_command(&setup, REVERT)).contains("171 put, 1 changed"));
    assert!(setup.succeeds(RESTORE).contains("nothing to write"));
}

#[test]
fn a_lost_response_writes_no_key_twice() {
    let setup = deleted_keys();
    let (succeeded, log) = intercepted(&setup, &apply_command(&setup, RESTORE), || true);
    assert!(succeeded && log.contains("has no result") && log.contains("300 put"), "{log}");
    let kvs = setup.call(async |client| client.get("app/").prefix().await).kvs;
    assert!(kvs.len() == 300 && kvs.iter().all(|kv| kv.version == 1));
}

#[test]
fn a_page_that_is_too_large_is_read_in_smaller_ones() {
    let setup = backed_up([Put::new("app/3", "old")]);
    for number in 0..6 {
        setup.put(&format!("app/{number}"), &"v".repeat(1 << 20));
    }
    let apply = apply_command(&setup, &format!("{REVERT} --keys-only"));
    assert!(setup.succeeds(&apply).contains("0 put, 1 changed, 5 deleted"));
    assert_eq!(live_keys(&setup, "app/"), ["app/3=old"]);
}

#[test]
fn a_key_whose_lease_has_ended_becomes_permanent_only_on_request() {
    let setup = backed_up([]);
    setup.call(async |client| {
        client.lease_grant(7777).id(1).await?;
        client.lease_grant(7777).id(2).await?;
        let put = |key, lease| Put::new(key, "").lease(lease);
        client.txn().then(put("app/alive", 1)).then(put("app/ended", 2)).await
    });
    let backup_process = setup.follow("", "following");
    setup.wait_stored(2);
    backup_process.stop();
    setup.call(async |client| client.lease_revoke(2).await.and(client.delete("app/alive").await));
    let leases = || {
        let kvs = setup.call(async |client| client.get("app/").prefix().await).kvs;
        Vec::from_iter(kvs.iter().map(|kv| kv.lease))
    };
    assert!(setup.succeeds(&apply_command(&setup, RESTORE)).contains("SKIP \"app/ended\""));
    assert_eq!(leases(), [1]);
    setup.succeeds(&format!("{RESTORE} --apply --drop-ended-leases"));
    assert_eq!(leases(), [1, 0]);
}

#[test]
fn another_cluster_needs_a_flag_and_its_limits_are_respected() {
    let value = |n| vec![b'v'; if n < 20 { 1 } else { 9000 }];
    let mut setup = backed_up((0..40).map(|n| Put::new(format!("app/{n:02}"), value(n))));
    let expected = live_keys(&setup, "app/");
    let other = |config| server::Config { initial_cluster_token: "other".into(), ..config };
    setup.serve_with("small", |config| server::Config { max_request_bytes: 5000, ..other(config) });
    setup.fails_with(RESTORE, "--allow-other-cluster");
    let apply = apply_command(&setup, &format!("{RESTORE} --allow-other-cluster"));
    setup.fails_with(&apply, "\"app/20\" is too large");
    setup.serve_with("small", |config| server::Config {
        max_request_bytes: 20_000,
        max_txn_ops: 5,
        ..other(config)
    });
    assert!(setup.succeeds(&apply).contains("20 put"));
    assert_eq!(live_keys(&setup, "app/"), expected);

    setup.serve_with("full", |config| server::Config { quota_backend_bytes: 100_000, ..config });
    setup.fails_with(&format!("{RESTORE} --apply"), "alarm disarm");
}

#[test]
fn permissions_on_the_prefix_suffice_and_the_empty_prefix_needs_a_flag() {
    let setup = backed_up(["app/a", "other"].map(|key| Put::new(key, "old")));
    setup.call(async |client| {
        client.txn().then(Put::new("app/a", "")).then(Put::new("other", "")).await?;
        client.role_add("app").await?;
        client
            .role_grant_permission("app", KeyRange::prefix("app/"), PermissionType::Readwrite)
            .await?;
        for name in ["app", "root"] {
            client.user_add(name, "secret").await?;
            client.user_grant_role(name, name).await?;
        }
        client.auth_enable().await
    });
    setup.fails_with("restore-prefix ap --at latest --user app:secret", "Pass a --user that may");
    setup.succeeds(&apply_command(&setup, &format!("{REVERT} --user app:secret")));
    assert_eq!(live_keys(&setup, ""), ["app/a=old", "other="]);
    for (flag, succeeded) in [("", false), ("--allow-empty-prefix", true)] {
        let line =
            format!("restore-prefix --at latest --user root:secret --overwrite --apply {flag}");
        let output = output_of(setup.command(&line).arg(""));
        assert_eq!(output.code == 0, succeeded);
        assert_eq!(live_keys(&setup, "other") == ["other=old"], succeeded);
    }
}
