//! Parses a certificate file and a key file, as Go's `tls.X509KeyPair` does.

use std::path::Path;
use std::sync::Arc;

use gotext::pem::{self, Block};
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use x509::{Certificate, RSA_BITS_MAX, RSA_BITS_MIN};

use crate::Error;
use crate::files::wrong_format;

const CERTIFICATE: &str = "CERTIFICATE";

/// Parses both files, and checks that the key belongs to the first certificate.
pub(crate) fn parse(
    (cert, cert_pem): (&Path, &[u8]),
    (key, key_pem): (&Path, &[u8]),
) -> Result<CertifiedKey, Error> {
    let blocks = pem::blocks(cert_pem).filter(|block| block.label == CERTIFICATE);
    let chain: Vec<CertificateDer<'static>> = blocks.map(|block| block.bytes.into()).collect();
    let leaf = chain.first().ok_or_else(|| no_certificate(cert, cert_pem))?;
    let der = find_key(key_pem).ok_or_else(|| no_key(key, key_pem))?;
    // rustls would compare the keys with webpki, which cannot read certificates of X.509 version 1.
    let leaf = Certificate::parse(leaf).map_err(|error| Error::content(cert, error.to_string()))?;
    check_size(&leaf, cert).map_err(|text| Error::content(key, text))?;
    let private = load(&der.bytes).ok_or_else(|| unusable_key(key, &der))?;
    if private.public_key().is_none_or(|public| public.as_ref() != leaf.key_info()) {
        let text = format!("tls: private key does not match public key of {}", cert.display());
        return Err(Error::content(key, text));
    }
    Ok(CertifiedKey::new(chain, private))
}

/// Whether the key is one of ML-DSA.
pub(crate) fn is_ml_dsa(pair: &CertifiedKey) -> bool {
    let leaf = pair.cert.first().and_then(|der| Certificate::parse(der).ok());
    leaf.is_some_and(|leaf| leaf.key().is_ml_dsa())
}

/// The first block that is labelled as a private key, or else the first that contains one.
pub(crate) fn find_key(text: &[u8]) -> Option<Block> {
    // DIFF(etcd): etcd needs a label that ends with `PRIVATE KEY`.
    let by_content = || pem::blocks(text).find(|block| load(&block.bytes).is_some());
    pem::blocks(text).find(is_labelled_key).or_else(by_content)
}

fn is_labelled_key(block: &Block) -> bool {
    block.label == "PRIVATE KEY" || block.label.ends_with(" PRIVATE KEY")
}

/// Tries each format, because keys often have the wrong PEM label.
fn load(der: &[u8]) -> Option<Arc<dyn SigningKey>> {
    let formats = [
        PrivateKeyDer::Pkcs8(der.into()),
        PrivateKeyDer::Pkcs1(der.into()),
        PrivateKeyDer::Sec1(der.into()),
    ];
    formats.iter().find_map(|key| any_supported_type(key).ok())
}

// DIFF(etcd): etcd accepts RSA keys of 1,024 bits or more.
fn check_size(leaf: &Certificate, cert: &Path) -> Result<(), String> {
    let Some(bits) = leaf.key().rsa_bits() else { return Ok(()) };
    let size_problem = match bits {
        ..RSA_BITS_MIN => "short",
        RSA_BITS_MIN..=RSA_BITS_MAX => return Ok(()),
        _ => "long",
    };
    Err(format!(
        "tls: the RSA key of {} is too {size_problem}: it has {bits} bits, and must have {RSA_BITS_MIN} to \
         {RSA_BITS_MAX}; make a new key and certificate",
        cert.display()
    ))
}

/// Describes the first certificate of a chain whose signature the remote peer will reject because
/// it uses SHA-1 or MD5. This is not an error, as in etcd: the remote peer may trust the
/// certificate itself, or not check it.
pub(crate) fn weak_signature(cert: &Path, chain: &[CertificateDer<'_>]) -> Option<String> {
    let algorithm = |der: &CertificateDer<'_>| {
        // The signature of a self-signed certificate is never checked.
        Certificate::parse(der)
            .ok()
            .filter(|certificate| !certificate.is_self_issued())?
            .insecure_algorithm()
    };
    let (position, algorithm) =
        (1..).zip(chain).find_map(|(at, der)| Some((at, algorithm(der)?)))?;
    let hash = if algorithm.contains("MD5") { "MD5" } else { "SHA-1" };
    Some(format!(
        "certificate {position} in {} is signed with {hash}, which is insecure, so the other side will refuse it; have it \
         signed again with SHA-256",
        cert.display()
    ))
}

fn no_certificate(path: &Path, text: &[u8]) -> Error {
    let message = match &labels(text)[..] {
        [] => "tls: failed to find any PEM data in certificate input".to_owned(),
        [label] if label.ends_with("PRIVATE KEY") => {
            "tls: failed to find certificate PEM data in certificate input, but did find a private \
             key; PEM inputs may have been switched"
                .to_owned()
        }
        labels => format!(
            "tls: failed to find \"CERTIFICATE\" PEM block in certificate input after skipping PEM \
             blocks of the following types: [{}]",
            labels.join(" ")
        ),
    };
    wrong_format(path, text).unwrap_or_else(|| Error::content(path, message))
}

fn no_key(path: &Path, text: &[u8]) -> Error {
    let message = match &labels(text)[..] {
        [] => "tls: failed to find any PEM data in key input".to_owned(),
        [label] if label == CERTIFICATE => {
            "tls: found a certificate rather than a key in the PEM for the private key".to_owned()
        }
        labels => format!(
            "tls: failed to find PEM block with type ending in \"PRIVATE KEY\" in key input after \
             skipping PEM blocks of the following types: [{}]",
            labels.join(" ")
        ),
    };
    wrong_format(path, text).unwrap_or_else(|| Error::content(path, message))
}

/// The first few labels of a file, for an error.
fn labels(text: &[u8]) -> Vec<String> {
    pem::blocks(text).take(10).map(|block| block.label.chars().take(64).collect()).collect()
}

fn unusable_key(path: &Path, block: &Block) -> Error {
    let text = if block.has_headers || block.label.starts_with("ENCRYPTED") {
        "tls: the private key is encrypted, and its password cannot be prompted for; decrypt it first"
    } else {
        "tls: failed to parse private key"
    };
    Error::content(path, text)
}
