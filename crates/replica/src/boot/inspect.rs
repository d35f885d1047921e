//! Compares the WAL with the database before startup changes any file.
//!
//! DIFF(etcd): etcd serves from the database of another cluster.

use std::path::PathBuf;

use backend::Backend;
use platform::Disk;
use raft::{Entry, EntryId};
use wal::{Reading, SnapshotRecord};

use super::restart::newer_database;
use super::{Error, Opened, Options};
use crate::data_dir::DataDir;
use crate::pairing::{Database, Mismatch, StaleDatabase, began_empty};

/// A WAL that matches the database; the argument of [`Opened::open_log`].
#[derive(Debug)]
pub struct Inspection {
    /// The newest snapshot.
    pub(super) snapshot_record: SnapshotRecord,
    /// What has been read after it.
    pub(super) reading: Reading,
    pub(super) catch_up: CatchUp,
    pub(super) began_empty: bool,
}

/// How the database reaches the newest snapshot.
#[derive(Debug)]
pub(super) enum CatchUp {
    NotNeeded,
    /// The member crashed after recording a leader's snapshot, and before installing this database.
    Install(PathBuf),
    Replay(Vec<Entry>),
}

impl Inspection {
    /// How many entries must be replayed because the database is older than the newest snapshot.
    #[must_use]
    pub fn entries_to_replay(&self) -> usize {
        match &self.catch_up {
            CatchUp::Replay(entries) => entries.len(),
            CatchUp::NotNeeded | CatchUp::Install(_) => 0,
        }
    }
}

impl<D: Disk> Opened<D> {
    /// Checks that the WAL and the database belong together. Returns `None` if there is no WAL yet.
    ///
    /// # Errors
    /// See [`Error`]. No file has changed.
    pub fn inspect(&self) -> Result<Option<Inspection>, Error> {
        let disk = &self.files.disk;
        let wal_dir = &self.files.wal_dir;
        let applied = self.backend.consistent_index().index;
        if !wal::exists(disk, wal_dir)? {
            if applied == 0 {
                return Ok(None);
            }
            let db = self.files.database_path();
            return Err(Error::LostLog { wal_dir: wal_dir.clone(), db, applied });
        }
        // The newest `.snap` file usually names the newest record. A database that has reached it
        // needs no older segment.
        let newest_file = self.snapshotter.newest_id().filter(|id| id.index <= applied);
        let (snapshot_records, reading) =
            match newest_file.and_then(|id| Reading::at_newest(disk, wal_dir, id)) {
                Some((snapshot_records, reading)) => (snapshot_records, Some(reading)),
                None => (wal::valid_snapshots(disk, wal_dir)?, None),
            };
        let snapshot_record = snapshot_records.last().cloned().unwrap_or_default();
        let began_empty = began_empty(&self.files, &snapshot_records);
        let inspection = |reading, catch_up| {
            let snapshot_record = snapshot_record.clone();
            Ok(Some(Inspection { snapshot_record, reading, catch_up, began_empty }))
        };
        let is_older = match newer_database(&self.backend, &self.snapshotter, &snapshot_record) {
            Ok(Some(path)) => {
                return inspection(Reading::new(&snapshot_record), CatchUp::Install(path));
            }
            Ok(None) => false,
            Err(wal::Error::NoDbSnapshot) => true,
            Err(error) => return Err(error.into()),
        };
        let database = describe_database(&self.backend)?;
        let reading = match reading {
            Some(reading) => reading,
            None => Reading::at(disk, wal_dir, &snapshot_record)?,
        };
        let replay = reading.replay();
        if database.is_restored_over(&self.files, &snapshot_record, replay) {
            return Err(Error::Foreign(Mismatch::Restored));
        }
        if !is_older {
            if let Some(mismatch) = database.mismatch(disk, wal_dir, &snapshot_records, replay) {
                return Err(Error::Foreign(mismatch));
            }
            let last = replay.entries.last().map_or(snapshot_record.index, |entry| entry.index);
            if applied > last {
                return Err(Error::DatabaseAhead { wal_dir: wal_dir.clone(), applied, last });
            }
            return inspection(reading, CatchUp::NotNeeded);
        }
        let behind_error =
            |reason| Error::DatabaseBehind { applied, snapshot: snapshot_record.index, reason };
        match database.check_stale(disk, wal_dir, &snapshot_records, replay)? {
            StaleDatabase::Replayable(entries) => inspection(reading, CatchUp::Replay(entries)),
            StaleDatabase::Foreign(mismatch) => Err(Error::Foreign(mismatch)),
            StaleDatabase::Gap => Err(behind_error("the WAL lacks entries in between")),
            StaleDatabase::Unproven => {
                Err(behind_error("nothing proves that the WAL continues this database"))
            }
        }
    }
}

/// Whether startup will reject the database as that of another cluster. Other failures are left for
/// startup to report.
pub fn has_foreign_database<D: Disk>(files: &DataDir<D>) -> bool {
    // Opening would create a database that is missing.
    if !files.disk.exists(&files.database_path()).unwrap_or(false) {
        return false;
    }
    let options = Options {
        backend: backend::Options::default(),
        log: wal::Options::default(),
        max_learners: 0,
    };
    let inspected = Opened::open(files, &files.disk, &options).and_then(|opened| opened.inspect());
    matches!(inspected, Err(Error::Foreign(_)))
}

fn describe_database(backend: &Backend) -> Result<Database, cluster::RestoreError> {
    let applied = backend.consistent_index();
    Database::read(backend.reader(), EntryId { term: applied.term, index: applied.index })
}
