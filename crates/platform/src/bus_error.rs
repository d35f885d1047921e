//! Delays termination by SIGBUS, so that the process can log the cause.
//!
//! The system sends that signal to a thread that reads a page of a [`Map`](crate::Map) which the
//! file no longer has, or which the disk cannot deliver. A signal handler may neither allocate nor
//! take a lock, so this one only wakes an ordinary thread and waits for it.

use std::ffi::{c_int, c_void};
use std::io::{self, Read as _};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::sync::OnceLock;
use std::{mem, ptr};

/// How long the handler waits for the other thread, whose output may be blocked.
const WAIT_MILLISECONDS: c_int = 5000;
/// The wait is made in steps of this length, because any other signal cuts one short.
const STEP_MILLISECONDS: c_int = 100;
/// The exit code that shells report for a process that SIGBUS has killed.
const EXIT_CODE: c_int = 128 + libc::SIGBUS;

/// The handler's end of a socket pair. It is never closed.
static HANDLER_SOCKET: OnceLock<UnixStream> = OnceLock::new();

/// Why the process has received SIGBUS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BusError {
    /// A page of a mapped file could not be read.
    MappedFile,
    /// Any other reason, such as faulty memory or a signal from another process.
    Other,
}

/// Receives the notification of a SIGBUS. The signal then kills the process as soon as this is
/// dropped, or after five seconds at most.
#[derive(Debug)]
pub struct BusErrors(UnixStream);

impl BusErrors {
    /// Replaces the process's handler of SIGBUS.
    ///
    /// # Errors
    /// If no descriptors are left, or this was called before.
    pub fn catch() -> io::Result<Self> {
        let (receiver, handler_socket) = UnixStream::pair()?;
        if HANDLER_SOCKET.set(handler_socket).is_err() {
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, "SIGBUS is caught already"));
        }
        // SAFETY: zeros are a valid `sigaction` with an empty mask. `handle` has the signature for
        // `SA_SIGINFO`, and is async-signal-safe.
        let failed = unsafe {
            let mut action: libc::sigaction = mem::zeroed();
            action.sa_sigaction = handle as *const () as libc::sighandler_t;
            // Without `SA_NODEFER`, the signal that the handler raises would stay pending.
            action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK | libc::SA_NODEFER;
            libc::sigaction(libc::SIGBUS, &raw const action, ptr::null_mut()) != 0
        };
        if failed { Err(io::Error::last_os_error()) } else { Ok(Self(receiver)) }
    }

    /// Blocks until a thread receives SIGBUS.
    ///
    /// # Errors
    /// If the socket to the handler fails.
    pub fn wait(&mut self) -> io::Result<BusError> {
        let mut is_mapped_file = [0];
        self.0.read_exact(&mut is_mapped_file)?;
        Ok(if is_mapped_file == [1] { BusError::MappedFile } else { BusError::Other })
    }
}

/// Never returns: if the file has grown again meanwhile, the interrupted read would succeed with
/// wrong bytes.
extern "C" fn handle(_signal: c_int, info: *mut libc::siginfo_t, _context: *mut c_void) {
    // SAFETY: the system passes a valid `info`, and the other pointers are to local variables.
    // POSIX lists all functions of `libc` here as async-signal-safe, and `OnceLock::get` is an
    // atomic load.
    unsafe {
        if let Some(fd) = HANDLER_SOCKET.get().map(AsRawFd::as_raw_fd) {
            let is_mapped_file =
                u8::from(matches!((*info).si_code, libc::BUS_ADRERR | libc::BUS_OBJERR));
            libc::write(fd, (&raw const is_mapped_file).cast(), 1);
            // The socket becomes readable when its other end is closed.
            let mut closed = libc::pollfd { fd, events: libc::POLLIN, revents: 0 };
            for _ in 0..WAIT_MILLISECONDS / STEP_MILLISECONDS {
                if libc::poll(&raw mut closed, 1, STEP_MILLISECONDS) > 0 {
                    break;
                }
            }
        }
        libc::signal(libc::SIGBUS, libc::SIG_DFL);
        libc::raise(libc::SIGBUS);
        // PID 1 of a container is not killed by a signal that it sends itself.
        libc::_exit(EXIT_CODE);
    }
}
