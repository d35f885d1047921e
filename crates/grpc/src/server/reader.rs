//! Reads messages from their gRPC frames, which arrive in chunks.

use api::error::transport;
use api::frame::PREFIX_BYTES;
use api::service::Kind;
use api::{Code, Status};
use bytes::{Buf as _, Bytes, BytesMut};

use super::gzip::inflate;

/// The capacity in bytes that a buffer may keep between messages.
const RETAINED_CAPACITY_MAX: usize = 64 << 10;

/// The formats of a message, in the first byte of its frame.
const UNCOMPRESSED: u8 = 0;
const COMPRESSED: u8 = 1;

/// Splits a request's body into messages. A message that arrives in one chunk is not copied.
#[derive(Debug, Default)]
pub struct MessageReader {
    /// The frame that has not arrived in full, with its prefix.
    partial_frame: Vec<u8>,
    /// Whether the frame in `partial_frame` was returned already.
    is_frame_returned: bool,
    /// Whether messages may be compressed, because the request specifies gzip encoding.
    allows_gzip: bool,
    /// The last message that was decompressed.
    decompressed: Vec<u8>,
}

impl MessageReader {
    /// A reader for an RPC with this [`Head::allows_gzip`](super::Head::allows_gzip).
    #[inline]
    #[must_use]
    pub fn new(allows_gzip: bool) -> Self {
        Self { allows_gzip, ..Self::default() }
    }

    /// Returns the next message, and removes what was read from `data`. `None` means that `data` is
    /// used up.
    ///
    /// # Errors
    /// The status with which the call must end: a message is longer than `max_len` bytes, or
    /// malformed.
    #[inline]
    pub fn next<'a, 'd: 'a>(
        &'a mut self,
        data: &mut &'d [u8],
        max_len: usize,
    ) -> Result<Option<&'a [u8]>, Status> {
        if std::mem::take(&mut self.is_frame_returned) {
            self.partial_frame.clear();
            self.partial_frame.shrink_to(RETAINED_CAPACITY_MAX);
        }
        if self.partial_frame.is_empty()
            && let Some((prefix, rest)) = data.split_first_chunk()
        {
            let Prefix { format, len } = Prefix::read(prefix, max_len)?;
            if let Some((payload, rest)) = rest.split_at_checked(len) {
                *data = rest;
                return unpack(format, payload, self.allows_gzip, &mut self.decompressed, max_len)
                    .map(Some);
            }
        }
        // An idle stream must not retain its last message, because no memory limit accounts for it.
        if self.allows_gzip {
            self.decompressed = Vec::new();
        }
        self.fill(data, PREFIX_BYTES);
        let Some(prefix) = self.partial_frame.first_chunk() else { return Ok(None) };
        let Prefix { format, len } = Prefix::read(prefix, max_len)?;
        let frame_len = PREFIX_BYTES + len;
        self.fill(data, frame_len);
        if self.partial_frame.len() < frame_len {
            return Ok(None);
        }
        self.is_frame_returned = true;
        let payload = self.partial_frame.get(PREFIX_BYTES..).unwrap_or_default();
        unpack(format, payload, self.allows_gzip, &mut self.decompressed, max_len).map(Some)
    }

    /// The bytes of a message that has not arrived in full.
    #[inline]
    #[must_use]
    pub fn pending(&self) -> usize {
        if self.is_frame_returned { 0 } else { self.partial_frame.len() }
    }

    /// Moves bytes from `data` until the frame has `len` bytes.
    #[inline]
    fn fill(&mut self, data: &mut &[u8], len: usize) {
        let missing = len.saturating_sub(self.partial_frame.len()).min(data.len());
        let (chunk, rest) = data.split_at(missing);
        self.partial_frame.extend_from_slice(chunk);
        *data = rest;
    }
}

/// A complete frame whose message may still be compressed. It is for a caller that buffers a body
/// and takes messages when it is ready for them; a [`MessageReader`] returns them as they arrive.
#[derive(Debug)]
pub struct ReceivedFrame {
    format: u8,
    payload: Bytes,
}

impl ReceivedFrame {
    /// Removes the first frame from `body`, without a copy. `None` if it has not arrived in full.
    ///
    /// # Errors
    /// The status with which the call must end, because the frame announces more than `max_len`
    /// bytes.
    #[inline]
    pub fn take(body: &mut BytesMut, max_len: usize) -> Result<Option<Self>, Status> {
        let Some(prefix) = body.first_chunk() else { return Ok(None) };
        let Prefix { format, len } = Prefix::read(prefix, max_len)?;
        if body.len() - PREFIX_BYTES < len {
            return Ok(None);
        }
        body.advance(PREFIX_BYTES);
        Ok(Some(Self { format, payload: body.split_to(len).freeze() }))
    }

    /// Returns the message, for an RPC with this [`Head::allows_gzip`](super::Head::allows_gzip).
    ///
    /// # Errors
    /// The status with which the call must end: the message is longer than `max_len` bytes, or
    /// malformed.
    #[inline]
    pub fn into_message(self, allows_gzip: bool, max_len: usize) -> Result<Bytes, Status> {
        if self.format == UNCOMPRESSED {
            return Ok(self.payload);
        }
        let mut message = Vec::new();
        decompress(self.format, &self.payload, allows_gzip, &mut message, max_len)?;
        // Callers count the length of a message, so it must not keep spare capacity.
        Ok(message.into_boxed_slice().into())
    }
}

/// The status of a call that takes exactly one request, if its body ends without any.
#[must_use]
pub fn missing_request(kind: Kind) -> Status {
    match kind {
        Kind::Unary => Status::fixed(Code::Unknown, "EOF"),
        Kind::ServerStream | Kind::ClientStream | Kind::Bidi => Status::fixed(
            Code::Internal,
            "cardinality violation: received no request message from non-client-streaming RPC",
        ),
    }
}

/// Checks the end of a body whose last `unread` bytes do not form a complete frame. As in grpc-go,
/// a partial prefix is ignored.
///
/// # Errors
/// The status of a call whose body ends in the middle of a message.
#[inline]
pub fn check_end(kind: Kind, unread: usize) -> Result<(), Status> {
    if unread < PREFIX_BYTES {
        return Ok(());
    }
    let code = if kind == Kind::Unary { Code::Unknown } else { Code::Internal };
    Err(Status::fixed(code, "unexpected EOF"))
}

/// The bytes before a message. As in grpc-go, the length is checked at once, and the format when
/// the frame is complete.
struct Prefix {
    format: u8,
    len: usize,
}

impl Prefix {
    #[inline]
    fn read(prefix: &[u8; PREFIX_BYTES], max_len: usize) -> Result<Self, Status> {
        let [format, len @ ..] = *prefix;
        let len = u32::from_be_bytes(len);
        match usize::try_from(len) {
            Ok(len) if len <= max_len => Ok(Self { format, len }),
            _ => Err(transport::received_message_larger_than_max(u64::from(len), max_len as u64)),
        }
    }
}

/// Returns the message of a frame: its payload, or what that decompresses to in `buffer`.
#[inline]
fn unpack<'a>(
    format: u8,
    payload: &'a [u8],
    allows_gzip: bool,
    buffer: &'a mut Vec<u8>,
    max_len: usize,
) -> Result<&'a [u8], Status> {
    if format == UNCOMPRESSED {
        return Ok(payload);
    }
    buffer.clear();
    buffer.shrink_to(RETAINED_CAPACITY_MAX);
    decompress(format, payload, allows_gzip, buffer, max_len)?;
    Ok(buffer)
}

/// Handles the payload of a frame whose format is not [`UNCOMPRESSED`].
fn decompress(
    format: u8,
    payload: &[u8],
    allows_gzip: bool,
    out: &mut Vec<u8>,
    max_len: usize,
) -> Result<(), Status> {
    match format {
        COMPRESSED if allows_gzip => inflate(payload, out, max_len),
        COMPRESSED => Err(transport::compressed_without_encoding()),
        other => Err(transport::unexpected_payload_format(other)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::compress;

    /// The messages of a body, or the message of the first error.
    type Outcome = Result<Vec<Vec<u8>>, String>;

    fn read_arriving(
        chunks: &[&[u8]],
        allows_gzip: bool,
        max_len: usize,
    ) -> Result<Vec<Vec<u8>>, Status> {
        let mut reader = MessageReader::new(allows_gzip);
        let mut messages = Vec::new();
        for chunk in chunks {
            let mut data = *chunk;
            while let Some(message) = reader.next(&mut data, max_len)? {
                messages.push(message.to_vec());
            }
            assert!(data.is_empty());
        }
        Ok(messages)
    }

    fn read_buffered(
        chunks: &[&[u8]],
        allows_gzip: bool,
        max_len: usize,
    ) -> Result<Vec<Vec<u8>>, Status> {
        let mut body = BytesMut::new();
        let mut messages = Vec::new();
        for chunk in chunks {
            body.extend_from_slice(chunk);
            while let Some(frame) = ReceivedFrame::take(&mut body, max_len)? {
                messages.push(frame.into_message(allows_gzip, max_len)?.to_vec());
            }
        }
        Ok(messages)
    }

    /// Reads a body in both ways: cut in two at each place, and byte by byte. All must agree.
    fn read(body: &[u8], allows_gzip: bool, max_len: usize) -> Outcome {
        let unsplit = read_arriving(&[body], allows_gzip, max_len);
        let halves = (0..=body.len()).map(|cut| vec![&body[..cut], &body[cut..]]);
        for chunks in halves.chain([body.chunks(1).collect()]) {
            assert_eq!(read_arriving(&chunks, allows_gzip, max_len), unsplit);
            assert_eq!(read_buffered(&chunks, allows_gzip, max_len), unsplit);
        }
        unsplit.map_err(|status| status.message.into_owned())
    }

    fn rejected(text: &str) -> Outcome {
        Err(format!("grpc: {text}"))
    }

    #[test]
    fn messages_are_read_however_the_body_is_split() {
        let body = b"\0\0\0\0\x03abc\0\0\0\0\0\0\0\0\0\x01z";
        assert_eq!(read(body, false, 3), Ok(vec![b"abc".to_vec(), Vec::new(), b"z".to_vec()]));
    }

    #[test]
    fn the_length_is_checked_at_once_and_the_format_at_the_end() {
        let read = |body: &[u8]| read(body, false, 3);
        assert_eq!(read(b"\0\0\0\0\x04"), rejected("received message larger than max (4 vs. 3)"));
        assert_eq!(
            read(b"\x07\xff\xff\xff\xff"),
            rejected("received message larger than max (4294967295 vs. 3)")
        );
        assert_eq!(
            read(b"\x01\0\0\0\0"),
            rejected("compressed flag set with identity or empty encoding")
        );
        assert_eq!(read(b"\x07\0\0\0\x01"), Ok(Vec::new()));
        assert_eq!(read(b"\x07\0\0\0\x01z"), rejected("received unexpected payload format 7"));
    }

    #[test]
    fn gzip_is_decompressed_up_to_the_limit() {
        let frame = compress([&[][..], &[7; 400], &[7; 600]]).expect("not empty");
        assert_eq!(read(&frame, true, 1000), Ok(vec![vec![7; 1000]]));
        assert_eq!(
            read(&frame, true, 999),
            rejected("message after decompression larger than max (1000 vs. 999)")
        );
        let failed = |reason: &str| {
            rejected(&format!("failed to decompress the received message: {reason}"))
        };
        assert_eq!(read(b"\x01\0\0\0\x0eno gzip at all", true, 99), failed("gzip: invalid header"));
        let mut cut = frame[..frame.len() - 9].to_vec();
        cut[PREFIX_BYTES - 1] -= 9;
        assert_eq!(read(&cut, true, 2000), failed("unexpected EOF"));
    }

    #[test]
    fn an_empty_message_is_not_compressed() {
        assert_eq!(compress([&[][..]]), None);
    }
}
