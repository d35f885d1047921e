//! The `Client` handle: connecting, and handles with other settings.

use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tracing::{debug, info};

use crate::call::{CallOptions, Caller, Method, Progress};
use crate::concurrency::SessionKeysByLease;
use crate::config::Config;
use crate::connect_error::ConnectError;
use crate::error::{Error, Result};
use crate::lease::KeepAlives;
use crate::message::{RequestMessage, ResponseMessage};
use crate::pending_changes::PendingChanges;
use crate::watch;

/// How long one periodic update of the endpoints may take ([`Config::auto_sync_interval`]).
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);

/// The oldest release that [`Config::reject_old_cluster`] accepts.
const VERSION_MIN: (u64, u64) = (3, 6);

/// A client of a cluster. Clones share connections, which are closed when all clones, and the
/// watchers and other streams made from them, are gone.
///
/// ```no_run
/// # async fn example() -> client::Result<()> {
/// use client::{Client, Config};
///
/// let client = Client::connect(Config::new(["http://127.0.0.1:2379"])).await?;
/// client.put("greeting", "hello").await?;
/// let response = client.get("greeting").await?;
/// assert_eq!(response.kvs[0].value, "hello");
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Client {
    shared: Arc<Shared>,
    /// The watch streams: the first for watchers that do not require a leader, the second for those
    /// that do.
    watch_streams: Arc<[watch::WatchStream; 2]>,
    options: CallOptions,
    prefix: Bytes,
    /// The highest revision that was read so far; `None` unless the handle was made by
    /// [`Client::with_ordering`].
    highest_revision: Option<Arc<AtomicI64>>,
}

#[derive(Debug)]
struct Shared {
    caller: Arc<Caller>,
    keep_alives: KeepAlives,
    /// The total size of the watch events that the application has not read yet.
    unread_bytes: Arc<AtomicUsize>,
    pending_changes: PendingChanges,
    session_keys: SessionKeysByLease,
    /// The task that updates the endpoints periodically. Behind a lock, since it is started after
    /// the client was made.
    auto_sync_task: Mutex<Option<AbortHandle>>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        let sync = self.auto_sync_task.get_mut().unwrap_or_else(PoisonError::into_inner);
        if let Some(sync) = sync.take() {
            sync.abort();
        }
    }
}

impl Client {
    /// Creates a client for the cluster at the endpoints of `config`. It connects in the
    /// background, without waiting for that: calls wait until an endpoint is connected. Only two
    /// options need a connection first: with [`Config::user`] the client authenticates, and with
    /// [`Config::reject_old_cluster`] it checks the version of each endpoint.
    ///
    /// If the future is dropped, there is no client.
    ///
    /// # Errors
    /// If the configuration is invalid, authentication fails, or the cluster is too old.
    pub async fn connect(config: Config) -> Result<Self> {
        config.check()?;
        let caller = Arc::new(Caller::new(config.clone())?);
        let shared = Shared {
            caller,
            keep_alives: KeepAlives::default(),
            unread_bytes: Arc::default(),
            pending_changes: PendingChanges::default(),
            session_keys: SessionKeysByLease::default(),
            auto_sync_task: Mutex::default(),
        };
        let options = CallOptions { timeout: config.timeout, ..CallOptions::default() };
        let client = Self {
            shared: Arc::new(shared),
            watch_streams: Arc::default(),
            options,
            prefix: Bytes::new(),
            highest_revision: None,
        };
        let dial_options = CallOptions { timeout: config.dial_timeout, ..CallOptions::default() };
        let caller = client.caller();
        caller
            .run_with_timeout(&dial_options, &Progress::default(), caller.refresh_token(None))
            .await?;
        if config.reject_old_cluster {
            client.check_versions(config.dial_timeout).await?;
        }
        if let Some(interval) = config.auto_sync_interval {
            let task = tokio::spawn(auto_sync(Arc::downgrade(&client.shared), interval));
            let mut sync =
                client.shared.auto_sync_task.lock().unwrap_or_else(PoisonError::into_inner);
            *sync = Some(task.abort_handle());
        }
        Ok(client)
    }

    /// Returns a handle whose calls take at most `timeout`, including all retries.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        let options = CallOptions { timeout: Some(timeout), ..self.options.clone() };
        Self { options, ..self.clone() }
    }

    /// Returns a handle whose requests fail with `ResourceExhausted` before they receive a
    /// response, or a chunk of a range stream, of more than `bytes`. It cannot raise
    /// [`Config::receive_bytes_max`].
    #[must_use]
    pub fn with_receive_bytes_max(&self, bytes: usize) -> Self {
        let options = CallOptions { receive_bytes_max: Some(bytes), ..self.options.clone() };
        Self { options, ..self.clone() }
    }

    /// Returns a handle whose requests and watches fail if the member has no leader.
    #[must_use]
    pub fn with_require_leader(&self) -> Self {
        let options = CallOptions { require_leader: true, ..self.options.clone() };
        Self { options, ..self.clone() }
    }

    /// Returns a handle whose watchers share a stream of their own, over the same connections. With
    /// very many watchers, a server can make use of several streams.
    #[must_use]
    pub fn with_watch_stream(&self) -> Self {
        Self { watch_streams: Arc::default(), ..self.clone() }
    }

    /// Returns a handle that sees only the keys with this prefix, and sees them without it: the
    /// prefix is added to the keys in requests, and removed from those in responses.
    ///
    /// This applies to operations, watches, the keys of leases, and everything that is built on
    /// them. It does not apply to [`Client::lock`], which the server carries out.
    ///
    /// ```
    /// # async fn example(client: client::Client) -> client::Result<()> {
    /// client.with_namespace("app/").put("key", "value").await?;
    /// assert_eq!(client.get("app/key").await?.count, 1);
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn with_namespace(&self, prefix: impl AsRef<[u8]>) -> Self {
        Self { prefix: [&self.prefix, prefix.as_ref()].concat().into(), ..self.clone() }
    }

    /// Returns a handle with monotonic reads: if a response is older than what the handle has
    /// already returned, the read is retried at another endpoint. This matters for serializable
    /// reads, since the members that serve them may lag behind.
    #[must_use]
    pub fn with_ordering(&self) -> Self {
        Self { highest_revision: Some(Arc::default()), ..self.clone() }
    }

    /// Returns a client with the same settings and credentials that sends all calls to `endpoint`,
    /// over a connection of its own. The endpoint need not be one of this client's.
    ///
    /// # Errors
    /// If the endpoint can never be used.
    pub fn with_endpoint(&self, endpoint: &str) -> Result<Self> {
        let shared = Shared {
            caller: Arc::new(self.caller().for_endpoint(endpoint)?),
            keep_alives: KeepAlives::default(),
            unread_bytes: Arc::default(),
            pending_changes: PendingChanges::default(),
            session_keys: SessionKeysByLease::default(),
            auto_sync_task: Mutex::default(),
        };
        Ok(Self { shared: Arc::new(shared), watch_streams: Arc::default(), ..self.clone() })
    }

    /// The endpoints in use, as they were given.
    #[must_use]
    pub fn endpoints(&self) -> Vec<String> {
        self.shared.caller.balancer.endpoints()
    }

    /// The failure to connect behind the last [`Error::Unreachable`] or [`Error::DeadlineExceeded`]
    /// of this client, or of a handle that was made from it. `None` if there was no such error, or
    /// the last one had another cause, such as a slow server.
    ///
    /// ```
    /// # async fn example(client: client::Client) {
    /// use client::ConnectErrorKind;
    ///
    /// if let Err(client::Error::Unreachable { .. }) = client.get("key").await
    ///     && let Some(cause) = client.last_connect_error()
    ///     && cause.kind() == ConnectErrorKind::Lookup
    /// {
    ///     println!("{} is not in DNS yet", cause.address());
    /// }
    /// # }
    /// ```
    #[must_use]
    pub fn last_connect_error(&self) -> Option<ConnectError> {
        self.caller().last_connect_error()
    }

    /// Replaces the endpoints, for all clones.
    ///
    /// # Errors
    /// If `endpoints` is empty, or one of them can never be used. The client then keeps its old
    /// endpoints.
    pub fn set_endpoints<E: Into<String>>(
        &self,
        endpoints: impl IntoIterator<Item = E>,
    ) -> Result<()> {
        let endpoints: Vec<String> = endpoints.into_iter().map(Into::into).collect();
        if endpoints.is_empty() {
            return Err(Error::NoEndpoints);
        }
        self.shared.caller.balancer.set_endpoints(&endpoints)
    }

    /// Queries the cluster for its members, and replaces the endpoints with the client URLs of all
    /// started voting members.
    ///
    /// If the future is dropped, the endpoints stay as they are.
    ///
    /// # Errors
    /// The errors of [`Client::member_list`]; another error if an endpoint can't be used.
    pub async fn sync(&self) -> Result<()> {
        let members = self.member_list().await?.members;
        let started_voters = members
            .into_iter()
            .filter(|candidate| !candidate.name.is_empty() && !candidate.is_learner);
        let urls = started_voters.flat_map(|member| member.client_urls);
        // A client that uses TLS keeps using it, even if members advertise `http://` URLs.
        let is_secure =
            self.endpoints().first().is_some_and(|first| self.caller().is_secure(first));
        let upgrade_to_https = |url: String| match url.strip_prefix("http://") {
            Some(address) if is_secure => format!("https://{address}"),
            _ => url,
        };
        let endpoints: Vec<String> = urls.map(upgrade_to_https).collect();
        debug!(?endpoints, "set etcd endpoints");
        self.set_endpoints(endpoints)
    }

    async fn check_versions(&self, timeout: Option<Duration>) -> Result<()> {
        let options = CallOptions { timeout, ..CallOptions::default() };
        for endpoint in self.endpoints() {
            let client = Self { options: options.clone(), ..self.clone() };
            let version = client.status(&endpoint).await?.version;
            let mut numbers = version.split('.').map(|number| number.parse::<u64>().ok());
            let major = numbers.next().flatten();
            let minor = numbers.next().flatten();
            match (major, minor) {
                (Some(major), Some(minor)) if (major, minor) >= VERSION_MIN => {}
                _ => return Err(Error::OldCluster),
            }
        }
        Ok(())
    }

    pub(crate) fn caller(&self) -> &Arc<Caller> {
        &self.shared.caller
    }

    pub(crate) fn options(&self) -> &CallOptions {
        &self.options
    }

    pub(crate) fn prefix(&self) -> Bytes {
        self.prefix.clone()
    }

    pub(crate) fn keep_alives(&self) -> &KeepAlives {
        &self.shared.keep_alives
    }

    /// The keys that background tasks still change for calls that were dropped.
    pub(crate) fn pending_changes(&self) -> &PendingChanges {
        &self.shared.pending_changes
    }

    /// The keys with which sessions of this client wait for locks and the like, or hold them.
    pub(crate) fn session_keys(&self) -> &SessionKeysByLease {
        &self.shared.session_keys
    }

    /// Returns a handle whose calls have these options.
    pub(crate) fn with_options(&self, options: CallOptions) -> Self {
        Self { options, ..self.clone() }
    }

    /// Returns a handle without a namespace, which uses the full names of keys.
    pub(crate) fn without_namespace(&self) -> Self {
        Self { prefix: Bytes::new(), ..self.clone() }
    }

    /// Returns a handle whose calls have no timeout, and do not require a leader.
    pub(crate) fn without_timeout(&self) -> Self {
        let options = CallOptions::default();
        Self { options, ..self.clone() }
    }

    pub(crate) fn unread_bytes(&self) -> Arc<AtomicUsize> {
        Arc::clone(&self.shared.unread_bytes)
    }

    /// Returns the command channel of the watch stream that this handle uses.
    pub(crate) fn watch_stream(&self) -> mpsc::UnboundedSender<watch::Command> {
        let [default_stream, with_leader] = &*self.watch_streams;
        let stream = if self.options.require_leader { with_leader } else { default_stream };
        stream.commands(&self.shared.caller, self.options.require_leader)
    }

    /// Makes a unary RPC.
    pub(crate) async fn unary<Q: RequestMessage, A: ResponseMessage>(
        &self,
        method: Method,
        request: Q,
    ) -> Result<A> {
        self.shared.caller.unary(&self.options, method, request).await
    }

    /// The highest revision that was read so far; `None` if the handle does not order its reads.
    pub(crate) fn highest_revision(&self) -> Option<&AtomicI64> {
        self.highest_revision.as_deref()
    }

    /// Records the revision of a response. Returns whether the response may be returned: it must
    /// not be older than `min_revision`, the highest revision that was known when the request was
    /// sent.
    pub(crate) fn is_in_order(
        highest_revision: &AtomicI64,
        min_revision: i64,
        revision: i64,
    ) -> bool {
        highest_revision.fetch_max(revision, Ordering::Relaxed);
        revision >= min_revision
    }
}

async fn auto_sync(shared: Weak<Shared>, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        let Some(shared) = shared.upgrade() else { return };
        let options = CallOptions { timeout: Some(SYNC_TIMEOUT), ..CallOptions::default() };
        let watch_streams = Arc::default();
        let client =
            Client { shared, watch_streams, options, prefix: Bytes::new(), highest_revision: None };
        if let Err(error) = client.sync().await {
            info!(%error, "Auto sync endpoints failed.");
        }
    }
}
