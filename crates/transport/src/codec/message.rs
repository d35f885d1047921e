//! The format of the stream `message`, and of the message before a database: a length, then the
//! message.

use bytes::Bytes;
use raft::Message;

use super::{CodecError, MESSAGE_BYTES_MAX, ReadBuffer, SNAPSHOT_MESSAGE_BYTES_MAX};

/// Writes messages: eight bytes of length, big-endian, and the encoded message.
#[derive(Clone, Copy, Debug, Default)]
pub struct MessageEncoder;

impl MessageEncoder {
    /// Appends `message` to `buf`.
    pub fn encode(message: &Message, buf: &mut Vec<u8>) {
        let len = message.encoded_len();
        buf.reserve(8 + len);
        buf.extend_from_slice(&(len as u64).to_be_bytes());
        message.encode(buf);
    }
}

/// Reads what [`MessageEncoder`] writes.
#[derive(Debug)]
pub struct MessageDecoder {
    buffer: ReadBuffer,
    bytes_max: u64,
}

impl MessageDecoder {
    /// Creates a decoder for a stream of messages.
    #[must_use]
    pub fn stream() -> Self {
        Self { buffer: ReadBuffer::default(), bytes_max: MESSAGE_BYTES_MAX }
    }

    /// Creates a decoder for the single message before a database.
    #[must_use]
    pub fn snapshot() -> Self {
        Self { buffer: ReadBuffer::default(), bytes_max: SNAPSHOT_MESSAGE_BYTES_MAX }
    }

    /// Buffers received bytes.
    pub fn push(&mut self, chunk: &[u8]) {
        self.buffer.push(chunk);
    }

    /// The next message; `None` while it is not complete.
    ///
    /// # Errors
    /// [`CodecError::LimitExceeded`], [`CodecError::Malformed`]. The stream can't be decoded any
    /// further then.
    pub fn next_message(&mut self) -> Result<Option<Message>, CodecError> {
        let Some(bytes) = self.buffer.read_length_prefixed(self.bytes_max)? else {
            return Ok(None);
        };
        Ok(Some(Message::decode(bytes)?))
    }

    /// Whether neither a length nor a message has been received in part. If the bytes end here, Go
    /// reports `EOF`, and otherwise `unexpected EOF`.
    #[must_use]
    pub fn is_between(&self) -> bool {
        matches!(self.buffer.0.len(), 0 | 8)
    }

    /// The bytes after the last message, which are the beginning of the database.
    #[must_use]
    pub fn into_rest(self) -> Bytes {
        self.buffer.0.freeze()
    }
}
