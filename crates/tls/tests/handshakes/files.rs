//! Invalid files, and files that are replaced while both sides run.

use std::fs;
use std::path::Path;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use testkit::authority::{Authority, HERE, params};
use tls::{Acceptor, Connector, Options};

use crate::pairs::{TestDir, exchange, issue_options, run};

#[test]
fn unusable_files_are_reported_with_go_error_texts() {
    let dir = TestDir::new();
    let authority = Authority::new("CA");
    let good = issue_options(&dir, "good", &params("good", HERE), &authority, &authority);
    let other = issue_options(&dir, "other", &params("other", HERE), &authority, &authority);
    let empty = dir.write("empty", "");
    let secret = fs::read_to_string(good.key.as_ref().expect("a key")).expect("text");
    let encrypted = secret.replace("PRIVATE", "ENCRYPTED PRIVATE").replace("\nM", "\nA");
    let encrypted = dir.write("encrypted", encrypted);
    let half = dir.write("half", &secret[..secret.len() / 2]);
    let bundle = format!("{}{}", authority.pem, authority.pem.replace("MII", "AII"));
    let bundle = dir.write("bundle", bundle);
    let text = |change: &dyn Fn(&mut Options)| {
        let mut options = good.clone();
        change(&mut options);
        let server = Acceptor::new(&options, &[]).expect_err("a server").to_string();
        assert_eq!(Connector::new(&options, &[]).expect_err("a client").to_string(), server);
        assert!(!server.contains(secret.lines().nth(1).expect("a line")), "a key in an error");
        server.replace(&format!("{}/", dir.path("").display()).replace("//", "/"), "")
    };
    let missing = || Some(dir.path("missing"));
    #[rustfmt::skip]
    let table = [
        (&(|options: &mut Options| options.cert = missing()) as &dyn Fn(&mut Options), "open missing: no such file or directory"),
        (&|options| options.trusted_ca = missing(), "open missing: no such file or directory"),
        (&|options| options.cert = Some(empty.clone()), "tls: failed to find any PEM data in certificate input (empty)"),
        (&|options| options.key = Some(half.clone()), "tls: failed to find any PEM data in key input (half)"),
        (&|options| options.key = other.key.clone(), "tls: private key does not match public key of good.crt (other.key)"),
        (&|options| options.key = Some(encrypted.clone()), "tls: the private key is encrypted, and its password cannot be prompted for; decrypt it first (encrypted)"),
        (&|options| options.trusted_ca = Some(bundle.clone()), "x509: malformed certificate: unknown/unsupported ASN.1 DER tag: 0x00: certificate 2 (bundle)"),
        (&|options| options.key = None, "KeyFile and CertFile must both be present[key: , cert: good.crt]"),
    ];
    for (change, expected) in table {
        assert_eq!(text(change), expected);
    }
}

/// A running server and client, with their files in a directory.
struct Running {
    dir: TestDir,
    server: Acceptor,
    client: Connector,
}

impl Running {
    /// Both certificates are signed by `authority`, which both sides trust.
    fn start(authority: &Authority) -> Self {
        let dir = TestDir::new();
        let server = issue_options(&dir, "server", &params("server", HERE), authority, authority);
        let client = issue_options(&dir, "client", &params("client", &[]), authority, authority);
        let server = Acceptor::new(&server, &["h2"]).expect("a server");
        let client = Connector::new(&client, &["h2"]).expect("a client");
        Self { dir, server, client }
    }

    fn handshake(&self) -> (String, String) {
        let outcome = run(exchange(&self.server, &self.client, "localhost"));
        (outcome.server_text(), outcome.client_text())
    }

    fn is_served(&self) -> bool {
        self.handshake() == ("served client".to_owned(), "served".to_owned())
    }
}

#[test]
fn everything_is_replaced_while_both_sides_run() {
    let old = Authority::new("old");
    let new = Authority::new("new");
    let running = Running::start(&old);
    let dir = &running.dir;
    assert!(running.is_served());
    // First both sides trust both CAs, then the certificates change, then the old CA is removed.
    let both = format!("{}{}", old.pem, new.pem);
    for name in ["server-ca.crt", "client-ca.crt"] {
        dir.write(name, &both);
    }
    assert!(running.is_served());
    issue_options(dir, "server", &params("server", HERE), &new, &new);
    dir.write("server-ca.crt", &both);
    assert!(running.is_served());
    dir.write("server-ca.crt", &new.pem);
    // The client still has the old certificate, and a session that could be resumed.
    let unknown =
        "tls: failed to verify certificate: x509: certificate signed by unknown authority";
    assert_eq!(running.handshake().0, unknown);
    issue_options(dir, "client", &params("client", &[]), &new, &new);
    assert!(running.is_served());
}

#[test]
fn an_invalid_file_keeps_the_previous_contents() {
    let authority = Authority::new("CA");
    let running = Running::start(&authority);
    let dir = &running.dir;
    let corrupt = |path: &Path| {
        let original = fs::read(path).expect("a file");
        for broken in [&original[..original.len() / 2], b"", b"nonsense"] {
            fs::write(path, broken).expect("a file");
            assert!(running.is_served(), "{}", path.display());
        }
        fs::remove_file(path).expect("a file");
        assert!(running.is_served(), "{} is missing", path.display());
        fs::write(path, original).expect("a file");
        assert!(running.is_served());
    };
    for name in
        ["server.crt", "server.key", "server-ca.crt", "client.crt", "client.key", "client-ca.crt"]
    {
        corrupt(&dir.path(name));
    }
    // Halfway through a rotation, the certificate and the key do not belong together.
    let (cert, key) = authority.sign(&params("server", &["elsewhere.test"]));
    dir.write("server.crt", cert);
    assert!(running.is_served());
    dir.write("server.key", key);
    // The existing client would resume its session, so the new certificate is checked with a new
    // client.
    issue_options(dir, "client", &params("client", &[]), &authority, &authority);
    let text = running.handshake().1;
    assert!(
        text.contains("x509: certificate is valid for elsewhere.test, not localhost"),
        "{text}"
    );
}

#[test]
fn a_file_that_is_cut_off_after_a_whole_block_replaces_nothing() {
    let authority = Authority::new("CA");
    let other = Authority::new("other");
    let running = Running::start(&authority);
    let cut = |pem: &str| pem[..pem.len() / 2].to_owned();
    running.dir.write("server-ca.crt", other.pem.clone() + &cut(&authority.pem));
    assert!(running.is_served());

    // A file that has had such a block from the start can still be replaced.
    let mut server =
        issue_options(&running.dir, "server", &params("server", HERE), &authority, &other);
    let bundle =
        |first: &Authority| running.dir.write("bundle", first.pem.clone() + &cut(&other.pem));
    server.trusted_ca = Some(bundle(&other));
    let server = Acceptor::new(&server, &["h2"]).expect("a server");
    bundle(&authority);
    assert_eq!(run(exchange(&server, &running.client, "localhost")).server_text(), "served client");
}

#[test]
fn certificates_are_revoked_while_the_server_runs() {
    let dir = TestDir::new();
    let authority = Authority::new("CA");
    let mut server = issue_options(&dir, "server", &params("server", HERE), &authority, &authority);
    let mut one = params("one", &[]);
    one.serial_number = Some(vec![0, 0x1a, 0x2b].into());
    let one = issue_options(&dir, "one", &one, &authority, &authority);
    let two = issue_options(&dir, "two", &params("two", &[]), &authority, &authority);
    let list = |serials: &[&[u8]]| {
        let serials = serials.iter().map(|serial| rcgen::SerialNumber::from(serial.to_vec()));
        authority.revoke(serials, 2021).expect("a list")
    };
    server.crl = Some(dir.write("crl", list(&[]).der().as_ref()));
    let acceptor = Acceptor::new(&server, &["h2"]).expect("a server");
    let [one, two] = [one, two].map(|client| Connector::new(&client, &["h2"]).expect("a client"));
    let handshake =
        |client: &Connector| run(exchange(&acceptor, client, "localhost")).server_text();
    assert_eq!((handshake(&one), handshake(&two)), ("served one".into(), "served two".into()));
    // The client resumes its session, but is still refused.
    dir.write("crl", list(&[&[0x1a, 0x2b]]).pem().expect("PEM"));
    let revoked = "transport: certificate serial 1a2b revoked";
    assert_eq!((handshake(&one), handshake(&two)), (revoked.into(), "served two".into()));
    // A broken list may have been meant to revoke anyone.
    let whole = list(&[]).der().to_vec();
    for broken in [&b"nonsense"[..], b"", &whole[..whole.len() - 1]] {
        dir.write("crl", &whole);
        assert_eq!(handshake(&two), "served two");
        dir.write("crl", broken);
        assert!(handshake(&two).contains("malformed crl"));
    }
    fs::remove_file(dir.path("crl")).expect("a file");
    assert!(handshake(&two).contains("no such file"));
    dir.write("crl", list(&[]).der().as_ref());
    assert_eq!(handshake(&one), "served one");
    // When the client has a new certificate, the server must not use the old one of its session.
    dir.write("crl", list(&[&[0x1a, 0x2b]]).der().as_ref());
    issue_options(&dir, "one", &params("one", &[]), &authority, &authority);
    assert_eq!(handshake(&one), "served one");

    // The list is created later. Until then, all clients are refused.
    fs::remove_file(dir.path("crl")).expect("a file");
    let acceptor = Acceptor::new(&server, &["h2"]).expect("a server");
    let handshake =
        |client: &Connector| run(exchange(&acceptor, client, "localhost")).server_text();
    let missing = format!("open {}: no such file or directory", dir.path("crl").display());
    assert_eq!(handshake(&one), missing);
    dir.write("crl", list(&[]).der().as_ref());
    assert_eq!(handshake(&one), "served one");
}

#[test]
fn a_client_does_not_connect_to_a_revoked_server() {
    let dir = TestDir::new();
    let authority = Authority::new("CA");
    let mut first = params("server", HERE);
    first.serial_number = Some(vec![7].into());
    let server = issue_options(&dir, "server", &first, &authority, &authority);
    let mut client = issue_options(&dir, "client", &params("client", &[]), &authority, &authority);
    let list = |serial: u8| authority.revoke([vec![serial].into()], 2021).expect("a list");
    client.crl = Some(dir.write("crl", list(8).der().as_ref()));
    let acceptor = Acceptor::new(&server, &["h2"]).expect("a server");
    let connector = Connector::new(&client, &["h2"]).expect("a client");
    let handshake = || run(exchange(&acceptor, &connector, "localhost")).client_text();
    assert_eq!(handshake(), "served");
    // The first of these handshakes resumes the session.
    dir.write("crl", list(7).der().as_ref());
    let revoked = "transport: certificate serial 07 revoked";
    assert_eq!([handshake(), handshake()], [revoked; 2]);
    issue_options(&dir, "server", &params("server", HERE), &authority, &authority);
    assert_eq!(handshake(), "served");
    dir.write("crl", "nonsense");
    assert!(handshake().contains("malformed crl"));
}

#[test]
fn a_server_generates_a_self_signed_certificate() {
    let dir = TestDir::new();
    let own = dir.path("fixtures/client");
    let hosts = ["127.0.0.1:2379", "etcd.test:1", "[::1]:2379"];
    let mut options = Options::self_signed(&own, &hosts, 1).expect("a certificate");
    let mode = |name: &str| {
        use std::os::unix::fs::PermissionsExt as _;
        fs::metadata(own.join(name)).expect("a file").permissions().mode() & 0o777
    };
    assert_eq!((mode("key.pem"), mode("")), (0o600, 0o700));
    let generated = fs::read(own.join("cert.pem")).expect("a certificate");
    assert_eq!(Options::self_signed(&own, &[], 1).expect("the same"), options);
    assert_eq!(fs::read(own.join("cert.pem")).expect("a certificate"), generated);
    // A client that trusts only this certificate accepts the server.
    let mut client = Options::default();
    client.trusted_ca = options.cert.clone();
    options.insecure_skip_verify = false;
    for host in ["127.0.0.1", "etcd.test", "[::1]"] {
        let outcome = crate::pairs::handshake(&options, &client, host);
        assert_eq!(outcome.client_text(), "served", "{host}");
    }
    assert!(Options::self_signed(&own, &[], 0).is_err());
}

#[test]
fn servers_that_start_together_in_one_directory_share_a_certificate() {
    let dir = TestDir::new();
    let own = dir.path("fixtures/proxy");
    let barrier = std::sync::Barrier::new(8);
    let start = || {
        barrier.wait();
        let options = Options::self_signed(&own, &[], 1).expect("a certificate");
        Acceptor::new(&options, &[]).expect("a pair");
        fs::read(own.join("cert.pem")).expect("a certificate")
    };
    let certificates = std::thread::scope(|scope| {
        [(); 8].map(|()| scope.spawn(start)).map(|server| server.join().expect("no panic"))
    });
    assert!(certificates.iter().all(|certificate| *certificate == certificates[0]));
}

#[test]
fn a_self_signed_certificate_names_hosts_without_a_port_and_no_empty_host() {
    let dir = TestDir::new();
    let hosts = [":2379", "", "etcd.test", "127.0.0.1", "::1", "[::2]", "[::3]:2379"];
    Options::self_signed(&dir.path(""), &hosts, 1).expect("a certificate");
    let der = CertificateDer::from_pem_file(dir.path("cert.pem")).expect("PEM");
    let generated = x509::Certificate::parse(&der).expect("a certificate");
    assert_eq!(generated.dns_names(), ["etcd.test"]);
    let addresses: Vec<_> = generated.addresses().iter().map(ToString::to_string).collect();
    assert_eq!(addresses, ["127.0.0.1", "::1", "::2", "::3"]);
}
