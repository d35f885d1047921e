//! Finds the entries that take little time to apply and read no file, so that consensus may wait for them.

use api::internal::{InternalRequestRef, OpRef};
use api::request::PutRequestRef;
use api::txn::{CommittedOp, CommittedTxn, decode_committed};
use raft::{Entry, EntryType};

use crate::Applier;

/// More entries than this are worth another thread, which lets a busy member use more processors.
const ENTRIES_MAX: usize = 4;
/// The most bytes of a short entry.
const ENTRY_BYTES_MAX: usize = 16 << 10;
/// The most compares and operations of a short transaction.
const OPERATIONS_MAX: usize = 8;

impl Applier {
    /// Whether `entries` come next, and applying them takes little time and reads no page of the database's file.
    ///
    /// They may only write and read single keys. Each of these must be new, unless a put replaces it without needing its row.
    #[must_use]
    pub fn is_short(&self, entries: &[Entry]) -> bool {
        entries.len() <= ENTRIES_MAX
            && entries.first().is_some_and(|first| first.index == self.applied.index + 1)
            && self.installing.is_none()
            && !self.is_deleting()
            && !self.commits.has_views()
            && entries.iter().all(|entry| self.is_entry_short(entry))
    }

    fn is_entry_short(&self, entry: &Entry) -> bool {
        if entry.entry_type != EntryType::Normal || entry.data.len() > ENTRY_BYTES_MAX {
            return false;
        }
        match InternalRequestRef::decode(&entry.data).ok().and_then(|request| request.op) {
            Some(OpRef::Put(put)) => {
                PutRequestRef::decode(put).is_ok_and(|put| self.is_put_short(&put))
            }
            Some(OpRef::Txn(txn)) => decode_committed(&entry.data, txn)
                .is_ok_and(|txns| matches!(&txns[..], [txn] if self.is_txn_short(txn))),
            _ => false,
        }
    }

    fn is_put_short(&self, put: &PutRequestRef<'_>) -> bool {
        let needs_prev =
            put.prev_kv || put.ignore_value || put.ignore_lease || self.want_prev.get();
        self.store.is_leased(put.key).is_none_or(|is_leased| !is_leased && !needs_prev)
    }

    fn is_txn_short(&self, txn: &CommittedTxn<'_>) -> bool {
        let is_new =
            |key, range_end: &[u8]| range_end.is_empty() && self.store.is_leased(key).is_none();
        txn.compare.len() + txn.success.len() + txn.failure.len() <= OPERATIONS_MAX
            && txn.compare.iter().all(|compare| is_new(&compare.key, &compare.range_end))
            && txn.success.iter().chain(&txn.failure).all(|op| match op {
                CommittedOp::Put(put) => self.is_put_short(put),
                CommittedOp::Range(range) => {
                    range.revision <= 0 && is_new(range.key, range.range_end)
                }
                _ => false,
            })
    }
}
