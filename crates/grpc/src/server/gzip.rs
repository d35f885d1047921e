//! Per-message gzip compression and decompression.

use std::io::{self, Read as _, Write as _};

use api::Status;
use api::error::transport;
use api::frame::PREFIX_BYTES;
use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;

/// Compresses the message that consists of these chunks, and returns it in its frame. `None` if the
/// message must be sent as it is: it is empty, which grpc-go does not compress either, or too long
/// for a frame.
#[must_use]
pub fn compress<'a>(chunks: impl IntoIterator<Item = &'a [u8]>) -> Option<Vec<u8>> {
    let mut chunks = chunks.into_iter().skip_while(|chunk| chunk.is_empty()).peekable();
    chunks.peek()?;
    let mut encoder = GzEncoder::new(vec![1, 0, 0, 0, 0], Compression::default());
    for chunk in chunks {
        encoder.write_all(chunk).expect("writing to memory cannot fail");
    }
    let mut frame = encoder.finish().expect("writing to memory cannot fail");
    let length = u32::try_from(frame.len() - PREFIX_BYTES).ok()?;
    frame[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    Some(frame)
}

/// Decompresses a message into an empty buffer. Reads at most `max + 1` decompressed bytes, which
/// is enough to detect an oversized message without inflating it (zip bomb).
pub(super) fn inflate(message: &[u8], out: &mut Vec<u8>, max_len: usize) -> Result<(), Status> {
    let limit = max_len as u64 + 1;
    let read = MultiGzDecoder::new(message).take(limit).read_to_end(out);
    if let Err(err) = read {
        let reason = if err.kind() == io::ErrorKind::UnexpectedEof {
            "unexpected EOF".to_owned()
        } else if message.starts_with(&[0x1f, 0x8b]) {
            format!("gzip: {err}")
        } else {
            "gzip: invalid header".to_owned()
        };
        return Err(transport::failed_to_decompress(&reason));
    }
    if out.len() > max_len {
        return Err(transport::decompressed_message_larger_than_max(limit, max_len as u64));
    }
    Ok(())
}
