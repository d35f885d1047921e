//! Finds out whether others still use a file. Only Linux can tell, so elsewhere a lock is held
//! until its last reader ends, and a removed file is left to the system.

use std::io;

use super::OsFile;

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
    use std::os::fd::AsRawFd;
    use std::os::unix::fs::MetadataExt;

    /// The position of a byte whose shared lock means that a file is still being read after the
    /// exclusive lock was released. It lies after the end of every file.
    const READERS_LOCK_AT: libc::off_t = 1 << 62;

    pub(super) fn is_last_reference(file: &File) -> io::Result<bool> {
        /// Linux has this number on all architectures; the `libc` crate lacks it for some.
        const F_SETSIG: i32 = 10;
        let control = |command: i32, argument: i32| {
            // SAFETY: the descriptor is open, and these commands take one integer.
            unsafe { libc::fcntl(file.as_raw_fd(), command, argument) == 0 }
        };
        // Linux grants a write lease only to the sole opener. Another opener would raise a signal
        // while the lease is held, so one is chosen that is ignored by default.
        Ok(file.metadata()?.nlink() == 0
            && control(F_SETSIG, libc::SIGURG)
            && control(libc::F_SETLEASE, libc::F_WRLCK)
            && control(libc::F_SETLEASE, libc::F_UNLCK))
    }

    pub(super) fn pass_lock_to_readers(file: &File) -> io::Result<()> {
        // The system releases this lock when the last map and descriptor of this open file are
        // closed.
        readers_lock(file, libc::F_OFD_SETLK, libc::F_RDLCK)?;
        file.unlock()
    }

    pub(super) fn has_readers(file: &File) -> bool {
        // On a file system without such locks, the exclusive lock is never released early.
        let lock_type = readers_lock(file, libc::F_OFD_GETLK, libc::F_WRLCK);
        lock_type.is_ok_and(|lock_type| lock_type != libc::F_UNLCK)
    }

    /// Sets or queries a lock on the byte [`READERS_LOCK_AT`]. It belongs to the open file, not to
    /// the process. Returns the kind of lock that the system reports.
    fn readers_lock(file: &File, command: i32, kind: i32) -> io::Result<i32> {
        let mut lock = libc::flock {
            l_type: kind as libc::c_short,
            l_whence: libc::SEEK_SET as libc::c_short,
            l_start: READERS_LOCK_AT,
            l_len: 1,
            l_pid: 0,
        };
        // SAFETY: the descriptor is open, and these commands read and write one `flock`.
        match unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut lock) } {
            -1 => Err(io::Error::last_os_error()),
            _ => Ok(i32::from(lock.l_type)),
        }
    }
}
