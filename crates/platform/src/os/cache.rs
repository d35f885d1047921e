//! Queries and evicts a file's pages in the Linux page cache.

use std::fs::File;
use std::num::NonZeroU64;
use std::ops::Range;

use memmap2::{MmapRaw, UncheckedAdvice};
use rustix::fs::{Advice, fadvise};
use rustix::param::page_size;

/// A file of this size fits on any host, so no query is needed.
const SMALL_BYTES: u64 = 32 << 20;

/// See [`Map::fits_in_cache`](crate::Map::fits_in_cache).
pub(super) fn fits(bytes: u64) -> bool {
    if bytes <= SMALL_BYTES {
        return true;
    }
    if may_be_killed_for_mincore() {
        return true;
    }
    let host_available_bytes =
        available_bytes(&std::fs::read_to_string("/proc/meminfo").unwrap_or_default());
    [host_available_bytes, crate::Resources::read().memory_bytes]
        .into_iter()
        .flatten()
        .all(|limit| bytes <= limit / 2)
}

/// Whether a seccomp filter may kill this process for calling `mincore`.
fn may_be_killed_for_mincore() -> bool {
    let [self_status, init_status] = ["/proc/self/status", "/proc/1/status"]
        .map(|path| std::fs::read_to_string(path).unwrap_or_default());
    !is_seccomp_safe(&self_status, &init_status, std::env::var_os("INVOCATION_ID").is_some())
}

/// Whether a process has no seccomp filter, or only a container's, according to its
/// `/proc/PID/status` and that of PID 1.
///
/// A process cannot inspect its own filter. systemd's usual allowlist, `@system-service`, lacks
/// `mincore`, and a violation kills the process. Container runtimes only fail the call, and PID 1
/// has their filter too. A false `is_systemd_unit` proves nothing, because a filter is inherited
/// even if the environment is not.
fn is_seccomp_safe(self_status: &str, init_status: &str, is_systemd_unit: bool) -> bool {
    let Some(mode) = field(self_status, "Seccomp:") else { return false };
    // Linux counts filters only since 5.9. Before that, a unit in a container looks like the
    // container's systemd.
    let is_under_systemd = is_systemd_unit || field(init_status, "Name:") == Some("systemd");
    let is_shared = |name: &str| field(self_status, name) == field(init_status, name);
    mode == "0" || (!is_under_systemd && is_shared("Seccomp:") && is_shared("Seccomp_filters:"))
}

/// The value in the line that begins with `name`.
fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name)).map(str::trim)
}

/// Free memory plus caches, parsed from `/proc/meminfo`.
fn available_bytes(text: &str) -> Option<u64> {
    field(text, "MemAvailable:")?.strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
}

/// See [`Map::uncached`](crate::Map::uncached). The range must lie inside the map. If the call is
/// rejected, or the process may not write the file, everything counts as cached.
pub(super) fn uncached(map: &MmapRaw, range: Range<usize>) -> Vec<Range<u64>> {
    let page_bytes = page_size();
    let mut ranges = Vec::<Range<u64>>::new();
    let start = range.start - range.start % page_bytes;
    let mut residency = vec![0_u8; (range.end - start).div_ceil(page_bytes)];
    let address = map.as_mut_ptr().wrapping_add(start).cast();
    // SAFETY: the call only writes one byte for each page of the range, and `residency` has as
    // many.
    if unsafe { libc::mincore(address, range.end - start, residency.as_mut_ptr()) } != 0 {
        return ranges;
    }
    for (offset, _) in
        (start..).step_by(page_bytes).zip(residency).filter(|(_, state)| state & 1 == 0)
    {
        let from = offset.max(range.start) as u64;
        let to = (offset + page_bytes).min(range.end) as u64;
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

/// Evicts the pages that are neither mapped nor dirty.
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
        assert_eq!(fits(1 << 60), may_be_killed_for_mincore());
        assert!(fits(SMALL_BYTES));
    }

    #[test]
    fn only_the_seccomp_filter_of_a_container_is_safe() {
        let status = |name: &str, filters: u8| {
            let mode = if filters == 0 { 0 } else { 2 };
            format!("Name:\t{name}\nSeccomp:\t{mode}\nSeccomp_filters:\t{filters}\n")
        };
        let uncounted = |name: &str| format!("Name:\t{name}\nSeccomp:\t2\n");
        for (case, self_status, init_status, is_unit, expected) in [
            ("a unit without a filter", status("etcd", 0), status("systemd", 0), true, true),
            ("a container", status("etcd", 1), status("etcd", 1), false, true),
            ("a container with an init", status("etcd", 1), status("tini", 1), false, true),
            ("a container on an old kernel", uncounted("etcd"), uncounted("etcd"), false, true),
            ("a unit", status("etcd", 1), status("systemd", 0), true, false),
            ("a unit through env -i", status("etcd", 1), status("systemd", 0), false, false),
            ("a unit that is process 1", status("etcd", 1), status("etcd", 1), true, false),
            ("a unit that sees no others", status("etcd", 1), String::new(), false, false),
            ("a unit in an old container", uncounted("etcd"), uncounted("systemd"), false, false),
            ("another sandbox", status("etcd", 1), status("init", 0), false, false),
            ("a sandbox in a container", status("etcd", 2), status("tini", 1), false, false),
            ("no /proc", String::new(), String::new(), false, false),
        ] {
            assert_eq!(is_seccomp_safe(&self_status, &init_status, is_unit), expected, "{case}");
        }
    }
}
