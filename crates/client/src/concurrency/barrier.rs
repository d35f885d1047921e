//! Barriers: waiting until one is released, and waiting for other participants.

use api::mvccpb::event::EventType;
use bytes::Bytes;

use super::Session;
use super::key::{CreatedKey, retry_transient, wait_delete, wait_event};
use crate::client::Client;
use crate::error::{Error, Result};
use crate::op::{Compare, Comparison, Put};
use crate::watch::KeyValue;
use crate::{GetResponse, SortOrder, SortTarget};

/// A barrier. Everything that waits for it continues when it is released.
#[derive(Clone, Debug)]
pub struct Barrier {
    client: Client,
    key: Bytes,
}

impl Barrier {
    /// The barrier that is held while this key exists.
    #[must_use]
    pub fn new(client: &Client, key: impl Into<Vec<u8>>) -> Self {
        Self { client: client.clone(), key: key.into().into() }
    }

    /// Holds the barrier: from now on, [`Barrier::wait`] returns only after the barrier is
    /// released.
    ///
    /// If the future is dropped, the barrier may or may not be held.
    ///
    /// # Errors
    /// [`Error::KeyExists`] if the barrier is already held; another error if the request fails.
    pub async fn hold(&self) -> Result<()> {
        let is_new = Compare::version(self.key.clone(), Comparison::Equal, 0);
        let put = Put::new(self.key.clone(), "");
        let response = self.client.txn().when(is_new).then(put).await?;
        if response.succeeded { Ok(()) } else { Err(Error::KeyExists) }
    }

    /// Releases the barrier: all waiting calls continue.
    ///
    /// If the future is dropped, the barrier may or may not be released.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn release(&self) -> Result<()> {
        self.client.delete(self.key.clone()).await?;
        Ok(())
    }

    /// Waits until the barrier is released, even if connections break and the history is compacted.
    ///
    /// The future can be dropped, and the method called again.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn wait(&self) -> Result<()> {
        loop {
            let response = self.client.get(self.key.clone()).await?;
            if response.kvs.is_empty() {
                return Ok(());
            }
            let read_revision = response.header().revision;
            wait_delete(&self.client, self.key.clone(), read_revision).await?;
        }
    }
}

/// A barrier for a fixed number of participants, which wait for each other when they enter and when
/// they leave.
#[derive(Debug)]
pub struct DoubleBarrier {
    session: Session,
    key: String,
    participant_count: usize,
    /// The key of this participant, while it is inside.
    participant_key: Option<CreatedKey>,
}

impl DoubleBarrier {
    /// The barrier with this key, for `participant_count` participants.
    #[must_use]
    pub fn new(session: &Session, key: &str, count: usize) -> Self {
        Self {
            session: session.clone(),
            key: key.to_owned(),
            participant_count: count,
            participant_key: None,
        }
    }

    fn waiters_prefix(&self) -> String {
        format!("{}/waiters", self.key)
    }

    fn ready_key(&self) -> String {
        format!("{}/ready", self.key)
    }

    /// Returns the participants that are inside, in the order in which they entered.
    async fn participants(&self) -> Result<GetResponse> {
        let client = self.session.client();
        let participants = || {
            let waiters = client.get(self.waiters_prefix()).prefix();
            waiters.sort(SortTarget::Create, SortOrder::Ascend)
        };
        retry_transient(client, participants).await
    }

    /// Enters, and waits until all participants have entered, as long as the session lives.
    ///
    /// If the future is dropped, this participant leaves before its next attempt begins.
    ///
    /// # Errors
    /// [`Error::TooManyClients`] if all participants have already entered,
    /// [`Error::SessionExpired`] if the session ends; another error if one of the first calls
    /// fails.
    pub async fn enter(&mut self) -> Result<()> {
        // This participant must not count twice.
        self.delete_participant_key().await?;
        let client = self.session.client();
        let waiters = client.get(self.waiters_prefix()).prefix().count_only().await?;
        if usize::try_from(waiters.count).is_ok_and(|count| count >= self.participant_count) {
            return Err(Error::TooManyClients);
        }
        let (attempt, create_revision) =
            self.session.enqueue_unique_key(&self.waiters_prefix()).await?;
        let participants = self.session.while_alive(self.participants()).await?;
        let last = participants.kvs.get(self.participant_count.saturating_sub(1));
        if last.is_some_and(|last| create_revision > last.create_revision) {
            attempt.leave().await;
            return Err(Error::TooManyClients);
        }
        if last.is_some_and(|last| create_revision == last.create_revision) {
            client.put(self.ready_key(), "").await?;
        } else {
            self.session.while_alive(self.wait_ready(create_revision)).await?;
        }
        self.participant_key = Some(CreatedKey { key: attempt.key().clone(), create_revision });
        attempt.hold(create_revision);
        Ok(())
    }

    /// Waits until the last participant has reported that all are inside. It entered after revision
    /// `start_revision`.
    async fn wait_ready(&self, mut start_revision: i64) -> Result<()> {
        let client = self.session.client();
        let entered_at = start_revision;
        loop {
            let ready = || {
                let watch = client.watch(self.ready_key()).start_revision(start_revision);
                wait_event(watch, EventType::Put)
            };
            if retry_transient(client, ready).await?.is_some() {
                return Ok(());
            }
            let response = retry_transient(client, || client.get(self.ready_key())).await?;
            if response.kvs.first().is_some_and(|kv| kv.mod_revision >= entered_at) {
                return Ok(());
            }
            start_revision = response.header().revision.saturating_add(1);
        }
    }

    /// Leaves, and waits until all have left.
    ///
    /// The future can be dropped, and the method called again.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn leave(&mut self) -> Result<()> {
        loop {
            let participants = self.participants().await?;
            let read_revision = participants.header().revision;
            let by_revision = |kv: &&KeyValue| kv.mod_revision;
            let lowest = participants.kvs.iter().min_by_key(by_revision);
            let highest = participants.kvs.iter().max_by_key(by_revision);
            let (Some(lowest), Some(highest)) = (lowest, highest) else { return Ok(()) };
            let is_lowest =
                self.participant_key.as_ref().is_some_and(|created| created.key == lowest.key);
            if is_lowest && participants.kvs.len() == 1 {
                self.session.client().delete(self.ready_key()).await?;
                return self.delete_participant_key().await;
            }
            // The participant that entered first waits for the last. The others leave, and wait for
            // the first.
            let other = if is_lowest { highest } else { lowest };
            if !is_lowest {
                self.delete_participant_key().await?;
            }
            wait_delete(self.session.client(), other.key.clone(), read_revision).await?;
        }
    }

    async fn delete_participant_key(&mut self) -> Result<()> {
        if let Some(CreatedKey { key, create_revision }) = &self.participant_key {
            self.session.attempt(key.clone()).release(*create_revision).await?;
        }
        self.participant_key = None;
        Ok(())
    }
}
