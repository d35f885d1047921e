//! Shows Kubernetes' protobuf as YAML. A value is `k8s\0` and an envelope, which has the object's
//! type in field 1 and the object in field 2.

use std::fmt::Write as _;

use data_encoding::BASE64;
use jiff::Timestamp;

use super::protobuf::{Field, Message};
use super::schema::{self, Schema, Shape};
use super::{TypeMeta, as_text};

const MAGIC: &[u8] = b"k8s\0";
/// Messages that are nested deeper are shown as bytes.
const DEPTH_MAX: usize = 24;
/// The maximum length of `apiVersion` and `kind`.
const TYPE_BYTES_MAX: usize = 512;

/// Returns the object's type and text; `None` if the value is not in Kubernetes' envelope.
pub(super) fn render(value: &[u8], bytes_max: usize) -> Option<(TypeMeta, String)> {
    let envelope = Message::parse(value.strip_prefix(MAGIC)?)?;
    let types = Message::parse(envelope.bytes(1).filter(|bytes| bytes.len() <= TYPE_BYTES_MAX)?)?;
    let text = |number| as_text(types.bytes(number).unwrap_or_default()).map(str::to_owned);
    let meta = TypeMeta { api_version: text(1)?, kind: text(2)? };
    let api_version = scalar(meta.api_version.as_bytes());
    let kind = scalar(meta.kind.as_bytes());
    let mut yaml = Yaml { text: format!("apiVersion: {api_version}\nkind: {kind}"), bytes_max };
    let object = envelope.bytes(2).unwrap_or_default();
    match Message::parse(object) {
        Some(object) => yaml.fields(&object, schema::of_type(&meta.api_version, &meta.kind), 0),
        None => yaml.text += &format!("\nraw: {}", scalar(object)),
    }
    Some((meta, yaml.text + "\n"))
}

struct Yaml {
    /// The text so far, without the end of its last line.
    text: String,
    bytes_max: usize,
}

impl Yaml {
    fn is_full(&self) -> bool {
        self.text.len() > self.bytes_max
    }

    /// Begins an entry of a mapping or a list. The first entry of a list's element shares the line
    /// of its dash.
    fn entry(&mut self, depth: usize, label: &str) {
        let follows_dash = self.text.ends_with(" -");
        let _ = match follows_dash {
            true => write!(self.text, " {label}"),
            false => write!(self.text, "\n{:1$}{label}", "", depth * 2),
        };
    }

    fn fields(&mut self, message: &Message<'_>, schema: Schema, depth: usize) {
        let start = self.text.len();
        self.entries(message, schema, depth);
        if self.text.len() == start && depth > 0 {
            self.text += " {}";
        }
    }

    fn entries(&mut self, message: &Message<'_>, schema: Schema, depth: usize) {
        for (number, fields) in &message.0 {
            let known_field = schema.iter().find(|(field_number, ..)| field_number == number);
            let (label, shape) = match known_field {
                Some((_, name, shape)) => (format!("{name}:"), *shape),
                None => (format!("{number}:"), Shape::Unknown),
            };
            if self.is_full() || is_unset(fields, shape) {
                continue;
            }
            if let (Shape::Inline(schema), [Field::Bytes(bytes)]) = (shape, &fields[..])
                && let Some(inner) = Message::parse(bytes)
            {
                self.entries(&inner, schema, depth);
                continue;
            }
            self.entry(depth, &label);
            match (shape, &fields[..]) {
                (Shape::Map(value), _) => self.map(fields, *value, depth + 1),
                (Shape::List(element), _) => self.list(fields, *element, depth + 1),
                (_, [field]) => self.value(*field, shape, depth + 1),
                _ => self.list(fields, shape, depth + 1),
            }
        }
    }

    fn list(&mut self, fields: &[Field<'_>], shape: Shape, depth: usize) {
        for field in fields {
            if self.is_full() {
                return;
            }
            self.entry(depth, "-");
            self.value(*field, shape, depth + 1);
        }
    }

    fn map(&mut self, fields: &[Field<'_>], shape: Shape, depth: usize) {
        for field in fields {
            if self.is_full() {
                return;
            }
            let pair = if let Field::Bytes(bytes) = field { Message::parse(bytes) } else { None };
            let (label, value) = match pair
                .as_ref()
                .and_then(|pair| Some((pair.bytes(1)?, pair.bytes(2))))
            {
                Some((key, value)) => (scalar(key) + ":", Field::Bytes(value.unwrap_or_default())),
                None => ("?:".to_owned(), *field),
            };
            self.entry(depth, &label);
            self.value(value, shape, depth + 1);
        }
    }

    fn value(&mut self, field: Field<'_>, shape: Shape, depth: usize) {
        let bytes = match (field, shape) {
            (Field::Number(number), Shape::Bool | Shape::Flag) => {
                return self.text += &format!(" {}", number != 0);
            }
            (Field::Number(number), _) => {
                return self.text += &format!(" {}", number.cast_signed());
            }
            (Field::Bytes(bytes), _) => bytes,
        };
        // Printable bytes can also be a well-formed message, but real messages nearly always have a
        // control byte.
        let is_text = match shape {
            Shape::Text => true,
            Shape::Unknown => as_text(bytes).is_some_and(|text| !text.contains(char::is_control)),
            _ => false,
        };
        let message = if !is_text && depth < DEPTH_MAX { Message::parse(bytes) } else { None };
        if let Some(rendered) = message.as_ref().and_then(|message| as_scalar(message, shape)) {
            return self.text += &format!(" {rendered}");
        }
        match (message, shape) {
            (Some(message), Shape::Message(schema)) => self.fields(&message, schema, depth),
            (Some(message), _) => self.fields(&message, &[], depth),
            (None, _) => self.text(bytes, depth),
        }
    }

    /// Writes a string: as a block if it has several lines, such as a file in a ConfigMap.
    fn text(&mut self, bytes: &[u8], depth: usize) {
        let is_block = |text: &&str| {
            text.contains('\n')
                && !text.starts_with([' ', '\n'])
                && !text.contains(['\r', '\x1b'])
                && !text.ends_with("\n\n")
                && !text.trim_end().ends_with('-')
        };
        let Some(text) = as_text(bytes).filter(is_block) else {
            return self.text += &format!(" {}", scalar(bytes));
        };
        self.text += if text.ends_with('\n') { " |" } else { " |-" };
        for line in text.lines() {
            if self.is_full() {
                return;
            }
            let _ = write!(self.text, "\n{:1$}{line}", "", depth * 2);
        }
    }
}

/// Kubernetes writes every field that is not a pointer in Go, even if it is not set.
fn is_unset(fields: &[Field<'_>], shape: Shape) -> bool {
    match (fields, shape) {
        // The empty string is an element like any other: it names the core group in a role.
        (_, Shape::List(_)) => false,
        ([Field::Bytes([])], _) | ([Field::Number(0)], Shape::NonZero | Shape::Flag) => true,
        _ => false,
    }
}

/// Renders a message that YAML represents as a single scalar.
fn as_scalar(message: &Message<'_>, shape: Shape) -> Option<String> {
    match shape {
        Shape::Time => Some(timestamp(message)?.to_string()),
        Shape::Quantity => Some(scalar(message.bytes(1)?)),
        Shape::IntOrText if message.number(1) == Some(1) => Some(scalar(message.bytes(3)?)),
        Shape::IntOrText => Some(message.number(2)?.cast_signed().to_string()),
        _ => None,
    }
}

/// A `Time` or `MicroTime`: seconds in field 1, and nanoseconds in field 2.
fn timestamp(message: &Message<'_>) -> Option<Timestamp> {
    let nanoseconds = i32::try_from(message.number(2).unwrap_or(0)).ok()?;
    Timestamp::new(message.number(1)?.cast_signed(), nanoseconds).ok()
}

/// A string on one line, in quotes unless YAML reads it as a string anyway.
fn scalar(bytes: &[u8]) -> String {
    const KEYWORDS: [&str; 7] = ["true", "false", "null", "yes", "no", "on", "off"];
    let Some(text) = as_text(bytes) else { return format!("!!binary {}", BASE64.encode(bytes)) };
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:@".contains(c))
        && !text.ends_with(':')
        && !KEYWORDS.iter().any(|word| text.eq_ignore_ascii_case(word));
    if is_plain { text.to_owned() } else { gotext::quote(bytes) }
}

#[cfg(test)]
mod tests {
    use prost::encoding::{bytes, uint64};

    use super::{MAGIC, render};

    fn field(number: u32, content: impl AsRef<[u8]>) -> Vec<u8> {
        let mut out = Vec::new();
        bytes::encode(number, &content.as_ref().to_vec(), &mut out);
        out
    }

    fn integer(number: u32, value: u64) -> Vec<u8> {
        let mut out = Vec::new();
        uint64::encode(number, &value, &mut out);
        out
    }

    fn pair(number: u32, key: &str, value: impl AsRef<[u8]>) -> Vec<u8> {
        field(number, [field(1, key), field(2, value)].concat())
    }

    fn envelope(kind: &str, object: &[u8]) -> Vec<u8> {
        [MAGIC, &pair(1, "v1", kind), &field(2, object), &field(3, ""), &field(4, "")].concat()
    }

    fn config_map() -> Vec<u8> {
        let owner = [field(1, "Pod"), integer(6, 1)].concat();
        let metadata = [
            field(1, "web"),
            field(2, ""),
            field(8, integer(1, 86_400)),
            pair(11, "app", "true"),
            field(13, owner),
        ];
        let unknown = [field(1, "x"), field(1, "y"), integer(2, u64::MAX)].concat();
        let object = [
            field(1, metadata.concat()),
            pair(2, "a.conf", "one\ntwo\n"),
            pair(3, "blob", [0xff, 0]),
            field(9, unknown),
        ];
        envelope("ConfigMap", &object.concat())
    }

    #[test]
    fn known_fields_have_names_and_others_numbers() {
        let expected = "\
apiVersion: v1
kind: ConfigMap
metadata:
  name: web
  creationTimestamp: 1970-01-02T00:00:00Z
  labels:
    app: \"true\"
  ownerReferences:
    - kind: Pod
      controller: true
data:
  a.conf: |
    one
    two
binaryData:
  blob: !!binary /wA=
9:
  1:
    - x
    - y
  2: -1
";
        assert_eq!(render(&config_map(), 1 << 20).expect("an object").1, expected);
    }

    #[test]
    fn a_pod_reads_as_in_kubectl() {
        let port = [field(1, ""), integer(2, 0), integer(3, 8080)].concat();
        let named_port = [integer(1, 1), integer(2, 0), field(3, "http")].concat();
        let numbered_port = [integer(1, 0), integer(2, 81), field(3, "")].concat();
        let container = [
            field(1, "web"),
            field(4, ""),
            field(6, port),
            field(8, pair(1, "cpu", field(1, "500m"))),
            field(10, [field(1, field(2, field(2, named_port))), integer(2, 0)].concat()),
            field(11, field(1, field(3, field(1, numbered_port)))),
            integer(16, 0),
            integer(18, 1),
        ];
        let state = [field(1, "web"), integer(4, 0), integer(5, 0)].concat();
        let pod = [field(2, field(2, container.concat())), field(3, field(8, state))].concat();
        let expected = "\
apiVersion: v1
kind: Pod
spec:
  containers:
    - name: web
      args:
        - \"\"
      ports:
        - containerPort: 8080
      resources:
        limits:
          cpu: \"500m\"
      livenessProbe:
        httpGet:
          port: http
      readinessProbe:
        tcpSocket:
          port: 81
      tty: true
status:
  containerStatuses:
    - name: web
      ready: false
      restartCount: 0
";
        assert_eq!(render(&envelope("Pod", &pod), 1 << 20).expect("an object").1, expected);
    }

    #[test]
    fn depth_is_bounded() {
        let nested = (0..2000).fold(Vec::new(), |inner, _| field(2, inner));
        let (_, text) = render(&envelope("Widget", &nested), 1 << 20).expect("an object");
        assert!(text.lines().count() < 30 && text.contains("!!binary"));
    }

    #[test]
    fn corrupted_objects_do_not_panic() {
        let intact = config_map();
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..20_000 {
            let mut value = intact.clone();
            for _ in 0..3 {
                value[random.usize(MAGIC.len()..intact.len())] = random.u8(..);
            }
            let _ = render(&value, 1 << 20);
        }
    }
}
