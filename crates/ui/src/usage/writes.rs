//! Sums up the writes in the history, which includes those of keys that no longer exist.

use std::collections::BTreeMap;

use bytes::Bytes;
use client::KeyValue;

use super::Sums;
use crate::error::{Code, Result};
use crate::store::{Changes, KeySpan, Store};

/// The memory for the counters. Each takes its key's name, and about [`COUNTER_BYTES`].
const BYTES_MAX: usize = 1 << 30;
const COUNTER_BYTES: usize = 150;
/// The number of events between two reports of progress.
const PROGRESS_EVENTS: u64 = 1000;

/// The puts and deletions of each key that no compaction has removed.
#[derive(Debug, Default)]
pub(super) struct Writes {
    /// The first revision that was counted.
    pub(super) since: i64,
    by_key: BTreeMap<Bytes, Sums>,
    bytes: usize,
}

impl Writes {
    /// Reads the history up to `revision`. `progress` receives the revision that is reached.
    pub(super) async fn count(
        store: &Store,
        spans: &[KeySpan],
        revision: i64,
        mut progress: impl FnMut(i64),
    ) -> Result<Self> {
        let mut writes = Self::default();
        let mut events = 0_u64;
        for span in spans {
            let add = |event: client::Event| {
                if events.is_multiple_of(PROGRESS_EVENTS) {
                    progress(event.kv().mod_revision);
                }
                events += 1;
                writes.add(event.kv())
            };
            let since = store.replay(span, 1..=revision, Changes::All, add).await?;
            writes.since = writes.since.max(since);
        }
        Ok(writes)
    }

    fn add(&mut self, KeyValue { key, value, .. }: &KeyValue) -> Result<()> {
        let written = (key.len() + value.len()) as u64;
        let write = Sums { writes: 1, written, ..Sums::default() };
        if let Some(sums) = self.by_key.get_mut(key) {
            *sums += write;
            return Ok(());
        }
        self.bytes += key.len() + COUNTER_BYTES;
        if self.bytes > BYTES_MAX {
            return Err(Code::TooLarge.with_message(
                "The history has too many keys to count their writes. Measure one folder at a time.",
            ));
        }
        // The copy frees the response, whose buffer the key shares with the values.
        self.by_key.insert(Bytes::copy_from_slice(key), write);
        Ok(())
    }

    /// Removes a key, and returns its writes.
    pub(super) fn take(&mut self, key: &[u8]) -> Sums {
        self.by_key.remove(key).unwrap_or_default()
    }

    /// Removes the first key, unless it is at or after `end`.
    pub(super) fn take_first_before(&mut self, end: Option<&Bytes>) -> Option<(Bytes, Sums)> {
        let first = self.by_key.first_entry()?;
        if end.is_none_or(|end| first.key() < end) { Some(first.remove_entry()) } else { None }
    }
}
