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
pub(super) struct Query {
    range: KeyRange,
    options: Vec<u8>,
    token: Option<Arc<str>>,
}

impl Query {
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
pub(super) struct Ticket(u64);

struct Entry {
    /// The read that made the entry or filled it last. Responses to earlier reads are not stored,
    /// because a write may have overtaken them.
    ticket: Ticket,
    response: Option<Bytes>,
    /// When the response arrived.
    filled: Instant,
    /// When the entry is removed.
    expires: Instant,
}

impl Entry {
    fn is_fresh(&self, now: Instant) -> bool {
        now - self.filled < AGE_MAX
    }

    fn size(&self) -> usize {
        self.response.as_ref().map_or(0, Bytes::len)
    }
}

/// A full cache accepts no new entries until old ones expire.
#[derive(Default)]
pub(super) struct Cache {
    /// Reads of single keys, which a write finds without a scan.
    keys: BTreeMap<Query, Entry>,
    ranges: BTreeMap<Query, Entry>,
    /// Invariant: the size of all queries and responses.
    bytes: usize,
    tickets: u64,
}

impl Cache {
    pub(super) fn len(&self) -> usize {
        self.keys.len() + self.ranges.len()
    }

    pub(super) fn get(&mut self, query: &Query, now: Instant) -> Option<Bytes> {
        self.table(query).get(query).filter(|entry| entry.is_fresh(now))?.response.clone()
    }

    /// Announces a read, so that a write before its response can invalidate it.
    pub(super) fn reserve(&mut self, query: &Query, now: Instant) -> Ticket {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        let expires = now + RESERVATION_MAX;
        let has_capacity = self.len() < ENTRIES_MAX && self.bytes + query.size() <= BYTES_MAX;
        if let Some(entry) = self.table(query).get_mut(query) {
            entry.expires = expires;
        } else if has_capacity {
            let entry = Entry { ticket, response: None, filled: now, expires };
            self.table(query).insert(query.clone(), entry);
            self.bytes += query.size();
        }
        ticket
    }

    /// Stores the outcome of a read. A failure (`None`) removes the earlier response, since it may
    /// be a denial.
    pub(super) fn fill(
        &mut self,
        query: &Query,
        ticket: Ticket,
        response: Option<&Bytes>,
        now: Instant,
    ) {
        let response = response.filter(|response| self.bytes + response.len() <= BYTES_MAX);
        let new =
            Entry { ticket, response: response.cloned(), filled: now, expires: now + AGE_MAX };
        if let Some(entry) = self.table(query).get_mut(query)
            && entry.ticket <= ticket
        {
            let added = new.size();
            let removed = std::mem::replace(entry, new).size();
            self.bytes = self.bytes + added - removed;
        }
    }

    /// Removes the entries that have a key in `range`.
    pub(super) fn invalidate(&mut self, range: &KeyRange) {
        let first = KeyRange { key: range.key.clone(), end: Bytes::new() };
        let first = Query { range: first, ..Query::default() };
        while let Some((query, entry)) = self.keys.range(&first..).next()
            && !range.ends_before(&query.range.key)
        {
            self.bytes -= query.size() + entry.size();
            self.keys.remove(&query.clone());
        }
        self.bytes -= remove(&mut self.ranges, |query, _| query.range.overlaps(range));
    }

    pub(super) fn expire(&mut self, now: Instant) {
        for table in [&mut self.keys, &mut self.ranges] {
            self.bytes -= remove(table, |_, entry| entry.expires <= now);
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Self { tickets: self.tickets, ..Self::default() };
    }

    fn table(&mut self, query: &Query) -> &mut BTreeMap<Query, Entry> {
        if query.range.end.is_empty() { &mut self.keys } else { &mut self.ranges }
    }
}

/// Removes the selected entries, and returns their size.
fn remove(table: &mut BTreeMap<Query, Entry>, selects: impl Fn(&Query, &Entry) -> bool) -> usize {
    let mut bytes = 0;
    table.retain(|query, entry| {
        let is_selected = selects(query, entry);
        bytes += if is_selected { query.size() + entry.size() } else { 0 };
        !is_selected
    });
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(key: &str, end: &str) -> Query {
        Query { range: KeyRange::new(key.as_bytes(), end.as_bytes()), ..Query::default() }
    }

    fn filled(queries: &[Query], now: Instant) -> Cache {
        let mut cache = Cache::default();
        for query in queries {
            let ticket = cache.reserve(query, now);
            cache.fill(query, ticket, Some(&"response".into()), now);
        }
        cache
    }

    #[test]
    fn a_write_removes_the_reads_that_it_overlaps() {
        let now = Instant::now();
        let reads = [query("a", ""), query("b", ""), query("a", "b"), query("b", "\0")];
        for (write, kept) in [
            (query("a", ""), [false, true, false, true]),
            (query("b", ""), [true, false, true, false]),
            (query("a", "b"), [false, true, false, true]),
            (query("a1", "\0"), [true, false, false, false]),
        ] {
            let mut cache = filled(&reads, now);
            cache.invalidate(&write.range);
            assert_eq!(reads.each_ref().map(|read| cache.get(read, now).is_some()), kept);
        }
    }

    #[test]
    fn a_response_that_a_write_overtook_is_not_stored() {
        let mut cache = Cache::default();
        let read = query("a", "");
        let now = Instant::now();
        let early = cache.reserve(&read, now);
        cache.invalidate(&read.range);
        cache.reserve(&read, now);
        cache.fill(&read, early, Some(&"old".into()), now);
        assert_eq!(cache.get(&read, now), None);
    }

    #[test]
    fn the_response_of_a_distant_member_is_used_as_long_as_any_other() {
        let mut cache = Cache::default();
        let [read, cancelled] = [query("a", ""), query("b", "")];
        let sent = Instant::now();
        let ticket = cache.reserve(&read, sent);
        cache.reserve(&cancelled, sent);
        let arrived = sent + 3 * AGE_MAX;
        cache.expire(arrived);
        cache.fill(&read, ticket, Some(&"response".into()), arrived);
        assert!(cache.get(&read, arrived + AGE_MAX / 2).is_some());
        assert_eq!(cache.get(&read, arrived + AGE_MAX), None);
        cache.expire(sent + RESERVATION_MAX);
        assert_eq!((cache.len(), cache.bytes), (0, 0));
    }

    #[test]
    fn entries_are_limited_in_number_age_and_user() {
        let now = Instant::now();
        let reads: Vec<_> = (0..=ENTRIES_MAX).map(|key| query(&key.to_string(), "")).collect();
        let mut cache = filled(&reads, now);
        assert_eq!(cache.len(), ENTRIES_MAX);
        assert!(cache.get(&reads[0], now).is_some());
        assert_eq!(cache.get(&Query { token: Some("t".into()), ..reads[0].clone() }, now), None);
        assert_eq!(cache.get(&reads[0], now + AGE_MAX), None);
        cache.expire(now + AGE_MAX);
        assert_eq!((cache.len(), cache.bytes), (0, 0));
    }
}
