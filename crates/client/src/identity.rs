//! The identity of a client: its credentials, and the token that it got for them.
//!
//! An RPC that fails because its token is no longer valid requests a new one here, and is then
//! retried. If many RPCs fail at the same time, they share one `Authenticate` RPC, and its result
//! applies to all of them. That RPC is hedged, so that a member that hangs does not block them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use api::etcdserverpb::{AuthenticateRequest, AuthenticateResponse};
use tokio::time::Instant;

use crate::call::{Caller, Method};
use crate::channel::{Channel, Metadata};
use crate::config::Credentials;
use crate::error::{Error, Result};
use crate::hedge::{HEDGE_DELAY, first_completed};
use crate::secret::Secret;

/// Authentication can be retried: if a response is lost, its token expires by itself.
const AUTHENTICATE: Method = Method::idempotent("/etcdserverpb.Auth/Authenticate");

/// How long a token counts as fresh. With an older one, the client re-authenticates before it opens
/// a stream.
const TOKEN_FRESH_FOR: Duration = Duration::from_secs(1);

/// The identity of a client. All its connections share it, including those to a single endpoint.
#[derive(Debug)]
pub(crate) struct Identity {
    /// Calls read it on any thread; the lock is held only briefly.
    state: Mutex<AuthState>,
}

/// Locked during authentication, so that there is only one at a time.
type AuthLock = tokio::sync::Mutex<LastAuth>;

#[derive(Debug)]
struct AuthState {
    credentials: Option<Credentials>,
    token: Option<Secret>,
    /// When the token was obtained; `None` if the next stream needs a new one.
    issued_at: Option<Instant>,
    /// The number of authentication attempts that have started.
    auth_attempts: u64,
    /// The attempts up to this number were those of earlier users, so their results do not apply.
    obsolete_attempts: u64,
    /// How often the credentials have been replaced.
    user_changes: u64,
    /// A lock for each list of endpoints. With only one, a call to a single member that hangs would
    /// block the calls to all others.
    auth_locks: BTreeMap<Vec<String>, Weak<AuthLock>>,
}

impl AuthState {
    fn set_token(&mut self, token: Option<Secret>) {
        self.issued_at = if token.is_some() { Some(Instant::now()) } else { None };
        self.token = token;
    }

    fn auth_lock(&mut self, endpoints: Vec<String>) -> Arc<AuthLock> {
        self.auth_locks.retain(|_, lock| lock.strong_count() > 0);
        let entry = self.auth_locks.entry(endpoints).or_default();
        let lock = entry.upgrade().unwrap_or_default();
        *entry = Arc::downgrade(&lock);
        lock
    }
}

/// The result of the last authentication attempt.
#[derive(Debug, Default)]
struct LastAuth {
    attempt_number: u64,
    failure: Option<Error>,
}

impl Identity {
    pub(crate) fn new(credentials: Option<Credentials>) -> Self {
        let token = match &credentials {
            Some(Credentials::Token(token)) => Some(token.clone()),
            _ => None,
        };
        let state = AuthState {
            credentials,
            token,
            issued_at: None,
            auth_attempts: 0,
            obsolete_attempts: 0,
            user_changes: 0,
            auth_locks: BTreeMap::new(),
        };
        Self { state: Mutex::new(state) }
    }

    fn state(&self) -> MutexGuard<'_, AuthState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The token in use.
    pub(crate) fn token(&self) -> Option<Secret> {
        self.state().token.clone()
    }

    /// Whether an RPC that failed with this error may succeed with a new token. A token that the
    /// user has configured is never replaced.
    pub(crate) fn should_refresh_token(&self, error: &Error) -> bool {
        let is_stale =
            error.is(api::Error::InvalidAuthToken) || error.is(api::Error::AuthOldRevision);
        let mut state = self.state();
        if is_stale {
            // Even if the token is fresh, the next stream needs a new one.
            state.issued_at = None;
        }
        match &state.credentials {
            Some(Credentials::Token(_)) => false,
            // `UserEmpty` means that the RPC had no token, for example because authentication was
            // off when the client authenticated.
            Some(Credentials::Password { .. }) => is_stale || error.is(api::Error::UserEmpty),
            // A client with a certificate needs no token. The error only says that users or roles
            // have changed during the RPC, so that a retry may succeed.
            None => error.is(api::Error::AuthOldRevision),
        }
    }
}

impl Caller {
    /// Authenticates if the client has a name and a password, and its token is still `stale_token`.
    ///
    /// # Errors
    /// If authentication fails. The RPC that needed it has then had no effect.
    pub(crate) async fn refresh_token(&self, stale_token: Option<&Secret>) -> Result<()> {
        let identity = self.identity();
        let endpoints = self.balancer.endpoints();
        let attempts_before = identity.state().auth_attempts;
        let auth_lock = identity.state().auth_lock(endpoints);
        let mut last_auth = auth_lock.lock().await;
        let (attempt_number, name, password) = {
            let mut state = identity.state();
            let Some(Credentials::Password { name, password }) = &state.credentials else {
                return Ok(());
            };
            if state.token.as_ref() != stale_token {
                return Ok(());
            }
            if last_auth.attempt_number > attempts_before.max(state.obsolete_attempts) {
                // Another RPC has authenticated while this one waited, so its result applies.
                return last_auth.failure.clone().map_or(Ok(()), Err);
            }
            let name = name.clone();
            let password = password.clone();
            state.auth_attempts += 1;
            (state.auth_attempts, name, password)
        };
        let result = self.authenticate(&name, &password).await;
        *last_auth = LastAuth { attempt_number, failure: result.as_ref().err().cloned() };
        let mut state = identity.state();
        if attempt_number > state.obsolete_attempts {
            state.set_token(result?);
        }
        Ok(())
    }

    /// Authenticates before a stream is opened, unless the token is fresh: some servers do not
    /// reject a stream with an old token at once.
    pub(crate) async fn refresh_token_for_stream(&self) -> Result<()> {
        let (token, issued_at) = {
            let state = self.identity().state();
            (state.token.clone(), state.issued_at)
        };
        if issued_at.is_some_and(|issued_at| issued_at.elapsed() < TOKEN_FRESH_FOR) {
            return Ok(());
        }
        self.refresh_token(token.as_ref()).await
    }

    /// How often [`Caller::change_user`] has succeeded.
    pub(crate) fn user_changes(&self) -> u64 {
        self.identity().state().user_changes
    }

    /// Authenticates as another user, who replaces the current one if that succeeds. Returns
    /// whether authentication is on.
    pub(crate) async fn change_user(&self, name: String, password: String) -> Result<bool> {
        let password = Secret::from(password);
        let token = self.authenticate(&name, &password).await?;
        let is_auth_enabled = token.is_some();
        let mut state = self.identity().state();
        state.credentials = Some(Credentials::Password { name, password });
        state.obsolete_attempts = state.auth_attempts;
        state.user_changes += 1;
        state.set_token(token);
        Ok(is_auth_enabled)
    }

    /// Gets a token for a name and a password. Returns `None` if authentication is off.
    ///
    /// No request has a timeout, since a password hash can take any time. For the same reason, a
    /// member gets only one request at a time.
    async fn authenticate(&self, name: &str, password: &Secret) -> Result<Option<Secret>> {
        let send = |channel: Channel| async move {
            let request = AuthenticateRequest {
                name: name.to_owned(),
                password: password.reveal().to_owned(),
            };
            Self::send_on(&channel, AUTHENTICATE, &Metadata::default(), request).await
        };
        // The requests in flight, and the connection of each.
        let mut requests = Vec::new();
        let mut channels = Vec::new();
        let mut delay = Duration::ZERO;
        let mut attempt = 0;
        loop {
            let next_channel = async {
                if !delay.is_zero() {
                    tokio::time::sleep(delay).await;
                }
                self.balancer.pick_except(&channels).await
            };
            let (index, result) = tokio::select! {
                biased;
                completed = first_completed(&mut requests) => completed,
                channel = next_channel => {
                    channels.push(channel.clone());
                    requests.push(Box::pin(send(channel)));
                    delay += HEDGE_DELAY;
                    continue;
                }
            };
            let channel = channels.remove(index);
            let failure = match result {
                Ok(AuthenticateResponse { token, .. }) => {
                    // With two endpoints, the logins could otherwise always go to the member that
                    // works, and the RPCs that need them to the one that hangs.
                    self.balancer.prefer(&channel);
                    return Ok(Some(token.into()));
                }
                Err(failure) => failure,
            };
            let code = failure.status.code;
            let error = Error::from(failure);
            if error.is(api::Error::AuthNotEnabled) {
                return Ok(None);
            }
            if !requests.is_empty() && !error.is(api::Error::AuthFailed) {
                // Another member may still succeed.
                delay = HEDGE_DELAY;
                continue;
            }
            attempt += 1;
            if !self.may_retry(AUTHENTICATE, attempt, code, &error) {
                return Err(error.into_not_sent());
            }
            self.back_off(attempt).await;
            delay = Duration::ZERO;
        }
    }
}
