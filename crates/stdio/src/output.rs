//! Writes to standard output and standard error. If the reader has closed the pipe, the process
//! terminates with SIGPIPE, like other programs. Windows has no such signal, so the exit code is 1
//! there.

use std::io::{self, BufWriter, ErrorKind, IsTerminal, Write};

/// Writes all bytes to standard output, and flushes it.
pub fn stdout(bytes: &[u8]) {
    let _lock = io::stdout().lock();
    // A broken pipe has terminated the process, and other errors cannot be reported.
    let _ = Stdout.write_all(bytes).and_then(|()| Stdout.flush());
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
