//! The stages that write to the disk: the WAL, the database, and snapshots from other members.

use std::collections::BTreeSet;
use std::path::Path;

use apply::Input;
use backend::DefragProgress;
use platform::Disk as _;
use raft::Message;
use replica::{Event, Persist};

use super::{CommitInput, DiskInput, Exit, Process, disk_error, invariants};
use crate::observer::Observer;

impl Process {
    /// Removes the oldest WAL segments and snapshots if there are too many, as the disk thread
    /// does.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn purge(&mut self) -> Result<(), Exit> {
        let Self { disk, wal_dir, retention, settings, .. } = &*self;
        let purge = || {
            let unlimited = disk.capacity().is_none().then_some(u64::MAX);
            let free_bytes = disk.free_bytes(wal_dir).or(unlimited);
            retention.purge(disk, wal_dir, settings.keep_files, settings.segment_bytes, free_bytes)
        };
        while purge().map_err(disk_error)?.has_more {}
        let snapshot_index = self.log.log.snapshot_index();
        self.log.snapshotter.purge(self.settings.keep_files, snapshot_index).map_err(disk_error)?;
        Ok(())
    }

    /// The index of the last snapshot that the WAL has recorded.
    pub(crate) fn snapshot_index(&self) -> u64 {
        self.log.log.snapshot_index()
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
    /// the transfer breaks off in the middle.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn receive_snapshot(
        &mut self,
        message: Message,
        database: &[u8],
        unique_id: u64,
        is_truncated: bool,
    ) -> Result<(), Exit> {
        let index = message.snapshot.as_ref().map_or(0, |snapshot| snapshot.metadata.index);
        let mut file = self.log.snapshotter.receive_db(index, unique_id).map_err(disk_error)?;
        let parts = database.chunks(32 << 10);
        let count = parts.len();
        for part in parts.take(if is_truncated { count / 2 } else { count }) {
            file.write(part).map_err(disk_error)?;
        }
        if is_truncated {
            file.abort();
            return Ok(());
        }
        file.finish().map_err(disk_error)?;
        self.events.push_back(Event::Peer(message));
        Ok(())
    }

    pub(super) fn run_disk(&mut self, batch: usize) -> Result<(), Exit> {
        let is_log_short = self.disk_guard.is_log_short();
        if let Some(is_short) = is_log_short {
            self.log.log.defer_next(is_short).map_err(disk_error)?;
        }
        let mut merged = Persist::default();
        for input in self.disk_queue.drain(..batch.min(self.disk_queue.len())) {
            let barrier = match input {
                DiskInput::Persist(persist) => match merged.merge(persist) {
                    None => continue,
                    Some(barrier) => Ok(barrier),
                },
                DiskInput::SaveSnapshot(snapshot) => Err(snapshot),
                DiskInput::ReadLog(follower, lookup) => {
                    let excerpt = lookup.read(&self.disk, &self.wal_dir).unwrap_or_default().into();
                    self.events.push_back(Event::LogRead {
                        follower,
                        index: lookup.first.index,
                        excerpt,
                    });
                    continue;
                }
            };
            let responses = self.log.append(std::mem::take(&mut merged)).map_err(disk_error)?;
            self.events.push_back(Event::Persisted(responses));
            match barrier {
                Ok(persist) => merged = persist,
                Err(snapshot) => self.log.save_snapshot(&snapshot).map_err(disk_error)?,
            }
        }
        let responses = self.log.append(merged).map_err(disk_error)?;
        self.events.push_back(Event::Persisted(responses));
        if is_log_short.is_none() {
            self.log.log.prepare_next().map_err(disk_error)?;
        }
        Ok(())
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
                    let path = self
                        .log
                        .snapshotter
                        .db_path(snapshot.metadata.index)
                        .map_err(disk_error)?;
                    let options = self.applier.backend().options().clone();
                    let mut backend = self.committer.install(&path, options).map_err(disk_error)?;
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
