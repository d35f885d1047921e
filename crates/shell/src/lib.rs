//! Writes commands that an operator can paste into a POSIX shell.
//!
//! A command is formatted once, from words that [`word`] and [`path`] have quoted. Nothing is
//! replaced in the result, because no later step can tell a user's text from ours.
//!
//! Operators also copy commands from JSON log lines, where backslashes, double quotes and control
//! characters are escaped. So a word means the same with and without that escaping. It has only
//! printable characters, and no backtick, which ends a command in a message.
//!
//! | the value has | its spelling |
//! |---|---|
//! | only letters, digits and `/:.,_-` | is the value |
//! | other printable characters | has single quotes |
//! | quotes, backticks, backslashes or unprintable bytes | lets `printf` write those |
//! | tabs, line breaks, or `\` with `*?[` | has double quotes, and is a syntax error in JSON |
//! | a zero byte, or a line break at its end | does not exist, so the word makes the command fail |

use std::fmt::Write as _;
use std::path::Path;

/// An expansion that fails with its name as the message.
const NO_SPELLING: &str = "${this_name_cannot_be_quoted?}";
/// Expands to nothing. If its double quotes are escaped, its parentheses do not match.
const FAILS_IF_ESCAPED: &str = r#"$(: ")")"#;

/// Quotes a string as one shell word.
#[must_use]
pub fn word(text: &str) -> String {
    quote(text.as_bytes())
}

/// Quotes a path as one shell word that cannot be mistaken for a flag.
#[must_use]
pub fn path(path: &Path) -> String {
    let bytes = path.as_os_str().as_encoded_bytes();
    if bytes.starts_with(b"-") { quote(&[b"./", bytes].concat()) } else { quote(bytes) }
}

fn quote(bytes: &[u8]) -> String {
    if bytes.is_empty() {
        "''".to_owned()
    } else if bytes.contains(&0) || bytes.ends_with(b"\n") {
        NO_SPELLING.to_owned()
    } else if needs_double_quotes(bytes) {
        in_double_quotes(bytes)
    } else {
        in_parts(bytes)
    }
}

/// Without double quotes, a shell splits the output of `printf` at tabs and line breaks, and a
/// backslash in it can undo the quoting of a wildcard.
fn needs_double_quotes(bytes: &[u8]) -> bool {
    let has_any = |set: &[u8]| bytes.iter().any(|byte| set.contains(byte));
    has_any(b"\t\n") || (!cfg!(windows) && has_any(b"\\") && has_any(b"*?["))
}

fn in_double_quotes(bytes: &[u8]) -> String {
    let mut format = String::new();
    for &byte in bytes {
        match byte.is_ascii_alphanumeric() || b"/:.,_ ".contains(&byte) {
            true => format.push(byte.into()),
            false => format += &octal(&[byte]),
        }
    }
    format!("\"$(printf '{format}')\"{FAILS_IF_ESCAPED}")
}

fn in_parts(bytes: &[u8]) -> String {
    let mut word = String::new();
    for chunk in bytes.utf8_chunks() {
        let mut rest = chunk.valid();
        while let Some((at, special)) = rest.char_indices().find(|(_, c)| !is_literal(*c)) {
            let end = at + special.len_utf8();
            word += &literal(&rest[..at]);
            word += &printed(&rest.as_bytes()[at..end]);
            rest = &rest[end..];
        }
        word += &literal(rest);
        word += &printed(chunk.invalid());
    }
    word
}

/// Whether a character may stand in single quotes, and no log or terminal changes it.
fn is_literal(c: char) -> bool {
    match c {
        // On Windows it separates the parts of a path, and doubling it does no harm.
        '\\' => cfg!(windows),
        '\'' | '"' | '`' => false,
        ' '..='~' => true,
        _ => c.is_alphanumeric(),
    }
}

fn literal(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/:.,_-".contains(c);
    if text.chars().all(is_plain) { text.to_owned() } else { format!("'{text}'") }
}

/// The inner `printf` writes the character, and the outer one passes it on. If the backslashes have
/// been doubled, the inner one writes the octal escapes, and the outer one the character.
fn printed(character: &[u8]) -> String {
    match character {
        [] => String::new(),
        _ => format!("$(printf $(printf '{}'))", octal(character)),
    }
}

fn octal(bytes: &[u8]) -> String {
    let mut escapes = String::new();
    for byte in bytes {
        write!(escapes, "\\{byte:03o}").expect("writing to a String cannot fail");
    }
    escapes
}

/// The quoted words that stand for a member in suggested commands. The default has placeholders,
/// for a reader who must fill them in.
#[derive(Clone, Debug)]
pub struct MemberWords {
    /// Its ID, or a command substitution that looks it up.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its peer URLs.
    pub peer_urls: String,
    /// The `--initial-cluster` of a cluster that has only this member.
    pub initial_cluster: String,
    /// One of its client URLs.
    pub client_url: String,
    /// The arguments with which curl reaches another member. A path may follow.
    pub other_peer: String,
    /// Its data directory.
    pub data_dir: String,
    /// Its data directory, and its WAL directory if that is elsewhere.
    pub dirs: String,
    /// Like `dirs`, with `--wal-dir=` before the WAL directory.
    pub dir_args: String,
    /// The file or directory that an error is about.
    pub path: String,
}

impl Default for MemberWords {
    fn default() -> Self {
        Self {
            id: "ID".to_owned(),
            name: "NAME".to_owned(),
            peer_urls: "URL".to_owned(),
            initial_cluster: "NAME=URL".to_owned(),
            client_url: "CLIENT-URL".to_owned(),
            other_peer: "PEER-URL".to_owned(),
            data_dir: "DATA-DIR".to_owned(),
            dirs: "DATA-DIR [WAL-DIR]".to_owned(),
            dir_args: "DATA-DIR [--wal-dir=WAL-DIR]".to_owned(),
            path: "PATH".to_owned(),
        }
    }
}

/// The arguments of `etcdutl` for a data directory, and for a WAL directory that is elsewhere.
#[must_use]
pub fn dir_args(data_dir: &Path, wal_dir: Option<&Path>) -> String {
    match wal_dir {
        Some(wal_dir) => format!("{} --wal-dir={}", path(data_dir), path(wal_dir)),
        None => path(data_dir),
    }
}
