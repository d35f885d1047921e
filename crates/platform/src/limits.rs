//! The resource limits of this process.
//!
//! rustix assumes that `getrlimit` cannot fail, but a seccomp filter can reject it.

/// The soft limits of this process. `None` means unlimited or unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// The size of the address space.
    pub virtual_bytes: Option<u64>,
    /// The number of open descriptors.
    pub open_files: Option<u64>,
}

impl Limits {
    /// Reads the limits as they are now.
    #[cfg(unix)]
    #[must_use]
    pub fn read() -> Self {
        let soft_limit = |resource| {
            let mut limit = libc::rlimit { rlim_cur: libc::RLIM_INFINITY, rlim_max: 0 };
            // SAFETY: the call writes only to `limit`, and leaves it unchanged if it fails.
            unsafe { libc::getrlimit(resource, &raw mut limit) };
            Some(limit.rlim_cur).filter(|limit| *limit != libc::RLIM_INFINITY)
        };
        Self {
            virtual_bytes: soft_limit(libc::RLIMIT_AS),
            open_files: soft_limit(libc::RLIMIT_NOFILE),
        }
    }

    /// Windows has no such limits.
    #[cfg(not(unix))]
    #[must_use]
    pub fn read() -> Self {
        Self::default()
    }
}
