//! The cached values of keys on which the client has a lease.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::etcdserverpb::RangeRequest;
use api::mvccpb::KeyValue;
use bytes::Bytes;
use tokio::sync::{OwnedRwLockWriteGuard, RwLock};
use tokio::time::Instant;

use super::KeySpan;
use crate::error::Result;
use crate::op::{GetResponse, is_within};

/// How long the client takes no lease on a key after another client wanted to write it (as in
/// clientv3).
const REVOKE_BACKOFF: Duration = Duration::from_secs(2);

/// The backoff before a lease request is retried.
pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The cached keys. Behind a lock, since any task may read and write them; it is held only briefly.
#[derive(Debug, Default)]
pub(super) struct Cache(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    entries: BTreeMap<Bytes, Arc<Entry>>,
    /// When a lease on a key was last given back to a writer.
    revoked_at: BTreeMap<Bytes, Instant>,
}

/// A key on which the client has a lease.
#[derive(Debug)]
struct Entry {
    /// A revision at which the client had the lease.
    revision: i64,
    /// The cached response. Readers share the lock. A writer of the key holds it alone, and removes
    /// the response.
    response: Arc<RwLock<Option<GetResponse>>>,
}

/// A cached key that is being written. Reads of it wait until this is dropped.
#[derive(Debug)]
pub(super) struct LockedKey {
    pub(super) key: Bytes,
    pub(super) revision: i64,
    /// The lock for which readers wait.
    _write_guard: OwnedRwLockWriteGuard<Option<GetResponse>>,
}

impl Cache {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn clear(&self) {
        self.state().entries.clear();
    }

    /// Serves a read if the client has a lease on the key. If the value is not cached, `fetch`
    /// reads it.
    pub(super) async fn get<F>(
        &self,
        request: &RangeRequest,
        fetch: impl Fn() -> F,
    ) -> Option<Result<GetResponse>>
    where
        F: Future<Output = Result<GetResponse>>,
    {
        loop {
            let entry = Arc::clone(self.state().entries.get(&request.key)?);
            let cached =
                entry.response.read().await.as_ref().map(|cached| eval_get(cached, request));
            // The lease may have been given back in the meantime.
            if !self.is_current(&request.key, &entry) {
                continue;
            }
            if let Some(cached) = cached {
                return Some(Ok(cached));
            }
            let mut response = entry.response.write().await;
            if response.is_some() || !self.is_current(&request.key, &entry) {
                continue;
            }
            return Some(match fetch().await {
                Ok(fetched) => Ok(eval_get(response.insert(fetched), request)),
                Err(error) => Err(error),
            });
        }
    }

    fn is_current(&self, key: &Bytes, entry: &Arc<Entry>) -> bool {
        self.state().entries.get(key).is_some_and(|current| Arc::ptr_eq(current, entry))
    }

    pub(super) fn add(&self, key: Bytes, response: GetResponse, revision: i64) {
        let entry = Entry { revision, response: Arc::new(RwLock::new(Some(response))) };
        let mut state = self.state();
        let is_newer = state.entries.get(&key).is_none_or(|current| current.revision < revision);
        if is_newer {
            state.entries.insert(key, Arc::new(entry));
        }
    }

    /// Whether a lease may be acquired on a key. That is not allowed shortly after another client
    /// has tried to write it.
    pub(super) fn may_acquire(&self, key: &Bytes) -> bool {
        let mut state = self.state();
        let now = Instant::now();
        state.revoked_at.retain(|_, when| now.duration_since(*when) < REVOKE_BACKOFF);
        !state.revoked_at.contains_key(key)
    }

    /// Makes reads of keys that are to be written wait until the returned values are dropped. The
    /// cached values are removed, since they may be out of date afterwards, but the leases stay.
    pub(super) async fn lock_keys(&self, writes: &[KeySpan]) -> Vec<LockedKey> {
        let affected: Vec<(Bytes, Arc<Entry>)> = {
            let state = self.state();
            let is_written =
                |key: &Bytes| writes.iter().any(|span| is_within(key, &span.start, &span.end));
            let entries = state.entries.iter().filter(|(key, _)| is_written(key));
            entries.map(|(key, entry)| (key.clone(), Arc::clone(entry))).collect()
        };
        // The keys are locked in order, so that two writers never wait for each other.
        let mut locked = Vec::with_capacity(affected.len());
        for (key, entry) in affected {
            let mut response = Arc::clone(&entry.response).write_owned().await;
            *response = None;
            locked.push(LockedKey { key, revision: entry.revision, _write_guard: response });
        }
        locked
    }

    /// Removes keys whose leases may be gone.
    pub(super) fn evict_locked(&self, locked: Vec<LockedKey>) {
        for locked in locked {
            self.evict_older(&locked.key, locked.revision);
        }
    }

    /// Removes a key if it was cached at this revision or earlier.
    pub(super) fn evict_older(&self, key: &Bytes, revision: i64) {
        let mut state = self.state();
        if state.entries.get(key).is_some_and(|entry| entry.revision <= revision) {
            state.entries.remove(key);
        }
    }

    /// Removes a key that another client wants to write. Returns the revision at which it was
    /// cached, or 0.
    pub(super) fn evict(&self, key: &Bytes) -> i64 {
        let mut state = self.state();
        state.revoked_at.insert(key.clone(), Instant::now());
        let entry = state.entries.remove(key);
        entry.map_or(0, |entry| entry.revision)
    }
}

/// Applies the options of a read to the complete response for its key.
pub(super) fn eval_get(cached: &GetResponse, request: &RangeRequest) -> GetResponse {
    let is_within = |value: i64, min: i64, max: i64| value >= min && (max == 0 || value <= max);
    let matches = |kv: &&KeyValue| {
        !request.count_only
            && is_within(kv.mod_revision, request.min_mod_revision, request.max_mod_revision)
            && is_within(
                kv.create_revision,
                request.min_create_revision,
                request.max_create_revision,
            )
    };
    let kvs = cached.kvs.iter().filter(matches).map(|kv| {
        let value = if request.keys_only { Bytes::new() } else { kv.value.clone() };
        KeyValue { value, ..kv.clone() }
    });
    GetResponse { kvs: kvs.collect(), ..cached.clone() }
}
