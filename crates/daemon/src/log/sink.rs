//! The streams and files to which log lines are written. Every call here may block.

use std::fs::OpenOptions;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Arc;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;

use super::Output;
use super::queue::Line;
use super::rotate::{FILE_MODE, RotatedFile};

/// An open [`Output`].
pub(super) enum Sink {
    Stream(Stream),
    RotatedFile(RotatedFile),
}

impl Sink {
    pub(super) fn open(output: &Output) -> io::Result<Self> {
        let cannot_open = |path: &Path, err: io::Error| {
            io::Error::new(err.kind(), format!("{}: {err}", path.display()))
        };
        match output {
            Output::Stderr => Ok(Self::stream(io::stderr())),
            Output::Stdout => Ok(Self::stream(io::stdout())),
            Output::File(path) => {
                // DIFF(etcd): etcd lets all users read the file, although it has key names.
                let file = OpenOptions::new().create(true).append(true).mode(FILE_MODE).open(path);
                file.map(Self::stream).map_err(|err| cannot_open(path, err))
            }
            Output::RotatedFile(path, rotation) => {
                let file = RotatedFile::open(path, rotation);
                file.map(Self::RotatedFile).map_err(|err| cannot_open(path, err))
            }
        }
    }

    pub(super) fn stream(target: impl AsFd + 'static) -> Self {
        Self::Stream(Stream { target: Box::new(target), is_torn: false })
    }

    /// Writes lines, and returns how many of them the output has taken completely.
    pub(super) fn write(&mut self, lines: &[Arc<Line>]) -> usize {
        let text: String = lines.iter().map(|line| &*line.text).collect();
        let mut written_bytes = match self {
            Self::Stream(stream) => stream.write(text.as_bytes()),
            Self::RotatedFile(file) => file.write(text.as_bytes()).map_or(0, |()| text.len()),
        };
        for (complete_lines, line) in lines.iter().enumerate() {
            if written_bytes < line.text.len() {
                return complete_lines;
            }
            written_bytes -= line.text.len();
        }
        lines.len()
    }
}

/// A file descriptor. It is written directly, so that a blocked write does not hold the lock of
/// [`io::stderr`].
pub(super) struct Stream {
    target: Box<dyn AsFd>,
    /// A failed write has left half a line, which must not spoil the next one.
    is_torn: bool,
}

impl Stream {
    /// Returns how many bytes were written.
    fn write(&mut self, text: &[u8]) -> usize {
        let fd = self.target.as_fd();
        if self.is_torn && write_until_error(fd, b"\n") == 0 {
            return 0;
        }
        let written = write_until_error(fd, text);
        self.is_torn = written > 0 && text[written - 1] != b'\n';
        written
    }
}

/// Returns how many bytes were written.
fn write_until_error(fd: BorrowedFd<'_>, text: &[u8]) -> usize {
    let mut written = 0;
    while written < text.len() {
        match rustix::io::write(fd, &text[written..]) {
            Ok(count @ 1..) => written += count,
            Err(Errno::INTR) => {}
            // The parent process may have made the descriptor non-blocking.
            Err(Errno::AGAIN) => match poll(&mut [PollFd::new(&fd, PollFlags::OUT)], None) {
                Ok(_) | Err(Errno::INTR) => {}
                Err(_) => break,
            },
            Ok(_) | Err(_) => break,
        }
    }
    written
}
