//! etcd's MVCC key-value store on top of the backend, and its watchers.
//!
//! Apply owns the [`Store`], which takes writes, and the watch thread owns the [`watch::Hub`]. Any
//! thread may hold a [`Reader`]. The crate knows nothing of Raft or gRPC and reads no clock.
//!
//! Each revision of a key is stored as one backend record ([`Record`]), whose value is a
//! serialized `mvccpb.KeyValue`. Ranges and watches return these bytes unchanged; the caller
//! splices them into a response after a tag and a length.

mod bump;
mod compact;
mod corrupted_page;
mod deletion;
mod digest;
mod digests;
mod event;
mod hash;
mod index;
mod live_keys;
#[cfg(test)]
mod meter;
mod prefix_scan;
pub mod quota;
mod range;
mod reader;
mod record;
mod restore;
mod rev;
mod saved_index;
mod shared;
mod sort;
mod store;
#[cfg(test)]
mod tests;
mod txn;
mod view;
pub mod watch;

pub use backend::Record;
pub use bump::{
    BUMPED_REVISION_MAX, DEFAULT_BUMP, bump_revision, fresh_revision, is_bump_record, move_bump,
    stored_compact_revision, stored_revision,
};
pub use compact::{CompactionProgress, FINISHED_COMPACT_KEY, SCHEDULED_COMPACT_KEY};
pub use corrupted_page::describe_corrupted_page;
pub use deletion::Deletion;
pub use event::{Event, EventBatch, EventKind};
pub use hash::KvHash;
pub use prefix_scan::{PrefixScan, PrefixSize};
pub use range::{RangeArgs, RangeChunk, RangeResult, SortOrder, SortTarget};
pub use reader::{Pinned, Reader};
pub use restore::RecordCheck;
pub use rev::Rev;
pub use saved_index::SavedIndex;
pub use store::Store;
pub use txn::{DeleteRange, KeyMeta, Put, WriteTxn};

/// Why a read, a compaction or a hash was rejected or failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The requested revision is below the compact revision.
    #[error("mvcc: required revision has been compacted")]
    Compacted,
    /// The requested revision does not exist yet.
    #[error("mvcc: required revision is a future revision")]
    Future,
    /// The store has freed its index before installing a snapshot, see [`Store::retire`].
    #[error("mvcc: this member is installing a snapshot; try again, or use another member")]
    Retired,
    /// The backend is corrupted or its disk failed. A read is rejected; apply stops the process.
    #[error(transparent)]
    Backend(#[from] backend::Error),
    /// The backend holds a record that etcd would not write. That is handled like corruption.
    #[error("mvcc: damaged row in bucket {bucket}: {what}")]
    Corrupted {
        /// The bucket's name.
        bucket: &'static str,
        /// What is wrong with the record.
        what: &'static str,
    },
}

impl Error {
    /// Whether the store is corrupted. All other errors are caused by the request, or are
    /// transient.
    #[must_use]
    pub fn is_corruption(&self) -> bool {
        matches!(self, Self::Backend(_) | Self::Corrupted { .. })
    }
}
