//! Sends RPCs: picks a connection for each, and applies the retry policy.
//!
//! A read is retried while the cluster is unavailable, and so is an idempotent write. Any other
//! write is retried only if it is certain that no server has begun to process it.
//!
//! When an RPC times out, the error says why: its [`Progress`] keeps the reason for which the last
//! attempt failed.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::{Code, Status};
use tokio::sync::mpsc;

use crate::balancer::Balancer;
use crate::channel::{Channel, ConnectionOptions, Failure, Metadata, ResponseStream};
use crate::config::Config;
use crate::connect_error::{ConnectError, NotConnectedReason};
use crate::endpoint::Scheme;
use crate::error::{self, Error, Result};
use crate::identity::Identity;
use crate::jitter::jitter;
use crate::message::{RequestMessage, ResponseMessage};
use crate::secret::Secret;
use crate::security::Security;

/// The jitter of the retry backoff, as a fraction.
const JITTER: f64 = 0.1;

/// A method of the API.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Method {
    path: &'static str,
    effect: Effect,
}

/// What an RPC changes in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    None,
    /// The result is the same, however often the RPC is made.
    Idempotent,
    /// The RPC is not idempotent: each attempt takes effect again.
    NonIdempotent,
}

impl Method {
    /// A read-only method.
    pub(crate) const fn read(path: &'static str) -> Self {
        Self { path, effect: Effect::None }
    }

    /// An idempotent method, which is safe to retry.
    pub(crate) const fn idempotent(path: &'static str) -> Self {
        Self { path, effect: Effect::Idempotent }
    }

    /// A method that must take effect at most once.
    pub(crate) const fn once(path: &'static str) -> Self {
        Self { path, effect: Effect::NonIdempotent }
    }

    /// Whether the RPC is retried after this failure although a server may have begun to process
    /// it.
    fn is_retried_after(self, code: Code) -> bool {
        // If a server or a proxy cancels an RPC or times it out, the next attempt may still
        // succeed.
        let is_temporary =
            matches!(code, Code::Unavailable | Code::Canceled | Code::DeadlineExceeded);
        // DIFF(etcd): a write that the server aborted is not retried, since it may have taken
        // effect.
        self.effect != Effect::NonIdempotent && is_temporary
    }
}

/// What is known about an RPC in progress, for its error if it times out. Behind a lock, since the
/// RPC and its timeout may be polled on any thread; it is held only briefly.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The RPC changes something in the cluster.
    has_effect: bool,
    state: Mutex<ProgressState>,
}

#[derive(Debug, Default)]
struct ProgressState {
    /// How the last attempt failed.
    last_failure: Option<String>,
    /// The status of that attempt.
    status: Option<Status>,
    /// An attempt failed, but may have taken effect.
    may_have_taken_effect: bool,
    /// A request is in flight.
    is_in_flight: bool,
}

impl Progress {
    fn for_method(method: Method) -> Self {
        Self { has_effect: method.effect != Effect::None, state: Mutex::default() }
    }

    /// The progress of a write that a background task continues after the caller's timeout.
    pub(crate) fn for_background_task() -> Self {
        let state = ProgressState { is_in_flight: true, ..ProgressState::default() };
        Self { has_effect: true, state: Mutex::new(state) }
    }

    fn state(&self) -> MutexGuard<'_, ProgressState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn on_request_sent(&self) {
        self.state().is_in_flight = true;
    }

    /// Records why an attempt has failed.
    pub(crate) fn on_failure(&self, error: &Error) {
        let mut state = self.state();
        state.is_in_flight = false;
        state.last_failure = Some(error.to_string());
        state.may_have_taken_effect |= self.has_effect && error.may_have_taken_effect();
    }

    /// The error of an RPC that timed out. `connection_failure` is the reason why no endpoint is
    /// connected, if none is.
    fn timed_out(&self, connection_failure: Option<String>) -> Error {
        let state = std::mem::take(&mut *self.state());
        let reason = connection_failure.or(state.last_failure);
        let is_indeterminate = state.may_have_taken_effect || self.has_effect && state.is_in_flight;
        Error::timed_out(reason, is_indeterminate)
    }
}

/// The per-RPC options of a client handle.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallOptions {
    /// The timeout for all attempts of an RPC together.
    pub(crate) timeout: Option<Duration>,
    pub(crate) require_leader: bool,
    /// The token of another client, which a relay sends instead of this client's own.
    pub(crate) token: Option<Secret>,
    /// A limit on the size of a response, which applies in addition to that of the client.
    pub(crate) receive_bytes_max: Option<usize>,
}

/// The connections of a client, and its identity.
#[derive(Debug)]
pub(crate) struct Caller {
    pub(crate) balancer: Balancer,
    config: Config,
    identity: Arc<Identity>,
    security: Security,
    /// The connection error that caused the last RPC to time out or find no endpoint. Callers
    /// derived from this one share it. It is behind a lock, since RPCs complete on any thread.
    last_connect_error: Arc<Mutex<Option<ConnectError>>>,
}

impl Caller {
    /// Starts to connect to the endpoints of `config`.
    pub(crate) fn new(mut config: Config) -> Result<Self> {
        // The credentials are moved, so that secrets are kept in only one place.
        let identity = Arc::new(Identity::new(config.credentials.take()));
        let security = Security::new(config.tls.as_ref())?;
        let endpoints = std::mem::take(&mut config.endpoints);
        Self::from_parts(config, &endpoints, identity, security, Arc::default())
    }

    fn from_parts(
        config: Config,
        endpoints: &[String],
        identity: Arc<Identity>,
        security: Security,
        last_connect_error: Arc<Mutex<Option<ConnectError>>>,
    ) -> Result<Self> {
        let options = ConnectionOptions {
            connect_timeout: config.connect_timeout,
            keep_alive: config.keep_alive,
            keep_alive_while_idle: config.keep_alive_while_idle,
            send_bytes_max: config.send_bytes_max,
            receive_bytes_max: config.receive_bytes_max,
            paces_responses: config.paces_responses,
            accepts_outdated: config.accepts_outdated,
        };
        let balancer = Balancer::new(endpoints, options, security.clone(), config.reconnect_wait)?;
        Ok(Self { balancer, config, identity, security, last_connect_error })
    }

    /// Returns a caller with the same settings and identity for a single endpoint.
    pub(crate) fn for_endpoint(&self, endpoint: &str) -> Result<Self> {
        self.for_endpoints(&[endpoint.to_owned()])
    }

    /// Returns a caller with the same settings, identity and endpoints, but with connections of its
    /// own.
    pub(crate) fn with_own_connections(&self) -> Result<Self> {
        self.for_endpoints(&self.balancer.endpoints())
    }

    fn for_endpoints(&self, endpoints: &[String]) -> Result<Self> {
        Self::from_parts(
            self.config.clone(),
            endpoints,
            Arc::clone(&self.identity),
            self.security.clone(),
            Arc::clone(&self.last_connect_error),
        )
    }

    pub(crate) fn dial_timeout(&self) -> Option<Duration> {
        self.config.dial_timeout
    }

    pub(crate) fn connect_timeout(&self) -> Duration {
        self.config.connect_timeout
    }

    pub(crate) fn last_connect_error(&self) -> Option<ConnectError> {
        self.last_connect_error.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Records the cause of an RPC that has timed out or found no endpoint.
    pub(crate) fn set_connect_error(&self, error: Option<&ConnectError>) {
        *self.last_connect_error.lock().unwrap_or_else(PoisonError::into_inner) = error.cloned();
    }

    /// Whether connections to an endpoint use TLS.
    pub(crate) fn is_secure(&self, endpoint: &str) -> bool {
        self.security.connector(Scheme::of(endpoint)).is_ok_and(|tls| tls.is_some())
    }

    /// The TLS settings of the client.
    pub(crate) fn security(&self) -> &Security {
        &self.security
    }

    /// Makes a unary RPC.
    pub(crate) async fn unary<Q: RequestMessage, A: ResponseMessage>(
        &self,
        options: &CallOptions,
        method: Method,
        request: Q,
    ) -> Result<A> {
        let progress = Progress::for_method(method);
        self.run_with_timeout(
            options,
            &progress,
            self.send_with_retries(options, &progress, method, request),
        )
        .await
    }

    /// As [`Self::unary`], but a server's status is returned as it was sent. The client's own
    /// errors lose the code: the services for locks and elections send etcd's messages with other
    /// codes.
    pub(crate) async fn relay_unary<Q: RequestMessage, A: ResponseMessage>(
        &self,
        options: &CallOptions,
        method: Method,
        request: Q,
    ) -> Result<A, Status> {
        let progress = Progress::for_method(method);
        let attempts = self.send_with_retries(options, &progress, method, request);
        self.run_with_timeout(options, &progress, attempts).await.map_err(|error| {
            let status = error::status(error);
            match progress.state().status.take() {
                Some(original) if original.message == status.message => original,
                _ => status,
            }
        })
    }

    /// Runs `work`, but not longer than the options allow. Without a timeout in them, only
    /// [`Config::first_connection_timeout`] can end it.
    pub(crate) async fn run_with_timeout<T>(
        &self,
        options: &CallOptions,
        progress: &Progress,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        match (options.timeout, self.config.first_connection_timeout) {
            (Some(timeout), _) => {
                let result = tokio::time::timeout(timeout, work).await;
                result.unwrap_or_else(|_| {
                    let reason = self.balancer.connection_failure();
                    self.set_connect_error(reason.as_ref().and_then(NotConnectedReason::failure));
                    Err(progress.timed_out(reason.map(|reason| reason.to_string())))
                })
            }
            (None, Some(timeout)) if !self.balancer.was_connected() => tokio::select! {
                biased;
                result = work => result,
                reason = self.balancer.never_connected(timeout) => {
                    self.set_connect_error(reason.failure());
                    Err(Error::unreachable(&reason))
                }
            },
            (None, _) => work.await,
        }
    }

    /// Sends the request until there is a response, or a failure after which it must not be sent
    /// again.
    async fn send_with_retries<Q: RequestMessage, A: ResponseMessage>(
        &self,
        options: &CallOptions,
        progress: &Progress,
        method: Method,
        request: Q,
    ) -> Result<A> {
        let mut attempts = 0;
        loop {
            let metadata = self.metadata(options);
            match self.send(method, &metadata, progress, request.clone()).await {
                Ok(response) => return Ok(response),
                Err(failure) => {
                    attempts += 1;
                    self.prepare_retry(options, method, attempts, &metadata, progress, failure)
                        .await?;
                }
            }
        }
    }

    /// Prepares a failed RPC for its next attempt: re-authenticates if the token is no longer
    /// valid, and backs off if necessary.
    ///
    /// # Errors
    /// If the RPC must not be retried, or authentication fails.
    async fn prepare_retry(
        &self,
        options: &CallOptions,
        method: Method,
        attempts: u32,
        metadata: &Metadata,
        progress: &Progress,
        failure: Failure,
    ) -> Result<()> {
        let code = failure.status.code;
        progress.state().status = Some(failure.status.clone());
        let error = Error::from(failure);
        progress.on_failure(&error);
        // Only its owner can refresh a relayed token, so the error is passed back to it.
        let is_local_token = options.token.is_none();
        if is_local_token
            && attempts < self.config.attempts_max
            && self.should_refresh_token(&error)
        {
            self.refresh_token(metadata.token.as_ref()).await?;
            if attempts == 1 {
                return Ok(());
            }
            // Wait before the next attempt: a member that lags behind may not know the new token
            // yet.
        } else if !self.may_retry(method, attempts, code, &error) {
            return Err(error);
        }
        self.back_off(attempts).await;
        Ok(())
    }

    /// Whether an RPC is retried after this number of attempts, the last of which failed with this
    /// error.
    pub(crate) fn may_retry(
        &self,
        method: Method,
        attempt: u32,
        code: Code,
        error: &Error,
    ) -> bool {
        let may_work_elsewhere =
            error.is(api::Error::NotSupportedForLearner) && self.balancer.len() > 1;
        let is_unsent = matches!(error, Error::NotSent(_));
        attempt < self.config.attempts_max
            && (may_work_elsewhere || is_unsent || method.is_retried_after(code))
    }

    /// Makes one attempt, on the next connection.
    async fn send<Q: RequestMessage, A: ResponseMessage>(
        &self,
        method: Method,
        metadata: &Metadata,
        progress: &Progress,
        request: Q,
    ) -> Result<A, Failure> {
        let channel = self.balancer.pick().await;
        progress.on_request_sent();
        Self::send_on(&channel, method, metadata, request).await
    }

    /// Makes one attempt, on this connection.
    pub(crate) async fn send_on<Q: RequestMessage, A: ResponseMessage>(
        channel: &Channel,
        method: Method,
        metadata: &Metadata,
        request: Q,
    ) -> Result<A, Failure> {
        let result = channel.unary(method.path, metadata, request).await;
        if result.as_ref().is_err_and(|failure| failure.is_unsent) {
            channel.close();
        }
        result
    }

    /// Opens a bidirectional streaming RPC. It is not retried, since the caller knows how to
    /// continue with a new stream.
    pub(crate) async fn streaming<Q: RequestMessage, A: ResponseMessage>(
        &self,
        options: &CallOptions,
        path: &'static str,
        requests: mpsc::UnboundedReceiver<Q>,
    ) -> Result<ResponseStream<A>> {
        self.refresh_token_for_stream().await?;
        self.streaming_with_current_token(options, path, requests).await
    }

    /// As [`Self::streaming`], but does not authenticate first.
    pub(crate) async fn streaming_with_current_token<Q: RequestMessage, A: ResponseMessage>(
        &self,
        options: &CallOptions,
        path: &'static str,
        requests: mpsc::UnboundedReceiver<Q>,
    ) -> Result<ResponseStream<A>> {
        Ok(self.open(path, &self.metadata(options), requests).await?)
    }

    async fn open<Q: RequestMessage, A: ResponseMessage>(
        &self,
        path: &'static str,
        metadata: &Metadata,
        requests: mpsc::UnboundedReceiver<Q>,
    ) -> Result<ResponseStream<A>, Failure> {
        let channel = self.balancer.pick().await;
        let result = channel.streaming(path, metadata, requests).await;
        if result.as_ref().is_err_and(|failure| failure.is_unsent) {
            channel.close();
        }
        result
    }

    /// Makes a server-streaming RPC. It is retried until the server begins to respond.
    pub(crate) async fn server_streaming<Q: RequestMessage, A: ResponseMessage>(
        &self,
        options: &CallOptions,
        progress: &Progress,
        method: Method,
        request: Q,
    ) -> Result<ResponseStream<A>> {
        let mut attempts = 0;
        loop {
            let (sender, requests) = mpsc::unbounded_channel();
            // This can't fail: the receiver still exists.
            let _ = sender.send(request.clone());
            drop(sender);
            let metadata = self.metadata(options);
            match self.open(method.path, &metadata, requests).await {
                Ok(responses) => return Ok(responses),
                Err(failure) => {
                    attempts += 1;
                    self.prepare_retry(options, method, attempts, &metadata, progress, failure)
                        .await?;
                }
            }
        }
    }

    /// Backs off if this attempt was the last of a round. A round has as many attempts as there are
    /// endpoints in a quorum.
    pub(crate) async fn back_off(&self, attempt: u32) {
        let quorum = u32::try_from(self.balancer.len() / 2 + 1).unwrap_or(u32::MAX);
        if attempt.is_multiple_of(quorum) {
            tokio::time::sleep(jitter(self.config.retry_backoff, JITTER)).await;
        }
    }

    fn metadata(&self, options: &CallOptions) -> Metadata {
        let token = options.token.clone().or_else(|| self.identity.token());
        let CallOptions { require_leader, receive_bytes_max, .. } = *options;
        Metadata { token, require_leader, receive_bytes_max }
    }

    /// Whether the RPC may succeed with a new token.
    pub(crate) fn should_refresh_token(&self, error: &Error) -> bool {
        self.identity.should_refresh_token(error)
    }

    /// The identity of the client, with its current token.
    pub(crate) fn identity(&self) -> &Identity {
        &self.identity
    }
}
