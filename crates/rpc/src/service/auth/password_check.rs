//! Compares a password with a user's hash.

use bcrypt::HashParts;
use bytes::Bytes;

use super::stored_hash;
use crate::Login;

/// The longest password in bytes. bcrypt ignores anything beyond this length.
pub(super) const PASSWORD_BYTES_MAX: usize = 72;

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
        self.stored_hash.is_some() && self.stored_hash == computed && defect(password).is_none()
    }
}

/// Why a password never logs in, even if its hash matches.
// DIFF(etcd): etcd accepts all of these.
pub(super) fn defect(password: &str) -> Option<&'static str> {
    if password.is_empty() {
        Some("an empty password never logs in; set one with `etcdctl user passwd`")
    } else if password.len() > PASSWORD_BYTES_MAX {
        Some("bcrypt checks only 72 bytes; log in with the first 72, or set a shorter password")
    } else if repeats_itself(password.as_bytes()) {
        Some("the password repeats itself after a NUL byte; log in with the part before that byte")
    } else {
        None
    }
}

/// Whether a password has the hash of its part before some NUL byte. bcrypt fills its key by
/// repeating the password and a NUL byte. Of all passwords with one key, only the shortest passes.
pub(super) fn repeats_itself(password: &[u8]) -> bool {
    fn key(password: &[u8]) -> impl Iterator<Item = &u8> {
        password.iter().chain(&[0]).cycle().take(PASSWORD_BYTES_MAX)
    }
    (0..password.len()).any(|end| password[end] == 0 && key(&password[..end]).eq(key(password)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_password_is_accepted() {
        let long = "p".repeat(PASSWORD_BYTES_MAX - 1);
        let valid = ["a", "a\0", "a\0b", "\0a", &long, &format!("{long}q")];
        let invalid =
            ["", "\0", "\0\0", "a\0a", "a\0b\0a\0b", &format!("{long}\0"), &format!("{long}qr")];
        for stored in valid.iter().chain(&[""]) {
            let stored_hash = bcrypt::hash_with_salt(stored, 4, [1; 16]).ok();
            let check = PasswordCheck { stored_hash, fallback_cost: 4 };
            for attempt in valid.iter().chain(&invalid) {
                let is_right = attempt == stored && !attempt.is_empty();
                assert_eq!(check.accepts(attempt), is_right, "{attempt:?} for {stored:?}");
            }
        }
    }
}
