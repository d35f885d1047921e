//! Waits until the user or the system asks the process to exit.

use std::io;
#[cfg(unix)]
use std::sync::atomic::{AtomicBool, Ordering};
#[cfg(unix)]
use std::sync::{Arc, LazyLock};

#[cfg(unix)]
use platform::signals::is_interrupt_ignored;
#[cfg(unix)]
use signal_hook::consts::{SIGINT, SIGQUIT, SIGTERM};
#[cfg(unix)]
use signal_hook::flag::register_conditional_shutdown;
#[cfg(unix)]
use tokio::signal::unix::{Signal, SignalKind, signal};
#[cfg(windows)]
use tokio::signal::windows::{self, CtrlBreak, CtrlC, CtrlClose, CtrlShutdown};

/// The exit code of a Go program after SIGQUIT.
#[cfg(unix)]
const EXIT_QUIT: i32 = 2;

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

/// Makes a tool or a proxy exit on the signals that end a Go program.
///
/// SIGQUIT leaves no core file, which would have passwords and keys. PID 1 in a container exits on
/// Ctrl-C and SIGTERM with 128 plus the signal number, until a [`Stop`] catches them. Any other
/// process is terminated by their default action.
pub fn exit_on_signals() {
    #[cfg(unix)]
    let _ = register_conditional_shutdown(SIGQUIT, EXIT_QUIT, Arc::new(AtomicBool::new(true)));
    #[cfg(unix)]
    if is_first_process() {
        let interrupt = (!is_interrupt_ignored()).then_some(SIGINT);
        for signal in interrupt.into_iter().chain([SIGTERM]) {
            let has_no_handler = Arc::clone(&HAS_NO_HANDLER);
            // This fails only for signals that cannot be caught.
            let _ = register_conditional_shutdown(signal, 128 + signal, has_no_handler);
        }
    }
}

/// Catches Ctrl-C and SIGTERM. On Windows it catches Ctrl-C, Ctrl-Break, the closing of the console
/// and a shutdown.
#[derive(Debug)]
pub struct Stop(
    #[cfg(unix)] (Option<Signal>, Signal),
    #[cfg(windows)] (CtrlC, CtrlBreak, CtrlClose, CtrlShutdown),
);

impl Stop {
    /// Installs the signal handlers. Must be called inside a runtime.
    pub fn new() -> io::Result<Self> {
        #[cfg(unix)]
        let signals = (Some(signal(SignalKind::interrupt())?), signal(SignalKind::terminate())?);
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

    /// Like [`Stop::new`], but SIGINT stays ignored if the parent has ignored it. This is for
    /// commands in which etcd has no handler, and so survives the Ctrl-C of a script.
    pub fn unless_ignored() -> io::Result<Self> {
        #[cfg(unix)]
        if is_interrupt_ignored() {
            let terminate = signal(SignalKind::terminate())?;
            HAS_NO_HANDLER.store(false, Ordering::SeqCst);
            return Ok(Self((None, terminate)));
        }
        Self::new()
    }

    /// Waits for the next signal.
    pub async fn wait(&mut self) {
        self.wait_for_name().await;
    }

    /// Waits for the next signal, and returns Go's name for it.
    pub async fn wait_for_name(&mut self) -> &'static str {
        let Self(signals) = self;
        #[cfg(unix)]
        let (interrupt, terminate) = signals;
        #[cfg(unix)]
        tokio::select! {
            Some(()) = async { interrupt.as_mut()?.recv().await } => "interrupt",
            _ = terminate.recv() => "terminated",
        }
        #[cfg(windows)]
        tokio::select! {
            _ = signals.0.recv() => "interrupt",
            _ = signals.1.recv() => "interrupt",
            _ = signals.2.recv() => "terminated",
            _ = signals.3.recv() => "terminated",
        }
    }
}
