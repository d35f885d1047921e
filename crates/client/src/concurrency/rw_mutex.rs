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
    held: Option<Held>,
}

/// The key of a holder.
#[derive(Debug)]
struct Held {
    key: Bytes,
    /// The revision at which it was created.
    created: i64,
    may_write: bool,
}

impl RwMutex {
    /// The lock of this name.
    #[must_use]
    pub fn new(session: &Session, prefix: &str) -> Self {
        Self { session: session.clone(), prefix: format!("{prefix}/"), held: None }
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
        match &self.held {
            Some(_) if self.session.is_done() => return Err(Error::SessionExpired),
            Some(held) if held.may_write || !may_write => return Ok(()),
            // This value would wait for itself.
            Some(_) => self.unlock().await?,
            None => {}
        }
        let (kind, others) = if may_write { ("write", "") } else { ("read", "write") };
        let own = format!("{}{kind}", self.prefix);
        let (attempt, created) = self.session.enter_alone(&own).await?;
        let client = self.session.client();
        let others = format!("{}{others}", self.prefix);
        let waiting = async {
            loop {
                let last = || {
                    let last = client.get(others.as_str()).last_by(SortTarget::Mod);
                    last.max_mod_revision(created.saturating_sub(1))
                };
                let response = retry_transient(client, last).await?;
                let header = response.header.unwrap_or_default();
                let Some(kv) = response.kvs.into_iter().next() else { break };
                wait_delete(client, kv.key, header.revision).await?;
            }
            // The older keys are gone, but the key of this attempt may be gone, too.
            attempt.confirm(created).await
        };
        self.session.while_alive(waiting).await?;
        self.held = Some(Held { key: attempt.key().clone(), created, may_write });
        attempt.hold(created);
        Ok(())
    }

    /// Releases the lock.
    ///
    /// If the future is dropped after it was polled, the lock is still released, and the next
    /// attempt of this client waits for that.
    ///
    /// # Errors
    /// [`Error::LockReleased`] if the lock isn't held; another error if the request fails. The
    /// client then keeps trying as long as the lease can live.
    pub async fn unlock(&mut self) -> Result<()> {
        let Held { key, created, .. } = self.held.as_ref().ok_or(Error::LockReleased)?;
        self.session.attempt(key.clone()).release(*created).await?;
        self.held = None;
        Ok(())
    }
}
