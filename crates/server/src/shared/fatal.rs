//! The end of a process whose disk has failed or whose state is damaged.

use tracing::error;

/// Logs why and ends the process at once: what was not made durable must not be acknowledged, and
/// a failed sync must not be tried again.
pub(crate) fn fatal(what: &str, err: &dyn std::fmt::Display) -> ! {
    error!(level = "fatal", error = %err, "{what}");
    std::process::exit(1);
}

/// Ends the process with a panic whose payload tells the program's hook that it may restart.
pub(crate) fn end_with(payload: impl Send + 'static) -> ! {
    /// Ends the process if the panic unwinds, since the other threads must not go on serving.
    struct ExitOnDrop;
    impl Drop for ExitOnDrop {
        fn drop(&mut self) {
            std::process::exit(1);
        }
    }
    let _exit = ExitOnDrop;
    std::panic::panic_any(payload)
}
