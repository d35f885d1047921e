//! Which certificates each side accepts, and which error the other side gets.

use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, KeyPair, date_time_ymd};
use testkit::authority::{Authority, HERE, params};
use tls::{Acceptor, CipherSuite, Version};

use crate::pairs::{HandshakeResult, TestDir, handshake, issue_options, options};

const BAD_CERTIFICATE_ALERT: &str = "remote error: tls: bad certificate";

#[test]
fn a_handshake_succeeds_with_a_shared_authority() {
    let dir = TestDir::new();
    let authority = Authority::new("CA");
    let server = issue_options(&dir, "server", &params("server", HERE), &authority, &authority);
    let client = issue_options(&dir, "client", &params("root", &[]), &authority, &authority);
    for version in [Version::V12, Version::V13] {
        for host in ["localhost", "127.0.0.1"] {
            let mut server = server.clone();
            server.min_version = Some(version);
            server.max_version = Some(version);
            let outcome = handshake(&server, &client, host);
            assert_eq!(outcome.server_text(), "served root");
            outcome.client.expect("served");
        }
    }
}

#[test]
fn both_sides_may_have_ml_dsa_keys_in_tls_1_3() {
    let dir = TestDir::new();
    let authority = Authority::new("CA");
    for set in [&rcgen::PKCS_ML_DSA_44, &rcgen::PKCS_ML_DSA_65, &rcgen::PKCS_ML_DSA_87] {
        let key = KeyPair::generate_for(set).expect("a key");
        let cert = params("both", HERE).signed_by(&key, &authority.issuer).expect("a certificate");
        let mut both = options(
            &dir.write("crt", cert.pem()),
            &dir.write("key", key.serialize_pem()),
            &dir.write("ca", &authority.pem),
        );
        let outcome = handshake(&both, &both, "localhost");
        assert_eq!([outcome.server_text(), outcome.client_text()], ["served both", "served"]);
        both.max_version = Some(Version::V12);
        let error = Acceptor::new(&both, &[]).expect_err("no client could connect");
        assert!(error.to_string().contains("needs TLS 1.3"), "{error}");
    }
}

/// Connects a client whose certificate has the given changes.
fn handshake_with_client_cert(change: impl FnOnce(&mut CertificateParams)) -> HandshakeResult {
    let dir = TestDir::new();
    let authority = Authority::new("CA");
    let server = issue_options(&dir, "server", &params("server", HERE), &authority, &authority);
    let mut client = params("client", &[]);
    change(&mut client);
    handshake(&server, &issue_options(&dir, "client", &client, &authority, &authority), "localhost")
}

#[test]
fn clients_are_rejected_with_go_error_messages() {
    let outcome = handshake_with_client_cert(|params| params.not_after = date_time_ymd(2001, 2, 3));
    let text = outcome.server_text();
    assert!(text.starts_with(
        "tls: failed to verify certificate: x509: certificate has expired or is not yet valid: current time "
    ));
    assert!(text.ends_with("Z is after 2001-02-03T00:00:00Z"), "{text}");
    assert_eq!(outcome.client_text(), "remote error: tls: expired certificate");

    let outcome =
        handshake_with_client_cert(|params| params.not_before = date_time_ymd(3001, 2, 3));
    assert!(outcome.server_text().ends_with(" is before 3001-02-03T00:00:00Z"));
    assert_eq!(outcome.client_text(), "remote error: tls: expired certificate");

    let outcome = handshake_with_client_cert(|params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    });
    assert_eq!(
        outcome.server_text(),
        "tls: failed to verify certificate: x509: certificate specifies an incompatible key usage"
    );
    assert_eq!(outcome.client_text(), BAD_CERTIFICATE_ALERT);
}

#[test]
fn untrusted_certificates_are_rejected_on_both_sides() {
    let dir = TestDir::new();
    let trusted_ca = Authority::new("ours");
    let other_ca = Authority::new("theirs");
    let member = issue_options(&dir, "member", &params("member", HERE), &trusted_ca, &trusted_ca);
    let untrusted =
        issue_options(&dir, "stranger", &params("stranger", HERE), &other_ca, &trusted_ca);
    let unknown =
        "tls: failed to verify certificate: x509: certificate signed by unknown authority";
    let outcome = handshake(&member, &untrusted, "localhost");
    assert_eq!(outcome.server_text(), unknown);
    assert_eq!(outcome.client_text(), "remote error: tls: unknown certificate authority");
    let outcome = handshake(&untrusted, &member, "localhost");
    assert_eq!(outcome.client_text(), unknown);
    assert_eq!(outcome.server_text(), BAD_CERTIFICATE_ALERT);

    let mut without_cert = member.clone();
    without_cert.cert = None;
    without_cert.key = None;
    let outcome = handshake(&member, &without_cert, "localhost");
    assert_eq!(outcome.server_text(), "tls: client didn't provide a certificate");
    assert_eq!(outcome.client_text(), "remote error: tls: certificate required");
}

#[test]
fn a_server_certificate_must_match_the_dialed_name() {
    let dir = TestDir::new();
    let authority = Authority::new("CA");
    let client = issue_options(&dir, "client", &params("client", &[]), &authority, &authority);
    let connect_to = |names: &[&str], change: fn(&mut tls::Options)| {
        let server =
            issue_options(&dir, "server", &params("localhost", names), &authority, &authority);
        let mut client = client.clone();
        change(&mut client);
        handshake(&server, &client, "localhost").client_text()
    };
    let before = "tls: failed to verify certificate: x509: certificate ";
    assert_eq!(
        connect_to(&["a.test"], |_| {}),
        format!("{before}is valid for a.test, not localhost")
    );
    assert_eq!(
        connect_to(&[], |_| {}),
        format!("{before}relies on legacy Common Name field, use SANs instead")
    );
    assert_eq!(
        connect_to(&["a.test"], |client| client.server_name = Some("a.test".into())),
        "served"
    );
    assert_eq!(connect_to(&["a.test"], |client| client.insecure_skip_verify = true), "served");
}

#[test]
fn certificates_that_the_web_rejects_and_go_accepts() {
    let dir = TestDir::new();
    let authority = Authority::new("CA");
    let member = issue_options(&dir, "member", &params("member", HERE), &authority, &authority);

    // A CA certificate that a server uses as its own, and that the client trusts directly.
    let own =
        Authority::with("own", |own| own.subject_alt_names = params("", HERE).subject_alt_names);
    let mut server = member.clone();
    server.cert = Some(dir.write("own.crt", &own.pem));
    server.key = Some(dir.write("own.key", own.issuer.key().serialize_pem()));
    server.trusted_ca = None;
    let mut client = member.clone();
    client.trusted_ca = server.cert.clone();
    assert_eq!(handshake(&server, &client, "localhost").client_text(), "served");

    // Now the server's CA certificate is signed by an intermediate CA.
    let below = authority.below("below", |_| {});
    let serving = below.below("serving", |serving| {
        serving.subject_alt_names = params("", HERE).subject_alt_names;
    });
    server.cert = Some(dir.write("chain.crt", format!("{}{}", serving.pem, below.pem)));
    server.key = Some(dir.write("chain.key", serving.issuer.key().serialize_pem()));
    assert_eq!(handshake(&server, &member, "localhost").client_text(), "served");
    let unknown =
        "tls: failed to verify certificate: x509: certificate signed by unknown authority";
    assert_eq!(handshake(&server, &client, "localhost").client_text(), unknown);
}

#[test]
fn certificates_of_an_expired_authority_are_rejected() {
    let old = Authority::with("old", |params| params.not_after = date_time_ymd(2001, 2, 3));
    let dir = TestDir::new();
    let member = issue_options(&dir, "member", &params("member", HERE), &old, &old);
    let text = handshake(&member, &member, "localhost").client_text();
    assert!(text.ends_with(" is after 2001-02-03T00:00:00Z"), "{text}");
}

#[test]
fn names_of_clients_can_be_limited() {
    let dir = TestDir::new();
    let authority = Authority::new("CA");
    let server = issue_options(&dir, "server", &params("server", HERE), &authority, &authority);
    let client = |name: &str, names: &[&str]| {
        issue_options(&dir, "client", &params(name, names), &authority, &authority)
    };
    let mut by_name = server.clone();
    by_name.allowed_common_names = vec!["one".to_owned(), "two".to_owned()];
    let refused = "client certificate authentication failed";
    for (name, expected) in
        [("two", "served two"), ("three", refused), ("", refused), ("one\0", refused)]
    {
        assert_eq!(handshake(&by_name, &client(name, &[]), "localhost").server_text(), expected);
    }
    let mut by_host = server;
    by_host.allowed_host_names = vec!["one.test".to_owned(), "10.0.0.1".to_owned()];
    let cases: [(&[&str], &str); 4] = [
        (&["*.test"], "served client"),
        (&["10.0.0.1"], "served client"),
        (&["test", "10.0.0.2"], refused),
        (&[], refused),
    ];
    for (names, expected) in cases {
        let outcome = handshake(&by_host, &client("client", names), "localhost");
        assert_eq!(outcome.server_text(), expected, "{names:?}");
        if expected == refused {
            assert_eq!(outcome.client_text(), BAD_CERTIFICATE_ALERT);
        }
    }
}

#[test]
fn versions_and_suites_must_overlap() {
    let dir = TestDir::new();
    let authority = Authority::new("CA");
    let member = issue_options(&dir, "member", &params("member", HERE), &authority, &authority);
    let mut new = member.clone();
    let mut old = member.clone();
    new.min_version = Some(Version::V13);
    old.max_version = Some(Version::V12);
    let outcome = handshake(&new, &old, "localhost");
    assert_eq!(outcome.server_text(), "tls: client offered only unsupported versions");
    assert_eq!(outcome.client_text(), "remote error: tls: protocol version not supported");
    let mut other = old.clone();
    let suite = |name| CipherSuite::parse(name).expect("a suite");
    old.cipher_suites = vec![suite("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256")];
    other.cipher_suites = vec![suite("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384")];
    let outcome = handshake(&old, &other, "localhost");
    assert_eq!(outcome.server_text(), "tls: no cipher suite supported by both client and server");
    assert_eq!(outcome.client_text(), "remote error: tls: handshake failure");
}

/// A client may send any number of CA certificates, but the search does not follow them without
/// limit.
#[test]
fn an_overlong_certificate_chain_is_rejected() {
    let dir = TestDir::new();
    let authority = Authority::new("CA");
    let server = issue_options(&dir, "server", &params("server", HERE), &authority, &authority);
    let mut chain = vec![authority.below("0", |_| {})];
    for depth in 1..60 {
        let last = chain.last().expect("an authority");
        chain.push(last.below(&depth.to_string(), |_| {}));
    }
    let last = chain.last().expect("an authority");
    let chain_pem: String = chain.iter().rev().map(|authority| authority.pem.as_str()).collect();
    let (cert, key) = last.sign(&params("client", &[]));
    let leaf = (cert + &chain_pem, key);
    let authority_itself = (chain_pem, last.issuer.key().serialize_pem());
    for (cert, key) in [leaf, authority_itself] {
        let mut client = server.clone();
        client.cert = Some(dir.write("chain.crt", cert));
        client.key = Some(dir.write("chain.key", key));
        let text = handshake(&server, &client, "localhost").server_text();
        assert!(text.starts_with("tls: failed to verify certificate: x509: "), "{text}");
    }
}

#[test]
fn a_pinned_certificate_is_accepted_but_signs_no_others() {
    let dir = TestDir::new();
    let authority = Authority::new("CA");
    let alice = Authority::with("alice", |params| params.is_ca = rcgen::IsCa::ExplicitNoCa);
    let server = issue_options(&dir, "server", &params("server", HERE), &authority, &alice);
    let mut client = issue_options(&dir, "client", &params("root", &[]), &alice, &authority);
    assert_eq!(
        handshake(&server, &client, "localhost").server_text(),
        "tls: failed to verify certificate: x509: certificate signed by unknown authority (possibly because of \"x509: \
         invalid signature: parent certificate cannot sign this kind of certificate\" while trying to verify candidate \
         authority certificate \"alice\")"
    );
    client.cert = Some(dir.write("alice.crt", &alice.pem));
    client.key = Some(dir.write("alice.key", alice.issuer.key().serialize_pem()));
    assert_eq!(handshake(&server, &client, "localhost").server_text(), "served alice");
}

#[test]
fn a_bundle_may_have_more_names_than_fit_into_a_handshake() {
    let dir = TestDir::new();
    let authority = Authority::new("CA");
    let mut member = issue_options(&dir, "member", &params("member", HERE), &authority, &authority);
    let others = (0..80).map(|number| Authority::new(&format!("{number:1000}")).pem);
    member.trusted_ca = Some(dir.write("bundle", others.collect::<String>() + &authority.pem));
    assert_eq!(handshake(&member, &member, "localhost").server_text(), "served member");
}

#[test]
fn a_server_whose_name_is_not_allowed_gets_an_alert() {
    let dir = TestDir::new();
    let authority = Authority::new("CA");
    let server = issue_options(&dir, "server", &params("server", HERE), &authority, &authority);
    let mut client = server.clone();
    for (allowed, skips, is_served) in
        [("server", false, true), ("other", false, false), ("server", true, false)]
    {
        client.allowed_common_names = vec![allowed.to_owned()];
        client.insecure_skip_verify = skips;
        let outcome = handshake(&server, &client, "localhost");
        let expected = if is_served {
            ["served server", "served"]
        } else {
            [BAD_CERTIFICATE_ALERT, "client certificate authentication failed"]
        };
        assert_eq!([outcome.server_text(), outcome.client_text()], expected);
    }
}
