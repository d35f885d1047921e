//! Scans the live keys under a prefix incrementally, between writes.

use api::key_value::KeyValueRef;
use api::range::prefix_end;
use backend::Bucket;
use bytes::Bytes;

use crate::index::{Cursor, Span};
use crate::record::decode;
use crate::rev::LATEST_REVISION;
use crate::{Error, Reader, Rev};

/// A pass over keys in ascending order. Each step sees the newest revision, so the pass does not
/// block compaction.
#[derive(Debug)]
pub(crate) struct LiveKeys {
    from: Vec<u8>,
    end: Bytes,
    cursor: Cursor,
}

impl LiveKeys {
    pub(crate) fn with_prefix(prefix: &[u8]) -> Self {
        Self { from: prefix.to_vec(), end: prefix_end(prefix), cursor: Cursor::default() }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.cursor.is_done()
    }

    /// Visits the next records. After an error, the next step begins with the record that has
    /// failed.
    pub(crate) fn step(
        &mut self,
        reader: &Reader,
        mut visit: impl FnMut(Rev, &KeyValueRef<'_>),
    ) -> Result<(), Error> {
        let span = Span::new(&self.from, &self.end).expect("the key has the prefix");
        let mut next_cursor = self.cursor.clone();
        let mut keys = Vec::new();
        reader.shared.index.read().walk(
            &span,
            &mut next_cursor,
            LATEST_REVISION,
            knobs::KEYS_PER_LOCK.get(),
            |key, state| {
                keys.push((key.to_vec(), state.modified));
            },
        );
        self.cursor = Cursor::default();
        let mut bytes = 0;
        for (key, rev) in keys {
            self.from = key;
            if bytes >= knobs::LIVE_KEYS_STEP_BYTES.get() {
                return Ok(());
            }
            let record = reader.backend.get(Bucket::Key, &rev.to_key())?;
            let record =
                record.ok_or(Error::Corrupted { bucket: "key", what: "a key has no row" })?;
            visit(rev, &decode(&record)?);
            bytes += record.len();
        }
        self.cursor = next_cursor;
        Ok(())
    }
}
