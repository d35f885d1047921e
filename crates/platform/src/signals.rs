//! The signals that not every Unix has, and what Go programs do about them.

/// A signal that terminates Go programs with a stack trace, and Go's name for it.
#[cfg(target_os = "linux")]
pub const FAULT: (i32, &str) = (libc::SIGSTKFLT, "stack fault");
/// A signal that terminates Go programs with a stack trace, and Go's name for it.
#[cfg(not(target_os = "linux"))]
pub const FAULT: (i32, &str) = (libc::SIGEMT, "EMT trap");

/// Signals that terminate a process by default, but that Go programs ignore.
#[must_use]
pub fn ignored() -> Vec<i32> {
    // The C library uses the real-time signals before 35 itself.
    #[cfg(target_os = "linux")]
    return (35..=64).chain([libc::SIGPWR]).collect();
    #[cfg(not(target_os = "linux"))]
    Vec::new()
}
