//! A session's attempts to acquire a lock or leadership, and the keys that represent them.
//!
//! All `Mutex` or `Election` values with the same session and name have the same key, so they take
//! [turns](Turn) with it. An attempt that fails deletes the key only if no other value wants it,
//! and an attempt that begins during the deletion waits for its end
//! ([`PendingChanges`](crate::pending_changes::PendingChanges)). Otherwise the second attempt would
//! rely on a key that the first is about to delete, and two sessions could have the lock.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use api::etcdserverpb::response_op::Response;
use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::OwnedMutexGuard;
use tracing::debug;

use super::key::retry_transient;
use crate::call::Progress;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::hedge::hedged;
use crate::op::{Compare, Comparison, Delete, Get, Put, Txn, TxnResponse};
use crate::watch::KeyValue;
use crate::{GetResponse, ResponseHeader, SortTarget};

/// The keys of a client's sessions, by their leases.
#[derive(Clone, Debug, Default)]
pub(crate) struct SessionKeysByLease(Arc<Mutex<BTreeMap<i64, Weak<SessionKeys>>>>);

/// The keys of all sessions with the same lease, and how they are used. Behind a lock, since any
/// task may use them; it is held only briefly.
#[derive(Debug)]
pub(super) struct SessionKeys {
    lease: i64,
    leases: SessionKeysByLease,
    usage_by_key: Mutex<BTreeMap<Bytes, KeyUsage>>,
}

/// How the values of this client use a key.
#[derive(Debug, Default)]
struct KeyUsage {
    /// The number of attempts in progress.
    attempts: usize,
    /// The key may exist in the cluster.
    may_exist: bool,
    /// The revision at which the key was created; 0 while it is not known.
    create_revision: i64,
    /// The revision of the key with which an attempt has succeeded, until it is released;
    /// otherwise 0.
    held_revision: i64,
    /// The queue of the values that wait for their [`Turn`].
    turns: Arc<tokio::sync::Mutex<()>>,
}

/// The right of one value to use its session's key, from the start of its attempt until it releases
/// the key or is dropped.
// DIFF(etcd): in clientv3, all values with the same session and name win together.
pub(super) type Turn = Arc<OwnedMutexGuard<()>>;

impl SessionKeysByLease {
    /// Returns the keys of all sessions with this lease.
    pub(super) fn of_lease(&self, lease: i64) -> Arc<SessionKeys> {
        let mut leases = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(keys) = leases.get(&lease).and_then(Weak::upgrade) {
            return keys;
        }
        let keys = SessionKeys { lease, leases: self.clone(), usage_by_key: Mutex::default() };
        let keys = Arc::new(keys);
        leases.insert(lease, Arc::downgrade(&keys));
        keys
    }
}

impl Drop for SessionKeys {
    fn drop(&mut self) {
        let mut leases = self.leases.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Another session of this lease may have begun meanwhile.
        if leases.get(&self.lease).is_some_and(|keys| keys.strong_count() == 0) {
            leases.remove(&self.lease);
        }
    }
}

impl SessionKeys {
    /// Records that a value holds the key that was created at this revision, without an attempt of
    /// its own. Returns the turn, unless another value has it.
    pub(super) fn hold(&self, client: &Client, key: &[u8], create_revision: i64) -> Option<Turn> {
        // An older key of this name is gone, and must not displace the one that is held.
        self.update(&full_key(client, key), |usage| {
            usage.held_revision = usage.held_revision.max(create_revision);
            Arc::clone(&usage.turns).try_lock_owned().ok().map(Arc::new)
        })
    }

    /// Whether the key that was created at this revision is held, and no value has released it.
    pub(super) fn is_held(&self, client: &Client, key: &[u8], create_revision: i64) -> bool {
        let full_key = full_key(client, key);
        let held_revision = self.usage_by_key().get(&full_key).map(|usage| usage.held_revision);
        held_revision == Some(create_revision)
    }

    fn usage_by_key(&self) -> MutexGuard<'_, BTreeMap<Bytes, KeyUsage>> {
        self.usage_by_key.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update<T>(&self, full_key: &Bytes, change: impl FnOnce(&mut KeyUsage) -> T) -> T {
        let mut usage_by_key = self.usage_by_key();
        let usage = usage_by_key.entry(full_key.clone()).or_default();
        let result = change(usage);
        if usage.attempts == 0 && usage.held_revision == 0 {
            usage_by_key.remove(full_key);
        }
        result
    }
}

/// The full name of a key, including the prefix of the namespace.
fn full_key(client: &Client, key: &[u8]) -> Bytes {
    [&client.prefix(), key].concat().into()
}

/// An attempt to get something, such as a lock, with a key. It ends with [`Attempt::hold`] if it
/// succeeds. Otherwise, when it is dropped and no other value uses the key, the key is deleted.
#[derive(Debug)]
pub(super) struct Attempt {
    client: Client,
    keys: Arc<SessionKeys>,
    /// The key without the prefix of the namespace.
    key: Bytes,
    /// The key with the prefix of the namespace.
    full_key: Bytes,
    /// The TTL of the lease.
    ttl: Duration,
    runtime: Handle,
}

/// The result of [`Attempt::enqueue_key`].
#[derive(Debug)]
pub(super) struct Enqueued {
    pub(super) header: ResponseHeader,
    /// The revision at which the key was created.
    pub(super) create_revision: i64,
    /// The existing key, if there was one.
    pub(super) existing: Option<KeyValue>,
    /// There is no older key in the queue.
    pub(super) is_first: bool,
}

impl Clone for Attempt {
    fn clone(&self) -> Self {
        self.keys.update(&self.full_key, |usage| usage.attempts += 1);
        Self {
            client: self.client.clone(),
            keys: Arc::clone(&self.keys),
            key: self.key.clone(),
            full_key: self.full_key.clone(),
            ttl: self.ttl,
            runtime: self.runtime.clone(),
        }
    }
}

impl Attempt {
    pub(super) fn new(client: &Client, keys: &Arc<SessionKeys>, ttl: Duration, key: Bytes) -> Self {
        let full_key = full_key(client, &key);
        keys.update(&full_key, |usage| usage.attempts += 1);
        let client = client.clone();
        let keys = Arc::clone(keys);
        Self { client, keys, key, full_key, ttl, runtime: Handle::current() }
    }

    pub(super) fn key(&self) -> &Bytes {
        &self.key
    }

    /// Waits for the other values of the session that want this key. `own` is the turn of the
    /// attempt's value, if it has one.
    pub(super) async fn turn(&self, own: Option<&Turn>) -> Turn {
        match self.try_turn(own) {
            Some(turn) => turn,
            None => Arc::new(self.turns().lock_owned().await),
        }
    }

    /// Like [`Attempt::turn`], but returns `None` instead of waiting.
    pub(super) fn try_turn(&self, own: Option<&Turn>) -> Option<Turn> {
        let turns = self.turns();
        // A turn has lapsed if a resumed election has released its key.
        let own = own.filter(|turn| Arc::ptr_eq(OwnedMutexGuard::mutex(turn), &turns));
        own.cloned().or_else(|| turns.try_lock_owned().ok().map(Arc::new))
    }

    fn turns(&self) -> Arc<tokio::sync::Mutex<()>> {
        self.keys.update(&self.full_key, |usage| Arc::clone(&usage.turns))
    }

    /// Creates the key with this value, unless it exists. `prefix` is that of all keys in the
    /// queue.
    pub(super) async fn enqueue_key(
        &self,
        value: impl Into<Vec<u8>>,
        prefix: &str,
    ) -> Result<Enqueued> {
        let is_new = Compare::create_revision(self.key.clone(), Comparison::Equal, 0);
        let put = Put::new(self.key.clone(), value).lease(self.keys.lease);
        let first = Get::new(prefix).first_by(SortTarget::Create);
        let txn = Txn::new().when(is_new).then(put).then(first.clone());
        let txn = txn.otherwise(Get::new(self.key.clone())).otherwise(first);
        let client = self.client.wait_for_pending_changes(|key| *key == self.full_key).await?;
        let attempt = self.clone();
        let change = async move {
            attempt.keys.update(&attempt.full_key, |usage| usage.may_exist = true);
            let result = client.txn_idempotent(txn).await;
            if result.as_ref().is_err_and(|error| !error.may_have_taken_effect()) {
                attempt.keys.update(&attempt.full_key, |usage| {
                    usage.may_exist = usage.create_revision != 0
                });
            }
            result
        };
        let response =
            self.client.pending_changes().run_to_completion(&self.full_key, change).await??;
        let header = response.header.unwrap_or_default();
        let existing = if response.succeeded { None } else { first_kv(&response, 0).cloned() };
        let create_revision = match &existing {
            Some(kv) => kv.create_revision,
            None if response.succeeded => header.revision,
            None => {
                return Err(Error::Unexpected(
                    "the response has neither a new key nor the existing one",
                ));
            }
        };
        let is_first =
            first_kv(&response, 1).is_none_or(|kv| kv.create_revision == create_revision);
        self.keys.update(&self.full_key, |usage| {
            usage.create_revision = create_revision;
            if usage.held_revision != create_revision {
                usage.held_revision = 0;
            }
        });
        Ok(Enqueued { header, create_revision, existing, is_first })
    }

    /// Ends the attempt with success: the key that was created at this revision stays until
    /// [`Attempt::release`].
    pub(super) fn hold(self, create_revision: i64) {
        self.keys.update(&self.full_key, |usage| usage.held_revision = create_revision);
    }

    /// Ends the attempt, but leaves the key, since it belongs to another application.
    pub(super) fn disown(self) {
        self.keys.update(&self.full_key, |usage| usage.may_exist = false);
    }

    /// Ends the attempt. If the key is then deleted, waits for that.
    pub(super) async fn leave(self) {
        let client = self.client.clone();
        let full_key = self.full_key.clone();
        drop(self);
        let deleted = async {
            client.pending_changes().wait(|key| *key == full_key).await;
            Ok(())
        };
        // After a timeout, the task continues to delete the key.
        let _ =
            client.caller().run_with_timeout(client.options(), &Progress::default(), deleted).await;
    }

    /// Checks that the key is still the one that was created at this revision. Returns the response
    /// to that read.
    ///
    /// DIFF(etcd): clientv3's elections do not check this, so a candidate whose lease was revoked
    /// can lead.
    ///
    /// # Errors
    /// If the key is gone, because the lease has ended or another client has deleted the key.
    pub(super) async fn confirm(&self, create_revision: i64) -> Result<GetResponse> {
        let response = retry_transient(&self.client, || self.client.get(self.key.clone())).await?;
        let exists = response.kvs.first().is_some_and(|kv| kv.create_revision == create_revision);
        if exists { Ok(response) } else { Err(Error::SessionExpired) }
    }

    /// Deletes the key that was created at this revision, but no later one. This is completed even
    /// if the future is dropped, and other attempts of this client with the same key wait for it.
    pub(super) async fn release(self, create_revision: i64) -> Result<TxnResponse> {
        let client = self.client.clone();
        let full_key = self.full_key.clone();
        let pending_guard = client.pending_changes().mark(full_key.clone());
        let progress = Arc::new(Progress::for_background_task());
        let task_progress = Arc::clone(&progress);
        let work = client.pending_changes().run_to_completion(&full_key, async move {
            self.keys.update(&self.full_key, |usage| {
                // Another value may have recreated the key. That one is not released.
                if usage.held_revision.max(usage.create_revision) <= create_revision {
                    usage.held_revision = 0;
                    usage.may_exist = false;
                }
            });
            let result =
                remove(&self.client, &self.key, create_revision, self.ttl, &task_progress).await;
            drop(pending_guard);
            result
        });
        client.caller().run_with_timeout(client.options(), &progress, async { work.await? }).await
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        let mut to_delete = None;
        self.keys.update(&self.full_key, |usage| {
            usage.attempts -= 1;
            if usage.attempts == 0 && usage.held_revision == 0 && usage.may_exist {
                // The key is marked while the table is locked. So another attempt either is already
                // counted here, or waits for the deletion.
                to_delete = Some((
                    self.client.pending_changes().mark(self.full_key.clone()),
                    usage.create_revision,
                ));
            }
        });
        let Some((pending_guard, create_revision)) = to_delete else { return };
        let client = self.client.clone();
        let key = self.key.clone();
        let ttl = self.ttl;
        self.runtime.spawn(async move {
            if let Err(error) = remove(&client, &key, create_revision, ttl, &Progress::default()).await {
                debug!(%error, "failed to delete the key of an attempt; it remains until its lease ends");
            }
            drop(pending_guard);
        });
    }
}

/// Deletes the key that was created at this revision; 0 means any revision. Retries until there is
/// a response, but no longer than the lease can live. The requests are hedged: one that arrives
/// late finds no key of that revision.
pub(super) async fn remove(
    client: &Client,
    key: &Bytes,
    create_revision: i64,
    ttl: Duration,
    progress: &Progress,
) -> Result<TxnResponse> {
    let client = client.without_timeout();
    let send = |txn: Txn| {
        let client = &client;
        async move {
            let start = || client.txn_idempotent(txn.clone());
            let has_other_endpoints = client.caller().balancer.len() > 1;
            let result = if has_other_endpoints { hedged(start).await } else { start().await };
            result.inspect_err(|error| progress.on_failure(error))
        }
    };
    let removed = async {
        let mut create_revision = create_revision;
        if create_revision == 0 {
            // The condition never holds. But since the transaction contains a deletion, it goes
            // through the Raft log, and so comes after the creation of the key if that is still
            // being processed.
            let never = Compare::version(key.clone(), Comparison::Equal, -1);
            let read = Txn::new().when(never).then(Delete::new(key.clone()));
            let read = read.otherwise(Get::new(key.clone()));
            let response = retry_transient(&client, || send(read.clone())).await?;
            match first_kv(&response, 0) {
                Some(kv) => create_revision = kv.create_revision,
                None => return Ok(response),
            }
        }
        let is_same_key = Compare::create_revision(key.clone(), Comparison::Equal, create_revision);
        let delete = Txn::new().when(is_same_key).then(Delete::new(key.clone()));
        retry_transient(&client, || send(delete.clone())).await
    };
    let removed = tokio::time::timeout(ttl, removed).await;
    removed.unwrap_or_else(|_| Err(Error::timed_out(None, true)))
}

/// Returns the first key that the operation at this index of a transaction has read.
fn first_kv(response: &TxnResponse, index: usize) -> Option<&KeyValue> {
    match response.responses.get(index)?.response.as_ref()? {
        Response::ResponseRange(range) => range.kvs.first(),
        _ => None,
    }
}
