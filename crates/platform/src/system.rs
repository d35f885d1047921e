//! Operating system detection.
//!
//! Tests run on Linux only. So that they reach the code for other systems, a debug build behaves
//! like the least capable system if the environment variable `QUORATE_PORTABLE` is set. Release
//! builds ignore the variable.

use std::env::{self, consts};
use std::sync::LazyLock;

/// Whether the calls and files that only Linux has may be used.
#[must_use]
pub fn is_linux() -> bool {
    cfg!(target_os = "linux") && !is_portable_mode()
}

/// Whether files behave as on Unix: a map may be longer than its file, and a file can be replaced
/// while it is mapped.
#[must_use]
pub fn is_unix() -> bool {
    cfg!(unix) && !is_portable_mode()
}

fn is_portable_mode() -> bool {
    static IS_SET: LazyLock<bool> = LazyLock::new(|| env::var_os("QUORATE_PORTABLE").is_some());
    cfg!(debug_assertions) && *IS_SET
}

/// Go's names for this system and this architecture, which etcd uses in messages and in the names
/// of its releases.
#[must_use]
pub fn go_target() -> (&'static str, &'static str) {
    let system = if cfg!(target_os = "macos") { "darwin" } else { consts::OS };
    let architecture = match consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    (system, architecture)
}

/// Fills `bytes` from the operating system's cryptographically secure random number generator.
pub fn random(bytes: &mut [u8]) -> std::io::Result<()> {
    Ok(getrandom::fill(bytes)?)
}
