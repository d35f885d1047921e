//! A distributed readers-writer lock.

use bytes::Bytes;

use super::Session;
use super::key::{retry_transient, wait_delete};
use crate::SortTarget;
use crate::error::{Error, Result};

/// A lock that many can hold for reading, or one for writing. It is granted in FIFO order.
///
/// Each value holds the lock by itself, even if several have the same session.
#[derive(Debug)]
pub struct RwMutex {
    session: Session,
    prefix: String,
    holder: Option<Holder>,
}

/// The key of a holder.
#[derive(Debug)]
struct Holder {
    key: Bytes,
    /// The revision at which it was created.
    create_revision: i64,
    may_write: bool,
}

impl RwMutex {
    /// The lock of this name.
    #[must_use]
    pub fn new(session: &Session, prefix: &str) -> Self {
        Self { session: session.clone(), prefix: format!("{prefix}/"), holder: None }
    }

    /// Acquires the lock for reading, after all writers that requested it earlier. Waits as long as
    /// the session lives, like [`Mutex::lock`](super::Mutex::lock).
    ///
    /// If the future is dropped, the place in the queue is given up before the next attempt of this
    /// client begins.
    ///
    /// # Errors
    /// [`Error::SessionExpired`] if the session ends; another error if the first call fails.
    pub async fn read_lock(&mut self) -> Result<()> {
        self.acquire(false).await
    }

    /// Acquires the lock for writing, after all others that requested it earlier. If this value
    /// holds the lock for reading, that is given up first. Waits as long as the session lives, like
    /// [`Mutex::lock`](super::Mutex::lock).
    ///
    /// If the future is dropped, the place in the queue is given up before the next attempt of this
    /// client begins.
    ///
    /// # Errors
    /// [`Error::SessionExpired`] if the session ends; another error if the first call fails.
    pub async fn lock(&mut self) -> Result<()> {
        self.acquire(true).await
    }

    async fn acquire(&mut self, may_write: bool) -> Result<()> {
        match &self.holder {
            Some(_) if self.session.is_done() => return Err(Error::SessionExpired),
            Some(holder) if holder.may_write || !may_write => return Ok(()),
            // This value would wait for itself.
            Some(_) => self.unlock().await?,
            None => {}
        }
        let (kind, blocking_prefix) = if may_write { ("write", "") } else { ("read", "write") };
        let key_prefix = format!("{}{kind}", self.prefix);
        let (attempt, create_revision) = self.session.enqueue_unique_key(&key_prefix).await?;
        let client = self.session.client();
        let blocking_prefix = format!("{}{blocking_prefix}", self.prefix);
        let waiting = async {
            loop {
                let last_blocker = || {
                    let last_blocker =
                        client.get(blocking_prefix.as_str()).last_by(SortTarget::Mod);
                    last_blocker.max_mod_revision(create_revision.saturating_sub(1))
                };
                let response = retry_transient(client, last_blocker).await?;
                let header = response.header.unwrap_or_default();
                let Some(kv) = response.kvs.into_iter().next() else { break };
                wait_delete(client, kv.key, header.revision).await?;
            }
            // The older keys are gone, but the key of this attempt may be gone, too.
            attempt.confirm(create_revision).await
        };
        self.session.while_alive(waiting).await?;
        let key = attempt.key().clone();
        self.session.hold(attempt, create_revision)?;
        self.holder = Some(Holder { key, create_revision, may_write });
        Ok(())
    }

    /// Releases the lock. This also succeeds if the lock was lost meanwhile.
    ///
    /// If the future is dropped after it was polled, the lock is still released, and the next
    /// attempt of this client waits for that.
    ///
    /// # Errors
    /// [`Error::LockReleased`] if this value has not acquired the lock, or has released it; another
    /// error if the request fails. The client then keeps trying as long as the lease can live.
    pub async fn unlock(&mut self) -> Result<()> {
        let Holder { key, create_revision, .. } =
            self.holder.as_ref().ok_or(Error::LockReleased)?;
        self.session.attempt(key.clone()).release(*create_revision).await?;
        self.holder = None;
        Ok(())
    }
}
