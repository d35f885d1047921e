//! Tests of `dump-metrics`, with scripts and threads in place of servers.

use std::io::{BufRead, BufReader, Write};
use std::process::Command;
use std::{env, fs};

use testkit::listen;
use testkit::process::output_of;

use super::TestDir;

const EXPOSITION: &str = r#"# HELP grpc_server_handled_total All "calls".
# TYPE grpc_server_handled_total counter
grpc_server_handled_total{grpc_code="OK",grpc_method="Put"} 1
grpc_server_handled_total{grpc_code="Aborted",grpc_method="Put"} 0
# HELP etcd_network_active_peers Peers.
# TYPE etcd_network_active_peers gauge
etcd_network_active_peers{Local="a",Remote="b"} 1
etcd_network_active_peers{Local="a",Remote="c"} 1"#;

const CATALOG: &str = r#"# server version: unknown

# name: "etcd_network_active_peers"
# description: "Peers."
# type: "gauge"
etcd_network_active_peers{Local="LOCAL_NODE_ID",Remote="REMOTE_PEER_NODE_ID"}

# name: "grpc_server_handled_total"
# description: "All \"calls\"."
# type: "counter"
# gRPC codes:
#  - "Aborted"
#  - "OK"
grpc_server_handled_total{grpc_code="CODE",grpc_method="Put"}
"#;

/// Starts a server with one response, and returns the command that queries it.
fn command_for(status: &'static str, body: &'static str) -> String {
    let address = listen(move |mut stream| {
        BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
        write!(stream, "HTTP/1.1 {status}\r\n\r\n{body}")
    });
    format!("dump-metrics -addr http://{address}/metrics")
}

#[test]
fn a_scrape_becomes_a_catalog_and_other_responses_are_rejected() {
    let test_dir = TestDir::new("metrics");
    assert_eq!(
        test_dir.succeeds(&command_for("200 OK", EXPOSITION)),
        CATALOG.replace("codes:", "codes: ")
    );
    test_dir.fails_with(&command_for("200 OK", "<html>"), "no metrics");
    test_dir.fails_with(&command_for("404 Not Found", ""), "404");
}

#[test]
fn a_downloaded_server_that_fails_is_reported_and_removed() {
    let test_dir = TestDir::new("download");
    // This fake curl produces an archive whose server exits immediately, and shows whether it
    // inherited a member's environment variables.
    let curl = r#"#!/bin/sh
        mkdir release && printf '#!/bin/sh\nexit ${ETCD_WAL_DIR:-7}\n' > release/etcd
        chmod +x release/etcd && tar czf etcd.tar.gz release"#;
    test_dir.write("script", curl.as_bytes());
    // A file that this process has written can be busy, while another test's child still has it
    // open.
    let install =
        output_of(Command::new("install").current_dir(test_dir.0.path()).args(["script", "curl"]));
    assert_eq!(install.code, 0, "{install:?}");
    let temporary = test_dir.0.join("temporary");
    fs::create_dir(&temporary).expect("a folder");
    let path = format!("{}:{}", test_dir.0.path().display(), env::var("PATH").expect("PATH"));
    for (version, reason) in [("v3.6.8", "ended with exit status: 7"), ("v3/..", "takes a release")]
    {
        let mut command = test_dir.command(&format!("dump-metrics -download-ver {version}"));
        command.env("PATH", &path).env("TMPDIR", &temporary).env("ETCD_WAL_DIR", "8");
        let output = output_of(&mut command);
        assert!(String::from_utf8_lossy(&output.stderr).contains(reason), "{output:?}");
        assert_eq!(fs::read_dir(&temporary).expect("the folder").count(), 0);
    }
}
