//! The storage backend: etcd's buckets on top of `bolt`, with a write buffer that is committed in
//! batches.
//!
//! The apply thread owns the [`Backend`], which accepts writes, and the commit thread owns the
//! [`Committer`], which writes the database file. Any thread may hold a [`Reader`]. A record
//! ([`Record`]) is a key-value pair in a bucket, and is opaque to this crate.
//!
//! ```text
//! put, delete -> open batch --freeze--> frozen batch --commit--> file
//!                     \__________________ | _______________________/
//!                                     a read sees all three
//! ```
//!
//! A write never waits for the disk: it goes into the *open* batch, which is a sorted overlay in
//! memory. When the batch is full or old, [`Backend::freeze`] turns it into a [`Batch`] for the
//! commit thread while the next one fills; its records stay visible. [`Backend::handle_committed`]
//! drops them at the same instant at which the new state of the file becomes visible.
//!
//! The consistent index is written into the batch whose entries it covers, so that a batch is
//! durable with its index or not at all.

mod backend;
mod bucket;
mod committer;
mod contents;
mod defrag;
mod hash;
mod last_request;
mod overlay;
mod reader;
mod repair;
mod scrubber;

pub use backend::{
    AUTH_ENABLED_KEY, AUTH_REVISION_KEY, Backend, CONSISTENT_INDEX_KEY, ConsistentIndex, Options,
    TERM_KEY, Writer,
};
pub use bolt::{CorruptedPage, Leaves};
pub use bucket::Bucket;
pub use committer::{Batch, CommitStep, Committed, Committer, DefragProgress};
pub use contents::Contents;
pub use defrag::defrag_space;
pub use hash::{FileHash, hash, skip_local};
pub use last_request::LastRequest;
pub use reader::{Reader, Record};
pub use repair::PageRepairer;
pub use scrubber::Scrubber;

/// Why an operation failed. All of these errors mean that the file or the disk is broken. The
/// caller stops the process, except after a failed defragmentation (see [`Committer::defrag`]).
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file is corrupted, locked by another process, or the disk failed.
    #[error("{}{}", .0, advice(.0))]
    Bolt(#[from] bolt::Error),
    /// A defragmentation was aborted before it filled the disk.
    #[error(
        "no space left on device to defragment {}: the database is unchanged; make room for a copy of up to {} MB and try again",
        path.display(), needed_bytes.div_ceil(1_000_000)
    )]
    NoSpace {
        /// The database.
        path: std::path::PathBuf,
        /// The size of its pages in use.
        needed_bytes: u64,
    },
    /// A disk operation outside the database file failed.
    #[error("{operation} {}: {source}", path.display())]
    Disk {
        /// What was attempted.
        operation: &'static str,
        /// The file or directory.
        path: std::path::PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
}

fn advice(error: &bolt::Error) -> &'static str {
    match error {
        bolt::Error::Corrupted(_) => {
            "; no member starts on this file. `etcdctl doctor` says how to repair a running member, and `etcdutl verify` a stopped one"
        }
        bolt::Error::Disk { source, .. } if platform::is_disk_full(source) => {
            "; the file keeps its last commit. Make room on this disk, and try again"
        }
        _ => "",
    }
}

impl Error {
    pub(crate) fn disk(
        operation: &'static str,
        path: &std::path::Path,
        source: std::io::Error,
    ) -> Self {
        Self::Disk { operation, path: path.to_owned(), source }
    }
}
