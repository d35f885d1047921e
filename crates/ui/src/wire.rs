//! The JSON encodings of keys, bytes and IDs.

use std::fmt::{self, Write as _};

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use data_encoding::BASE64;
use serde::ser::SerializeStruct as _;
use serde::{Deserialize, Serialize, Serializer};

/// The maximum number of bytes of a key that are displayed.
const DISPLAY_BYTES_MAX: usize = 1024;
/// How many of them are from the end of a longer key.
const DISPLAY_END_BYTES: usize = 16;

/// Bytes, serialised as base64.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Base64(pub(crate) Bytes);

impl TryFrom<String> for Base64 {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let bytes = BASE64.decode(text.as_bytes());
        bytes.map(|bytes| Self(bytes.into())).map_err(|error| format!("invalid base64 ({error})"))
    }
}

impl Serialize for Base64 {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64.encode(&self.0))
    }
}

/// A key, serialised as base64 together with its display string.
#[derive(Clone, Debug)]
pub(crate) struct Key(pub(crate) Bytes);

impl Serialize for Key {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_struct("Key", 2)?;
        fields.serialize_field("key", &BASE64.encode(&self.0))?;
        fields.serialize_field("text", &display(&self.0))?;
        fields.end()
    }
}

/// The ID of a member or cluster. It is serialised as a hexadecimal string, because
/// JavaScript's numbers have 53 bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Id(pub(crate) u64);

impl TryFrom<String> for Id {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        u64::from_str_radix(&text, 16).map(Self).map_err(|_| "an id must be a hexadecimal number")
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

impl Serialize for Id {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// The ID of a lease, spelled as by etcdctl: Go's `%016x` of a signed number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct LeaseId(pub(crate) i64);

impl TryFrom<String> for LeaseId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let id = i64::from_str_radix(&text, 16);
        id.map(Self).map_err(|_| "a lease must be a hexadecimal number")
    }
}

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.0 < 0 { "-" } else { "" };
        write!(f, "{sign}{:01$x}", self.0.unsigned_abs(), 16 - sign.len())
    }
}

impl Serialize for LeaseId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Identifies a list of byte strings by 144 bits of their SHA-256 hash, in base64.
pub(crate) fn digest<'a>(parts: impl IntoIterator<Item = &'a Bytes>) -> String {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(&(part.len() as u64).to_be_bytes());
        context.update(part);
    }
    BASE64.encode(&context.finish().as_ref()[..18])
}

/// Returns bytes as text without unprintable characters, so that it is safe on a page and in a
/// terminal. A long text loses its middle, because similar keys most often differ at the end.
pub(crate) fn display(bytes: &[u8]) -> String {
    if bytes.len() <= DISPLAY_BYTES_MAX {
        return escape(bytes);
    }
    let character_start = |index: usize| {
        (index - 3..=index).rev().find(|&index| bytes[index] & 0xc0 != 0x80).unwrap_or(index)
    };
    let head = &bytes[..character_start(DISPLAY_BYTES_MAX - DISPLAY_END_BYTES)];
    let tail = &bytes[character_start(bytes.len() - DISPLAY_END_BYTES)..];
    format!("{}…{}", escape(head), escape(tail))
}

/// Escapes as Go does, and also what a reader could not see: spaces at the ends, and the blank
/// characters that Go counts as printable. `showBlanks` in keyname.js does the same.
fn escape(bytes: &[u8]) -> String {
    let quoted = gotext::quote(bytes);
    let unquoted = quoted[1..quoted.len() - 1].replace("\\\"", "\"");
    let start = unquoted.len() - unquoted.trim_start_matches(' ').len();
    let end = unquoted.trim_end_matches(' ').len();
    let mut text = String::with_capacity(unquoted.len());
    for (index, character) in unquoted.char_indices() {
        let code = u32::from(character);
        // Writing to a string cannot fail.
        let _ = match code {
            0x20 if !(start..end).contains(&index) => text.write_str("\\x20"),
            0x34f
            | 0x115f
            | 0x1160
            | 0x17b4
            | 0x17b5
            | 0x180b..=0x180f
            | 0x2800
            | 0x3164
            | 0xfe00..=0xfe0f
            | 0xffa0 => write!(text, "\\u{code:04x}"),
            0xe_0100..=0xe_01ef => write!(text, "\\U{code:08x}"),
            _ => text.write_char(character),
        };
    }
    text
}

#[cfg(test)]
mod tests {
    use super::display;

    #[test]
    fn display_text_has_only_printable_characters() {
        assert_eq!(display("/a/\"ü\"".as_bytes()), "/a/\"ü\"");
        assert_eq!(display(b"\x1b[2J\n\xff\\\""), r#"\x1b[2J\n\xff\\""#);
        assert_eq!(display("\u{202e}".as_bytes()), r"\u202e");
        assert_eq!(display("€".repeat(400).as_bytes()), "€".repeat(336) + "…€€€€€€");
    }

    #[test]
    fn blanks_are_visible() {
        for (key, text) in [
            (" a b  ", r"\x20a b\x20\x20"),
            ("  ", r"\x20\x20"),
            ("\ta\n", r"\ta\n"),
            ("a\u{a0}\u{3164}\u{e0100}", r"a\u00a0\u3164\U000e0100"),
            (r"a\x20", r"a\\x20"),
        ] {
            assert_eq!(display(key.as_bytes()), text);
        }
        assert!(display(("a".repeat(2000) + " ").as_bytes()).ends_with(r"a\x20"));
    }
}
