//! Keys: which keys each method accepts, and how they sign and verify.

use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{self as sig, KeyPair as _, ParsedPublicKey};
use x509::{Certificate, Hash};

use crate::{Method, SignError, TokenError, pem};

/// Why keys cannot be used. The messages are etcd's where it has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// No key is given, or for `HS*` no private one.
    #[error("auth: missing key data")]
    Missing,
    /// The private key is not in PEM.
    #[error("invalid key: Key must be a PEM encoded PKCS1 or PKCS8 key")]
    PrivatePem,
    /// The public key is not in PEM.
    #[error("invalid key: Key must be a PEM encoded PKCS1 or PKCS8 public key")]
    PublicPem,
    /// The private key is malformed or encrypted, or belongs to another method.
    #[error(
        "key is not a valid {family} private key: {0} needs {required_key}, not encrypted",
        family = family(*.0),
        required_key = required_key(*.0)
    )]
    Private(Method),
    /// The public key is malformed or belongs to another method.
    #[error("key is not a valid {family} public key: {0} needs {required_key}", family = family(*.0), required_key = required_key(*.0))]
    Public(Method),
    /// The keys belong to different pairs.
    #[error("auth: public and private keys don't match")]
    Mismatch,
}

impl std::fmt::Display for Method {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// Go's name for the keys of a method.
fn family(method: Method) -> &'static str {
    match method.family() {
        Family::Hmac(_) => "HMAC",
        Family::Rsa { .. } => "RSA",
        Family::Ecdsa { .. } => "ECDSA",
        Family::Ed25519 => "Ed25519",
    }
}

/// The kind of key that a method needs.
fn required_key(method: Method) -> &'static str {
    match method.family() {
        Family::Hmac(_) => "a secret",
        Family::Rsa { .. } => "an RSA key of 2048 to 8192 bits",
        Family::Ecdsa { .. } if method == Method::Es256 => "an ECDSA key on the curve P-256",
        Family::Ecdsa { .. } if method == Method::Es384 => "an ECDSA key on the curve P-384",
        Family::Ecdsa { .. } => "an ECDSA key on the curve P-521",
        Family::Ed25519 => "an Ed25519 key",
    }
}

/// The algorithms of a method.
enum Family {
    Hmac(hmac::Algorithm),
    Rsa {
        encoding: &'static sig::RsaSignatureEncoding,
        verifier: &'static sig::RsaParameters,
    },
    Ecdsa {
        signer: &'static sig::EcdsaSigningAlgorithm,
        verifier: &'static sig::EcdsaVerificationAlgorithm,
    },
    Ed25519,
}

impl Method {
    fn family(self) -> Family {
        match self {
            Self::Hs256 => Family::Hmac(hmac::HMAC_SHA256),
            Self::Hs384 => Family::Hmac(hmac::HMAC_SHA384),
            Self::Hs512 => Family::Hmac(hmac::HMAC_SHA512),
            Self::Rs256 => rsa(&sig::RSA_PKCS1_SHA256, &sig::RSA_PKCS1_2048_8192_SHA256),
            Self::Rs384 => rsa(&sig::RSA_PKCS1_SHA384, &sig::RSA_PKCS1_2048_8192_SHA384),
            Self::Rs512 => rsa(&sig::RSA_PKCS1_SHA512, &sig::RSA_PKCS1_2048_8192_SHA512),
            Self::Ps256 => rsa(&sig::RSA_PSS_SHA256, &sig::RSA_PSS_2048_8192_SHA256),
            Self::Ps384 => rsa(&sig::RSA_PSS_SHA384, &sig::RSA_PSS_2048_8192_SHA384),
            Self::Ps512 => rsa(&sig::RSA_PSS_SHA512, &sig::RSA_PSS_2048_8192_SHA512),
            Self::Es256 => Family::Ecdsa {
                signer: &sig::ECDSA_P256_SHA256_FIXED_SIGNING,
                verifier: &sig::ECDSA_P256_SHA256_FIXED,
            },
            Self::Es384 => Family::Ecdsa {
                signer: &sig::ECDSA_P384_SHA384_FIXED_SIGNING,
                verifier: &sig::ECDSA_P384_SHA384_FIXED,
            },
            Self::Es512 => Family::Ecdsa {
                signer: &sig::ECDSA_P521_SHA512_FIXED_SIGNING,
                verifier: &sig::ECDSA_P521_SHA512_FIXED,
            },
            Self::EdDsa => Family::Ed25519,
        }
    }

    fn pss_hash(self) -> Option<Hash> {
        match self {
            Self::Ps256 => Some(Hash::Sha256),
            Self::Ps384 => Some(Hash::Sha384),
            Self::Ps512 => Some(Hash::Sha512),
            _ => None,
        }
    }
}

fn rsa(
    encoding: &'static sig::RsaSignatureEncoding,
    verifier: &'static sig::RsaParameters,
) -> Family {
    Family::Rsa { encoding, verifier }
}

/// The keys that sign and verify.
pub(crate) enum Key {
    Secret(Box<hmac::Key>),
    Pair { signer: Option<Signer>, verifier: ParsedPublicKey, pss_hash: Option<Hash> },
}

pub(crate) enum Signer {
    Rsa(sig::RsaKeyPair, &'static sig::RsaSignatureEncoding),
    Ecdsa(sig::EcdsaKeyPair),
    Ed25519(sig::Ed25519KeyPair),
}

impl Key {
    // DIFF(etcd): etcd starts even if an ECDSA key is on the wrong curve for its method, or an RSA
    // key is too short.
    pub(crate) fn new(
        method: Method,
        private_key: Option<&[u8]>,
        public_key: Option<&[u8]>,
    ) -> Result<Self, KeyError> {
        let private_key = private_key.filter(|key| !key.is_empty());
        let public_key = public_key.filter(|key| !key.is_empty());
        let family = method.family();
        let verifier: &'static dyn sig::VerificationAlgorithm = match &family {
            Family::Hmac(algorithm) => {
                let secret = private_key.ok_or(KeyError::Missing)?;
                return Ok(Self::Secret(Box::new(hmac::Key::new(*algorithm, secret))));
            }
            Family::Rsa { verifier, .. } => *verifier,
            Family::Ecdsa { verifier, .. } => *verifier,
            Family::Ed25519 => &sig::ED25519,
        };
        let signer = match private_key {
            Some(text) => {
                let mut blocks = pem::blocks(text).ok_or(KeyError::PrivatePem)?;
                Some(
                    blocks
                        .find_map(|der| Signer::new(&family, &der))
                        .ok_or(KeyError::Private(method))?,
                )
            }
            None => None,
        };
        let public = match public_key {
            Some(text) => {
                // Later certificates of a chain must not count: they have the keys of CAs.
                let mut blocks = pem::blocks(text).ok_or(KeyError::PublicPem)?;
                let first = blocks.find(|der| Signer::new(&family, der).is_none());
                Some(
                    first
                        .and_then(|der| public_key_of(verifier, &der))
                        .ok_or(KeyError::Public(method))?,
                )
            }
            None => None,
        };
        let derived_public_key = match &signer {
            Some(signer) => Some(signer.public_key(verifier).ok_or(KeyError::Private(method))?),
            None => None,
        };
        let verifier = match (derived_public_key, public) {
            (Some(derived_public_key), Some(public))
                if !is_same_key(&derived_public_key, &public) =>
            {
                return Err(KeyError::Mismatch);
            }
            (Some(key), _) | (None, Some(key)) => key,
            (None, None) => return Err(KeyError::Missing),
        };
        Ok(Self::Pair { signer, verifier, pss_hash: method.pss_hash() })
    }

    pub(crate) fn is_verify_only(&self) -> bool {
        matches!(self, Self::Pair { signer: None, .. })
    }

    pub(crate) fn sign(&self, text: &[u8]) -> Result<Vec<u8>, SignError> {
        match self {
            Self::Secret(key) => Ok(hmac::sign(key, text).as_ref().to_vec()),
            Self::Pair { signer: None, .. } => Err(SignError::VerifyOnly),
            Self::Pair { signer: Some(signer), .. } => signer.sign(text).ok_or(SignError::Failed),
        }
    }

    pub(crate) fn verify(&self, text: &[u8], signature: &[u8]) -> Result<(), TokenError> {
        let is_valid = match self {
            Self::Secret(key) => hmac::verify(key, text, signature).is_ok(),
            Self::Pair { verifier, pss_hash, .. } => {
                // Like etcd, accept other signers' salts, which are often longer than the hash.
                let has_other_salt = |hash| {
                    let is_valid = |key: &[u8]| x509::is_pss_signature(key, hash, text, signature);
                    verifier.as_der().is_ok_and(|key| is_valid(key.as_ref()))
                };
                verifier.verify_sig(text, signature).is_ok() || pss_hash.is_some_and(has_other_salt)
            }
        };
        if is_valid { Ok(()) } else { Err(TokenError::Signature) }
    }
}

impl Signer {
    /// Parses a private key in any form that Go accepts: PKCS #1 and #8 for RSA, SEC 1 and PKCS #8
    /// for ECDSA, PKCS #8 for Ed25519.
    fn new(family: &Family, der: &[u8]) -> Option<Self> {
        match family {
            Family::Hmac(_) => None,
            Family::Rsa { encoding, .. } => {
                let pair =
                    sig::RsaKeyPair::from_der(der).or_else(|_| sig::RsaKeyPair::from_pkcs8(der));
                Some(Self::Rsa(pair.ok()?, encoding))
            }
            Family::Ecdsa { signer, .. } => {
                sig::EcdsaKeyPair::from_private_key_der(signer, der).ok().map(Self::Ecdsa)
            }
            Family::Ed25519 => sig::Ed25519KeyPair::from_pkcs8(der).ok().map(Self::Ed25519),
        }
    }

    fn public_key(
        &self,
        verifier: &'static dyn sig::VerificationAlgorithm,
    ) -> Option<ParsedPublicKey> {
        let bytes = match self {
            Self::Rsa(pair, _) => pair.public_key().as_ref(),
            Self::Ecdsa(pair) => pair.public_key().as_ref(),
            Self::Ed25519(pair) => pair.public_key().as_ref(),
        };
        ParsedPublicKey::new(verifier, bytes).ok()
    }

    fn sign(&self, text: &[u8]) -> Option<Vec<u8>> {
        let random = SystemRandom::new();
        match self {
            Self::Rsa(pair, encoding) => {
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(*encoding, &random, text, &mut signature).ok()?;
                Some(signature)
            }
            Self::Ecdsa(pair) => Some(pair.sign(&random, text).ok()?.as_ref().to_vec()),
            Self::Ed25519(pair) => Some(pair.sign(text).as_ref().to_vec()),
        }
    }
}

/// Parses a public key, or a certificate of any version, whose key it returns.
fn public_key_of(
    verifier: &'static dyn sig::VerificationAlgorithm,
    der: &[u8],
) -> Option<ParsedPublicKey> {
    if let Ok(key) = ParsedPublicKey::new(verifier, der) {
        return Some(key);
    }
    ParsedPublicKey::new(verifier, Certificate::parse(der).ok()?.key_info()).ok()
}

fn is_same_key(one: &ParsedPublicKey, other: &ParsedPublicKey) -> bool {
    match (one.as_der(), other.as_der()) {
        (Ok(one), Ok(other)) => one.as_ref() == other.as_ref(),
        _ => false,
    }
}
