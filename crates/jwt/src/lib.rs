//! The JSON web tokens of etcd's `--auth-token=jwt`: a user's name and a revision, signed.
//!
//! A [`Jwt`] is made from a [`Method`] and keys in PEM. It is immutable and can be used from any
//! thread, to sign [`Claims`] and to verify tokens. It never accepts a token that was signed by
//! another method than its own, and reads neither files nor the clock.
//!
//! ```text
//! {"alg":"RS256","typ":"JWT"} . {"exp":1700000000,"revision":7,"username":"alice"} . signature     each in base64url
//! ```
//!
//! A member must accept the tokens of all other members, including etcd's, and of any application
//! that has the key. Therefore this crate accepts and rejects the same tokens as golang-jwt, etcd's
//! library: a token without `exp` does not expire, `nbf` is checked, and `iat` is not.
//!
//! [`Jwt::verify`] checks the signature before it parses the claims. So without the key, the only
//! JSON that anyone can make a member parse is the header, from which it uses nothing but `alg`.

mod claims;
mod key;
mod method;
mod pem;

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use data_encoding::BASE64URL_NOPAD;
use gotext::base64::{self, Alphabet};

pub use claims::Claims;
pub use key::KeyError;
pub use method::Method;

use key::Key;

/// The longest token that is accepted. etcd's tokens have a few hundred bytes.
pub const TOKEN_BYTES_MAX: usize = 64 << 10;

/// Why a token is rejected. The messages are golang-jwt's where it has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TokenError {
    /// Longer than [`TOKEN_BYTES_MAX`].
    #[error("token is malformed: token is longer than 64 KiB")]
    TooLong,
    /// It does not have three parts.
    #[error("token is malformed: token contains an invalid number of segments")]
    Segments,
    /// The header is not JSON in base64, or has no method.
    #[error("token is malformed: could not decode header")]
    Header,
    /// It is signed by a method that this member does not use, or not signed.
    #[error("token is unverifiable: error while executing keyfunc: invalid signing method")]
    Method,
    /// The signature does not match the signed data and the key.
    #[error("token signature is invalid")]
    Signature,
    /// The claims are not JSON in base64.
    #[error("token is malformed: could not decode claim")]
    Claims,
    /// This date is not a number.
    #[error("token has invalid claims: invalid type for claim: {0} is invalid")]
    Date(&'static str),
    /// `exp` has passed.
    #[error("token has invalid claims: token is expired")]
    Expired,
    /// `nbf` has not been reached yet.
    #[error("token has invalid claims: token is not valid yet")]
    NotYetValid,
    /// `username` is missing or not a string.
    #[error("failed to obtain user claims from jwt token")]
    Username,
    /// `revision` is missing or not a number.
    #[error("failed to obtain revision claims from jwt token")]
    Revision,
}

/// Why a token cannot be signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SignError {
    /// There is only a public key.
    #[error("auth: token signing attempted with verify-only key")]
    VerifyOnly,
    /// The cryptographic library failed.
    #[error("the cryptographic library failed to sign a token")]
    Failed,
}

/// Signs and verifies tokens with one method and one key.
pub struct Jwt {
    method: Method,
    key: Key,
}

/// Does not print the key.
impl fmt::Debug for Jwt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Jwt").field("method", &self.method).finish_non_exhaustive()
    }
}

impl Jwt {
    /// Takes the keys in the same form as etcd. For `HS*`, the bytes of the private key are the
    /// secret. For the other methods, the keys are in PEM, and one of them is enough; with only a
    /// public key, tokens can be verified but not signed.
    ///
    /// # Errors
    /// [`KeyError`] if a key is missing or does not fit the method, or if the two keys do not
    /// belong together.
    pub fn new(
        method: Method,
        private_key: Option<&[u8]>,
        public_key: Option<&[u8]>,
    ) -> Result<Self, KeyError> {
        Ok(Self { method, key: Key::new(method, private_key, public_key)? })
    }

    /// Whether there is only a public key, so that tokens cannot be signed.
    #[must_use]
    pub fn is_verify_only(&self) -> bool {
        self.key.is_verify_only()
    }

    /// Creates a token for a user who authenticated at this auth revision. It is valid until
    /// `expires`.
    ///
    /// # Errors
    /// [`SignError::VerifyOnly`] without a private key.
    pub fn sign(
        &self,
        username: &str,
        revision: u64,
        expires: SystemTime,
    ) -> Result<String, SignError> {
        let header = format!(r#"{{"alg":"{}","typ":"JWT"}}"#, self.method.name());
        let claims = claims::encode(username, revision, seconds(expires));
        let mut token = BASE64URL_NOPAD.encode(header.as_bytes());
        token.push('.');
        BASE64URL_NOPAD.encode_append(claims.as_bytes(), &mut token);
        let signature = self.key.sign(token.as_bytes())?;
        token.push('.');
        BASE64URL_NOPAD.encode_append(&signature, &mut token);
        Ok(token)
    }

    /// Verifies a token and returns its claims.
    ///
    /// # Errors
    /// [`TokenError`] if the token is invalid or has expired.
    pub fn verify(&self, token: &[u8], now: SystemTime) -> Result<Claims, TokenError> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(TokenError::TooLong);
        }
        let mut parts = token.splitn(4, |byte| *byte == b'.');
        let (Some(header), Some(claims), Some(signature), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(TokenError::Segments);
        };
        let header_text = decode(header).ok_or(TokenError::Header)?;
        if claims::method(&header_text).ok_or(TokenError::Header)? != self.method.name() {
            return Err(TokenError::Method);
        }
        let signature = decode(signature).ok_or(TokenError::Signature)?;
        let signed = token.get(..header.len() + 1 + claims.len()).unwrap_or_default();
        self.key.verify(signed, &signature)?;
        let claims = decode(claims).ok_or(TokenError::Claims)?;
        claims::decode(&claims, now.duration_since(UNIX_EPOCH).unwrap_or_default())
    }
}

/// The user that a token names, for a client that wants to know whose token it holds. Nothing is
/// verified, so this name must never be used for authorization.
#[must_use]
pub fn unverified_username(token: &[u8]) -> Option<String> {
    claims::username(&decode(token.split(|byte| *byte == b'.').nth(1)?)?)
}

fn decode(part: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    base64::decode(part, Alphabet::Url, false, &mut bytes).ok()?;
    Some(bytes)
}

/// Whole seconds since the Unix epoch.
fn seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO).as_secs()
}
