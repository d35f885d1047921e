//! Sessions: leases that are kept alive as long as their application runs.

use std::future::IntoFuture;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use platform::uptime;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::attempt::{Attempt, Lifetime, SessionKeys, Turn};
use super::key::unique_key;
use super::key_set::KeySet;
use crate::GetResponse;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::lease::Deadline;

/// The default TTL of a session, in seconds (as in clientv3).
const DEFAULT_TTL_S: i64 = 60;

/// A lease that is kept alive. Clones share it. When the last one is dropped, the lease is no
/// longer renewed and expires by itself. [`Session::close`] ends it at once.
///
/// ```
/// # async fn example(client: client::Client) -> client::Result<()> {
/// let session = client.session().ttl(10).await?;
/// client.put("worker/7", "alive").lease(session.lease()).await?;
/// session.close().await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Session {
    client: Client,
    lease: i64,
    /// The TTL of the lease.
    ttl: Duration,
    keep_alive_task: Arc<KeepAliveTask>,
    keys: Arc<SessionKeys>,
}

/// The task that keeps the lease alive, and whether it still does.
#[derive(Debug)]
struct KeepAliveTask {
    task: AbortHandle,
    done: watch::Receiver<bool>,
    deadline: Deadline,
    /// The deadline after the last keep-alive. Before the first, `deadline` is only an assumption.
    confirmed_deadline: watch::Receiver<Option<Duration>>,
}

impl Drop for KeepAliveTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A builder for a [`Session`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct SessionBuilder {
    client: Client,
    ttl_s: i64,
    lease: Option<i64>,
}

impl SessionBuilder {
    /// Sets the TTL of the lease, in seconds; 60 by default. As in clientv3, zero or a negative
    /// number changes nothing.
    pub fn ttl(mut self, seconds: i64) -> Self {
        if seconds > 0 {
            self.ttl_s = seconds;
        }
        self
    }

    /// Uses a lease that was granted before.
    pub fn lease(mut self, id: i64) -> Self {
        self.lease = Some(id);
        self
    }

    async fn start(self) -> Result<Session> {
        let (lease, ttl, remaining) = match self.lease {
            Some(lease) => (lease, None, None),
            None => {
                let (lease, ttl, expiry) = grant(&self.client, self.ttl_s).await?;
                (lease, Some(ttl), Some(expiry.saturating_sub(uptime())))
            }
        };
        let mut keep_alive = self.client.keep_alive(lease, remaining);
        let deadline = keep_alive.deadline().clone();
        let (sender, done) = watch::channel(false);
        let (deadline_sender, confirmed_deadline) = watch::channel(None);
        let task = tokio::spawn(async move {
            while let Some(Ok(_)) = keep_alive.next().await {
                deadline_sender.send_replace(Some(keep_alive.deadline().get()));
            }
            // This fails if the session was dropped.
            let _ = sender.send(true);
        });
        let keep_alive_task = Arc::new(KeepAliveTask {
            task: task.abort_handle(),
            done,
            deadline,
            confirmed_deadline,
        });
        let keys = self.client.session_keys().of_lease(lease);
        // A cluster with a long election timeout may grant a longer TTL than was requested.
        let ttl = ttl.unwrap_or(Duration::from_secs(u64::try_from(self.ttl_s).unwrap_or(1)));
        Ok(Session { client: self.client, lease, ttl, keep_alive_task, keys })
    }
}

/// Grants a lease. Returns its ID, its TTL, and the [`uptime`] before which it does not expire.
/// That counts from the request, since the response may have been delayed.
async fn grant(client: &Client, ttl_s: i64) -> Result<(i64, Duration, Duration)> {
    let mut requested_at = uptime();
    let granted = client.lease_grant(ttl_s).await?;
    let ttl = Duration::from_secs(u64::try_from(granted.ttl).unwrap_or(0));
    if uptime().saturating_sub(requested_at) > ttl / 2 {
        // The call may have waited for a connection. Only a renewal shows how much time is left.
        let renewed_at = uptime();
        if client.lease_keep_alive_once(granted.id).await.is_ok() {
            requested_at = renewed_at;
        }
    }
    Ok((granted.id, ttl, requested_at.saturating_add(ttl)))
}

impl IntoFuture for SessionBuilder {
    type Output = Result<Session>;
    type IntoFuture = Pin<Box<dyn Future<Output = Result<Session>> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.start())
    }
}

impl Client {
    /// Creates a session.
    ///
    /// If the future is dropped, an orphaned lease may remain until its TTL expires.
    pub fn session(&self) -> SessionBuilder {
        SessionBuilder { client: self.clone(), ttl_s: DEFAULT_TTL_S, lease: None }
    }
}

impl Session {
    /// The client that created the session.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The ID of the session's lease.
    #[must_use]
    pub fn lease(&self) -> i64 {
        self.lease
    }

    /// The TTL that the cluster has granted. For a lease that was granted before, it is that of
    /// [`SessionBuilder::ttl`].
    #[must_use]
    pub fn ttl(&self) -> Duration {
        self.ttl
    }

    /// Waits until a keep-alive has extended the lease beyond `time`, and returns when the lease
    /// expires without another. Both times are those of [`platform::uptime`]. Returns `None` if the
    /// session is done.
    ///
    /// The future can be dropped at any time.
    pub async fn renewed_beyond(&self, time: Duration) -> Option<Duration> {
        let mut confirmed_deadline = self.keep_alive_task.confirmed_deadline.clone();
        let expiry = *confirmed_deadline.wait_for(|expiry| *expiry > Some(time)).await.ok()?;
        if self.is_done() { None } else { expiry }
    }

    /// Begins an attempt to get something, such as a lock, with this key.
    pub(super) fn attempt(&self, key: Bytes) -> Attempt {
        Attempt::new(&self.client, &self.keys, self.lifetime(), key)
    }

    fn lifetime(&self) -> Lifetime {
        Lifetime { ttl: self.ttl, done: self.keep_alive_task.done.clone() }
    }

    /// Waits for [`Attempt::turn`] as long as the session lives.
    pub(super) async fn turn(&self, attempt: &Attempt, own: Option<&Turn>) -> Result<Turn> {
        self.while_alive(async { Ok(attempt.turn(own).await) }).await
    }

    /// Begins an attempt with a key below the prefix that no other attempt uses. Also returns the
    /// revision at which the key was created.
    pub(super) async fn enqueue_unique_key(&self, prefix: &str) -> Result<(Attempt, i64)> {
        loop {
            let attempt = self.attempt(unique_key(prefix));
            let enqueued = attempt.enqueue_key("", prefix).await?;
            match enqueued.existing {
                // Another machine has created the same key at the same nanosecond.
                Some(kv) if kv.lease != self.lease => attempt.disown(),
                // If the key exists and has our lease, this attempt has created it, but the first
                // response was lost.
                _ => return Ok((attempt, enqueued.create_revision)),
            }
        }
    }

    /// Ends an attempt that has got a lock or the leadership.
    ///
    /// # Errors
    /// [`Error::SessionExpired`] if the session is done, because another may already have taken
    /// over. The attempt has then failed.
    pub(super) fn hold(&self, attempt: Attempt, create_revision: i64) -> Result<()> {
        if self.is_done() {
            return Err(Error::SessionExpired);
        }
        attempt.hold(create_revision);
        Ok(())
    }

    /// The keys of all sessions with this lease.
    pub(super) fn keys(&self) -> &SessionKeys {
        &self.keys
    }

    /// Waits for something as long as the session lives.
    ///
    /// # Errors
    /// [`Error::SessionExpired`] if the session ends first.
    pub(super) async fn while_alive<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::select! {
            result = work => result,
            () = self.done() => Err(Error::SessionExpired),
        }
    }

    /// Waits until the lease is no longer kept alive: it has ended, was orphaned, or could not be
    /// renewed in time.
    ///
    /// The future can be dropped at any time.
    pub async fn done(&self) {
        self.lifetime().done().await;
    }

    /// Whether the lease is no longer kept alive, or was not renewed in time, for example because
    /// the application was stopped or the machine was suspended.
    #[must_use]
    pub fn is_done(&self) -> bool {
        let KeepAliveTask { task, done, deadline, .. } = &*self.keep_alive_task;
        *done.borrow() || task.is_finished() || deadline.has_passed()
    }

    /// Stops renewing the lease, for all clones. It then expires by itself.
    pub fn orphan(&self) {
        self.keep_alive_task.task.abort();
    }

    /// Revokes the lease. This deletes the keys that are attached to it.
    ///
    /// If the future is dropped, the lease expires by itself.
    ///
    /// # Errors
    /// If the request fails. The lease then expires by itself.
    pub async fn close(self) -> Result<()> {
        self.orphan();
        // After this time the lease has expired anyway.
        self.client.with_timeout(self.ttl).lease_revoke(self.lease).await?;
        Ok(())
    }
}

/// Waits until all keys of the set that are older than this attempt's are deleted. Fails if the
/// session ends.
pub(super) async fn wait_for_predecessors(
    session: &Session,
    blockers: &KeySet,
    attempt: &Attempt,
    create_revision: i64,
) -> Result<GetResponse> {
    let waiting = async {
        blockers.wait_for_older(session.client(), create_revision).await?;
        // The older keys are gone, but the key of this attempt may be gone, too.
        attempt.confirm(create_revision).await
    };
    session.while_alive(waiting).await
}

#[cfg(test)]
mod tests {
    use testkit::etcd::embedded::{self, TestCluster};

    use crate::{Client, Config};

    #[test]
    fn a_session_has_the_ttl_that_was_granted() {
        embedded::run(async {
            let cluster = TestCluster::start(1).expect("a cluster");
            let client = Client::connect(Config::new(cluster.endpoints())).await.expect("a client");
            let session = client.session().ttl(1).await.expect("a session");
            // The member grants at least one and a half election timeouts.
            assert_eq!(session.ttl.as_secs(), 2);
        });
    }
}
