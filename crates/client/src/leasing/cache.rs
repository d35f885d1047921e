//! The state of each key within one session.
//!
//! A *lease revision* is the revision at which this client has put a lease key. Three rules keep
//! the cache current, however late a request or a response arrives:
//!
//! 1. A value enters the cache only from the transaction that puts its lease key. It never changes.
//! 2. A write succeeds only if there is no lease key, or if that is still at a lease revision that
//!    the cache has handed out. The cache drops the value before it hands out the revision.
//! 3. The client deletes a lease key only after a writer has marked it, and after the value was
//!    dropped. A marked lease key is never put again.
//!
//! So a write that was given up needs no tracking: the next value comes with a newer lease
//! revision, and from then on that write fails its condition.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::etcdserverpb::RangeRequest;
use api::mvccpb::KeyValue;
use bytes::Bytes;
use tokio::time::Instant;

use crate::op::GetResponse;

/// How long the client takes no lease on a key that is being written, so that the write can succeed
/// (as in clientv3). Only progress depends on it.
pub(super) const WRITE_BACKOFF: Duration = Duration::from_secs(2);

/// Behind a lock, since any task may read and write keys; it is never held across an `await`.
#[derive(Debug, Default)]
pub(super) struct Cache(Mutex<Keys>);

#[derive(Debug, Default)]
struct Keys {
    /// A key without a state has no lease that the client knows of.
    states: HashMap<Bytes, State>,
    last_acquisition: u64,
    /// The highest revision of a response. A cached value is still current at that revision.
    revision: i64,
}

/// What the client knows of a key. Reads go to the cluster in all states but `Cached`.
#[derive(Debug)]
enum State {
    /// A read is putting the lease key.
    Acquiring {
        id: u64,
        /// The lease that it replaces, or 0.
        lease_revision: i64,
        /// The last revision at which the lease key was not ours. Events can overtake the response.
        lost_revision: i64,
    },
    /// The client has the lease and the value.
    Cached { lease_revision: i64, response: GetResponse },
    /// The client has the lease, but may have written the key.
    Held { lease_revision: i64, acquire_at: Instant },
    /// A writer has marked the lease key that was created at this revision.
    Yielding { create_revision: i64 },
}

/// An attempt to take a lease. It gives the key its next state when it is dropped.
#[derive(Debug)]
pub(super) struct Acquisition<'a> {
    cache: &'a Cache,
    key: &'a Bytes,
    id: u64,
    lease_revision: i64,
    response: Option<GetResponse>,
}

impl Cache {
    fn keys(&self) -> MutexGuard<'_, Keys> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn get(&self, request: &RangeRequest) -> Option<GetResponse> {
        let keys = self.keys();
        let State::Cached { response, .. } = keys.states.get(&request.key)? else { return None };
        let mut response = apply_options(response, request);
        if let Some(header) = &mut response.header {
            header.revision = header.revision.max(keys.revision);
        }
        Some(response)
    }

    /// Records the revision of a response, so that no later one from the cache has a lower one.
    pub(super) fn on_revision(&self, revision: i64) {
        let mut keys = self.keys();
        keys.revision = keys.revision.max(revision);
    }

    /// Returns `None` if no lease is to be taken now.
    pub(super) fn begin_acquisition<'a>(&'a self, key: &'a Bytes) -> Option<Acquisition<'a>> {
        let mut keys = self.keys();
        let lease_revision = match keys.states.get(key) {
            None => 0,
            Some(&State::Held { lease_revision, acquire_at }) if acquire_at <= Instant::now() => {
                lease_revision
            }
            Some(_) => return None,
        };
        keys.last_acquisition += 1;
        let id = keys.last_acquisition;
        keys.states.insert(key.clone(), State::Acquiring { id, lease_revision, lost_revision: 0 });
        Some(Acquisition { cache: self, key, id, lease_revision, response: None })
    }

    /// Drops the value of a key that this client is about to write. Returns the lease revision that
    /// the write may ignore, or 0.
    pub(super) fn begin_write(&self, key: &[u8]) -> i64 {
        let mut keys = self.keys();
        let Some(state) = keys.states.get_mut(key) else { return 0 };
        match *state {
            State::Cached { lease_revision, .. } | State::Held { lease_revision, .. } => {
                *state = State::Held { lease_revision, acquire_at: Instant::now() + WRITE_BACKOFF };
                lease_revision
            }
            State::Acquiring { lease_revision, .. } => lease_revision,
            State::Yielding { .. } => 0,
        }
    }

    /// Ends the backoff of a key, because its write has succeeded.
    pub(super) fn end_write(&self, key: &[u8]) {
        if let Some(State::Held { acquire_at, .. }) = self.keys().states.get_mut(key) {
            *acquire_at = Instant::now();
        }
    }

    /// Drops the value of a key whose lease key a writer has marked. Returns `false` if that lease
    /// key is already being released.
    pub(super) fn begin_yield(&self, key: &[u8], create_revision: i64) -> bool {
        let key = Bytes::copy_from_slice(key);
        let before = self.keys().states.insert(key, State::Yielding { create_revision });
        !before.is_some_and(|state| state.is_yielding(create_revision))
    }

    /// Allows a new lease on a key.
    pub(super) fn end_yield(&self, key: &[u8], create_revision: i64) {
        let mut keys = self.keys();
        if keys.states.get(key).is_some_and(|state| state.is_yielding(create_revision)) {
            keys.states.remove(key);
        }
    }

    /// Records that the lease key was deleted at this revision, or put by another client.
    pub(super) fn on_lost(&self, key: &[u8], revision: i64) {
        let mut keys = self.keys();
        match keys.states.get_mut(key) {
            Some(State::Acquiring { lost_revision, .. }) => *lost_revision = revision,
            Some(State::Cached { lease_revision, .. } | State::Held { lease_revision, .. })
                if *lease_revision < revision =>
            {
                keys.states.remove(key);
            }
            _ => {}
        }
    }
}

impl State {
    fn is_yielding(&self, revision: i64) -> bool {
        matches!(*self, Self::Yielding { create_revision } if create_revision == revision)
    }
}

impl Acquisition<'_> {
    /// The lease that the attempt may replace, or 0.
    pub(super) fn lease_revision(&self) -> i64 {
        self.lease_revision
    }

    /// The attempt has put the lease key at this revision, and read the key with it.
    pub(super) fn succeed(mut self, lease_revision: i64, response: GetResponse) {
        self.lease_revision = lease_revision;
        self.response = Some(response);
    }

    /// The attempt has put nothing. It found an unmarked lease of this client at this revision, or
    /// none if that is 0.
    pub(super) fn fail(mut self, lease_revision: i64) {
        self.lease_revision = lease_revision;
    }
}

impl Drop for Acquisition<'_> {
    fn drop(&mut self) {
        let mut keys = self.cache.keys();
        let Some(state) = keys.states.get_mut(self.key) else { return };
        let lost_revision = match *state {
            State::Acquiring { id, lost_revision, .. } if id == self.id => lost_revision,
            // A writer has asked for the lease in the meantime.
            _ => return,
        };
        let lease_revision = self.lease_revision;
        if lease_revision <= lost_revision {
            keys.states.remove(self.key);
            return;
        }
        *state = match self.response.take() {
            Some(response) => State::Cached { lease_revision, response },
            None => State::Held { lease_revision, acquire_at: Instant::now() },
        };
    }
}

/// Applies the options of a read to the complete response for its key.
pub(super) fn apply_options(complete: &GetResponse, request: &RangeRequest) -> GetResponse {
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
    let kvs = complete.kvs.iter().filter(matches).map(|kv| {
        let value = if request.keys_only { Bytes::new() } else { kv.value.clone() };
        KeyValue { value, ..kv.clone() }
    });
    GetResponse { kvs: kvs.collect(), ..*complete }
}

#[cfg(test)]
mod tests;
