//! Reads a line from a Unix terminal without echo.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;

use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};

use super::{Key, read_line};

/// The terminal's special characters.
const CONTROL_CHARACTERS: [(SpecialCodeIndex, Key); 5] = [
    (SpecialCodeIndex::VEOF, Key::Enter),
    (SpecialCodeIndex::VINTR, Key::Interrupt),
    (SpecialCodeIndex::VQUIT, Key::Interrupt),
    (SpecialCodeIndex::VKILL, Key::EraseLine),
    (SpecialCodeIndex::VERASE, Key::EraseCharacter),
];

pub(super) fn unbuffered_stdin() -> io::Result<File> {
    io::stdin().as_fd().try_clone_to_owned().map(File::from)
}

pub(super) fn read_hidden(terminal: &File) -> io::Result<String> {
    let original = tcgetattr(terminal)?;
    let mut no_echo = original.clone();
    // Read single keys, including those that terminate the process, so that the terminal's settings
    // can be restored first.
    no_echo.local_modes.remove(LocalModes::ECHO | LocalModes::ICANON | LocalModes::ISIG);
    tcsetattr(terminal, OptionalActions::Drain, &no_echo)?;
    let line = read_line(terminal, |byte| {
        let is_match = |(index, _): &(_, Key)| byte != 0 && original.special_codes[*index] == byte;
        CONTROL_CHARACTERS.into_iter().find(is_match).map_or(Key::Byte(byte), |(_, key)| key)
    });
    tcsetattr(terminal, OptionalActions::Drain, &original)?;
    line
}

#[cfg(test)]
mod tests;
