//! Why a direct read may not have reached the disk.

use std::{fmt, io};

/// Why the bytes of [`File::read_from_disk_at`](crate::File::read_from_disk_at) may have come from
/// a cache.
#[derive(Debug)]
#[non_exhaustive]
pub enum CachedRead {
    /// Direct I/O is not supported on this operating system.
    Unsupported,
    /// The direct read was rejected, for a reason other than a disk failure.
    Refused(io::Error),
    /// The direct read has succeeded, but the system has counted no read from a device.
    Ignored,
    /// The file system has no device of its own, and whatever serves it may have a cache, too.
    Indirect,
}

impl fmt::Display for CachedRead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unsupported => f.write_str("only Linux can read past the cache"),
            Self::Refused(err) => write!(f, "the system has refused a direct read: {err}"),
            Self::Ignored => f.write_str(
                "the file system answers direct reads from memory, or the kernel does not count reads from devices",
            ),
            Self::Indirect => f.write_str(
                "the file system has no device of its own, and its server or pool may answer from a cache",
            ),
        }
    }
}
