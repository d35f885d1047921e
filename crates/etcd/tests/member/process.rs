//! Tests of flags, exit codes, signals, files, and output.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::path::Path;

use rustix::process::Signal;
use serde_json::Value;
use testkit::etcd::Launch;
use testkit::{End, PATIENCE, Port, Scratch, eventually};

use crate::support::members;

fn bare(scratch: &Scratch, flags: &[&str]) -> End {
    Launch::bare(scratch.path()).flags(flags).end()
}

#[test]
fn version_and_help_go_to_stdout() {
    let scratch = Scratch::new("version");
    for flag in ["--version", "-version", "--version=true"] {
        let end = bare(&scratch, &[flag]);
        assert_eq!(end.code(), 0);
        let keys: Vec<&str> =
            end.stdout.lines().map(|line| line.split(": ").next().expect("a key")).collect();
        let expected = ["etcd Version", "Git SHA", "Go Version", "Go OS/Arch", "quorate Version"];
        assert_eq!(keys, expected);
        assert!(end.lines.is_empty());
    }
    for flag in ["-h", "--help"] {
        let end = bare(&scratch, &[flag]);
        assert_eq!(end.code(), 0);
        assert!(end.stdout.contains("--listen-client-urls"), "{}", end.stdout);
    }
    assert_eq!(fs::read_dir(scratch.path()).expect("list").count(), 0, "files were made");
}

#[test]
fn a_command_line_that_cannot_be_parsed_is_code_2() {
    let scratch = Scratch::new("usage");
    #[rustfmt::skip]
    let table = [
        (&["--nope"][..], "flag provided but not defined: -nope"),
        (&["--experimental-memory-mlock=maybe"], "invalid boolean value \"maybe\" for -experimental-memory-mlock"),
        (&["--heartbeat-interval", "x"], "invalid value \"x\" for flag -heartbeat-interval: "),
        (&["--name"], "flag needs an argument: -name"),
        (&["--pre-vote=maybe"], "invalid boolean value \"maybe\" for -pre-vote: parse error"),
        (&["--initial-cluster-state", "zzz"], "invalid value \"zzz\" for flag -initial-cluster-state: invalid value"),
        (&["--v2-deprecation", "not-yet"], "invalid value \"not-yet\" for flag -v2-deprecation: invalid value \"not-yet\""),
        (&["--feature-gates", "Foo=true"], "invalid value \"Foo=true\" for flag -feature-gates: unrecognized feature gate: Foo"),
    ];
    for (flags, expected) in table {
        let end = bare(&scratch, flags);
        assert_eq!(end.code(), 2, "{flags:?}");
        assert!(end.lines[0].starts_with(expected), "{flags:?}: {}", end.lines[0]);
        assert_eq!(end.lines[1], "Usage:", "{flags:?}");
    }
}

#[test]
fn a_configuration_that_contradicts_itself_is_code_1() {
    let scratch = Scratch::new("verify");
    #[rustfmt::skip]
    let table = [
        (&["foo"][..], "\"foo\" is not a valid flag"),
        (&["--listen-client-urls", "http://127.0.0.1:0"], "--advertise-client-urls is required when --listen-client-urls is set explicitly"),
        (&["--heartbeat-interval", "0"], "--heartbeat-interval must be >0 (set to 0ms)"),
        (&["--heartbeat-interval", "300"], "--election-timeout[1000ms] should be at least as 5 times as --heartbeat-interval[300ms]"),
        (&["--config-file", "/nope"], "open /nope: no such file or directory"),
        (&["--discovery-token=t"], "both --discovery-token and --discovery-endpoints must be set"),
    ];
    for (flags, expected) in table {
        let end = bare(&scratch, flags);
        assert_eq!(end.code(), 1, "{flags:?}");
        assert_eq!(end.errors(), [expected], "{flags:?}");
        assert!(end.log().contains("\"msg\":\"failed to verify flags\""), "{flags:?}");
    }
    let shadowed = Launch::bare(scratch.path()).flags(&["--name=a"]).env("ETCD_NAME", "b").end();
    assert_eq!(shadowed.code(), 1);
    let line: Value = serde_json::from_str(&shadowed.lines[0]).expect("JSON");
    assert_eq!(line["level"], "fatal");
    assert_eq!(line["environment-variable"], "ETCD_NAME");
    assert_eq!(
        line["msg"],
        "conflicting environment variable is shadowed by corresponding command-line flag (either unset environment variable or disable flag))"
    );
}

#[test]
fn a_refused_setting_is_no_fatal_error() {
    let scratch = Scratch::new("not-fatal");
    for flag in ["--client-cert-auth", "--peer-cert-file=none", "--auth-token=jwt", "--join"] {
        let end = Launch::new(&scratch.data()).flags(&[flag]).end();
        assert_eq!(end.code(), 1, "{flag}");
        let log = end.log();
        assert!(log.contains("failed to start") && !log.contains(r#""level":"fatal""#), "{log}");
    }
}

#[test]
fn check_config_judges_godebug_as_a_start_does() {
    let scratch = Scratch::new("godebug-check");
    let flags = ["check-config", "--auto-tls", "--listen-metrics-urls=https://127.0.0.1:0"];
    for (godebug, code) in [("tlskex=pq", 1), ("fips140=on", 0)] {
        let end = Launch::bare(scratch.path()).flags(&flags).env("GODEBUG", godebug).end();
        assert_eq!(end.code(), code, "{godebug}");
    }
}

#[test]
fn a_cluster_that_does_not_fit_its_member_is_rejected() {
    let scratch = Scratch::new("bootstrap");
    for (flags, expected) in [
        (
            &["--name=q", "--initial-cluster=n=http://127.0.0.1:1"][..],
            "couldn't find local name \"q\" in the initial cluster configuration",
        ),
        (
            &["--initial-cluster=default=http://127.0.0.1:1"],
            "--initial-cluster has default=http://127.0.0.1:1 but missing from --initial-advertise-peer-urls=http://localhost:2380",
        ),
    ] {
        let end = Launch::new(&scratch.data()).flags(flags).end();
        assert_eq!(end.code(), 1);
        assert_eq!(end.errors().len(), 2);
        for error in end.errors() {
            assert!(error.starts_with(expected), "{error}");
        }
        let messages: Vec<Value> =
            end.lines.iter().map(|line| serde_json::from_str(line).expect("JSON")).collect();
        let [.., error, fatal] = &messages[..] else { panic!("{}", end.log()) };
        assert_eq!((&error["level"], &error["msg"]), (&"error".into(), &"bootstrap failed".into()));
        assert_eq!((&fatal["level"], &fatal["msg"]), (&"fatal".into(), &"failed to start".into()));
    }
}

#[test]
fn environment_and_file_stand_for_flags() {
    let scratch = Scratch::new("config");
    let config = scratch.join("etcd.yaml");
    let text = format!(
        "name: from-file\ndata-dir: {}\nlisten-client-urls: http://127.0.0.1:0\nadvertise-client-urls: http://127.0.0.1:7\nlisten-peer-urls: http://127.0.0.1:0\nquota-backend-bytes: 123456789\n",
        scratch.join("yaml").display()
    );
    fs::write(&config, text).expect("write");
    let path = config.to_str().expect("UTF-8");
    // With a configuration file, flags and environment variables are ignored.
    let server = Launch::bare(scratch.path())
        .flags(&["--config-file", path, "--name=from-flag"])
        .env("ETCD_QUOTA_BACKEND_BYTES", "1")
        .start();
    let listed = &members(&server.client(), false).expect("a list")[0];
    assert_eq!(listed.name, "from-file");
    assert_eq!(listed.client_urls, ["http://127.0.0.1:7"]);
    assert_eq!(server.client().status().db_size_quota, 123_456_789);
    server.terminate();

    let server = Launch::bare(scratch.path())
        .flags(&["--name=from-flag"])
        .env("ETCD_DATA_DIR", scratch.join("env").to_str().expect("UTF-8"))
        .env("ETCD_LISTEN_CLIENT_URLS", "http://127.0.0.1:0")
        .env("ETCD_ADVERTISE_CLIENT_URLS", "http://127.0.0.1:8")
        .env("ETCD_LISTEN_PEER_URLS", "http://127.0.0.1:0")
        .env("ETCD_NOPE", "1")
        .start();
    assert_eq!(members(&server.client(), false).expect("a list")[0].name, "from-flag");
    let end = server.terminate();
    assert!(end.log().contains("unrecognized environment variable"), "{}", end.log());
    assert!(scratch.join("env/member/snap/db").exists());

    fs::write(&config, "discovery-config: {token: t}\n").expect("write");
    let end = bare(&scratch, &["--config-file", path]);
    assert_eq!(end.code(), 1);
    assert_eq!(end.errors(), ["both --discovery-token and --discovery-endpoints must be set"]);
}

#[test]
fn without_a_directory_it_is_named_after_the_member() {
    let scratch = Scratch::new("default-dir");
    let server = Launch::bare(scratch.path())
        .flags(&[
            "--name=n1",
            "--listen-client-urls=http://127.0.0.1:0",
            "--advertise-client-urls=http://127.0.0.1:2379",
            "--listen-peer-urls=http://127.0.0.1:0",
        ])
        .start();
    assert!(scratch.join("n1.etcd/member/wal").exists());
    server.terminate();
}

#[test]
fn a_port_belongs_to_one_server() {
    let scratch = Scratch::new("twice");
    let server = Launch::new(&scratch.data()).start();
    let end = Launch::at(&scratch.join("other"), &server.address).end();
    assert_eq!(end.code(), 1);
    let expected = format!("listen tcp {}: bind: address already in use", server.address);
    assert_eq!(end.errors(), [expected.clone(), expected]);
    assert!(!scratch.join("other").exists(), "a server without a port made files");
}

#[test]
fn the_directory_is_laid_out_as_etcds() {
    let scratch = Scratch::new("layout");
    let launch = Launch::new(&scratch.data());
    let server = launch.start();
    server.client().put(b"k", b"v").expect("put");
    let running = [
        "drwx------ .",
        "drwx------ member",
        "drwx------ member/snap",
        "-rw------- member/snap/db",
        "drwx------ member/wal",
        "-rw------- member/wal/0.tmp",
        "-rw------- member/wal/0000000000000000-0000000000000000.wal",
    ];
    eventually("the spare segment", || scratch.data().join("member/wal/0.tmp").exists());
    assert_eq!(layout(&scratch.data()), running);
    let segment = "member/wal/0000000000000000-0000000000000000.wal";
    let len = fs::metadata(scratch.data().join(segment)).expect("stat").len();
    assert_eq!(len, 64_000_000);
    server.terminate();
    let mut stopped: Vec<_> = running.into_iter().filter(|line| !line.ends_with(".tmp")).collect();
    stopped.insert(2, "-rw------- member/index-cache");
    assert_eq!(layout(&scratch.data()), stopped);

    let wal = scratch.join("wal");
    let flag = format!("--wal-dir={}", wal.display());
    let server = Launch::new(&scratch.join("apart")).flags(&[&flag]).start();
    assert!(wal.join("0000000000000000-0000000000000000.wal").exists());
    assert!(!scratch.join("apart/member/wal").exists());
    server.terminate();
}

/// The permissions and names of everything in a directory.
fn layout(dir: &Path) -> Vec<String> {
    fn visit(dir: &Path, name: &str, lines: &mut Vec<String>) {
        let path = dir.join(name);
        let metadata = fs::metadata(&path).expect("stat");
        let mode = metadata.permissions().mode();
        let bits: String = (0..9)
            .rev()
            .map(|bit| if mode >> bit & 1 == 0 { '-' } else { char::from(b"xwr"[bit % 3]) })
            .collect();
        lines.push(format!("{}{bits} {name}", if metadata.is_dir() { 'd' } else { '-' }));
        if metadata.is_dir() {
            for entry in fs::read_dir(&path).expect("list") {
                let entry = entry.expect("list").file_name().into_string().expect("UTF-8");
                let name = if name == "." { entry } else { format!("{name}/{entry}") };
                visit(dir, &name, lines);
            }
        }
    }
    let mut lines = Vec::new();
    visit(dir, ".", &mut lines);
    lines.sort_by(|a, b| a.split_once(' ').map(|a| a.1).cmp(&b.split_once(' ').map(|b| b.1)));
    lines
}

#[test]
fn a_signal_stops_the_member_after_all_data_is_on_disk() {
    let scratch = Scratch::new("signals");
    // The backend is written only when the server stops.
    let launch = Launch::new(&scratch.data()).flags(&["--backend-batch-interval=1h"]);
    for (signal, name) in [(Signal::TERM, "terminated"), (Signal::INT, "interrupt")] {
        let server = launch.start();
        server.client().put(name.as_bytes(), b"v").expect("put");
        let end = server.signal(signal);
        assert_eq!(end.signal(), Some(signal.as_raw()));
        let line = end.lines.iter().find(|line| line.contains("received signal")).expect("a line");
        let line: Value = serde_json::from_str(line).expect("JSON");
        assert_eq!(line["msg"], "received signal; shutting down");
        assert_eq!(line["signal"], name);
        let db = fs::read(scratch.join("data/member/snap/db")).expect("read");
        let is_found = db.windows(name.len()).any(|bytes| bytes == name.as_bytes());
        assert!(is_found, "{name} is not in the backend");
        assert!(!scratch.join("data/member/wal/0.tmp").exists());
    }
}

/// The socket at which systemd receives notifications.
struct Systemd(UnixDatagram);

impl Systemd {
    /// Returns the socket, and a command line that reports to it.
    fn supervise(scratch: &Scratch, launch: Launch) -> (Self, Launch) {
        let path = scratch.join("notify");
        let socket = UnixDatagram::bind(&path).expect("bind");
        socket.set_read_timeout(Some(PATIENCE)).expect("a time limit");
        (Self(socket), launch.env("NOTIFY_SOCKET", path.to_str().expect("UTF-8")))
    }

    fn receive(&self) -> String {
        let mut message = [0; 4096];
        let len = self.0.recv(&mut message).expect("a notification in time");
        String::from_utf8_lossy(&message[..len]).into_owned()
    }

    /// Skips other reports of a status, and returns the first message with this beginning.
    fn wait_for(&self, prefix: &str) -> String {
        for _ in 0..120 {
            let message = self.receive();
            if message.starts_with(prefix) {
                return message;
            }
            assert!(message.starts_with("STATUS="), "{message:?} came before {prefix:?}");
        }
        panic!("no message begins with {prefix:?}");
    }
}

#[test]
fn systemd_gives_a_start_more_time_and_is_notified_when_it_serves_and_when_it_stops() {
    let scratch = Scratch::new("notify");
    Launch::new(&scratch.data()).start().terminate();
    // Startup blocks while the database is locked.
    let database = fs::File::open(scratch.join("data/member/snap/db")).expect("open");
    database.lock().expect("lock");
    let (systemd, launch) = Systemd::supervise(&scratch, Launch::new(&scratch.data()));
    let server = launch.start_waiting();
    systemd.wait_for("STATUS=reading the data directory\nEXTEND_TIMEOUT_USEC=");
    drop(database);
    eventually("the end of the start", || systemd.wait_for("STATUS=") == "STATUS=");
    assert_eq!(systemd.receive(), "READY=1");
    server.terminate();
    assert_eq!(systemd.receive(), "STOPPING=1");
}

#[test]
fn systemd_gives_no_more_time_to_a_member_that_waits_for_others() {
    // With self-healing, a member also queries its own URL.
    let closed = Port::reserve();
    let local_url = format!("http://{}", closed.address());
    let cluster = format!("--initial-cluster=default={local_url},other=unix://absent:1");
    let advertised = format!("--initial-advertise-peer-urls={local_url}");
    for (flag, status) in [
        ("--self-heal=false", "STATUS=waiting for a quorum"),
        ("--self-heal", "STATUS=self-heal: this member has no data"),
    ] {
        let scratch = Scratch::new("notify-waits");
        let launch = Launch::new(&scratch.data()).flags(&[&cluster, &advertised, flag]);
        let (systemd, launch) = Systemd::supervise(&scratch, launch);
        let _server = launch.start_waiting();
        assert_eq!(systemd.wait_for(status).lines().count(), 1, "{flag}");
    }
}

#[test]
fn a_shortened_database_ends_the_member_by_sigbus_after_a_line_in_all_outputs() {
    let scratch = Scratch::new("sigbus");
    let launch = Launch::new(&scratch.data());
    let server = launch.start();
    server.client().put(b"key", &[1; 100_000]).expect("put");
    server.terminate();
    let path = scratch.join("file.log");
    let outputs = format!("--log-outputs=stderr,{}", path.display());
    // No commit may extend the file again.
    let flags = [&outputs, "--enable-log-rotation", "--backend-batch-interval=1h"];
    let server = launch.flags(&flags).under(WITHOUT_CORE).start();
    let mut connection = TcpStream::connect(&server.address).expect("connect");
    let database = fs::File::options().write(true).open(scratch.join("data/member/snap/db"));
    database.and_then(|file| file.set_len(0)).expect("truncate");
    let body = r#"{"key":"a2V5"}"#;
    let head =
        format!("POST /v3/kv/range HTTP/1.1\r\nHost: etcd\r\nContent-Length: {}", body.len());
    // This fails if another read has already crashed the member.
    let _ = write!(connection, "{head}\r\n\r\n{body}");
    let end = server.wait();
    assert_eq!(end.signal(), Some(Signal::BUS.as_raw()), "{}", end.log());
    let line = line_about_sigbus(&end.log());
    assert!(line["cause"].as_str().is_some_and(|cause| cause.contains("was shortened")), "{line}");
    assert_eq!(line_about_sigbus(&fs::read_to_string(path).expect("read")), line);
}

#[test]
fn a_sigbus_from_another_process_is_not_blamed_on_the_database() {
    let scratch = Scratch::new("sigbus-sent");
    let end = Launch::new(&scratch.data()).under(WITHOUT_CORE).start().signal(Signal::BUS);
    assert_eq!(end.signal(), Some(Signal::BUS.as_raw()), "{}", end.log());
    let line = line_about_sigbus(&end.log());
    assert!(
        line["cause"].as_str().is_some_and(|cause| cause.contains("another process")),
        "{line}"
    );
}

/// Runs a program that leaves no core dump.
const WITHOUT_CORE: &[&str] = &["sh", "-c", r#"ulimit -c 0 && exec "$0" "$@""#];

fn line_about_sigbus(log: &str) -> Value {
    let lines = log.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let matching: Vec<Value> = lines.filter(|line| line["signal"] == "bus error").collect();
    let [line] = &matching[..] else { panic!("not one line about SIGBUS:\n{log}") };
    assert_eq!(line["level"], "fatal");
    line.clone()
}

#[test]
fn a_link_to_standard_output_is_not_rotated() {
    let scratch = Scratch::new("log-link");
    let link = scratch.join("link.log");
    let file = scratch.join("output");
    std::os::unix::fs::symlink("/dev/stdout", &link).expect("a link");
    fs::write(&file, vec![b'\n'; 1 << 20]).expect("a full file");
    let outputs = format!("--log-outputs=stderr,{}", link.display());
    let flags = [&outputs, "--enable-log-rotation", r#"--log-rotation-config-json={"maxsize":1}"#];
    let shell = ["sh", "-c", r#"exec "$@" >>"$0""#, file.to_str().expect("UTF-8")];
    let end = Launch::new(&scratch.data()).flags(&flags).under(&shell).start().terminate();
    assert!(link.is_symlink());
    assert_eq!(fs::read_to_string(file).expect("read").trim(), end.log());
}

#[test]
fn the_log_format_matches_zap() {
    let scratch = Scratch::new("log");
    let end = Launch::new(&scratch.data()).start().terminate();
    for line in &end.lines {
        let line: Value = serde_json::from_str(line).expect("JSON");
        for key in ["level", "ts", "caller", "msg"] {
            assert!(line[key].is_string(), "no {key} in {line}");
        }
        let level = line["level"].as_str().expect("a level");
        assert!(["debug", "info", "warn", "error", "fatal"].contains(&level), "{line}");
    }
    let path = scratch.join("file.log");
    let outputs = format!("--log-outputs=stderr,{}", path.display());
    let end = Launch::new(&scratch.data()).flags(&[&outputs]).start().terminate();
    assert_eq!(fs::read_to_string(path).expect("read"), end.log() + "\n");
    let unknown = bare(&scratch, &["--log-level=loud"]);
    assert!([1, 2].contains(&unknown.code()));
}

#[test]
fn godebug_http2debug_logs_request_headers() {
    let scratch = Scratch::new("http2debug");
    let field = "http2: decoded hpack field header field \":path\" = \"/etcdserverpb.KV/Put\"";
    for (value, expected) in [("http2debug=2", true), ("gctrace=0,http2debug=2", true), ("", false)]
    {
        let server = Launch::new(&scratch.data()).env("GODEBUG", value).start();
        server.client().put(b"key", b"value").expect("put");
        let end = server.terminate();
        assert_eq!(end.lines.iter().any(|line| line.ends_with(field)), expected, "{value}");
    }
}

#[test]
fn clients_may_come_through_a_socket_file() {
    let scratch = Scratch::new("unix");
    let path = scratch.join("s");
    let url = format!("unix://{}", path.display());
    let flags = ["--listen-client-urls", &url];
    let server = Launch::new(&scratch.data()).flags(&flags).start();
    assert_eq!(server.address, path.to_str().expect("UTF-8"));
    let response = get_over_socket(&path, "/health");
    assert!(response.ends_with("{\"health\":\"true\",\"reason\":\"\"}"), "{response}");
    // The socket file of a server that was killed does not prevent the next startup.
    server.kill();
    assert!(path.exists());
    let server = Launch::new(&scratch.data()).flags(&flags).start();
    let response = get_over_socket(&path, "/health");
    assert!(response.ends_with("{\"health\":\"true\",\"reason\":\"\"}"), "{response}");
    server.terminate();
    assert!(!path.exists(), "the socket was left behind");
}

fn get_over_socket(path: &Path, url_path: &str) -> String {
    use std::io::Read;
    let mut stream = UnixStream::connect(path).expect("connect");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    write!(stream, "GET {url_path} HTTP/1.1\r\nHost: etcd\r\nConnection: close\r\n\r\n")
        .expect("send");
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("a response in time");
    text
}

#[test]
fn only_the_hard_limit_on_descriptors_counts() {
    let scratch = Scratch::new("descriptors");
    let server = Launch::new(&scratch.data()).under(&["prlimit", "--nofile=100:1000"]).start();
    assert_eq!(server.metrics().get("process_max_fds"), Some(&1000.0));
}
