//! Errors of the WAL and of snapshot files.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use crate::SnapshotRecord;

/// A failure of the WAL or of a snapshot file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The disk failed. After an error of [`Wal`](crate::Wal)'s writing methods the process must
    /// stop.
    #[error("{action} {}: {source}", path.display())]
    Io {
        /// What was attempted, like `write`.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the disk.
        source: io::Error,
    },
    /// An earlier write or fsync failed, so nothing is known about what is on disk.
    #[error("wal: an earlier write failed")]
    Poisoned,
    /// [`Wal::create`](crate::Wal::create) found an existing WAL.
    #[error("file already exists: {}", .0.display())]
    Exists(PathBuf),
    /// Another process has the segment open.
    #[error("fileutil: file already locked: {}", .0.display())]
    Locked(PathBuf),
    /// There is no segment at all.
    #[error("wal: file not found")]
    FileNotFound,
    /// All segments begin after the snapshot.
    #[error("wal: file not found which matches the snapshot index '{index}'")]
    NoSegment {
        /// Index of the snapshot.
        index: u64,
    },
    /// A segment is missing.
    #[error("wal: file sequence numbers (starting from {start}) do not increase continuously")]
    SequenceGap {
        /// Position of the first segment to read among all segments.
        start: usize,
    },
    /// The contents of a segment or snapshot file are invalid.
    #[error("{reason}: in file '{file}' at position: {offset}")]
    Corrupt {
        /// Name of the file.
        file: String,
        /// Offset of the record's frame.
        offset: u64,
        /// What is wrong.
        reason: Reason,
    },
    /// The WAL has no record of the snapshot that it was opened at.
    #[error("wal: snapshot not found")]
    SnapshotNotFound,
    /// A snapshot record after the initial one must contain the members.
    #[error("Saved (not-initial) snapshot is missing ConfState: {0:?}")]
    MissingConfState(SnapshotRecord),
    /// There is no `.snap` file that can be used.
    #[error("snap: no available snapshot")]
    NoSnapshot,
    /// There is no database that belongs to the snapshot.
    #[error("snap: snapshot file doesn't exist")]
    NoDbSnapshot,
}

/// What is wrong with a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The record ends beyond the end of the file, or a sector of it was never written.
    Torn,
    /// The declared length is larger than what is left of the file.
    TooLong {
        /// Bytes declared.
        declared: u64,
        /// Bytes left in the file.
        left: u64,
    },
    /// The checksum does not match the data.
    Crc {
        /// The checksum in the record.
        expected: u32,
        /// The checksum of the data.
        computed: u32,
    },
    /// The bytes are not the message that they should be.
    Malformed(&'static str),
    /// A record type that does not exist.
    UnknownType(i64),
    /// Two segments name different members or clusters.
    MetadataConflict,
    /// The record's snapshot has the index of the one requested, but another term.
    SnapshotMismatch,
    /// An entry that does not follow the one before.
    Gap {
        /// Index of the entry.
        index: u64,
        /// The highest index that could have come here.
        expected: u64,
    },
    /// A segment does not begin with a checksum and metadata. DIFF(etcd): etcd does not check this,
    /// and loses a record whose type has changed.
    Head,
    /// The record can be decoded, but no member would write it. Its type may have changed, which
    /// the checksum does not cover.
    /// DIFF(etcd): etcd accepts it as a record of the changed type.
    Impossible(&'static str),
    /// Records that must have been fsynced are missing, although later ones exist.
    Hole {
        /// Offset of the first record after the missing ones.
        next: u64,
    },
    /// The file is empty, or its message has no data or no checksum.
    Empty,
}

impl Error {
    /// Whether the disk is full or a disk quota is exceeded.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Io { source, .. } if platform::is_disk_full(source))
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Torn => f.write_str("unexpected EOF"),
            Self::TooLong { declared, left: remaining } => write!(
                f,
                "unexpected EOF: [wal] max entry size limit exceeded, recBytes: {declared}, entryLimit: {remaining}"
            ),
            Self::Crc { expected, computed } => {
                write!(f, "walpb: crc mismatch: expected: {expected:x} computed: {computed:x}")
            }
            Self::Malformed(what) => write!(f, "proto: cannot parse {what}"),
            Self::UnknownType(number) => write!(f, "unexpected block type {number}"),
            Self::MetadataConflict => f.write_str("wal: conflicting metadata found"),
            Self::SnapshotMismatch => f.write_str("wal: snapshot mismatch"),
            Self::Gap { index, expected } => write!(
                f,
                "wal: slice bounds out of range, entry index {index}, expected at most {expected}"
            ),
            Self::Head => f.write_str("wal: a segment must begin with a checksum and metadata"),
            Self::Impossible(what) => write!(f, "wal: impossible {what}"),
            Self::Hole { next } => {
                write!(f, "wal: synced records are missing before those at position {next}")
            }
            Self::Empty => f.write_str("snap: empty snapshot"),
        }
    }
}

/// Adds the action and the path to a disk error.
pub(crate) trait IoContext<T> {
    fn context(self, action: &'static str, path: &Path) -> Result<T, Error>;
}

impl<T> IoContext<T> for io::Result<T> {
    fn context(self, action: &'static str, path: &Path) -> Result<T, Error> {
        self.map_err(|source| Error::Io { action, path: path.to_owned(), source })
    }
}
