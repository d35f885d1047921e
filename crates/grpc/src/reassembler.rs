//! Reassembles messages from the chunks of a response body.

use api::error::transport;
use api::frame::PREFIX_BYTES;
use api::{Code, Status};
use bytes::Bytes;

/// The most memory that is reserved for a message before its data arrives.
const PREALLOC_MAX: usize = 64 << 10;

/// A message that has not arrived completely.
#[derive(Debug, Default)]
pub(crate) struct Reassembler {
    /// The message's prefix (compression flag and length), as far as it has arrived.
    prefix: [u8; PREFIX_BYTES],
    prefix_len: usize,
    /// The length of the message, once the prefix is complete.
    length: usize,
    message: Vec<u8>,
}

impl Reassembler {
    /// Takes bytes from the front of `data` until they complete a message. Returns `None` if more
    /// are needed.
    ///
    /// # Errors
    /// The status with which the call must end, because its messages can't be read.
    pub(crate) fn read_message(
        &mut self,
        data: &mut &[u8],
        length_max: usize,
    ) -> Result<Option<Bytes>, Status> {
        while self.prefix_len < PREFIX_BYTES {
            let Some((&byte, rest)) = data.split_first() else { return Ok(None) };
            *data = rest;
            if let Some(slot) = self.prefix.get_mut(self.prefix_len) {
                *slot = byte;
            }
            self.prefix_len += 1;
            if self.prefix_len == PREFIX_BYTES {
                self.length = parse_prefix(self.prefix, length_max)?;
                self.message.reserve_exact(self.length.min(PREALLOC_MAX));
            }
        }
        let missing = self.length.saturating_sub(self.message.len());
        let (part, rest) = data.split_at(missing.min(data.len()));
        *data = rest;
        self.message.extend_from_slice(part);
        if self.message.len() < self.length {
            return Ok(None);
        }
        self.prefix_len = 0;
        Ok(Some(std::mem::take(&mut self.message).into()))
    }

    /// The length of the message that is arriving, once its prefix is complete.
    pub(crate) fn length(&self) -> Option<usize> {
        if self.prefix_len == PREFIX_BYTES { Some(self.length) } else { None }
    }

    /// Whether the last message is complete and no further one has started.
    pub(crate) fn is_between_messages(&self) -> bool {
        self.prefix_len == 0
    }
}

fn parse_prefix(prefix: [u8; PREFIX_BYTES], length_max: usize) -> Result<usize, Status> {
    let [format, length @ ..] = prefix;
    match format {
        0 => {}
        1 => return Err(transport::compressed_without_encoding()),
        _ => return Err(transport::unexpected_payload_format(format)),
    }
    let length = u32::from_be_bytes(length) as usize;
    if length > length_max {
        return Err(transport::received_message_larger_than_max(length as u64, length_max as u64));
    }
    Ok(length)
}

/// The status of a call whose response body ended in the middle of a message.
pub(crate) fn unexpected_eof() -> Status {
    Status::fixed(Code::Internal, "unexpected EOF")
}
