//! Tests what `etcdctl doctor` learns from a member about its settings and its next start.

use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::process::Command;
use std::thread;

use serde_json::{Value, json};
use testkit::etcd::{Authority, Cluster, Launch, Server, with};
use testkit::{Host, Scratch, eventually};

use crate::live_settings::set;
use crate::standby::etcdctl;
use crate::support::{assert_contains, code_and_text, configure, make_pipe, with_client_tls};

/// The checks that depend on the speed of the machine are left out.
const DOCTOR: &str = "doctor --observe=1s --skip=disk,network,elections,lag,hashes";

fn doctor_at(endpoint: &str, flags: &[String]) -> (i32, String) {
    let mut command = Command::new(testkit::program("etcdctl"));
    command.env_clear().args(["--endpoints", endpoint, "--command-timeout=30s"]);
    code_and_text(command.args(flags).args(DOCTOR.split(' ')))
}

fn review(server: &Server) -> Value {
    serde_json::from_str(&server.page("/debug/settings?review")).expect("JSON")
}

#[test]
fn a_missing_protection_is_a_warning_only_if_other_members_have_it() {
    let mut cluster = Cluster::start("doctor-protection", 3, &[]);
    let (code, report) = code_and_text(&mut etcdctl(&cluster, 0..1, DOCTOR));
    assert_eq!(code, 0, "{report}");
    for name in ["self-healing", "auto-free", "the access log"] {
        assert_contains(&report, &format!("INFO protection: {name} is off on n"));
    }
    assert_contains(&report, "settings, restart\n");
    assert_contains(&report, "The cluster is not fully protected.");
    assert!(cluster.server(0).metrics()["etcd_server_disk_available_bytes"] > 0.0);

    cluster.stop(2);
    let log = format!("--access-log={}", cluster.data(2).with_extension("log").display());
    let launch = cluster.launch(2, 3, "existing");
    cluster.insert(2, launch.flags(&["--self-heal", "--auto-free-retention=5m", &log]).start());
    let (code, report) = code_and_text(&mut etcdctl(&cluster, 0..1, DOCTOR));
    assert_ne!(code, 0, "{report}");
    for flag in ["self-heal", "access-log"] {
        assert_contains(&report, &format!("WARNING settings: the members differ in --{flag}\n"));
    }
    let mut gaps = report.lines().filter(|line| line.starts_with("INFO protection"));
    assert!(gaps.clone().count() == 3 && gaps.all(|line| !line.contains("n2")), "{report}");
}

#[test]
fn each_file_that_would_stop_the_next_start_is_found_while_the_member_serves() {
    let scratch = Scratch::new("doctor-restart");
    let authority = Authority::new(&scratch);
    for (name, serial) in [("server", 1), ("other", 2)] {
        authority.sign(name, serial);
    }
    authority.revoke(&[]);
    fs::copy(scratch.join("other.key"), scratch.join("token.key")).expect("a file");
    let lines = "data-dir: data\naccess-log: logs/access\nlisten-peer-urls: https://127.0.0.1:0\n\
        auth-token: jwt,priv-key=token.key,sign-method=ES256\npeer-transport-security: \
        {cert-file: server.crt, key-file: server.key, trusted-ca-file: ca.crt, crl-file: revoked.crl}";
    let server = configure(&scratch, lines).start();
    let errors = || review(&server)["start_errors"].to_string();
    let read = |name: &str| fs::read_to_string(scratch.join(name)).expect("a file");
    let config = read("etcd.yml");
    for (name, contents, cause) in [
        ("server.crt", Some(read("other.crt")), "does not match"),
        ("server.key", None, "server.key"),
        ("ca.crt", Some(String::new()), "ca.crt"),
        ("revoked.crl", Some("text".to_owned()), "revoked.crl"),
        ("token.key", None, "--auth-token"),
        ("logs", Some(String::new()), "cannot open the access log"),
        ("etcd.yml", None, "etcd.yml"),
        ("etcd.yml", Some(format!("{config}max-wals: [1")), "line"),
        ("etcd.yml", Some(format!("{config}heartbeat-interval: 500")), "election-timeout"),
        ("etcd.yml", Some(config.replace("data-dir: data", "data-dir: new")), "no WAL for new"),
    ] {
        assert_eq!(errors(), "[]");
        let [path, saved] = [name, "saved"].map(|name| scratch.join(name));
        fs::rename(&path, &saved).expect("a rename");
        if let Some(contents) = contents {
            fs::write(&path, contents).expect("a file");
        }
        assert_contains(&errors(), cause);
        let _ = fs::remove_file(&path);
        fs::rename(&saved, &path).expect("a rename");
    }

    set(&server, &json!({"auto-free-retention": "5m"}));
    assert_eq!(review(&server)["changed_by_restart"], json!(["auto-free-retention"]));

    // Nothing writes to these pipes.
    for name in ["server.key", "etcd.yml"] {
        fs::remove_file(scratch.join(name)).expect("a file");
        make_pipe(&scratch.join(name));
        assert_contains(&errors(), "has become a pipe");
    }
    let (code, report) = doctor_at(&format!("http://{}", server.address), &[]);
    assert_eq!(code, 2, "{report}");
    assert_contains(&report, "CRITICAL restart: default would not serve again after a restart");
    assert_eq!(server.terminate().log().matches("starting with peer TLS").count(), 1);
}

#[test]
fn a_member_that_its_peers_would_not_accept_again_is_found_while_it_is_connected() {
    let scratch = Scratch::new("doctor-peers");
    let authority = Authority::new(&scratch);
    let host = Host::reserve();
    let address = |number: u8| host.address(4000 + u16::from(number));
    let url = |number: u8| format!("https://{}", address(number));
    authority.revoke(&[]);
    let launches = [0, 1].map(|number| {
        let name = format!("n{number}");
        authority.sign_for(&name, number + 1, address(number).split(':').next().expect("a host"));
        let flags = [
            format!("--name={name}"),
            format!("--initial-cluster=n0={},n1={}", url(0), url(1)),
            format!("--listen-peer-urls={}", url(number)),
            format!("--initial-advertise-peer-urls={}", url(number)),
            format!("--peer-cert-file={}", authority.path(&format!("{name}.crt"))),
            format!("--peer-key-file={}", authority.path(&format!("{name}.key"))),
            format!("--peer-trusted-ca-file={}", authority.path("ca.crt")),
            format!("--peer-crl-file={}", authority.path("revoked.crl")),
        ];
        with(Launch::new(&scratch.join(&name)), &flags)
    });
    let [server, _peer] = thread::scope(|scope| {
        let starts = launches.each_ref().map(|launch| scope.spawn(|| launch.start()));
        starts.map(|start| start.join().expect("a start"))
    });
    let errors = || review(&server)["start_errors"].to_string();
    let wait_for_rejection = || {
        let is_rejected = || errors().contains("no peer accepts a new connection: n1: ");
        eventually("a rejection", || is_rejected().then_some(()));
    };
    assert_eq!(errors(), "[]");
    authority.revoke(&[1]);
    wait_for_rejection();
    authority.revoke(&[]);
    assert_eq!(errors(), "[]");
    // This replaces the file of the CA.
    Authority::new(&scratch);
    wait_for_rejection();
}

#[test]
fn the_doctor_names_its_own_expired_certificate() {
    let scratch = Scratch::new("doctor-certificate");
    let authority = Authority::new(&scratch);
    authority.sign("server", 1);
    authority.sign_until("admin", 2020);
    let server = with_client_tls(Launch::new(&scratch.data()), &authority).start();
    let flags = [("cacert", "ca.crt"), ("cert", "admin.crt"), ("key", "admin.key")]
        .map(|(flag, file)| format!("--{flag}={}", authority.path(file)));
    let (_, report) = doctor_at(&format!("https://{}", server.address), &flags);
    assert_contains(&report, "CRITICAL certificates: the certificate \"admin\" has expired");
    assert_contains(&report, &format!("this client has it in {}", authority.path("admin.crt")));
}

#[test]
fn a_unit_is_checked_with_the_rights_of_its_user_and_the_directories_of_systemd() {
    let units = Scratch::new("doctor-units");
    let check = |data_dir: &str, lines: &str| {
        let unit = units.join("etcd.service");
        let command = format!("ExecStart=/usr/bin/etcd --data-dir={data_dir}");
        fs::write(&unit, format!("[Service]\nUser=nobody\n{command}{lines}")).expect("a file");
        let mut check = Command::new(env!("CARGO_BIN_EXE_etcd"));
        code_and_text(check.arg("check-config").arg(format!("--unit={}", unit.display())))
    };
    assert_eq!(
        check("/var/lib/no-such-member/data", "\nStateDirectory=no-such-member"),
        (0, "{\"problems\":[],\"starts\":true}\n".into())
    );
    let read_only = units.join("read-only");
    fs::DirBuilder::new().mode(0o555).create(&read_only).expect("a directory");
    let data_dir = format!("{}/data", read_only.display());
    let (code, report) = check(&data_dir, "");
    assert_contains(&report, &data_dir);
    // Only root can take on another user. For others, the answer is unknown.
    assert_eq!(code, i32::from(rustix::process::geteuid().is_root()), "{report}");
}
