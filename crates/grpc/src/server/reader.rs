//! Reads messages from their gRPC frames, which arrive in pieces.

use std::io::{self, Read as _};

use api::frame::PREFIX_BYTES;
use api::{Status, error::transport};
use flate2::read::MultiGzDecoder;

/// The capacity in bytes that a buffer may keep between messages.
const SPARE_MAX: usize = 64 << 10;

/// Cuts a request's body into messages. A message that arrives in one piece is not copied.
#[derive(Debug, Default)]
pub struct MessageReader {
    /// The frame that has not arrived in full, with its prefix.
    partial: Vec<u8>,
    /// Whether the frame in `partial` was returned already.
    used: bool,
    /// Whether messages may be compressed, because the request names gzip.
    allows_gzip: bool,
    /// The last message that was decompressed.
    inflated: Vec<u8>,
}

impl MessageReader {
    /// A reader for a call whose head has this [`Head::allows_gzip`](super::Head::allows_gzip).
    #[inline]
    #[must_use]
    pub fn new(allows_gzip: bool) -> Self {
        Self { allows_gzip, ..Self::default() }
    }

    /// Returns the next message, and removes what was read from `data`. `None` means that `data` is used up.
    ///
    /// # Errors
    /// The status with which the call must end: a message is longer than `max` bytes, or malformed.
    #[inline]
    pub fn next<'a, 'd: 'a>(
        &'a mut self,
        data: &mut &'d [u8],
        max: usize,
    ) -> Result<Option<&'a [u8]>, Status> {
        if std::mem::take(&mut self.used) {
            self.partial.clear();
            self.partial.shrink_to(SPARE_MAX);
        }
        if self.partial.is_empty()
            && let Some((prefix, rest)) = data.split_first_chunk()
        {
            let (len, format) = self.prefix(prefix, max)?;
            if let Some((message, rest)) = rest.split_at_checked(len) {
                *data = rest;
                return match format {
                    Format::Plain => Ok(Some(message)),
                    Format::Gzip => {
                        inflate(message, &mut self.inflated, max)?;
                        Ok(Some(&self.inflated))
                    }
                };
            }
        }
        // A stream that waits must not keep its last message, which no limit counts.
        if self.allows_gzip {
            self.inflated = Vec::new();
        }
        self.fill(data, PREFIX_BYTES);
        let Some(prefix) = self.partial.first_chunk() else { return Ok(None) };
        let (len, format) = self.prefix(prefix, max)?;
        let len = PREFIX_BYTES + len;
        self.fill(data, len);
        if self.partial.len() < len {
            return Ok(None);
        }
        self.used = true;
        let message = self.partial.get(PREFIX_BYTES..).unwrap_or_default();
        match format {
            Format::Plain => Ok(Some(message)),
            Format::Gzip => {
                inflate(message, &mut self.inflated, max)?;
                Ok(Some(&self.inflated))
            }
        }
    }

    #[inline]
    fn prefix(&self, prefix: &[u8; PREFIX_BYTES], max: usize) -> Result<(usize, Format), Status> {
        let (len, format) = message_prefix(prefix, max)?;
        if format == Format::Gzip && !self.allows_gzip {
            return Err(transport::compressed_without_encoding());
        }
        Ok((len, format))
    }

    /// The bytes of a message that has not arrived in full.
    #[inline]
    #[must_use]
    pub fn pending(&self) -> usize {
        if self.used { 0 } else { self.partial.len() }
    }

    /// Moves bytes from `data` until the frame has `len` bytes.
    #[inline]
    fn fill(&mut self, data: &mut &[u8], len: usize) {
        let missing = len.saturating_sub(self.partial.len()).min(data.len());
        let (taken, rest) = data.split_at(missing);
        self.partial.extend_from_slice(taken);
        *data = rest;
    }
}

/// The encoding of a message in its frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    Plain,
    Gzip,
}

#[inline]
fn message_prefix(prefix: &[u8; PREFIX_BYTES], max: usize) -> Result<(usize, Format), Status> {
    let [format, len @ ..] = *prefix;
    let len = u32::from_be_bytes(len);
    let format = match format {
        0 => Format::Plain,
        1 => Format::Gzip,
        other => return Err(transport::unexpected_payload_format(other)),
    };
    match usize::try_from(len) {
        Ok(len) if len <= max => Ok((len, format)),
        _ => Err(transport::received_message_larger_than_max(u64::from(len), max as u64)),
    }
}

/// Decompresses a message. Reads at most `max + 1` decompressed bytes, which is enough to detect an oversized message
/// without inflating it (zip bomb).
fn inflate(message: &[u8], into: &mut Vec<u8>, max: usize) -> Result<(), Status> {
    into.clear();
    into.shrink_to(SPARE_MAX);
    let limit = max as u64 + 1;
    let read = MultiGzDecoder::new(message).take(limit).read_to_end(into);
    if let Err(err) = read {
        let why = if err.kind() == io::ErrorKind::UnexpectedEof {
            "unexpected EOF".to_owned()
        } else if message.starts_with(&[0x1f, 0x8b]) {
            format!("gzip: {err}")
        } else {
            "gzip: invalid header".to_owned()
        };
        return Err(transport::failed_to_decompress(&why));
    }
    if into.len() > max {
        return Err(transport::decompressed_message_larger_than_max(limit, max as u64));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    fn feed(pieces: &[&[u8]], max: usize) -> Result<Vec<Vec<u8>>, Status> {
        let mut input = MessageReader::default();
        let mut messages = Vec::new();
        for piece in pieces {
            let mut data = *piece;
            while let Some(message) = input.next(&mut data, max)? {
                messages.push(message.to_vec());
            }
            assert!(data.is_empty());
        }
        Ok(messages)
    }

    #[test]
    fn messages_come_out_however_the_body_is_cut() {
        let body = b"\0\0\0\0\x03abc\0\0\0\0\0\0\0\0\0\x01z";
        let whole = feed(&[body], 3).expect("valid");
        assert_eq!(whole, [b"abc".to_vec(), b"".to_vec(), b"z".to_vec()]);
        for cut in 0..=body.len() {
            let (left, right) = body.split_at(cut);
            assert_eq!(feed(&[left, right], 3).as_ref(), Ok(&whole));
        }
        let bytes: Vec<&[u8]> = body.chunks(1).collect();
        assert_eq!(feed(&bytes, 3), Ok(whole));
    }

    #[test]
    fn bad_frames_are_refused_by_their_prefix() {
        let text = |body: &[u8]| feed(&[body], 3).map_err(|status| status.message.into_owned());
        assert_eq!(
            text(b"\0\0\0\0\x04"),
            Err("grpc: received message larger than max (4 vs. 3)".to_owned())
        );
        assert_eq!(
            text(b"\0\xff\xff\xff\xff"),
            Err("grpc: received message larger than max (4294967295 vs. 3)".to_owned())
        );
        assert_eq!(
            text(b"\x01\0\0\0\0"),
            Err("grpc: compressed flag set with identity or empty encoding".to_owned())
        );
        assert_eq!(
            text(b"\x07\0\0\0\0"),
            Err("grpc: received unexpected payload format 7".to_owned())
        );
    }

    fn gzipped(message: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(message).expect("memory");
        encoder.finish().expect("memory")
    }

    fn inflated(packed: &[u8], max: usize) -> Result<Vec<u8>, String> {
        let mut body = vec![1];
        body.extend_from_slice(&u32::try_from(packed.len()).expect("short").to_be_bytes());
        body.extend_from_slice(packed);
        let mut results = (0..=body.len()).map(|cut| {
            let (mut left, mut right) = body.split_at(cut);
            let mut input = MessageReader::new(true);
            let mut message = input.next(&mut left, max).map(|found| found.map(<[u8]>::to_vec));
            if let Ok(None) = message {
                message = input.next(&mut right, max).map(|found| found.map(<[u8]>::to_vec));
            }
            message.map_err(|status| status.message.into_owned()).map(Option::unwrap_or_default)
        });
        let first = results.next().expect("a cut");
        assert!(results.all(|other| other == first), "cuts make no difference");
        first
    }

    #[test]
    fn gzip_is_undone_up_to_the_limit() {
        let packed = gzipped(&[7; 1000]);
        assert_eq!(inflated(&packed, 1000), Ok(vec![7; 1000]));
        assert_eq!(
            inflated(&packed, 999),
            Err("grpc: message after decompression larger than max (1000 vs. 999)".to_owned())
        );
        let refused =
            |why: &str| Err(format!("grpc: failed to decompress the received message: {why}"));
        assert_eq!(inflated(b"no gzip at all", 99), refused("gzip: invalid header"));
        let cut = packed.get(..packed.len() - 9).expect("longer");
        assert_eq!(inflated(cut, 2000), refused("unexpected EOF"));
    }
}
