//! Applies the WAL to a database that is older than the newest snapshot.
//!
//! The entries go to a copy, which then replaces the database. So a crash leaves either the old
//! file, for which the proof still holds, or an ordinary data directory.
//!
//! DIFF(etcd): etcd panics on such a database.

use std::path::Path;
use std::time::Duration;

use apply::{Applier, ApplyQueue, Input, Output};
use backend::{Backend, Committer};
use cluster::Cluster;
use platform::{Disk, Open};
use raft::Entry;
use wal::SnapshotRecord;

use super::{Error, Opened};
use crate::{FILE_MODE, pairing};

/// The maximum number of entries in one commit.
const BATCH_ENTRIES: usize = 1000;
/// The maximum number of bytes of records in one transaction of the copy.
const COPY_BYTES: usize = 16 << 20;

impl<D: Disk> Opened<D> {
    /// Applies `entries`, which end at `snapshot`.
    pub(super) fn replay(
        &mut self,
        entries: &[Entry],
        snapshot: &SnapshotRecord,
        options: apply::Options,
    ) -> Result<(), Error> {
        let path = self.files.snap_dir().join("db.tmp.replay");
        let written =
            self.copy_to(&path).and_then(|()| self.apply_to(&path, entries, snapshot, options));
        if written.is_err() {
            // If this fails, too, the next start removes the file.
            let _ = self.files.disk.remove(&path);
        }
        written?;
        self.backend = self.committer.install(&path, self.options.backend.clone())?;
        Ok(())
    }

    /// The copy is fsynced when it is installed.
    fn copy_to(&self, path: &Path) -> Result<(), Error> {
        let disk = &self.files.disk;
        let file = disk.open(path, Open::Truncate(FILE_MODE));
        drop(file.map_err(|source| Error::Folder {
            operation: "open",
            path: path.to_owned(),
            source,
        })?);
        let old = self.committer.view();
        let backend::Options { map_bytes, alloc_bytes, .. } = self.options.backend;
        let options =
            bolt::Options { page_size: old.page_size(), no_sync: true, map_bytes, alloc_bytes };
        let mut copy = bolt::Db::open(disk.clone(), path, options).map_err(backend::Error::Bolt)?;
        Ok(bolt::compact(&old, &mut copy, COPY_BYTES).map_err(backend::Error::Bolt)?)
    }

    fn apply_to(
        &self,
        path: &Path,
        entries: &[Entry],
        snapshot: &SnapshotRecord,
        options: apply::Options,
    ) -> Result<(), Error> {
        let unsynced = backend::Options { no_sync: true, ..self.options.backend.clone() };
        let (backend, mut committer) = Backend::open(self.files.disk.clone(), path, unsynced)?;
        let mut cluster = Cluster::restore(&backend)?;
        cluster.set_max_learners(self.options.max_learners);
        let applied = backend.consistent_index().index;
        let applier = apply_entries(backend, &mut committer, cluster, options, entries)?;
        let members = applier.cluster().members().map(|member| member.id);
        if !members.eq(pairing::members_of(snapshot)) {
            let reason = "a replay of the WAL leads to other members; check --max-learners";
            return Err(Error::DatabaseBehind { applied, snapshot: snapshot.index, reason });
        }
        committer.repeat_commit()?;
        Ok(())
    }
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
) -> Result<Applier, Error> {
    let conf_state = cluster.conf_state();
    let applied = backend.consistent_index().index;
    let now = Duration::ZERO;
    let (mut applier, _hub) =
        Applier::restore(backend, options, cluster, conf_state, applied, now)?;
    let mut intake = ApplyQueue::default();
    let mut inputs = entries.chunks(BATCH_ENTRIES).map(|part| Input::Entries(part.to_vec()));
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
