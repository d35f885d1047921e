//! The stages that write to the disk: the WAL, the database, and snapshots from other members.

use std::collections::BTreeSet;
use std::path::Path;

use apply::Input;
use backend::DefragProgress;
use datadir::origin::Origin;
use datadir::received::{self, Rejection};
use datadir::survey::Refusal;
use datadir::{Installed, LogWriter, Persist, install_database};
use platform::{Disk as _, MemDisk};
use raft::Message;
use replica::{DiskInput, DiskProgress, DiskWriter, Event, Preallocation, PurgeOptions};

use super::boot::files_on;
use super::space::GuardedDisk;
use super::{CommitInput, Exit, Process, Settings, disk_error, invariants};
use crate::observer::Observer;

pub(super) fn disk_writer(
    log: LogWriter<GuardedDisk>,
    disk: &MemDisk,
    settings: &Settings,
) -> DiskWriter<GuardedDisk, MemDisk> {
    let unguarded = files_on(disk.clone());
    let options = PurgeOptions {
        wal_dir: unguarded.wal_dir.clone(),
        segment_bytes: settings.segment_bytes,
        max_wals: settings.keep_files,
        max_snapshots: settings.keep_files,
    };
    DiskWriter::new(log, unguarded.snapshotter(), options)
}

/// What the disk stage has to act on after a run of its writer.
#[derive(Default)]
struct DiskResults {
    events: Vec<Event>,
    saved_snapshot: Option<u64>,
    is_snapshot_postponed: bool,
    /// The server goes on after a failed removal. Here the error stands for a kill at that point.
    failure: Option<wal::Error>,
}

impl DiskResults {
    fn add(&mut self, progress: DiskProgress<'_>) {
        match progress {
            DiskProgress::Persisted { responses, .. } if !responses.is_empty() => {
                self.events.push(Event::Persisted(responses));
            }
            DiskProgress::SnapshotSaved(index) => self.saved_snapshot = Some(index),
            DiskProgress::SnapshotPostponed(_) => self.is_snapshot_postponed = true,
            DiskProgress::RemovalFailed(error) => self.failure = Some(error),
            _ => {}
        }
    }
}

impl Process {
    /// Removes the oldest WAL segments and snapshots if there are too many.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn purge(&mut self) -> Result<(), Exit> {
        loop {
            let unlimited = self.disk.capacity().is_none().then_some(u64::MAX);
            let free_bytes = self.disk.free_bytes(&self.wal_dir).or(unlimited);
            let mut results = DiskResults::default();
            let purged = self.log.purge(&self.disk, free_bytes, &mut |step| results.add(step));
            self.take_results(results)?;
            if !purged.map_err(disk_error)?.has_more {
                return Ok(());
            }
        }
    }

    fn take_results(&mut self, results: DiskResults) -> Result<(), Exit> {
        self.events.extend(results.events);
        if results.is_snapshot_postponed && self.disk_guard.preallocation() == Preallocation::Ahead
        {
            return Err(disk_error("no room for a snapshot"));
        }
        results.failure.map_or(Ok(()), |error| Err(disk_error(error)))
    }

    /// The index of the last snapshot that the WAL has recorded.
    pub(crate) fn snapshot_index(&self) -> u64 {
        self.log.snapshot_index()
    }

    /// The appends that wait for the disk stage.
    pub(crate) fn queued_writes(&self) -> impl Iterator<Item = &Persist> {
        self.disk_queue.iter().filter_map(|input| match input {
            DiskInput::Persist(persist) => Some(persist),
            DiskInput::RecordSnapshot(_) | DiskInput::SaveSnapshot(_) | DiskInput::Retain(_) => {
                None
            }
        })
    }

    /// The indexes of the databases that it has received with snapshots, and still has.
    fn received_databases(&self) -> Vec<u64> {
        let names = self.disk.list(&self.wal_dir.with_file_name("snap"));
        let index = |name: &String| u64::from_str_radix(name.strip_suffix(".snap.db")?, 16).ok();
        names.expect("the folder can be listed").iter().filter_map(index).collect()
    }

    /// If there are more WAL segments or snapshots than the member keeps: the index in the name of
    /// the first file beyond the limit.
    pub(crate) fn surplus_files_since(&self) -> Option<u64> {
        let first_surplus = |dir: &Path, suffix: &str| {
            let names = self.disk.list(dir).expect("the folder can be listed");
            let indexes = names.iter().filter_map(|name| {
                let (_, index) = name.strip_suffix(suffix)?.split_once('-')?;
                u64::from_str_radix(index, 16).ok()
            });
            indexes.collect::<BTreeSet<_>>().into_iter().nth(self.settings.keep_files)
        };
        let snapshot = first_surplus(&self.wal_dir.with_file_name("snap"), ".snap");
        first_surplus(&self.wal_dir, ".wal").into_iter().chain(snapshot).min()
    }

    /// Receives the database of a snapshot in chunks, and then its message. With `is_truncated`,
    /// the transfer breaks off in the middle. Returns the message for Raft.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn receive_snapshot(
        &mut self,
        message: Message,
        handshake: &[u8],
        database: &[u8],
        unique_id: u64,
        is_truncated: bool,
    ) -> Result<Option<Message>, Exit> {
        let index_of =
            |message: &Message| message.snapshot.as_ref().map_or(0, |it| it.metadata.index);
        let file = self.log.snapshotter().receive_db(index_of(&message), unique_id);
        let mut file = file.map_err(disk_error)?;
        let parts = database.chunks(32 << 10);
        let count = parts.len();
        for part in parts.take(if is_truncated { count / 2 } else { count }) {
            file.write(part).map_err(disk_error)?;
        }
        if is_truncated {
            file.abort();
            return Ok(None);
        }
        let files = files_on(self.disk.clone());
        let message = match received::check(&files, file.path(), message) {
            Ok(message) => message,
            Err(Rejection::Database(error @ Refusal::Disk(_))) => return Err(disk_error(error)),
            Err(_) => {
                file.abort();
                return Ok(None);
            }
        };
        if !Origin::survives_snapshot(&files, handshake).map_err(disk_error)? {
            self.origin = None;
        }
        file.set_index(index_of(&message));
        file.finish().map_err(disk_error)?;
        Ok(Some(message))
    }

    pub(super) fn run_disk(&mut self, batch: usize, observer: &mut Observer) -> Result<(), Exit> {
        for (follower, lookup) in self.log_reads.drain(..) {
            let excerpt = lookup.read(&self.disk, &self.wal_dir).unwrap_or_default().into();
            self.events.push_back(Event::LogRead { follower, index: lookup.first.index, excerpt });
        }
        let inputs = self.disk_queue.drain(..batch.min(self.disk_queue.len()));
        let preallocation = self.disk_guard.preallocation();
        let mut results = DiskResults::default();
        self.log.write(inputs, preallocation, &mut |step| results.add(step)).map_err(disk_error)?;
        let saved_snapshot = results.saved_snapshot;
        self.take_results(results)?;
        if let Some(index) = saved_snapshot {
            self.check_released(index, observer);
        }
        if let Some(snapshot) = self.unsaved_snapshots.pop_front() {
            let input = DiskInput::save_file(&files_on(self.disk.clone()).snapshotter(), snapshot);
            self.disk_queue.push_back(input.map_err(disk_error)?);
        }
        Ok(())
    }

    /// Checks that no received database is left behind a snapshot that is saved or installed.
    fn check_released(&self, index: u64, observer: &mut Observer) {
        if let Some(old) = self.received_databases().into_iter().find(|old| *old < index) {
            let id = self.id;
            observer.violation(format!("{id:x} keeps the database of snapshot {old} at {index}"));
        }
    }

    pub(super) fn run_commit(&mut self, batch: usize, observer: &mut Observer) -> Result<(), Exit> {
        for _ in 0..batch {
            let Some(input) = self.commit_inputs.pop_front() else { break };
            let done = match input {
                CommitInput::Commit(batch) => {
                    Input::Committed(self.committer.commit(batch).map_err(disk_error)?)
                }
                CommitInput::Defragment => {
                    // Even a small database takes several steps, with commits and faults between
                    // them.
                    match self.committer.defrag_step(self.committer.view().size() as usize / 64) {
                        Ok(DefragProgress::Finished(done)) => Input::Defragmented(Ok(done)),
                        Err(err) => Input::Defragmented(Err(err.to_string())),
                        Ok(DefragProgress::Copied(_)) => {
                            self.commit_inputs.push_back(CommitInput::Defragment);
                            continue;
                        }
                    }
                }
                CommitInput::Install(snapshot) => {
                    let index = snapshot.metadata.index;
                    let options = self.applier.backend().options().clone();
                    let Installed { mut backend, removal_error } = install_database(
                        &mut self.committer,
                        self.log.snapshotter(),
                        index,
                        options,
                    )
                    .map_err(disk_error)?;
                    removal_error.map_or(Ok(()), |error| Err(disk_error(error)))?;
                    self.check_released(index, observer);
                    self.committer.add_checksums(&mut backend, |_| ()).map_err(disk_error)?;
                    Input::Installed(backend)
                }
            };
            if !matches!(done, Input::Committed(_)) {
                self.checked_records = invariants::CheckedRecords::default();
            }
            let findings = self.checked_records.check(&self.committer.view());
            self.report(findings, observer);
            self.inputs.push_back(done);
        }
        Ok(())
    }
}
