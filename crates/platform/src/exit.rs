//! Runs code when the process exits.

use std::io;

/// Registers `handler` to run when `main` returns or a thread calls [`std::process::exit`]. Other
/// threads still run at that time. It is not called if the process aborts, is killed by a signal,
/// or calls exec.
///
/// # Errors
/// If the C library cannot register another handler.
pub fn at_exit(handler: extern "C" fn()) -> io::Result<()> {
    // SAFETY: the handler is a safe function, and cannot unwind into the C library.
    let failed = unsafe { libc::atexit(handler) != 0 };
    if failed { Err(io::ErrorKind::OutOfMemory.into()) } else { Ok(()) }
}
