//! Removes the segments that a WAL has released.

use std::ops::Range;
use std::path::Path;

use platform::{Disk, File, Open};

use crate::Error;
#[cfg(doc)]
use crate::Wal;
use crate::error::IoContext;
use crate::names::{self, SegmentName};

/// Removes the oldest segments until `keep` are left, or one is still locked by its [`Wal`]. Of the
/// copies of torn segments, the newest `keep` stay, and at least one. Returns the names removed.
///
/// DIFF(etcd): etcd never removes such a copy.
///
/// # Errors
/// If the disk fails.
pub fn purge<D: Disk>(disk: &D, dir: &Path, keep: usize) -> Result<Vec<String>, Error> {
    purge_while(disk, dir, keep, |_, _| true)
}

/// Like [`purge`], but also stops at a segment for which `may_remove` returns false. It gets the
/// indexes for which a [`Lookup`](crate::Lookup) begins at that segment, and the number of segments
/// beyond `keep`.
///
/// # Errors
/// If the disk fails.
pub fn purge_while<D: Disk>(
    disk: &D,
    dir: &Path,
    keep: usize,
    mut may_remove: impl FnMut(Range<u64>, usize) -> bool,
) -> Result<Vec<String>, Error> {
    let names = disk.list(dir).context("list", dir)?;
    let segments: Vec<String> =
        names.iter().filter(|name| name.ends_with(".wal")).cloned().collect();
    let first_indexes: Vec<u64> = segments
        .iter()
        .map(|name| SegmentName::parse(name).map_or(u64::MAX, |name| name.index))
        .collect();
    let excess = segments.len().saturating_sub(keep);
    let mut removed = Vec::new();
    for (position, name) in segments.into_iter().take(excess).enumerate() {
        let end = first_indexes[position + 1..].iter().copied().min().unwrap_or(u64::MAX);
        let is_allowed = || may_remove(first_indexes[position]..end, excess - position);
        if !remove_released(disk, dir, &name, is_allowed)? {
            break;
        }
        removed.push(name);
    }
    let broken_copies = names.into_iter().filter(|name| name.ends_with(".wal.broken"));
    for name in broken_copies.rev().skip(keep.max(1)) {
        let path = dir.join(&name);
        disk.remove(&path).context("remove", &path)?;
        removed.push(name);
    }
    Ok(removed)
}

/// Removes the oldest segment, unless it is locked or a restart would need it according to `limit`
/// ([`Wal::purge_limit`]). Returns whether it did. Unlike [`purge`], this is safe after the WAL was
/// closed.
///
/// # Errors
/// If the disk fails.
pub fn purge_oldest<D: Disk>(disk: &D, dir: &Path, limit: u64) -> Result<bool, Error> {
    match names::segments(disk, dir)?[..] {
        [oldest, next, ..] if next.index < limit => {
            remove_released(disk, dir, &oldest.to_string(), || true)
        }
        _ => Ok(false),
    }
}

/// Removes a segment if it is not locked and `is_allowed` agrees. Returns whether it did.
fn remove_released<D: Disk>(
    disk: &D,
    dir: &Path,
    name: &str,
    is_allowed: impl FnOnce() -> bool,
) -> Result<bool, Error> {
    let path = &dir.join(name);
    let file = disk.open(path, Open::ReadWrite).context("open", path)?;
    let is_removable = file.try_lock().context("lock", path)? && is_allowed();
    if is_removable {
        // The previous removal must be durable first, because etcd does not start if a power
        // failure leaves a gap between the segments. A full disk needs the space in any case.
        match disk.sync_dir(dir) {
            Err(error) if platform::is_disk_full(&error) => {}
            result => result.context("sync", dir)?,
        }
        disk.remove(path).context("remove", path)?;
    }
    Ok(is_removable)
}
