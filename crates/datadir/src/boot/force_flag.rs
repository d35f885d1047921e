//! Makes `--force-new-cluster` act once, however long it stays in the settings.
//!
//! A state file records that the last start had the flag. No other file can show that: the WAL is
//! purged, a leader's snapshot replaces the database, and only self-healing keeps a journal. Nor
//! does any of them show a start without the flag. Some starts are a
//! [repetition](super::repetition), for which the file is removed.
//!
//! DIFF(etcd): etcd removes the other members at each start with the flag.

use std::io;

use known_bugs::known_bug;
use platform::Disk;

use super::start::Start;
use crate::{DataDir, StateFile};

/// What `--force-new-cluster` means for a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForceFlag {
    /// It is not set.
    Unset,
    /// It is set, and was not at the last start.
    New,
    /// It is left over from the last start, and is ignored.
    Spent,
}

impl ForceFlag {
    /// Compares the flag with that of the last start.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn read<D: Disk>(dir: &DataDir<D>, is_set: bool) -> io::Result<Self> {
        if !is_set {
            return Ok(Self::Unset);
        }
        if known_bug!("force-new-cluster-repeats") {
            return Ok(Self::New);
        }
        Ok(if dir.read(StateFile::Forced)?.is_some() { Self::Spent } else { Self::New })
    }

    /// How the member starts if only the flag decides.
    #[must_use]
    pub fn start(self) -> Start {
        if self == Self::New { Start::Forced } else { Start::Ordinary }
    }

    /// Records the flag for the next start, also if there was no data to force. Must be called
    /// after [`Opened::resume`](super::Opened::resume), and before the member runs. After a crash
    /// in between, the member is still alone, so forcing it again changes nothing.
    ///
    /// # Errors
    /// If the disk fails. The member must not run then.
    pub fn record<D: Disk>(self, dir: &DataDir<D>) -> io::Result<()> {
        match self {
            Self::New => return dir.replace(StateFile::Forced, &[]),
            Self::Unset if dir.has(StateFile::Forced) => {
                // A file that stays only makes a later start ignore the flag, and say so.
                let _ = Self::forget(dir);
            }
            Self::Unset | Self::Spent => {}
        }
        Ok(())
    }

    /// Removes the record of the last start's flag.
    pub(super) fn forget<D: Disk>(dir: &DataDir<D>) -> io::Result<()> {
        dir.disk.remove(&dir.state_path(StateFile::Forced))?;
        dir.disk.sync_dir_if_possible(&dir.member_dir())
    }
}
