//! Reads passwords, and warns if one is probably not what its owner sees.
//!
//! DIFF(etcd): upstream etcdctl has none of these warnings. They never show the password, and they
//! do not correct it, because it may be stored in this form already.

use std::io::BufRead;

use stdio::prompt::LINE_BYTES_MAX;

use crate::{output, tokenizer};

/// Reads the first word of a line.
pub(crate) fn first_word(input: impl BufRead) -> String {
    let mut bytes = Vec::new();
    // If nothing can be read, the password is empty, and the server decides about it.
    let _ = input.take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut bytes);
    let line = String::from_utf8_lossy(&bytes);
    // DIFF(etcd): upstream etcdctl also ends the word at a blank that is not ASCII.
    let is_blank = |c| u8::try_from(c).is_ok_and(tokenizer::is_blank);
    let word = line.trim().split(is_blank).next().unwrap_or_default().trim_end();
    if word != line.trim() && !word.contains('\0') {
        warn(
            "has several words, and only the first is used; to use all, leave out --interactive=false and give the line twice",
        );
    } else if word != line.trim_ascii() && !word.contains('\0') {
        warn("has an invisible blank at one end, which is left out; remove it from the input");
    }
    word.to_owned()
}

/// Warns if the password is empty, or has characters that its owner cannot see or type.
pub(crate) fn check(password: &str) {
    let is_invisible = |c: char| {
        c.is_control()
            || c.is_whitespace() && c != ' '
            || matches!(c, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}')
    };
    warn(if password.is_empty() {
        "is empty, so this tool cannot log in with it; check where it comes from"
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
