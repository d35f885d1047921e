//! Rate-limits the commits of small batches. Even the smallest commit writes a root-to-leaf path of
//! pages and fsyncs twice, so a trickle of writes would wear an SSD several times as much as the
//! WAL does.

use std::time::Duration;

/// A small batch waits at most this long. Under a steady trickle, it is the time between two
/// commits.
pub const SMALL_BATCH_WAIT: Duration = Duration::from_secs(5);
/// A small batch has at most this many records, and covers at most this many entries. A restart
/// applies them again.
pub const SMALL_BATCH_RECORDS: usize = 128;
/// Its values have at most this many bytes. Beyond that, they outweigh the other pages of their
/// commit.
pub const SMALL_BATCH_BYTES: usize = 64 << 10;
/// The burst size: this many batches after startup or an idle period are not delayed. Occasional
/// writes by an operator or a script then reach the database file as soon as in etcd.
pub const PROMPT_BATCHES: u32 = 12;

/// A token bucket for commits. It gains one token per [`SMALL_BATCH_WAIT`], up to
/// [`PROMPT_BATCHES`].
#[derive(Debug, Default)]
pub(crate) struct TokenBucket {
    /// When the bucket will be full again.
    full_at: Duration,
}

impl TokenBucket {
    /// Takes a token for a batch that begins now. Returns how long that batch waits for it, if it
    /// stays small.
    pub(crate) fn take(&mut self, now: Duration) -> Duration {
        // Batches that could not wait leave no debt.
        let deficit = self.full_at.saturating_sub(now).min(SMALL_BATCH_WAIT * PROMPT_BATCHES);
        self.full_at = now + deficit + SMALL_BATCH_WAIT;
        deficit.saturating_sub(SMALL_BATCH_WAIT * (PROMPT_BATCHES - 1))
    }
}
