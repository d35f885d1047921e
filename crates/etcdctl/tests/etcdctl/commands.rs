//! How the commands that etcd does not have are listed and suggested, and their exit codes for an
//! invalid command line.

use std::process::Command;

use testkit::process::output_of;

use crate::mock::etcdctl;

#[test]
fn new_commands_take_no_abbreviation() {
    for (short, command) in [("u", "user"), ("s", "snapshot"), ("t", "txn")] {
        let help = etcdctl(&[short, "--help"]);
        assert_eq!((help.code, help.stdout), (0, etcdctl(&[command, "--help"]).stdout));
    }
}

#[test]
fn new_commands_are_listed_completed_and_suggested() {
    let lists =
        |text: &str, name| text.lines().any(|line| line.split_whitespace().next() == Some(name));
    for (parent, name) in [
        (&[][..], "doctor"),
        (&[], "migrate"),
        (&[], "settings"),
        (&[], "standby"),
        (&[], "top"),
        (&[], "ui"),
        (&[], "usage"),
        (&["endpoint"], "self-heal"),
        (&["member"], "scale"),
    ] {
        let run = |before: &[&str], after: &[&str]| etcdctl(&[before, parent, after].concat());
        let path = [parent, &[name]].concat().join(" ");
        let help = run(&["help"], &[]).stdout;
        let (_, additions) = help.split_once("Additional Commands:").expect("a paragraph");
        assert!(lists(additions, name), "{name}: {help}");
        assert!(lists(&run(&["__complete"], &[&name[..1]]).stdout, name), "{name}");
        let misspelt = run(&[], &[&format!("x{}", &name[1..])]);
        assert!(misspelt.stderr.contains(name), "{name}: {misspelt:?}");
        assert!(run(&[], &[name, "--help"]).stdout.contains(&format!("etcdctl {path}")), "{name}");
    }
}

#[test]
fn an_unknown_subcommand_fails_with_a_suggestion() {
    for (line, expected) in [
        ("member lsit", "\"lsit\" for \"etcdctl member\"; did you mean `etcdctl member list`?"),
        ("user g", "`etcdctl user get` or `etcdctl user grant-role`?"),
        ("lease nonsense", "`etcdctl lease --help` lists the commands"),
        ("settings relaod", "did you mean `etcdctl settings reload`?"),
    ] {
        let run = etcdctl(&line.split(' ').collect::<Vec<_>>());
        assert!(run.code == 1 && run.stderr.contains(expected), "{line}: {run:?}");
    }
    let run = etcdctl(&["member", "-w", "list"]);
    assert_eq!(run.stderr, "Error: \"etcdctl member\" needs a subcommand\n");
}

#[test]
fn the_doctor_reports_after_failed_authentication_with_any_number_of_endpoints() {
    for endpoints in ["unix:///missing/a", "unix:///missing/a,unix:///missing/b"] {
        let timeouts = ["--dial-timeout=100ms", "--command-timeout=100ms", "--observe=1s"];
        let run = etcdctl(
            &[&["doctor", "--user=root:x", "--endpoints", endpoints], &timeouts[..]].concat(),
        );
        assert!(run.code == 2 && run.stdout.contains("reachability"), "{endpoints}: {run:?}");
    }
}

#[test]
fn doctor_usage_errors_exit_with_the_unknown_code() {
    for line in [
        "doctor --nonsense",
        "doctor --observe=soon",
        "doctor --observe=0s",
        "doctor --skip=nonsense",
        "doctor confg",
        "doctor config --nonsense",
    ] {
        let run = etcdctl(&line.split(' ').collect::<Vec<_>>());
        assert!(run.code == 3 && run.stderr.starts_with("Error: "), "{line}: {run:?}");
    }
}

#[test]
fn a_variable_sets_the_level_of_the_client_log() {
    for (level, warns) in [("", true), ("true", true), ("warn", true), ("ERROR", false)] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_etcdctl"));
        command.args(["get", "a", "--endpoints=unix:///missing/a", "--command-timeout=100ms"]);
        let output = output_of(command.env("ETCD_CLIENT_DEBUG", level));
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(stderr.contains(r#""logger":"etcd-client""#), warns, "{level}: {stderr}");
        assert!(stderr.contains("Error: "), "{level}: {stderr}");
    }
}

#[test]
fn the_offline_commands_of_etcdctl_3_5_are_those_of_etcdutl() {
    let etcdutl = testkit::program("etcdutl");
    for line in [
        "snapshot status /missing/x.db -w json",
        "-w table snapshot status /missing/x.db",
        "snapshot restore --name a",
        "snapshot restore /missing/x.db --nonsense",
        "snapshot restore --help",
        "defrag --data-dir /missing",
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        let expected = output_of(Command::new(&etcdutl).args(&words));
        let run =
            etcdctl(&[&["--endpoints", "unix:///missing", "--cacert=a"], &words[..]].concat());
        assert_eq!(
            (run.code, run.stdout.as_bytes()),
            (expected.code, &expected.stdout[..]),
            "{line}"
        );
        let error = |text: &str| text.lines().find(|l| l.starts_with("Error")).map(str::to_owned);
        assert_eq!(error(&run.stderr), error(&String::from_utf8_lossy(&expected.stderr)), "{line}");
    }
}
