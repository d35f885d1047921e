//! What a [failover](crate::takeover) does to the files of a standby.
//!
//! The running member only records the plan. At its next startup it quarantines the old files, and
//! creates those of the new cluster. The record tracks the progress, and each stage can be retried
//! after a crash.

mod preflight;
mod rebuild;
mod state_files;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use datadir::survey::{Access, NewerVersion, Refusal};
use datadir::{DataDir, StateFile};
use known_bugs::known_bug;
use platform::{Disk, File, Open};
use serde::{Deserialize, Serialize};

use crate::takeover::Plan;

/// Why a failover cannot be recorded or carried out.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The disk has failed.
    #[error(transparent)]
    Disk(#[from] io::Error),
    /// The new WAL cannot be written.
    #[error(transparent)]
    Log(#[from] wal::Error),
    /// The database cannot be read or written.
    #[error(transparent)]
    Backend(#[from] backend::Error),
    /// The members in the database are corrupted.
    #[error(transparent)]
    Members(#[from] cluster::RestoreError),
    /// The keys in the database are corrupted.
    #[error(transparent)]
    Store(#[from] mvcc::Error),
    /// The database has this revision, which is not the one of the plan.
    #[error("the database is at revision {0}, which is not what the takeover has promised to keep")]
    Revision(i64),
    /// The record cannot be decoded.
    #[error("{} is damaged. If the takeover was complete, remove that file", .0.display())]
    Record(PathBuf),
    /// The disk of this directory lacks this many free bytes.
    #[error("{} needs {} free bytes, since the old files are kept", .0.display(), .1)]
    NoRoom(PathBuf, u64),
    /// This file or directory cannot be written to.
    #[error("cannot write to {}: {}", .0.display(), .1)]
    Unwritable(PathBuf, io::Error),
    /// The files in this directory cannot be quarantined, because it is a mount point or a link to
    /// another disk.
    #[error(
        "{} is on another disk than the folder member, which is to keep its old files. Mount a disk for the log outside of that folder, and name it in --wal-dir",
        .0.display()
    )]
    OtherDisk(PathBuf),
    /// The data directory has been replaced under the running member.
    #[error("{} is not the database that the member runs on. Put its data directory back", .0.display())]
    OtherDatabase(PathBuf),
    /// A newer release has run on the files.
    #[error("{}", Refusal::Newer(*.0))]
    Newer(NewerVersion),
    /// The database is locked.
    #[error("another process uses the data directory")]
    InUse,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Stage {
    /// The files that are in place belong to the old cluster.
    Accepted,
    /// The old files are quarantined, and those in place are incomplete.
    #[serde(rename = "set_aside")]
    Quarantined,
    /// The member may run in the new cluster.
    Complete,
}

#[derive(Debug, Serialize, Deserialize)]
struct Record {
    stage: Stage,
    member_id: u64,
    plan: Plan,
}

/// The files of a member that may be a standby.
#[derive(Clone, Debug)]
pub struct StandbyFiles<D>(pub DataDir<D>);

impl<D: Disk> StandbyFiles<D> {
    /// Records a plan that the member has accepted. On the source, the database file must be at the
    /// revision that the plan keeps.
    ///
    /// # Errors
    /// If the disk fails. The plan may be recorded anyway, so the member must restart in any case.
    pub fn accept(&self, member_id: u64, plan: &Plan) -> Result<(), Error> {
        self.save(&Record { stage: Stage::Accepted, member_id, plan: plan.clone() })
    }

    /// Carries out what is left of the recorded failover, and returns its plan. Every start begins
    /// with this. `progress` gets the bytes of the database that are copied.
    ///
    /// # Errors
    /// See [`Error`]. The member must not start then.
    pub fn complete(
        &self,
        options: wal::Options,
        progress: impl FnMut(u64),
    ) -> Result<Option<Plan>, Error> {
        let Some(record) = self.load()? else { return Ok(None) };
        if record.stage == Stage::Complete {
            return Ok(Some(record.plan));
        }
        let newer = self.0.try_lock(Access::Read).ok().and_then(|locked| locked.newer_version());
        if let Some(newer) = newer {
            return Err(Error::Newer(newer));
        }
        let quarantine = quarantine_name(&record.plan);
        let old_database =
            self.0.disk.open(&self.old_database_path(&record.plan)?, Open::ReadWrite)?;
        if !old_database.try_lock()? {
            return Err(Error::InUse);
        }
        let _old_wal = wal::lock(&self.0.disk, &self.0.wal_dir)?;
        // Another process may have advanced the failover before the lock was taken.
        let mut record = self.load()?.ok_or(Error::InUse)?;
        if known_bug!("failover-overwrites-old-files") && record.stage == Stage::Accepted {
            // The new stage is not persisted.
            self.0.quarantine_all(&quarantine)?;
            record.stage = Stage::Quarantined;
        }
        if record.stage == Stage::Accepted {
            self.0.quarantine_all(&quarantine)?;
            record.stage = Stage::Quarantined;
            self.save(&record)?;
        }
        if record.stage == Stage::Quarantined {
            self.0.discard_data()?;
            match record.member_id == record.plan.source {
                true => rebuild::source(&self.0, &old_database, &record.plan, options, progress)?,
                false => rebuild::follower(&self.0, record.member_id, &record.plan, options)?,
            }
            record.stage = Stage::Complete;
            self.save(&record)?;
        }
        Ok(Some(record.plan))
    }

    /// The database of the old cluster, if the next start will carry out a failover. The files in
    /// place may then be incomplete.
    ///
    /// # Errors
    /// If the record is corrupted, or the disk fails.
    pub fn unfinished_failover(&self) -> Result<Option<PathBuf>, Error> {
        let record = self.load()?.filter(|record| record.stage != Stage::Complete);
        Ok(record.map(|record| self.old_database_path(&record.plan)).transpose()?)
    }

    /// The directory in which a failover keeps the old files.
    pub fn aside(&self, plan: &Plan) -> PathBuf {
        self.0.member_dir().join(quarantine_name(plan))
    }

    /// Records that the member has all writes from before this time since the Unix epoch.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn note_current(&self, time: Duration) -> io::Result<()> {
        self.0.replace(StateFile::CurrentAt, time.as_secs().to_string().as_bytes())
    }

    /// The last time that was [recorded](Self::note_current), if it can be read.
    pub fn current_at(&self) -> Option<Duration> {
        let bytes = self.0.read(StateFile::CurrentAt).ok()??;
        str::from_utf8(&bytes).ok()?.parse().ok().map(Duration::from_secs)
    }

    fn old_database_path(&self, plan: &Plan) -> io::Result<PathBuf> {
        let moved = self.0.quarantined_database_path(&quarantine_name(plan));
        Ok(if self.0.disk.exists(&moved)? { moved } else { self.0.database_path() })
    }

    fn load(&self) -> Result<Option<Record>, Error> {
        if !self.0.has(StateFile::Failover) {
            return Ok(None);
        }
        let bytes = self.0.read(StateFile::Failover)?.unwrap_or_default();
        match serde_json::from_slice::<Record>(&bytes) {
            Ok(record) if record.plan.is_valid() => Ok(Some(record)),
            _ => Err(Error::Record(self.0.state_path(StateFile::Failover))),
        }
    }

    fn save(&self, record: &Record) -> Result<(), Error> {
        let json = serde_json::to_vec(record).expect("numbers and text can be written");
        Ok(self.0.replace(StateFile::Failover, &json)?)
    }
}

fn quarantine_name(plan: &Plan) -> String {
    format!("before-takeover-{:x}", plan.cluster_id)
}
