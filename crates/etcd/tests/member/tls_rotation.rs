//! Tests certificates and revocation lists that change while a server runs, at each of its ports.

use std::fs;

use testkit::etcd::{Authority, Launch, with};
use testkit::{Host, Scratch};

use crate::support::with_client_tls;

#[test]
fn a_revoked_certificate_opens_no_port() {
    let scratch = Scratch::new("tls-revoked");
    let authority = Authority::new(&scratch);
    for (name, serial) in [("server", 1), ("good", 2), ("bad", 3)] {
        authority.sign(name, serial);
    }
    authority.revoke(&[]);
    let host = Host::reserve();
    let url = |port: u16| format!("https://{}", host.address(port));
    let crl = authority.path("revoked.crl");
    let flags = [
        authority.flags(""),
        authority.flags("peer-"),
        vec![
            format!("--client-crl-file={crl}"),
            format!("--peer-crl-file={crl}"),
            format!("--listen-client-urls={}", url(4001)),
            format!("--listen-client-http-urls={}", url(4002)),
            format!("--listen-metrics-urls={}", url(4003)),
            format!("--listen-peer-urls={}", url(4004)),
        ],
    ]
    .concat();
    let server = with(Launch::new(&scratch.data()), &flags).start();
    let at = |port: u16| host.address(port);
    let [good, bad] = ["good", "bad"]
        .map(|name| (authority.client(Some(name), "h2"), authority.client(Some(name), "http/1.1")));
    // Whether a client is accepted at the gRPC, HTTP, metrics and peer ports.
    let is_accepted = |(calls, pages): &(testkit::etcd::TlsClient, testkit::etcd::TlsClient)| {
        let calls = calls.connect(&at(4001)).is_ok_and(|client| client.get(b"a").is_ok());
        let pages = [(4002, "/health"), (4003, "/metrics"), (4004, "/members")]
            .map(|(port, page)| pages.is_served(&at(port), page));
        [&[calls][..], &pages].concat()
    };
    assert_eq!((is_accepted(&good), is_accepted(&bad)), (vec![true; 4], vec![true; 4]));
    authority.revoke(&[3]);
    // Both clients resume their TLS sessions.
    assert_eq!((is_accepted(&good), is_accepted(&bad)), (vec![true; 4], vec![false; 4]));
    let end = server.terminate();
    let text = r#""error":"transport: certificate serial 03 revoked""#;
    assert_eq!(end.log().matches(text).count(), 4, "{}", end.log());
}

#[test]
fn a_new_certificate_is_shown_without_a_restart() {
    let scratch = Scratch::new("tls-rotation");
    let authority = Authority::new(&scratch);
    authority.sign("server", 1);
    authority.sign("client", 2);
    let server = with_client_tls(Launch::new(&scratch.data()), &authority).start();
    let client = || authority.client(Some("client"), "http/1.1");
    assert!(client().is_served(&server.address, "/health"));
    // A half-written file changes nothing, and is logged.
    let path = authority.path("server.crt");
    let pem = fs::read(&path).expect("a file");
    fs::write(&path, &pem[..pem.len() / 2]).expect("a file");
    assert!(client().is_served(&server.address, "/health"));
    authority.sign("server", 4);
    // Another CA takes over, for the certificates of both the server and the clients.
    let later = Scratch::new("tls-rotation-later");
    let other = Authority::new(&later);
    other.sign("server", 5);
    other.sign("client", 6);
    for name in ["server.crt", "server.key", "ca.crt"] {
        fs::copy(other.path(name), authority.path(name)).expect("a copy");
    }
    assert!(other.client(Some("client"), "http/1.1").is_served(&server.address, "/health"));
    let old = client().get(&server.address, "/health");
    assert_eq!(old, Err("remote error: tls: unknown certificate authority".to_owned()));
    let end = server.terminate();
    assert!(end.log().contains("failed to create peer certificate; "), "{}", end.log());
}
