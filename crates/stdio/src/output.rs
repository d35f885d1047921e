//! Writes to standard output and standard error. If the reader has closed the pipe, the process
//! terminates with SIGPIPE, like other programs. Windows has no such signal, so the exit code is 1
//! there.

use std::io::{self, BufWriter, ErrorKind, IsTerminal, Write};
use std::process::ExitCode;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// The first failure of [`stdout`], like the error indicator of a stream in C.
static FAILURE: OnceLock<io::Error> = OnceLock::new();

/// Whether anything but a [`confirmation`] has been printed.
static HAS_RESULT: AtomicBool = AtomicBool::new(false);

/// Writes all bytes to standard output, and flushes it. A failure is left to [`finish`], so that it
/// does not stop a command between two changes of a cluster.
pub fn stdout(bytes: &[u8]) {
    HAS_RESULT.store(true, Ordering::Relaxed);
    if let Err(error) = write_and_flush(bytes) {
        let _ = FAILURE.set(error);
    }
}

/// Like [`stdout`], for text that only confirms what the exit code says. Its loss does not fail the
/// command, so maintenance goes on while the disk of its log is full.
pub fn confirmation(bytes: impl AsRef<[u8]>) {
    let _ = write_and_flush(bytes.as_ref());
}

fn write_and_flush(bytes: &[u8]) -> io::Result<()> {
    let _lock = io::stdout().lock();
    Stdout.write_all(bytes).and_then(|()| Stdout.flush())
}

/// Whether a call of [`stdout`] has failed. A command that prints without end must then stop.
#[must_use]
pub fn has_failed() -> bool {
    FAILURE.get().is_some()
}

/// Returns the exit code of a program that ends with `code`. If a result was lost, as on a full
/// disk, it prints the cause, and the exit code is never 0.
///
/// DIFF(etcd): etcd's tools ignore such errors.
pub fn finish(code: u8) -> ExitCode {
    #[cfg(unix)]
    if HAS_RESULT.load(Ordering::Relaxed)
        && let Err(error) = platform::check_close(&io::stdout())
    {
        let _ = FAILURE.set(error);
    }
    let Some(error) = FAILURE.get() else { return code.into() };
    stderr(&format!("Error: cannot write to standard output, so it is incomplete: {error}\n"));
    code.max(crate::exit_code::ERROR).into()
}

/// Writes to standard error.
pub fn stderr(text: &str) {
    let _ = io::stderr().write_all(text.as_bytes()).inspect_err(exit_on_broken_pipe);
}

/// Writes a line to standard output.
pub fn line(text: &str) {
    stdout(format!("{text}\n").as_bytes());
}

/// Standard output for long results. The caller flushes it, and gets errors such as a full disk.
#[must_use]
pub fn buffered() -> impl Write {
    HAS_RESULT.store(true, Ordering::Relaxed);
    BufWriter::new(Stdout)
}

struct Stdout;

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if cfg!(windows) && io::stdout().is_terminal() {
            // The console rejects bytes that are not UTF-8, which keys and values may have.
            let text = String::from_utf8_lossy(bytes);
            return io::stdout().write_all(text.as_bytes()).map(|()| bytes.len());
        }
        io::stdout().write(bytes).inspect_err(exit_on_broken_pipe)
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush().inspect_err(exit_on_broken_pipe)
    }
}

fn exit_on_broken_pipe(error: &io::Error) {
    if error.kind() == ErrorKind::BrokenPipe {
        #[cfg(unix)]
        let _ = signal_hook::low_level::emulate_default_handler(signal_hook::consts::SIGPIPE);
        std::process::exit(crate::exit_code::ERROR.into());
    }
}
