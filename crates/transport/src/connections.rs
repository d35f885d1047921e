//! A connection pool for peer requests outside the Raft protocol.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use http::Response;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

use crate::client::{Answer, Call, ClientConnection};
use crate::config::DEFAULT_IO_TIMEOUT;
use crate::secure::Tls;
use crate::url::PeerUrl;

/// The maximum number of requests that are in flight to one URL, unless the owner limits them.
/// Further ones wait.
const REQUESTS_MAX: usize = 32;
/// The maximum number of extra connections to one URL for hedged requests, which are sent when a
/// pooled connection is unresponsive.
const HEDGED_CONNECTIONS_MAX: usize = 4;
/// The maximum RTT, unless the owner allows more: etcd's default election timeout.
const DEFAULT_RTT_MAX: Duration = Duration::from_secs(1);
/// How often the connections are replaced. Both sides check certificates and revocation lists only
/// in the handshake, and a name is resolved only for a new connection. DIFF(etcd): etcd uses a
/// connection for as long as it works.
const REPLACEMENT_INTERVAL: Duration = Duration::from_secs(10);

type Pools = Mutex<BTreeMap<PeerUrl, Arc<Pool>>>;

/// Sends requests to other members over pooled connections. Clones share the pool.
///
/// The connections are replaced every ten seconds, so new certificates and revocation lists take
/// effect. Those to a URL that is no longer used are closed then, and all are closed when the last
/// clone is dropped.
#[derive(Clone, Debug)]
pub struct Connections {
    options: Options,
    pools: Arc<Pools>,
}

#[derive(Clone, Debug)]
struct Options {
    tls: Option<Tls>,
    rtt_max: Duration,
    requests_max: usize,
    /// The number of connections that are open, or being opened.
    open_connections: Arc<AtomicUsize>,
}

/// The connections to one URL.
#[derive(Debug)]
struct Pool {
    url: PeerUrl,
    options: Options,
    state: Mutex<PoolState>,
    request_permits: Arc<Semaphore>,
    hedge_permits: Semaphore,
}

#[derive(Debug)]
struct PoolState {
    /// The one that was used last is at the end.
    idle_connections: Vec<PooledConnection>,
    /// Connections that were opened before this time are not kept.
    replaced_at: Instant,
    /// When a connection was last returned to the pool.
    used_at: Instant,
}

#[derive(Debug)]
struct PooledConnection {
    connection: ClientConnection,
    opened_at: Instant,
    _count_guard: CountGuard,
}

/// Counts a connection in [`Options::open_connections`] until it is dropped.
#[derive(Debug)]
struct CountGuard(Arc<AtomicUsize>);

impl Drop for CountGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A connection, and the response headers that arrive on it.
type PendingResponse = (PooledConnection, Response<Incoming>);

/// A connection on which a response is being read. It is closed unless [`CheckedOut::release`] is
/// called.
#[derive(Debug)]
pub(crate) struct CheckedOut {
    pooled: PooledConnection,
    pool: Arc<Pool>,
    _permit: OwnedSemaphorePermit,
}

impl Connections {
    /// Creates an empty pool. `tls` is for the URLs that need it.
    #[must_use]
    pub fn new(tls: Option<&Tls>) -> Self {
        let options = Options {
            tls: tls.cloned(),
            rtt_max: DEFAULT_RTT_MAX,
            requests_max: REQUESTS_MAX,
            open_connections: Arc::default(),
        };
        Self { options, pools: Arc::default() }
    }

    /// Returns a new pool for a network with this maximum RTT, if that is more than a second. A
    /// pooled connection counts as unresponsive after 1.5 RTTs.
    #[must_use]
    pub fn with_round_trip(self, round_trip: Duration) -> Self {
        let options = Options { rtt_max: round_trip.max(DEFAULT_RTT_MAX), ..self.options };
        Self { options, pools: Arc::default() }
    }

    /// Returns a new pool whose connections are counted in `open_connections`. Requests never wait
    /// for a free connection: the caller limits the requests in flight according to its file
    /// descriptor budget.
    #[must_use]
    pub fn counted_in(self, open_connections: Arc<AtomicUsize>) -> Self {
        let options =
            Options { requests_max: Semaphore::MAX_PERMITS, open_connections, ..self.options };
        Self { options, pools: Arc::default() }
    }

    /// Like [`Call::send`], but over a pooled connection if there is one, and with the TLS of these
    /// connections.
    ///
    /// The request must be idempotent: if a pooled connection is closed or unresponsive, it is
    /// retried on a new one. Use [`Call::send`] for all others.
    ///
    /// # Errors
    /// Those of [`Call::send`]. The wait for a free connection counts towards the timeout.
    pub async fn send(&self, call: Call) -> io::Result<Answer> {
        call.in_time(async {
            let (checked_out, response) = self.start_request(&call).await?;
            let http_response = call.read_response(response).await?;
            checked_out.release();
            Ok(http_response)
        })
        .await
    }

    /// Sends a request and waits for the response headers, without a timeout.
    pub(crate) async fn start_request(
        &self,
        call: &Call,
    ) -> io::Result<(CheckedOut, Response<Incoming>)> {
        let pool = self.pool(&call.url);
        let permit =
            Arc::clone(&pool.request_permits).acquire_owned().await.map_err(io::Error::other)?;
        let (pooled, response) = pool.send_request(call).await?;
        Ok((CheckedOut { pooled, pool, _permit: permit }, response))
    }

    fn pool(&self, url: &PeerUrl) -> Arc<Pool> {
        let mut pools = self.pools.lock();
        if let Some(pool) = pools.get(url) {
            return Arc::clone(pool);
        }
        let now = Instant::now();
        let pool = Arc::new(Pool {
            url: url.clone(),
            options: self.options.clone(),
            state: Mutex::new(PoolState {
                idle_connections: Vec::new(),
                replaced_at: now,
                used_at: now,
            }),
            request_permits: Arc::new(Semaphore::new(self.options.requests_max)),
            hedge_permits: Semaphore::new(HEDGED_CONNECTIONS_MAX),
        });
        pools.insert(url.clone(), Arc::clone(&pool));
        tokio::spawn(maintain(Arc::downgrade(&self.pools), url.clone()));
        pool
    }
}

/// Replaces the connections to a URL at intervals, and removes its pool when that is not used any
/// more.
async fn maintain(pools: Weak<Pools>, url: PeerUrl) -> Option<()> {
    // A slow replacement does not delay the next, so pools that were created together keep sharing
    // wake-ups.
    let mut ticks = interval_at(Instant::now() + REPLACEMENT_INTERVAL, REPLACEMENT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let pool = Arc::clone(pools.upgrade()?.lock().get(&url)?);
        if pool.is_unused() {
            pools.upgrade()?.lock().remove(&url);
            return None;
        }
        pool.replace_connections().await;
    }
}

impl Pool {
    async fn send_request(&self, call: &Call) -> io::Result<PendingResponse> {
        let pooled = match self.take_idle() {
            Some(pooled) => pooled,
            None => tokio::select! {
                biased;
                opened = self.open(call.timeout) => return opened?.send_request(call).await,
                pooled = self.wait_for_idle() => pooled,
            },
        };
        let opened_at = pooled.opened_at;
        tokio::select! {
            biased;
            result = self.send_on_pooled(pooled, call) => return result,
            result = self.send_hedged(opened_at, call) => {
                if let Some(pending) = result? {
                    return Ok(pending);
                }
            }
        }
        self.open(call.timeout).await?.send_request(call).await
    }

    /// Sends the request on a pooled connection. The peer may have just closed it, so a failure is
    /// retried.
    async fn send_on_pooled(
        &self,
        pooled: PooledConnection,
        call: &Call,
    ) -> io::Result<PendingResponse> {
        match pooled.send_request(call).await {
            Ok(pending) => Ok(pending),
            Err(_) => self.open(call.timeout).await?.send_request(call).await,
        }
    }

    /// Sends a hedged request on a new connection if the one from `opened_at` is unresponsive. A
    /// connection that a firewall has dropped looks like a slow peer, so the first request stays
    /// open, and the first response wins. Returns `None` if the unresponsive connection has been
    /// retired, so that a new one can replace it without counting as an extra connection.
    async fn send_hedged(
        &self,
        opened_at: Instant,
        call: &Call,
    ) -> io::Result<Option<PendingResponse>> {
        sleep(self.options.rtt_max * 3 / 2).await;
        let _permit = self.hedge_permits.acquire().await.map_err(io::Error::other)?;
        if opened_at < self.state.lock().replaced_at {
            return Ok(None);
        }
        let (connection, response) = self.open(call.timeout).await?.send_request(call).await?;
        // The older ones are probably broken in the same way.
        self.retire_before(connection.opened_at);
        Ok(Some((connection, response)))
    }

    async fn open(&self, timeout: Duration) -> io::Result<PooledConnection> {
        let opened_at = Instant::now();
        let Options { tls, open_connections, .. } = &self.options;
        open_connections.fetch_add(1, Ordering::Relaxed);
        let count_guard = CountGuard(Arc::clone(open_connections));
        // The state of a handshake is large, and most requests need none.
        let opening = Box::pin(ClientConnection::open(&self.url, tls.as_ref(), timeout, timeout));
        Ok(PooledConnection { connection: opening.await?, opened_at, _count_guard: count_guard })
    }

    fn take_idle(&self) -> Option<PooledConnection> {
        let mut state = self.state.lock();
        std::iter::from_fn(|| state.idle_connections.pop())
            .find(|pooled| pooled.connection.is_usable())
    }

    /// Polls for an idle connection, in case dialling a new one hangs.
    async fn wait_for_idle(&self) -> PooledConnection {
        loop {
            sleep(self.options.rtt_max / 2).await;
            if let Some(pooled) = self.take_idle() {
                return pooled;
            }
        }
    }

    /// Whether the pool has been unused for the length of a peer's idle timeout.
    fn is_unused(&self) -> bool {
        self.request_permits.available_permits() == self.options.requests_max
            && self.state.lock().used_at.elapsed() >= DEFAULT_IO_TIMEOUT
    }

    /// Opens a connection, and then retires the older ones. If dialling fails, they are kept, so
    /// that a DNS outage does not make leases expire. They are not kept after a TLS rejection.
    async fn replace_connections(&self) {
        let started_at = Instant::now();
        match self.open(DEFAULT_IO_TIMEOUT.max(self.options.rtt_max * 2)).await {
            Ok(pooled) => self.state.lock().idle_connections.push(pooled),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {}
            Err(_) => return,
        }
        self.retire_before(started_at);
    }

    fn retire_before(&self, time: Instant) {
        let mut state = self.state.lock();
        state.replaced_at = state.replaced_at.max(time);
        state.idle_connections.retain(|pooled| pooled.opened_at >= time);
    }
}

impl PooledConnection {
    async fn send_request(mut self, call: &Call) -> io::Result<PendingResponse> {
        let response = self.connection.send(call.request()?).await?;
        Ok((self, response))
    }
}

impl CheckedOut {
    /// Returns the connection to the pool. The response must have been read to its end.
    pub(crate) fn release(self) {
        let mut state = self.pool.state.lock();
        state.used_at = Instant::now();
        if self.pooled.opened_at >= state.replaced_at {
            state.idle_connections.push(self.pooled);
        }
    }
}
