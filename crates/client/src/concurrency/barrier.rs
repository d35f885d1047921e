//! Barriers: waiting until one is released, and waiting for other participants.

use api::mvccpb::event::EventType;
use bytes::Bytes;

use super::Session;
use super::key::{CreatedKey, first_kv, retry_transient, wait_delete, wait_event};
use super::key_set::KeySet;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::op::{Compare, Comparison, Delete, Get, Put, Txn};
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
    session: Session,
    key: String,
    participant_count: usize,
    /// The key of this participant, while it is inside.
    participant_key: Option<CreatedKey>,
    /// The revision at which the last round of this participant was complete. Newer keys belong to
    /// the next round.
    ready_revision: i64,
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
            ready_revision: i64::MAX,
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
        let waiters = KeySet::numbered(&self.waiters_prefix());
        let get = self.session.client().get(waiters.prefix()).prefix();
        let mut response = get.sort(SortTarget::Create, SortOrder::Ascend).await?;
        response.kvs.retain(|kv| waiters.contains(&kv.key));
        Ok(response)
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
        if self.participants().await?.kvs.len() >= self.participant_count {
            return Err(Error::TooManyClients);
        }
        let (attempt, create_revision) =
            self.session.enqueue_unique_key(&self.waiters_prefix()).await?;
        let participants = retry_transient(self.session.client(), || self.participants());
        let participants = self.session.while_alive(participants).await?;
        let last = participants.kvs.get(self.participant_count.saturating_sub(1));
        if last.is_some_and(|last| create_revision > last.create_revision) {
            attempt.leave().await;
            return Err(Error::TooManyClients);
        }
        let created = CreatedKey { key: attempt.key().clone(), create_revision };
        self.ready_revision = if last.is_some_and(|last| create_revision == last.create_revision) {
            self.session.while_alive(self.report_ready(&created)).await?
        } else {
            self.session.while_alive(self.wait_ready(create_revision)).await?
        };
        self.participant_key = Some(created);
        attempt.hold(create_revision);
        Ok(())
    }

    /// Reports as the last participant that all are inside, and returns the revision of that. The
    /// conditions keep a late request from letting the next round in.
    async fn report_ready(&self, CreatedKey { key, create_revision }: &CreatedKey) -> Result<i64> {
        let client = self.session.client();
        let report = Txn::new()
            .when(Compare::create_revision(key.clone(), Comparison::Equal, *create_revision))
            .when(Compare::mod_revision(self.ready_key(), Comparison::Less, *create_revision))
            .then(Put::new(self.ready_key(), ""))
            .otherwise(Get::new(self.ready_key()));
        let response = retry_transient(client, || client.txn_idempotent(report.clone())).await?;
        if response.succeeded {
            return Ok(response.header().revision);
        }
        let reported_at = first_kv(&response, 0).map(|kv| kv.mod_revision);
        reported_at.filter(|revision| revision > create_revision).ok_or(Error::SessionExpired)
    }

    /// Waits until the last participant has reported that all are inside, and returns the revision
    /// of that. It comes after `entered_at`.
    async fn wait_ready(&self, entered_at: i64) -> Result<i64> {
        let client = self.session.client();
        let mut start_revision = entered_at;
        loop {
            let ready = || {
                let watch = client.watch(self.ready_key()).start_revision(start_revision);
                wait_event(watch, EventType::Put, |_| true)
            };
            if let Some(kv) = retry_transient(client, ready).await? {
                return Ok(kv.mod_revision);
            }
            let response = retry_transient(client, || client.get(self.ready_key())).await?;
            if let Some(kv) = response.kvs.first().filter(|kv| kv.mod_revision >= entered_at) {
                return Ok(kv.mod_revision);
            }
            start_revision = response.header().revision.saturating_add(1);
        }
    }

    /// Leaves, and waits until all participants of this round have left.
    ///
    /// The future can be dropped, and the method called again.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn leave(&mut self) -> Result<()> {
        let client = self.session.client().clone();
        loop {
            let mut participants = retry_transient(&client, || self.participants()).await?;
            // DIFF(etcd): clientv3 also waits for those that have entered again, which wait for it.
            participants.kvs.retain(|kv| kv.create_revision < self.ready_revision);
            let (Some(first), Some(last)) = (participants.kvs.first(), participants.kvs.last())
            else {
                return Ok(());
            };
            let is_first = self.participant_key.as_ref().is_some_and(|own| own.key == first.key);
            if is_first && participants.kvs.len() == 1 {
                let is_this_round =
                    Compare::mod_revision(self.ready_key(), Comparison::Equal, self.ready_revision);
                let reset = Txn::new().when(is_this_round).then(Delete::new(self.ready_key()));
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
            self.session.attempt(key.clone()).release(*create_revision).await?;
        }
        self.participant_key = None;
        Ok(())
    }
}
