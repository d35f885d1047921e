//! Finds the keys that only the destination of a mirror has, and deletes those that the source has
//! deleted while the mirror was not running.
//!
//! Such a key is a stale copy if it was written after this mirror first ran, and the source's
//! history has it with the same value. Otherwise it is the destination's own, as after a merge.
//! Without a [`Record`] or a complete history that may be unknown, and the mirror then deletes
//! nothing.
//!
//! DIFF(etcd): upstream etcdctl keeps all these keys.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use client::mirror::Syncer;
use client::{Client, Compare, Comparison, Delete, Error, EtcdError, ResponseHeader};
use cobra::Input;
use tokio::time::{Instant, timeout};

use super::Mirror;
use super::record::Record;
use crate::exit::{ERROR, Exit};

/// How often progress is requested. A member ignores the request while a watcher is catching up.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// Which of the keys that only the destination has are deleted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Policy {
    DeleteStale,
    DeleteAll,
    Keep,
}

impl Policy {
    pub(super) fn read(input: &Input) -> Result<Self, Exit> {
        match input.bytes("extra-keys") {
            b"" => Ok(Self::DeleteStale),
            b"keep" => Ok(Self::Keep),
            b"delete" if input.int("rev") > 1 => Err(Exit::arguments(
                "`--extra-keys=delete` and `--rev` cannot be set at the same time, choose one",
            )),
            b"delete" => Ok(Self::DeleteAll),
            _ => Err(Exit::arguments("--extra-keys must be keep or delete")),
        }
    }
}

/// A key of the destination.
struct ExtraKey {
    mod_revision: i64,
    value_hash: u64,
}

/// Keys that the destination has and the source lacks, by their names in the destination.
struct ExtraKeys<'a> {
    mirror: &'a Mirror,
    hasher: RandomState,
    /// The keys that were not found in the source's history.
    unexplained: BTreeMap<Vec<u8>, ExtraKey>,
    stale: Vec<(Vec<u8>, ExtraKey)>,
}

/// Deletes the keys that `policy` selects among those that the source lacks at the revision of
/// `header`.
pub(super) async fn delete(
    mirror: &Mirror,
    source: &Client,
    header: ResponseHeader,
    policy: Policy,
) -> Result<(), Exit> {
    let count = mirror.destination.get(mirror.dest_prefix.clone()).prefix().count_only().await;
    let destination = match count {
        Err(_) if policy == Policy::Keep => return Ok(()),
        count => count.map_err(explain_read)?.header.unwrap_or_default(),
    };
    let ids = [header.cluster_id, destination.cluster_id];
    let record = Record::new(ids, &mirror.prefix, &mirror.dest_prefix);
    // A later revision is that of a destination that has been emptied since.
    let first_revision = record.first_revision().filter(|first| *first <= destination.revision);
    if policy != Policy::Keep {
        delete_stale(mirror, source, header.revision, policy, first_revision).await?;
    }
    if first_revision.is_none() {
        // Without a record, the next run stops where it is in doubt.
        let _ = record.store(destination.revision);
    }
    Ok(())
}

async fn delete_stale(
    mirror: &Mirror,
    source: &Client,
    revision: i64,
    policy: Policy,
    first_revision: Option<i64>,
) -> Result<(), Exit> {
    let mut keys = ExtraKeys::of_destination(mirror).await.map_err(explain_read)?;
    keys.remove_present(source, revision).await?;
    if policy == Policy::DeleteAll {
        keys.stale.extend(std::mem::take(&mut keys.unexplained));
    }
    keys.unexplained.retain(|_, key| Some(key.mod_revision) > first_revision);
    if !keys.search_history(source, revision).await?
        && let Some(example) = keys.unexplained.keys().next()
    {
        let cause = "The source's history is compacted or cannot be read, so it does not show whether they were deleted there";
        return Err(in_doubt(keys.unexplained.len(), example, cause));
    }
    if let Some((example, _)) = keys.stale.first()
        && first_revision.is_none()
        && policy == Policy::DeleteStale
    {
        let cause = "The source has deleted keys with these names and values, but this machine has no record of an earlier mirror, so they may be the destination's own";
        return Err(in_doubt(keys.stale.len(), example, cause));
    }
    for (key, ExtraKey { mod_revision, .. }) in keys.stale {
        let is_unchanged = Compare::mod_revision(key.clone(), Comparison::Equal, mod_revision);
        let response = mirror.destination.txn().when(is_unchanged).then(Delete::new(key)).await?;
        mirror.add_mirrored_keys(response.succeeded.into());
    }
    Ok(())
}

fn in_doubt(count: usize, example: &[u8], cause: &str) -> Exit {
    let message = format!(
        "the destination has {count} keys that the source lacks, such as {}. {cause}. Nothing was written. Add --extra-keys=delete for an exact copy, or --extra-keys=keep for a merge",
        gotext::quote(example)
    );
    Exit::new(ERROR, message)
}

fn explain_read(error: Error) -> Exit {
    if !error.is(EtcdError::PermissionDenied) {
        return error.into();
    }
    let advice = "The mirror reads the destination to find keys that the source has deleted. Let --dest-user read the prefix, or add --extra-keys=keep.";
    Exit::new(ERROR, format!("{error}\n{advice}"))
}

impl<'a> ExtraKeys<'a> {
    async fn of_destination(mirror: &'a Mirror) -> client::Result<Self> {
        let hasher = RandomState::new();
        let mut unexplained = BTreeMap::new();
        let mut syncer = Syncer::new(&mirror.destination, mirror.dest_prefix.clone());
        let mut pages = syncer.sync_base().await?;
        while let Some(page) = pages.next().await? {
            for kv in page.kvs {
                let value_hash = hasher.hash_one(&kv.value);
                let key = ExtraKey { mod_revision: kv.mod_revision, value_hash };
                unexplained.insert(kv.key.to_vec(), key);
            }
        }
        Ok(Self { mirror, hasher, unexplained, stale: Vec::new() })
    }

    async fn remove_present(&mut self, source: &Client, revision: i64) -> client::Result<()> {
        let mut syncer = Syncer::new(source, self.mirror.prefix.clone()).revision(revision);
        let mut pages = syncer.sync_base().await?;
        while !self.unexplained.is_empty()
            && let Some(page) = pages.next().await?
        {
            for kv in page.kvs {
                self.unexplained.remove(&self.mirror.dest_key(&kv.key));
            }
        }
        Ok(())
    }

    /// Looks for the keys in the source's history up to `revision`. Returns whether that suffices
    /// to tell all stale keys from the others.
    async fn search_history(&mut self, source: &Client, revision: i64) -> client::Result<bool> {
        let mut start = 1;
        while !self.unexplained.is_empty() && start <= revision {
            match self.search_from(source, start, revision).await {
                Ok(has_caught_up) => return Ok(has_caught_up && start == 1),
                Err(Error::Compacted { revision }) => start = revision.max(start + 1),
                Err(error) => return Err(error),
            }
        }
        Ok(self.unexplained.is_empty())
    }

    /// Returns `false` if the source falls silent before `end`, as a proxy does that ignores
    /// progress requests.
    async fn search_from(&mut self, source: &Client, start: i64, end: i64) -> client::Result<bool> {
        let watch = source.watch(self.mirror.prefix.clone()).prefix();
        let mut watcher = watch.start_revision(start).prev_kv().await?;
        let mut last_response = Instant::now();
        while !self.unexplained.is_empty() {
            let Ok(response) = timeout(PROGRESS_INTERVAL, watcher.next()).await else {
                if last_response.elapsed() > self.mirror.timeout {
                    return Ok(false);
                }
                source.request_progress();
                continue;
            };
            let Some(response) = response.transpose()? else { return Ok(false) };
            last_response = Instant::now();
            if response.is_progress_notify() && response.header.revision >= end {
                break;
            }
            for event in response.events {
                if event.kv.as_ref().is_some_and(|kv| kv.mod_revision > end) {
                    return Ok(true);
                }
                // The key of a deletion has no version and no value.
                for kv in event.kv.iter().chain(&event.prev_kv).filter(|kv| kv.version > 0) {
                    let key = self.mirror.dest_key(&kv.key);
                    let is_copy =
                        |extra: &ExtraKey| extra.value_hash == self.hasher.hash_one(&kv.value);
                    if self.unexplained.get(&key).is_some_and(is_copy) {
                        self.stale.extend(self.unexplained.remove_entry(&key));
                    }
                }
            }
        }
        Ok(true)
    }
}
