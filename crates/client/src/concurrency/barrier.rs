//! Barriers: waiting until one is released, and waiting for other participants.

mod group;

use bytes::Bytes;

use super::Session;
use super::key::{CreatedKey, retry_transient, wait_delete};
use crate::client::Client;
use crate::error::{Error, Result};
use crate::op::{Compare, Comparison, Delete, Put, Txn};
use group::{EntryTask, Group};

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
    /// It also returns if the barrier is held again right after that.
    ///
    /// The future can be dropped, and the method called again.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn wait(&self) -> Result<()> {
        let mut held_since = None;
        loop {
            let response = self.client.get(self.key.clone()).await?;
            let Some(kv) = response.kvs.first() else { return Ok(()) };
            // If the key is another one by now, the barrier was released in between.
            if *held_since.get_or_insert(kv.create_revision) != kv.create_revision
                || wait_delete(&self.client, self.key.clone(), response.header().revision).await?
            {
                return Ok(());
            }
        }
    }
}

/// A barrier for a fixed number of participants, which wait for each other when they enter and when
/// they leave. It can be used for any number of rounds.
#[derive(Debug)]
pub struct DoubleBarrier {
    group: Group,
    /// The task of an `enter` that has not returned.
    entry_task: Option<EntryTask>,
    /// The key of this participant, while it is inside.
    participant_key: Option<CreatedKey>,
    /// The revision at which the last round of this participant was complete. Newer keys belong to
    /// the next round.
    ready_revision: i64,
}

impl DoubleBarrier {
    /// The barrier with this key, for `count` participants.
    #[must_use]
    pub fn new(session: &Session, key: &str, count: usize) -> Self {
        Self {
            group: Group { session: session.clone(), key: key.to_owned(), size: count },
            entry_task: None,
            participant_key: None,
            ready_revision: i64::MAX,
        }
    }

    /// Enters, and waits until all participants have entered, as long as the session lives.
    ///
    /// The future can be dropped, and the method called again. The key of this participant is
    /// deleted then, so the others do not wait for it in [`DoubleBarrier::leave`]. If all had
    /// entered before that, it still belongs to their round, and the next call returns at once.
    ///
    /// # Errors
    /// [`Error::TooManyClients`] if all participants have already entered,
    /// [`Error::SessionExpired`] if the session ends; another error if one of the first calls
    /// fails.
    pub async fn enter(&mut self) -> Result<()> {
        if self.finish_dropped_entry().await? {
            return Ok(());
        }
        // This participant must not count twice.
        self.delete_participant_key().await?;
        if self.group.participants().await?.kvs.len() >= self.group.size {
            return Err(Error::TooManyClients);
        }
        let (entry, task) = self.group.start_entry();
        self.entry_task = Some(task);
        let entered = entry.wait().await;
        self.entry_task = None;
        let (key, ready_revision) = entered?;
        self.participant_key = Some(key);
        self.ready_revision = ready_revision;
        Ok(())
    }

    /// Waits for the outcome of a dropped `enter`. Returns whether it was counted for a round.
    async fn finish_dropped_entry(&mut self) -> Result<bool> {
        let Some(task) = &mut self.entry_task else { return Ok(false) };
        let outcome = async { Ok(task.await.ok().flatten()) };
        let ready_revision = self.group.session.while_alive(outcome).await?;
        self.entry_task = None;
        self.ready_revision = ready_revision.unwrap_or(self.ready_revision);
        Ok(ready_revision.is_some())
    }

    /// Leaves, and waits until all participants of this round have left.
    ///
    /// The future can be dropped, and the method called again.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn leave(&mut self) -> Result<()> {
        self.finish_dropped_entry().await?;
        let client = self.group.session.client().clone();
        loop {
            let mut participants = retry_transient(&client, || self.group.participants()).await?;
            // DIFF(etcd): clientv3 also waits for those that have entered again, which wait for it.
            participants.kvs.retain(|kv| kv.create_revision < self.ready_revision);
            let (Some(first), Some(last)) = (participants.kvs.first(), participants.kvs.last())
            else {
                return Ok(());
            };
            let is_first = self.participant_key.as_ref().is_some_and(|own| own.key == first.key);
            if is_first && participants.kvs.len() == 1 {
                let is_this_round = Compare::mod_revision(
                    self.group.ready_key(),
                    Comparison::Equal,
                    self.ready_revision,
                );
                let reset =
                    Txn::new().when(is_this_round).then(Delete::new(self.group.ready_key()));
                client.txn_idempotent(reset).await?;
                return self.delete_participant_key().await;
            }
            // The participant that entered first waits for the last. The others leave, and wait for
            // the first.
            let other = if is_first { last } else { first };
            if !is_first {
                self.delete_participant_key().await?;
            }
            wait_delete(&client, other.key.clone(), participants.header().revision).await?;
        }
    }

    async fn delete_participant_key(&mut self) -> Result<()> {
        if let Some(CreatedKey { key, create_revision }) = &self.participant_key {
            self.group.session.attempt(key.clone()).release(*create_revision).await?;
        }
        self.participant_key = None;
        Ok(())
    }
}
