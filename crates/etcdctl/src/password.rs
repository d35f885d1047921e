//! Reads passwords, and warns if one is probably not what its owner sees.
//!
//! DIFF(etcd): upstream etcdctl has none of these warnings. They never show the password, and they
//! do not correct it, because it may be stored in this form already.

use std::io::BufRead;

use stdio::prompt::LINE_BYTES_MAX;

use crate::exit::Exit;
use crate::{output, tokenizer};

/// Reads a line, without the blanks at its ends.
///
/// DIFF(etcd): upstream etcdctl takes only its first word for the password.
pub(crate) fn read_line(input: impl BufRead) -> Result<String, Exit> {
    let mut bytes = Vec::new();
    let length = input
        .take(LINE_BYTES_MAX as u64)
        .read_until(b'\n', &mut bytes)
        .map_err(|error| Exit::arguments(format!("cannot read the password: {error}")))?;
    if length == LINE_BYTES_MAX {
        return Err(Exit::arguments("the password is too long; check where it comes from"));
    }
    let line = String::from_utf8_lossy(&bytes);
    let password = line.trim();
    check_new(password)?;
    if password.contains(|c| u8::try_from(c).is_ok_and(tokenizer::is_blank)) {
        warn("has several words, and all of them count");
    }
    if password != line.trim_ascii() {
        warn("has an invisible blank at one end, which is left out; remove it from the input");
    }
    Ok(password.to_owned())
}

/// Rejects a new password in which characters were replaced, because other passwords would match
/// it too.
pub(crate) fn check_new(password: &str) -> Result<(), Exit> {
    if password.contains(char::REPLACEMENT_CHARACTER) {
        return Err(Exit::arguments("the password is not UTF-8; save it as UTF-8"));
    }
    Ok(())
}

/// Rejects an empty password where it would lock a user out, since no member accepts it.
pub(crate) fn require(password: &str) -> Result<(), Exit> {
    if password.is_empty() {
        return Err(Exit::arguments(
            "the password is empty, so nobody could log in with it; check where it comes from",
        ));
    }
    Ok(())
}

/// Warns if the password is empty, or has characters that its owner cannot see or type.
pub(crate) fn check(password: &str) {
    let is_invisible = |c: char| {
        c.is_control()
            || c.is_whitespace() && c != ' '
            || matches!(c, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}')
    };
    warn(if password.is_empty() {
        "is empty, so nobody can log in with it; check where it comes from"
    } else if password.contains('\0') {
        "has zero bytes, as UTF-16 does, which count as a part of it; save it as UTF-8"
    } else if password.starts_with('\u{feff}') {
        "begins with a byte order mark, which counts as a part of it; save it without one"
    } else if password.contains(char::REPLACEMENT_CHARACTER) {
        "is not UTF-8, so some of its characters are replaced; save it as UTF-8"
    } else if password.ends_with('\r') {
        "ends with a carriage return, which counts as a part of it; save it with LF line ends"
    } else if password != password.trim() || password.contains(is_invisible) {
        "has an invisible character, which counts as a part of it; remove it if it is not meant"
    } else {
        return;
    });
}

fn warn(problem: &str) {
    output::stderr(&format!("Warning: the password {problem}\n"));
}
