//! Reads a line from the Windows console, which reports keys without echoing them.

use std::io;

use super::{Key, edit};

#[cfg(windows)]
pub(super) fn unbuffered_stdin() -> io::Result<std::fs::File> {
    use std::os::windows::io::AsHandle;
    io::stdin().as_handle().try_clone_to_owned().map(Into::into)
}

#[cfg(windows)]
pub(super) fn read_hidden(_: &std::fs::File) -> io::Result<String> {
    use console::Term;
    let advice = "give the password with a flag or through a pipe";
    // The library reads keys only on behalf of an output that goes to the console.
    let console = [Term::stdout(), Term::stderr()].into_iter().find(Term::is_term);
    let console = console.ok_or_else(|| {
        io::Error::other(format!("cannot ask while all output is redirected; {advice}"))
    })?;
    read_keys(std::iter::repeat_with(|| {
        let failed = |error| io::Error::other(format!("cannot read keys: {error}; {advice}"));
        console.read_key_raw().map_err(failed)
    }))
}

fn read_keys(pressed: impl Iterator<Item = io::Result<console::Key>>) -> io::Result<String> {
    edit(pressed.flat_map(|key| match key {
        Ok(console::Key::Char(c)) if !c.is_control() => {
            c.to_string().bytes().map(|byte| Ok(Key::Byte(byte))).collect()
        }
        Ok(console::Key::Tab) => vec![Ok(Key::Byte(b'\t'))],
        Ok(console::Key::Backspace) => vec![Ok(Key::EraseCharacter)],
        Ok(console::Key::Escape) => vec![Ok(Key::EraseLine)],
        Ok(console::Key::Enter) => vec![Ok(Key::Enter)],
        Ok(console::Key::CtrlC) => vec![Ok(Key::Interrupt)],
        Ok(_) => Vec::new(),
        Err(error) => vec![Err(error)],
    }))
}

#[cfg(test)]
mod tests {
    use console::Key::{Backspace, Char, CtrlC, Enter, Escape, Shift};

    use super::*;

    #[test]
    fn keys_edit_the_line_or_cancel() {
        let typed = |keys: &[console::Key]| read_keys(keys.iter().cloned().map(Ok));
        let keys = [
            Char('x'),
            Escape,
            Shift,
            Char('S'),
            Char('é'),
            Backspace,
            Char('鍵'),
            Enter,
            Char('y'),
        ];
        assert_eq!(typed(&keys).expect("a line"), "S鍵");
        let error = typed(&[Char('x'), CtrlC]).expect_err("given up");
        assert_eq!(error.kind(), io::ErrorKind::Interrupted);
    }
}
