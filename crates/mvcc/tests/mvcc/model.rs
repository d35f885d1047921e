//! A naive model of the key space as etcd's documentation describes it: a list of the whole
//! history, from which every result is computed anew.

use std::collections::{BTreeMap, BTreeSet};

use api::key_value::KeyValueRef;
use api::wire::Encode;
use mvcc::{RangeArgs, Rev, SortOrder, SortTarget};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) rev: Rev,
    pub(crate) tombstone: bool,
    pub(crate) key: Vec<u8>,
    pub(crate) value: Vec<u8>,
    pub(crate) created: i64,
    pub(crate) version: i64,
    pub(crate) lease: i64,
}

#[derive(Clone, Debug)]
pub(crate) struct Model {
    /// All records ever written; none are removed.
    pub(crate) records: Vec<Record>,
    pub(crate) current_rev: i64,
    pub(crate) compact_rev: i64,
}

impl Record {
    pub(crate) fn kv(&self) -> KeyValueRef<'_> {
        if self.tombstone {
            return KeyValueRef::tombstone(&self.key);
        }
        KeyValueRef {
            key: &self.key,
            create_revision: self.created,
            mod_revision: self.rev.main,
            version: self.version,
            value: &self.value,
            lease: self.lease,
        }
    }

    pub(crate) fn record_key(&self) -> Vec<u8> {
        if self.tombstone {
            self.rev.to_tombstone_key().to_vec()
        } else {
            self.rev.to_key().to_vec()
        }
    }
}

pub(crate) fn contains(key: &[u8], range_end: &[u8], candidate: &[u8]) -> bool {
    match range_end {
        b"" => candidate == key,
        b"\0" => candidate >= key,
        end => key <= candidate && candidate < end,
    }
}

impl Model {
    pub(crate) fn new() -> Self {
        Self { records: Vec::new(), current_rev: 1, compact_rev: -1 }
    }

    /// The newest record of each key up to `at`, including tombstones.
    pub(crate) fn newest(&self, at: i64) -> BTreeMap<&[u8], &Record> {
        let records = self.records.iter().filter(|record| record.rev.main <= at);
        records.map(|record| (record.key.as_slice(), record)).collect()
    }

    /// The keys that exist at `at`.
    pub(crate) fn live_keys(&self, at: i64) -> BTreeMap<&[u8], &Record> {
        let mut newest = self.newest(at);
        newest.retain(|_, record| !record.tombstone);
        newest
    }

    pub(crate) fn put(&mut self, rev: Rev, key: &[u8], value: &[u8], lease: i64) {
        let live_keys = self.live_keys(i64::MAX);
        let before = live_keys.get(key).copied();
        let record = Record {
            rev,
            tombstone: false,
            key: key.to_vec(),
            value: value.to_vec(),
            created: before.map_or(rev.main, |before| before.created),
            version: before.map_or(1, |before| before.version + 1),
            lease,
        };
        self.records.push(record);
    }

    /// Returns the records that were deleted.
    pub(crate) fn delete(&mut self, mut rev: Rev, key: &[u8], range_end: &[u8]) -> Vec<Record> {
        let live_keys = self.live_keys(i64::MAX);
        let live_keys = live_keys.values().filter(|record| contains(key, range_end, &record.key));
        let removed: Vec<Record> = live_keys.copied().cloned().collect();
        for record in &removed {
            let value = Vec::new();
            let lease = 0;
            self.records.push(Record { rev, tombstone: true, value, lease, ..record.clone() });
            rev.sub += 1;
        }
        removed
    }

    /// The count, whether there are more records, and the records; `None` if the revision cannot be
    /// read.
    pub(crate) fn range(&self, args: &RangeArgs<'_>) -> Option<(i64, bool, Vec<Vec<u8>>)> {
        let at = if args.revision > 0 { args.revision } else { self.current_rev };
        if at > self.current_rev || at < self.compact_rev {
            return None;
        }
        let live_keys = self.live_keys(at);
        let inside = |record: &&Record| contains(args.key, args.range_end, &record.key);
        let mut records: Vec<&Record> = live_keys.into_values().filter(inside).collect();
        let count = records.len() as i64;
        if args.count_only {
            return Some((count, false, Vec::new()));
        }
        let limit = if args.limit > 0 { args.limit as usize } else { usize::MAX };
        let bounds = [
            args.min_mod_revision,
            args.max_mod_revision,
            args.min_create_revision,
            args.max_create_revision,
        ];
        let [min_mod, max_mod, min_create, max_create] = bounds;
        records.retain(|record| max_mod == 0 || record.rev.main <= max_mod);
        records.retain(|record| min_mod == 0 || record.rev.main >= min_mod);
        records.retain(|record| max_create == 0 || record.created <= max_create);
        records.retain(|record| min_create == 0 || record.created >= min_create);
        let compare = |a: &&Record, b: &&Record| match args.sort_target {
            SortTarget::Key => a.key.cmp(&b.key),
            SortTarget::Version => a.version.cmp(&b.version),
            SortTarget::Create => a.created.cmp(&b.created),
            SortTarget::Mod => a.rev.main.cmp(&b.rev.main),
            SortTarget::Value => a.value.cmp(&b.value),
        };
        // Records that compare equal stay in key order in both directions.
        match args.sort_order {
            SortOrder::Descend => records.sort_by(|a, b| compare(b, a)),
            SortOrder::None | SortOrder::Ascend => records.sort_by(compare),
        }
        let more = records.len() > limit;
        records.truncate(limit);
        let show = |record: &Record| {
            let mut kv = record.kv();
            if args.keys_only {
                kv.value = b"";
            }
            kv.encode_to_vec()
        };
        Some((count, more, records.into_iter().map(show).collect()))
    }

    /// The revisions up to `at` that a compaction to `at` keeps.
    pub(crate) fn retained_revisions(&self, at: i64) -> BTreeSet<Rev> {
        let newest = self.newest(at).into_values();
        newest
            .filter(|record| !record.tombstone || record.rev.main == at)
            .map(|record| record.rev)
            .collect()
    }

    /// HashKV at `at` on a member that was compacted to `compact`. If `keep` is empty, the hash
    /// covers the records that remain after the compaction.
    pub(crate) fn hash(&self, at: i64, compact: i64, keep: &BTreeSet<Rev>) -> u32 {
        let mut bytes = b"key".to_vec();
        let retained_at_compact = self.retained_revisions(compact);
        let keep = if keep.is_empty() { &retained_at_compact } else { keep };
        for record in self.records.iter().filter(|record| record.rev.main <= at) {
            let main = record.rev.main;
            let compacted = main <= compact && !keep.contains(&record.rev);
            if compacted || (main == compact && record.tombstone) {
                continue;
            }
            bytes.extend(record.record_key());
            bytes.extend(record.kv().encode_to_vec());
        }
        crc32c::crc32c(&bytes)
    }
}
