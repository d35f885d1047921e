//! Why a certificate is rejected.

use crate::Validity;

/// Why a certificate is rejected. Where Go rejects it, too, the message is Go's or begins like it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// It cannot be parsed, or has an invalid field.
    #[error("x509: {0}")]
    Malformed(String),
    /// No trusted certificate has signed it.
    #[error("x509: certificate signed by unknown authority")]
    UnknownAuthority,
    /// The first candidate issuer did not sign it, or is not allowed to.
    #[error(
        "x509: certificate signed by unknown authority (possibly because of {cause} while trying to \
         verify candidate authority certificate {issuer})",
        cause = gotext::quote(.cause.to_string().as_bytes()),
        issuer = gotext::quote(.issuer.as_bytes())
    )]
    RefusedAuthority {
        /// The name of that certificate.
        issuer: String,
        /// What is wrong with it.
        cause: Box<Self>,
    },
    /// A signature was not made with this key.
    #[error("{0}")]
    WrongSignature(&'static str),
    /// It is signed with SHA-1 or MD5; Go's name of the algorithm.
    #[error("x509: cannot verify signature: insecure algorithm {0}")]
    InsecureAlgorithm(&'static str),
    /// It, or a certificate of its chain, is not valid at this time.
    #[error("x509: certificate has expired or is not yet valid: {}", .validity.describe_violation(*.now))]
    Expired {
        /// The time of the check, in seconds since the Unix epoch.
        now: i64,
        /// When that certificate is valid.
        validity: Validity,
    },
    /// It, or a certificate of its chain, has an RSA key that is too short.
    #[error(
        "x509: the RSA key of certificate {name} is too short: it has {bits} bits, and at least {min} \
         are required",
        name = gotext::quote(.name.as_bytes()),
        min = crate::RSA_BITS_MIN
    )]
    ShortKey {
        /// The name of that certificate.
        name: String,
        /// The size of its key.
        bits: usize,
    },
    /// Its names or addresses do not include the host.
    #[error("x509: {0}")]
    WrongHost(String),
    /// It breaks another rule.
    #[error("x509: {0}")]
    Invalid(String),
}

impl Error {
    pub(crate) fn malformed(text: impl Into<String>) -> Self {
        Self::Malformed(text.into())
    }

    pub(crate) fn invalid(text: impl Into<String>) -> Self {
        Self::Invalid(text.into())
    }
}
