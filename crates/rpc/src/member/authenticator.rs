//! Client authentication: token providers and the cost of password hashing.

mod options;
mod password_pool;

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use jwt::{Jwt, TokenError};
use parking_lot::Mutex;

pub use options::{LoginError, LoginOptions};
pub(crate) use password_pool::{Client as PasswordClient, PasswordPool};

/// The number of letters before the dot of a simple token.
const PREFIX_LETTERS: usize = 16;
const LETTERS: &[u8; 52] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";

/// The member's token and password authentication state, shared by all threads.
pub struct Login {
    provider: Provider,
    /// The simple tokens that are valid on this member.
    tokens: Mutex<auth::Tokens>,
    /// The start of the clock for [`Login::tokens`].
    started_at: Instant,
    pub(crate) bcrypt_cost: u32,
    /// Whether the common name in a client's certificate is the name of its user.
    pub(crate) cert_auth_enabled: bool,
    password_pool: OnceLock<PasswordPool>,
}

/// The kind of tokens that clients get.
#[derive(Debug)]
enum Provider {
    /// No tokens: no client can authenticate with a password.
    Disabled,
    /// Random tokens, which all members remember.
    Simple,
    /// Signed tokens, which name their user themselves and are valid for a limited time.
    Signed { jwt: Jwt, ttl: Duration },
}

/// Leaves out the tokens.
impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("provider", &self.provider).finish_non_exhaustive()
    }
}

impl Default for Login {
    /// The same as reading [`LoginOptions::default`].
    fn default() -> Self {
        let LoginOptions { auth_token_ttl, bcrypt_cost, .. } = LoginOptions::default();
        Self::new(Provider::Simple, auth_token_ttl, bcrypt_cost, false)
    }
}

/// The result of looking up a token.
#[derive(Debug)]
pub(crate) enum TokenOwner {
    /// The token is valid for this user, with the current RBAC state.
    User(Arc<str>),
    /// The token was signed for this user at an earlier auth revision. `remaining` is `None` if it
    /// never expires.
    Signed { identity: auth::Identity, remaining: Option<Duration> },
    /// The token may have been issued by a log entry that this member has not applied yet.
    NotYetKnown,
    /// The token is not valid.
    Invalid,
}

impl Login {
    fn new(
        provider: Provider,
        token_ttl: Duration,
        bcrypt_cost: u32,
        cert_auth_enabled: bool,
    ) -> Self {
        Self {
            provider,
            tokens: Mutex::new(auth::Tokens::new(token_ttl)),
            started_at: Instant::now(),
            bcrypt_cost,
            cert_auth_enabled,
            password_pool: OnceLock::new(),
        }
    }

    /// Applies the changes to simple tokens that result from Raft entries.
    pub(crate) fn change_tokens(&self, changes: Vec<auth::TokenChange>) {
        let now = self.started_at.elapsed();
        let mut tokens = self.tokens.lock();
        changes.into_iter().for_each(|change| tokens.change(change, now));
    }

    /// Looks up a token. `applied_index` is the last log entry that this member has applied.
    pub(crate) fn read(&self, token: &[u8], applied_index: u64) -> TokenOwner {
        match &self.provider {
            Provider::Disabled => TokenOwner::Invalid,
            Provider::Simple => {
                let Ok(token) = std::str::from_utf8(token) else { return TokenOwner::Invalid };
                if let Some(user) = self.tokens.lock().look_up(token, self.started_at.elapsed()) {
                    return TokenOwner::User(user);
                }
                let index = token.split_once('.').and_then(|(_, index)| index.parse::<u64>().ok());
                // The token names the entry before the one that has issued it.
                if index.is_some_and(|index| index >= applied_index) {
                    TokenOwner::NotYetKnown
                } else {
                    TokenOwner::Invalid
                }
            }
            Provider::Signed { jwt, .. } => match jwt.verify(token, SystemTime::now()) {
                Ok(claims) => TokenOwner::Signed {
                    identity: auth::Identity::new(claims.username, claims.revision),
                    remaining: claims.remaining,
                },
                Err(error) => {
                    match error {
                        TokenError::Username | TokenError::Revision => tracing::warn!("{error}"),
                        _ => tracing::warn!(%error, "failed to parse a JWT token"),
                    }
                    TokenOwner::Invalid
                }
            },
        }
    }

    /// Refreshes the TTL of a valid simple token, as any use of it does.
    pub(crate) fn renew(&self, token: &[u8]) {
        if let Ok(token) = std::str::from_utf8(token) {
            self.tokens.lock().look_up(token, self.started_at.elapsed());
        }
    }

    /// The random part of the next simple token; empty if clients do not get simple tokens.
    pub(crate) fn token_prefix(&self) -> Result<String, api::Error> {
        if !matches!(self.provider, Provider::Simple) {
            return Ok(String::new());
        }
        let mut prefix = String::with_capacity(PREFIX_LETTERS);
        while prefix.len() < PREFIX_LETTERS {
            let mut bytes = [0; 2 * PREFIX_LETTERS];
            random(&mut bytes)?;
            // Only bytes below 208, four times the number of letters, are used. With the others,
            // some letters would be more likely.
            let letters = bytes.iter().filter(|byte| **byte < 208);
            let letters =
                letters.filter_map(|byte| LETTERS.get(usize::from(*byte) % LETTERS.len()));
            prefix.extend(letters.take(PREFIX_LETTERS - prefix.len()).map(|l| char::from(*l)));
        }
        Ok(prefix)
    }

    /// The token of a user who has authenticated at this revision. `simple_token` is the simple
    /// token that the log entry has issued.
    pub(crate) fn token(
        &self,
        user: &str,
        revision: u64,
        simple_token: &auth::Token,
    ) -> Result<String, api::Error> {
        match &self.provider {
            Provider::Disabled => Err(api::Error::AuthFailed),
            Provider::Simple => Ok(simple_token.as_str().to_owned()),
            Provider::Signed { jwt, ttl } => {
                let signed = jwt.sign(user, revision, SystemTime::now() + *ttl);
                signed.map_err(|error| {
                    tracing::debug!("user-name" = user, revision, %error, "failed to sign a JWT token");
                    api::Error::VerifyOnly
                })
            }
        }
    }

    /// Whether clients may authenticate with a password.
    pub(crate) fn allows_passwords(&self) -> bool {
        !matches!(self.provider, Provider::Disabled)
    }

    /// The threads that hash passwords. They start when the first of them is needed.
    pub(crate) fn password_pool(&self) -> &PasswordPool {
        self.password_pool.get_or_init(PasswordPool::start)
    }
}

/// Fills `bytes` from the operating system's cryptographically secure random number generator.
pub(crate) fn random(bytes: &mut [u8]) -> Result<(), api::Error> {
    platform::random(bytes).map_err(|error| {
        tracing::error!(%error, "failed to get random numbers from the system; logins will fail");
        api::Error::Stopped
    })
}
