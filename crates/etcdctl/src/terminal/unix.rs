//! Terminal handling on Linux and macOS.

use std::io::{self, IsTerminal, Read};

use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Whether the terminal of this stream shows colours.
pub(super) fn has_colours(stream: &impl IsTerminal) -> bool {
    stream.is_terminal() && std::env::var_os("TERM").is_some_and(|name| name != "dumb")
}

/// The columns and lines of the terminal of standard output.
pub(super) fn size() -> Option<(u16, u16)> {
    tcgetwinsize(io::stdout()).ok().map(|size| (size.ws_col, size.ws_row))
}

/// While this guard exists, input is unbuffered and not echoed. Keys that send signals still do so.
#[derive(Debug)]
pub(super) struct CbreakMode {
    original: Termios,
}

impl CbreakMode {
    /// `None` unless standard input is a terminal.
    pub(super) fn enable() -> Option<Self> {
        let original = tcgetattr(io::stdin()).ok()?;
        let mut mode = original.clone();
        mode.local_modes.remove(LocalModes::ECHO | LocalModes::ICANON);
        tcsetattr(io::stdin(), OptionalActions::Drain, &mode).ok()?;
        Some(Self { original })
    }

    /// Waits for a key; `None` at the end of the input.
    pub(super) fn read() -> Option<u8> {
        let mut byte = [0];
        io::stdin().read_exact(&mut byte).ok().map(|()| byte[0])
    }
}

impl Drop for CbreakMode {
    fn drop(&mut self) {
        // If this fails, the terminal is gone and need not be restored.
        let _ = tcsetattr(io::stdin(), OptionalActions::Drain, &self.original);
    }
}

/// The changes of the terminal's size.
pub(crate) struct Resizes(Signal);

impl Resizes {
    pub(crate) fn new() -> io::Result<Self> {
        signal(SignalKind::window_change()).map(Self)
    }

    pub(crate) async fn next(&mut self) {
        self.0.recv().await;
    }
}
