//! Decides when the pages that no one reads are verified, and remembers the damaged ones.

use std::collections::BTreeMap;
use std::time::Duration;

use bolt::{Hole, Medium, ReadTx, Scrub};
use platform::CachedRead;

/// The first pass begins after this time, since a start has just read the file.
const FIRST_PASS_AFTER: Duration = Duration::from_secs(60);
/// What a step reads at least, so that a small file is soon done.
const STEP_BYTES_MIN: u64 = 256 << 10;
/// What a step reads after a read has met damage.
const HURRIED_STEP_BYTES: u64 = 64 << 20;
/// How often a hole is read again. It ends when the file is replaced.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Reads the whole file from the disk once in each interval, slowly.
#[derive(Debug)]
pub struct Scrubber {
    /// The time between the beginnings of two passes; zero for none.
    interval: Duration,
    next_pass_at: Duration,
    /// The pass under way, and whether it is hurried.
    pass: Option<(Scrub, bool)>,
    /// By bucket and first key.
    holes: BTreeMap<(Vec<Vec<u8>>, Vec<u8>), Hole>,
    recheck_at: Duration,
    bytes: u64,
    passes: u64,
}

impl Scrubber {
    /// The time between two calls of [`Scrubber::step`].
    pub const PAUSE: Duration = Duration::from_secs(1);

    /// A scrubber whose passes begin `interval` apart. With zero, it only follows [`Scrubber::hurry`].
    #[must_use]
    pub fn new(interval: Duration, now: Duration) -> Self {
        Self {
            interval,
            next_pass_at: now + FIRST_PASS_AFTER.min(interval),
            pass: None,
            holes: BTreeMap::new(),
            recheck_at: now,
            bytes: 0,
            passes: 0,
        }
    }

    /// Looks for all damage that reads can meet, quickly. A pass under way begins again after that.
    pub fn hurry(&mut self) {
        if let Some((_, false)) = self.pass.replace((Scrub::new(Medium::Map), true)) {
            self.next_pass_at = Duration::ZERO;
        }
    }

    /// Does what is due, and calls `found` with each hole that was not known, or whose damage has changed. Returns the
    /// reason if the pass may have read a cache instead of the disk.
    pub fn step(
        &mut self,
        file: &ReadTx,
        now: Duration,
        mut found: impl FnMut(&Hole),
    ) -> Option<CachedRead> {
        if now >= self.recheck_at {
            self.recheck_at = now + RECHECK_INTERVAL;
            while let Some(first) = self.holes.first_entry()
                && Scrub::from_hole(Medium::Disk, first.get()).step(file, 0).is_empty()
            {
                first.remove();
            }
        }
        if self.pass.is_none() && now >= self.next_pass_at && !self.interval.is_zero() {
            self.next_pass_at = now.saturating_add(self.interval);
            self.pass = Some((Scrub::new(Medium::Disk), false));
        }
        let (scrub, is_hurried) = self.pass.as_mut()?;
        // A pass takes half of the interval, which leaves time for a file that grows.
        let steps = (self.interval / 2).as_secs() / Self::PAUSE.as_secs();
        let slow = (file.size_in_use() / steps.max(1)).clamp(STEP_BYTES_MIN, HURRIED_STEP_BYTES);
        let before = scrub.bytes();
        for hole in scrub.step(file, if *is_hurried { HURRIED_STEP_BYTES } else { slow }) {
            let place = (hole.bucket.clone(), hole.from.clone());
            let known = self.holes.get(&place).map(|it| &it.damage);
            if known.is_none_or(|it| it.page != hole.damage.page || it.what != hole.damage.what) {
                found(&hole);
            }
            self.holes.insert(place, hole);
        }
        self.bytes += scrub.bytes() - before;
        let cached_read = scrub.take_cached_read();
        if scrub.is_done() {
            self.passes += u64::from(!*is_hurried);
            self.pass = None;
        }
        cached_read
    }

    /// How many pages are known to be damaged.
    #[must_use]
    pub fn damaged_pages(&self) -> usize {
        self.holes.len()
    }

    /// The bytes that all steps have read.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// How many passes have read the whole file from the disk.
    #[must_use]
    pub fn passes(&self) -> u64 {
        self.passes
    }
}
