//! Leases. All leases that a client keeps alive share one stream.

mod keep_alive;

use std::future::{IntoFuture, poll_fn};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use api::Code;
use api::Status;
use api::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
};
use futures_core::Stream;
use tokio::sync::mpsc;

use crate::call::{Method, Progress};
use crate::channel::ResponseStream;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::namespace;
use keep_alive::{Command, Listener, assumed_ttl};

pub(crate) use keep_alive::{Deadline, KeepAlives};

pub use api::etcdserverpb::{
    LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseRevokeResponse,
    LeaseTimeToLiveResponse,
};

const GRANT: Method = Method::idempotent("/etcdserverpb.Lease/LeaseGrant");
const GRANT_WITH_ID: Method = Method::once("/etcdserverpb.Lease/LeaseGrant");
const REVOKE: Method = Method::idempotent("/etcdserverpb.Lease/LeaseRevoke");
const TIME_TO_LIVE: Method = Method::read("/etcdserverpb.Lease/LeaseTimeToLive");
const LEASES: Method = Method::read("/etcdserverpb.Lease/LeaseLeases");
const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

/// The backoff before a broken stream is opened again, and before an unanswered request is retried
/// (as in clientv3).
const RETRY_BACKOFF: Duration = Duration::from_millis(500);

/// How many keep-alive responses are buffered for the owner of a lease. Further ones are dropped.
const RESPONSES_MAX: usize = 16;

/// Grants a lease.
#[derive(Clone, Debug)]
#[must_use = "nothing is sent until it is awaited"]
pub struct LeaseGrant {
    client: Client,
    request: LeaseGrantRequest,
}

impl LeaseGrant {
    /// Sets the ID of the lease. By default the server chooses one.
    pub fn id(mut self, id: i64) -> Self {
        self.request.id = id;
        self
    }
}

impl IntoFuture for LeaseGrant {
    type Output = Result<LeaseGrantResponse>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        // Without a chosen ID, the request may be retried: if a response is lost, the lease expires
        // by itself.
        let method = if self.request.id == 0 { GRANT } else { GRANT_WITH_ID };
        Box::pin(async move { self.client.unary(method, self.request).await })
    }
}

impl Client {
    /// Grants a lease with this TTL, in seconds. The server may grant a longer one.
    ///
    /// If the future is dropped, an orphaned lease may remain until its TTL expires.
    ///
    /// ```
    /// # async fn example(client: client::Client) -> client::Result<()> {
    /// let lease = client.lease_grant(10).await?;
    /// client.put("alive", "yes").lease(lease.id).await?;
    /// let mut keep_alive = client.lease_keep_alive(lease.id);
    /// while let Some(response) = keep_alive.next().await {
    ///     println!("{} seconds more", response?.ttl);
    /// }
    /// # Ok(()) }
    /// ```
    pub fn lease_grant(&self, ttl_s: i64) -> LeaseGrant {
        let request = LeaseGrantRequest { ttl: ttl_s, ..LeaseGrantRequest::default() };
        LeaseGrant { client: self.clone(), request }
    }

    /// Revokes a lease. This deletes the keys that are attached to it.
    ///
    /// If the future is dropped, the request may or may not take effect.
    ///
    /// # Errors
    /// If there is no such lease, or the request fails.
    pub async fn lease_revoke(&self, id: i64) -> Result<LeaseRevokeResponse> {
        self.unary(REVOKE, LeaseRevokeRequest { id }).await
    }

    /// Returns the remaining TTL of a lease. The TTL is -1 if there is no such lease. With `keys`,
    /// the response has the keys that are attached to it.
    ///
    /// The future can be dropped at any time.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn lease_time_to_live(&self, id: i64, keys: bool) -> Result<LeaseTimeToLiveResponse> {
        let request = LeaseTimeToLiveRequest { id, keys };
        let mut response: LeaseTimeToLiveResponse = self.unary(TIME_TO_LIVE, request).await?;
        let prefix = self.prefix();
        response.keys.retain(|key| key.starts_with(&prefix));
        response.keys.iter_mut().for_each(|key| namespace::strip(&prefix, key));
        Ok(response)
    }

    /// Lists all leases.
    ///
    /// The future can be dropped at any time.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn leases(&self) -> Result<LeaseLeasesResponse> {
        self.unary(LEASES, LeaseLeasesRequest {}).await
    }

    /// Keeps a lease alive until the returned value is dropped. The lease is renewed each time that
    /// a third of its TTL has passed.
    #[must_use = "the lease is kept alive as long as this lives"]
    pub fn lease_keep_alive(&self, id: i64) -> LeaseKeepAlive {
        self.keep_alive(id, None)
    }

    /// As [`Client::lease_keep_alive`]. `ttl` is the time that the lease has left, if known.
    pub(crate) fn keep_alive(&self, id: i64, ttl: Option<Duration>) -> LeaseKeepAlive {
        let (sender, responses) = mpsc::channel(RESPONSES_MAX);
        let (end_sender, end) = mpsc::unbounded_channel();
        let ttl = ttl.unwrap_or_else(|| assumed_ttl(self.caller().dial_timeout()));
        let deadline = Deadline::after(ttl);
        let listener = Listener {
            responses: sender,
            end: end_sender,
            requires_leader: self.options().require_leader,
            deadline: deadline.clone(),
        };
        let commands = self.keep_alives().commands(self.caller());
        let error_sender = listener.end.clone();
        if commands.send(Command { id, listener }).is_err() {
            // This can't fail: the receiver still exists.
            let _ = error_sender.send(Error::KeepAliveHalted);
        }
        LeaseKeepAlive { id, responses, end, deadline, has_ended: false }
    }

    /// Renews a lease once.
    ///
    /// If the future is dropped, the request may or may not take effect.
    ///
    /// # Errors
    /// If there is no such lease, or the request fails.
    pub async fn lease_keep_alive_once(&self, id: i64) -> Result<LeaseKeepAliveResponse> {
        let progress = Progress::default();
        let work = self.keep_alive_attempts(id, &progress);
        let response = self.caller().run_with_timeout(self.options(), &progress, work).await?;
        if response.ttl <= 0 {
            return Err(api::Error::LeaseNotFound.into());
        }
        Ok(response)
    }

    async fn keep_alive_attempts(
        &self,
        id: i64,
        progress: &Progress,
    ) -> Result<LeaseKeepAliveResponse> {
        let mut token_is_new = false;
        loop {
            let error = match self.keep_alive_attempt(id).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            progress.on_failure(&error);
            // Each stream is opened with the current token. If a new one is rejected, too,
            // re-authenticating does not help.
            let may_refresh_token = self.caller().should_refresh_token(&error) && !token_is_new;
            token_is_new |= may_refresh_token;
            if !error.is_transient() && !may_refresh_token {
                return Err(error);
            }
            tokio::time::sleep(RETRY_BACKOFF / 10).await;
        }
    }

    async fn keep_alive_attempt(&self, id: i64) -> Result<LeaseKeepAliveResponse> {
        let (requests, receiver) = mpsc::unbounded_channel();
        // This can't fail: the receiver still exists.
        let _ = requests.send(LeaseKeepAliveRequest { id });
        let mut responses: ResponseStream<LeaseKeepAliveResponse> =
            self.caller().streaming(self.options(), KEEP_ALIVE, receiver).await?;
        let response = responses.next().await?;
        response.ok_or_else(|| {
            Status::fixed(Code::Unavailable, "the server closed the lease stream").into()
        })
    }
}

/// Keeps a lease alive until it is dropped.
#[derive(Debug)]
pub struct LeaseKeepAlive {
    id: i64,
    responses: mpsc::Receiver<LeaseKeepAliveResponse>,
    end: mpsc::UnboundedReceiver<Error>,
    deadline: Deadline,
    has_ended: bool,
}

impl LeaseKeepAlive {
    /// The ID of the lease.
    #[must_use]
    pub fn id(&self) -> i64 {
        self.id
    }

    /// When the lease expires.
    pub(crate) fn deadline(&self) -> &Deadline {
        &self.deadline
    }

    /// Returns the next keep-alive response. An error is the last item: the lease has ended, or was
    /// not renewed in time. Responses that are not read in time are dropped, but the lease is still
    /// kept alive.
    ///
    /// If the future is dropped, nothing is lost: the next call continues where it stopped.
    pub async fn next(&mut self) -> Option<Result<LeaseKeepAliveResponse>> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }
}

impl Stream for LeaseKeepAlive {
    type Item = Result<LeaseKeepAliveResponse>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        if let Some(response) = ready!(self.responses.poll_recv(context)) {
            return Poll::Ready(Some(Ok(response)));
        }
        let error = ready!(self.end.poll_recv(context)).unwrap_or(Error::KeepAliveHalted);
        self.has_ended = true;
        Poll::Ready(Some(Err(error)))
    }
}
