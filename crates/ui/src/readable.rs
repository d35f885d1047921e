//! Turns a value into text that a person can read.

mod json;
mod kubernetes;
mod protobuf;
mod schema;
mod secret;

use std::fmt::Write as _;

use granit_parser::{Event, Options, Parser};
use serde::{Deserialize, Serialize};

/// The maximum size of the rendered text.
const CONTENT_BYTES_MAX: usize = 256 << 10;
/// The same for a comparison before a write, which must show a change anywhere in the value.
const WHOLE_BYTES_MAX: usize = 32 << 20;
/// How many leading bytes are examined to detect YAML.
const YAML_BYTES_MAX: usize = 32 << 10;
const YAML_DEPTH_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Json,
    Yaml,
    Text,
    Kubernetes,
    Binary,
}

/// The type of a Kubernetes object.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct TypeMeta {
    #[serde(rename(deserialize = "apiVersion"))]
    api_version: String,
    kind: String,
}

/// The readable form of a value.
#[derive(Debug, Serialize)]
pub(crate) struct Readable {
    kind: Kind,
    content: String,
    cut: bool,
    source: Option<String>,
    kubernetes: Option<TypeMeta>,
    /// Why the value may be a secret.
    secret: Option<&'static str>,
    /// Whether `content` and `source` are left out.
    hidden: bool,
}

/// What the web UI asks to see of a value.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct View {
    /// Whether a secret is shown too.
    reveal: bool,
    /// Whether a large value is rendered beyond its beginning.
    whole: bool,
}

impl Readable {
    /// A hidden secret loses its whole text. Masking only its fields would miss copies, such as the
    /// one that `kubectl apply` keeps in an annotation.
    pub(crate) fn new(key: &[u8], value: &[u8], view: View) -> Self {
        let mut readable =
            render(value, if view.whole { WHOLE_BYTES_MAX } else { CONTENT_BYTES_MAX });
        readable.secret = secret::reason(key, value, &readable);
        readable.hidden = readable.secret.is_some() && !view.reveal;
        if readable.hidden {
            readable.content.clear();
            readable.source = None;
        }
        readable
    }
}

fn render(value: &[u8], bytes_max: usize) -> Readable {
    let text = as_text(value);
    // Each renderer stops soon after the limit, so that the truncation below is detected.
    let (kind, mut content, kubernetes) =
        if let Some((meta, yaml)) = kubernetes::render(value, bytes_max) {
            (Kind::Kubernetes, yaml, Some(meta))
        } else if let Some(text) = text {
            match json::indent(text, bytes_max) {
                Some(json) if json.starts_with('{') => {
                    (Kind::Json, json, serde_json::from_str(text).ok())
                }
                Some(json) => (Kind::Json, json, None),
                None => {
                    let kind = if is_yaml(text) { Kind::Yaml } else { Kind::Text };
                    (kind, truncate_to_bytes(text, bytes_max + 4).to_owned(), None)
                }
            }
        } else {
            (Kind::Binary, hex_dump(value, bytes_max), None)
        };
    let is_truncated = content.len() > bytes_max;
    content.truncate(truncate_to_bytes(&content, bytes_max).len());
    let source = text.filter(|text| text.len() <= CONTENT_BYTES_MAX).map(str::to_owned);
    Readable { kind, content, cut: is_truncated, source, kubernetes, secret: None, hidden: false }
}

/// The bytes as a string, if they are UTF-8 with no control characters other than those common in
/// logs.
fn as_text(bytes: &[u8]) -> Option<&str> {
    let is_text = |byte: &u8| *byte >= b' ' || matches!(byte, b'\t' | b'\n' | b'\r' | 0x1b);
    if bytes.iter().all(is_text) { str::from_utf8(bytes).ok() } else { None }
}

/// The longest prefix of `text` that has at most `bytes` bytes.
fn truncate_to_bytes(text: &str, bytes: usize) -> &str {
    (0..=bytes.min(text.len())).rev().find_map(|end| text.get(..end)).unwrap_or_default()
}

/// Whether a string is a mapping or a sequence in YAML. Without a line break, `error: no space` is
/// treated as prose.
fn is_yaml(text: &str) -> bool {
    let start = truncate_to_bytes(text, YAML_BYTES_MAX);
    let Some(last_break) = start.rfind('\n') else { return false };
    let lines = if start.len() < text.len() { &start[..last_break] } else { text };
    let mut options = Options::default();
    options.flow_nesting_limit = YAML_DEPTH_MAX;
    options.block_nesting_limit = YAML_DEPTH_MAX;
    let mut parser = Parser::new_from_str_with_options(lines, options);
    let mut has_collection = false;
    loop {
        match parser.next_event() {
            Some(Ok((Event::MappingStart { .. } | Event::SequenceStart { .. }, _))) => {
                has_collection = true
            }
            Some(Ok((Event::StreamEnd { .. }, _))) | None => return has_collection,
            Some(Ok(_)) => {}
            Some(Err(_)) => return false,
        }
    }
}

/// Formats bytes as `hexdump -C` does.
fn hex_dump(bytes: &[u8], bytes_max: usize) -> String {
    let mut out = String::new();
    for (row, bytes) in bytes.chunks(16).enumerate() {
        if out.len() > bytes_max {
            break;
        }
        let _ = write!(out, "{:08x} ", row * 16);
        for column in 0..16 {
            out += if column == 8 { "  " } else { " " };
            let _ = match bytes.get(column) {
                Some(byte) => write!(out, "{byte:02x}"),
                None => out.write_str("  "),
            };
        }
        out += "  |";
        out.extend(
            bytes.iter().map(|&byte| if matches!(byte, b' '..=b'~') { byte.into() } else { '.' }),
        );
        out += "|\n";
    }
    out
}

#[cfg(test)]
mod tests {
    use super::{CONTENT_BYTES_MAX, Kind, Readable, View};

    fn render(value: &[u8]) -> Readable {
        super::render(value, CONTENT_BYTES_MAX)
    }

    #[test]
    fn the_whole_view_shows_the_end_of_a_large_value_unless_it_is_secret() {
        let whole = |last: &str| {
            let value = format!(r#"{{"a":"{}","{last}":"x"}}"#, "a".repeat(CONTENT_BYTES_MAX));
            Readable::new(b"key", value.as_bytes(), View { reveal: false, whole: true })
        };
        let readable = whole("last");
        assert!(!readable.cut && readable.content.ends_with("\n  \"last\": \"x\"\n}"));
        assert_eq!(whole("password").content, "");
    }

    #[test]
    fn kinds_are_detected() {
        for (value, kind) in [
            (&b""[..], Kind::Text),
            (b"12", Kind::Text),
            (b"error: no space", Kind::Text),
            (b"two\nlines", Kind::Text),
            (b"\x1b[31m<script>", Kind::Text),
            (b"{\"a\":", Kind::Text),
            (b" [1]\r\n", Kind::Json),
            (b"# c\na: 1\nb:\n  - x\n", Kind::Yaml),
            (b"\xff\xfe", Kind::Binary),
            (b"k8s\0\xff", Kind::Binary),
        ] {
            assert_eq!(render(value).kind, kind, "{value:?}");
        }
    }

    #[test]
    fn binary_values_are_dumped() {
        let dump = format!("00000000  00 61 ff{}  |.a.|\n", " ".repeat(40));
        assert_eq!(render(b"\0a\xff").content, dump);
    }

    #[test]
    fn kubernetes_json_is_recognised() {
        let meta = render(br#"{"kind":"Widget","apiVersion":"x/v1","spec":{}}"#).kubernetes;
        assert_eq!(meta.map(|meta| meta.api_version + &meta.kind).as_deref(), Some("x/v1Widget"));
        assert_eq!(render(br#"["v1","Pod"]"#).kubernetes, None);
    }

    #[test]
    fn large_and_deep_values_are_truncated() {
        let deep = "[".repeat(500_000) + &"]".repeat(500_000);
        let string = format!("[\"{}\"]", "€".repeat(500_000));
        let yaml = "- €€€\n".repeat(100_000);
        for (value, kind) in [
            (deep, Kind::Json),
            (string, Kind::Json),
            (yaml, Kind::Yaml),
            ("\0".repeat(1 << 20), Kind::Binary),
        ] {
            let readable = render(value.as_bytes());
            assert_eq!((readable.kind, readable.cut, readable.source), (kind, true, None));
            assert!((CONTENT_BYTES_MAX - 3..=CONTENT_BYTES_MAX).contains(&readable.content.len()));
        }
    }
}
