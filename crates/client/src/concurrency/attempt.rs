//! A session's attempts to acquire a lock or leadership, and the keys that represent them.
//!
//! All `Mutex` or `Election` values with the same session and name have the same key, so they take
//! [turns](Turn) with it. An attempt that fails deletes the key only if no other value wants it,
//! and an attempt that begins during the deletion waits for its end. Otherwise the second attempt
//! would rely on a key that the first is about to delete, and two sessions could have the lock.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::{OwnedMutexGuard, oneshot, watch};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::key::{first_kv, full_key, retry_transient};
use super::late_creation::watch_creations;
use super::removal::Removal;
use crate::call::Progress;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::op::{Compare, Comparison, Get, Put, Txn, TxnResponse};
use crate::pending_changes::PendingChanges;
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
    /// The keys that are being deleted.
    removals: PendingChanges,
    /// The tasks that watch for keys that a failed request creates late.
    late_creation_watches: Mutex<BTreeMap<Bytes, AbortHandle>>,
}

/// How long the lease of a session lives.
#[derive(Clone, Debug)]
pub(super) struct Lifetime {
    pub(super) ttl: Duration,
    /// Whether the lease is no longer kept alive.
    pub(super) done: watch::Receiver<bool>,
}

impl Lifetime {
    pub(super) async fn done(mut self) {
        // If the sender is gone, the keep-alives have ended, too.
        let _ = self.done.wait_for(|is_done| *is_done).await;
    }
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

impl KeyUsage {
    /// Records that the key was created at this revision. Any older one is gone.
    fn found(&mut self, create_revision: i64) {
        self.may_exist = true;
        self.create_revision = self.create_revision.max(create_revision);
        if self.held_revision < create_revision {
            self.held_revision = 0;
        }
    }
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
        let keys = Arc::new(SessionKeys {
            lease,
            leases: self.clone(),
            usage_by_key: Mutex::default(),
            removals: PendingChanges::default(),
            late_creation_watches: Mutex::default(),
        });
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

    pub(super) fn removals(&self) -> &PendingChanges {
        &self.removals
    }

    /// Waits until the client neither changes nor deletes this key for an earlier call. Returns a
    /// handle whose timeout is what remains of the client's.
    pub(super) async fn wait_until_settled(
        &self,
        client: &Client,
        full_key: &Bytes,
    ) -> Result<Client> {
        let started_at = Instant::now();
        let settled = async {
            client.pending_changes().wait(|key| key == full_key).await;
            self.removals.wait(|key| key == full_key).await;
            Ok(())
        };
        client.caller().run_with_timeout(client.options(), &Progress::default(), settled).await?;
        Ok(with_remaining_timeout(client, started_at))
    }

    /// Replaces or ends the task that watches for a late creation of this key.
    pub(super) fn set_late_creation_watch(&self, full_key: &Bytes, task: Option<AbortHandle>) {
        let mut tasks = self.late_creation_watches.lock().unwrap_or_else(PoisonError::into_inner);
        tasks.retain(|_, task| !task.is_finished());
        if let Some(previous) = tasks.remove(full_key) {
            previous.abort();
        }
        tasks.extend(task.map(|task| (full_key.clone(), task)));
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

/// Returns a handle whose timeout is shorter by the time since `started_at`.
fn with_remaining_timeout(client: &Client, started_at: Instant) -> Client {
    match client.options().timeout {
        Some(timeout) => client.with_timeout(timeout.saturating_sub(started_at.elapsed())),
        None => client.clone(),
    }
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
    lifetime: Lifetime,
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
    /// The oldest key with the prefix, unless it is this one. It may belong to another recipe.
    pub(super) older_key: Option<Bytes>,
}

impl Clone for Attempt {
    fn clone(&self) -> Self {
        self.keys.update(&self.full_key, |usage| usage.attempts += 1);
        Self {
            client: self.client.clone(),
            keys: Arc::clone(&self.keys),
            key: self.key.clone(),
            full_key: self.full_key.clone(),
            lifetime: self.lifetime.clone(),
            runtime: self.runtime.clone(),
        }
    }
}

impl Attempt {
    pub(super) fn new(
        client: &Client,
        keys: &Arc<SessionKeys>,
        lifetime: Lifetime,
        key: Bytes,
    ) -> Self {
        let full_key = full_key(client, &key);
        keys.update(&full_key, |usage| usage.attempts += 1);
        let client = client.clone();
        let keys = Arc::clone(keys);
        Self { client, keys, key, full_key, lifetime, runtime: Handle::current() }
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
        let client = self.keys.wait_until_settled(&self.client, &self.full_key).await?;
        let attempt = self.clone();
        let change = async move { attempt.create_key(&client, txn).await };
        self.client.pending_changes().run_to_completion(&self.full_key, change).await?
    }

    /// Sends the transaction of [`Attempt::enqueue_key`], and records what is then known of the
    /// key.
    async fn create_key(&self, client: &Client, txn: Txn) -> Result<Enqueued> {
        let started_at = Instant::now();
        let mut result = client.txn_once(txn.clone()).await;
        let failure = result.as_ref().err();
        let is_retried = failure.is_some_and(Error::is_transient);
        let is_in_doubt = is_retried || failure.is_some_and(Error::may_have_taken_effect);
        if is_retried {
            result = with_remaining_timeout(client, started_at).txn_idempotent(txn).await;
        }
        if is_in_doubt {
            self.watch_for_late_creation();
        }
        let result = result.and_then(|response| Enqueued::from_response(&response));
        self.keys.update(&self.full_key, |usage| match &result {
            Ok(enqueued) => usage.found(enqueued.create_revision),
            Err(_) if is_in_doubt => {
                usage.may_exist = true;
                usage.create_revision = 0;
            }
            Err(_) => {}
        });
        result
    }

    /// Deletes the key whenever it appears while no value of the session wants it.
    fn watch_for_late_creation(&self) {
        let client = self.client.clone();
        let keys = Arc::clone(&self.keys);
        let lifetime = self.lifetime.clone();
        let key = self.key.clone();
        let task = self.runtime.spawn(async move {
            let on_creation = |kv: &KeyValue| {
                if kv.lease == keys.lease {
                    let attempt = Self::new(&client, &keys, lifetime.clone(), key.clone());
                    keys.update(&attempt.full_key, |usage| usage.found(kv.create_revision));
                }
            };
            tokio::select! {
                biased;
                () = lifetime.clone().done() => {}
                () = watch_creations(&client, &key, on_creation) => {}
            }
        });
        self.keys.set_late_creation_watch(&self.full_key, Some(task.abort_handle()));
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
    /// if the future is dropped or fails, and other attempts with the same key wait for it.
    pub(super) async fn release(self, create_revision: i64) -> Result<TxnResponse> {
        let progress = Arc::new(Progress::for_background_task());
        let result = self.keys.update(&self.full_key, |usage| {
            // Another value may have recreated the key. That one is not released.
            if usage.held_revision <= create_revision {
                usage.held_revision = 0;
            }
            if (1..=create_revision).contains(&usage.create_revision) {
                usage.may_exist = false;
            }
            self.start_removal(create_revision, Arc::clone(&progress))
        });
        let client = self.client.clone();
        drop(self);
        let removed = async { result.await.unwrap_or_else(|_| Err(Error::timed_out(None, true))) };
        client.caller().run_with_timeout(client.options(), &progress, removed).await
    }

    /// The table of keys must be locked. So another attempt either is already counted there, or
    /// waits for the deletion.
    fn start_removal(
        &self,
        create_revision: i64,
        progress: Arc<Progress>,
    ) -> oneshot::Receiver<Result<TxnResponse>> {
        let lifetime = self.lifetime.clone();
        let lease_is_abandoned = async move {
            tokio::time::sleep(lifetime.ttl).await;
            lifetime.done().await;
        };
        let removal = Removal {
            client: self.client.clone(),
            key: self.key.clone(),
            create_revision,
            progress,
        };
        removal.start(&self.runtime, &self.keys, lease_is_abandoned)
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.keys.update(&self.full_key, |usage| {
            usage.attempts -= 1;
            if usage.attempts == 0 && usage.held_revision == 0 && usage.may_exist {
                self.start_removal(usage.create_revision, Arc::default());
            }
        });
    }
}

impl Enqueued {
    fn from_response(response: &TxnResponse) -> Result<Self> {
        let header = response.header.unwrap_or_default();
        let existing = if response.succeeded { None } else { first_kv(response, 0).cloned() };
        let create_revision = match &existing {
            Some(kv) => kv.create_revision,
            None if response.succeeded => header.revision,
            None => {
                let reason = "the response has neither a new key nor the existing one";
                return Err(Error::Unexpected(reason));
            }
        };
        let older = first_kv(response, 1).filter(|kv| kv.create_revision != create_revision);
        Ok(Self { header, create_revision, existing, older_key: older.map(|kv| kv.key.clone()) })
    }
}
