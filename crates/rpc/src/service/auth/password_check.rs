//! Compares a password with a user's hash.

use bcrypt::HashParts;
use bytes::Bytes;

use super::stored_hash;
use crate::Login;

/// A comparison that takes the same time if the user does not exist.
pub(crate) struct PasswordCheck {
    stored_hash: Option<HashParts>,
    fallback_cost: u32,
}

impl PasswordCheck {
    /// Takes the stored hashes of the user and of root.
    pub(crate) fn new(
        user_hash: Option<Bytes>,
        root_hash_bytes: Option<Bytes>,
        authenticator: &Login,
    ) -> Self {
        let root_hash = root_hash_bytes.and_then(|hash| stored_hash::parse(&hash));
        Self {
            stored_hash: user_hash.and_then(|hash| stored_hash::parse(&hash)),
            fallback_cost: root_hash.map_or(authenticator.bcrypt_cost, |hash| hash.get_cost()),
        }
    }

    /// Whether this is the user's password. This is slow, so it must not run on a reactor.
    pub(crate) fn accepts(&self, password: &str) -> bool {
        let (cost, salt) = match &self.stored_hash {
            Some(hash) => (hash.get_cost(), hash.get_salt_raw()),
            None => (self.fallback_cost, [0; 16]),
        };
        let computed = bcrypt::hash_with_salt(password.as_bytes(), cost, salt).ok();
        // These are hashes, not passwords, so that the time of the comparison reveals nothing.
        self.stored_hash.is_some() && self.stored_hash == computed
    }
}
