//! Switches for known bugs of etcd and others, which are put back to check that our tests find
//! them.
//!
//! [`known_bug!`] stands where a bug would be, and is the constant `false` in ordinary builds. The
//! builds of the tests and of the simulator have the feature `switches` and debug assertions. Only
//! with both can a bug be chosen for the whole process, by [`put_back`] or by the environment
//! variable `KNOWN_BUG`. `cargo xtask known-bugs` chooses each in turn.

use std::env;
use std::sync::OnceLock;

/// Whether the bug of this name is put back. Use it in an `if` of its own, beside the correct path.
#[macro_export]
macro_rules! known_bug {
    ($name:literal) => {
        $crate::is_put_back($name)
    };
}

/// Cargo unites the features of a build, so `cargo test --release --workspace` gives the feature to
/// the release binaries, too.
const HAS_SWITCHES: bool = cfg!(all(feature = "switches", debug_assertions));

static PUT_BACK: OnceLock<Option<String>> = OnceLock::new();

/// Puts a bug back for the whole process. False if this build has no switches, a switch has been
/// read, or a bug has been chosen.
#[must_use]
pub fn put_back(name: &str) -> bool {
    HAS_SWITCHES && PUT_BACK.set(Some(name.to_owned())).is_ok()
}

/// Used by [`known_bug!`].
#[doc(hidden)]
#[inline]
#[must_use]
pub fn is_put_back(name: &str) -> bool {
    HAS_SWITCHES && PUT_BACK.get_or_init(|| env::var("KNOWN_BUG").ok()).as_deref() == Some(name)
}
