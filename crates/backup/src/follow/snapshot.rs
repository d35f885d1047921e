//! Fetches a snapshot from a member into a local file, and verifies it.
//!
//! A snapshot's revision can only be read from its database. The local file also keeps a slow store
//! from holding a read transaction open on the member.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use aws_lc_rs::digest::{Context, SHA256};
use client::{Client, Snapshot};
use platform::WriteBehind;
use tokio::time::timeout;

use super::members::Probe;
use super::{STALL_TIMEOUT, stalled};
use crate::format::fingerprint;
use crate::local_db::invalid;
use crate::progress::Progress;
use crate::put_hash::{KeySample, PutHash};
use crate::{BaseSnapshot, RestorePoint, Result, local_db, now};

/// Returns a verified database and its metadata. `member` has only one endpoint.
pub(super) async fn fetch(
    member: &Client,
    cluster: u64,
    work_dir: &Path,
) -> Result<(File, BaseSnapshot)> {
    let file = local_db::scratch_file(work_dir)?;
    // The member has applied what these two RPCs report, so the snapshot includes it.
    let auth = member.auth_status().await?;
    let probe = Probe::send(member).await?;
    let snapshot = Box::pin(member.with_timeout(STALL_TIMEOUT).snapshot()).await?;
    let first_seen_at = now();
    let bytes = snapshot.total_bytes;
    receive(snapshot, &file).await?;
    let Contents { revision, fingerprint, put_hashes } = on_thread(&file, inspect).await?;
    if probe.cluster != cluster || revision < probe.observed.revision {
        return Err(invalid("it is outdated, or from another cluster"));
    }
    let storage_version = local_db::storage_version(&local_db::open(&file)?);
    let point =
        RestorePoint { revision, first_seen_at, current_until: probe.observed.current_until };
    let auth_revision = auth.auth_revision;
    let auth_enabled = auth.enabled;
    Ok((
        file,
        BaseSnapshot {
            restore_point: point,
            bytes,
            fingerprint,
            put_hashes,
            auth_revision,
            auth_enabled,
            storage_version,
            ..BaseSnapshot::default()
        },
    ))
}

/// Reads a database on another thread, so that probes and revisions are not blocked.
pub(super) async fn on_thread<T: Send + 'static>(
    file: &File,
    read: impl FnOnce(&File) -> Result<T> + Send + 'static,
) -> Result<T> {
    let copy = file.try_clone()?;
    tokio::task::spawn_blocking(move || read(&copy)).await.map_err(io::Error::other)?
}

/// Writes the database to a file, and compares it with the SHA-256 that follows it.
async fn receive(mut snapshot: Snapshot, mut file: &File) -> Result {
    let mut hasher = Context::new(&SHA256);
    let mut remaining = snapshot.total_bytes;
    let mut progress = Progress::new("receiving a snapshot", remaining);
    let mut write_behind = WriteBehind::cached();
    loop {
        let chunk = timeout(STALL_TIMEOUT, snapshot.next()).await.map_err(|_| stalled())??;
        let chunk = chunk.ok_or_else(|| invalid("it is cut short"))?;
        let Some(still_remaining) = remaining.checked_sub(chunk.len() as u64) else {
            let is_intact = remaining == 0 && hasher.finish().as_ref() == chunk;
            return if is_intact { Ok(()) } else { Err(invalid("its SHA-256 does not match")) };
        };
        remaining = still_remaining;
        hasher.update(&chunk);
        file.write_all(&chunk)?;
        write_behind.appended(file, chunk.len())?;
        progress.advance(chunk.len());
    }
}

pub(super) struct Contents {
    revision: i64,
    /// The fingerprint of that revision.
    fingerprint: Vec<u8>,
    pub(super) put_hashes: Vec<PutHash>,
}

/// Checks all pages and records.
pub(super) fn inspect(file: &File) -> Result<Contents> {
    let database = local_db::open_checked(file)?;
    let stored = mvcc::stored_revision(&backend::Reader::of_file(database.clone()));
    // A cluster without any write is at revision 1.
    let revision = stored.map_err(invalid)?.max(1);
    let mut changes = Vec::new();
    let mut sample = KeySample::default();
    local_db::scan(&database, |record| {
        let Some(change) = record.change(&database)? else { return Ok(()) };
        sample.add(record.rev, &change);
        if record.rev.main == revision {
            changes.push(change);
        }
        Ok(())
    })?;
    Ok(Contents {
        revision,
        fingerprint: fingerprint(&changes),
        put_hashes: sample.into_put_hashes(),
    })
}
