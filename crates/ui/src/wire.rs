//! The JSON encodings of keys, bytes and IDs.

use std::fmt;

use bytes::Bytes;
use data_encoding::BASE64;
use serde::ser::SerializeStruct as _;
use serde::{Deserialize, Serialize, Serializer};

/// The maximum number of bytes of a key that are displayed.
const DISPLAY_BYTES_MAX: usize = 1024;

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

/// The ID of a member, cluster or lease. It is serialised as a hexadecimal string, because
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

/// Returns bytes as text without unprintable characters, so that it is safe on a page and in a
/// terminal.
pub(crate) fn display(bytes: &[u8]) -> String {
    let mut end = bytes.len().min(DISPLAY_BYTES_MAX);
    while end > DISPLAY_BYTES_MAX - 3 && bytes.get(end).is_some_and(|byte| byte & 0xc0 == 0x80) {
        end -= 1;
    }
    let quoted = gotext::quote(&bytes[..end]);
    let text = quoted[1..quoted.len() - 1].replace("\\\"", "\"");
    if end < bytes.len() { text + "…" } else { text }
}

#[cfg(test)]
mod tests {
    use super::display;

    #[test]
    fn display_text_has_only_printable_characters() {
        assert_eq!(display("/a/\"ü\"".as_bytes()), "/a/\"ü\"");
        assert_eq!(display(b"\x1b[2J\n\xff\\\""), r#"\x1b[2J\n\xff\\""#);
        assert_eq!(display("\u{202e}".as_bytes()), r"\u202e");
        assert_eq!(display("€".repeat(400).as_bytes()), "€".repeat(341) + "…");
    }
}
