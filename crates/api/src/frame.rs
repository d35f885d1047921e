//! Messages in gRPC frames: one byte which says that the message is not compressed, four bytes of
//! length, and the message, all in one buffer.

use crate::splice::Splices;
use crate::wire::Encode;

/// The number of bytes before a message.
pub const PREFIX_BYTES: usize = 5;

/// The largest message etcd sends, in bytes: the largest length that fits into an `i32`.
pub const MESSAGE_BYTES_MAX: usize = i32::MAX as usize;

/// The error for a message that is larger than [`MESSAGE_BYTES_MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooLarge {
    /// The message's length in bytes.
    pub len: usize,
}

/// Appends a framed message to `out`; returns the message's length.
///
/// # Errors
///
/// [`TooLarge`], with `out` unchanged.
pub fn encode(out: &mut Vec<u8>, message: &impl Encode) -> Result<usize, TooLarge> {
    let len = message.encoded_len();
    append_prefix(out, len)?;
    message.encode(out);
    Ok(len)
}

/// As [`encode`], except that long segments of stored bytes are not copied, but added to `splices`.
///
/// # Errors
///
/// As [`encode`].
pub fn encode_spliced(
    out: &mut Vec<u8>,
    splices: &mut Splices,
    message: &impl Encode,
) -> Result<usize, TooLarge> {
    let len = message.encoded_len();
    out.extend_from_slice(&prefix(len)?);
    splices.encode(out, message);
    Ok(len)
}

/// As [`encode`], for a generated message.
///
/// # Errors
///
/// As [`encode`].
pub fn encode_message(out: &mut Vec<u8>, message: &impl prost::Message) -> Result<usize, TooLarge> {
    let len = message.encoded_len();
    append_prefix(out, len)?;
    message.encode(out).expect("a vector has room for every message");
    Ok(len)
}

/// As [`encode`], for a message that is encoded already.
///
/// # Errors
///
/// As [`encode`].
pub fn encode_bytes(out: &mut Vec<u8>, message: &[u8]) -> Result<usize, TooLarge> {
    append_prefix(out, message.len())?;
    out.extend_from_slice(message);
    Ok(message.len())
}

/// The length of the first frame in `frames`, with its prefix. The frames must be complete.
#[inline]
#[must_use]
pub fn first_len(frames: &[u8]) -> usize {
    match frames.first_chunk::<PREFIX_BYTES>() {
        Some(&[_, len @ ..]) => PREFIX_BYTES + u32::from_be_bytes(len) as usize,
        None => frames.len(),
    }
}

fn append_prefix(out: &mut Vec<u8>, len: usize) -> Result<(), TooLarge> {
    let prefix = prefix(len)?;
    out.reserve(PREFIX_BYTES + len);
    out.extend_from_slice(&prefix);
    Ok(())
}

/// Returns the bytes that come before a message of `len` bytes.
///
/// # Errors
///
/// [`TooLarge`].
pub fn prefix(len: usize) -> Result<[u8; PREFIX_BYTES], TooLarge> {
    let [a, b, c, d] = match u32::try_from(len) {
        Ok(announced) if len <= MESSAGE_BYTES_MAX => announced.to_be_bytes(),
        _ => return Err(TooLarge { len }),
    };
    Ok([0, a, b, c, d])
}

#[cfg(test)]
mod tests;
