//! Peers that do not complete the handshake correctly.

use std::time::Duration;

use testkit::authority::{Authority, HERE, params};
use tls::{Acceptor, Connector};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::pairs::{TestDir, exchange, issue_options, run};

fn server(dir: &TestDir) -> (Acceptor, Connector) {
    let authority = Authority::new("CA");
    let server = issue_options(dir, "server", &params("server", HERE), &authority, &authority);
    let client = Connector::new(&server, &["h2"]).expect("a client");
    (Acceptor::new(&server, &["h2"]).expect("a server"), client)
}

/// Sends these bytes to the server and nothing more. Returns the server's error and its response.
fn send(bytes: &[u8]) -> (String, Vec<u8>) {
    let dir = TestDir::new();
    let (server, _) = server(&dir);
    run(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let client_task = async {
            let mut client = TcpStream::connect(address).await.expect("connect");
            client.write_all(bytes).await.expect("write");
            client.shutdown().await.expect("shutdown");
            let mut response = Vec::new();
            let _ = client.read_to_end(&mut response).await;
            response
        };
        let serving = async {
            let (socket, _) = listener.accept().await.expect("accept");
            server.accept(socket).await.expect_err("no handshake").error.to_string()
        };
        tokio::join!(serving, client_task)
    })
}

#[test]
fn invalid_handshakes_are_reported_with_go_error_texts() {
    let no_handshake = "tls: first record does not look like a TLS handshake".to_owned();
    assert_eq!(send(b"GET /version HTTP/1.1\r\n\r\n"), (no_handshake.clone(), Vec::new()));
    assert_eq!(send(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"), (no_handshake, Vec::new()));
    assert_eq!(send(b""), ("EOF".to_owned(), Vec::new()));
    assert_eq!(send(&[22]).0, "EOF");
    assert_eq!(send(&[22, 3, 1, 0, 100, 1, 0, 0, 96]).0, "EOF");
    // A record above the size limit, and a handshake message without end.
    assert_eq!(
        send(&[22, 3, 1, 0xff, 0xff, 1, 0xff, 0xff, 0xff]).0,
        "tls: oversized record received"
    );
    let endless = [&[22, 3, 1, 0x40, 0, 1, 0xff, 0xff, 0xff][..], &[0; 0x4000 - 4]].concat();
    assert!(send(&endless.repeat(100)).0.starts_with("tls: "));
}

#[test]
fn a_slow_client_is_disconnected_and_blocks_no_others() {
    let dir = TestDir::new();
    let (server, client) = server(&dir);
    let short_timeout_server = server.clone().with_timeout(Duration::from_millis(50));
    let long_timeout_server = server.clone().with_timeout(Duration::from_secs(3600));
    run(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        for partial_hello in [&[][..], &[22], &[22, 3, 1, 0, 100, 1, 0, 0, 96, 3]] {
            let stall = async || {
                let mut slow = TcpStream::connect(address).await.expect("connect");
                slow.write_all(partial_hello).await.expect("write");
                (slow, listener.accept().await.expect("accept").0)
            };
            let (_slow, socket) = stall().await;
            let refused = short_timeout_server.accept(socket).await;
            assert_eq!(refused.expect_err("no handshake").error.to_string(), "i/o timeout");
            let (_slow, socket) = stall().await;
            tokio::select! {
                biased;
                ended = long_timeout_server.accept(socket) => panic!("{ended:?}"),
                outcome = exchange(&server, &client, "localhost") => {
                    assert_eq!(outcome.client_text(), "served");
                }
            }
        }
    });
}

#[test]
fn a_client_detects_a_server_without_tls() {
    let dir = TestDir::new();
    let (_, client) = server(&dir);
    let text = run(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let server_task = async {
            let (mut socket, _) = listener.accept().await.expect("accept");
            socket.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.expect("write");
            let _ = socket.read(&mut [0; 1024]).await;
        };
        let socket = TcpStream::connect(address).await.expect("connect");
        let (connect_to, ()) = tokio::join!(client.connect("localhost", socket), server_task);
        connect_to.expect_err("no handshake").to_string()
    });
    assert_eq!(text, "tls: first record does not look like a TLS handshake");
}

/// A record with a ClientHello of TLS 1.3 that has these groups, key shares and last extension.
fn client_hello(groups: &[u8], key_shares: &[u8], last_extension: &[u8]) -> Vec<u8> {
    let with_len = |bytes: &[u8]| [&(bytes.len() as u16).to_be_bytes(), bytes].concat();
    let extension = |kind: u8, body: &[u8]| [vec![0, kind], with_len(body)].concat();
    let extensions = [
        // The version, the groups, signatures with P-256, and sessions with a key exchange.
        extension(43, &[2, 3, 4]),
        extension(10, &with_len(groups)),
        extension(13, &with_len(&[4, 3])),
        extension(45, &[1, 1]),
        extension(51, &with_len(key_shares)),
        last_extension.to_vec(),
    ];
    // The legacy version, the random, no session ID, one suite, and no compression.
    let start = [&[3, 3][..], &[7; 32], &[0, 0, 2, 0x13, 1, 1, 0]].concat();
    let message =
        [vec![1, 0], with_len(&[start, with_len(&extensions.concat())].concat())].concat();
    [vec![22, 3, 3], with_len(&message)].concat()
}

/// OpenSSL does this with a session from etcd, if our suite has another hash than etcd's.
#[test]
fn a_second_hello_may_withdraw_its_session() {
    // The extension `pre_shared_key`, with a ticket of one byte, its age, and a binder.
    let session = [&[0, 41, 0, 44, 0, 7, 0, 1, 9, 0, 0, 0, 0, 0, 33, 32][..], &[9; 32]].concat();
    let key_share = [&[0, 29, 0, 32][..], &[9; 32]].concat();
    // The first hello has no key share, so the server asks for another.
    let (error, _) = send(
        &[client_hello(&[0, 29], &[], &session), client_hello(&[0, 29], &key_share, &[])].concat(),
    );
    assert_eq!(error, "EOF", "the server accepts both, and waits for the client's Finished");
}

#[test]
fn an_invalid_server_name_does_not_change_the_choice_of_the_curve() {
    const X25519: u8 = 29;
    const P384: u8 = 24;
    const P521: u8 = 25;
    let name = [0, 0, 0, 8, 0, 6, 0, 0, 3, b'a', b':', b'1'];
    for [first, second] in [[X25519, P384], [P384, X25519], [X25519, P521], [P521, X25519]] {
        let (_, response) = send(&client_hello(&[0, first, 0, second], &[], &name));
        // This extension of a HelloRetryRequest asks for a key share of one group.
        let request = [0, 51, 0, 2, 0, first];
        assert!(response.windows(6).any(|bytes| bytes == request), "{response:?}");
    }
}
