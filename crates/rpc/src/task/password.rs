//! The messages between a reactor and the password hashing pool.

use api::Status;
use zeroize::Zeroizing;

use crate::call::CallInfo;

/// An authentication attempt.
pub(crate) struct AuthAttempt {
    pub(crate) name: String,
    pub(crate) password: Zeroizing<String>,
    /// The auth revision at which the password was compared.
    pub(crate) checked_revision: u64,
}

/// Leaves out the password.
impl std::fmt::Debug for AuthAttempt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AuthAttempt").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The result of a password hashing job.
#[derive(Debug)]
pub(crate) struct PasswordResult {
    pub(crate) call: CallInfo,
    pub(crate) result: Result<CheckedPassword, Status>,
}

#[derive(Debug)]
pub(crate) enum CheckedPassword {
    /// The password is correct.
    Correct(Box<AuthAttempt>),
    /// The request with the hash in place of the password.
    Hashed(Zeroizing<Vec<u8>>),
}
