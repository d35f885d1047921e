//! The group of the key exchange, against clients and servers with other lists of groups.

use std::sync::Arc;

use rustls::HandshakeKind::{Full, FullWithHelloRetryRequest};
use rustls::client::{KeyShareSelection, KeyShareSelector};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::crypto::aws_lc_rs::kx_group::{
    SECP256R1, SECP256R1MLKEM768, SECP384R1, X25519, X25519MLKEM768,
};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, CommonState, HandshakeKind, NamedGroup, RootCertStore, ServerConfig};
use testkit::authority::{Authority, HERE, params};
use tls::{Acceptor, Connector, Options, Version};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::pairs::{TestDir, issue_options, run};

fn own_options(dir: &TestDir) -> Options {
    let authority = Authority::new("CA");
    issue_options(dir, "own", &params("own", HERE), &authority, &authority)
}

fn provider(kx_groups: Vec<&'static dyn SupportedKxGroup>) -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider { kx_groups, ..default_provider() })
}

/// Sends a key share for the first group only, as most clients do.
#[derive(Debug)]
struct FirstGroup;

impl KeyShareSelector for FirstGroup {
    fn select_key_shares(
        &self,
        _: Option<usize>,
        _: &[&'static dyn SupportedKxGroup],
    ) -> KeyShareSelection {
        KeyShareSelection::new().with(0)
    }
}

/// The two ends of a connection.
async fn sockets() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let client_socket = TcpStream::connect(listener.local_addr().expect("an address")).await;
    (client_socket.expect("a connection"), listener.accept().await.expect("a client").0)
}

fn outcome(state: &CommonState) -> (NamedGroup, HandshakeKind) {
    let group = state.negotiated_key_exchange_group().expect("a group");
    (group.name(), state.handshake_kind().expect("a handshake"))
}

#[test]
fn a_client_has_key_shares_of_the_hybrid_and_of_its_curve() {
    let dir = TestDir::new();
    let mut options = own_options(&dir);
    for (max_version, groups, group, kind) in [
        (None, vec![X25519MLKEM768, X25519], X25519MLKEM768, Full),
        (None, vec![SECP256R1, X25519], X25519, Full),
        (None, vec![SECP256R1], SECP256R1, FullWithHelloRetryRequest),
        (Some(Version::V12), vec![X25519MLKEM768, X25519], X25519, Full),
    ] {
        options.max_version = max_version;
        let client = Connector::new(&options, &[]).expect("a client");
        let cert = CertificateDer::from_pem_file(dir.path("own.crt")).expect("a certificate");
        let key = PrivateKeyDer::from_pem_file(dir.path("own.key")).expect("a key");
        let config = ServerConfig::builder_with_provider(provider(groups))
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_no_client_auth()
            .with_single_cert(vec![cert], key);
        let server = TlsAcceptor::from(Arc::new(config.expect("a server")));
        run(async {
            let (client_socket, server_socket) = sockets().await;
            let (accepted, connected) = tokio::join!(
                Box::pin(server.accept(server_socket)),
                Box::pin(client.connect("localhost", client_socket))
            );
            connected.expect("a handshake");
            assert_eq!(outcome(accepted.expect("a handshake").get_ref().1), (group.name(), kind));
        });
    }
}

#[test]
fn a_server_takes_a_hybrid_wherever_the_client_lists_it() {
    let dir = TestDir::new();
    let mut options = own_options(&dir);
    let trusted = options.trusted_ca.take().expect("an authority");
    for (max_version, groups, group, kind) in [
        (None, vec![X25519MLKEM768, X25519], X25519MLKEM768, Full),
        (None, vec![SECP256R1MLKEM768, SECP256R1], SECP256R1MLKEM768, Full),
        (None, vec![X25519, SECP256R1, X25519MLKEM768], X25519MLKEM768, FullWithHelloRetryRequest),
        (None, vec![SECP256R1, X25519], SECP256R1, Full),
        // The server of rustls 0.23.49 prefers P-384, which costs such a client a round trip.
        (None, vec![X25519, SECP256R1, SECP384R1], X25519, Full),
        (None, vec![SECP384R1, X25519], SECP384R1, Full),
        (None, vec![SECP384R1, X25519MLKEM768], X25519MLKEM768, FullWithHelloRetryRequest),
        (Some(Version::V12), vec![SECP256R1, SECP384R1], SECP256R1, Full),
        (Some(Version::V12), vec![X25519MLKEM768, SECP384R1], SECP384R1, Full),
        (Some(Version::V12), vec![X25519MLKEM768, X25519], X25519, Full),
    ] {
        options.max_version = max_version;
        let server = Acceptor::new(&options, &[]).expect("a server");
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(&trusted).expect("a file")).expect("an authority");
        let mut config = ClientConfig::builder_with_provider(provider(groups))
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.kx_selector = &FirstGroup;
        let client = TlsConnector::from(Arc::new(config));
        run(async {
            let (client_socket, server_socket) = sockets().await;
            let name = ServerName::try_from("localhost").expect("a name");
            let (accepted, connected) = tokio::join!(
                Box::pin(server.accept(server_socket)),
                Box::pin(client.connect(name, client_socket))
            );
            accepted.expect("a handshake");
            assert_eq!(outcome(connected.expect("a handshake").get_ref().1), (group.name(), kind));
        });
    }
}
