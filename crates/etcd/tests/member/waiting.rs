//! Tests that a member that is not ready says why, and keeps its other clients waiting.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use testkit::etcd::{Authority, Cluster, with};
use testkit::process::output_of;
use testkit::{PATIENCE, eventually, program};

/// Waits until the doctor finds that the member at `endpoint` waits for this reason.
pub(crate) fn await_reason(endpoint: &str, flags: &[String], reason: &str) {
    let report = eventually(reason, || {
        let mut doctor = Command::new(program("etcdctl"));
        doctor.env_clear().args(["--endpoints", endpoint, "--command-timeout=2s"]).args(flags);
        let output = output_of(doctor.args(["doctor", "--observe=1s"]));
        String::from_utf8(output.stdout).ok().filter(|report| report.contains(reason))
    });
    assert!(report.contains("runs, but does not serve yet"), "{report}");
    assert!(report.contains("Keep its data") && !report.contains("replace"), "{report}");
}

/// Three members that have run, and are stopped.
fn stopped(name: &str) -> Cluster {
    let mut cluster = Cluster::start(name, 3, &[]);
    (0..3).for_each(|index| cluster.stop(index));
    cluster
}

#[test]
fn a_member_without_a_quorum_says_so_and_serves_the_clients_that_have_waited() {
    let mut cluster = stopped("waiting-quorum");
    let _first = cluster.launch(0, 3, "existing").start_waiting();
    let endpoint = cluster.endpoint(0);
    await_reason(&endpoint, &[], "waits for a quorum");
    let mut client = TcpStream::connect(endpoint.trim_start_matches("http://")).expect("a port");
    client.write_all(b"GET /version HTTP/1.0\r\n\r\n").expect("a request");
    await_reason(&endpoint, &[], "waits for a quorum");

    cluster.insert(1, cluster.launch(1, 3, "existing").start());
    client.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    let mut response = String::new();
    client.read_to_string(&mut response).expect("a response");
    assert!(response.contains("200 OK"), "{response}");
}

#[test]
fn only_a_client_with_a_certificate_learns_why_a_member_with_tls_waits() {
    let cluster = stopped("waiting-tls");
    let authority = Authority::new(&cluster.scratch);
    authority.sign_for("server", 1, &cluster.place(0).host.to_string());
    authority.sign("client", 2);
    let address = cluster.endpoint(0).trim_start_matches("http://").to_owned();
    let endpoint = format!("https://{address}");
    let urls = ["listen", "advertise"].map(|kind| format!("--{kind}-client-urls={endpoint}"));
    let launch = with(cluster.launch(0, 3, "existing"), &authority.flags(""));
    let _member = with(launch, &urls).start_waiting();
    let files = [("cacert", "ca.crt"), ("cert", "client.crt"), ("key", "client.key")];
    let flags = files.map(|(flag, name)| format!("--{flag}={}", authority.path(name)));
    await_reason(&endpoint, &flags, "waits for a quorum");

    let mut stranger = Command::new(program("etcdctl"));
    stranger.env_clear().args(["--endpoints", &endpoint, "--command-timeout=2s", &flags[0]]);
    let report = output_of(stranger.args(["doctor", "--observe=1s"])).stdout;
    assert!(String::from_utf8_lossy(&report).contains("no endpoint answers"));
}
