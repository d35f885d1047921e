//! Finds the keys that one revision has changed, and whether it is still their last write.

use std::collections::BTreeMap;

use api::mvccpb::KeyValue;
use bytes::Bytes;

use crate::{Change, Error, Result, Revisions, Store, Target};

/// What the undone revision has left of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Put,
    Deleted,
    /// The backup has a later write of the deleted key, so its absence is no longer this deletion.
    Superseded,
}

/// The changes of one revision under a prefix.
#[derive(Debug)]
pub(super) struct UndoneRevision {
    number: i64,
    keys: BTreeMap<Bytes, Outcome>,
}

impl UndoneRevision {
    /// Reads the revision that follows `before`.
    pub(super) async fn read(store: &Store, before: &Target<'_>, prefix: &[u8]) -> Result<Self> {
        let number = before.revision + 1;
        let end = before.timeline.end().revision;
        if end < number {
            return Err(Error::Rejected(format!(
                "the backup ends at revision {end}. Check --undo, or wait until revision {number} is stored"
            )));
        }
        let mut keys = BTreeMap::new();
        let mut revisions = Revisions::new(store, before.timeline, number..=end);
        while let Some(batch) = revisions.next().await? {
            for revision in batch {
                for Change { is_delete, kv } in revision.changes {
                    if revision.number == number && kv.key.starts_with(prefix) {
                        let outcome = if is_delete { Outcome::Deleted } else { Outcome::Put };
                        keys.insert(Bytes::copy_from_slice(&kv.key), outcome);
                    } else if let Some(outcome @ Outcome::Deleted) = keys.get_mut(&kv.key) {
                        *outcome = Outcome::Superseded;
                    }
                }
            }
            // The cluster itself shows whether a put is the last write.
            if !keys.values().any(|outcome| *outcome == Outcome::Deleted) {
                break;
            }
        }
        if keys.is_empty() {
            return Err(Error::Rejected(format!(
                "revision {number} has changed no key with this prefix. Check the prefix and --undo \
                 with `etcdutl backup history`"
            )));
        }
        Ok(Self { number, keys })
    }

    pub(super) fn has_changed(&self, key: &[u8]) -> bool {
        self.keys.contains_key(key)
    }

    /// Whether the key in the cluster is as this revision has left it.
    pub(super) fn is_last_write(&self, key: &[u8], live: Option<&KeyValue>) -> bool {
        match (self.keys.get(key), live) {
            (Some(Outcome::Put), Some(live)) => live.mod_revision == self.number,
            (Some(Outcome::Deleted), None) => true,
            _ => false,
        }
    }
}
