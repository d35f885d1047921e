//! What one side made of one frame, in a form that can be compared.

use std::fmt::Write as _;

use crate::frame::{self, ACK, Frame};

/// Kinds of records in [`FrameResult::facts`].
pub(crate) const HEAD: u8 = b'H';
pub(crate) const HEAD_END: u8 = b'h';
pub(crate) const BODY: u8 = b'D';
pub(crate) const END: u8 = b'E';
pub(crate) const TRAILERS: u8 = b'T';
pub(crate) const RESET: u8 = b'R';

/// The result of one frame.
#[derive(Debug, Default)]
pub(crate) struct FrameResult {
    /// What the application was told, as records: what, stream, length, bytes.
    pub(crate) facts: Vec<u8>,
    /// `:scheme`, which h2 reports only if there is an `:authority`.
    pub(crate) scheme: Option<Vec<u8>>,
    /// The stream that was reset because of a protocol error by the peer, and the error code.
    pub(crate) stream_error: Option<(u32, u32)>,
    /// The error that ended the connection: its code, and why.
    pub(crate) connection_error: Option<(u32, &'static str)>,
    /// Whether the connection ended without an error.
    pub(crate) closed: bool,
    /// How many acknowledgements of SETTINGS and of PING were written.
    pub(crate) acks: (u32, u32),
    /// Where the last record begins.
    last: usize,
}

impl FrameResult {
    pub(crate) fn clear(&mut self) {
        // The memory is used again.
        let mut facts = std::mem::take(&mut self.facts);
        facts.clear();
        *self = Self { facts, ..Self::default() };
    }

    /// Appends a record; `fill` appends its bytes.
    pub(crate) fn record(&mut self, what: u8, stream: u32, fill: impl FnOnce(&mut Vec<u8>)) {
        self.last = self.facts.len();
        self.facts.push(what);
        self.facts.extend_from_slice(&stream.to_be_bytes());
        self.facts.extend_from_slice(&[0; 4]);
        fill(&mut self.facts);
        self.fix_length();
    }

    /// Appends a chunk of a body. All chunks in one frame are one record.
    pub(crate) fn record_body(&mut self, stream: u32, data: &[u8]) {
        if data.is_empty() {
            return;
        }
        let [a, b, c, d] = stream.to_be_bytes();
        if self.facts.get(self.last..self.last + 5) == Some(&[BODY, a, b, c, d]) {
            self.facts.extend_from_slice(data);
            self.fix_length();
        } else {
            self.record(BODY, stream, |out| out.extend_from_slice(data));
        }
    }

    fn fix_length(&mut self) {
        let length = (self.facts.len() - self.last - 9) as u32;
        self.facts[self.last + 5..self.last + 9].copy_from_slice(&length.to_be_bytes());
    }

    /// All records: kind, stream and bytes.
    pub(crate) fn records(&self) -> impl Iterator<Item = (u8, u32, &[u8])> {
        let mut rest = &self.facts[..];
        std::iter::from_fn(move || {
            let (&[what, a, b, c, d, e, f, g, h], after) = rest.split_first_chunk()?;
            let (bytes, after) = after.split_at(u32::from_be_bytes([e, f, g, h]) as usize);
            rest = after;
            Some((what, u32::from_be_bytes([a, b, c, d]), bytes))
        })
    }

    /// Reads what the side has written. Resets of the streams in `gone` are ignored.
    pub(crate) fn read_output(&mut self, written: &[u8], gone: &[u32]) {
        let mut rest = written;
        while let Some(frame) = frame::next(&mut rest) {
            match frame.kind {
                // A reset without an error only says that the rest of a finished stream is not
                // wanted.
                frame::RST_STREAM if frame.number(0) != 0 && !gone.contains(&frame.stream) => {
                    self.stream_error.get_or_insert((frame.stream, frame.number(0)));
                }
                frame::GOAWAY if frame.number(4) != 0 => {
                    self.connection_error.get_or_insert((frame.number(4), "told"));
                }
                frame::SETTINGS if frame.has(ACK) => self.acks.0 += 1,
                frame::PING if frame.has(ACK) => self.acks.1 += 1,
                _ => {}
            }
        }
    }

    /// Drops everything else that came of the frame if there was an error.
    pub(crate) fn settle(&mut self) {
        if self.connection_error.is_some() || self.stream_error.is_some() {
            self.facts.clear();
            self.scheme = None;
        }
        if self.connection_error.is_some() {
            self.stream_error = None;
            self.closed = false;
            self.acks = (0, 0);
        }
    }

    pub(crate) fn is_error(&self) -> bool {
        self.connection_error.is_some() || self.stream_error.is_some()
    }

    /// Whether two sides made the same of a frame. Error codes may differ.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        let same_scheme = match (&self.scheme, &other.scheme) {
            (Some(a), Some(b)) => a == b,
            _ => true,
        };
        self.connection_error.is_some() == other.connection_error.is_some()
            && self.stream_error.map(|(stream, _)| stream)
                == other.stream_error.map(|(stream, _)| stream)
            && self.closed == other.closed
            && self.acks == other.acks
            && self.facts == other.facts
            && same_scheme
    }

    /// The result in words, for reports.
    pub(crate) fn render(&self) -> String {
        let mut text = String::new();
        for (what, stream, bytes) in self.records() {
            let _ = write!(
                text,
                "{} {stream} {:?}; ",
                char::from(what),
                String::from_utf8_lossy(bytes)
            );
        }
        if let Some(scheme) = &self.scheme {
            let _ = write!(text, "scheme {:?}; ", String::from_utf8_lossy(scheme));
        }
        if let Some((stream, code)) = self.stream_error {
            let _ = write!(text, "stream {stream} failed with {code}; ");
        }
        if let Some((code, why)) = self.connection_error {
            let _ = write!(text, "connection failed with {code} ({why}); ");
        }
        if self.closed {
            text.push_str("closed; ");
        }
        if self.acks != (0, 0) {
            let _ = write!(text, "acknowledged {:?}; ", self.acks);
        }
        text
    }
}

/// Appends a NUL-terminated string.
pub(crate) fn put_text(out: &mut Vec<u8>, text: &[u8]) {
    out.extend_from_slice(text);
    out.push(0);
}

/// The strings of a record.
pub(crate) fn texts(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    bytes.strip_suffix(&[0]).into_iter().flat_map(|bytes| bytes.split(|byte| *byte == 0))
}

/// A frame in words, for reports.
pub(crate) fn render_frame(frame: &Frame<'_>) -> String {
    let hex: String = frame.payload.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("kind {} flags {:#x} stream {} payload {hex}", frame.kind, frame.flags, frame.stream)
}
