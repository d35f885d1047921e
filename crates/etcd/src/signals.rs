//! Handles signals as etcd, a Go program, does.
//!
//! SIGTERM and SIGINT stop the member gracefully, and further ones do not cut that short. While the
//! member is still starting there is nothing to stop, so they terminate the process immediately.
//! [`platform::set_up_process`] has made most other signals harmless.
//!
//! DIFF(etcd): SIGHUP reloads the configuration file, if there is one. etcd exits on SIGHUP.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use platform::signals::FAULT;
use signal_hook::consts::{SIGABRT, SIGHUP, SIGINT, SIGQUIT, SIGSYS, SIGTERM, SIGTRAP};
use signal_hook::low_level::emulate_default_handler;
use signal_hook::{flag, iterator};
use stdio::stop::is_first_process;

/// Signals that terminate Go programs with exit code 2 and a stack trace.
const FATAL_SIGNALS: [i32; 5] = [SIGQUIT, SIGTRAP, SIGABRT, FAULT_SIGNAL, SIGSYS];
/// The platform's additional fault signal, and Go's name for it.
const FAULT_SIGNAL: i32 = FAULT.0;
const FAULT_SIGNAL_NAME: &str = FAULT.1;

/// A signal that stops the member or reloads its configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Signal(i32);

/// The signals that the process waits for.
#[derive(Debug)]
pub(crate) struct Signals(iterator::Signals);

/// Whether SIGTERM and SIGINT terminate the process immediately.
#[derive(Clone, Debug)]
pub(crate) struct ImmediateExit {
    /// During startup, the thread that waits for signals terminates the process, so that it can
    /// flush the log.
    is_starting: Arc<AtomicBool>,
    /// During a restart, the signal handler terminates the process, because that thread may not run
    /// again.
    is_restarting: Arc<AtomicBool>,
    /// The last of the two signals that has arrived, or 0.
    last_signal: Arc<AtomicUsize>,
}

impl ImmediateExit {
    /// Called when a member is running, which has to be stopped gracefully.
    pub(crate) fn disable(&self) {
        self.is_starting.store(false, Ordering::SeqCst);
    }

    /// Whether the member is still starting.
    pub(crate) fn is_starting(&self) -> bool {
        self.is_starting.load(Ordering::SeqCst)
    }

    /// Called before a restart, which would forget a signal that has been caught. Returns one that
    /// has arrived already.
    pub(crate) fn enable(&self) -> Option<Signal> {
        self.is_restarting.store(true, Ordering::SeqCst);
        let last_signal = self.last_signal.load(Ordering::SeqCst);
        if last_signal == 0 { None } else { Some(Signal(last_signal as i32)) }
    }
}

/// Installs the member's handlers. SIGHUP terminates the process unless it `reloads` its settings.
pub(crate) fn catch(reloads: bool) -> io::Result<(Signals, ImmediateExit)> {
    // Registered first, because a signal that reached only the handlers below would be lost.
    let reload_signal = if reloads { Some(SIGHUP) } else { None };
    let handled = [SIGINT, SIGTERM].into_iter().chain(FATAL_SIGNALS).chain(reload_signal);
    let signals = iterator::Signals::new(handled)?;
    let is_restarting = Arc::new(AtomicBool::new(false));
    let last_signal = Arc::new(AtomicUsize::new(0));
    for signal in [SIGINT, SIGTERM] {
        // This comes first, so that a signal is either seen by `enable` or finds the flag set.
        flag::register_usize(signal, Arc::clone(&last_signal), signal as usize)?;
        if is_first_process() {
            flag::register_conditional_shutdown(signal, 0, Arc::clone(&is_restarting))?;
        } else {
            flag::register_conditional_default(signal, Arc::clone(&is_restarting))?;
        }
    }
    platform::Program::accept_signals();
    let is_starting = Arc::new(AtomicBool::new(true));
    Ok((Signals(signals), ImmediateExit { is_starting, is_restarting, last_signal }))
}

impl Signals {
    /// Blocks until a signal arrives.
    pub(crate) fn wait(&mut self) -> Signal {
        Signal(self.0.forever().next().unwrap_or(SIGTERM))
    }
}

impl Signal {
    pub(crate) fn is_reload(self) -> bool {
        self.0 == SIGHUP
    }

    /// Whether the process must exit without stopping the member gracefully.
    pub(crate) fn is_fatal(self) -> bool {
        FATAL_SIGNALS.contains(&self.0)
    }

    pub(crate) fn name(self) -> &'static str {
        match self.0 {
            SIGINT => "interrupt",
            SIGQUIT => "quit",
            SIGTRAP => "trace/breakpoint trap",
            SIGABRT => "aborted",
            SIGSYS => "bad system call",
            FAULT_SIGNAL => FAULT_SIGNAL_NAME,
            _ => "terminated",
        }
    }

    /// Terminates the process with the signal's default action, so that the parent process sees the
    /// signal. PID 1 in a container exits with code 0, as in etcd.
    pub(crate) fn raise(self) -> ! {
        daemon::log::flush_briefly();
        if !is_first_process() {
            let _ = emulate_default_handler(self.0);
        }
        std::process::exit(0)
    }
}
