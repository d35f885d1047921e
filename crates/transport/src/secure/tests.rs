//! Tests of handshakes over the loopback address, with certificates that are made by the tests.

use std::path::PathBuf;
use std::time::Duration;

use testkit::Scratch;
use testkit::authority::{Authority, HERE, params};
use tls::Version::{V12, V13};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::{Call, Connections, PeerUrl};

/// The name of all CAs, so that only their keys tell them apart.
const AUTHORITY: &str = "peers";

fn write(dir: &Scratch, name: &str, text: &str) -> PathBuf {
    let path = dir.join(name);
    std::fs::write(&path, text).expect("a file");
    path
}

/// The files of a member that has a certificate of `issuer` for these names, and trusts the CA
/// `trusted`.
fn issue(
    issuer: &Authority,
    dir: &Scratch,
    name: &str,
    names: &[&str],
    trusted: &Authority,
) -> Options {
    let mut expected = params("member", names);
    // A certificate that names no purposes is good for both directions.
    expected.extended_key_usages.clear();
    let (cert, key) = issuer.sign(&expected);
    let mut options = Options::default();
    options.cert = Some(write(dir, &format!("{name}.crt"), &cert));
    options.key = Some(write(dir, &format!("{name}.key"), &key));
    options.trusted_ca = Some(write(dir, &format!("{name}-ca.crt"), &trusted.pem));
    options
}

/// Connects `client` to `server` at `host`, and sends a few bytes each way. Returns the results of
/// the server and of the client.
fn exchange(server: &Tls, client: &Tls, host: &str) -> (io::Result<()>, io::Result<()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let serving = async {
            let (stream, _) = listener.accept().await?;
            let accepted = server.accept(stream).await;
            let (mut stream, _) = accepted.map_err(|refused| refused.error)?;
            let mut bytes = [0; 4];
            stream.read_exact(&mut bytes).await?;
            assert_eq!(&bytes, b"ping");
            stream.write_all(b"pong").await?;
            stream.flush().await
        };
        let calling = async {
            let stream = TcpStream::connect(address).await?;
            let mut stream = client.connect(host, stream).await?;
            stream.write_all(b"ping").await?;
            stream.flush().await?;
            let mut bytes = [0; 4];
            stream.read_exact(&mut bytes).await?;
            assert_eq!(&bytes, b"pong");
            Ok(())
        };
        testkit::in_time("a handshake", async { tokio::join!(serving, calling) }).await
    })
}

#[test]
fn members_of_one_authority_speak() {
    let dir = Scratch::new("tls");
    let authority = Authority::new(AUTHORITY);
    let [one, two] = ["one", "two"].map(|name| issue(&authority, &dir, name, HERE, &authority));
    let limited = |options: &Options, min, max| {
        let mut options = options.clone();
        (options.min_version, options.max_version) = (Some(min), Some(max));
        options
    };
    let cases = [(V12, V12), (V12, V13), (V13, V13)];
    for (min, max) in cases {
        let server = Tls::new(&limited(&one, min, max)).expect("a server");
        let client = Tls::new(&two).expect("a client");
        for host in ["localhost", "127.0.0.1"] {
            let (served, called) = exchange(&server, &client, host);
            served.expect("served");
            called.expect("called");
        }
    }
    let new = Tls::new(&limited(&one, V13, V13)).expect("a server");
    let old = Tls::new(&limited(&two, V12, V12)).expect("a client");
    let (served, called) = exchange(&new, &old, "localhost");
    assert!(served.is_err() && called.is_err(), "versions that do not meet");
}

#[test]
fn untrusted_certificates_are_rejected_on_both_sides() {
    let dir = Scratch::new("tls");
    let local = Authority::new(AUTHORITY);
    let remote = Authority::new(AUTHORITY);
    let load = |files: &Options| Tls::new(files).expect("files that fit");
    let member = load(&issue(&local, &dir, "member", HERE, &local));
    let untrusted = load(&issue(&remote, &dir, "stranger", HERE, &local));
    let (served, called) = exchange(&member, &untrusted, "localhost");
    assert!(served.is_err() && called.is_err(), "a client of another authority");
    let (served, called) = exchange(&untrusted, &member, "localhost");
    assert!(served.is_err() && called.is_err(), "a server of another authority");
    let elsewhere = ["elsewhere.invalid", "192.0.2.1"];
    let elsewhere = load(&issue(&local, &dir, "elsewhere", &elsewhere, &local));
    let (_, called) = exchange(&elsewhere, &member, "localhost");
    assert!(called.is_err(), "a server that is not who was called");
}

#[test]
fn a_peer_address_must_match_its_certificate() {
    let dir = Scratch::new("tls");
    let authority = Authority::new(AUTHORITY);
    let load = |name: &str, names: &[&str]| {
        Tls::new(&issue(&authority, &dir, name, names, &authority)).expect("files that fit")
    };
    let server = load("server", HERE);
    let cases = [
        (vec!["127.0.0.1"], true),
        (vec!["localhost"], true),
        (vec!["192.0.2.1", "localhost"], true),
        (vec![], true),
        (vec!["192.0.2.1"], false),
    ];
    for (names, is_good) in cases {
        let client = load("client", &names);
        let (served, _) = exchange(&server, &client, "localhost");
        assert_eq!(served.is_ok(), is_good, "{names:?}: {served:?}");
    }
}

#[test]
fn a_certificate_is_replaced_while_the_member_runs() {
    let dir = Scratch::new("tls");
    let authority = Authority::new(AUTHORITY);
    let elsewhere = issue(&authority, &dir, "server", &["elsewhere.invalid"], &authority);
    let server = Tls::new(&elsewhere).expect("a server");
    let client = issue(&authority, &dir, "client", HERE, &authority);
    let client = Tls::new(&client).expect("a client");
    assert!(exchange(&server, &client, "localhost").1.is_err());
    issue(&authority, &dir, "server", HERE, &authority);
    exchange(&server, &client, "localhost").1.expect("the new certificate");
}

#[test]
fn unusable_tls_files_are_reported() {
    let dir = Scratch::new("tls");
    let authority = Authority::new(AUTHORITY);
    let good = issue(&authority, &dir, "good", HERE, &authority);
    let other = issue(&authority, &dir, "other", HERE, &authority);
    let empty = write(&dir, "empty", "");
    let broken = write(&dir, "broken", "-----BEGIN CERTIFICATE-----\nAAAA\n");
    let missing = dir.join("missing");
    let with = |change: &dyn Fn(&mut Options)| {
        let mut files = good.clone();
        change(&mut files);
        files
    };
    let cases = [
        (with(&|files| files.cert = Some(missing.clone())), &missing, "no such file"),
        (with(&|files| files.cert = Some(empty.clone())), &empty, "tls: "),
        (with(&|files| files.cert = Some(broken.clone())), &broken, "tls: "),
        (with(&|files| files.key = Some(missing.clone())), &missing, "no such file"),
        (with(&|files| files.key = Some(empty.clone())), &empty, "tls: "),
        (with(&|files| files.key.clone_from(&other.key)), &dir.join("other.key"), "does not match"),
        (with(&|files| files.trusted_ca = Some(missing.clone())), &missing, "no such file"),
        (with(&|files| files.trusted_ca = Some(empty.clone())), &empty, "no certificate in the CA"),
    ];
    for (files, path, reason) in cases {
        let text = Tls::new(&files).expect_err(reason).to_string();
        assert!(text.contains(&*path.to_string_lossy()) && text.contains(reason), "{text}");
    }
}

#[test]
fn invalid_handshakes_are_rejected() {
    let dir = Scratch::new("tls");
    let authority = Authority::new(AUTHORITY);
    let server = Tls::new(&issue(&authority, &dir, "server", HERE, &authority));
    let server = server.expect("a server");
    let hello = [0x16, 3, 1, 0xff, 0xff, 1, 0xff, 0xff, 0xff];
    for bytes in [b"GET /members HTTP/1.1\r\n\r\n".as_slice(), &hello, &[0; 64], b""] {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let served = runtime.expect("a runtime").block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let address = listener.local_addr().expect("an address");
            let mut client = TcpStream::connect(address).await.expect("connect");
            let (stream, _) = listener.accept().await.expect("accept");
            client.write_all(bytes).await.expect("write");
            client.shutdown().await.expect("shutdown");
            server.accept(stream).await.map(drop).map_err(|refused| refused.error)
        });
        assert!(served.is_err(), "{bytes:?}");
    }
}

/// Sends requests over pooled connections, and replaces the trusted CA of one side. The requests
/// must fail after a while.
async fn distrust_takes_effect(is_at_server: bool) {
    let dir = Scratch::new("tls");
    let authority = Authority::new(AUTHORITY);
    let load = |name, trusted: &Authority| {
        Tls::new(&issue(&authority, &dir, name, HERE, trusted)).expect("valid files")
    };
    let server = load("server", &authority);
    let client = load("client", &authority);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("https://{}", listener.local_addr().expect("an address"));
    let acceptor = server.clone();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let Ok((mut stream, _)) = acceptor.accept(socket).await else { continue };
            tokio::spawn(async move {
                while stream.read(&mut [0; 1000]).await? > 0 {
                    stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await?;
                }
                io::Result::Ok(())
            });
        }
    });
    let connections = Connections::new(Some(&client));
    let call = Call::get(PeerUrl::parse(&url).expect("a URL"), "/", testkit::PATIENCE);
    connections.send(call.clone()).await.expect("an answer");
    let changed = if is_at_server { &server } else { &client };
    changed.replace(&load("changed", &Authority::new(AUTHORITY)));
    // Skips most of the ten seconds after which connections are replaced.
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(9)).await;
    tokio::time::resume();
    testkit::eventually_async("a refusal", async || connections.send(call.clone()).await.is_err())
        .await;
}

#[tokio::test]
async fn new_files_of_either_side_take_effect_on_pooled_connections() {
    distrust_takes_effect(true).await;
    distrust_takes_effect(false).await;
}
