//! The checkpoint that preserves the windows of `written=` across a restart.

use std::ops::ControlFlow;
use std::time::Duration;

use backend::Bucket;

use super::account::ExpiringBytes;
use super::accounting::Accounting;
use super::size;
use crate::record::decode;
use crate::{Rev, Store};

/// The cap on one step's bytes when a checkpoint is loaded, so that no sum overflows.
const STEP_BYTES_MAX: u64 = 1 << 40;
/// Encodes an unknown lag in a checkpoint.
const UNKNOWN_LAG: u64 = u64::MAX;

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(UNKNOWN_LAG)
}

fn read_u64(rest: &mut &[u8]) -> Option<u64> {
    let (number, after) = rest.split_first_chunk::<8>()?;
    *rest = after;
    Some(u64::from_be_bytes(*number))
}

/// The position in the write history at which a checkpoint was saved.
struct CheckpointPosition {
    revision: i64,
    /// How long ago the member was last up to date.
    lag: Duration,
}

/// Loads a checkpoint into the accounts. Returns `None` if it is corrupted.
fn load_checkpoint(
    accounting: &mut Accounting,
    checkpoint: &[u8],
    now: Duration,
    unix_time: Duration,
) -> Option<CheckpointPosition> {
    let (mut rest, checksum) = checkpoint.split_last_chunk::<4>()?;
    if crc32c::crc32c(rest) != u32::from_be_bytes(*checksum) {
        return None;
    }
    let downtime = unix_time.saturating_sub(Duration::from_millis(read_u64(&mut rest)?));
    let revision = i64::try_from(read_u64(&mut rest)?).ok()?;
    let lag = Duration::from_millis(read_u64(&mut rest)?).saturating_add(downtime);
    while !rest.is_empty() {
        let length = usize::try_from(read_u64(&mut rest)?).ok()?;
        let (prefix, after) = rest.split_at_checked(length)?;
        rest = after;
        for _ in 0..read_u64(&mut rest)? {
            let remaining = Duration::from_millis(read_u64(&mut rest)?).saturating_sub(downtime);
            let bytes = read_u64(&mut rest)?.min(STEP_BYTES_MAX);
            if remaining.is_zero() {
                continue;
            }
            accounting.update_account(prefix, None, |account| {
                // The rules may have changed.
                if let Some(period) = account.usage.limits.period()
                    && account.prefix() == prefix
                {
                    account.write_window.add(now + remaining.min(period), bytes);
                    account.usage.written += bytes;
                }
            });
        }
    }
    Some(CheckpointPosition { revision, lag })
}

impl Store {
    /// A checkpoint of the bytes that count as written; `None` if no quota limits them. `unix_time`
    /// is on a clock that keeps running while the member is down.
    pub fn save_written(&mut self, now: Duration, unix_time: Duration) -> Option<Vec<u8>> {
        if !self.limits_writes() {
            return None;
        }
        let quotas = &self.reader.shared.quotas;
        self.quota_maintenance.advance_window(quotas, now);
        let accounting = quotas.accounting.read();
        let revision = self.revision().max(accounting.counted_revision).cast_unsigned();
        let header = [millis(unix_time), revision, accounting.lag.map_or(UNKNOWN_LAG, millis)];
        let mut checkpoint: Vec<u8> = header.map(u64::to_be_bytes).concat();
        for account in accounting.accounts().filter(|account| account.write_window.bytes > 0) {
            checkpoint.extend((account.prefix().len() as u64).to_be_bytes());
            checkpoint.extend(account.prefix());
            checkpoint.extend((account.write_window.expiring_bytes.len() as u64).to_be_bytes());
            for ExpiringBytes { expires_at, bytes } in &account.write_window.expiring_bytes {
                checkpoint.extend(millis(expires_at.saturating_sub(now)).to_be_bytes());
                checkpoint.extend(bytes.to_be_bytes());
            }
        }
        let checksum = crc32c::crc32c(&checkpoint);
        checkpoint.extend(checksum.to_be_bytes());
        Some(checkpoint)
    }

    /// Inherits the counters of the store that a snapshot has replaced, which has saved them with
    /// `now` on both clocks. The writes that only the snapshot has do not count, because their age
    /// is not known.
    pub fn inherit_written(&mut self, checkpoint: &[u8], now: Duration) {
        self.reader
            .shared
            .quotas
            .update(|accounting| load_checkpoint(accounting, checkpoint, now, now));
    }

    /// Continues from the checkpoint of the member's last run, once the quotas are set. The writes
    /// since then count as if they had been made when the checkpoint was saved. Returns false if
    /// the checkpoint is needed, but corrupted.
    pub fn resume_written(
        &mut self,
        checkpoint: &[u8],
        now: Duration,
        unix_time: Duration,
    ) -> bool {
        let quotas = &self.reader.shared.quotas;
        if !self.limits_writes() {
            return true;
        }
        let loaded =
            quotas.update(|accounting| load_checkpoint(accounting, checkpoint, now, unix_time));
        let Some(CheckpointPosition { revision, lag }) = loaded else { return false };
        let is_recent = quotas.update(|accounting| {
            accounting.lag = Some(lag);
            accounting.counted_revision = revision;
            accounting.rules.iter().any(|(_, limits)| limits.period() > Some(lag))
        });
        if !is_recent {
            return true;
        }
        // After a crash the database may have newer records than the checkpoint. Reads and the
        // scrub report corruption.
        let from = Rev::first_of(revision.saturating_add(1)).to_key();
        let _ = self.reader.backend.scan(Bucket::Key, &from, b"", 0, |rev_key, record| {
            if let Some((_, false)) = Rev::from_key(rev_key)
                && let Ok(record) = decode(record)
            {
                let size = size(record.key, record.value);
                quotas.update(|accounting| {
                    accounting
                        .update_account(record.key, None, |account| account.record_write(size, lag))
                });
            }
            ControlFlow::Continue(())
        });
        true
    }
}
