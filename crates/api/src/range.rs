//! Ranges of keys, as requests name them.

use std::fmt::Write as _;

use bytes::Bytes;

/// Returns the end of the range of all keys that begin with `prefix`.
#[must_use]
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    let trimmed_len =
        prefix.len() - prefix.iter().rev().take_while(|byte| **byte == u8::MAX).count();
    match prefix.get(..trimmed_len).and_then(<[u8]>::split_last) {
        Some((last, rest)) => [rest, &[last + 1]].concat().into(),
        // No key comes after all of them, so the range has no end.
        None => Bytes::from_static(b"\0"),
    }
}

/// Reads a prefix in which `\xff` stands for a byte; `None` if it has another backslash.
#[must_use]
pub fn parse_prefix(text: &str) -> Option<Vec<u8>> {
    let mut parts = text.split('\\');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.strip_prefix('x')?.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.as_bytes());
    }
    Some(bytes)
}

/// A prefix as it is written in the rule of a quota. The text is safe for terminals and logs.
#[must_use]
pub fn show_prefix(prefix: &[u8]) -> String {
    let mut text = String::with_capacity(prefix.len());
    for byte in prefix {
        if byte.is_ascii_graphic() && !br#"\,*#"'"#.contains(byte) {
            text.push(char::from(*byte));
        } else {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::prefix_end;

    #[test]
    fn a_prefix_ends_before_the_next_one() {
        assert_eq!(prefix_end(b"a/"), "a0");
        assert_eq!(prefix_end(b"a\xff\xff"), "b");
        assert_eq!(prefix_end(b"\xff"), "\0");
        assert_eq!(prefix_end(b""), "\0");
    }
}
