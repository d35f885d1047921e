//! The identity of a client: its credentials, and the token that it got for them.
//!
//! An RPC that fails because its token is no longer valid requests a new one here, and is then
//! retried. If many RPCs fail at the same time, they share one `Authenticate` RPC, and its result
//! applies to all of them.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::etcdserverpb::{AuthenticateRequest, AuthenticateResponse};
use tokio::time::Instant;

use crate::call::{Caller, Method, Progress};
use crate::channel::Metadata;
use crate::error::{Error, Result};
use crate::secret::Secret;

/// Authentication can be retried: if a response is lost, its token expires by itself.
const AUTHENTICATE: Method = Method::idempotent("/etcdserverpb.Auth/Authenticate");

/// How long a token counts as fresh. With an older one, the client re-authenticates before it opens
/// a stream.
const TOKEN_FRESH_FOR: Duration = Duration::from_secs(1);

/// The credentials that the user has configured.
#[derive(Clone, Debug)]
pub(crate) enum Credentials {
    Password { name: String, password: Secret },
    Token(Secret),
}

/// The identity of a client. All its connections share it, including those to a single endpoint.
#[derive(Debug)]
pub(crate) struct Identity {
    /// Calls read it on any thread; the lock is held only briefly.
    state: Mutex<AuthState>,
    /// Locked during authentication, so that there is only one at a time.
    last_auth: tokio::sync::Mutex<LastAuth>,
}

#[derive(Debug)]
struct AuthState {
    credentials: Option<Credentials>,
    token: Option<Secret>,
    /// When the token was obtained; `None` if the next stream needs a new one.
    issued_at: Option<Instant>,
    /// The number of authentication attempts that have started.
    auth_attempts: u64,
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
        let state = AuthState { credentials, token, issued_at: None, auth_attempts: 0 };
        Self { state: Mutex::new(state), last_auth: tokio::sync::Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, AuthState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The token in use.
    pub(crate) fn token(&self) -> Option<Secret> {
        self.state().token.clone()
    }

    fn set_token(&self, token: Option<Secret>) {
        let mut state = self.state();
        state.issued_at = if token.is_some() { Some(Instant::now()) } else { None };
        state.token = token;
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
        let attempts_before = identity.state().auth_attempts;
        let mut last_auth = identity.last_auth.lock().await;
        if last_auth.attempt_number > attempts_before {
            // Another RPC has authenticated while this one waited, so its result applies.
            return match &last_auth.failure {
                Some(error) => Err(error.clone()),
                None => Ok(()),
            };
        }
        let (attempt_number, name, password) = {
            let mut state = identity.state();
            let Some(Credentials::Password { name, password }) = &state.credentials else {
                return Ok(());
            };
            if state.token.as_ref() != stale_token {
                return Ok(());
            }
            let name = name.clone();
            let password = password.clone();
            state.auth_attempts += 1;
            (state.auth_attempts, name, password)
        };
        let result = self.authenticate(&name, &password).await;
        *last_auth = LastAuth { attempt_number, failure: result.as_ref().err().cloned() };
        identity.set_token(result?);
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

    /// Authenticates as another user, who replaces the current one if that succeeds. Returns
    /// whether authentication is on.
    pub(crate) async fn change_user(&self, name: String, password: String) -> Result<bool> {
        let identity = self.identity();
        let password = Secret::from(password);
        let mut last_auth = identity.last_auth.lock().await;
        let token = self.authenticate(&name, &password).await?;
        let is_auth_enabled = token.is_some();
        identity.state().credentials = Some(Credentials::Password { name, password });
        identity.set_token(token);
        // If authentication of the previous user failed, that does not concern the new one.
        last_auth.failure = None;
        Ok(is_auth_enabled)
    }

    /// Gets a token for a name and a password. Returns `None` if authentication is off.
    async fn authenticate(&self, name: &str, password: &Secret) -> Result<Option<Secret>> {
        let progress = Progress::default();
        let anonymous = Metadata::default();
        let mut attempt = 0;
        loop {
            let request = AuthenticateRequest {
                name: name.to_owned(),
                password: password.reveal().to_owned(),
            };
            let failure = match self.send(AUTHENTICATE, &anonymous, &progress, request).await {
                Ok(AuthenticateResponse { token, .. }) => return Ok(Some(token.into())),
                Err(failure) => failure,
            };
            let code = failure.status.code;
            let error = Error::from(failure);
            if error.is(api::Error::AuthNotEnabled) {
                return Ok(None);
            }
            attempt += 1;
            if !self.may_retry(AUTHENTICATE, attempt, code, &error) {
                return Err(error.into_not_sent());
            }
            self.back_off(attempt).await;
        }
    }
}
