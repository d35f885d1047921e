//! Simple tokens. A request with such a token is made as the user to whom the token was issued.

use std::fmt;
use std::sync::Arc;

use sha2::{Digest, Sha256};

/// The token of an authenticated user. It is a secret, so `Debug` shows only its fingerprint.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Token(Arc<str>);

impl Token {
    /// Creates a token from a string.
    #[must_use]
    pub fn new(text: impl Into<Arc<str>>) -> Self {
        Self(text.into())
    }

    /// The token string, which may only be sent to its user.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// A short hash that identifies a token in the log, as in etcd.
    #[must_use]
    pub fn fingerprint(token: &str) -> String {
        Sha256::digest(token.as_bytes()).iter().take(6).map(|byte| format!("{byte:02x}")).collect()
    }
}

impl std::borrow::Borrow<str> for Token {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Token({})", Self::fingerprint(&self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_not_shown() {
        // echo -n abc.5 | sha256sum
        assert_eq!(format!("{:?}", Token::new("abc.5")), "Token(76f7cc838b47)");
    }
}
