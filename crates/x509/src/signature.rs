//! The algorithms with which certificates and handshakes are signed.

use crate::Error;
use crate::schema::{AlgorithmIdentifier, PssParameters, Value};

/// A signature algorithm that is accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    /// RSA with the padding of PKCS #1 v1.5.
    RsaPkcs1(Hash),
    /// RSA-PSS, with a salt as long as the hash.
    RsaPss(Hash),
    /// ECDSA on any curve.
    Ecdsa(Hash),
    /// Ed25519.
    Ed25519,
    /// ML-DSA, without a context.
    // DIFF(etcd): etcd 3.7 is built with Go 1.26, and Go has ML-DSA since 1.27.
    MlDsa(MlDsa),
}

/// A parameter set of ML-DSA (FIPS 204).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MlDsa {
    /// ML-DSA-44.
    P44,
    /// ML-DSA-65.
    P65,
    /// ML-DSA-87.
    P87,
}

impl MlDsa {
    /// The parameter set with this identifier, which is the same for keys and signatures.
    pub(crate) fn identified_by(oid: &str) -> Option<Self> {
        match oid {
            "2.16.840.1.101.3.4.3.17" => Some(Self::P44),
            "2.16.840.1.101.3.4.3.18" => Some(Self::P65),
            "2.16.840.1.101.3.4.3.19" => Some(Self::P87),
            _ => None,
        }
    }
}

/// The hash function of a signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hash {
    /// SHA-256.
    Sha256,
    /// SHA-384.
    Sha384,
    /// SHA-512.
    Sha512,
}

/// How a certificate is signed. Only the signature of a trusted certificate may be of any kind,
/// since it is not checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SignatureAlgorithm {
    Accepted(Algorithm),
    /// With SHA-1 or MD5; Go's name of the algorithm.
    Insecure(&'static str),
    Unknown,
}

impl SignatureAlgorithm {
    pub(crate) fn parse(algorithm: &AlgorithmIdentifier<'_>) -> Self {
        use Algorithm::{Ecdsa, Ed25519, RsaPkcs1, RsaPss};
        Self::Accepted(match algorithm.id.dotted().as_str() {
            "1.2.840.113549.1.1.11" => RsaPkcs1(Hash::Sha256),
            "1.2.840.113549.1.1.12" => RsaPkcs1(Hash::Sha384),
            "1.2.840.113549.1.1.13" => RsaPkcs1(Hash::Sha512),
            "1.2.840.113549.1.1.10" => match algorithm.parameters.and_then(pss_hash) {
                Some(hash) => RsaPss(hash),
                None => return Self::Unknown,
            },
            "1.2.840.10045.4.3.2" => Ecdsa(Hash::Sha256),
            "1.2.840.10045.4.3.3" => Ecdsa(Hash::Sha384),
            "1.2.840.10045.4.3.4" => Ecdsa(Hash::Sha512),
            "1.3.101.112" if algorithm.parameters.is_none() => Ed25519,
            "1.2.840.113549.1.1.4" => return Self::Insecure("MD5-RSA"),
            "1.2.840.113549.1.1.5" | "1.3.14.3.2.29" => return Self::Insecure("SHA1-RSA"),
            "1.2.840.10045.4.1" => return Self::Insecure("ECDSA-SHA1"),
            "1.2.840.10040.4.3" => return Self::Insecure("DSA-SHA1"),
            oid => match MlDsa::identified_by(oid) {
                Some(set) if algorithm.parameters.is_none() => Algorithm::MlDsa(set),
                _ => return Self::Unknown,
            },
        })
    }

    pub(crate) fn accepted(self) -> Result<Algorithm, Error> {
        match self {
            Self::Accepted(algorithm) => Ok(algorithm),
            Self::Insecure(name) => Err(Error::InsecureAlgorithm(name)),
            Self::Unknown => Err(unimplemented()),
        }
    }
}

pub(crate) fn unimplemented() -> Error {
    Error::invalid("cannot verify signature: algorithm unimplemented")
}

/// The hash of RSA-PSS, if the mask uses the same one and the salt has its length.
// DIFF(etcd): Go does not check the lengths of the explicit tags.
fn pss_hash(parameters: Value<'_>) -> Option<Hash> {
    let PssParameters { hash, mask, salt_length, trailer } = parameters.0.decode_as().ok()?;
    let hash = hash.0;
    let mask = mask.0;
    let has_no_parameters =
        |hash: &AlgorithmIdentifier<'_>| hash.parameters.is_none_or(|value| value.0.is_null());
    let is_standard = mask.id.dotted() == "1.2.840.113549.1.1.8"
        && mask.hash.id.0 == hash.id.0
        && has_no_parameters(&hash)
        && has_no_parameters(&mask.hash)
        && trailer.0.is_none_or(|trailer| trailer.0 == 1);
    match (hash.id.dotted().as_str(), salt_length.0) {
        ("2.16.840.1.101.3.4.2.1", 32) if is_standard => Some(Hash::Sha256),
        ("2.16.840.1.101.3.4.2.2", 48) if is_standard => Some(Hash::Sha384),
        ("2.16.840.1.101.3.4.2.3", 64) if is_standard => Some(Hash::Sha512),
        _ => None,
    }
}
