//! Finds the data and the end of a response's body in the bytes of its connection, without I/O.

use std::io;
use std::ops::Range;

use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::{HeaderMap, Version};

use crate::headers;

/// The maximum number of bytes between the data of two chunks, where the size and the extensions
/// are.
const CHUNK_HEADER_BYTES_MAX: usize = 16 << 10;

/// How a body is delimited, and how far it is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    /// This many bytes are left.
    Length(u64),
    UntilClose,
    /// Within the data of a chunk, of which this many bytes are left.
    Chunk(u64),
    /// Before the data of a chunk.
    ChunkHeader {
        expected: Expected,
        size: u64,
        len: usize,
    },
}

/// What comes next between the data of two chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expected {
    DataCr,
    DataLf,
    FirstDigit,
    Digit,
    Blank,
    Extension,
    SizeLf,
}

impl Framing {
    const ENDED: Self = Self::Length(0);

    /// The framing that the response headers specify.
    pub(super) fn new(version: Version, fields: &HeaderMap) -> io::Result<Self> {
        if let Some(coding) = headers::items(fields, TRANSFER_ENCODING).last() {
            if version == Version::HTTP_10 {
                return Err(invalid("unexpected transfer encoding"));
            }
            let is_chunked = coding.eq_ignore_ascii_case(b"chunked");
            return Ok(if is_chunked {
                Self::chunk_header(Expected::FirstDigit)
            } else {
                Self::UntilClose
            });
        }
        let mut lengths = headers::items(fields, CONTENT_LENGTH).map(|text| {
            // Rust's parser would accept a sign.
            str::from_utf8(text).ok().filter(|text| !text.starts_with('+'))?.parse().ok()
        });
        let Some(first) = lengths.next() else { return Ok(Self::UntilClose) };
        match first {
            Some(length) if lengths.all(|other| other == first) => Ok(Self::Length(length)),
            _ => Err(invalid("bad Content-Length")),
        }
    }

    const fn chunk_header(expected: Expected) -> Self {
        Self::ChunkHeader { expected, size: 0, len: 0 }
    }

    /// Whether the body is complete. Trailers are never read, because the connection carries
    /// nothing after the body.
    pub(super) fn is_ended(self) -> bool {
        self == Self::ENDED
    }

    /// Takes `bytes` up to the end of their first run of data, and returns where that run is. It is
    /// empty if all bytes are taken without data, or if the body has ended.
    pub(super) fn next_data(&mut self, bytes: &[u8]) -> io::Result<Range<usize>> {
        let mut start = 0;
        while let (Self::ChunkHeader { expected, size, len }, Some(&byte)) =
            (*self, bytes.get(start))
        {
            *self = Self::after_header_byte(expected, size, len + 1, byte)?;
            start += 1;
        }
        let mut len = bytes.len() - start;
        if let Self::Length(remaining) | Self::Chunk(remaining) = self {
            len = len.min(usize::try_from(*remaining).unwrap_or(usize::MAX));
            *remaining -= len as u64;
        }
        if *self == Self::Chunk(0) {
            *self = Self::chunk_header(Expected::DataCr);
        }
        Ok(start..start + len)
    }

    fn after_header_byte(
        expected: Expected,
        mut size: u64,
        len: usize,
        byte: u8,
    ) -> io::Result<Self> {
        use Expected::{Blank, DataCr, DataLf, Digit, Extension, FirstDigit, SizeLf};
        if len > CHUNK_HEADER_BYTES_MAX {
            return Err(invalid("header line too long"));
        }
        let expected = match (expected, byte, char::from(byte).to_digit(16)) {
            (DataCr, b'\r', _) => DataLf,
            (DataLf, b'\n', _) => FirstDigit,
            (FirstDigit | Digit, _, Some(digit)) => {
                let shifted = size.checked_mul(16);
                size = shifted.ok_or_else(|| invalid("http chunk length too large"))?;
                size += u64::from(digit);
                Digit
            }
            (Digit | Blank, b' ' | b'\t', _) => Blank,
            (Digit | Blank, b';', _) => Extension,
            (Digit | Blank | Extension, b'\r', _) => SizeLf,
            (Extension, ..) if byte != b'\n' => Extension,
            (SizeLf, b'\n', _) => {
                return Ok(if size == 0 { Self::ENDED } else { Self::Chunk(size) });
            }
            _ => return Err(invalid("malformed chunked encoding")),
        };
        Ok(Self::ChunkHeader { expected, size, len })
    }
}

pub(super) fn invalid(text: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const CHUNKED: Framing = Framing::chunk_header(Expected::FirstDigit);

    /// The data in `pieces`, and whether the body has ended.
    fn decode<'a>(
        mut framing: Framing,
        pieces: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<(Vec<u8>, bool), String> {
        let mut data = Vec::new();
        for mut piece in pieces {
            while !piece.is_empty() && !framing.is_ended() {
                let run = framing.next_data(piece).map_err(|err| err.to_string())?;
                data.extend_from_slice(&piece[run.clone()]);
                piece = &piece[run.end..];
            }
        }
        Ok((data, framing.is_ended()))
    }

    #[test]
    fn a_body_may_be_split_at_every_byte() {
        let chunks =
            "2\r\nab\r\n00A \t;x=\"y\"\r\n\r\n0\r\n\r\nfgh\r\n1;\r\ni\r\n0\r\nLate: field\r\n\r\n";
        let cases = [
            (CHUNKED, chunks, "ab\r\n0\r\n\r\nfghi", true),
            (CHUNKED, "ffffffffffffffff\r\nabc", "abc", false),
            (Framing::Length(3), "abcde", "abc", true),
            (Framing::UntilClose, "0\r\n\r\n", "0\r\n\r\n", false),
        ];
        for (framing, body, data, is_ended) in cases {
            let body = body.as_bytes();
            let expected = Ok((data.into(), is_ended));
            assert_eq!(decode(framing, body.chunks(1)), expected);
            for at in 0..=body.len() {
                assert_eq!(decode(framing, [&body[..at], &body[at..]]), expected);
            }
        }
    }

    #[test]
    fn malformed_and_endless_lines_are_rejected() {
        let error = |body: &str| decode(CHUNKED, [body.as_bytes()]).expect_err(body);
        for body in
            ["\r\n", " 1", "+1", "0x1", "1 1", "1\n", "1;a\n", "1\rx", "1\r\nab", "1\r\na\rx"]
        {
            assert_eq!(error(body), "malformed chunked encoding");
        }
        assert_eq!(error("10000000000000000"), "http chunk length too large");
        for (start, filler) in [("0", "0"), ("1", " "), ("1;", "x")] {
            let line = format!("{start}{}", filler.repeat(CHUNK_HEADER_BYTES_MAX));
            assert_eq!(error(&line), "header line too long");
        }
    }

    #[test]
    fn the_head_decides_the_framing() {
        let framing = |version, fields: &[(_, &str)]| {
            let fields = fields.iter().cloned();
            let fields = fields.map(|(name, value)| (name, value.parse().expect("a value")));
            Framing::new(version, &fields.collect()).ok()
        };
        let coding = |text| (TRANSFER_ENCODING, text);
        let length = |text| (CONTENT_LENGTH, text);
        let cases = [
            (vec![], Some(Framing::UntilClose)),
            (vec![coding("identity, Chunked"), length("3")], Some(CHUNKED)),
            (vec![coding("chunked"), coding("identity")], Some(Framing::UntilClose)),
            (vec![length("3, 3"), length("3")], Some(Framing::Length(3))),
            (vec![length("3"), length("4")], None),
            (vec![length("+3")], None),
            (vec![length("")], None),
            (vec![length("99999999999999999999")], None),
        ];
        for (fields, expected) in cases {
            assert_eq!(framing(Version::HTTP_11, &fields), expected, "{fields:?}");
        }
        assert_eq!(framing(Version::HTTP_10, &[coding("chunked")]), None);
    }

    proptest! {
        #[test]
        fn any_bytes_give_the_same_result_in_any_pieces(
            body in "([0-3]\r\n[a\r\n]{0,3}\r\n|[0-9a-g; \r\n]){0,12}",
            len in 1..9_usize,
        ) {
            let body = body.as_bytes();
            prop_assert_eq!(decode(CHUNKED, body.chunks(len)), decode(CHUNKED, [body]));
        }
    }
}
