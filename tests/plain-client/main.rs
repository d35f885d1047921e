//! Tests of the client without its default features. They start the program `etcd`, which must have
//! been built.

use std::process::Command;

use client::{Client, Config, Error, Tls, http_get};
use testkit::{PATIENCE, Port, Process, Scratch, in_time, program};

#[tokio::test]
async fn a_member_is_reached_by_its_name() {
    let scratch = Scratch::new("plain-client");
    let client_port = Port::reserve();
    let peer_port = Port::reserve();
    let client_url = format!("http://{}", client_port.address());
    let peer_url = format!("http://{}", peer_port.address());
    let mut etcd = Command::new(program("etcd"));
    etcd.arg("--data-dir").arg(scratch.join("data"));
    etcd.args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url]);
    etcd.args(["--listen-peer-urls", &peer_url]);
    let _member = Process::spawn(&mut etcd).expect("the server starts");

    let endpoint = format!("localhost:{}", client_port.number());
    let client = Client::connect(Config::new([&endpoint]).timeout(PATIENCE)).await;
    let client = client.expect("a client");
    assert_eq!(client.get("k").await.expect("get").count, 0);
    let mut watcher = client.watch("k").await.expect("a watcher");
    client.put("k", "v").await.expect("put");
    let response = in_time("the event", watcher.next()).await;
    let events = response.expect("a response").expect("an event").events;
    assert_eq!(events[0].kv.as_ref().expect("a key").value, "v");
    let page = in_time("the HTTP response", http_get(&endpoint, "/version", &Tls::new())).await;
    assert_eq!(page.expect("a page").status, 200);
}

#[tokio::test]
async fn an_endpoint_that_needs_tls_is_refused_at_once() {
    let closed = Port::reserve();
    let address = closed.address();
    let secure = format!("https://{address}");
    let plain = Client::connect(Config::new([&address])).await.expect("a client");
    for result in [
        Client::connect(Config::new([&secure])).await.map(drop),
        // The client must not fall back to plain text.
        Client::connect(Config::new([&address]).tls(Tls::new())).await.map(drop),
        plain.set_endpoints([&secure]),
        in_time("the status", plain.status(&secure)).await.map(drop),
        in_time("the page", plain.http(&secure, "/version", None)).await.map(drop),
        in_time("the page", http_get(&secure, "/version", &Tls::new())).await.map(drop),
    ] {
        let Err(Error::Tls(text)) = result else { panic!("{result:?}") };
        assert!(text.contains("feature `tls`"), "{text}");
    }
}
