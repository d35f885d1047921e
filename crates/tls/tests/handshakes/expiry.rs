//! Certificate expiry reporting, and the renewal of self-signed certificates.

use std::fs;
use std::time::{Duration, UNIX_EPOCH};

use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use testkit::authority::{Authority, HERE, params};
use tls::{Acceptor, Connector, InUse, Options};

use crate::pairs::{TestDir, handshake, options};

fn ending_in(days: i32, params: &mut CertificateParams) {
    let now = date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().expect("a clock");
    params.not_after = now + (now + Duration::from_secs(24 * 60 * 60) - now) * days;
}

#[test]
fn expiries_cover_the_chain_and_the_bundle_and_follow_the_files() {
    let dir = TestDir::new();
    let root = Authority::with("root", |params| ending_in(29, params));
    let middle = root.below("middle", |params| ending_in(31, params));
    let write = |days| {
        let mut own = params("own", HERE);
        ending_in(days, &mut own);
        let (cert, key) = middle.sign(&own);
        let cert = dir.write("crt", cert + &middle.pem);
        let key = dir.write("key", key);
        options(&cert, &key, &dir.write("ca", &root.pem))
    };
    let both = write(-1);
    let server = Acceptor::new(&both, &[]).expect("a server");
    let client = Connector::new(&both, &[]).expect("a client");
    let server = InUse::default().with_acceptor(Some(&server));
    let client = InUse::default().with_connector(Some(&client));
    let soon = || {
        assert_eq!((server.expiries(), server.expiries().len()), (client.expiries(), 3));
        let soon = server.expiries().into_iter().filter(tls::Expiry::is_soon);
        soon.map(|expiry| format!("{} {}", expiry.kind, expiry.common_name)).collect::<Vec<_>>()
    };
    assert_eq!(soon(), ["authority root", "own own"]);
    write(90);
    assert_eq!(soon(), ["authority root"]);
}

#[test]
fn a_self_signed_certificate_is_renewed_with_its_key_and_names() {
    let dir = TestDir::new();
    let own = Options::self_signed(&dir.path(""), &[], 1).expect("a certificate");
    let text = |name| fs::read_to_string(dir.path(name)).expect("a file");
    let key = text("key.pem");
    let server = Acceptor::new(&own, &[]).expect("a server");
    let server = InUse::default().with_acceptor(Some(&server));
    let restart = || drop(Options::self_signed(&dir.path(""), &["new.test:1"], 1));
    let daily = || server.check();
    let cases: [(_, &dyn Fn(), _); 5] = [
        (31, &daily, false),
        (29, &daily, true),
        (31, &restart, false),
        (29, &restart, true),
        (-1, &restart, true),
    ];
    for (days, check, is_renewed) in cases {
        let mut old = params("", &["old.test"]);
        ending_in(days, &mut old);
        let old = old.self_signed(&KeyPair::from_pem(&key).expect("a key")).expect("signed").pem();
        dir.write("cert.pem", &old);
        check();
        assert_eq!((text("cert.pem") != old, text("key.pem")), (is_renewed, key.clone()));
        assert!(!server.expiries()[0].is_soon());
    }
    let mut client = Options::default();
    client.trusted_ca = own.cert.clone();
    for host in ["old.test", "new.test"] {
        assert_eq!(handshake(&own, &client, host).client_text(), "served");
    }
    // What a crash can leave behind.
    for missing in ["cert.pem", "key.pem"] {
        fs::remove_file(dir.path(missing)).expect("a file");
        dir.write("cert.tmp", "half");
        Options::self_signed(&dir.path(""), &[], 1).expect("a certificate");
        Acceptor::new(&own, &[]).expect("a pair");
    }
}

#[test]
fn a_certificate_of_a_ca_is_never_replaced() {
    let dir = TestDir::new();
    let mut own = params("own", HERE);
    ending_in(1, &mut own);
    let (cert, key) = Authority::new("CA").sign(&own);
    let path = dir.write("cert.pem", &cert);
    dir.write("key.pem", key);
    Options::self_signed(&dir.path(""), &[], 1).expect("a certificate");
    assert_eq!(fs::read_to_string(path).expect("a file"), cert);
}
