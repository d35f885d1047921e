//! Encoders and decoders for the two stream formats, without I/O.
//!
//! A decoder is fed bytes as they arrive and holds no more than it was fed: a large length costs no
//! memory until the bytes have arrived.

mod append;
mod message;

pub use append::{AppendDecoder, AppendEncoder};
pub use message::{MessageDecoder, MessageEncoder};

use bytes::{Buf, Bytes, BytesMut};
use raft::{DecodeError, Message, MessageType};

/// Longest message on a stream or in a pipeline, as in etcd.
pub const MESSAGE_BYTES_MAX: u64 = 512 << 20;

/// The maximum size of the message that precedes a snapshot's database, as in etcd. The database
/// itself has no limit.
pub const SNAPSHOT_MESSAGE_BYTES_MAX: u64 = 64 << 20;

/// The maximum number of entries in one message. An honest leader sends about 1 MiB of entries, and
/// an entry has at least four bytes.
pub const ENTRIES_MAX: u64 = 1 << 20;

/// Why the bytes of a stream can't be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// A length exceeds the limit.
    #[error("rafthttp: error limit exceeded")]
    LimitExceeded,
    /// The bytes of a message or an entry are malformed.
    #[error("proto: cannot parse invalid wire-format data ({0})")]
    Malformed(#[from] DecodeError),
    /// A message on a `msgappv2` stream begins with an unknown type.
    #[error("failed to parse type {0} in msgappv2 stream")]
    UnknownType(u8),
    /// The index of an entry does not fit in 64 bits.
    #[error("index overflows in msgappv2 stream")]
    IndexOverflow,
}

/// The message that keeps a stream alive: a heartbeat without sender and receiver. It is never
/// passed to Raft.
#[must_use]
pub fn link_heartbeat() -> Message {
    Message { msg_type: MessageType::Heartbeat, ..Message::default() }
}

/// Whether a message is a [`link_heartbeat`].
#[must_use]
pub fn is_link_heartbeat(message: &Message) -> bool {
    message.msg_type == MessageType::Heartbeat && message.from == 0 && message.to == 0
}

/// Bytes that were received and are not decoded yet.
#[derive(Debug, Default)]
struct ReadBuffer(BytesMut);

impl ReadBuffer {
    fn push(&mut self, chunk: &[u8]) {
        self.0.extend_from_slice(chunk);
    }

    /// Takes a big-endian `u64`, if all its bytes are there.
    fn read_u64(&mut self) -> Option<u64> {
        let value = self.peek_u64()?;
        self.0.advance(8);
        Some(value)
    }

    fn peek_u64(&self) -> Option<u64> {
        self.0.first_chunk().copied().map(u64::from_be_bytes)
    }

    fn read_u8(&mut self) -> Option<u8> {
        let byte = *self.0.first()?;
        self.0.advance(1);
        Some(byte)
    }

    /// Takes a length and the bytes that it announces, if all of them are there. A length above
    /// `max` is an error as soon as it is read.
    fn read_length_prefixed(&mut self, max: u64) -> Result<Option<Bytes>, CodecError> {
        let Some(len) = self.peek_u64() else { return Ok(None) };
        if len > max {
            return Err(CodecError::LimitExceeded);
        }
        let len = usize::try_from(len).map_err(|_| CodecError::LimitExceeded)?;
        if self.0.len() - 8 < len {
            return Ok(None);
        }
        self.0.advance(8);
        Ok(Some(self.0.split_to(len).freeze()))
    }
}
