//! Tests of handshakes over the loopback address, with certificates that are made by the tests.

use std::fs;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SanType};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::{Call, Connections, PeerUrl};

/// A temporary folder that is deleted at the end of the test.
struct Folder(PathBuf);

impl Folder {
    fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let name = format!("transport-tls-{}-{number}", std::process::id());
        let path = std::env::temp_dir().join(name);
        fs::create_dir_all(&path).expect("a folder");
        Self(path)
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.0.join(name);
        fs::write(&path, text).expect("a file");
        path
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// A certificate authority.
struct Authority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Self {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).expect("a certificate").pem();
        Self { pem, issuer: Issuer::new(params, key) }
    }

    /// A certificate for these names, and its key.
    fn sign(&self, names: &[SanType]) -> (String, String) {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::default();
        params.subject_alt_names = names.to_vec();
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        (certificate.pem(), key.serialize_pem())
    }

    /// The files of a member that has a certificate of this authority and trusts the authority `trusted`.
    fn files(&self, folder: &Folder, name: &str, names: &[SanType], trusted: &Self) -> TlsFiles {
        let (cert, key) = self.sign(names);
        TlsFiles {
            cert: folder.write(&format!("{name}.crt"), &cert),
            key: folder.write(&format!("{name}.key"), &key),
            trusted_ca: folder.write(&format!("{name}-ca.crt"), &trusted.pem),
            min: TlsVersion::V12,
            max: TlsVersion::V13,
        }
    }
}

fn dns(name: &str) -> SanType {
    SanType::DnsName(name.try_into().expect("a name"))
}

fn address(address: [u8; 4]) -> SanType {
    SanType::IpAddress(Ipv4Addr::from(address).into())
}

/// The names of the loopback address.
fn here() -> Vec<SanType> {
    vec![dns("localhost"), address([127, 0, 0, 1])]
}

/// Connects `client` to `server` at `host`, and sends a few bytes each way. Returns the results of the server and of
/// the client.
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
        tokio::join!(serving, calling)
    })
}

#[test]
fn members_of_one_authority_speak() {
    let folder = Folder::new();
    let authority = Authority::new();
    let [one, two] = ["one", "two"].map(|name| authority.files(&folder, name, &here(), &authority));
    let cases = [
        (TlsVersion::V12, TlsVersion::V12),
        (TlsVersion::V12, TlsVersion::V13),
        (TlsVersion::V13, TlsVersion::V13),
    ];
    for (min, max) in cases {
        let server = Tls::load(&TlsFiles { min, max, ..one.clone() }).expect("a server");
        let client = Tls::load(&two).expect("a client");
        for host in ["localhost", "127.0.0.1"] {
            let (served, called) = exchange(&server, &client, host);
            served.expect("served");
            called.expect("called");
        }
    }
    let new = Tls::load(&TlsFiles { min: TlsVersion::V13, ..one.clone() }).expect("a server");
    let old = Tls::load(&TlsFiles { max: TlsVersion::V12, ..two }).expect("a client");
    let (served, called) = exchange(&new, &old, "localhost");
    assert!(served.is_err() && called.is_err(), "versions that do not meet");
}

#[test]
fn untrusted_certificates_are_refused_on_both_sides() {
    let folder = Folder::new();
    let ours = Authority::new();
    let theirs = Authority::new();
    let load = |files: &TlsFiles| Tls::load(files).expect("files that fit");
    let member = load(&ours.files(&folder, "member", &here(), &ours));
    let stranger = load(&theirs.files(&folder, "stranger", &here(), &ours));
    let (served, called) = exchange(&member, &stranger, "localhost");
    assert!(served.is_err() && called.is_err(), "a client of another authority");
    let (served, called) = exchange(&stranger, &member, "localhost");
    assert!(served.is_err() && called.is_err(), "a server of another authority");
    let elsewhere = [dns("elsewhere.invalid"), address([192, 0, 2, 1])];
    let elsewhere = load(&ours.files(&folder, "elsewhere", &elsewhere, &ours));
    let (_, called) = exchange(&elsewhere, &member, "localhost");
    assert!(called.is_err(), "a server that is not who was called");
}

#[test]
fn a_peer_address_must_match_its_certificate() {
    let folder = Folder::new();
    let authority = Authority::new();
    let load = |name: &str, names: &[SanType]| {
        Tls::load(&authority.files(&folder, name, names, &authority)).expect("files that fit")
    };
    let server = load("server", &here());
    let cases = [
        (vec![address([127, 0, 0, 1])], true),
        (vec![dns("localhost")], true),
        (vec![address([192, 0, 2, 1]), dns("localhost")], true),
        (vec![], true),
        (vec![address([192, 0, 2, 1])], false),
    ];
    for (names, is_good) in cases {
        let client = load("client", &names);
        let (served, _) = exchange(&server, &client, "localhost");
        assert_eq!(served.is_ok(), is_good, "{names:?}: {served:?}");
    }
}

#[test]
fn a_certificate_is_replaced_while_the_member_runs() {
    let folder = Folder::new();
    let authority = Authority::new();
    let elsewhere = authority.files(&folder, "server", &[dns("elsewhere.invalid")], &authority);
    let server = Tls::load(&elsewhere).expect("a server");
    let client = authority.files(&folder, "client", &here(), &authority);
    let client = Tls::load(&client).expect("a client");
    assert!(exchange(&server, &client, "localhost").1.is_err());
    authority.files(&folder, "server", &here(), &authority);
    exchange(&server, &client, "localhost").1.expect("the new certificate");
}

#[test]
fn unusable_tls_files_are_reported() {
    let folder = Folder::new();
    let authority = Authority::new();
    let good = authority.files(&folder, "good", &here(), &authority);
    let other = authority.files(&folder, "other", &here(), &authority);
    let empty = folder.write("empty", "");
    let broken = folder.write("broken", "-----BEGIN CERTIFICATE-----\nAAAA\n");
    let missing = folder.0.join("missing");
    let with = |change: &dyn Fn(&mut TlsFiles)| {
        let mut files = good.clone();
        change(&mut files);
        files
    };
    let cases = [
        (with(&|files| files.cert.clone_from(&missing)), "missing: "),
        (with(&|files| files.cert.clone_from(&empty)), "empty: tls: "),
        (with(&|files| files.cert.clone_from(&broken)), "broken: "),
        (with(&|files| files.key.clone_from(&missing)), "missing: "),
        (with(&|files| files.key.clone_from(&empty)), "empty: "),
        (
            with(&|files| files.key.clone_from(&other.key)),
            "other.key: tls: private key does not match public key",
        ),
        (with(&|files| files.trusted_ca.clone_from(&missing)), "missing: "),
        (
            with(&|files| files.trusted_ca.clone_from(&empty)),
            "empty: tls: no certificate in the CA bundle",
        ),
    ];
    for (files, expected) in cases {
        let text = Tls::load(&files).expect_err(expected).to_string();
        assert!(text.contains(expected), "{text} instead of {expected}");
    }
}

#[test]
fn invalid_handshakes_are_refused() {
    let folder = Folder::new();
    let authority = Authority::new();
    let server = Tls::load(&authority.files(&folder, "server", &here(), &authority));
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

/// Asks over kept connections, and replaces the trusted authority of one side. The questions must fail after a while.
async fn distrust_takes_effect(is_at_server: bool) {
    const LIMIT: Duration = Duration::from_secs(60);
    let folder = Folder::new();
    let authority = Authority::new();
    let load = |name, trusted: &Authority| {
        Tls::load(&authority.files(&folder, name, &here(), trusted)).expect("valid files")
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
    let call = Call::get(PeerUrl::parse(&url).expect("a URL"), "/", LIMIT);
    connections.send(call.clone()).await.expect("an answer");
    let changed = if is_at_server { &server } else { &client };
    changed.replace(&load("changed", &Authority::new()));
    let mut ticks = tokio::time::interval(Duration::from_millis(100));
    let asking = async {
        while connections.send(call.clone()).await.is_ok() {
            ticks.tick().await;
        }
    };
    tokio::time::timeout(LIMIT, asking).await.expect("a refusal");
}

#[tokio::test]
async fn new_files_of_either_side_take_effect_on_kept_connections() {
    tokio::join!(distrust_takes_effect(true), distrust_takes_effect(false));
}
