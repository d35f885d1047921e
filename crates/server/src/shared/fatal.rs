//! Exits the process after a disk failure or corruption.

use std::io::{self, Write as _};

use tracing::{Level, error};

/// Logs the cause and exits immediately: writes that are not durable must not be acknowledged, and
/// a failed fsync must not be retried.
pub(crate) fn fatal(context: &str, err: &dyn std::fmt::Display) -> ! {
    fatal_with_advice(context, err, None)
}

/// Like [`fatal`], with the operator's next step.
pub(crate) fn fatal_with_advice(
    context: &str,
    err: &dyn std::fmt::Display,
    advice: Option<&str>,
) -> ! {
    error!(level = "fatal", error = %err, advice, "{context}");
    if !tracing::enabled!(Level::ERROR) {
        // An application may have no logger. The output of `eprintln!` would be captured in a test,
        // and lost at the exit.
        let _ = writeln!(io::stderr(), "the etcd member ends this process: {context}: {err}");
    }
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
