//! Downloads base snapshots from the store, and inspects local copies.

use std::fs::File;
use std::io::{Seek, Write};

use bolt::ReadTx;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use tracing::{info, warn};

use crate::name::ObjectName;
use crate::progress::Progress;
use crate::resolve::BaseChoice;
use crate::revisions::READ_AHEAD;
use crate::{
    BaseSnapshot, Change, Error, Nanos, RestorePoint, Result, Revisions, Store, Target, TimelineId,
    format_time, local_db,
};

/// Copies a base snapshot to `out`, verifying each part.
pub(crate) async fn download(
    store: &Store,
    id: TimelineId,
    base_snapshot: &BaseSnapshot,
    mut out: impl Write,
) -> Result {
    let read = async |index| {
        store.get::<Bytes>(&id.path(ObjectName::Part(base_snapshot.restore_point, index))).await
    };
    let mut parts = stream::iter(0..base_snapshot.parts()).map(read).buffered(READ_AHEAD);
    let mut progress = Progress::new("reading a base", base_snapshot.bytes);
    while let Some(part) = parts.try_next().await? {
        out.write_all(&part)?;
        progress.advance(part.len());
    }
    Ok(())
}

/// Verifies the checksums of a base snapshot's parts, which needs no key. With a matching key, it
/// also decrypts and decompresses them.
pub(crate) async fn check(store: &Store, id: TimelineId, base_snapshot: &BaseSnapshot) -> Result {
    let mut progress = Progress::new("checking a base", base_snapshot.parts());
    // One part at a time, because the backup process also calls this.
    for index in 0..base_snapshot.parts() {
        check_part(store, &id.path(ObjectName::Part(base_snapshot.restore_point, index))).await?;
        progress.advance(1);
    }
    Ok(())
}

pub(crate) async fn check_part(store: &Store, name: &str) -> Result {
    let part = store.read(name).await?;
    if store.encryption().can_read(&part.recipients) {
        store.unpack::<Bytes>(name, part).await?;
    }
    Ok(())
}

/// Marks a base snapshot as bad. Pruning then does not rely on it, and a restore uses it only if
/// the user names it.
pub(crate) async fn reject(
    store: &Store,
    id: TimelineId,
    point: RestorePoint,
    reason: &str,
) -> Result {
    store.put(&id.path(ObjectName::Rejected(point)), &reason.to_owned()).await
}

/// Downloads the newest intact base snapshot for a target into a file. Returns its timestamp, and
/// the revisions that remain to be applied.
pub(crate) async fn download_for<'a>(
    store: &'a Store,
    target: &Target<'a>,
    mut file: &File,
) -> Result<(Nanos, Revisions<'a>)> {
    let mut missing_key = None;
    for base_snapshot in &target.base_snapshots {
        file.set_len(0)?;
        file.rewind()?;
        let revision = base_snapshot.restore_point.revision;
        let time = format_time(base_snapshot.restore_point.first_seen_at);
        match download(store, target.timeline.id, base_snapshot, file).await {
            Ok(()) => {
                info!(revision, time, "read a base");
                if let Some(error) = &missing_key {
                    warn!(%error, "a later base cannot be decrypted");
                }
                let is_wrong =
                    target.timeline.is_rejected(base_snapshot) || base_snapshot.has_hash_mismatch;
                if is_wrong && target.base_choice != BaseChoice::Named {
                    return Err(Error::Rejected(format!(
                        "the base of {time} has data from a damaged member, and no intact base leads to revision {}. \
                         Choose another point. To restore or export this one all the same, pass --base {time}",
                        target.revision
                    )));
                }
                let revisions_to_replay = revision.saturating_add(1)..=target.revision;
                return Ok((
                    base_snapshot.restore_point.first_seen_at,
                    Revisions::new(store, target.timeline, revisions_to_replay),
                ));
            }
            Err(error) if error.is_loss() => {
                warn!(%error, "looking for an earlier base");
            }
            Err(error @ Error::Key(_)) => {
                missing_key.get_or_insert(error);
            }
            Err(error) => return Err(error),
        }
    }
    Err(missing_key.unwrap_or_else(|| {
        Error::Rejected(format!(
            "no intact base leads to revision {}. `etcdutl backup verify {}` lists the damage",
            target.revision,
            store.arguments()
        ))
    }))
}

/// Calls `visit` with each change in a database, in order, and with its revision. Keys and values
/// borrow from the memory map.
pub(crate) fn scan(database: &ReadTx, mut visit: impl FnMut(i64, Change)) -> Result {
    local_db::scan(database, |record| {
        record.change(database)?.into_iter().for_each(|change| visit(record.rev.main, change));
        Ok(())
    })
}
