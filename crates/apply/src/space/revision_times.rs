//! Tracks which revisions are older than a retention period, for both kinds of time-based
//! compaction.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _};

/// Times at which this member had applied a revision. A member that is behind, or has just started,
/// underestimates the age of revisions.
#[derive(Debug, Default)]
pub(crate) struct RevisionTimes {
    retention: Duration,
    step: Duration,
    /// Oldest first. Only the first can be older than the retention.
    samples: VecDeque<Sample>,
    /// How far the times of the samples are ahead of the caller's clock, which may have begun after
    /// the oldest sample.
    offset: Duration,
}

/// The revision that the store had at some time.
#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Duration,
    revision: i64,
}

impl RevisionTimes {
    /// Sets the retention, and the time between two samples.
    pub(crate) fn configure(&mut self, retention: Duration, step: Duration) {
        self.retention = retention;
        self.step = step;
    }

    pub(crate) fn step(&self) -> Duration {
        self.step
    }

    /// When [`RevisionTimes::record`] takes the next sample.
    pub(crate) fn next_sample(&self) -> Duration {
        self.samples
            .back()
            .map_or(Duration::ZERO, |last| (last.at + self.step).saturating_sub(self.offset))
    }

    pub(crate) fn record(&mut self, now: Duration, revision: i64) {
        if now >= self.next_sample() {
            self.samples.push_back(Sample { at: now + self.offset, revision });
        }
        while self.samples.get(1).is_some_and(|next| self.age(next.at, now) >= self.retention) {
            self.samples.pop_front();
        }
    }

    /// The newest known revision that existed a whole retention period ago.
    pub(crate) fn expired(&self, now: Duration) -> Option<i64> {
        let Sample { at, revision } = self.samples.front()?;
        (self.age(*at, now) >= self.retention).then_some(*revision)
    }

    fn age(&self, sampled_at: Duration, now: Duration) -> Duration {
        (now + self.offset).saturating_sub(sampled_at)
    }

    /// Encodes the cluster's ID, the age in milliseconds and the revision of each sample, and a
    /// checksum.
    pub(crate) fn save(&self, cluster_id: u64, now: Duration) -> Vec<u8> {
        let mut record = cluster_id.to_be_bytes().to_vec();
        for &Sample { at, revision } in &self.samples {
            record.put_u64(self.age(at, now).as_millis() as u64);
            record.put_i64(revision);
        }
        record.put_u32(crc32c::crc32c(&record));
        record
    }

    /// Loads the saved samples that belong to this cluster and are not beyond the `current`
    /// revision. Returns false for a corrupted record. The downtime does not count, so that a wrong
    /// wall clock cannot shorten the history.
    pub(crate) fn resume(
        &mut self,
        record: &[u8],
        cluster_id: u64,
        current: i64,
        now: Duration,
    ) -> bool {
        let Some((mut rest, checksum)) = record.split_last_chunk() else { return false };
        if crc32c::crc32c(rest) != u32::from_be_bytes(*checksum) {
            return false;
        }
        if rest.try_get_u64() != Ok(cluster_id) {
            return true;
        }
        self.samples.clear();
        while let Ok(age) = rest.try_get_u64().map(Duration::from_millis)
            && let Ok(revision) = rest.try_get_i64()
            && revision <= current
        {
            // The first sample is the oldest.
            self.offset = self.offset.max(age);
            self.samples.push_back(Sample { at: now + self.offset - age, revision });
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const CLUSTER: u64 = 7;

    fn started() -> RevisionTimes {
        let mut times = RevisionTimes::default();
        times.configure(48 * HOUR, 6 * HOUR);
        times
    }

    /// One revision is written in each hour.
    #[test]
    fn daily_restarts_change_no_age() {
        let mut steady = started();
        let mut restarted = started();
        for hour in 0..200 {
            let uptime = hour % 23 * HOUR;
            if uptime.is_zero() {
                let record = restarted.save(CLUSTER, 23 * HOUR);
                restarted = started();
                assert!(restarted.resume(&record, CLUSTER, hour.into(), uptime));
            }
            steady.record(hour * HOUR, hour.into());
            restarted.record(uptime, hour.into());
            assert_eq!(restarted.expired(uptime), steady.expired(hour * HOUR));
        }
        assert_eq!(steady.expired(199 * HOUR), Some(150));
    }

    #[test]
    fn a_record_that_is_corrupted_or_of_other_data_expires_nothing() {
        let mut times = started();
        times.record(Duration::ZERO, 10);
        let record = times.save(CLUSTER, 48 * HOUR);
        let expired = |record: &[u8], cluster_id, revision| {
            let mut times = started();
            times.resume(record, cluster_id, revision, Duration::ZERO);
            times.expired(Duration::ZERO)
        };
        assert_eq!(expired(&record, CLUSTER, 10), Some(10));
        assert_eq!(expired(&record, CLUSTER + 1, 10), None);
        assert_eq!(expired(&record, CLUSTER, 9), None);
        for length in 0..record.len() {
            assert_eq!(expired(&record[..length], CLUSTER, 10), None);
        }
    }
}
