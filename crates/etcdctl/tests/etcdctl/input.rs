//! Input as people save it, and input or output that is large. These tests have a member in their
//! own process.

use std::process::Command;

use testkit::Scratch;
use testkit::authority::{Authority, PemFolder, params};
use testkit::etcd::embedded::{Endpoints as _, TestCluster};
use testkit::process::{self, Output};

/// An endpoint for commands that end before they connect.
const NO_MEMBER: &str = "http://127.0.0.1:0";

/// Runs a command line whose words are separated by single spaces.
fn run(endpoint: &str, variables: &[(&str, &str)], line: &str, input: &[u8]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_etcdctl"));
    command.env_clear().envs(variables.iter().copied());
    command.args(["--endpoints", endpoint, "--dial-timeout=60s", "--command-timeout=60s"]);
    process::run(command.args(line.split(' ')), input, testkit::PATIENCE).expect("etcdctl runs")
}

/// Checks the exit code, and that standard error has `message`, or is empty if that is.
#[track_caller]
fn assert_ends(output: &Output, code: i32, message: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(stderr.contains(message) && stderr.is_empty() == message.is_empty(), "{stderr}");
    assert_eq!(output.code, code, "{stderr}");
}

#[test]
fn a_doubtful_password_is_kept_with_a_warning_that_does_not_show_it() {
    let cluster = TestCluster::start(1).expect("a cluster");
    let run = |line: &str, input: &[u8]| run(&cluster.endpoint(0), &[], line, input);
    assert_ends(&run("user add root:root", b""), 0, "");
    assert_ends(&run("user add ann:", b""), 0, "is empty");
    assert_ends(&run("user add bob:s3cret\r", b""), 0, "carriage return");
    assert_ends(&run("user add eve", b"\xef\xbb\xbfs3cret\ns3cret\n"), 128, "byte order mark");
    assert_eq!(run("auth enable", b"").code, 0);
    assert_ends(&run("--user=ann get a", b"\n"), 1, "the password is empty");
    for (input, stored, warning) in [
        (&b" s3cret \r\n"[..], &b"s3cret"[..], ""),
        (b"s3cret and\tmore\n", b"s3cret and\tmore", "several words"),
        (b"\xc2\xa0s3cret\xe3\x80\x80\n", b"s3cret", "invisible blank"),
        (b"s3\xc2\xa0cret\n", b"s3\xc2\xa0cret", "invisible character"),
        (b"\xef\xbb\xbfs3cret\r\n", b"\xef\xbb\xbfs3cret", "byte order mark"),
    ] {
        let output = run("--user=root:root user passwd ann --interactive=false", input);
        assert_ends(&output, 0, warning);
        assert!(!String::from_utf8_lossy(&output.stderr).contains("s3"));
        assert_eq!(run("--user=ann user get ann", stored).code, 0, "{}", input.escape_ascii());
    }
}

#[test]
fn an_empty_password_locks_nobody_out() {
    for command in ["add root", "add root:", "passwd root", "passwd ann"] {
        let line = format!("user {command} --interactive=false");
        assert_ends(&run(NO_MEMBER, &[], &line, b"\n"), 128, "the password is empty");
    }
}

#[test]
fn a_password_is_not_stored_in_part() {
    let long = vec![b'a'; 1 << 16];
    for (input, cause) in [
        (&b"\xff\xfes\x003\0\r\0\n\0"[..], "not UTF-8"),
        (b"s3cr\xe9t\n", "not UTF-8"),
        (&long, "too long"),
    ] {
        for command in ["add", "passwd"] {
            let line = format!("user {command} ann --interactive=false");
            assert_ends(&run(NO_MEMBER, &[], &line, input), 128, cause);
        }
    }
}

#[test]
fn an_odd_setting_stops_a_command_only_if_it_would_lose_tls_or_ask_other_members() {
    let cluster = TestCluster::start(1).expect("a cluster");
    let endpoint = cluster.endpoint(0);
    for (variable, value, code, message) in [
        ("ETCDCTL_INSECURE_TRANSPORT", "no", 128, "demands TLS"),
        ("ETCDCTL_INSECURE_TRANSPORT", "false", 128, "demands TLS"),
        ("ETCDCTL_CLUSTER", "yes", 128, "ETCDCTL_CLUSTER"),
        ("ETCDCTL_INSECURE_DISCOVERY", "off", 0, "using false"),
        ("ETCDCTL_DEBUG", "no", 0, "using false"),
        ("ETCDCTL_KEEPALIVE_TIME", "5", 0, "using the default"),
        ("ETCDCTL_KEEPALIVE_TIME", "-5s", 0, ""),
        ("ETCDCTL_MAX_RECV_BYTES", "-1", 0, ""),
    ] {
        assert_ends(&run(&endpoint, &[(variable, value)], "endpoint status", b""), code, message);
    }
    let run = |line: &str| run(&endpoint, &[], line, b"");
    assert_ends(&run("get a --insecure-transport false"), 128, "write --insecure-transport=false");
    assert_ends(&run("member list --insecure-transport false"), 128, "demands TLS");
    for line in
        ["member list --insecure-skip-tls-verify false", "put a b --prev-kv true", "put a b "]
    {
        assert_ends(&run(line), 0, "");
    }
    assert_eq!(run("put a c --prev-kv false").text(), "OK\n");
    for timeout in ["0", "-1s"] {
        assert_eq!(run(&format!("get a --user=a:b --dial-timeout={timeout}")).code, 0);
    }
}

#[test]
fn half_a_login_fails_only_where_another_user_would_act() {
    let scratch = Scratch::new("half-a-login");
    let folder = PemFolder::create(scratch.path()).expect("a folder");
    folder.write("root", Authority::new("ca").sign(&params("root", &[]))).expect("files");
    let certificate =
        format!("--cert={} --key={}", folder.crt("root").display(), folder.key("root").display());
    let cluster = TestCluster::start(1).expect("a cluster");
    let run = |line: &str| run(&cluster.endpoint(0), &[], line, b"");
    for login in ["--user=root:", "--user=ann:", "--user=:x", "--password=x"] {
        assert_ends(&run(&format!("get a {login}")), 0, "there is no login");
        assert_ends(&run(&format!("get a {login} {certificate}")), 0, "there is no login");
    }
    assert_ends(&run(&format!("user add root: {certificate}")), 0, "is empty");
    assert_eq!(run("auth enable").code, 0);
    assert_eq!(run(&format!("auth status --user=root: {certificate}")).code, 0);
    for login in ["--user=ann:", "--user=:x", "--password=x"] {
        let output = run(&format!("auth status {login} {certificate}"));
        assert_ends(&output, 2, "authentication failed");
    }
}

#[test]
fn a_transaction_does_not_wait_for_the_end_of_its_input() {
    let cluster = TestCluster::start(1).expect("a cluster");
    let mut command = Command::new(env!("CARGO_BIN_EXE_etcdctl"));
    command.env_clear().args(["txn", "--command-timeout=24h", "--endpoints", &cluster.endpoint(0)]);
    // The input stays open until the first line of the result has come.
    let output = process::run_lines(&mut command, b"\nput k a\n\n\n", testkit::PATIENCE, Some(1));
    assert!(output.expect("etcdctl runs").text().starts_with("SUCCESS"));
}

#[test]
fn a_transaction_is_read_as_it_was_meant_or_with_a_message() {
    let cluster = TestCluster::start(1).expect("a cluster");
    let run = |line: &str, input: &[u8]| run(&cluster.endpoint(0), &[], line, input);
    for (script, stored, message) in [
        ("\u{feff}ver(\"k\") = \"0\"\r\n\r\nput k 'a b'\r\n\r\n\r\n", "a b\n", ""),
        ("\u{a0}\n\u{a0}put k a\u{3000}\n\u{b}\n\n", "a\n", ""),
        ("ver(\"k\") = \"0\" # new\n\nput k \"a\" # why\n\n\n", "a\n", ""),
        ("\nput k a # why\n\n\n", "", "Error: line 2"),
        ("\nput k \"a\" b\n\n\n", "", "Error: line 2"),
        ("\nput k \"a\" ; put l \"b\"\n\n\n", "", "Error: line 2"),
        ("\nput k \"a\" \"#b\"\n\n\n", "", "Error: line 2"),
        ("\nput k a\nget k l m\n\n\n", "", "Error: line 3"),
        ("\nput k “a”\n\n\n", "“a”\n", "typographic"),
        ("ver(\"k\") = \"0\" && ver(\"l\") = \"1\"\n\nput k a\n\n\n", "", "Error: line 1"),
        ("\nput k a\n\n\nput k b\n", "", "Error: line 5"),
        ("\nput k a\n\n\n# then\nput k b", "", "Error: line 6"),
        (&format!("\nput k a{}put k b\n", "\n".repeat(20_000)), "", "Error: line 20002"),
        ("\nput k a\n\n\n\n# done\n", "a\n", ""),
        ("\nput k a b\n\n\n", "", "Error: line 2"),
        ("\nput k \"{\"a\":1}\"\n\n\n", "", "Error: line 2"),
        ("\nput k\u{a0}\"a b\"\n\n\n", "", "Error: line 2"),
        ("v\0e\0r\0\n\0", "", "UTF-16"),
    ] {
        let code = if stored.is_empty() { 3 } else { 0 };
        assert_ends(&run("txn", script.as_bytes()), code, message);
        assert_eq!(run("get k --print-value-only", b"").text(), stored, "{script:?}");
        assert_eq!(run("del k", b"").code, 0);
    }
    for line in ["put k team a", "get k l m"] {
        assert_ends(&run(line, b""), 128, "got 3 arguments");
    }
    assert_eq!(run("get k", b"").text(), "");
    assert_ends(&run("watch -i", b"\xff\xfew\0\n\0"), 3, "UTF-16");
    assert_ends(&run("watch -i", "\u{feff}watch k\u{a0}\n".as_bytes()), 3, "invisible");
    for (value, warning) in [("\u{feff}a", "byte order mark"), ("a\r\n", "CRLF"), ("a\n", "")] {
        assert_ends(&run("put k", value.as_bytes()), 0, warning);
        assert_eq!(run("get k --print-value-only", b"").text(), format!("{value}\n"));
    }
}

#[test]
fn only_input_that_the_client_cannot_send_is_refused_early() {
    const EARLY: &str = "raise --max-request-bytes";
    let cluster = TestCluster::start_with(1, |config| config.max_request_bytes = 8 << 20);
    let cluster = cluster.expect("a cluster");
    let endpoint = cluster.endpoint(0);
    let value = "v".repeat(5 << 20);
    for (line, input) in
        [("put k", value.clone()), ("txn", format!("\nput k {value}\nget l\n\n\n"))]
    {
        let input = input.as_bytes();
        assert_ends(&run(&endpoint, &[], line, input), 1, EARLY);
        assert_ends(
            &run(&endpoint, &[], &format!("{line} --max-request-bytes=6000000"), input),
            0,
            "",
        );
        assert_ends(
            &run(&endpoint, &[("ETCDCTL_MAX_REQUEST_BYTES", "6000000")], line, input),
            0,
            "",
        );
    }
    let txn = |input: String| run(&endpoint, &[], "txn --max-request-bytes=1000", input.as_bytes());
    assert_ends(&txn(format!("\nput k \"{}\"\nget l\n\n\n", "\\U00000041".repeat(950))), 0, "");
    // These have no end, which would be the error if they were read completely.
    assert_ends(&txn("ver(\"k\") = \"0\"\n".repeat(1000)), 1, EARLY);
    assert_ends(&txn("v".repeat(23 << 20)), 1, EARLY);
}

#[test]
fn a_streamed_range_is_printed_like_any_other() {
    let cluster = TestCluster::start(1).expect("a cluster");
    let run = |line: &str, input: &[u8]| run(&cluster.endpoint(0), &[], line, input);
    let puts: Vec<_> = (0..50).map(|i| format!("put k{i} [{{}}]{i}\n")).collect();
    assert_ends(&run("txn", format!("\n{}\n\n", puts.concat()).as_bytes()), 0, "");
    for format in ["simple", "simple --hex", "fields", "json", "protobuf", "table"] {
        for range in [
            "k --prefix",
            "k --prefix --limit=2 --print-value-only",
            "k --prefix --limit=30",
            "none",
        ] {
            let line = format!("get {range} -w {format}");
            let whole = run(&line, b"");
            let streamed = run(&format!("{line} --stream"), b"");
            assert_eq!(streamed.text(), whole.text(), "{line}");
            assert_eq!((streamed.code, streamed.stderr), (whole.code, whole.stderr), "{line}");
        }
    }
}
