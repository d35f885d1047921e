//! Console handling on Windows.

use std::io::{self, IsTerminal};
use std::time::Duration;

use console::{Key, Term};

/// How often the size is read, since no signal reports a change.
const SIZE_INTERVAL: Duration = Duration::from_millis(200);

/// Whether the console of this stream shows colours.
pub(super) fn has_colours(stream: &impl IsTerminal) -> bool {
    // Querying the library also makes the console interpret escape sequences.
    let is_supported = |output: &Term| output.features().colors_supported();
    stream.is_terminal() && [Term::stdout(), Term::stderr()].iter().any(is_supported)
}

/// The columns and lines of the console of standard output.
pub(super) fn size() -> Option<(u16, u16)> {
    Term::stdout().size_checked().map(|(lines, columns)| (columns, lines))
}

/// Receives keys one by one, without showing them. The console needs no other mode for that.
#[derive(Debug)]
pub(super) struct CbreakMode;

impl CbreakMode {
    /// `None` unless standard input is a console that interprets escape sequences.
    pub(super) fn enable() -> Option<Self> {
        (io::stdin().is_terminal() && has_colours(&io::stdout())).then_some(Self)
    }

    /// Waits for a key that has a code in ASCII; `None` if the console is gone.
    pub(super) fn read() -> Option<u8> {
        loop {
            match Term::stdout().read_key().ok()? {
                Key::Char(c) if c.is_ascii() => return u8::try_from(c).ok(),
                Key::Tab => return Some(b'\t'),
                _ => {}
            }
        }
    }
}

/// The changes of the console's size.
pub(crate) struct Resizes(Option<(u16, u16)>);

impl Resizes {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self(size()))
    }

    pub(crate) async fn next(&mut self) {
        while size() == self.0 {
            tokio::time::sleep(SIZE_INTERVAL).await;
        }
        self.0 = size();
    }
}
