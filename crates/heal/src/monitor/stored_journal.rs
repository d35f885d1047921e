//! Keeps the journal of a running member up to date, as far as the disk allows.
//!
//! A stale journal is safe: a crash, or a run without self-healing, leaves one too, and startup
//! completes the history from the WAL. So a failed write is only retried. Two flags are exceptions,
//! since their old values would let a later startup discard data:
//!
//! - Data that the journal calls provisional may be deleted, so it is not served until that flag is
//!   cleared on disk.
//! - A known origin counts as proof that the others have this member's data, so it is revoked in
//!   place.

use std::io;
use std::time::Duration;

use platform::Disk;

use crate::HealFiles;
use crate::journal::Journal;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// What is known about the journal on the disk.
#[derive(Debug)]
pub(super) struct StoredJournal {
    /// The journal that was last read, or written successfully.
    journal: Journal,
    /// Whether the disk may have a journal with a known origin. A write that has failed may have
    /// taken effect.
    may_claim_origin: bool,
    /// The error of the last write, if that has failed.
    error: Option<io::Error>,
    retry_at: Duration,
}

impl StoredJournal {
    pub(super) fn new(journal: Journal) -> Self {
        let may_claim_origin = journal.meta.has_known_origin;
        Self { journal, may_claim_origin, error: None, retry_at: Duration::ZERO }
    }

    pub(super) fn is_provisional(&self) -> bool {
        self.journal.meta.is_provisional
    }

    pub(super) fn error(&self) -> Option<&io::Error> {
        self.error.as_ref()
    }

    /// Writes `desired` if it has changed, or if a retry is due. Fails only if a known origin
    /// cannot be revoked.
    pub(super) fn update<D: Disk>(
        &mut self,
        files: &HealFiles<D>,
        desired: &Journal,
        now: Duration,
    ) -> io::Result<()> {
        let is_due =
            if self.error.is_some() { now >= self.retry_at } else { *desired != self.journal };
        if is_due {
            self.write(files, desired, now);
        }
        if self.may_claim_origin && !desired.meta.has_known_origin {
            files.revoke_known_origin()?;
            self.may_claim_origin = false;
        }
        Ok(())
    }

    /// Writes `desired` at once. [`StoredJournal::error`] has the result.
    pub(super) fn write<D: Disk>(
        &mut self,
        files: &HealFiles<D>,
        desired: &Journal,
        now: Duration,
    ) {
        match files.save(desired) {
            Ok(()) => *self = Self::new(desired.clone()),
            Err(error) => {
                self.may_claim_origin |= desired.meta.has_known_origin;
                self.error = Some(error);
                self.retry_at = now + RETRY_INTERVAL;
            }
        }
    }
}
