//! Applies the WAL to a database that is older than the newest snapshot.
//!
//! The entries go to a copy, which then replaces the database. So a crash leaves either the old
//! file, for which the proof still holds, or an ordinary data directory.
//!
//! DIFF(etcd): etcd panics on such a database.

use std::path::{Path, PathBuf};
use std::time::Duration;

use apply::{Applier, ApplyQueue, Input, Output};
use backend::{Backend, Committer};
use bolt::ReadTx;
use cluster::Cluster;
use platform::{Disk, Open};
use raft::Entry;
use wal::SnapshotRecord;

use super::error::Error;
use super::start::Options;
use crate::survey::Refusal;
use crate::{DataDir, FILE_MODE, pairing};

/// Applies `entries`, which end at `snapshot`, to a copy of `old`, and returns its path. The copy
/// is fsynced when it is installed.
pub(super) fn replay<D: Disk>(
    dir: &DataDir<D>,
    old: &ReadTx,
    entries: &[Entry],
    snapshot: &SnapshotRecord,
    options: &Options,
) -> Result<PathBuf, Error> {
    let disk = &dir.disk;
    let path = dir.snap_dir().join("db.tmp.replay");
    let truncated = disk.open(&path, Open::Truncate(FILE_MODE)).map(drop);
    truncated.map_err(|source| Error::Folder { operation: "open", path: path.clone(), source })?;
    let written = copy(disk, old, &path, options)
        .and_then(|()| apply_to(disk, &path, entries, snapshot, options));
    if written.is_err() {
        // If this fails, too, the next start removes the file.
        let _ = disk.remove(&path);
    }
    written?;
    Ok(path)
}

fn copy<D: Disk>(disk: &D, old: &ReadTx, path: &Path, options: &Options) -> Result<(), Refusal> {
    let backend::Options { map_bytes, alloc_bytes, .. } = options.backend;
    let options =
        bolt::Options { page_size: old.page_size(), no_sync: true, map_bytes, alloc_bytes };
    let mut copy = bolt::Db::open(disk.clone(), path, options)?;
    Ok(bolt::compact(old, &mut copy, knobs::REPLAY_COPY_BYTES.get())?)
}

fn apply_to<D: Disk>(
    disk: &D,
    path: &Path,
    entries: &[Entry],
    snapshot: &SnapshotRecord,
    options: &Options,
) -> Result<(), Refusal> {
    let unsynced = backend::Options { no_sync: true, ..options.backend.clone() };
    let (backend, mut committer) = Backend::open(disk.clone(), path, unsynced)?;
    let mut cluster = Cluster::restore(&backend)?;
    cluster.set_max_learners(options.max_learners);
    let applied = backend.consistent_index().index;
    let applier = apply_entries(backend, &mut committer, cluster, options.replay.clone(), entries)?;
    let members = applier.cluster().members().map(|member| member.id);
    if !members.eq(pairing::members_of(snapshot)) {
        let reason = "a replay of the WAL leads to other members; check --max-learners";
        return Err(Refusal::Behind { applied, snapshot: snapshot.index, reason });
    }
    Ok(committer.repeat_commit()?)
}

/// Applies and commits the entries that follow the consistent index of a database on which no
/// member runs.
///
/// # Errors
/// If the database is corrupted, or the disk fails.
pub fn apply_entries<D: Disk>(
    backend: Backend,
    committer: &mut Committer<D>,
    cluster: Cluster,
    options: apply::Options,
    entries: &[Entry],
) -> Result<Applier, Refusal> {
    let conf_state = cluster.conf_state();
    let applied = backend.consistent_index().index;
    let now = Duration::ZERO;
    let (mut applier, _hub) =
        Applier::restore(backend, options, cluster, conf_state, applied, now)?;
    let mut intake = ApplyQueue::default();
    let mut inputs =
        entries.chunks(knobs::REPLAY_BATCH_ENTRIES.get()).map(|part| Input::Entries(part.to_vec()));
    loop {
        if intake.is_empty() {
            let Some(input) = inputs.next() else { break };
            let unqueued = intake.push(input);
            assert!(unqueued.is_none(), "the intake queues entries");
        }
        let mut output = Output::default();
        match intake.pop(&mut applier, now) {
            Some(input) => applier.handle(input, now, &mut output),
            // Only an urgent compaction can block entries here, and every tick advances it.
            None => applier.tick(now, &mut output),
        }
        while let Some(batch) = output.commit.take().or_else(|| applier.close()) {
            applier.handle(Input::Committed(committer.commit(batch)?), now, &mut output);
        }
    }
    Ok(applier)
}
