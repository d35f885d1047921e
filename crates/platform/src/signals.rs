//! What Go programs do about signals.
//!
//! DIFF(etcd): on SIGABRT, SIGTRAP and SIGSYS, Go prints its stacks and exits with 2, whereas the
//! tools and proxies die by the signal.

use std::ffi::c_int;
use std::{io, mem, ptr};

use libc::{
    SIG_DFL, SIG_IGN, SIGABRT, SIGALRM, SIGBUS, SIGCHLD, SIGFPE, SIGILL, SIGINT, SIGIO, SIGPROF,
    SIGQUIT, SIGSEGV, SIGSYS, SIGTERM, SIGTRAP, SIGURG, SIGUSR1, SIGUSR2, SIGVTALRM, SIGWINCH,
    SIGXCPU, SIGXFSZ, sighandler_t,
};

/// The signals of every Unix that terminate a process by default, but that Go catches and drops.
const DROPPED: [c_int; 8] =
    [SIGUSR1, SIGUSR2, SIGALRM, SIGXCPU, SIGXFSZ, SIGVTALRM, SIGPROF, SIGIO];
/// The other signals that Go handles even if the parent has ignored them. With SIGCHLD ignored, a
/// process could not wait for its children.
const NEVER_IGNORED: [c_int; 13] = [
    SIGTERM, SIGCHLD, SIGQUIT, SIGABRT, SIGTRAP, SIGSYS, SIGILL, SIGFPE, SIGBUS, SIGSEGV, FAULT.0,
    SIGURG, SIGWINCH,
];

/// A signal that terminates Go programs with a stack trace, and Go's name for it.
#[cfg(target_os = "linux")]
pub const FAULT: (i32, &str) = (libc::SIGSTKFLT, "stack fault");
/// A signal that terminates Go programs with a stack trace, and Go's name for it.
#[cfg(not(target_os = "linux"))]
pub const FAULT: (i32, &str) = (libc::SIGEMT, "EMT trap");

/// Signals that not every Unix has. They terminate a process by default, but Go drops them.
#[must_use]
pub fn ignored() -> Vec<i32> {
    // The C library uses the real-time signals before 35 itself.
    #[cfg(target_os = "linux")]
    return (35..=64).chain([libc::SIGPWR]).collect();
    #[cfg(not(target_os = "linux"))]
    Vec::new()
}

/// Whether SIGINT is ignored, as in a command that a shell script has started with `&`.
#[must_use]
pub fn is_interrupt_ignored() -> bool {
    disposition(SIGINT) == SIG_IGN
}

/// Replaces the inherited dispositions. A dropped signal gets a handler, because child processes
/// would inherit `SIG_IGN`. A handler that is there already, such as a profiler's, stays.
pub(crate) fn set_dispositions() {
    extern "C" fn drop_signal(_signal: c_int) {}

    for signal in DROPPED.into_iter().chain(ignored()) {
        if matches!(disposition(signal), SIG_DFL | SIG_IGN) {
            set_disposition(signal, drop_signal as *const () as sighandler_t);
        }
    }
    for signal in NEVER_IGNORED {
        if disposition(signal) == SIG_IGN {
            set_disposition(signal, SIG_DFL);
        }
    }
    #[cfg(target_os = "linux")]
    drop_reserved_signal();
}

/// Go survives signal 33 too. The C library reserves it, and installs a handler only when it needs
/// one. Until then the signal gets the action of SIGUSR1, through the system call itself.
#[cfg(target_os = "linux")]
fn drop_reserved_signal() {
    const RESERVED: c_int = 33;
    /// Has room for the kernel's `sigaction`, which begins with the handler.
    type Action = [usize; 8];
    let exchange = |signal: c_int, new: *const Action| {
        let mut old = Action::default();
        // SAFETY: `new` is null or an action that the kernel has written, and `old` has room.
        unsafe {
            libc::syscall(libc::SYS_rt_sigaction, signal, new, &raw mut old, size_of::<u64>())
        };
        old
    };
    if exchange(RESERVED, ptr::null())[0] == SIG_DFL {
        let action = exchange(SIGUSR1, ptr::null());
        exchange(RESERVED, &raw const action);
    }
}

fn disposition(signal: c_int) -> sighandler_t {
    // SAFETY: zeros are a valid `sigaction`, and the call only writes to it.
    unsafe {
        let mut action: libc::sigaction = mem::zeroed();
        libc::sigaction(signal, ptr::null(), &raw mut action);
        action.sa_sigaction
    }
}

/// This fails only for a signal that an emulator has reserved, which then stays as it is.
fn set_disposition(signal: c_int, handler: sighandler_t) {
    // SAFETY: the only handler does nothing.
    let _ = unsafe { set_action(signal, handler, 0) };
}

/// Installs a handler, after which interrupted system calls are restarted.
///
/// # Safety
/// The handler is async-signal-safe, and takes the arguments that `flags` ask for.
pub(crate) unsafe fn set_action(
    signal: c_int,
    handler: sighandler_t,
    flags: c_int,
) -> io::Result<()> {
    // SAFETY: zeros are a valid `sigaction`.
    let result = unsafe {
        let mut action: libc::sigaction = mem::zeroed();
        action.sa_sigaction = handler;
        action.sa_flags = flags | libc::SA_RESTART;
        // A burst of signals must not pile up on the stack.
        libc::sigfillset(&raw mut action.sa_mask);
        libc::sigaction(signal, &raw const action, ptr::null_mut())
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
