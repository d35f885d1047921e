//! Prompts for a password on the terminal, with echo disabled.
//!
//! [`ask`] blocks its thread until the user has entered a line, and always restores the terminal's
//! echo.

#[cfg(unix)]
mod unix;
#[cfg(any(windows, test))]
mod windows;

use std::fs::File;
use std::io::{self, ErrorKind, IsTerminal, Read, Write};

#[cfg(unix)]
use self::unix::{read_hidden, unbuffered_stdin};
#[cfg(windows)]
use self::windows::{read_hidden, unbuffered_stdin};

/// The longest line that is read as a password. Only its first 72 bytes matter to the server.
pub const LINE_BYTES_MAX: usize = 64 << 10;

/// What the user has typed.
#[derive(Clone, Copy, Debug)]
enum Key {
    Byte(u8),
    EraseCharacter,
    EraseLine,
    Enter,
    Interrupt,
}

/// Writes `prompt` to standard output, and reads a line from standard input. A terminal does not
/// show the line while it is typed. Surrounding whitespace is removed, as in etcd's tools.
///
/// # Errors
/// If reading or writing fails. The kind is [`ErrorKind::Interrupted`] if the user cancelled with
/// Ctrl-C; etcd's tools then exit with code 255.
pub fn ask(prompt: &str) -> io::Result<String> {
    // Not `io::stdin`, which reads ahead: the input after this line must remain for the next
    // reader.
    prompt_on(&unbuffered_stdin()?, &mut io::stdout(), prompt)
}

fn prompt_on(input: &File, output: &mut impl Write, prompt: &str) -> io::Result<String> {
    output.write_all(prompt.as_bytes())?;
    output.flush()?;
    // DIFF(etcd): its tools run stty, which complains without a terminal.
    let line = if input.is_terminal() { read_hidden(input) } else { read_line(input, Key::Byte) };
    output.write_all(b"\n")?;
    Ok(line?.trim().to_owned())
}

/// Reads byte by byte to the end of the line. `to_key` maps every other byte to a key.
fn read_line(input: impl Read, to_key: impl Fn(u8) -> Key) -> io::Result<String> {
    #[expect(clippy::unbuffered_bytes, reason = "nothing after the line may be read")]
    let bytes = input.bytes();
    edit(bytes.map(|byte| byte.map(|byte| if byte == b'\n' { Key::Enter } else { to_key(byte) })))
}

/// Builds a line from keys.
fn edit(keys: impl Iterator<Item = io::Result<Key>>) -> io::Result<String> {
    let mut line = Vec::new();
    for key in keys {
        match key? {
            Key::Byte(_) if line.len() == LINE_BYTES_MAX => {
                let message = format!("a password cannot be longer than {LINE_BYTES_MAX} bytes");
                return Err(io::Error::new(ErrorKind::InvalidData, message));
            }
            Key::Byte(byte) => line.push(byte),
            // Remove all bytes of the last UTF-8 character.
            Key::EraseCharacter => while line.pop().is_some_and(|byte| byte & 0xc0 == 0x80) {},
            Key::EraseLine => line.clear(),
            Key::Enter => break,
            Key::Interrupt => return Err(ErrorKind::Interrupted.into()),
        }
    }
    Ok(String::from_utf8_lossy(&line).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_terminal_a_line_is_read_and_no_more() {
        let mut input = &b"secret\r\nnext"[..];
        assert_eq!(read_line(&mut input, Key::Byte).expect("a slice is read").trim(), "secret");
        assert_eq!(input, b"next");
    }

    #[test]
    fn a_line_without_an_end_is_refused() {
        let input = io::repeat(b'a').take(2 * LINE_BYTES_MAX as u64);
        let error = read_line(input, Key::Byte).expect_err("it is too long");
        assert_eq!(error.kind(), ErrorKind::InvalidData);
    }
}
