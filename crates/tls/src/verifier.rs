//! Verifies the remote peer's certificate, in the form that rustls needs.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use x509::{Algorithm, Certificate, Curve, Hash, MlDsa, Role};

use crate::Options;
use crate::authorities::Authorities;
use crate::go_errors::{reject, reject_client, reject_server};
use crate::sessions::{SessionValidity, seconds};

/// The accepted handshake signature schemes, the preferred one first, with the curve that each
/// implies in TLS 1.3.
const SCHEMES: [(SignatureScheme, Algorithm, Option<Curve>); 13] = [
    (SignatureScheme::ECDSA_NISTP384_SHA384, Algorithm::Ecdsa(Hash::Sha384), Some(Curve::P384)),
    (SignatureScheme::ECDSA_NISTP256_SHA256, Algorithm::Ecdsa(Hash::Sha256), Some(Curve::P256)),
    (SignatureScheme::ECDSA_NISTP521_SHA512, Algorithm::Ecdsa(Hash::Sha512), Some(Curve::P521)),
    (SignatureScheme::ED25519, Algorithm::Ed25519, None),
    (SignatureScheme::RSA_PSS_SHA512, Algorithm::RsaPss(Hash::Sha512), None),
    (SignatureScheme::RSA_PSS_SHA384, Algorithm::RsaPss(Hash::Sha384), None),
    (SignatureScheme::RSA_PSS_SHA256, Algorithm::RsaPss(Hash::Sha256), None),
    (SignatureScheme::RSA_PKCS1_SHA512, Algorithm::RsaPkcs1(Hash::Sha512), None),
    (SignatureScheme::RSA_PKCS1_SHA384, Algorithm::RsaPkcs1(Hash::Sha384), None),
    (SignatureScheme::RSA_PKCS1_SHA256, Algorithm::RsaPkcs1(Hash::Sha256), None),
    (SignatureScheme::ML_DSA_44, Algorithm::MlDsa(MlDsa::P44), None),
    (SignatureScheme::ML_DSA_65, Algorithm::MlDsa(MlDsa::P65), None),
    (SignatureScheme::ML_DSA_87, Algorithm::MlDsa(MlDsa::P87), None),
];

/// etcd's error for a certificate that is not on an allowlist.
const NOT_ALLOWED: &str = "client certificate authentication failed";

/// The allowlists of common names and host names for the remote peer.
#[derive(Debug)]
pub(crate) struct AllowedNames {
    common_names: Vec<String>,
    host_names: Vec<String>,
}

impl AllowedNames {
    /// `None` if the options allow all names.
    pub(crate) fn of(options: &Options) -> Option<Self> {
        let common_names = options.allowed_common_names.clone();
        let host_names = options.allowed_host_names.clone();
        if common_names.is_empty() && host_names.is_empty() {
            return None;
        }
        Some(Self { common_names, host_names })
    }

    fn allows(&self, certificate: &Certificate) -> bool {
        self.common_names.iter().any(|name| name == certificate.common_name())
            || self.host_names.iter().any(|name| certificate.verify_host(name).is_ok())
    }
}

/// For clients: verifies servers.
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    /// `None` if any server is accepted.
    pub(crate) authorities: Option<Arc<Authorities>>,
    /// The name that the server's certificate must have, whatever host is connected to.
    pub(crate) name: Option<String>,
    /// An etcd member also applies these to the peers that it connects to. Only a verified
    /// certificate can be on a list.
    pub(crate) allowed_names: Option<AllowedNames>,
    pub(crate) sessions: Arc<SessionValidity>,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(authorities) = &self.authorities {
            let dialed = host.to_str();
            let role = Role::Server { host: self.name.as_deref().unwrap_or(&dialed) };
            let verified = authorities.roots.verify(leaf, intermediates, role, seconds(now));
            let (certificate, validity) =
                verified.map_err(|error| reject_server(&error, authorities))?;
            if self.allowed_names.as_ref().is_some_and(|allowed| !allowed.allows(&certificate)) {
                return Err(reject(NOT_ALLOWED.to_owned()));
            }
            self.sessions.add(validity);
        } else if self.allowed_names.is_some() {
            return Err(reject(NOT_ALLOWED.to_owned()));
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_signature(message, leaf, signed, false)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_signature(message, leaf, signed, true)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        SCHEMES.map(|(scheme, ..)| scheme).to_vec()
    }
}

/// For servers: requests a certificate from every client and verifies it.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    pub(crate) authorities: Arc<Authorities>,
    pub(crate) allowed_names: Option<AllowedNames>,
    pub(crate) sessions: Arc<SessionValidity>,
    /// Turns the messages that rustls has seen into those that a TLS 1.2 client has signed.
    pub(crate) as_signed: fn(&[u8]) -> Vec<u8>,
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.authorities.subjects
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified =
            self.authorities.roots.verify(leaf, intermediates, Role::Client, seconds(now));
        let (certificate, validity) =
            verified.map_err(|error| reject_client(&error, &self.authorities))?;
        if self.allowed_names.as_ref().is_some_and(|allowed| !allowed.allows(&certificate)) {
            return Err(reject(NOT_ALLOWED.to_owned()));
        }
        self.sessions.add(validity);
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_signature(&(self.as_signed)(message), leaf, signed, false)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_signature(message, leaf, signed, true)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        SCHEMES.map(|(scheme, ..)| scheme).to_vec()
    }
}

/// Verifies that the remote peer has the certificate's key.
fn verify_signature(
    message: &[u8],
    leaf: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    is_tls13: bool,
) -> Result<HandshakeSignatureValid, Error> {
    let certificate = Certificate::parse(leaf)
        .and_then(|certificate| certificate.check_key_size().map(|()| certificate))
        .map_err(|error| reject(format!("tls: {error}")))?;
    let key = certificate.key();
    let is_valid = SCHEMES.iter().any(|&(scheme, algorithm, curve)| {
        let fits_version = if is_tls13 {
            !matches!(algorithm, Algorithm::RsaPkcs1(_)) && key.curve() == curve
        } else {
            !key.is_ml_dsa()
        };
        scheme == signed.scheme
            && fits_version
            && key.verify(algorithm, message, signed.signature()).is_ok()
    });
    if is_valid {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}
