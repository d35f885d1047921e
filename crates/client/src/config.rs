//! The configuration of a client.

use std::fmt;
use std::time::Duration;

use crate::error::{Error, Result};
use crate::secret::Secret;
use crate::security::Tls;

/// The default limit for requests, in bytes: the 1.5 MiB that a server accepts by default, plus the
/// 0.5 MiB that it allows for the rest of the message.
pub const SEND_BYTES_MAX: usize = 2 << 20;

/// The default limit for responses, in bytes. It is 2 GiB, since a range may be large.
pub const RECEIVE_BYTES_MAX: usize = i32::MAX as usize;

/// The default timeout of a connection attempt (grpc-go's minimum).
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// The default for the maximum number of attempts of an RPC.
const ATTEMPTS_MAX: u32 = 100;

/// The default backoff between two rounds of attempts.
const RETRY_BACKOFF: Duration = Duration::from_millis(25);

/// The default bounds of the reconnect backoff.
///
/// DIFF(etcd): grpc-go waits for one second to two minutes.
const RECONNECT_BACKOFF: ReconnectBackoff =
    ReconnectBackoff { first: Duration::from_millis(100), max: Duration::from_secs(5) };

/// The settings of HTTP/2 keep-alive pings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeepAlive {
    /// How long the server may send nothing before the ping.
    pub(crate) time: Duration,
    /// How long the server may send nothing after the ping.
    pub(crate) timeout: Duration,
}

/// The initial and maximum delay of the exponential reconnect backoff.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReconnectBackoff {
    pub(crate) first: Duration,
    pub(crate) max: Duration,
}

/// The credentials that the user has configured.
#[derive(Clone, Debug)]
pub(crate) enum Credentials {
    Password { name: String, password: Secret },
    Token(Secret),
}

/// Endpoints and options of a [`Client`](crate::Client).
///
/// ```
/// use std::time::Duration;
///
/// let config = client::Config::new(["http://10.0.0.1:2379", "http://10.0.0.2:2379"])
///     .timeout(Duration::from_secs(5))
///     .keep_alive(Duration::from_secs(30), Duration::from_secs(10));
/// ```
#[derive(Clone)]
pub struct Config {
    pub(crate) endpoints: Vec<String>,
    pub(crate) dial_timeout: Option<Duration>,
    pub(crate) connect_timeout: Duration,
    pub(crate) timeout: Option<Duration>,
    pub(crate) first_connection_timeout: Option<Duration>,
    pub(crate) keep_alive: Option<KeepAlive>,
    pub(crate) keep_alive_while_idle: bool,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) tls: Option<Tls>,
    pub(crate) send_bytes_max: usize,
    pub(crate) receive_bytes_max: usize,
    pub(crate) paces_responses: bool,
    pub(crate) accepts_outdated: bool,
    pub(crate) auto_sync_interval: Option<Duration>,
    pub(crate) reject_old_cluster: bool,
    pub(crate) attempts_max: u32,
    pub(crate) retry_backoff: Duration,
    pub(crate) reconnect_wait: ReconnectBackoff,
}

impl Config {
    /// Configures a client for the members at these endpoints: `https://host:port`,
    /// `http://host:port`, `host:port`, `unixs://path` or `unix://path`. Different kinds can be
    /// mixed.
    #[must_use]
    pub fn new<E: Into<String>>(endpoints: impl IntoIterator<Item = E>) -> Self {
        Self {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            dial_timeout: None,
            connect_timeout: CONNECT_TIMEOUT,
            timeout: None,
            first_connection_timeout: None,
            keep_alive: None,
            keep_alive_while_idle: false,
            credentials: None,
            tls: None,
            send_bytes_max: SEND_BYTES_MAX,
            receive_bytes_max: RECEIVE_BYTES_MAX,
            paces_responses: false,
            accepts_outdated: false,
            auto_sync_interval: None,
            reject_old_cluster: false,
            attempts_max: ATTEMPTS_MAX,
            retry_backoff: RETRY_BACKOFF,
            reconnect_wait: RECONNECT_BACKOFF,
        }
    }

    /// Sets the timeout for the initial authentication, and for the version check of each endpoint,
    /// both part of [`Client::connect`](crate::Client::connect). By default they have no limit. The
    /// first keep-alive of a lease whose TTL is not known may take a second longer, and at least
    /// five seconds.
    ///
    /// As in etcd's own client, this is not a limit for connecting: calls wait until an endpoint is
    /// connected, for at most [`Config::timeout`].
    #[must_use]
    pub fn dial_timeout(mut self, timeout: Duration) -> Self {
        self.dial_timeout = Some(timeout);
        self
    }

    /// Sets how long one attempt to connect to an endpoint may take, from the lookup of its name to
    /// the server's first message; 20 seconds by default. After a failed attempt the client tries
    /// again, and calls keep waiting.
    #[must_use]
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout;
        self
    }

    /// Sets how long a call may take, including all retries. For watches and other streams this is
    /// the time until the server begins to respond.
    /// [`Client::with_timeout`](crate::Client::with_timeout) sets it for some calls only.
    ///
    /// By default a call takes as long as it needs, also if it must wait for a server to start.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Sets how long calls without a timeout wait while the client has never reached an endpoint.
    /// Then they fail with [`Error::Unreachable`], which says what to check. They fail at once if
    /// waiting can't help, such as when each server rejects the client's certificate. After the
    /// first connection, this setting has no effect.
    ///
    /// Use it in applications that must not hang on a wrong address, but must wait out an outage.
    #[must_use]
    pub fn first_connection_timeout(mut self, timeout: Duration) -> Self {
        self.first_connection_timeout = Some(timeout);
        self
    }

    /// Sends a ping when a server has sent nothing for `time`, and closes the connection if the
    /// server sends nothing for another `timeout`. Servers disconnect clients that ping too often
    /// (etcd: more often than every five seconds).
    #[must_use]
    pub fn keep_alive(mut self, time: Duration, timeout: Duration) -> Self {
        self.keep_alive = Some(KeepAlive { time, timeout });
        self
    }

    /// Sends pings even while no RPC is in flight. A server may reject that.
    #[must_use]
    pub fn keep_alive_while_idle(mut self) -> Self {
        self.keep_alive_while_idle = true;
        self
    }

    /// Sets how TLS is used. This applies to all endpoints that don't begin with `http://`.
    ///
    /// Without this, connections to `https://` and `unixs:` endpoints use the settings of
    /// [`Tls::new`], and all others are not encrypted.
    #[must_use]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Authenticates with a user name and password, and again whenever the token is no longer
    /// valid.
    #[must_use]
    pub fn user(mut self, name: impl Into<String>, password: impl Into<String>) -> Self {
        self.credentials =
            Some(Credentials::Password { name: name.into(), password: password.into().into() });
        self
    }

    /// Uses a token that was obtained elsewhere, such as a JWT. The client never replaces it.
    #[must_use]
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.credentials = Some(Credentials::Token(token.into().into()));
        self
    }

    /// Sets the maximum size of a request, in bytes; [`SEND_BYTES_MAX`] by default.
    #[must_use]
    pub fn send_bytes_max(mut self, bytes: usize) -> Self {
        self.send_bytes_max = bytes;
        self
    }

    /// Sets the maximum size of a response, in bytes; [`RECEIVE_BYTES_MAX`] by default. It must not
    /// be lower than that of a request.
    #[must_use]
    pub fn receive_bytes_max(mut self, bytes: usize) -> Self {
        self.receive_bytes_max = bytes;
        self
    }

    /// Limits how many large responses are received at a time, so that many concurrent calls need
    /// little memory. This is for proxies: a response of more than 64 KiB takes one more round
    /// trip, and a stream initially receives only 64 KiB per round trip.
    #[must_use]
    pub fn pace_responses(mut self) -> Self {
        self.paces_responses = true;
        self
    }

    /// Reads also from members of a cluster from which another has taken over.
    #[doc(hidden)]
    #[must_use]
    pub fn accept_outdated(mut self) -> Self {
        self.accepts_outdated = true;
        self
    }

    /// Replaces the endpoints at this interval with the client URLs of the cluster's members, as
    /// [`Client::sync`](crate::Client::sync) does.
    #[must_use]
    pub fn auto_sync_interval(mut self, interval: Duration) -> Self {
        self.auto_sync_interval = Some(interval);
        self
    }

    /// Makes [`Client::connect`](crate::Client::connect) fail if a member is older than the last
    /// minor release, 3.6.
    #[must_use]
    pub fn reject_old_cluster(mut self) -> Self {
        self.reject_old_cluster = true;
        self
    }

    /// Sets the maximum number of attempts per request, and the backoff after each round of
    /// attempts. A round has as many attempts as there are endpoints in a quorum.
    #[must_use]
    pub fn retries(mut self, attempts_max: u32, wait: Duration) -> Self {
        self.attempts_max = attempts_max.max(1);
        self.retry_backoff = wait;
        self
    }

    /// Sets the initial and maximum backoff for reconnecting to a failed endpoint.
    #[must_use]
    pub fn reconnect_wait(mut self, first: Duration, max: Duration) -> Self {
        self.reconnect_wait = ReconnectBackoff { first, max };
        self
    }

    pub(crate) fn check(&self) -> Result<()> {
        if self.endpoints.is_empty() {
            return Err(Error::NoEndpoints);
        }
        if self.send_bytes_max > self.receive_bytes_max {
            return Err(Error::Config(format!(
                "gRPC message recv limit ({} bytes) must be greater than send limit ({} bytes)",
                self.receive_bytes_max, self.send_bytes_max
            )));
        }
        Ok(())
    }
}

/// Redacts the password and the token.
impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("endpoints", &self.endpoints)
            .field("dial_timeout", &self.dial_timeout)
            .field("timeout", &self.timeout)
            .field("keep_alive", &self.keep_alive)
            .field("tls", &self.tls)
            .finish_non_exhaustive()
    }
}
