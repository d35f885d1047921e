//! Tests of flags, environment variables and configuration files as users write them.

use std::fs;

use testkit::Scratch;
use testkit::etcd::Launch;

/// The configuration file with which k3s and RKE2 start etcd, including the values that they leave
/// empty.
#[test]
fn a_configuration_file_can_set_every_option() {
    let scratch = Scratch::new("file");
    let text = "\
advertise-client-urls: http://127.0.0.1:2379
client-transport-security:
  cert-file: \"\"
  client-cert-auth: false
data-dir: data
election-timeout: 5e3
heartbeat-interval: \"500\"
initial-cluster-state: \"\"
listen-client-urls: http://127.0.0.1:0
listen-peer-urls: http://127.0.0.1:0
log-outputs: []
name: n1
peer-transport-security:
";
    fs::write(scratch.join("config"), text).expect("a file");
    let server =
        Launch::bare(scratch.path()).flags(&["--config-file=config", "--name=other"]).start();
    server.client().put(b"k", b"v").expect("a write");
    let end = server.terminate();
    for part in ["loaded server configuration", r#""name":"n1""#, r#""election-timeout":"5s""#] {
        assert!(end.log().contains(part), "{part} is not in\n{}", end.log());
    }
}

/// The environment variables that OpenShift's pods and the official image set.
#[test]
fn environment_variables_can_set_every_option() {
    let scratch = Scratch::new("environment");
    let mut launch = Launch::bare(scratch.path());
    for (name, value) in [
        ("ETCD_VERSION", "v3.5.9"),
        ("ETCD_IMAGE", "quay.io/x@sha256:0"),
        ("ETCD_DATA_DIR", "data"),
        ("ETCD_NAME", ""),
        ("ETCD_LOG_LEVEL", "INFO"),
        ("ETCD_SOCKET_REUSE_ADDRESS", "true"),
        ("ETCD_LISTEN_CLIENT_URLS", "http://127.0.0.1:0"),
        ("ETCD_ADVERTISE_CLIENT_URLS", "http://127.0.0.1:2379"),
        ("ETCD_LISTEN_PEER_URLS", "http://127.0.0.1:0"),
    ] {
        launch = launch.env(name, value);
    }
    let end = launch.start().terminate();
    let log = end.log();
    assert!(log.contains(r#""environment-variable":"ETCD_IMAGE=quay.io/x@sha256:0""#), "{log}");
    assert!(log.contains(r#""variable-name":"ETCD_DATA_DIR""#), "{log}");
    assert!(!log.contains("ETCD_NAME"), "{log}");
}

#[test]
fn one_start_reports_all_errors() {
    let scratch = Scratch::new("wrong");
    let text = "cert-file: a\npre-vote: maybe\nsnapshot-count: many\n";
    fs::write(scratch.join("config"), text).expect("a file");
    let end = Launch::bare(scratch.path()).flags(&["--config-file", "config"]).end();
    assert_eq!(end.code(), 1);
    for part in ["line 2: pre-vote", "maybe", "line 3: snapshot-count", "many", "0 or more"] {
        assert!(end.log().contains(part), "{part} is not in\n{}", end.log());
    }
    let end = Launch::bare(scratch.path()).flags(&["--discovery-token=a", "--logger=b"]).end();
    assert_eq!(
        end.errors(),
        [
            "unknown logger option \"b\"; both --discovery-token and --discovery-endpoints must be set"
        ]
    );
}

#[test]
fn the_log_goes_to_all_outputs_with_times_of_the_zone() {
    let scratch = Scratch::new("outputs");
    let file = scratch.join("logs/etcd.log");
    let outputs = format!("--log-outputs={},stderr", file.display());
    let flags = [outputs.as_str(), "--enable-log-rotation"];
    let end =
        Launch::new(&scratch.data()).flags(&flags).env("TZ", "Asia/Kolkata").start().terminate();
    let text = fs::read_to_string(&file).expect("a log");
    assert!(text.starts_with(&end.log()), "{text}\nis not\n{}", end.log());
    assert!(text.lines().all(|line| line.contains(r#"+0530","caller""#)), "{text}");
}
