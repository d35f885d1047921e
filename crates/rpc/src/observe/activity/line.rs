//! Writes a line of the access log: one JSON object. A put must stay cheap, so common strings and
//! numbers are written without `fmt`.

mod operations;

use std::fmt::Write as _;
use std::sync::LazyLock;
use std::time::Duration;

use api::request::PutRequestRef;
use api::service::Rpc;
use api::{Code, Status};
use aws_lc_rs::digest::{SHA256, digest};
use gotext::json::{self, Style};
use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::fields::{self, FieldSpec, Format};
use super::text;
use crate::transport::Remote;
pub(crate) use operations::Applied;

/// Longer keys and names are truncated.
const TEXT_BYTES_MAX: usize = 1024;
/// The same in a truncated line.
const TRUNCATED_TEXT_BYTES_MAX: usize = 128;
/// A list in a truncated line ends when the line has reached this length.
const TRUNCATED_LINE_BYTES: usize = 512;

/// [`escaped`] for each single byte, and for as many zeros as a string can have.
static ESCAPES: LazyLock<[String; 256]> =
    LazyLock::new(|| std::array::from_fn(|byte| escaped(&[byte as u8])));
static ESCAPED_ZEROS: LazyLock<String> = LazyLock::new(|| escaped(&[0; TEXT_BYTES_MAX]));

/// Escapes bytes as Go does, then escapes the result for a JSON string.
fn escaped(bytes: &[u8]) -> String {
    let quoted = json::to_string(&text::escape(bytes, TEXT_BYTES_MAX), Style::Zap);
    quoted[1..quoted.len() - 1].to_owned()
}

fn trailing_zeros(bytes: &[u8]) -> usize {
    let words = bytes.as_rchunks::<8>().1.iter().rev().take_while(|word| **word == [0; 8]).count();
    let rest = &bytes[..bytes.len() - 8 * words];
    8 * words + rest.iter().rev().take_while(|byte| **byte == 0).count()
}

/// The current time in the log's format.
pub(super) fn time_now() -> String {
    gotext::log_time(Timestamp::now(), &TimeZone::UTC)
}

/// A formatted timestamp. Within the same second, only the fraction is reformatted.
#[derive(Debug, Default)]
pub(super) struct LogTime {
    second: Option<i64>,
    text: String,
}

impl LogTime {
    pub(super) fn set(&mut self, time: Timestamp) {
        let second = Some(time.as_second());
        if second != self.second {
            self.second = second;
            self.text = gotext::log_time(time, &TimeZone::UTC);
            return;
        }
        self.text.truncate(self.text.len() - "000000Z".len());
        // The leading 1 zero-pads the number to six digits.
        let micros = 1_000_000 + time.subsec_microsecond().rem_euclid(1_000_000);
        self.text.push_str(&itoa::Buffer::new().format(micros)[1..]);
        self.text.push('Z');
    }

    pub(super) fn as_str(&self) -> &str {
        &self.text
    }
}

/// Whether the outcome of a request is known when its line is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutcomeStatus {
    Known,
    /// The write may have run, or may still run.
    Unknown,
    /// The outcome is now known, but an earlier line reported it as unknown.
    KnownLate,
}

/// A line that is being written.
pub(super) struct Line<'a> {
    out: &'a mut String,
    /// Where the line begins in `out`.
    start: usize,
    text_bytes_max: usize,
    is_truncating: bool,
}

impl<'a> Line<'a> {
    /// Starts a line with the time and the method.
    pub(super) fn start(out: &'a mut String, time: &str, method: &str) -> Self {
        let start = out.len();
        out.push_str("{\"time\":\"");
        out.push_str(time);
        out.push('"');
        let mut line = Self { out, start, text_bytes_max: TEXT_BYTES_MAX, is_truncating: false };
        line.raw_str("method", method);
        line
    }

    /// Keeps the rest of the line short, whatever the request contains.
    pub(super) fn enable_truncation(&mut self) {
        self.is_truncating = true;
        self.text_bytes_max = TRUNCATED_TEXT_BYTES_MAX;
    }

    fn len(&self) -> usize {
        self.out.len() - self.start
    }

    /// Adds the address, the user and the certificate of the client.
    pub(super) fn client(&mut self, remote: &Remote, user: Option<&str>) {
        self.raw_str("client", remote.address());
        self.text("user", user.unwrap_or_default().as_bytes());
        self.text("certificate", remote.common_name().unwrap_or_default().as_bytes());
    }

    /// Adds what a request is about.
    pub(super) fn request(&mut self, rpc: Rpc, request: &[u8]) {
        self.fields(fields::request_fields(rpc), request);
    }

    /// Adds what a request is about, and the beginning of its response if there is one. A
    /// transaction needs [`Line::applied`] instead.
    pub(super) fn call(&mut self, rpc: Rpc, request: &[u8], response: Option<&[u8]>) {
        let response = response.map(|response| fields::response_head(rpc, response));
        self.request(rpc, request);
        if let Some(response) = response {
            self.fields(fields::response_fields(rpc), response);
            self.number("revision", fields::revision(response));
        }
    }

    /// Does what [`Line::call`] does for a put that has succeeded, with less work.
    pub(super) fn put(&mut self, request: &[u8], revision: i64) {
        let put = PutRequestRef::decode(request).unwrap_or_default();
        self.text("key", put.key);
        self.id("lease", put.lease.cast_unsigned());
        self.number("revision", revision.cast_unsigned());
    }

    /// Adds these fields of a message, unless they are empty or 0.
    fn fields(&mut self, specs: &[FieldSpec], message: &[u8]) {
        for &FieldSpec { name, path, format } in specs {
            let number = || fields::number(message, path);
            match format {
                Format::Text => self.text(name, fields::bytes(message, path)),
                Format::Texts => self.list(name, fields::messages(message, path[0]), Self::quoted),
                Format::Number => self.number(name, number()),
                Format::Id => self.id(name, number()),
                Format::Enum(names) => {
                    let variant = usize::try_from(fields::enum_value(message, path)).ok();
                    let variant = variant.and_then(|index| names.get(index));
                    self.text(name, variant.unwrap_or(&"UNKNOWN").as_bytes());
                }
            }
        }
    }

    /// Adds a list. A truncated line counts the items that it omits.
    pub(super) fn list<T>(
        &mut self,
        name: &str,
        mut items: impl Iterator<Item = T>,
        write: impl Fn(&mut Self, T),
    ) {
        self.name(name);
        self.out.push('[');
        for (index, item) in items.by_ref().enumerate() {
            self.out.push_str(if index > 0 { "," } else { "" });
            write(self, item);
            if self.is_truncating && self.len() >= TRUNCATED_LINE_BYTES {
                break;
            }
        }
        self.out.push(']');
        let suppressed = items.count();
        if suppressed > 0 {
            self.number(&format!("more_{name}"), suppressed as u64);
        }
    }

    /// Adds a list of objects. Each begins with the field `first_field`, whose text needs no
    /// escapes.
    pub(super) fn objects<T>(
        &mut self,
        name: &str,
        first_field: &str,
        items: impl Iterator<Item = (&'static str, T)>,
        write: impl Fn(&mut Self, T),
    ) {
        self.list(name, items, |line, (text, item)| {
            line.out.extend(["{\"", first_field, "\":\"", text, "\""]);
            write(line, item);
            line.out.push('}');
        });
    }

    pub(super) fn flag(&mut self, name: &str, is_set: bool) {
        self.name(name);
        self.out.push_str(if is_set { "true" } else { "false" });
    }

    /// Adds a string that needs no escapes.
    #[inline(always)]
    pub(super) fn raw_str(&mut self, name: &str, text: &str) {
        self.name(name);
        self.out.push('"');
        self.out.push_str(text);
        self.out.push('"');
    }

    #[inline]
    pub(super) fn text(&mut self, name: &str, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.name(name);
            self.quoted(bytes);
            if bytes.len() > self.text_bytes_max {
                self.add_length_and_hash(name, bytes);
            }
        }
    }

    /// Adds the length and hash of a truncated string, to distinguish it from others with the same
    /// prefix.
    #[cold]
    fn add_length_and_hash(&mut self, name: &str, bytes: &[u8]) {
        let _ = write!(self.out, ",\"{name}_bytes\":{}", bytes.len());
        if !self.is_truncating {
            let _ = write!(self.out, ",\"{name}_sha256\":\"");
            for byte in digest(&SHA256, bytes).as_ref() {
                let _ = write!(self.out, "{byte:02x}");
            }
            self.out.push('"');
        }
    }

    pub(super) fn quoted(&mut self, bytes: &[u8]) {
        let (prefix, truncated) = bytes.split_at(bytes.len().min(self.text_bytes_max));
        // Binary keys often end with many zeros, which are copied together.
        let zeros = trailing_zeros(prefix);
        self.out.push('"');
        for chunk in prefix[..prefix.len() - zeros].utf8_chunks() {
            self.valid_text(chunk.valid());
            chunk.invalid().iter().for_each(|byte| self.out.push_str(&ESCAPES[usize::from(*byte)]));
        }
        if zeros > 0 {
            self.out.push_str(&ESCAPED_ZEROS[..zeros * ESCAPES[0].len()]);
        }
        if !truncated.is_empty() {
            self.out.push('…');
        }
        self.out.push('"');
    }

    fn valid_text(&mut self, mut text: &str) {
        let is_unescaped = |byte: u8| matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\');
        while let Some(index) = text.bytes().position(|byte| !is_unescaped(byte)) {
            self.out.push_str(&text[..index]);
            let mut rest = text[index..].chars();
            match rest.next().unwrap_or_default() {
                special if special.is_ascii() => self.out.push_str(&ESCAPES[special as usize]),
                special if gotext::is_print(special) => self.out.push(special),
                special => {
                    let (letter, digits) = if special <= '\u{ffff}' { ('u', 4) } else { ('U', 8) };
                    let _ = write!(self.out, r"\\{letter}{:0digits$x}", u32::from(special));
                }
            }
            text = rest.as_str();
        }
        self.out.push_str(text);
    }

    pub(super) fn id(&mut self, name: &str, id: u64) {
        if id != 0 {
            let _ = write!(self.out, ",\"{name}\":\"{id:x}\"");
        }
    }

    /// Adds a field of the type `int64`, unless it is 0.
    #[inline]
    pub(super) fn number(&mut self, name: &str, number: u64) {
        if number != 0 {
            self.name(name);
            self.out.push_str(itoa::Buffer::new().format(number.cast_signed()));
        }
    }

    #[inline(always)]
    fn name(&mut self, name: &str) {
        self.out.push_str(",\"");
        self.out.push_str(name);
        self.out.push_str("\":");
    }

    /// Adds the request's latency and status.
    pub(super) fn result(&mut self, latency: Duration, status: &Status) {
        self.name("microseconds");
        let microseconds = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        self.out.push_str(itoa::Buffer::new().format(microseconds));
        self.raw_str("result", status.code.name());
        if status.code != Code::Ok {
            self.text("error", status.message.as_bytes());
        }
    }

    pub(super) fn end(self) {
        self.out.push_str("}\n");
    }
}

#[cfg(test)]
mod tests;
