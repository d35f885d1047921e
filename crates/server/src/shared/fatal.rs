//! Exits the process after a disk failure or corruption.

use tracing::error;

/// Logs the cause and exits immediately: writes that are not durable must not be acknowledged, and
/// a failed fsync must not be retried.
pub(crate) fn fatal(context: &str, err: &dyn std::fmt::Display) -> ! {
    error!(level = "fatal", error = %err, "{context}");
    std::process::exit(1);
}

/// Exits the process with a panic whose payload tells the application's panic hook that it may
/// restart.
pub(crate) fn exit_with_panic(payload: impl Send + 'static) -> ! {
    /// Exits the process if the panic unwinds, since the other threads must not go on serving.
    struct ExitOnDrop;
    impl Drop for ExitOnDrop {
        fn drop(&mut self) {
            std::process::exit(1);
        }
    }
    let _exit = ExitOnDrop;
    std::panic::panic_any(payload)
}
