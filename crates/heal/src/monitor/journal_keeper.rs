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

use audit::History;
use cluster::{Cluster, Member};
use platform::Disk;

use crate::HealFiles;
use crate::journal::{Journal, Stage};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// After running for this long, a member forgets its earlier replacements.
const STABLE_AFTER: Duration = Duration::from_secs(60 * 60);

#[derive(Debug)]
pub(super) struct JournalKeeper<D> {
    pub(super) files: HealFiles<D>,
    /// The journal as it should be.
    pub(super) desired: Journal,
    /// The journal that was last read, or written successfully.
    stored: Journal,
    /// Whether the disk may have a journal with a known origin. A write that has failed may have
    /// taken effect.
    may_claim_origin: bool,
    /// The error of the last write, if that has failed.
    error: Option<io::Error>,
    retry_at: Duration,
    /// [`History::rewrites`] at the last update.
    rewrites: u32,
}

impl<D: Disk> JournalKeeper<D> {
    pub(super) fn load(files: HealFiles<D>) -> io::Result<Self> {
        let stored = files.load()?;
        let mut desired = stored.clone();
        desired.meta.wal_dir = Some(files.wal_location());
        Ok(Self {
            files,
            desired,
            may_claim_origin: stored.meta.has_known_origin,
            stored,
            error: None,
            retry_at: Duration::ZERO,
            rewrites: 0,
        })
    }

    pub(super) fn is_provisional_on_disk(&self) -> bool {
        self.stored.meta.is_provisional
    }

    pub(super) fn error(&self) -> Option<&io::Error> {
        self.error.as_ref()
    }

    /// Takes the member's state, and writes the journal if it has changed, or if a retry is due.
    /// Fails only if a known origin cannot be revoked.
    pub(super) fn update(
        &mut self,
        uptime: Duration,
        cluster: &Cluster,
        history: &History,
    ) -> io::Result<()> {
        self.follow(uptime, cluster, history);
        // A journal says that the member has run, which an initial member must not claim before the
        // others know of it.
        if self.desired.stage == Stage::New {
            return Ok(());
        }
        let is_due = if self.error.is_some() {
            uptime >= self.retry_at
        } else {
            self.desired != self.stored
        };
        if is_due {
            self.write(uptime);
        }
        if self.may_claim_origin && !self.desired.meta.has_known_origin {
            self.files.revoke_known_origin()?;
            self.may_claim_origin = false;
        }
        Ok(())
    }

    /// Tests whether the journal is writable. A member that stopped without recording its loss
    /// would restart unchanged.
    pub(super) fn can_record_loss(&mut self, uptime: Duration) -> bool {
        self.write(uptime);
        self.error.is_none()
    }

    fn follow(&mut self, uptime: Duration, cluster: &Cluster, history: &History) {
        let journal = &mut self.desired;
        if history.rewrites() != self.rewrites {
            self.rewrites = history.rewrites();
            journal.meta.has_known_origin = false;
        }
        if !journal.meta.history.has_same_terms(history) {
            journal.meta.history = history.up_to_synced();
        }
        if uptime > STABLE_AFTER {
            journal.attempts = 0;
        }
        if is_local_published(cluster) && !journal.meta.is_provisional {
            journal.advance(Stage::Healthy, cluster);
        }
    }

    fn write(&mut self, uptime: Duration) {
        self.error = self.files.save(&self.desired).err();
        if self.error.is_none() {
            self.stored = self.desired.clone();
            self.may_claim_origin = self.stored.meta.has_known_origin;
        } else {
            self.may_claim_origin |= self.desired.meta.has_known_origin;
            self.retry_at = uptime + RETRY_INTERVAL;
        }
    }
}

/// Whether the member has applied its own name and URLs. Until then, a new member still replays old
/// entries.
fn is_local_published(cluster: &Cluster) -> bool {
    cluster.member(cluster.local_id()).is_some_and(Member::is_published)
}
