//! Output and input that need a terminal: colours, prompts, spinners and the full screen.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use std::env;
use std::io::{self, ErrorKind, IsTerminal};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use tokio::sync::mpsc;

use self::native::CbreakMode;
pub(crate) use self::native::Resizes;
#[cfg(unix)]
use self::unix as native;
#[cfg(windows)]
use self::windows as native;
use crate::exit::{Exit, GIVEN_UP};
use crate::output;
use crate::printable::char_width;

/// Disables colours if it is set to any non-empty value.
const NO_COLOR: &str = "NO_COLOR";

/// The meaning of a string, which determines its colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Style {
    Plain,
    Bold,
    Faint,
    Good,
    Bad,
}

/// Whether colours are used: on a terminal that supports them, unless `NO_COLOR` is set. Only whole
/// lines are coloured, since some programs run this tool in a terminal and search its output for
/// text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Colorizer(bool);

impl Colorizer {
    #[cfg(test)]
    pub(crate) const NONE: Self = Self(false);

    pub(crate) fn stdout() -> Self {
        Self::of(&io::stdout())
    }

    pub(crate) fn stderr() -> Self {
        Self::of(&io::stderr())
    }

    fn of(stream: &impl IsTerminal) -> Self {
        let is_set = |name| env::var_os(name).is_some_and(|value| !value.is_empty());
        Self(!is_set(NO_COLOR) && native::has_colours(stream))
    }

    /// Formats the text in this style.
    pub(crate) fn on(self, style: Style, text: &str) -> String {
        let code = match style {
            Style::Plain => return text.to_owned(),
            Style::Bold => "1",
            Style::Faint => "2",
            Style::Good => "32",
            Style::Bad => "31",
        };
        if self.0 { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_owned() }
    }
}

/// Prompts for a password. Canceling the prompt has its own exit code; `failed` converts other
/// errors.
pub(crate) fn read_password(
    prompt: &str,
    failed: impl Fn(io::Error) -> Exit,
) -> Result<String, Exit> {
    stdio::prompt::ask(prompt).map_err(|error| match error.kind() {
        ErrorKind::Interrupted => Exit::silent(GIVEN_UP),
        _ => failed(error),
    })
}

/// Shows immediately that one of our own commands is running. etcd's commands use
/// [`crate::progress`].
pub(crate) fn spinner(message: String) -> ProgressBar {
    const TICK_INTERVAL: Duration = Duration::from_millis(100);
    let spinner = ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr());
    let style = ProgressStyle::with_template("{spinner} {msg}, {elapsed}").expect("a template");
    spinner.set_style(style);
    spinner.set_message(message);
    spinner.enable_steady_tick(TICK_INTERVAL);
    spinner
}

/// The usable columns of standard output; `None` unless it is a terminal.
pub(crate) fn columns() -> Option<usize> {
    if !io::stdout().is_terminal() {
        return None;
    }
    Some(size().columns)
}

struct Size {
    columns: usize,
    lines: usize,
}

/// The usable columns and lines of the terminal. The last column is not used: after a full line,
/// erasing the rest of the line erases its last character.
fn size() -> Size {
    let (columns, lines) = native::size().filter(|(columns, _)| *columns > 0).unwrap_or((80, 24));
    Size { columns: usize::from(columns) - 1, lines: usize::from(lines) }
}

/// A full-screen display, which restores the terminal's previous state when it is dropped.
#[derive(Debug)]
pub(crate) struct FullScreen {
    _mode: CbreakMode,
    keys: mpsc::UnboundedReceiver<u8>,
}

impl FullScreen {
    /// Opens the display; `None` unless standard input and standard output are terminals.
    pub(crate) fn open() -> Option<Self> {
        if !io::stdout().is_terminal() {
            return None;
        }
        let mode = CbreakMode::enable()?;
        output::stdout(b"\x1b[?1049h\x1b[?25l");
        Some(Self { _mode: mode, keys: read_keys() })
    }

    /// The keys that the user presses.
    pub(crate) fn keys(&mut self) -> &mut mpsc::UnboundedReceiver<u8> {
        &mut self.keys
    }

    /// Replaces the displayed text, cut to the size of the terminal. The footer follows it, and is
    /// always shown.
    pub(crate) fn show(&self, text: &str, footer: &str) {
        let Size { columns, lines } = size();
        let body_lines = lines.saturating_sub(footer.lines().count() + 1);
        let visible = text.lines().take(body_lines).chain([""]).chain(footer.lines()).take(lines);
        let truncated: Vec<String> = visible.map(|line| truncate_line(line, columns)).collect();
        // Wrapping is off meanwhile, so that a character that is wider than expected does not
        // scroll the screen.
        let frame = truncated.join("\x1b[K\r\n");
        output::stdout(format!("\x1b[?7l\x1b[H{frame}\x1b[K\x1b[J\x1b[?7h").as_bytes());
    }
}

impl Drop for FullScreen {
    fn drop(&mut self) {
        output::stdout(b"\x1b[?25h\x1b[?1049l");
    }
}

/// Cuts a line to a number of columns, not counting escape sequences.
fn truncate_line(line: &str, columns: usize) -> String {
    let mut out = String::new();
    let mut remaining = columns;
    let mut in_escape = false;
    for c in line.chars() {
        let is_escape = in_escape || c == '\x1b';
        in_escape = is_escape && c != 'm';
        if is_escape {
            out.push(c);
        } else if let Some(rest) = remaining.checked_sub(char_width(c)) {
            out.push(c);
            remaining = rest;
        } else {
            remaining = 0;
        }
    }
    out
}

/// Reads keys in a thread, which runs until the process exits.
fn read_keys() -> mpsc::UnboundedReceiver<u8> {
    let (sender, keys) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        while let Some(key) = CbreakMode::read() {
            if sender.send(key).is_err() {
                return;
            }
        }
    });
    keys
}

#[cfg(test)]
mod tests {
    use super::{Colorizer, Style, truncate_line};

    #[test]
    fn lines_are_truncated_by_visible_width() {
        let bad = Colorizer(true).on(Style::Bad, "four");
        assert_eq!(bad, "\x1b[31mfour\x1b[0m");
        assert_eq!(truncate_line(&format!("a{bad}b"), 3), "a\x1b[31mfo\x1b[0m");
        assert_eq!(truncate_line(&bad, 9), bad);
        assert_eq!(truncate_line("a鍵鍵b", 4), "a鍵");
        assert_eq!(Colorizer::NONE.on(Style::Bad, "four"), "four");
    }
}
