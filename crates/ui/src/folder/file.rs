//! Reads an export file, in the encodings that editors and shells save it in.

use bytes::Bytes;
use serde::Deserialize;
use serde_json::error::Category;

use crate::error::{Code, Error, Result};
use crate::wire::{Base64, digest, display};

/// The value of the field `format`.
pub(super) const FORMAT: &str = "etcd-export-1";

/// An export file.
#[derive(Debug)]
pub(super) struct File {
    pub(super) prefix: Bytes,
    /// In the order of their keys, which are distinct and begin with `prefix`.
    pub(super) entries: Vec<Entry>,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "RawEntry")]
pub(super) struct Entry {
    pub(super) key: Bytes,
    pub(super) value: Bytes,
    /// Identifies the value that was exported, which the user may have edited since.
    pub(super) digest: Option<String>,
    pub(super) has_lease: bool,
}

#[derive(Deserialize)]
#[serde(expecting = "an object with the field `keys`")]
struct RawFile {
    format: Option<String>,
    prefix: Option<String>,
    prefix_base64: Option<Base64>,
    keys: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(expecting = "an object with a key and a value")]
struct RawEntry {
    key: Option<String>,
    key_base64: Option<Base64>,
    value: Option<String>,
    value_base64: Option<Base64>,
    digest: Option<String>,
    lease: Option<String>,
}

impl TryFrom<RawEntry> for Entry {
    type Error = String;

    fn try_from(raw: RawEntry) -> Result<Self, String> {
        let key = text_or_base64("key", raw.key, raw.key_base64)?.filter(|key| !key.is_empty());
        Ok(Self {
            key: key.ok_or("an entry has no key")?,
            value: text_or_base64("value", raw.value, raw.value_base64)?
                .ok_or("an entry has no value")?,
            digest: raw.digest,
            has_lease: raw.lease.is_some(),
        })
    }
}

/// The bytes of a field that is given either as text or as base64.
fn text_or_base64(
    name: &str,
    text: Option<String>,
    base64: Option<Base64>,
) -> Result<Option<Bytes>, String> {
    match (text, base64) {
        (Some(_), Some(_)) => Err(format!("both {name} and {name}_base64 are given")),
        (text, base64) => Ok(text.map(Bytes::from).or(base64.map(|base64| base64.0))),
    }
}

impl File {
    pub(super) fn parse(bytes: &[u8]) -> Result<Self> {
        let text =
            stdio::encoding::decode(bytes).map_err(|error_text| import_error(&error_text))?;
        if text.trim().is_empty() {
            return Err(import_error("it is empty"));
        }
        let raw: RawFile = serde_json::from_str(&text).map_err(|error| {
            // The part before this quotes what was found, which may be a secret.
            let detail = error.to_string();
            let detail = &detail[detail.rfind(", expected ").map_or(0, |comma| comma + 2)..];
            import_error(&match error.classify() {
                Category::Eof => format!("it ends too early; was it saved completely? ({detail})"),
                Category::Data => format!("it is not an export of this page ({detail})"),
                Category::Syntax | Category::Io => format!("it is not valid JSON ({detail})"),
            })
        })?;
        if let Some(format) = raw.format.filter(|format| format != FORMAT) {
            let format = display(format.as_bytes());
            return Err(import_error(&format!(
                "its format is \"{format}\" instead of \"{FORMAT}\""
            )));
        }
        let prefix = text_or_base64("prefix", raw.prefix, raw.prefix_base64)
            .map_err(|reason| import_error(&reason))?;
        let prefix = prefix.unwrap_or_default();
        let mut entries = raw.keys;
        entries.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        if let Some(pair) = entries.windows(2).find(|pair| pair[0].key == pair[1].key) {
            return Err(import_error(&format!(
                "it has the key \"{}\" twice",
                display(&pair[0].key)
            )));
        }
        if let Some(entry) = entries.iter().find(|entry| !entry.key.starts_with(&prefix)) {
            let key = display(&entry.key);
            let prefix = display(&prefix);
            return Err(import_error(&format!(
                "its key \"{key}\" is outside its prefix \"{prefix}\""
            )));
        }
        Ok(Self { prefix, entries })
    }

    /// Whether `key` had this value when it was exported. Revisions cannot tell, because two
    /// clusters may have the same ID and the same revisions.
    pub(super) fn was_exported_with(&self, key: &Bytes, value: &Bytes) -> bool {
        self.entry(key).is_some_and(|entry| entry.digest == Some(digest([value])))
    }

    pub(super) fn entry(&self, key: &Bytes) -> Option<&Entry> {
        let index = self.entries.binary_search_by(|entry| entry.key.cmp(key)).ok()?;
        Some(&self.entries[index])
    }
}

fn import_error(cause: &str) -> Error {
    Code::Invalid.with_message(format!("The file cannot be imported: {cause}."))
}

#[cfg(test)]
mod tests {
    use super::File;

    const TEXT: &str = "{\"keys\":[\r\n{\"key\":\"b\",\"value\":\"ü😀\"},\r\n{\"key_base64\":\"AP8=\",\"value\":\"\"}]}\r\n";

    #[test]
    fn files_may_be_utf8_or_utf16() {
        let marked = format!("\u{feff}{TEXT}");
        let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [TEXT.into(), marked.into_bytes(), utf16] {
            let entries = File::parse(&bytes).expect("a file").entries;
            let pairs: Vec<_> =
                entries.iter().map(|entry| (&entry.key[..], &entry.value[..])).collect();
            assert_eq!(pairs, [(&b"\0\xff"[..], &b""[..]), (b"b", "ü😀".as_bytes())]);
        }
    }

    #[test]
    fn an_import_error_shows_no_value() {
        for text in [
            r#"{"keys":[{"key":"a","value":4711}]}"#,
            r#"{"keys":["4711, expected 4711"]}"#,
            r#"{"keys":"4711"}"#,
            r#"[["4711"]]"#,
        ] {
            let message = File::parse(text.as_bytes()).expect_err(text).message;
            assert!(message.contains("(expected ") && !message.contains("4711"), "{message}");
        }
    }

    #[test]
    fn an_import_error_names_the_cause() {
        for (bytes, cause) in [
            (&b" \r\n"[..], "is empty"),
            (b"{\n\"\xfc\"", "line 2: the encoding"),
            (b"{\"keys\":[", "ends too early"),
            (b"a: 1", "not valid JSON"),
            (br#"{"kvs":[]}"#, "missing field `keys`"),
            (br#"{"format":"x","keys":[]}"#, "its format is \"x\""),
            (br#"{"keys":[{"key":"","value":""}]}"#, "no key"),
            (br#"{"keys":[{"key":"a"}]}"#, "no value"),
            (br#"{"keys":[{"key":"a","value_base64":"!"}]}"#, "invalid base64"),
            (br#"{"keys":[{"key":"a","value":""},{"key":"a","value":""}]}"#, "\"a\" twice"),
            (br#"{"prefix":"b/","keys":[{"key":"a","value":""}]}"#, "outside its prefix"),
        ] {
            let message = File::parse(bytes).expect_err(cause).message;
            assert!(message.contains(cause), "{message}");
        }
    }
}
