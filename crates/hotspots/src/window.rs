//! A sliding window over the last minute's load, divided into time slices.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::names::truncate_name;
use crate::{Load, Sketch, prefix};

const SLICE_SECONDS: u64 = 5;
/// The slices of a window, including the one that is being filled.
const SLICES: u64 = 12;

/// Samples enter the sketches in batches of this size. One at a time, each would miss the CPU
/// cache.
const BATCH_SAMPLES: usize = 1024;

/// The load over a period, in total and by name.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// The load of all requests.
    pub total: Load,
    /// The load by key.
    pub keys: Sketch,
    /// The load by [`prefix`].
    pub prefixes: Sketch,
    /// The load by client.
    pub clients: Sketch,
}

/// The load of the last 55 to 60 seconds. A clone is cheap, because it shares the finished slices.
#[derive(Clone, Debug, Default)]
pub struct Window {
    /// The finished slices with their indices, the oldest first.
    finished_slices: VecDeque<(u64, Arc<Summary>)>,
    current_slice: Summary,
    current_index: u64,
    /// Samples of the current slice that are not in `current_slice` yet.
    batch: Batch,
}

#[derive(Clone, Debug, Default)]
struct Batch {
    /// The key and the client of each sample.
    names: Vec<u8>,
    samples: Vec<Sample>,
}

/// A sample whose key and client are the next bytes of [`Batch::names`].
#[derive(Clone, Copy, Debug)]
struct Sample {
    key_len: usize,
    client_len: usize,
    load: Load,
}

impl Batch {
    fn add_to(&self, summary: &mut Summary) {
        let mut names = self.names.as_slice();
        for &Sample { key_len, client_len, load } in &self.samples {
            let (key, client);
            (key, names) = names.split_at(key_len);
            (client, names) = names.split_at(client_len);
            summary.total += load;
            summary.clients.add(client, load);
            if !key.is_empty() {
                summary.keys.add(key, load);
                summary.prefixes.add(prefix(key), load);
            }
        }
    }
}

impl Window {
    /// Counts the load of a request. `key` is empty if the request is not about keys.
    pub fn add(&mut self, now: Duration, key: &[u8], client: &[u8], load: Load) {
        if slice_at(now) > self.current_index {
            self.start_slice(now);
        }
        let key = truncate_name(key);
        let client = truncate_name(client);
        self.batch.names.extend_from_slice(key);
        self.batch.names.extend_from_slice(client);
        self.batch.samples.push(Sample { key_len: key.len(), client_len: client.len(), load });
        if self.batch.samples.len() == BATCH_SAMPLES {
            self.flush_batch();
        }
    }

    fn flush_batch(&mut self) {
        self.batch.add_to(&mut self.current_slice);
        self.batch.names.clear();
        self.batch.samples.clear();
    }

    fn start_slice(&mut self, now: Duration) {
        self.flush_batch();
        let mut slice = std::mem::take(&mut self.current_slice);
        for sketch in [&mut slice.keys, &mut slice.prefixes, &mut slice.clients] {
            sketch.finish();
        }
        self.finished_slices.push_back((self.current_index, Arc::new(slice)));
        self.finished_slices.retain(|(index, _)| *index >= oldest_slice(now));
        self.current_index = slice_at(now);
    }

    /// How much time a window covers at `now`.
    #[must_use]
    pub fn length(now: Duration) -> Duration {
        now - Duration::from_secs(oldest_slice(now) * SLICE_SECONDS)
    }
}

fn slice_at(now: Duration) -> u64 {
    now.as_secs() / SLICE_SECONDS
}

fn oldest_slice(now: Duration) -> u64 {
    slice_at(now).saturating_sub(SLICES - 1)
}

impl Summary {
    /// Adds up what these windows cover at `now`.
    #[must_use]
    pub fn of(windows: &[Window], now: Duration) -> Self {
        let mut sum = Self::default();
        for window in windows {
            let finished = window.finished_slices.iter().map(|(index, slice)| (*index, &**slice));
            let mut batch = Self::default();
            window.batch.add_to(&mut batch);
            let current =
                [&window.current_slice, &batch].map(|slice| (window.current_index, slice));
            let slices = finished.chain(current);
            for (_, slice) in slices.filter(|(index, _)| *index >= oldest_slice(now)) {
                sum.total += slice.total;
                sum.keys.merge(&slice.keys);
                sum.prefixes.merge(&slice.prefixes);
                sum.clients.merge(&slice.clients);
            }
        }
        sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Measure;

    #[test]
    fn a_summary_has_the_last_minute_of_all_windows() {
        let at = Duration::from_secs;
        let mut windows = [Window::default(), Window::default()];
        for second in 0..=199 {
            windows[0].add(at(second), b"/a/b/c", b"ann", Load::of_sample(10, 1, 1));
            windows[1].add(at(second), b"", b"bob", Load::of_sample(1, 1, 2));
        }
        assert!(windows[0].finished_slices.len() < SLICES as usize);
        assert_eq!(Window::length(at(199)), at(59));
        let summary = Summary::of(&windows, at(199));
        let ann = Load::of_sample(10, 1, 60);
        let bob = Load::of_sample(1, 1, 120);
        assert_eq!(summary.total.requests, 180);
        assert_eq!(summary.prefixes.ranking(Measure::Time), [(&b"/a/b/"[..], ann)]);
        assert_eq!(summary.clients.ranking(Measure::Bytes), [(&b"ann"[..], ann), (b"bob", bob)]);
        assert_eq!(summary.clients.ranking(Measure::Requests)[0].0, b"bob");
        assert_eq!(Summary::of(&windows, at(254)).total.requests, 15);
        assert_eq!(Summary::of(&windows, at(255)).total, Load::default());
    }
}
