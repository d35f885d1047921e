//! Connections that are kept for further requests outside raft's protocol.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use http::Response;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

use crate::client::{Answer, Call, ClientConnection, within};
use crate::config::DEFAULT_IO_TIMEOUT;
use crate::secure::Tls;
use crate::url::PeerUrl;

/// The most requests that are under way to one URL. Further ones wait.
const REQUESTS_MAX: usize = 32;
/// The most connections to one URL that are open in addition, because a kept one is silent.
const SPARES_MAX: usize = 4;
/// How long a kept connection may be silent before the request is also sent over a new one.
const SILENCE_MAX: Duration = Duration::from_millis(1500);
/// While a connection is being opened, the request looks at this interval whether another has become free.
const SLOW_OPENING: Duration = Duration::from_millis(500);
/// How often the connections are replaced. Both sides check certificates and revocation lists only in the handshake, and a name
/// is resolved only for a new connection. DIFF(etcd): etcd uses a connection for as long as it works.
const REPLACEMENT_INTERVAL: Duration = Duration::from_secs(10);

type Pools = Mutex<BTreeMap<PeerUrl, Arc<Pool>>>;

/// Sends requests to other members, and keeps the connections for the next requests. Clones share them.
///
/// The connections are replaced every ten seconds, so new certificates and revocation lists take effect. Those to a URL that is
/// not asked any more are closed then, and all are closed when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Connections {
    tls: Option<Tls>,
    pools: Arc<Pools>,
}

/// The connections to one URL.
#[derive(Debug)]
struct Pool {
    url: PeerUrl,
    tls: Option<Tls>,
    state: Mutex<PoolState>,
    requests: Arc<Semaphore>,
    spares: Semaphore,
}

#[derive(Debug)]
struct PoolState {
    /// The one that was used last is at the end.
    idle: Vec<Kept>,
    /// Connections that were opened before this time are not kept.
    replaced_at: Instant,
    /// When a connection was last given back.
    used_at: Instant,
}

#[derive(Debug)]
struct Kept {
    connection: ClientConnection,
    opened_at: Instant,
}

/// A connection, and the head of the answer that arrives on it.
type Asked = (Kept, Response<Incoming>);

/// A connection on which an answer is being read. It is closed unless [`InUse::keep`] is called.
#[derive(Debug)]
pub(crate) struct InUse {
    kept: Kept,
    pool: Arc<Pool>,
    _permit: OwnedSemaphorePermit,
}

impl Connections {
    /// Has no connections yet. `tls` is for the URLs that need it.
    #[must_use]
    pub fn new(tls: Option<&Tls>) -> Self {
        Self { tls: tls.cloned(), pools: Arc::default() }
    }

    /// Like [`Call::send`], but over a kept connection if there is one, and with the TLS of these connections.
    ///
    /// The request must be idempotent: if a kept connection is closed or stays silent, it is sent again over a new one. Use
    /// [`Call::send`] for all others.
    ///
    /// # Errors
    /// Those of [`Call::send`]. The wait for a free connection counts towards the time limit.
    pub async fn send(&self, call: Call) -> io::Result<Answer> {
        within(call.timeout, async {
            let (in_use, response) = self.begin(&call).await?;
            let answer = call.read_answer(response).await?;
            in_use.keep();
            Ok(answer)
        })
        .await
    }

    /// Sends a request and waits for the head of the answer, without a time limit.
    pub(crate) async fn begin(&self, call: &Call) -> io::Result<(InUse, Response<Incoming>)> {
        let pool = self.pool(&call.url);
        let permit = Arc::clone(&pool.requests).acquire_owned().await.map_err(io::Error::other)?;
        let (kept, response) = pool.ask(call).await?;
        Ok((InUse { kept, pool, _permit: permit }, response))
    }

    fn pool(&self, url: &PeerUrl) -> Arc<Pool> {
        let mut pools = self.pools.lock();
        if let Some(pool) = pools.get(url) {
            return Arc::clone(pool);
        }
        let now = Instant::now();
        let pool = Arc::new(Pool {
            url: url.clone(),
            tls: self.tls.clone(),
            state: Mutex::new(PoolState { idle: Vec::new(), replaced_at: now, used_at: now }),
            requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
            spares: Semaphore::new(SPARES_MAX),
        });
        pools.insert(url.clone(), Arc::clone(&pool));
        tokio::spawn(maintain(Arc::downgrade(&self.pools), url.clone()));
        pool
    }
}

/// Replaces the connections to a URL at intervals, and removes its pool when that is not used any more.
async fn maintain(pools: Weak<Pools>, url: PeerUrl) -> Option<()> {
    // The time of a replacement does not delay the next, so pools that were made together keep waking the thread together.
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
    async fn ask(&self, call: &Call) -> io::Result<Asked> {
        let kept = match self.take_idle() {
            Some(kept) => kept,
            None => tokio::select! {
                biased;
                opened = self.open(call.timeout) => return opened?.ask(call).await,
                kept = self.wait_for_idle() => kept,
            },
        };
        tokio::select! {
            biased;
            result = self.ask_kept(kept, call) => result,
            result = self.ask_after_silence(call) => result,
        }
    }

    /// Asks over a kept connection. The peer may have closed it just now, so a failure is no reason to give up.
    async fn ask_kept(&self, kept: Kept, call: &Call) -> io::Result<Asked> {
        match kept.ask(call).await {
            Ok(asked) => Ok(asked),
            Err(_) => self.open(call.timeout).await?.ask(call).await,
        }
    }

    /// Asks over a new connection after [`SILENCE_MAX`]. A connection that a firewall has forgotten looks like a slow peer, so
    /// the first request stays open, and the earlier answer counts.
    async fn ask_after_silence(&self, call: &Call) -> io::Result<Asked> {
        sleep(SILENCE_MAX).await;
        let _spare = self.spares.acquire().await.map_err(io::Error::other)?;
        let asked = self.open(call.timeout).await?.ask(call).await?;
        // The older ones are probably broken in the same way.
        self.retire_before(asked.0.opened_at);
        Ok(asked)
    }

    async fn open(&self, timeout: Duration) -> io::Result<Kept> {
        let opened_at = Instant::now();
        // The state of a handshake is large, and most requests need none.
        let opening =
            Box::pin(ClientConnection::open(&self.url, self.tls.as_ref(), timeout, timeout));
        Ok(Kept { connection: opening.await?, opened_at })
    }

    fn take_idle(&self) -> Option<Kept> {
        let mut state = self.state.lock();
        std::iter::from_fn(|| state.idle.pop()).find(|kept| kept.connection.is_usable())
    }

    async fn wait_for_idle(&self) -> Kept {
        loop {
            sleep(SLOW_OPENING).await;
            if let Some(kept) = self.take_idle() {
                return kept;
            }
        }
    }

    /// Whether nothing was asked for as long as a peer keeps an idle connection.
    fn is_unused(&self) -> bool {
        self.requests.available_permits() == REQUESTS_MAX
            && self.state.lock().used_at.elapsed() >= DEFAULT_IO_TIMEOUT
    }

    /// Opens a connection, and then gives up the older ones. If it can't be opened, they stay, so that a failing name server
    /// does not end leases; unless TLS has refused it.
    async fn replace_connections(&self) {
        let begun = Instant::now();
        match self.open(DEFAULT_IO_TIMEOUT).await {
            Ok(kept) => self.state.lock().idle.push(kept),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {}
            Err(_) => return,
        }
        self.retire_before(begun);
    }

    fn retire_before(&self, time: Instant) {
        let mut state = self.state.lock();
        state.replaced_at = state.replaced_at.max(time);
        state.idle.retain(|kept| kept.opened_at >= time);
    }
}

impl Kept {
    async fn ask(mut self, call: &Call) -> io::Result<Asked> {
        let response = self.connection.send(call.request()?).await?;
        Ok((self, response))
    }
}

impl InUse {
    /// Keeps the connection for another request. The answer must have been read to its end.
    pub(crate) fn keep(self) {
        let mut state = self.pool.state.lock();
        state.used_at = Instant::now();
        if self.kept.opened_at >= state.replaced_at {
            state.idle.push(self.kept);
        }
    }
}
