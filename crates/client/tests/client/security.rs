//! TLS, with certificates that are made in the test. The members themselves use plain text behind a
//! TLS port.

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use client::{Client, Config, Error, Tls, TlsFailure};
use rcgen::date_time_ymd;
use testkit::authority::{Authority, params};
use testkit::etcd::embedded::Endpoints as _;
use testkit::{Port, Scratch, eventually_async};
use tls::{Acceptor, Options};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::task::JoinHandle;

use crate::support::{SHORT_TIMEOUT, connect_fast, run, single_member, start, timeout_with_reason};

/// Makes a certificate for these names. Returns the files with the certificate and its key.
fn sign(scratch: &Scratch, authority: &Authority, names: &[&str]) -> (PathBuf, PathBuf) {
    write_pair(scratch, authority.sign(&params("", names)))
}

fn write_pair(scratch: &Scratch, (certificate, key): (String, String)) -> (PathBuf, PathBuf) {
    (write(scratch, &certificate), write(scratch, &key))
}

fn write(scratch: &Scratch, text: &str) -> PathBuf {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let path = scratch.join(&format!("{}.pem", NEXT.fetch_add(1, Ordering::Relaxed)));
    fs::write(&path, text).expect("a file");
    path
}

/// A port that uses TLS, and forwards connections to a member.
struct TlsProxy {
    address: String,
    task: JoinHandle<()>,
}

impl TlsProxy {
    /// `trusted` is the CA that must have signed the clients' certificates.
    async fn new(
        (cert, key): (PathBuf, PathBuf),
        trusted: Option<PathBuf>,
        target: String,
    ) -> Self {
        let mut options = Options::default();
        options.cert = Some(cert);
        options.key = Some(key);
        options.client_cert_auth = trusted.is_some();
        options.trusted_ca = trusted;
        let acceptor = Acceptor::new(&options, &["h2"]).expect("good files");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        let task = tokio::spawn(async move {
            loop {
                let (socket, _) = listener.accept().await.expect("a connection");
                let acceptor = acceptor.clone();
                let target = target.clone();
                tokio::spawn(async move {
                    let Ok(mut socket) = acceptor.accept(socket).await else { return };
                    let mut member = TcpStream::connect(target).await.expect("the member");
                    let _ = copy_bidirectional(&mut socket, &mut member).await;
                });
            }
        });
        Self { address, task }
    }

    fn endpoint(&self) -> String {
        format!("https://{}", self.address)
    }
}

impl Drop for TlsProxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Returns the reason why a client can't use this endpoint, and checks its cause.
async fn rejection(endpoint: &str, tls: Option<Tls>, cause: TlsFailure) -> String {
    let config = Config::new([endpoint]).tls(tls.unwrap_or_default());
    let client = connect_fast(config.first_connection_timeout(Duration::MAX)).await;
    // The call has no timeout, so it ends only because of the reason.
    let error = client.get("k").await.expect_err("they do not go together");
    let Error::Unreachable { reason } = error else { panic!("{error:?}") };
    let failure = client.last_connect_error().expect("a failure");
    assert_eq!(failure.tls_failure(), Some(cause), "{reason}");
    reason
}

/// Does the same for a reason that could be temporary, which does not end a call before its
/// timeout.
async fn transient_failure_reason(endpoint: &str, tls: Option<Tls>) -> String {
    let config = Config::new([endpoint]);
    let client = connect_fast(config.tls(tls.unwrap_or_default())).await;
    timeout_with_reason(&client).await.to_string()
}

#[test]
fn calls_watches_and_streams_go_over_tls() {
    run(async {
        let (cluster, direct) = single_member().await;
        let authority = Authority::new("CA");
        let scratch = &Scratch::new("client-tls");
        let trusted = write(scratch, &authority.pem);
        let server = sign(scratch, &authority, &["127.0.0.1"]);
        let front = TlsProxy::new(server, Some(trusted.clone()), cluster.address(0)).await;
        let (cert, key) = sign(scratch, &authority, &["ann"]);
        let tls = Tls::new().authorities(&trusted).certificate(cert, key);
        // For an address without a scheme, the client uses its TLS settings.
        for endpoint in [front.endpoint(), front.address.clone()] {
            let client = Client::connect(Config::new([endpoint]).tls(tls.clone())).await;
            let client = client.expect("a client");
            let mut watcher = client.watch("k").await.expect("a watcher");
            let value = vec![b'v'; 1 << 20];
            client.put("k", value.clone()).await.expect("put");
            let received = watcher.next().await.expect("a response").expect("an event");
            assert_eq!(received.events[0].kv.as_ref().expect("a key").value, value);
            assert_eq!(client.get("k").await.expect("get").kvs[0].value, value);
            client.status(&front.endpoint()).await.expect("status");
        }
        // Endpoints with and without TLS can be mixed.
        let both = [front.endpoint(), cluster.endpoint(0)];
        let client = Client::connect(Config::new(both).tls(tls)).await.expect("a client");
        for _ in 0..4 {
            client.get("k").await.expect("get");
        }
        direct.get("k").await.expect("get");
    });
}

#[test]
fn certificates_come_from_memory_and_keys_are_never_shown() {
    run(async {
        let cluster = start(1);
        let authority = Authority::new("CA");
        let scratch = &Scratch::new("client-tls");
        let server = sign(scratch, &authority, &["127.0.0.1"]);
        let trusted = write(scratch, &authority.pem);
        let front = TlsProxy::new(server, Some(trusted.clone()), cluster.address(0)).await;
        let (cert, key) = authority.sign(&params("ann", &[]));
        let from_memory = Tls::new().certificate_pem(cert.clone(), key.clone());
        let in_memory = from_memory.clone().authorities_pem(authority.pem.clone());
        // The last setting counts, whether it is a file or not.
        let mixed = from_memory.authorities_pem("nonsense").authorities(trusted);
        let key_line = key.lines().nth(1).expect("a line of the key");
        let key_numbers = format!("{:?}", key_line.as_bytes());
        for tls in [in_memory, mixed] {
            let config = Config::new([front.endpoint()]).tls(tls);
            let client = Client::connect(config.clone()).await.expect("a client");
            client.put("k", "v").await.expect("put");
            let debug_output = format!("{config:?} {client:?}");
            assert!(!debug_output.contains(key_line));
            assert!(!debug_output.contains(key_numbers.trim_matches(['[', ']'])));
        }

        let (_, other_key) = authority.sign(&params("bob", &[]));
        let error = Tls::new().certificate_pem(cert, other_key).check().expect_err("another key");
        let expected = "tls: private key does not match public key of <certificate in memory> (<key in memory>)";
        assert_eq!(error.to_string(), expected);
        let error = Tls::new().authorities_pem("").check().expect_err("no authority");
        assert_eq!(
            error.to_string(),
            "tls: no certificate in the CA bundle (<CA bundle in memory>)"
        );
    });
}

#[test]
fn a_socket_speaks_tls_under_the_name_of_its_file() {
    run(async {
        let cluster = start(1);
        let authority = Authority::new("CA");
        let scratch = &Scratch::new("client-tls");
        let (cert, key) = sign(scratch, &authority, &["localhost"]);
        let mut options = Options::default();
        options.cert = Some(cert);
        options.key = Some(key);
        let acceptor = Acceptor::new(&options, &["h2"]).expect("good files");
        let path = scratch.join("localhost:7");
        let listener = UnixListener::bind(&path).expect("a socket");
        let target = cluster.address(0);
        let server = tokio::spawn(async move {
            let (socket, _) = listener.accept().await.expect("a connection");
            let mut socket = acceptor.accept(socket).await.expect("a handshake");
            let mut member = TcpStream::connect(target).await.expect("the member");
            let _ = copy_bidirectional(&mut socket, &mut member).await;
        });
        let tls = Tls::new().authorities(write(scratch, &authority.pem));
        let config = Config::new([format!("unixs://{}", path.display())]).tls(tls);
        let client = Client::connect(config).await.expect("a client");
        client.put("k", "v").await.expect("put");
        server.abort();
    });
}

#[test]
fn a_rejection_names_its_cause() {
    run(async {
        let cluster = start(1);
        let authority = Authority::new("CA");
        let scratch = &Scratch::new("client-tls");
        let target = cluster.address(0);
        let trusted = write(scratch, &authority.pem);
        let tls = || Some(Tls::new().authorities(&trusted));
        let good = sign(scratch, &authority, &["127.0.0.1"]);
        let front = |server, clients| TlsProxy::new(server, clients, target.clone());

        let plaintext = front(good.clone(), None).await;
        let untrusted_ca = write(scratch, &Authority::new("another CA").pem);
        let untrusted_ca = Some(Tls::new().authorities(&untrusted_ca));
        let reason =
            rejection(&plaintext.endpoint(), untrusted_ca, TlsFailure::UnknownAuthority).await;
        assert!(reason.contains("x509: certificate signed by unknown authority"), "{reason}");
        assert!(reason.contains("CA bundle"), "{reason}");

        let reason = transient_failure_reason(&format!("http://{}", plaintext.address), None).await;
        assert!(reason.contains("perhaps since it wants TLS"), "{reason}");
        let reason = transient_failure_reason(&format!("https://{target}"), tls()).await;
        assert!(reason.contains("authentication handshake failed"), "{reason}");

        let other = front(sign(scratch, &authority, &["example.org"]), None).await;
        let reason = rejection(&other.endpoint(), tls(), TlsFailure::WrongHost).await;
        assert!(reason.contains("doesn't contain any IP SANs"), "{reason}");
        assert!(reason.ends_with("a name of the server that is in its certificate"), "{reason}");
        let misnamed = tls().map(|tls| tls.server_name("example.net"));
        let reason = rejection(&other.endpoint(), misnamed, TlsFailure::WrongHost).await;
        assert!(reason.ends_with("a name of the server that is in its certificate"), "{reason}");
        let named = tls().map(|tls| tls.server_name("example.org"));
        let config = Config::new([other.endpoint()]).tls(named.expect("it was given"));
        Client::connect(config).await.expect("a client").get("k").await.expect("get");

        let mut old = params("", &["127.0.0.1"]);
        old.not_before = date_time_ymd(2001, 1, 1);
        old.not_after = date_time_ymd(2002, 1, 1);
        let old = front(write_pair(scratch, authority.sign(&old)), None).await;
        let reason = rejection(&old.endpoint(), tls(), TlsFailure::Expired).await;
        assert!(reason.contains("certificate has expired or is not yet valid"), "{reason}");
        let insecure_config = Config::new([old.endpoint()]).tls(Tls::new().skip_verification());
        Client::connect(insecure_config).await.expect("a client").get("k").await.expect("get");

        let closed = front(good, Some(trusted.clone())).await;
        let reason = rejection(&closed.endpoint(), tls(), TlsFailure::CertificateRequired).await;
        assert!(reason.contains("certificate required"), "{reason}");
        let (cert, key) = sign(scratch, &Authority::new("another CA"), &["ann"]);
        let unknown = tls().map(|tls| tls.certificate(cert, key));
        let reason = rejection(&closed.endpoint(), unknown, TlsFailure::Alert).await;
        assert!(reason.ends_with("its log says why"), "{reason}");
    });
}

#[test]
fn unusable_tls_files_are_reported_immediately() {
    run(async {
        let scratch = Scratch::new("client");
        let authority = Authority::new("CA");
        let other = Authority::new("CA");
        let (cert, _) = sign(&scratch, &authority, &["ann"]);
        let (_, key) = sign(&scratch, &other, &["bob"]);
        let closed = Port::reserve();
        let nowhere = scratch.join("none");
        for (tls, expected) in [
            (Tls::new().authorities(&nowhere), "no such file or directory"),
            (Tls::new().certificate(&cert, ""), "KeyFile and CertFile must both be present"),
            (Tls::new().certificate(&cert, &key), "private key does not match public key"),
        ] {
            let config = Config::new([format!("https://{}", closed.address())]).tls(tls);
            let error = Client::connect(config).await.expect_err("a file of no use");
            assert!(matches!(error, Error::Tls(_)), "{error:?}");
            assert!(error.to_string().contains(expected), "{error}");
        }
    });
}

#[test]
fn certificates_are_replaced_while_the_client_lives() {
    run(async {
        let cluster = start(1);
        let scratch = &Scratch::new("client-tls");
        let before = Authority::new("CA");
        let after = Authority::new("CA");
        let target = cluster.address(0);
        let trusted = write(scratch, &before.pem);
        let old = TlsProxy::new(sign(scratch, &before, &["127.0.0.1"]), None, target.clone()).await;
        let client =
            connect_fast(Config::new([old.endpoint()]).tls(Tls::new().authorities(&trusted))).await;
        client.get("k").await.expect("get");
        let new = TlsProxy::new(sign(scratch, &after, &["127.0.0.1"]), None, target).await;
        client.set_endpoints([new.endpoint()]).expect("an endpoint");
        let short_timeout_client = client.with_timeout(SHORT_TIMEOUT);
        eventually_async("the new certificate to be rejected", async || {
            let error = short_timeout_client.get("k").await.expect_err("a stranger").to_string();
            error.contains("unknown authority")
        })
        .await;
        fs::write(&trusted, &after.pem).expect("a file");
        eventually_async("the new CA to be trusted", async || {
            client.with_timeout(Duration::from_secs(5)).get("k").await.ok()
        })
        .await;
    });
}
