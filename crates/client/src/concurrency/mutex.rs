//! A lock that one session holds at a time.

use bytes::Bytes;

use super::Session;
use super::attempt::{Attempt, Enqueued, Turn};
use super::key::lease_name;
use super::key_set::KeySet;
use super::session::wait_for_predecessors;
use crate::error::{Error, Result};
use crate::op::{Compare, Comparison};
use crate::{ResponseHeader, SortTarget};

/// A distributed mutex. Sessions acquire it in FIFO order.
///
/// The key of the holder is `<prefix>/<lease in hexadecimal>`. Several values of this type with the
/// same session and name exclude each other, too: the session lets one at a time use the key. If
/// the holder is dropped, the session keeps the lock, and its next value takes it over.
///
/// When a session ends, it loses the lock at once, before the application can notice. A transaction
/// that needs the lock should therefore have the condition [`Mutex::is_owner`].
///
/// ```
/// # async fn example(client: client::Client) -> client::Result<()> {
/// use client::{Put, concurrency::Mutex};
///
/// let session = client.session().await?;
/// let mut mutex = Mutex::new(&session, "locks/report");
/// mutex.lock().await?;
/// client.txn().when(mutex.is_owner()).then(Put::new("report", "mine")).await?;
/// mutex.unlock().await?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Mutex {
    session: Session,
    contenders: KeySet,
    key: Bytes,
    /// The revision at which the key was created; 0 while the lock is not held.
    create_revision: i64,
    /// Keeps the session's other values waiting while the lock is held.
    turn: Option<Turn>,
    header: ResponseHeader,
}

impl Mutex {
    /// Makes a lock with this name, which is not held yet.
    #[must_use]
    pub fn new(session: &Session, prefix: &str) -> Self {
        let contenders = KeySet::contenders(prefix);
        let key = Bytes::from(format!("{prefix}/{}", lease_name(session.lease())));
        let header = ResponseHeader::default();
        Self { session: session.clone(), contenders, key, create_revision: 0, turn: None, header }
    }

    /// Acquires the lock. Waits for it as long as the session lives: the place in the queue is kept
    /// when connections break, members restart or the history is compacted.
    ///
    /// If the future is dropped, the place in the queue is given up before the next attempt of this
    /// client begins. A lock that this value already holds stays.
    ///
    /// # Errors
    /// [`Error::SessionExpired`] if the session ends; another error if the first call fails.
    pub async fn lock(&mut self) -> Result<()> {
        let attempt = self.session.attempt(self.key.clone());
        let turn = self.session.turn(&attempt, self.turn.as_ref()).await?;
        let Enqueued { mut header, create_revision, older_key, .. } =
            self.enqueue_key(&attempt).await?;
        if older_key.is_some() {
            let response =
                wait_for_predecessors(&self.session, &self.contenders, &attempt, create_revision)
                    .await?;
            header = response.header.unwrap_or_default();
        }
        self.session.hold(attempt, create_revision)?;
        self.create_revision = create_revision;
        self.turn = Some(turn);
        self.header = header;
        Ok(())
    }

    /// Acquires the lock if no other session or value has it.
    ///
    /// The future can be dropped, as that of [`Mutex::lock`].
    ///
    /// # Errors
    /// [`Error::Locked`] if another session has the lock, or another value of this session has it
    /// or waits for it; [`Error::SessionExpired`] if this session is done; another error if a
    /// request fails.
    pub async fn try_lock(&mut self) -> Result<()> {
        let attempt = self.session.attempt(self.key.clone());
        let turn = attempt.try_turn(self.turn.as_ref()).ok_or(Error::Locked)?;
        let Enqueued { header, create_revision, older_key, .. } =
            self.enqueue_key(&attempt).await?;
        let is_first = match older_key {
            None => true,
            Some(key) if self.contenders.contains(&key) => false,
            Some(_) => {
                let first = self.contenders.first_by(self.session.client(), SortTarget::Create);
                first.await?.kv.is_some_and(|kv| kv.create_revision == create_revision)
            }
        };
        if !is_first {
            attempt.leave().await;
            return Err(Error::Locked);
        }
        self.session.hold(attempt, create_revision)?;
        self.create_revision = create_revision;
        self.turn = Some(turn);
        self.header = header;
        Ok(())
    }

    /// Puts the key into the queue, unless it is already there.
    async fn enqueue_key(&mut self, attempt: &Attempt) -> Result<Enqueued> {
        let enqueued = attempt.enqueue_key("", self.contenders.prefix()).await?;
        if self.create_revision != enqueued.create_revision {
            // The key has been recreated, so this value has lost the lock that it held.
            self.create_revision = 0;
            self.turn = None;
        }
        Ok(enqueued)
    }

    /// Releases the lock, so that the next session gets it. As in clientv3, this also succeeds if
    /// the lock was lost meanwhile, so it does not prove that the lock was held until now.
    ///
    /// If the future is dropped after it was polled, the lock is still released, and the next
    /// attempt of this client waits for that.
    ///
    /// # Errors
    /// [`Error::LockReleased`] if this value has not acquired the lock, or has released it; another
    /// error if the request fails. The client then keeps trying as long as the lease is renewed.
    pub async fn unlock(&mut self) -> Result<()> {
        if self.create_revision == 0 {
            return Err(Error::LockReleased);
        }
        // The turn ends only after the release has begun, for which the next value then waits.
        let _turn = self.turn.take();
        self.session.attempt(self.key.clone()).release(self.create_revision).await?;
        self.create_revision = 0;
        Ok(())
    }

    /// The condition that the lock is still held, for use in a transaction.
    #[must_use]
    pub fn is_owner(&self) -> Compare {
        // A key that does not exist has revision 0. So 0 would match if there is no lock.
        let revision = if self.create_revision == 0 { -1 } else { self.create_revision };
        Compare::create_revision(self.key.clone(), Comparison::Equal, revision)
    }

    /// The key of this session in the queue for the lock.
    #[must_use]
    pub fn key(&self) -> &Bytes {
        &self.key
    }

    /// The header of the response with which the lock was taken.
    #[must_use]
    pub fn header(&self) -> &ResponseHeader {
        &self.header
    }
}
