//! Logs a fatal message on SIGBUS.

use std::{io, thread};

use platform::{BusError, BusErrors};
use tracing::error;

/// Makes SIGBUS write a line to the log before it terminates the process. A member gets that signal
/// if its database is truncated or cannot be read. This replaces the process's handler of the
/// signal, so no member calls it by itself.
///
/// # Errors
/// If no thread or descriptor is left, or this was called before.
pub fn report_bus_errors() -> io::Result<()> {
    let mut errors = BusErrors::catch()?;
    thread::Builder::new().name("bus-error".to_owned()).spawn(move || {
        let (cause, advice) = match errors.wait() {
            Ok(BusError::MappedFile) => (
                "a mapped file cannot be read; most likely the database member/snap/db was shortened, or its disk has failed",
                "check the kernel's log for disk errors, and stop any program that writes to the data directory. Then \
                 start the member again. If it reports a damaged database, replace the member or restore a backup",
            ),
            Ok(_) => (
                "another process has sent the signal, or the memory is faulty",
                "check the kernel's log for memory errors, and start the member again",
            ),
            Err(_) => return,
        };
        error!(level = "fatal", signal = "bus error", cause, advice, "received signal; exiting immediately");
        super::flush_briefly();
        // Dropping `errors` lets the signal end the process.
    })?;
    Ok(())
}
