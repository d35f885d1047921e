//! The slowest requests of the last hour.

use std::cmp::Reverse;
use std::time::Duration;

use crate::RANKS_MAX;

const HOUR: Duration = Duration::from_secs(3600);
/// Each time slice of this length has its own ranking, so that runners-up are available when old
/// requests expire.
const SLICE_SECONDS: u64 = 300;

/// Keeps descriptions of the slowest requests.
#[derive(Clone, Debug)]
pub struct Slowest<T> {
    /// In the order of their slices.
    requests: Vec<SlowRequest<T>>,
}

#[derive(Clone, Debug)]
struct SlowRequest<T> {
    ended_at: Duration,
    latency: Duration,
    description: T,
}

impl<T> Default for Slowest<T> {
    fn default() -> Self {
        Self { requests: Vec::new() }
    }
}

impl<T> Slowest<T> {
    /// The latency that a request must exceed to be ranked at `now`.
    #[must_use]
    pub fn threshold(&self, now: Duration) -> Duration {
        self.eviction_candidate(now).map_or(Duration::ZERO, |index| self.requests[index].latency)
    }

    /// The quickest request of the current slice, if that is full.
    fn eviction_candidate(&self, now: Duration) -> Option<usize> {
        let slice = |time: Duration| time.as_secs() / SLICE_SECONDS;
        let first = self.requests.len().checked_sub(RANKS_MAX)?;
        if slice(self.requests[first].ended_at) != slice(now) {
            return None;
        }
        (first..self.requests.len()).min_by_key(|index| self.requests[*index].latency)
    }

    /// Adds a request that has ended at `now`, if it is slow enough. `now` must never go back.
    pub fn add(&mut self, now: Duration, latency: Duration, description: T) {
        let request = SlowRequest { ended_at: now, latency, description };
        match self.eviction_candidate(now) {
            Some(index) if self.requests[index].latency < latency => self.requests[index] = request,
            Some(_) => {}
            None => {
                self.requests.retain(|request| request.ended_at + HOUR > now);
                self.requests.push(request);
            }
        }
    }

    /// The slowest requests of all lists in the hour before `now`, the slowest first, with the time
    /// that each took.
    #[must_use]
    pub fn ranking(lists: &[Self], now: Duration) -> Vec<(Duration, &T)> {
        let requests = lists.iter().flat_map(|list| &list.requests);
        let recent = requests.filter(|request| request.ended_at + HOUR > now);
        let mut ranking: Vec<_> = recent.map(|entry| (entry.latency, &entry.description)).collect();
        ranking.sort_by_key(|(latency, _)| Reverse(*latency));
        ranking.truncate(RANKS_MAX);
        ranking
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_requests_stay_for_an_hour_and_are_followed_by_the_next_slowest() {
        let at = Duration::from_secs;
        let millis = Duration::from_millis;
        let mut slowest = Slowest::default();
        let mut first_at = |seconds: std::ops::Range<u64>| {
            for second in seconds.clone() {
                // Requests get quicker from slice to slice, and slower within each.
                let latency = millis(100_000 - second / 300 * 1000 + second % 300);
                if latency > slowest.threshold(at(second)) {
                    slowest.add(at(second), latency, second);
                }
            }
            assert!(slowest.requests.len() <= 13 * RANKS_MAX);
            let ranking = Slowest::ranking(std::slice::from_ref(&slowest), at(seconds.end));
            ranking.iter().map(|(_, second)| **second).collect::<Vec<_>>()
        };
        assert_eq!(first_at(0..3600), (280..300).rev().collect::<Vec<_>>());
        assert_eq!(first_at(3600..3897)[..4], [299, 298, 599, 598]);
        assert_eq!(first_at(3897..9000)[0], 5699);
        assert!(first_at(20_000..20_000).is_empty());
    }
}
