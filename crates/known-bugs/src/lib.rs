//! Switches for known bugs of etcd and others, which are put back to check that our tests find them.
//!
//! [`known_bug!`] stands where a bug would be, and is the constant `false` in ordinary builds. The builds of the tests and of the
//! simulator have the feature `switches`. There, one bug can be chosen for the whole process, by [`put_back`] or by the environment
//! variable `KNOWN_BUG`. `cargo xtask known-bugs` chooses each in turn.

/// Whether the bug of this name is put back. The name is the number of an issue of etcd or another
/// project, or a word.
#[macro_export]
macro_rules! known_bug {
    ($name:literal) => {
        $crate::is_put_back($name)
    };
}

#[cfg(feature = "switches")]
static PUT_BACK: std::sync::OnceLock<Option<String>> = std::sync::OnceLock::new();

/// Puts a bug back for the whole process. False if a switch has been read or a bug has been chosen before.
#[must_use]
#[cfg(feature = "switches")]
pub fn put_back(name: &str) -> bool {
    PUT_BACK.set(Some(name.to_owned())).is_ok()
}

/// Puts a bug back in a build with the feature `switches`. This build has none, so this is false.
#[must_use]
#[cfg(not(feature = "switches"))]
pub const fn put_back(_: &str) -> bool {
    false
}

/// Used by [`known_bug!`].
#[doc(hidden)]
#[inline]
#[must_use]
#[cfg(feature = "switches")]
pub fn is_put_back(name: &str) -> bool {
    PUT_BACK.get_or_init(|| std::env::var("KNOWN_BUG").ok()).as_deref() == Some(name)
}

/// Used by [`known_bug!`].
#[doc(hidden)]
#[inline]
#[must_use]
#[cfg(not(feature = "switches"))]
pub const fn is_put_back(_: &str) -> bool {
    false
}
