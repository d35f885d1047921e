//! Asks and tells Linux which parts of a file its page cache has.

use std::fs::File;
use std::num::NonZeroU64;
use std::ops::Range;

use memmap2::{MmapRaw, UncheckedAdvice};
use rustix::fs::{Advice, fadvise};
use rustix::param::page_size;

/// A file of this size fits on any host, which saves asking.
const SMALL_BYTES: u64 = 32 << 20;

/// See [`Map::fits_in_cache`](crate::Map::fits_in_cache).
pub(super) fn fits(bytes: u64) -> bool {
    if bytes <= SMALL_BYTES {
        return true;
    }
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    if may_be_killed_for_asking(std::env::var_os("INVOCATION_ID").is_some(), &status) {
        return true;
    }
    let host = available_bytes(&std::fs::read_to_string("/proc/meminfo").unwrap_or_default());
    [host, crate::Resources::read().memory_bytes].into_iter().flatten().all(|it| bytes <= it / 2)
}

/// Whether systemd filters the calls of this process, by the text of `/proc/self/status`. Its usual list, `@system-service`, lacks
/// `mincore`, and it ends a process that makes another call. Container runtimes only refuse one.
fn may_be_killed_for_asking(is_unit: bool, status: &str) -> bool {
    let mode = status.lines().find_map(|line| line.strip_prefix("Seccomp:"));
    is_unit && mode.is_none_or(|mode| mode.trim() != "0")
}

/// The memory that is free or a cache, by the text of `/proc/meminfo`.
fn available_bytes(text: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    line.strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
}

/// See [`Map::uncached`](crate::Map::uncached). The range must lie inside the map. If the call is refused, or the process may
/// not write the file, everything counts as cached.
pub(super) fn uncached(map: &MmapRaw, range: Range<usize>) -> Vec<Range<u64>> {
    let page = page_size();
    let mut ranges = Vec::<Range<u64>>::new();
    let start = range.start - range.start % page;
    let mut states = vec![0_u8; (range.end - start).div_ceil(page)];
    let address = map.as_mut_ptr().wrapping_add(start).cast();
    // SAFETY: the call only writes one byte for each page of the range, and `states` has as many.
    if unsafe { libc::mincore(address, range.end - start, states.as_mut_ptr()) } != 0 {
        return ranges;
    }
    for (at, _) in (start..).step_by(page).zip(states).filter(|(_, state)| state & 1 == 0) {
        let from = at.max(range.start) as u64;
        let to = (at + page).min(range.end) as u64;
        match ranges.last_mut() {
            Some(last) if last.end == from => last.end = to,
            _ => ranges.push(from..to),
        }
    }
    ranges
}

/// See [`Map::evict`](crate::Map::evict). The range must lie inside the map.
pub(super) fn evict(map: &MmapRaw, file: &File, range: Range<usize>) {
    let start = range.start - range.start % page_size();
    // The cache keeps a page for as long as it is mapped.
    // SAFETY: the map is shared, so the next access finds the same bytes in the file.
    let _ =
        unsafe { map.unchecked_advise_range(UncheckedAdvice::DontNeed, start, range.end - start) };
    drop_clean(file, start as u64..range.end.next_multiple_of(page_size()) as u64);
}

/// Evicts the pages that are neither mapped nor waiting to be written.
pub(crate) fn drop_clean(file: &File, range: Range<u64>) {
    if let Some(len) = NonZeroU64::new(range.end - range.start) {
        let _ = fadvise(file, range.start, Some(len), Advice::DontNeed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_larger_than_the_memory_does_not_fit() {
        let text = "MemFree:  10 kB\nMemAvailable:   2048 kB\nBuffers: 3 kB\n";
        assert_eq!((available_bytes(text), available_bytes("")), (Some(2 << 20), None));
        let status = std::fs::read_to_string("/proc/self/status").expect("the status");
        let is_unit = std::env::var_os("INVOCATION_ID").is_some();
        assert_eq!(fits(1 << 60), may_be_killed_for_asking(is_unit, &status));
        assert!(fits(SMALL_BYTES));
    }

    #[test]
    fn a_unit_with_a_filter_does_not_ask() {
        let [plain, filtered] =
            [0, 2].map(|mode| format!("Seccomp:\t{mode}\nSeccomp_filters:\t0\n"));
        assert!(may_be_killed_for_asking(true, &filtered) && may_be_killed_for_asking(true, ""));
        assert!(!may_be_killed_for_asking(true, &plain));
        assert!(!may_be_killed_for_asking(false, &filtered));
    }
}
