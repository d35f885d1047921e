//! Reads the certificates that TLS listeners present.
//!
//! The handshake is aborted as soon as the server has sent them. So this needs no certificate that
//! the port accepts, works with expired ones, and never has a connection to a server that was not
//! verified.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use client::Client;
use dial::proxy::{Destination, Protocol, Proxies};
use futures_util::future::join_all;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, NamedGroup, SignatureScheme,
};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::URLS_MAX;
use crate::state::{Certificate, Failure, Member, OwnCertificate, TlsListener};
use crate::{Check, Options};

const SCHEME: &str = "https://";
const ABORT_HANDSHAKE: Error =
    Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure);

pub(super) async fn gather(
    configured_urls: &[String],
    members: &[Member],
    options: &Options,
) -> Vec<TlsListener> {
    let mut urls = BTreeSet::new();
    let started_members =
        || members.iter().filter(|member| member.has_started()).map(|member| &member.entry);
    if !options.skip.contains(&Check::Certificates) {
        let advertised =
            started_members().flat_map(|entry| entry.client_urls.iter().take(URLS_MAX));
        urls.extend(configured_urls.iter().chain(advertised).map(|url| (url.clone(), false)));
    }
    if !options.skip.contains(&Check::PeerCertificates) {
        let advertised = started_members().flat_map(|entry| entry.peer_urls.iter().take(URLS_MAX));
        urls.extend(advertised.map(|url| (url.clone(), true)));
    }
    urls.retain(|(url, _)| url.starts_with(SCHEME));
    let probe_listener = |(url, is_peer_listener): (String, bool)| async move {
        let chain = tokio::time::timeout(options.timeout, chain(&url, options.timeout)).await;
        let chain = chain.unwrap_or_else(|_| Err(io::Error::other("no answer in time")));
        TlsListener {
            chain: chain.map_err(|error| Failure::new(error.to_string())),
            url,
            is_peer_listener,
        }
    };
    join_all(urls.into_iter().map(probe_listener)).await
}

/// The certificates that `client` presents, and those of its CA bundle.
pub(super) fn own(client: &Client) -> Vec<OwnCertificate> {
    let expiries = client.certificate_expiries().into_iter();
    expiries
        .map(|expiry| OwnCertificate {
            file: expiry.file.display().to_string(),
            is_leaf: expiry.kind == "own",
            certificate: Certificate {
                common_name: expiry.common_name,
                validity: x509::Validity {
                    not_before: expiry.not_before,
                    not_after: expiry.not_after,
                },
            },
        })
        .collect()
}

/// The common name in the certificate that the listener at an `https` URL presents. It is not
/// verified.
///
/// # Errors
/// If the listener presents no certificate within `timeout`.
pub async fn common_name_at(url: &str, timeout: Duration) -> io::Result<String> {
    let chain = tokio::time::timeout(timeout, chain(url, timeout)).await??;
    Ok(chain.into_iter().next().map(|leaf| leaf.common_name).unwrap_or_default())
}

async fn chain(url: &str, timeout: Duration) -> io::Result<Vec<Certificate>> {
    let address = url.trim_start_matches(SCHEME).split('/').next().unwrap_or_default();
    let proxies = Proxies::system();
    let destination = Destination::new(Protocol::Grpc, address, timeout).with_tls(true);
    let explain = |error| proxies.explain(Protocol::Grpc, address, error);
    let socket = proxies.connect(destination).await.map_err(explain)?;
    read_chain(socket, address).await.map_err(explain)
}

async fn read_chain(socket: TcpStream, address: &str) -> io::Result<Vec<Certificate>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    // No SNI is sent for an IP address.
    let name = ServerName::try_from(host.to_owned());
    let name = name.or_else(|_| socket.peer_addr().map(|peer| peer.ip().into()))?;
    let recorder = Arc::new(RecordingVerifier::default());
    let mut provider = default_provider();
    // The first group gets the key share. A member would request this one in a second round trip.
    provider.kx_groups.sort_by_key(|group| group.name() != NamedGroup::X25519MLKEM768);
    let config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::clone(&recorder) as Arc<dyn ServerCertVerifier>)
        .with_no_client_auth();
    let error = TlsConnector::from(Arc::new(config)).connect(name, socket).await.err();
    let Some(chain) = recorder.0.get() else {
        return Err(error.unwrap_or_else(|| io::Error::other("the port shows no certificate")));
    };
    let parse = |der: &Vec<u8>| {
        let parsed = x509::Certificate::parse(der).map_err(io::Error::other)?;
        Ok(Certificate {
            common_name: parsed.common_name().to_owned(),
            validity: parsed.validity(),
        })
    };
    chain.iter().map(parse).collect()
}

/// Keeps a server's certificates, and rejects the server.
#[derive(Debug, Default)]
struct RecordingVerifier(OnceLock<Vec<Vec<u8>>>);

impl ServerCertVerifier for RecordingVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let chain = std::iter::once(leaf).chain(intermediates).take(x509::CERTIFICATES_MAX);
        self.0.get_or_init(|| chain.map(|der| der.to_vec()).collect());
        Err(ABORT_HANDSHAKE)
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(ABORT_HANDSHAKE)
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(ABORT_HANDSHAKE)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        default_provider().signature_verification_algorithms.supported_schemes()
    }
}
