//! The one reader of a data directory. Startup, self-healing and the tools all take these steps, so
//! they agree about any directory. No step changes a file.
//!
//! ```text
//! DataDir --try_lock--> Locked --survey--> Survey --verdict--> Accepted, or a Refusal
//! ```
//!
//! Only an [`Accepted`] directory can be [opened for a member](crate::boot). To keep a restart
//! fast, a survey reads no keys, and no WAL segment before the newest snapshot. Corruption that is
//! found later, while the state is loaded, becomes a [`Refusal`] as well.

mod lock;
mod newer;
mod refusal;
mod rescue;
mod verdict;
mod wal_contents;

use backend::ConsistentIndex;
use bolt::ReadTx;
use platform::Disk;

pub use self::lock::{Access, Locked};
pub use self::newer::NewerVersion;
pub use self::newer::sets_newer_version;
pub use self::refusal::{Cause, Refusal};
pub use self::rescue::Rescue;
pub use self::verdict::Accepted;
pub(crate) use self::verdict::{CatchUp, Continuation, check_header};
pub use self::wal_contents::WalContents;
use crate::DataDir;
pub use crate::pairing::{Mismatch, SEARCHED_ENTRIES, has_last_write};

/// What the files of a member hold. Each part is read even if the other is corrupted.
#[derive(Debug)]
pub struct Survey<D> {
    /// Where they are.
    pub dir: DataDir<D>,
    /// The database; `None` if it is missing, or its creation was interrupted.
    pub database: Result<Option<ReadTx>, bolt::Error>,
    /// The WAL; `None` if it is missing.
    pub wal: Result<Option<WalContents>, wal::Error>,
}

impl<D: Disk> Locked<D> {
    /// Reads the files.
    pub fn survey(&self) -> Survey<D> {
        Survey::with_database(&self.dir, self.database())
    }

    /// The sign that a newer release has run on the files, for a caller that needs no survey.
    pub fn newer_version(&self) -> Option<NewerVersion> {
        NewerVersion::of_directory(&self.dir, self.database().ok().flatten().as_ref(), None)
    }
}

impl<D: Disk> Survey<D> {
    /// Reads the files as if they had this database, such as one that a tool would put there.
    pub fn with_database(dir: &DataDir<D>, database: Result<Option<ReadTx>, bolt::Error>) -> Self {
        let applied = database.iter().flatten().map(applied_index).next().unwrap_or(0);
        Self { dir: dir.clone(), database, wal: WalContents::read(dir, applied) }
    }

    /// The database, if it opens. Its pages may be corrupted.
    pub fn readable_database(&self) -> Option<&ReadTx> {
        self.database.as_ref().ok()?.as_ref()
    }

    /// The WAL, if it can be read from its newest snapshot on.
    pub fn readable_wal(&self) -> Option<&WalContents> {
        self.wal.as_ref().ok()?.as_ref()
    }
}

/// The consistent index of a database; 0 if it cannot be read.
pub(crate) fn applied_index(file: &ReadTx) -> u64 {
    ConsistentIndex::of_file(file).map_or(0, |applied| applied.index)
}
