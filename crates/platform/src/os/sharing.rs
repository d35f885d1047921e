//! Locks a file, and finds out whether others still use it. Only Linux can tell, so elsewhere a
//! lock is held until its last reader ends, and a removed file is left to the system.

use std::io;

use super::{OsFile, native};

impl OsFile {
    /// Whether the file is unlinked, and is neither open nor mapped anywhere else, in any process.
    /// `false` where the system or the file system does not report it.
    pub fn is_last_reference(&self) -> io::Result<bool> {
        #[cfg(target_os = "linux")]
        if crate::is_linux() {
            return linux::is_last_reference(&self.file);
        }
        Ok(false)
    }

    /// See [`File::try_lock`](crate::File::try_lock).
    pub(super) fn try_lock_exclusive(&self) -> io::Result<bool> {
        let try_flock = || native::try_lock(&self.file, false);
        #[cfg(target_os = "linux")]
        if crate::is_linux() {
            return linux::try_both_locks(&self.file, try_flock);
        }
        try_flock()
    }

    /// See [`File::unlock`](crate::File::unlock).
    pub(super) fn pass_lock_to_readers(&self) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        if crate::is_linux() {
            return linux::pass_lock_to_readers(&self.file);
        }
        Err(io::Error::new(io::ErrorKind::Unsupported, "the lock lasts until the file is closed"))
    }

    /// See [`File::is_read_elsewhere`](crate::File::is_read_elsewhere).
    pub(super) fn has_readers(&self) -> bool {
        #[cfg(target_os = "linux")]
        if crate::is_linux() {
            return linux::has_readers(&self.file);
        }
        false
    }
}

#[cfg(target_os = "linux")]
mod linux {
    use std::fs::File;
    use std::io;
    use std::ops::Range;
    use std::os::fd::AsRawFd;
    use std::os::unix::fs::MetadataExt;

    use crate::fs::{Stat as _, retry_interrupted};

    /// The bytes that the exclusive lock covers. No file has more.
    const OWNER_BYTES: Range<libc::off_t> = 0..1 << 62;
    /// The byte whose shared lock means that a file is still being read after the exclusive lock
    /// was released.
    const READERS_BYTE: Range<libc::off_t> = OWNER_BYTES.end..OWNER_BYTES.end + 1;

    /// Takes the locks of `flock` and `fcntl`, because neither sees the other on a local disk.
    pub(super) fn try_both_locks(
        file: &File,
        try_flock: impl Fn() -> io::Result<bool>,
    ) -> io::Result<bool> {
        if !try_flock()? {
            return Ok(false);
        }
        if try_range_lock(file) {
            return Ok(true);
        }
        // A network file system may implement `flock` with a range lock, which then is the one that
        // is in the way. The range lock alone excludes both kinds there.
        retry_interrupted(|| file.unlock())?;
        let is_locked = try_range_lock(file);
        if is_locked {
            try_flock()?;
        }
        Ok(is_locked)
    }

    /// Returns `false` only for a conflict. Where the system lacks such locks, etcd uses `flock`.
    fn try_range_lock(file: &File) -> bool {
        let result = range_lock(file, libc::F_OFD_SETLK, libc::F_WRLCK, OWNER_BYTES);
        !result.is_err_and(|err| matches!(err.raw_os_error(), Some(libc::EAGAIN | libc::EACCES)))
    }

    pub(super) fn is_last_reference(file: &File) -> io::Result<bool> {
        /// Linux has this number on all architectures; the `libc` crate lacks it for some.
        const F_SETSIG: i32 = 10;
        let control = |command: i32, argument: i32| {
            // SAFETY: the descriptor is open, and these commands take one integer.
            unsafe { libc::fcntl(file.as_raw_fd(), command, argument) == 0 }
        };
        // Linux grants a write lease only to the sole opener. Another opener would raise a signal
        // while the lease is held, so one is chosen that is ignored by default.
        Ok(file.stat()?.nlink() == 0
            && control(F_SETSIG, libc::SIGURG)
            && control(libc::F_SETLEASE, libc::F_WRLCK)
            && control(libc::F_SETLEASE, libc::F_UNLCK))
    }

    pub(super) fn pass_lock_to_readers(file: &File) -> io::Result<()> {
        // The system releases this lock when the last map and descriptor of this open file are
        // closed.
        range_lock(file, libc::F_OFD_SETLK, libc::F_RDLCK, READERS_BYTE)?;
        range_lock(file, libc::F_OFD_SETLK, libc::F_UNLCK, OWNER_BYTES)?;
        retry_interrupted(|| file.unlock())
    }

    pub(super) fn has_readers(file: &File) -> bool {
        // On a file system without such locks, the exclusive lock is never released early.
        let lock_type = range_lock(file, libc::F_OFD_GETLK, libc::F_WRLCK, READERS_BYTE);
        lock_type.is_ok_and(|lock_type| lock_type != libc::F_UNLCK)
    }

    /// Sets or queries a lock on some bytes. It belongs to the open file, not to the process.
    /// Returns the kind of lock that the system reports.
    fn range_lock(
        file: &File,
        command: i32,
        kind: i32,
        bytes: Range<libc::off_t>,
    ) -> io::Result<i32> {
        let mut lock = libc::flock {
            l_type: kind as libc::c_short,
            l_whence: libc::SEEK_SET as libc::c_short,
            l_start: bytes.start,
            l_len: bytes.end - bytes.start,
            l_pid: 0,
        };
        // SAFETY: the descriptor is open, and these commands read and write one `flock`.
        retry_interrupted(|| {
            match unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut lock) } {
                -1 => Err(io::Error::last_os_error()),
                _ => Ok(i32::from(lock.l_type)),
            }
        })
    }
}
