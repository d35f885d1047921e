//! Connections that are kept for further requests outside raft's protocol.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use http::Response;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, sleep_until};

use crate::client::{Answer, Call, ClientConnection, within};
use crate::secure::Tls;
use crate::url::PeerUrl;

/// The most requests that are under way to one URL. Further ones wait.
const REQUESTS_MAX: usize = 32;
/// The most connections to one URL that are open in addition, because a kept one is silent.
const SPARES_MAX: usize = 4;
/// How long a kept connection may be silent before the request is also sent over a new one.
const SILENCE_MAX: Duration = Duration::from_millis(1500);
/// How long a connection is used. Both sides check certificates and revocation lists only in the handshake, and a name is
/// resolved only for a new connection. DIFF(etcd): etcd uses a connection for as long as it works.
const AGE_MAX: Duration = Duration::from_secs(10);

/// Sends requests to other members, and keeps the connections for the next requests. Clones share them.
///
/// A connection is used for at most ten seconds, so new certificates and revocation lists take effect, and none stays open to
/// a URL that is not asked any more. All are closed when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Connections {
    tls: Option<Tls>,
    pools: Arc<Mutex<BTreeMap<PeerUrl, Arc<Pool>>>>,
}

/// The connections to one URL.
#[derive(Debug)]
struct Pool {
    /// The one that was used last is at the end.
    idle: Mutex<Vec<Kept>>,
    requests: Arc<Semaphore>,
    spares: Semaphore,
}

#[derive(Debug)]
struct Kept {
    connection: ClientConnection,
    expires: Instant,
}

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
        let (kept, response) = match pool.take_idle() {
            Some(kept) => tokio::select! {
                biased;
                result = self.ask_kept(kept, &pool, call) => result,
                result = self.ask_after_silence(&pool, call) => result,
            },
            None => self.ask_new(&pool, call).await,
        }?;
        Ok((InUse { kept, pool, _permit: permit }, response))
    }

    fn pool(&self, url: &PeerUrl) -> Arc<Pool> {
        let mut pools = self.pools.lock();
        if let Some(pool) = pools.get(url) {
            return Arc::clone(pool);
        }
        pools.retain(|_, pool| Arc::strong_count(pool) > 1 || !pool.idle.lock().is_empty());
        let pool = Arc::new(Pool {
            idle: Mutex::default(),
            requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
            spares: Semaphore::new(SPARES_MAX),
        });
        pools.insert(url.clone(), Arc::clone(&pool));
        pool
    }

    /// Asks over a kept connection. The peer may have closed it just now, so a failure is no reason to give up.
    async fn ask_kept(&self, kept: Kept, pool: &Arc<Pool>, call: &Call) -> io::Result<Asked> {
        match kept.ask(call).await {
            Ok(asked) => Ok(asked),
            Err(_) => self.ask_new(pool, call).await,
        }
    }

    /// Asks over a new connection after [`SILENCE_MAX`]. A connection that a firewall has forgotten looks like a slow peer, so
    /// the first request stays open, and the earlier answer counts.
    async fn ask_after_silence(&self, pool: &Arc<Pool>, call: &Call) -> io::Result<Asked> {
        sleep(SILENCE_MAX).await;
        // The idle ones are probably broken in the same way.
        pool.idle.lock().clear();
        let _spare = pool.spares.acquire().await.map_err(io::Error::other)?;
        self.ask_new(pool, call).await
    }

    async fn ask_new(&self, pool: &Arc<Pool>, call: &Call) -> io::Result<Asked> {
        let tls = self.tls.as_ref();
        // The state of a handshake is large, and most requests need none.
        let opening = Box::pin(ClientConnection::open(&call.url, tls, call.timeout, call.timeout));
        let connection = opening.await?;
        let expires = Instant::now() + AGE_MAX;
        let pool = Arc::downgrade(pool);
        tokio::spawn(async move {
            sleep_until(expires).await;
            if let Some(pool) = pool.upgrade() {
                pool.idle.lock().retain(Kept::is_usable);
            }
        });
        Kept { connection, expires }.ask(call).await
    }
}

/// A connection, and the head of the answer that arrives on it.
type Asked = (Kept, Response<Incoming>);

impl Pool {
    fn take_idle(&self) -> Option<Kept> {
        let mut idle = self.idle.lock();
        std::iter::from_fn(|| idle.pop()).find(Kept::is_usable)
    }
}

impl Kept {
    fn is_usable(&self) -> bool {
        self.connection.is_usable() && Instant::now() < self.expires
    }

    async fn ask(mut self, call: &Call) -> io::Result<Asked> {
        let response = self.connection.send(call.request()?).await?;
        Ok((self, response))
    }
}

impl InUse {
    /// Keeps the connection for another request. The answer must have been read to its end.
    pub(crate) fn keep(self) {
        if self.kept.is_usable() {
            self.pool.idle.lock().push(self.kept);
        }
    }
}
