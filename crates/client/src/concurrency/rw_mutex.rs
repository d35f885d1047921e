//! A distributed readers-writer lock.

use bytes::Bytes;

use super::Session;
use super::key_set::KeySet;
use super::session::wait_for_predecessors;
use crate::error::{Error, Result};

/// A lock that many can hold for reading, or one for writing. It is granted in FIFO order.
///
/// Each value holds the lock by itself, even if several have the same session.
#[derive(Debug)]
pub struct RwMutex {
    session: Session,
    name: String,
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
        Self { session: session.clone(), name: prefix.to_owned(), holder: None }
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
        if let Some(holder) = &self.holder {
            if self.session.is_done() {
                return Err(Error::SessionExpired);
            }
            // The lock is gone once an `unlock` has begun, even if that was dropped or has failed.
            let keys = self.session.keys();
            let is_held = keys.is_held(self.session.client(), &holder.key, holder.create_revision);
            if is_held && (holder.may_write || !may_write) {
                return Ok(());
            }
            // This value would wait for itself.
            self.unlock().await?;
        }
        let writers = format!("{}/write", self.name);
        let (key_prefix, blockers) = if may_write {
            (writers, KeySet::contenders(&self.name))
        } else {
            (format!("{}/read", self.name), KeySet::numbered(&writers))
        };
        let (attempt, create_revision) = self.session.enqueue_unique_key(&key_prefix).await?;
        wait_for_predecessors(&self.session, &blockers, &attempt, create_revision).await?;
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
    /// error if the request fails. The client then keeps trying as long as the lease is renewed.
    pub async fn unlock(&mut self) -> Result<()> {
        let Holder { key, create_revision, .. } =
            self.holder.as_ref().ok_or(Error::LockReleased)?;
        self.session.attempt(key.clone()).release(*create_revision).await?;
        self.holder = None;
        Ok(())
    }
}
