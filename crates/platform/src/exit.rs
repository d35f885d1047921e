//! Runs code when the process exits.

use std::io;

/// Has `handler` called when `main` returns or a thread calls [`std::process::exit`]. Other threads still run at that time. It
/// is not called if the process aborts, is ended by a signal, or replaces its program.
///
/// # Errors
/// If the C library has no room for another handler.
pub fn at_exit(handler: extern "C" fn()) -> io::Result<()> {
    // SAFETY: the handler is a safe function, and cannot unwind into the C library.
    let failed = unsafe { libc::atexit(handler) != 0 };
    if failed { Err(io::ErrorKind::OutOfMemory.into()) } else { Ok(()) }
}
