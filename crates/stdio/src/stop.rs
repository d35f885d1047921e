//! Waits until the user or the system asks the process to exit.

use std::io;
#[cfg(unix)]
use std::sync::atomic::{AtomicBool, Ordering};
#[cfg(unix)]
use std::sync::{Arc, LazyLock};

#[cfg(unix)]
use tokio::signal::unix::{Signal, SignalKind, signal};
#[cfg(windows)]
use tokio::signal::windows::{self, CtrlBreak, CtrlC, CtrlClose, CtrlShutdown};

/// Whether no [`Stop`] has been created yet. Like signal handlers, this is process-wide.
#[cfg(unix)]
static HAS_NO_HANDLER: LazyLock<Arc<AtomicBool>> =
    LazyLock::new(|| Arc::new(AtomicBool::new(true)));

/// Whether this is PID 1 in a container, to which the kernel does not apply the default action of a
/// signal.
#[must_use]
pub fn is_first_process() -> bool {
    std::process::id() == 1
}

/// Makes PID 1 in a container exit on Ctrl-C and SIGTERM, until a [`Stop`] catches them. Any other
/// process is terminated by the signal's default action. The exit code is 128 plus the signal
/// number.
pub fn end_first_process_on_signal() {
    #[cfg(unix)]
    if is_first_process() {
        for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM] {
            let has_no_handler = Arc::clone(&HAS_NO_HANDLER);
            // This fails only for signals that cannot be caught.
            let _ = signal_hook::flag::register_conditional_shutdown(
                signal,
                128 + signal,
                has_no_handler,
            );
        }
    }
}

/// Catches Ctrl-C and SIGTERM. On Windows it catches Ctrl-C, Ctrl-Break, the closing of the console
/// and a shutdown.
#[derive(Debug)]
pub struct Stop(
    #[cfg(unix)] (Signal, Signal),
    #[cfg(windows)] (CtrlC, CtrlBreak, CtrlClose, CtrlShutdown),
);

impl Stop {
    /// Installs the signal handlers. Must be called inside a runtime.
    pub fn new() -> io::Result<Self> {
        #[cfg(unix)]
        let signals = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        #[cfg(unix)]
        HAS_NO_HANDLER.store(false, Ordering::SeqCst);
        #[cfg(windows)]
        let signals = (
            windows::ctrl_c()?,
            windows::ctrl_break()?,
            windows::ctrl_close()?,
            windows::ctrl_shutdown()?,
        );
        Ok(Self(signals))
    }

    /// Waits for the next signal.
    pub async fn wait(&mut self) {
        let Self(signals) = self;
        #[cfg(unix)]
        let (interrupt, terminate) = signals;
        #[cfg(unix)]
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        #[cfg(windows)]
        tokio::select! {
            _ = signals.0.recv() => {}
            _ = signals.1.recv() => {}
            _ = signals.2.recv() => {}
            _ = signals.3.recv() => {}
        }
    }
}
