//! `--discovery-srv`, with a name server that the test runs itself.

use std::net::TcpListener;
use std::process::Command;

use dial::mock::{record, serve};
use dial::srv;
use testkit::process::output_of;

/// A port that never responds, and its URL.
fn unresponsive_port() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    (listener, url)
}

#[test]
fn srv_records_replace_the_endpoints() {
    let [(listener, discovered_url), (_listener, configured_url)] =
        [unresponsive_port(), unresponsive_port()];
    let port = listener.local_addr().expect("an address").port();
    let dns = serve([("_etcd-client-b._tcp.a.test", record("127.0.0.1", port))]).expect("a server");
    let errors = |flags: &[&str]| {
        let output = output_of(
            Command::new(env!("CARGO_BIN_EXE_etcdctl"))
                .env_clear()
                .env(srv::SERVERS_VARIABLE, &dns)
                .args(["endpoint", "health", "--command-timeout=10ms", "-d", "a.test"])
                // These timeouts do not limit the lookup.
                .args(["--dial-timeout=1ns", "--endpoints", &configured_url])
                .args(flags),
        );
        assert_eq!(output.code, 1, "{output:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    let text = errors(&["--discovery-srv-name=b"]);
    assert!(text.contains(&format!("{discovered_url} is unhealthy")), "{text}");

    let text = errors(&["--discovery-srv-name=b", "--insecure-discovery=false"]);
    assert!(
        text.contains(&format!("ignoring discovered insecure endpoint {discovered_url:?}")),
        "{text}"
    );
    assert!(text.contains(&format!("{configured_url} is unhealthy")), "{text}");

    let [secure, insecure] = ["-ssl", ""]
        .map(|ssl| format!("lookup _etcd-client{ssl}._tcp.a.test on {dns}: no such host"));
    assert_eq!(errors(&[]), format!("Error: dns lookup errors: {secure} and {insecure}\n"));
}
