//! Tells the keys of a recipe from other keys with the same prefix.
//!
//! DIFF(etcd): clientv3 takes every key with the prefix for its own. Its queue `jobs` takes the
//! items of `jobs2`, and its lock `a` waits for the holder of `a/b`.

use api::mvccpb::event::EventType;

use super::key::{retry_transient, wait_delete, wait_event};
use crate::SortTarget;
use crate::client::Client;
use crate::error::Result;
use crate::op::Get;
use crate::watch::KeyValue;

/// The keys of one queue, lock, election or barrier.
#[derive(Clone, Debug)]
pub(super) struct KeySet {
    prefix: String,
    /// Whether a key that continues with these bytes after the prefix belongs to the set.
    is_suffix: fn(&[u8]) -> bool,
}

/// The result of [`KeySet::find`].
#[derive(Debug)]
pub(super) struct Found {
    pub(super) kv: Option<KeyValue>,
    /// The revision of the store that was searched.
    pub(super) revision: i64,
}

impl KeySet {
    /// The keys `<name>/<suffix>` with the suffixes that `is_suffix` accepts.
    pub(super) fn new(name: &str, is_suffix: fn(&[u8]) -> bool) -> Self {
        Self { prefix: format!("{name}/"), is_suffix }
    }

    /// The keys `<name>/<number>`.
    pub(super) fn numbered(name: &str) -> Self {
        Self::new(name, is_number)
    }

    /// The keys that hold the lock or the leadership of this name, or wait for it. As in clientv3,
    /// a `Mutex` and an `RwMutex` of one name exclude each other.
    pub(super) fn contenders(name: &str) -> Self {
        Self::new(name, |suffix| {
            match suffix.strip_prefix(b"read/").or_else(|| suffix.strip_prefix(b"write/")) {
                Some(time) => is_number(time),
                None => !suffix.contains(&b'/'),
            }
        })
    }

    pub(super) fn prefix(&self) -> &str {
        &self.prefix
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        key.strip_prefix(self.prefix.as_bytes()).is_some_and(self.is_suffix)
    }

    /// Returns the first key of the set in the order of this field.
    pub(super) async fn first_by(&self, client: &Client, target: SortTarget) -> Result<Found> {
        self.find(client, |get| get.first_by(target)).await
    }

    /// Returns the first key of the set in a sorted read. `query` adds the order and the limit 1 to
    /// a read of the prefix.
    pub(super) async fn find(
        &self,
        client: &Client,
        query: impl Fn(Get<Client>) -> Get<Client>,
    ) -> Result<Found> {
        let query = || query(client.get(self.prefix()));
        let mut response = query().await?;
        let kv = response.kvs.pop();
        if kv.as_ref().is_none_or(|kv| self.contains(&kv.key)) {
            return Ok(Found { kv, revision: response.header().revision });
        }
        // No range leaves out the other keys, so list the names of all.
        loop {
            let listing = query().limit(0).keys_only().await?;
            let revision = listing.header().revision;
            let Some(listed) = listing.kvs.iter().find(|kv| self.contains(&kv.key)) else {
                return Ok(Found { kv: None, revision });
            };
            let kv = client.get(listed.key.clone()).await?.kvs.pop();
            if kv.as_ref().is_some_and(|kv| kv.mod_revision == listed.mod_revision) {
                return Ok(Found { kv, revision });
            }
        }
    }

    /// Returns the first key of the set in the order of this field. If the set is empty, waits for
    /// a key. Also returns a revision at which the key was the first.
    pub(super) async fn wait_first_by(
        &self,
        client: &Client,
        target: SortTarget,
    ) -> Result<(KeyValue, i64)> {
        loop {
            let Found { kv, revision } = self.first_by(client, target).await?;
            if let Some(kv) = kv {
                return Ok((kv, revision));
            }
            let watch = client.watch(self.prefix()).prefix();
            let watch = watch.start_revision(revision.saturating_add(1));
            let event = wait_event(watch, EventType::Put, |kv| self.contains(&kv.key)).await?;
            if let Some(kv) = event {
                let revision = kv.mod_revision;
                return Ok((kv, revision));
            }
        }
    }

    /// Waits until all keys of the set that were created before this revision are deleted. It
    /// always waits for the newest of them, so that a deletion wakes only one of many waiters,
    /// which avoids a thundering herd.
    pub(super) async fn wait_for_older(&self, client: &Client, create_revision: i64) -> Result<()> {
        let newest = |get: Get<Client>| {
            get.last_by(SortTarget::Create).max_create_revision(create_revision.saturating_sub(1))
        };
        loop {
            let found = retry_transient(client, || self.find(client, newest)).await?;
            let Some(kv) = found.kv else { return Ok(()) };
            wait_delete(client, kv.key, found.revision).await?;
        }
    }
}

/// Whether these bytes are decimal digits.
pub(super) fn is_number(text: &[u8]) -> bool {
    !text.is_empty() && text.iter().all(u8::is_ascii_digit)
}
