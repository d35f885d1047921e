//! A cache of recent range responses, which serves serializable reads.
//!
//! DIFF(etcd): a response is only used for the token that it was read with, and only for
//! [`AGE_MAX`]. etcd's proxy gives it to every user, and keeps it until the key is written through
//! the same proxy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::request::RangeRequestRef;
use api::wire::Encode as _;
use bytes::Bytes;

use super::key_range::KeyRange;

/// The TTL of a cached response. A change to keys or permissions that bypasses this proxy can go
/// unnoticed for this long.
pub(super) const AGE_MAX: Duration = Duration::from_secs(1);
/// How long an entry waits for a response, whose read may have been cancelled.
const RESERVATION_MAX: Duration = Duration::from_secs(10);
/// etcd's value.
const ENTRIES_MAX: usize = 2048;
const BYTES_MAX: usize = 64 << 20;

/// Identifies a response. Sorted by the first key of the range.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CacheKey {
    range: KeyRange,
    options: Vec<u8>,
    token: Option<Arc<str>>,
}

impl CacheKey {
    pub(super) fn new(request: RangeRequestRef<'_>, token: Option<Arc<str>>) -> Self {
        // The response to a linearizable read also serves serializable ones.
        let options = RangeRequestRef { key: &[], range_end: &[], serializable: false, ..request };
        let range = KeyRange::new(request.key, request.range_end);
        Self { range, options: options.encode_to_vec(), token }
    }

    fn size(&self) -> usize {
        self.range.key.len() + self.range.end.len() + self.token.as_deref().map_or(0, str::len)
    }
}

/// Numbers the reads in the order in which they were sent to a member.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ReadSeq(u64);

struct Entry {
    /// The read that made the entry or filled it last. Responses to earlier reads are not stored,
    /// because a write may have overtaken them.
    seq: ReadSeq,
    response: Option<Bytes>,
    /// When the response arrived.
    filled_at: Instant,
    /// When the entry is removed.
    expires_at: Instant,
}

impl Entry {
    fn is_fresh(&self, now: Instant) -> bool {
        now - self.filled_at < AGE_MAX
    }

    fn size(&self) -> usize {
        self.response.as_ref().map_or(0, Bytes::len)
    }
}

/// A full cache accepts no new entries until old ones expire.
#[derive(Default)]
pub(super) struct Cache {
    /// Reads of single keys, which a write finds without a scan.
    keys: BTreeMap<CacheKey, Entry>,
    ranges: BTreeMap<CacheKey, Entry>,
    /// Invariant: the size of all queries and responses.
    bytes: usize,
    last_seq: u64,
}

impl Cache {
    pub(super) fn len(&self) -> usize {
        self.keys.len() + self.ranges.len()
    }

    pub(super) fn get(&mut self, cache_key: &CacheKey, now: Instant) -> Option<Bytes> {
        self.table(cache_key).get(cache_key).filter(|entry| entry.is_fresh(now))?.response.clone()
    }

    /// Announces a read, so that a write before its response can invalidate it.
    pub(super) fn reserve(&mut self, cache_key: &CacheKey, now: Instant) -> ReadSeq {
        self.last_seq += 1;
        let seq = ReadSeq(self.last_seq);
        let expires_at = now + RESERVATION_MAX;
        let has_capacity = self.len() < ENTRIES_MAX && self.bytes + cache_key.size() <= BYTES_MAX;
        if let Some(entry) = self.table(cache_key).get_mut(cache_key) {
            entry.expires_at = expires_at;
        } else if has_capacity {
            let entry = Entry { seq, response: None, filled_at: now, expires_at };
            self.table(cache_key).insert(cache_key.clone(), entry);
            self.bytes += cache_key.size();
        }
        seq
    }

    /// Stores the outcome of a read. A failure (`None`) removes the earlier response, since it may
    /// be a denial.
    pub(super) fn fill(
        &mut self,
        cache_key: &CacheKey,
        seq: ReadSeq,
        response: Option<&Bytes>,
        now: Instant,
    ) {
        let response = response.filter(|response| self.bytes + response.len() <= BYTES_MAX);
        let new =
            Entry { seq, response: response.cloned(), filled_at: now, expires_at: now + AGE_MAX };
        if let Some(entry) = self.table(cache_key).get_mut(cache_key)
            && entry.seq <= seq
        {
            let added = new.size();
            let removed = std::mem::replace(entry, new).size();
            self.bytes = self.bytes + added - removed;
        }
    }

    /// Removes the entries that have a key in `range`.
    pub(super) fn invalidate(&mut self, range: &KeyRange) {
        let first = KeyRange { key: range.key.clone(), end: Bytes::new() };
        let first = CacheKey { range: first, ..CacheKey::default() };
        while let Some((cache_key, entry)) = self.keys.range(&first..).next()
            && !range.ends_before(&cache_key.range.key)
        {
            self.bytes -= cache_key.size() + entry.size();
            self.keys.remove(&cache_key.clone());
        }
        self.bytes -= remove(&mut self.ranges, |cache_key, _| cache_key.range.overlaps(range));
    }

    pub(super) fn expire(&mut self, now: Instant) {
        for table in [&mut self.keys, &mut self.ranges] {
            self.bytes -= remove(table, |_, entry| entry.expires_at <= now);
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Self { last_seq: self.last_seq, ..Self::default() };
    }

    fn table(&mut self, cache_key: &CacheKey) -> &mut BTreeMap<CacheKey, Entry> {
        if cache_key.range.end.is_empty() { &mut self.keys } else { &mut self.ranges }
    }
}

/// Removes the selected entries, and returns their size.
fn remove(
    table: &mut BTreeMap<CacheKey, Entry>,
    selects: impl Fn(&CacheKey, &Entry) -> bool,
) -> usize {
    let mut bytes = 0;
    table.retain(|cache_key, entry| {
        let is_selected = selects(cache_key, entry);
        bytes += if is_selected { cache_key.size() + entry.size() } else { 0 };
        !is_selected
    });
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache_key(key: &str, end: &str) -> CacheKey {
        CacheKey { range: KeyRange::new(key.as_bytes(), end.as_bytes()), ..CacheKey::default() }
    }

    fn filled_at(queries: &[CacheKey], now: Instant) -> Cache {
        let mut cache = Cache::default();
        for cache_key in queries {
            let seq = cache.reserve(cache_key, now);
            cache.fill(cache_key, seq, Some(&"response".into()), now);
        }
        cache
    }

    #[test]
    fn a_write_removes_the_reads_that_it_overlaps() {
        let now = Instant::now();
        let reads =
            [cache_key("a", ""), cache_key("b", ""), cache_key("a", "b"), cache_key("b", "\0")];
        for (write, retained) in [
            (cache_key("a", ""), [false, true, false, true]),
            (cache_key("b", ""), [true, false, true, false]),
            (cache_key("a", "b"), [false, true, false, true]),
            (cache_key("a1", "\0"), [true, false, false, false]),
        ] {
            let mut cache = filled_at(&reads, now);
            cache.invalidate(&write.range);
            assert_eq!(reads.each_ref().map(|read| cache.get(read, now).is_some()), retained);
        }
    }

    #[test]
    fn a_response_that_a_write_overtook_is_not_stored() {
        let mut cache = Cache::default();
        let read = cache_key("a", "");
        let now = Instant::now();
        let stale_seq = cache.reserve(&read, now);
        cache.invalidate(&read.range);
        cache.reserve(&read, now);
        cache.fill(&read, stale_seq, Some(&"old".into()), now);
        assert_eq!(cache.get(&read, now), None);
    }

    #[test]
    fn the_response_of_a_distant_member_is_used_as_long_as_any_other() {
        let mut cache = Cache::default();
        let [read, cancelled] = [cache_key("a", ""), cache_key("b", "")];
        let sent = Instant::now();
        let seq = cache.reserve(&read, sent);
        cache.reserve(&cancelled, sent);
        let arrived = sent + 3 * AGE_MAX;
        cache.expire(arrived);
        cache.fill(&read, seq, Some(&"response".into()), arrived);
        assert!(cache.get(&read, arrived + AGE_MAX / 2).is_some());
        assert_eq!(cache.get(&read, arrived + AGE_MAX), None);
        cache.expire(sent + RESERVATION_MAX);
        assert_eq!((cache.len(), cache.bytes), (0, 0));
    }

    #[test]
    fn entries_are_limited_in_number_age_and_user() {
        let now = Instant::now();
        let reads: Vec<_> = (0..=ENTRIES_MAX).map(|key| cache_key(&key.to_string(), "")).collect();
        let mut cache = filled_at(&reads, now);
        assert_eq!(cache.len(), ENTRIES_MAX);
        assert!(cache.get(&reads[0], now).is_some());
        assert_eq!(cache.get(&CacheKey { token: Some("t".into()), ..reads[0].clone() }, now), None);
        assert_eq!(cache.get(&reads[0], now + AGE_MAX), None);
        cache.expire(now + AGE_MAX);
        assert_eq!((cache.len(), cache.bytes), (0, 0));
    }
}
