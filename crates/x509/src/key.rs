//! Public keys and signature verification.

use aws_lc_rs::signature::{
    self as lc, ParsedPublicKey, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey,
    VerificationAlgorithm,
};
use der::asn1::IntRef;

use crate::schema::{
    self, DsaParameters, Oid, RsaPublicKey, SubjectPublicKeyInfo, Value, unsigned,
};
use crate::signature::unimplemented;
use crate::{Algorithm, Error, Hash, MlDsa, aws_lc};

/// The minimum accepted RSA key size.
// DIFF(etcd): Go accepts keys of 1,024 bits.
pub const RSA_BITS_MIN: usize = 2048;
/// The largest RSA key that a peer may send, since the cost of a check grows with the size.
pub const RSA_BITS_MAX: usize = 8192;
/// The largest RSA key of a trusted certificate, and the largest that OpenSSL and AWS-LC verify.
// DIFF(etcd): Go has no such limit.
const TRUSTED_RSA_BITS_MAX: usize = 16_384;
/// The bytes of an Ed25519 or X25519 key.
const CURVE_25519_BYTES: usize = 32;

/// The key of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey {
    kind: Kind,
    /// Its `SubjectPublicKeyInfo` in DER.
    pub(crate) der: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Kind {
    Rsa {
        modulus: Vec<u8>,
        exponent: i64,
    },
    Ecdsa {
        curve: Curve,
        point: Vec<u8>,
    },
    Ed25519(Vec<u8>),
    MlDsa(MlDsa, Vec<u8>),
    /// DSA, which Go reads but does not use.
    Dsa,
    /// A key of an unknown algorithm, or one that cannot sign.
    Other,
}

/// The curve of an ECDSA key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Curve {
    /// P-224, which only CAs use, since TLS has no scheme for it.
    P224,
    /// P-256.
    P256,
    /// P-384.
    P384,
    /// P-521.
    P521,
}

impl PublicKey {
    pub(crate) fn parse(info: &SubjectPublicKeyInfo<'_>, der: &[u8]) -> Result<Self, Error> {
        let parameters = info.algorithm.parameters;
        let bytes = info.key.right_aligned();
        let kind = match info.algorithm.id.dotted().as_str() {
            "1.2.840.113549.1.1.1" => parse_rsa(parameters, &bytes)?,
            "1.2.840.10045.2.1" => parse_ecdsa(parameters, bytes, der)?,
            "1.2.840.10040.4.1" => parse_dsa(parameters, &bytes)?,
            "1.3.101.112" if parameters.is_some() => {
                return Err(Error::malformed("Ed25519 key encoded with illegal parameters"));
            }
            "1.3.101.112" if bytes.len() != CURVE_25519_BYTES => {
                return Err(Error::malformed("wrong Ed25519 public key size"));
            }
            "1.3.101.112" => Kind::Ed25519(bytes),
            oid => match MlDsa::identified_by(oid) {
                Some(set) => parse_ml_dsa(set, parameters, bytes)?,
                None => Kind::Other,
            },
        };
        Ok(Self { kind, der: der.to_vec() })
    }

    /// The size of an RSA key.
    #[must_use]
    pub fn rsa_bits(&self) -> Option<usize> {
        let Kind::Rsa { modulus, .. } = &self.kind else { return None };
        Some(modulus.len() * 8 - modulus.first()?.leading_zeros() as usize)
    }

    /// The curve of an ECDSA key.
    #[must_use]
    pub fn curve(&self) -> Option<Curve> {
        if let Kind::Ecdsa { curve, .. } = self.kind { Some(curve) } else { None }
    }

    /// Whether it is an ML-DSA key, which only TLS 1.3 can use.
    #[must_use]
    pub fn is_ml_dsa(&self) -> bool {
        matches!(self.kind, Kind::MlDsa(..))
    }

    /// Whether its algorithm is known. If not, Go skips the certificate in the search for an
    /// issuer.
    pub(crate) fn is_known(&self) -> bool {
        self.kind != Kind::Other
    }

    /// Whether a handshake can be signed with such a key.
    pub(crate) fn can_sign_handshake(&self) -> bool {
        !matches!(self.kind, Kind::Dsa | Kind::Other)
    }

    /// Checks that `signature` was made for `message` with this key.
    ///
    /// # Errors
    /// If it was not, or if the key is not for this algorithm or has an unsupported size.
    pub fn verify(
        &self,
        algorithm: Algorithm,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), Error> {
        let check = |algorithm, key, text| {
            let verified = UnparsedPublicKey::new(algorithm, key).verify(message, signature);
            verified.map_err(|_| Error::WrongSignature(text))
        };
        let check_rare = |text| {
            let key = aws_lc::Key::parse(&self.der);
            let is_valid = key.is_some_and(|key| key.verifies(algorithm, message, signature));
            if is_valid { Ok(()) } else { Err(Error::WrongSignature(text)) }
        };
        match (&self.kind, algorithm) {
            (Kind::Rsa { .. }, _) if self.rsa_bits() > Some(TRUSTED_RSA_BITS_MAX) => Err(
                Error::Invalid(format!("RSA keys may have at most {TRUSTED_RSA_BITS_MAX} bits")),
            ),
            (Kind::Rsa { modulus, exponent }, Algorithm::RsaPkcs1(_) | Algorithm::RsaPss(_)) => {
                let exponent = i32::try_from(*exponent)
                    .map_err(|_| Error::WrongSignature("crypto/rsa: public exponent too large"))?
                    .to_be_bytes();
                if self.rsa_bits() > Some(RSA_BITS_MAX) {
                    return check_rare("crypto/rsa: verification error");
                }
                let zeros = exponent.iter().take_while(|byte| **byte == 0).count();
                let key = RsaPublicKeyComponents { n: &modulus[..], e: &exponent[zeros..] };
                key.verify(rsa(algorithm), message, signature)
                    .map_err(|_| Error::WrongSignature("crypto/rsa: verification error"))
            }
            (Kind::Ecdsa { curve, point }, Algorithm::Ecdsa(hash)) => {
                let text = "x509: ECDSA verification failure";
                ecdsa(*curve, hash)
                    .map_or_else(|| check_rare(text), |ecdsa| check(ecdsa, point, text))
            }
            // DIFF(etcd): aws-lc rejects keys that are not in their canonical form.
            (Kind::Ed25519(key), Algorithm::Ed25519) => {
                check(&lc::ED25519, key, "x509: Ed25519 verification failure")
            }
            (Kind::MlDsa(set, key), Algorithm::MlDsa(signed_with)) if *set == signed_with => {
                check(ml_dsa(*set), key, "x509: ML-DSA verification failure")
            }
            (Kind::Dsa | Kind::Other, _) => Err(unimplemented()),
            _ => Err(Error::WrongSignature("x509: the signature is for another kind of key")),
        }
    }
}

fn parse_rsa(parameters: Option<Value<'_>>, bytes: &[u8]) -> Result<Kind, Error> {
    if !parameters.is_some_and(|parameters| parameters.0.is_null()) {
        return Err(Error::malformed("RSA key missing NULL parameters"));
    }
    let key: RsaPublicKey<'_> = schema::parse(bytes, "invalid RSA public key")?;
    let Some(modulus) = positive(key.modulus) else {
        return Err(Error::malformed("RSA modulus is not a positive number"));
    };
    if key.exponent <= 0 {
        return Err(Error::malformed("RSA public exponent is not a positive number"));
    }
    Ok(Kind::Rsa { modulus: modulus.to_vec(), exponent: key.exponent })
}

fn parse_ecdsa(parameters: Option<Value<'_>>, point: Vec<u8>, der: &[u8]) -> Result<Kind, Error> {
    /// The prefix byte of an uncompressed point.
    const UNCOMPRESSED: u8 = 4;
    let name = parameters.and_then(|parameters| parameters.0.decode_as::<Oid<'_>>().ok());
    let name = name.ok_or_else(|| Error::malformed("invalid ECDSA parameters"))?;
    let curve = match name.dotted().as_str() {
        "1.2.840.10045.3.1.7" => Curve::P256,
        "1.3.132.0.34" => Curve::P384,
        "1.3.132.0.35" => Curve::P521,
        "1.3.132.0.33" => Curve::P224,
        _ => return Err(Error::malformed("unsupported elliptic curve")),
    };
    let is_on_curve = match ecdsa(curve, Hash::Sha256) {
        Some(ecdsa) => ParsedPublicKey::new(ecdsa, &point).is_ok(),
        None => aws_lc::Key::parse(der).is_some(),
    };
    if point.first() != Some(&UNCOMPRESSED) || !is_on_curve {
        return Err(Error::malformed("invalid ECDSA public key"));
    }
    Ok(Kind::Ecdsa { curve, point })
}

fn parse_ml_dsa(set: MlDsa, parameters: Option<Value<'_>>, key: Vec<u8>) -> Result<Kind, Error> {
    if parameters.is_some() {
        return Err(Error::malformed("ML-DSA key encoded with illegal parameters"));
    }
    // aws-lc would also take a whole `SubjectPublicKeyInfo` as the key.
    let key_bytes = match set {
        MlDsa::P44 => 1312,
        MlDsa::P65 => 1952,
        MlDsa::P87 => 2592,
    };
    if key.len() != key_bytes {
        return Err(Error::malformed("wrong ML-DSA public key size"));
    }
    Ok(Kind::MlDsa(set, key))
}

fn parse_dsa(parameters: Option<Value<'_>>, bytes: &[u8]) -> Result<Kind, Error> {
    let y = schema::parse(bytes, "invalid DSA public key")?;
    let parameters = parameters.and_then(|value| value.0.decode_as::<DsaParameters<'_>>().ok());
    match parameters {
        Some(dsa)
            if [y, dsa.p, dsa.q, dsa.g].into_iter().all(|number| positive(number).is_some()) =>
        {
            Ok(Kind::Dsa)
        }
        _ => Err(Error::malformed("invalid DSA parameters")),
    }
}

fn positive(integer: IntRef<'_>) -> Option<&[u8]> {
    unsigned(integer).filter(|bytes| !bytes.is_empty())
}

fn rsa(algorithm: Algorithm) -> &'static RsaParameters {
    match algorithm {
        Algorithm::RsaPss(Hash::Sha256) => &lc::RSA_PSS_2048_8192_SHA256,
        Algorithm::RsaPss(Hash::Sha384) => &lc::RSA_PSS_2048_8192_SHA384,
        Algorithm::RsaPss(Hash::Sha512) => &lc::RSA_PSS_2048_8192_SHA512,
        Algorithm::RsaPkcs1(Hash::Sha384) => &lc::RSA_PKCS1_2048_8192_SHA384,
        Algorithm::RsaPkcs1(Hash::Sha512) => &lc::RSA_PKCS1_2048_8192_SHA512,
        _ => &lc::RSA_PKCS1_2048_8192_SHA256,
    }
}

fn ecdsa(curve: Curve, hash: Hash) -> Option<&'static dyn VerificationAlgorithm> {
    Some(match (curve, hash) {
        (Curve::P224, _) => return None,
        (Curve::P256, Hash::Sha256) => &lc::ECDSA_P256_SHA256_ASN1,
        (Curve::P256, Hash::Sha384) => &lc::ECDSA_P256_SHA384_ASN1,
        (Curve::P256, Hash::Sha512) => &lc::ECDSA_P256_SHA512_ASN1,
        (Curve::P384, Hash::Sha256) => &lc::ECDSA_P384_SHA256_ASN1,
        (Curve::P384, Hash::Sha384) => &lc::ECDSA_P384_SHA384_ASN1,
        (Curve::P384, Hash::Sha512) => &lc::ECDSA_P384_SHA512_ASN1,
        (Curve::P521, Hash::Sha256) => &lc::ECDSA_P521_SHA256_ASN1,
        (Curve::P521, Hash::Sha384) => &lc::ECDSA_P521_SHA384_ASN1,
        (Curve::P521, Hash::Sha512) => &lc::ECDSA_P521_SHA512_ASN1,
    })
}

fn ml_dsa(set: MlDsa) -> &'static dyn VerificationAlgorithm {
    match set {
        MlDsa::P44 => &lc::ML_DSA_44,
        MlDsa::P65 => &lc::ML_DSA_65,
        MlDsa::P87 => &lc::ML_DSA_87,
    }
}
