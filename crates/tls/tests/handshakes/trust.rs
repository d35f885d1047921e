//! Which certificates each side accepts, and which error the other side gets.

use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, date_time_ymd};
use testkit::authority::{Authority, HERE, params};
use tls::{CipherSuite, Version};

use crate::pairs::{Folder, Seen, meet, side};

const BY_CLIENT: &str = "remote error: tls: bad certificate";

#[test]
fn a_handshake_succeeds_with_a_shared_authority() {
    let folder = Folder::new();
    let authority = Authority::new("CA");
    let server = side(&folder, "server", &params("server", HERE), &authority, &authority);
    let client = side(&folder, "client", &params("root", &[]), &authority, &authority);
    for version in [Version::V12, Version::V13] {
        for host in ["localhost", "127.0.0.1"] {
            let mut server = server.clone();
            server.min_version = Some(version);
            server.max_version = Some(version);
            let seen = meet(&server, &client, host);
            assert_eq!(seen.server_text(), "served root");
            seen.client.expect("served");
        }
    }
}

/// Connects a client whose certificate has the given changes.
fn judge_client(change: impl FnOnce(&mut CertificateParams)) -> Seen {
    let folder = Folder::new();
    let authority = Authority::new("CA");
    let server = side(&folder, "server", &params("server", HERE), &authority, &authority);
    let mut client = params("client", &[]);
    change(&mut client);
    meet(&server, &side(&folder, "client", &client, &authority, &authority), "localhost")
}

#[test]
fn clients_are_rejected_with_go_error_messages() {
    let seen = judge_client(|params| params.not_after = date_time_ymd(2001, 2, 3));
    let text = seen.server_text();
    assert!(text.starts_with(
        "tls: failed to verify certificate: x509: certificate has expired or is not yet valid: current time "
    ));
    assert!(text.ends_with("Z is after 2001-02-03T00:00:00Z"), "{text}");
    assert_eq!(seen.client_text(), "remote error: tls: expired certificate");

    let seen = judge_client(|params| params.not_before = date_time_ymd(3001, 2, 3));
    assert!(seen.server_text().ends_with(" is before 3001-02-03T00:00:00Z"));
    assert_eq!(seen.client_text(), "remote error: tls: expired certificate");

    let seen = judge_client(|params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    });
    assert_eq!(
        seen.server_text(),
        "tls: failed to verify certificate: x509: certificate specifies an incompatible key usage"
    );
    assert_eq!(seen.client_text(), BY_CLIENT);
}

#[test]
fn untrusted_certificates_are_rejected_on_both_sides() {
    let folder = Folder::new();
    let ours = Authority::new("ours");
    let theirs = Authority::new("theirs");
    let member = side(&folder, "member", &params("member", HERE), &ours, &ours);
    let stranger = side(&folder, "stranger", &params("stranger", HERE), &theirs, &ours);
    let unknown =
        "tls: failed to verify certificate: x509: certificate signed by unknown authority";
    let seen = meet(&member, &stranger, "localhost");
    assert_eq!(seen.server_text(), unknown);
    assert_eq!(seen.client_text(), "remote error: tls: unknown certificate authority");
    let seen = meet(&stranger, &member, "localhost");
    assert_eq!(seen.client_text(), unknown);
    assert_eq!(seen.server_text(), BY_CLIENT);

    let mut nobody = member.clone();
    nobody.cert = None;
    nobody.key = None;
    let seen = meet(&member, &nobody, "localhost");
    assert_eq!(seen.server_text(), "tls: client didn't provide a certificate");
    assert_eq!(seen.client_text(), "remote error: tls: certificate required");
}

#[test]
fn a_server_certificate_must_match_the_dialed_name() {
    let folder = Folder::new();
    let authority = Authority::new("CA");
    let client = side(&folder, "client", &params("client", &[]), &authority, &authority);
    let called = |names: &[&str], change: fn(&mut tls::Options)| {
        let server = side(&folder, "server", &params("localhost", names), &authority, &authority);
        let mut client = client.clone();
        change(&mut client);
        meet(&server, &client, "localhost").client_text()
    };
    let before = "tls: failed to verify certificate: x509: certificate ";
    assert_eq!(called(&["a.test"], |_| {}), format!("{before}is valid for a.test, not localhost"));
    assert_eq!(
        called(&[], |_| {}),
        format!("{before}relies on legacy Common Name field, use SANs instead")
    );
    assert_eq!(called(&["a.test"], |client| client.server_name = Some("a.test".into())), "served");
    assert_eq!(called(&["a.test"], |client| client.insecure_skip_verify = true), "served");
}

#[test]
fn certificates_that_the_web_rejects_and_go_accepts() {
    let folder = Folder::new();
    let authority = Authority::new("CA");
    let member = side(&folder, "member", &params("member", HERE), &authority, &authority);

    // A CA certificate that a server uses as its own, and that the client trusts directly.
    let own =
        Authority::with("own", |own| own.subject_alt_names = params("", HERE).subject_alt_names);
    let mut server = member.clone();
    server.cert = Some(folder.write("own.crt", &own.pem));
    server.key = Some(folder.write("own.key", own.issuer.key().serialize_pem()));
    server.trusted_ca = None;
    let mut client = member.clone();
    client.trusted_ca = server.cert.clone();
    assert_eq!(meet(&server, &client, "localhost").client_text(), "served");

    // Now the server's CA certificate is signed by an intermediate CA.
    let below = authority.below("below", |_| {});
    let serving = below.below("serving", |serving| {
        serving.subject_alt_names = params("", HERE).subject_alt_names;
    });
    server.cert = Some(folder.write("chain.crt", format!("{}{}", serving.pem, below.pem)));
    server.key = Some(folder.write("chain.key", serving.issuer.key().serialize_pem()));
    assert_eq!(meet(&server, &member, "localhost").client_text(), "served");
    let unknown =
        "tls: failed to verify certificate: x509: certificate signed by unknown authority";
    assert_eq!(meet(&server, &client, "localhost").client_text(), unknown);
}

#[test]
fn certificates_of_an_expired_authority_are_rejected() {
    let old = Authority::with("old", |params| params.not_after = date_time_ymd(2001, 2, 3));
    let folder = Folder::new();
    let member = side(&folder, "member", &params("member", HERE), &old, &old);
    let text = meet(&member, &member, "localhost").client_text();
    assert!(text.ends_with(" is after 2001-02-03T00:00:00Z"), "{text}");
}

#[test]
fn names_of_clients_can_be_limited() {
    let folder = Folder::new();
    let authority = Authority::new("CA");
    let server = side(&folder, "server", &params("server", HERE), &authority, &authority);
    let client = |name: &str, names: &[&str]| {
        side(&folder, "client", &params(name, names), &authority, &authority)
    };
    let mut by_name = server.clone();
    by_name.allowed_common_names = vec!["one".to_owned(), "two".to_owned()];
    let refused = "client certificate authentication failed";
    for (name, expected) in
        [("two", "served two"), ("three", refused), ("", refused), ("one\0", refused)]
    {
        assert_eq!(meet(&by_name, &client(name, &[]), "localhost").server_text(), expected);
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
        let seen = meet(&by_host, &client("client", names), "localhost");
        assert_eq!(seen.server_text(), expected, "{names:?}");
        if expected == refused {
            assert_eq!(seen.client_text(), BY_CLIENT);
        }
    }
}

#[test]
fn versions_and_suites_must_meet() {
    let folder = Folder::new();
    let authority = Authority::new("CA");
    let member = side(&folder, "member", &params("member", HERE), &authority, &authority);
    let mut new = member.clone();
    let mut old = member.clone();
    new.min_version = Some(Version::V13);
    old.max_version = Some(Version::V12);
    let seen = meet(&new, &old, "localhost");
    assert_eq!(seen.server_text(), "tls: client offered only unsupported versions");
    assert_eq!(seen.client_text(), "remote error: tls: protocol version not supported");
    let mut other = old.clone();
    let suite = |name| CipherSuite::parse(name).expect("a suite");
    old.cipher_suites = vec![suite("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256")];
    other.cipher_suites = vec![suite("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384")];
    let seen = meet(&old, &other, "localhost");
    assert_eq!(seen.server_text(), "tls: no cipher suite supported by both client and server");
    assert_eq!(seen.client_text(), "remote error: tls: handshake failure");
}

/// A client may send any number of CA certificates, but the search does not follow them without
/// limit.
#[test]
fn an_overlong_certificate_chain_is_rejected() {
    let folder = Folder::new();
    let authority = Authority::new("CA");
    let server = side(&folder, "server", &params("server", HERE), &authority, &authority);
    let mut chain = vec![authority.below("0", |_| {})];
    for depth in 1..60 {
        let last = chain.last().expect("an authority");
        chain.push(last.below(&depth.to_string(), |_| {}));
    }
    let last = chain.last().expect("an authority");
    let shown: String = chain.iter().rev().map(|authority| authority.pem.as_str()).collect();
    let (cert, key) = last.sign(&params("client", &[]));
    let leaf = (cert + &shown, key);
    let authority_itself = (shown, last.issuer.key().serialize_pem());
    for (cert, key) in [leaf, authority_itself] {
        let mut client = server.clone();
        client.cert = Some(folder.write("chain.crt", cert));
        client.key = Some(folder.write("chain.key", key));
        let text = meet(&server, &client, "localhost").server_text();
        assert!(text.starts_with("tls: failed to verify certificate: x509: "), "{text}");
    }
}

#[test]
fn a_pinned_certificate_is_let_in_but_signs_no_others() {
    let folder = Folder::new();
    let authority = Authority::new("CA");
    let alice = Authority::with("alice", |params| params.is_ca = rcgen::IsCa::ExplicitNoCa);
    let server = side(&folder, "server", &params("server", HERE), &authority, &alice);
    let mut client = side(&folder, "client", &params("root", &[]), &alice, &authority);
    assert_eq!(
        meet(&server, &client, "localhost").server_text(),
        "tls: failed to verify certificate: x509: certificate signed by unknown authority (possibly because of \"x509: \
         invalid signature: parent certificate cannot sign this kind of certificate\" while trying to verify candidate \
         authority certificate \"alice\")"
    );
    client.cert = Some(folder.write("alice.crt", &alice.pem));
    client.key = Some(folder.write("alice.key", alice.issuer.key().serialize_pem()));
    assert_eq!(meet(&server, &client, "localhost").server_text(), "served alice");
}

#[test]
fn a_bundle_may_have_more_names_than_fit_into_a_handshake() {
    let folder = Folder::new();
    let authority = Authority::new("CA");
    let mut member = side(&folder, "member", &params("member", HERE), &authority, &authority);
    let others = (0..80).map(|number| Authority::new(&format!("{number:1000}")).pem);
    member.trusted_ca = Some(folder.write("bundle", others.collect::<String>() + &authority.pem));
    assert_eq!(meet(&member, &member, "localhost").server_text(), "served member");
}

#[test]
fn a_server_whose_name_is_not_allowed_gets_an_alert() {
    let folder = Folder::new();
    let authority = Authority::new("CA");
    let server = side(&folder, "server", &params("server", HERE), &authority, &authority);
    let mut client = server.clone();
    for (allowed, skips, is_served) in
        [("server", false, true), ("other", false, false), ("server", true, false)]
    {
        client.allowed_common_names = vec![allowed.to_owned()];
        client.insecure_skip_verify = skips;
        let seen = meet(&server, &client, "localhost");
        let expected = if is_served {
            ["served server", "served"]
        } else {
            [BY_CLIENT, "client certificate authentication failed"]
        };
        assert_eq!([seen.server_text(), seen.client_text()], expected);
    }
}
