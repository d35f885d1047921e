//! Tests with mocks of a proxy and a peer on loopback. `0.0.0.0` reaches them too, but has a proxy.

use http::{HeaderMap, Response};
use testkit::{PATIENCE, in_time};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpSocket};

use super::*;

const PEER: &str = "HTTP/1.1 200 OK\r\nContent-Length: 11\r\n\r\n{\"OK\":true}";
const EMPTY: &str = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
const DENIED: &str = "HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n";

/// A server with one response to `CONNECT`, and one to all else. An empty one closes.
async fn serve(to_connect: &'static str, to_others: &'static str) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut stream = BufReader::new(stream);
                let mut head = String::new();
                while let Ok(1..) = stream.read_line(&mut head).await {
                    if head.ends_with("\r\n\r\n") {
                        let is_connect = std::mem::take(&mut head).starts_with("CONNECT");
                        let response = if is_connect { to_connect } else { to_others };
                        if response.is_empty() || stream.write(response.as_bytes()).await.is_err() {
                            break;
                        }
                    }
                }
            });
        }
    });
    port
}

async fn open_through(proxy: u16, peer: u16) -> io::Result<Dialed> {
    let proxy = format!("me:s3cret@127.0.0.1:{proxy}");
    let proxies = Proxies::new(|name| (name == "HTTP_PROXY").then(|| proxy.clone()));
    let url = PeerUrl::parse(&format!("http://0.0.0.0:{peer}")).expect("a URL");
    in_time("a connection", open(&proxies, &url, None, PATIENCE)).await
}

fn closed_port() -> (TcpSocket, u16) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let port = socket.local_addr().expect("an address").port();
    (socket, port)
}

#[tokio::test]
async fn a_peer_is_reached_only_through_its_proxy() {
    let (_socket, closed) = closed_port();
    let peer = serve("", PEER).await;
    let error = open_through(closed, peer).await.err().expect("no direct connection");
    assert_ne!(error.kind(), io::ErrorKind::ConnectionRefused, "the peer is running");
    for (to_connect, is_forwarded) in [(EMPTY, false), (DENIED, true), ("", true)] {
        let dialed = open_through(serve(to_connect, PEER).await, peer).await.expect(to_connect);
        assert_eq!(dialed.forward.is_some(), is_forwarded, "{to_connect}");
    }
}

#[tokio::test]
async fn errors_of_a_forwarding_proxy_are_not_taken_for_those_of_the_peer() {
    let (_socket, closed) = closed_port();
    let dialed = open_through(serve(DENIED, PEER).await, closed).await.expect("a connection");
    let forward = dialed.forward.expect("forwarded");
    let mut headers = HeaderMap::new();
    assert_eq!(forward.prepare("/raft", &mut headers), format!("http://0.0.0.0:{closed}/raft"));
    assert_eq!(headers["proxy-authorization"], "Basic bWU6czNjcmV0");
    assert!(!format!("{forward:?} {headers:?}").contains("bWU6"));
    for (status, name, value, is_from_peer) in [
        (403, "x-etcd-cluster-id", "1", true),
        (404, "content-type", "text/plain", true),
        (403, "content-type", "text/plain", false),
        (502, "via", "proxy", false),
        (413, "content-type", "text/html; charset=utf-8", false),
    ] {
        let response = Response::builder().status(status).header(name, value).body(());
        assert_eq!(forward.check(&response.expect("a response")).is_ok(), is_from_peer, "{status}");
    }
}
