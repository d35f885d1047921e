//! Tells a thread that its reads past the system's cache have not reached a disk.

use std::cell::Cell;
use std::{fmt, io};

thread_local! {
    static LAST: Cell<Option<CachedRead>> = const { Cell::new(None) };
}

/// Why the bytes of [`File::read_uncached_at`](crate::File::read_uncached_at) may have come from a cache.
#[derive(Debug)]
#[non_exhaustive]
pub enum CachedRead {
    /// This operating system has no means to read past its cache.
    Unsupported,
    /// The direct read was refused, for a reason that says nothing about the disk.
    Refused(io::Error),
    /// The direct read has succeeded, but the system has counted no read from a device.
    Ignored,
    /// The file system has no device of its own, and whatever serves it may have a cache, too.
    Indirect,
}

impl CachedRead {
    /// Runs `reads`. Returns the last reason for which one of its reads of an [`OsFile`](crate::OsFile) on this thread may not
    /// have reached the disk.
    pub fn during(reads: impl FnOnce()) -> Option<Self> {
        LAST.set(None);
        reads();
        LAST.take()
    }

    pub(crate) fn note(self) {
        LAST.set(Some(self));
    }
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
