//! Hashes of single puts, by which the backup process recognizes restored data without a private
//! key.
//!
//! A restore compacts the history, and keeps the last put of each key at its revision. So each base
//! snapshot has *put hashes* of some live keys, and each encrypted segment of some of its puts.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use mvcc::Rev;
use prost::Message;

use crate::Change;
use crate::format::Segment;
use crate::object::sha256;

const PER_BASE_MAX: usize = 64;
const PER_SEGMENT_MAX: usize = 16;

/// The hash of a put, with its place in the history. `Encryption::mask_put_hash` makes the form
/// that is stored.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct PutHash {
    #[prost(int64, tag = "1")]
    pub(crate) revision: i64,
    #[prost(int64, tag = "2")]
    pub(crate) sub_revision: i64,
    #[prost(fixed64, tag = "3")]
    pub(crate) hash: u64,
}

impl PutHash {
    pub(crate) fn of(rev: Rev, change: &Change) -> Self {
        let hash = short_hash(&[&change.encode_to_vec()]);
        Self { revision: rev.main, sub_revision: rev.sub, hash }
    }

    pub(crate) fn rev(self) -> Rev {
        Rev { main: self.revision, sub: self.sub_revision }
    }
}

pub(crate) fn short_hash(parts: &[&[u8]]) -> u64 {
    u64::from_be_bytes(*sha256(parts).first_chunk().expect("a SHA-256 has 32 bytes"))
}

impl Segment {
    pub(crate) fn puts(&self) -> impl Iterator<Item = (Rev, &Change)> {
        let changes = self.revisions.iter().flat_map(|revision| {
            (0..).map(|sub| Rev { main: revision.number, sub }).zip(&revision.changes)
        });
        changes.filter(|(_, change)| !change.is_delete)
    }

    /// The hashes of puts at equal distances, from the first on.
    pub(crate) fn put_hashes(&self) -> impl Iterator<Item = PutHash> {
        let distance = self.puts().count().div_ceil(PER_SEGMENT_MAX).max(1);
        self.puts().step_by(distance).map(|(rev, change)| PutHash::of(rev, change))
    }
}

/// Samples the live keys of a database in bounded memory, by keeping those with the lowest hashes.
#[derive(Default)]
pub(crate) struct KeySample(BTreeMap<u64, PutHash>);

impl KeySample {
    /// Takes the changes in the order of their revisions.
    pub(crate) fn add(&mut self, rev: Rev, change: &Change) {
        let rank = BuildHasherDefault::<DefaultHasher>::default().hash_one(&change.kv.key);
        let highest = self.0.last_key_value().map_or(u64::MAX, |(rank, _)| *rank);
        if change.is_delete {
            self.0.remove(&rank);
        } else if self.0.len() < PER_BASE_MAX || rank <= highest {
            self.0.insert(rank, PutHash::of(rev, change));
            if self.0.len() > PER_BASE_MAX {
                self.0.pop_last();
            }
        }
    }

    pub(crate) fn into_put_hashes(self) -> Vec<PutHash> {
        self.0.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use api::mvccpb::KeyValue;

    use super::*;

    #[test]
    fn a_sample_is_bounded_and_has_only_the_last_puts_of_live_keys() {
        let mut sample = KeySample::default();
        // Each key is put twice, and the odd ones are then deleted.
        let puts = (0..1000).chain(0..1000).map(|key| (key, false));
        let deletions = (1..1000).step_by(2).map(|key| (key, true));
        for (main, (key, is_delete)) in (0..).zip(puts.chain(deletions)) {
            let kv = KeyValue { key: format!("{key}").into(), ..KeyValue::default() };
            sample.add(Rev::first_of(main), &Change { is_delete, kv });
        }
        let put_hashes = sample.into_put_hashes();
        assert!((1..=PER_BASE_MAX).contains(&put_hashes.len()));
        for PutHash { revision, .. } in put_hashes {
            assert!((1000..2000).contains(&revision) && revision % 2 == 0, "{revision}");
        }
    }
}
