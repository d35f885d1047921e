//! Rebuilds the database at a recovery point by replaying revisions onto a base snapshot.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::path::Path;

use api::leasepb::Lease;
use backend::Bucket;
use bolt::Db;
use mvcc::Rev;
use platform::{OsDisk, OsFile};
use prost::Message;
use tracing::warn;

use crate::format::Segment;
use crate::verify::restore_in;
use crate::{Change, Nanos, Result, Store, Target, base_snapshot};

/// The TTL, in seconds, of a lease that expired or was revoked before the backup process could
/// query it.
const FALLBACK_TTL: i64 = 60;
/// Revisions are append-only, so pages need little free space for later inserts (etcd's value).
const FILL_PERCENT: f64 = 0.9;

/// Writes the database of a target to a new file, and returns the time of the base that it used.
/// After an error the caller removes the file.
///
/// # Errors
/// Also if the result may have older users than the target, or contradicts a recorded hash.
pub async fn rebuild(
    store: &Store,
    target: &Target<'_>,
    path: &Path,
    skip_hash_check: bool,
) -> Result<Nanos> {
    let file = platform::create_locked(path)?;
    let work_dir = path.parent().unwrap_or(path);
    let report = Box::pin(restore_in(store, target, &file, work_dir, skip_hash_check)).await?;
    file.sync_all()?;
    Ok(report.base_time)
}

/// Like [`rebuild`], from any intact base and without a comparison. It is for a caller that checks
/// the result against a member's own files.
pub async fn rebuild_unchecked(store: &Store, target: &Target<'_>, path: &Path) -> Result {
    let file = platform::create_locked(path)?;
    Box::pin(rebuild_in(store, target, &file, path)).await?;
    Ok(file.sync_all()?)
}

/// Rebuilds the database in an open file. `path` is used only in error messages.
pub(crate) async fn rebuild_in(
    store: &Store,
    target: &Target<'_>,
    file: &File,
    path: &Path,
) -> Result<Nanos> {
    let (base_time, mut revisions_to_replay) =
        base_snapshot::download_for(store, target, file).await?;
    let options = bolt::Options { no_sync: true, ..bolt::Options::default() };
    let mut database = Db::in_file(OsDisk, OsFile::from(file.try_clone()?), path, options)?;
    let mut leases = Leases::default();
    while let Some(segment) = revisions_to_replay.next_segment().await? {
        append(&mut database, &segment)?;
        leases.track(&segment);
    }
    leases.save(&mut database)?;
    Ok(base_time)
}

fn append(database: &mut Db<OsDisk>, segment: &Segment) -> Result {
    let mut tx = database.begin_write()?;
    let mut bucket = tx.create_bucket_if_missing(Bucket::Key.name())?;
    bucket.set_fill_percent(FILL_PERCENT);
    for revision in &segment.revisions {
        for (change, sub) in revision.changes.iter().zip(0..) {
            let rev = Rev { main: revision.number, sub };
            let key: &[u8] = if change.is_delete { &rev.to_tombstone_key() } else { &rev.to_key() };
            bucket.put(key, &change.kv.encode_to_vec())?;
        }
    }
    Ok(tx.commit()?)
}

/// The lease ID and TTL of each live key that was put with a lease after the base snapshot.
#[derive(Default)]
struct Leases {
    by_key: HashMap<Vec<u8>, AttachedLease>,
}

struct AttachedLease {
    id: i64,
    /// The granted TTL in seconds, or 0 if it is unknown.
    ttl: i64,
}

impl Leases {
    fn track(&mut self, segment: &Segment) {
        for Change { kv, .. } in segment.revisions.iter().flat_map(|revision| &revision.changes) {
            if kv.lease == 0 {
                self.by_key.remove(&kv.key[..]);
            } else {
                let ttl = segment.lease_ttls.get(&kv.lease).copied().unwrap_or(0);
                self.by_key.insert(kv.key.to_vec(), AttachedLease { id: kv.lease, ttl });
            }
        }
    }

    /// Writes the leases. Without them, their keys would never expire.
    fn save(self, database: &mut Db<OsDisk>) -> Result {
        let mut ttls = BTreeMap::new();
        for AttachedLease { id, ttl } in self.by_key.into_values() {
            ttls.entry(id).and_modify(|max_ttl| *max_ttl = ttl.max(*max_ttl)).or_insert(ttl);
        }
        let mut tx = database.begin_write()?;
        let mut bucket = tx.create_bucket_if_missing(Bucket::Lease.name())?;
        for (id, mut ttl) in ttls {
            if ttl <= 0 {
                if bucket.get(&id.to_be_bytes())?.is_some() {
                    continue;
                }
                ttl = FALLBACK_TTL;
                warn!(
                    lease = format!("{id:016x}"),
                    ttl, "the TTL of a lease is unknown; using a default"
                );
            }
            bucket.put(&id.to_be_bytes(), &Lease { id, ttl, remaining_ttl: 0 }.encode_to_vec())?;
        }
        Ok(tx.commit()?)
    }
}
