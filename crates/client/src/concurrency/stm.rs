//! Software transactional memory (STM), with optimistic concurrency control. A transaction is a
//! closure, which is retried if the keys that it read have changed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use api::etcdserverpb::response_op::Response;
use bytes::Bytes;

use crate::client::Client;
use crate::error::{Error, Result};
use crate::op::{Compare, Comparison, Delete, Get, GetResponse, Op, Put, Txn, TxnResponse};

/// The isolation levels, strictest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// As [`Isolation::Serializable`], and no other client has changed the written keys since the
    /// first read.
    #[default]
    SerializableSnapshot,
    /// All reads are of one revision, and these keys have not changed when the transaction is
    /// committed.
    Serializable,
    /// Repeated reads of a key return the same value, and the keys have not changed when the
    /// transaction is committed.
    RepeatableReads,
    /// Reads return values that were committed, but may have changed since.
    ReadCommitted,
}

/// Runs closures as STM transactions.
///
/// ```
/// # async fn example(client: client::Client) -> client::Result<()> {
/// use client::concurrency::Stm;
///
/// let count = |value: Option<client::Bytes>| {
///     value.and_then(|value| std::str::from_utf8(&value).ok()?.parse::<u64>().ok()).unwrap_or(0)
/// };
/// // Runs again for as long as others are quicker.
/// Stm::new(&client)
///     .run(|txn| async move {
///         let visits = count(txn.get("visits").await?);
///         txn.put("visits", (visits + 1).to_string());
///         Ok(())
///     })
///     .await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Stm {
    client: Client,
    isolation: Isolation,
    prefetch: Vec<Bytes>,
}

impl Stm {
    /// Runs transactions with [`Isolation::SerializableSnapshot`].
    #[must_use]
    pub fn new(client: &Client) -> Self {
        Self { client: client.clone(), isolation: Isolation::default(), prefetch: Vec::new() }
    }

    /// Sets the isolation level.
    #[must_use]
    pub fn isolation(mut self, isolation: Isolation) -> Self {
        self.isolation = isolation;
        self
    }

    /// Reads these keys together before each run. This saves requests if the function needs them.
    #[must_use]
    pub fn prefetch<K: Into<Vec<u8>>>(mut self, keys: impl IntoIterator<Item = K>) -> Self {
        self.prefetch.extend(keys.into_iter().map(|key| Bytes::from(key.into())));
        self
    }

    /// Runs `apply`, and commits what it has written. If other clients have changed the keys
    /// meanwhile, it runs again. Returns the response to the commit.
    ///
    /// If the future is dropped, the transaction is committed completely or not at all.
    ///
    /// # Errors
    /// The errors of `apply`, after which nothing is written; another error if a request fails.
    pub async fn run<F>(self, mut apply: impl FnMut(StmTxn) -> F) -> Result<TxnResponse>
    where
        F: Future<Output = Result<()>>,
    {
        let mut state = State::default();
        loop {
            let client = self.client.clone();
            let isolation = self.isolation;
            let txn = StmTxn(Arc::new(Shared { client, isolation, state: Mutex::new(state) }));
            txn.fetch(&self.prefetch).await?;
            apply(txn.clone()).await?;
            state = match txn.commit().await? {
                Ok(response) => return Ok(response),
                Err(next_run) => next_run,
            };
        }
    }
}

/// A transaction in progress. Clones refer to the same one.
#[derive(Clone, Debug)]
pub struct StmTxn(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    client: Client,
    isolation: Isolation,
    /// Behind a lock, since an application may read several keys at the same time; it is held only
    /// briefly.
    state: Mutex<State>,
}

/// What a run has read and will write.
#[derive(Debug, Default)]
struct State {
    read_set: BTreeMap<Bytes, GetResponse>,
    write_set: BTreeMap<Bytes, Op>,
    /// What was read when the previous run could not be committed, as of `base_revision`.
    prefetched: BTreeMap<Bytes, GetResponse>,
    /// The revision that all reads of a serializable run see: that of its first response, or of the
    /// failed commit before it.
    base_revision: Option<i64>,
}

impl StmTxn {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the value of a key as this transaction sees it.
    ///
    /// The future can be dropped at any time.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn get(&self, key: impl Into<Vec<u8>>) -> Result<Option<Bytes>> {
        let key = Bytes::from(key.into());
        match self.state().write_set.get(&key) {
            Some(Op::Put(put)) => return Ok(Some(put.request.value.clone())),
            Some(_) => return Ok(None),
            None => {}
        }
        self.fetch(std::slice::from_ref(&key)).await?;
        let state = self.state();
        let stored = state.read_set.get(&key).and_then(|response| response.kvs.first());
        Ok(stored.map(|kv| kv.value.clone()))
    }

    /// Returns the revision at which a key was last changed before this transaction; 0 if the key
    /// does not exist.
    ///
    /// The future can be dropped at any time.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn revision(&self, key: impl Into<Vec<u8>>) -> Result<i64> {
        let key = Bytes::from(key.into());
        self.fetch(std::slice::from_ref(&key)).await?;
        Ok(self.state().read_set.get(&key).map_or(0, mod_revision))
    }

    /// Sets a key, if the transaction is committed.
    pub fn put(&self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) {
        self.put_with(Put::new(key, value));
    }

    /// Sets a key with options, if the transaction is committed.
    pub fn put_with(&self, put: Put) {
        self.state().write_set.insert(put.request.key.clone(), put.into());
    }

    /// Deletes a key, if the transaction is committed.
    pub fn delete(&self, key: impl Into<Vec<u8>>) {
        let delete = Delete::new(key);
        self.state().write_set.insert(delete.request.key.clone(), delete.into());
    }

    fn is_serializable(&self) -> bool {
        matches!(self.0.isolation, Isolation::SerializableSnapshot | Isolation::Serializable)
    }

    /// Reads keys that were not read yet.
    async fn fetch(&self, keys: &[Bytes]) -> Result<()> {
        loop {
            let (unread_keys, base_revision) = self.state().unread_keys(keys);
            if unread_keys.is_empty() {
                return Ok(());
            }
            let response = self.read(&unread_keys, base_revision).await?;
            let revision = base_revision.unwrap_or(response.header().revision);
            let mut state = self.state();
            // Of several first reads at a time, the first response sets the revision.
            if self.is_serializable() && *state.base_revision.get_or_insert(revision) != revision {
                continue;
            }
            for (key, range) in pair_with_responses(unread_keys, response)? {
                // If a key was read twice at the same time, the first response counts.
                state.read_set.entry(key).or_insert(range);
            }
            return Ok(());
        }
    }

    /// Reads keys at this revision, or else at the current one.
    async fn read(&self, keys: &[Bytes], revision: Option<i64>) -> Result<TxnResponse> {
        let gets = keys.iter().map(|key| Get::new(key.clone()).revision(revision.unwrap_or(0)));
        if revision.is_some() || !self.is_serializable() {
            let local_gets = gets.clone().map(Get::serializable);
            match local_gets.fold(self.0.client.txn(), Txn::then).await {
                // This member lags behind the one that served the first read.
                Err(error) if error.is(api::Error::FutureRev) => {}
                result => return result,
            }
        }
        gets.fold(self.0.client.txn(), Txn::then).await
    }

    /// Commits the transaction. If it has to run again instead, the inner error is the state with
    /// which that run begins.
    async fn commit(&self) -> Result<Result<TxnResponse, State>> {
        let mut txn = self.0.client.txn();
        let keys_to_reread: Vec<Bytes> = {
            let state = self.state();
            txn = state.conditions(self.0.isolation).into_iter().fold(txn, Txn::when);
            txn = state.write_set.values().cloned().fold(txn, Txn::then);
            let count = match self.0.isolation {
                Isolation::SerializableSnapshot | Isolation::Serializable => state.read_set.len(),
                // etcd evaluates a transaction without operations on a member that may lag behind.
                Isolation::RepeatableReads => usize::from(state.write_set.is_empty()),
                Isolation::ReadCommitted => 0,
            };
            state.read_set.keys().take(count).cloned().collect()
        };
        let response =
            keys_to_reread.iter().cloned().map(Get::new).fold(txn, Txn::otherwise).await?;
        if response.succeeded {
            return Ok(Ok(response));
        }
        if !self.is_serializable() {
            return Ok(Err(State::default()));
        }
        let base_revision = Some(response.header().revision);
        let prefetched = pair_with_responses(keys_to_reread, response)?.into_iter().collect();
        Ok(Err(State { prefetched, base_revision, ..State::default() }))
    }
}

impl State {
    /// Returns the keys that were not read yet, and the revision at which to read them.
    fn unread_keys(&mut self, keys: &[Bytes]) -> (Vec<Bytes>, Option<i64>) {
        for key in keys {
            if let Some(prefetched) = self.prefetched.remove(key) {
                self.read_set.insert(key.clone(), prefetched);
            }
        }
        let unread_keys = keys.iter().filter(|key| !self.read_set.contains_key(*key));
        (unread_keys.cloned().collect(), self.base_revision)
    }

    /// The conditions under which the transaction can be committed.
    fn conditions(&self, isolation: Isolation) -> Vec<Compare> {
        if isolation == Isolation::ReadCommitted {
            return Vec::new();
        }
        let is_unchanged = |(key, response): (&Bytes, &GetResponse)| {
            Compare::mod_revision(key.clone(), Comparison::Equal, mod_revision(response))
        };
        let mut conditions: Vec<Compare> = self.read_set.iter().map(is_unchanged).collect();
        // A run that has read nothing depends on no revision.
        if let (Isolation::SerializableSnapshot, Some(base_revision), false) =
            (isolation, self.base_revision, self.read_set.is_empty())
        {
            let next_revision = base_revision.saturating_add(1);
            let is_older =
                |key: &Bytes| Compare::mod_revision(key.clone(), Comparison::Less, next_revision);
            conditions.extend(self.write_set.keys().map(is_older));
        }
        conditions
    }
}

/// Pairs these keys with the responses to their reads.
fn pair_with_responses(
    keys: Vec<Bytes>,
    response: TxnResponse,
) -> Result<Vec<(Bytes, GetResponse)>> {
    let mut pairs = Vec::with_capacity(keys.len());
    for (key, op) in keys.into_iter().zip(response.responses) {
        let Some(Response::ResponseRange(range)) = op.response else {
            return Err(Error::Unexpected("the answer to another operation"));
        };
        pairs.push((key, range));
    }
    Ok(pairs)
}

fn mod_revision(response: &GetResponse) -> i64 {
    response.kvs.first().map_or(0, |kv| kv.mod_revision)
}
