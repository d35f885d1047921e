//! The format `msgappv2` of the stream `msgapp`, which carries `MsgApp` only.
//!
//! ```text
//! 00                                                         the link is alive
//! 01 | count u64 | count * (length u64 | Entry) | commit u64  entries that continue what came before
//! 02 | length u64 | Message                                   any other MsgApp, or a link heartbeat with a context
//! ```
//!
//! Both ends remember the term and the last index of the previous message. A message that continues
//! there, in the leader's own term, is sent without them.

use raft::{Entry, Message, MessageType};

use super::{
    CodecError, ENTRIES_MAX, MESSAGE_BYTES_MAX, ReadBuffer, is_link_heartbeat, link_heartbeat,
};

const LINK_HEARTBEAT: u8 = 0;
const APP_ENTRIES: u8 = 1;
const APP: u8 = 2;

/// The term and the index of the last entry that was sent on the stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct LogPosition {
    term: u64,
    index: u64,
}

impl LogPosition {
    fn after(message: &Message) -> Self {
        let index = message.entries.last().map_or(message.index, |entry| entry.index);
        Self { term: message.term, index }
    }

    const fn is_continued_by(self, message: &Message) -> bool {
        matches!(message.msg_type, MessageType::App)
            && self.index == message.index
            && self.term == message.log_term
            && message.log_term == message.term
    }
}

/// Writes messages to a stream.
#[derive(Debug, Default)]
pub struct AppendEncoder {
    last_position: LogPosition,
}

impl AppendEncoder {
    /// Appends `message` to `buf`, in the short form if it continues the previous message.
    pub fn encode(&mut self, message: &Message, buf: &mut Vec<u8>) {
        if is_link_heartbeat(message) && message.context.is_empty() {
            buf.push(LINK_HEARTBEAT);
        } else if self.last_position.is_continued_by(message) {
            buf.push(APP_ENTRIES);
            buf.extend_from_slice(&(message.entries.len() as u64).to_be_bytes());
            for entry in &message.entries {
                let len = entry.encoded_len();
                buf.reserve(16 + len);
                buf.extend_from_slice(&(len as u64).to_be_bytes());
                entry.encode(buf);
            }
            self.last_position.index =
                self.last_position.index.wrapping_add(message.entries.len() as u64);
            buf.extend_from_slice(&message.commit.to_be_bytes());
        } else {
            let len = message.encoded_len();
            buf.reserve(9 + len);
            buf.push(APP);
            buf.extend_from_slice(&(len as u64).to_be_bytes());
            message.encode(buf);
            self.last_position = LogPosition::after(message);
        }
    }
}

/// How far the next message is decoded.
#[derive(Debug, Default)]
enum DecodeState {
    #[default]
    Type,
    Count,
    Entries {
        entries: Vec<Entry>,
        remaining_entries: u64,
        /// How many bytes the remaining entries may have.
        remaining_bytes: u64,
    },
    Message,
}

/// Reads what [`AppendEncoder`] writes.
#[derive(Debug)]
pub struct AppendDecoder {
    buffer: ReadBuffer,
    state: DecodeState,
    last_position: LogPosition,
    local_id: u64,
    remote_id: u64,
}

impl AppendDecoder {
    /// Creates a decoder for a stream from `remote_id` to `local_id`. Messages in the short form do
    /// not contain these IDs.
    #[must_use]
    pub fn new(local_id: u64, remote_id: u64) -> Self {
        Self {
            buffer: ReadBuffer::default(),
            state: DecodeState::Type,
            last_position: LogPosition::default(),
            local_id,
            remote_id,
        }
    }

    /// Buffers received bytes.
    pub fn push(&mut self, chunk: &[u8]) {
        self.buffer.push(chunk);
    }

    /// The next message; `None` while it is not complete.
    ///
    /// # Errors
    /// See [`CodecError`]. The stream can't be decoded any further then.
    pub fn next_message(&mut self) -> Result<Option<Message>, CodecError> {
        loop {
            match &mut self.state {
                DecodeState::Type => match self.buffer.read_u8() {
                    None => return Ok(None),
                    Some(LINK_HEARTBEAT) => return Ok(Some(link_heartbeat())),
                    Some(APP_ENTRIES) => self.state = DecodeState::Count,
                    Some(APP) => self.state = DecodeState::Message,
                    Some(other) => return Err(CodecError::UnknownType(other)),
                },
                DecodeState::Count => {
                    let Some(remaining_entries) = self.buffer.read_u64() else { return Ok(None) };
                    if remaining_entries > ENTRIES_MAX {
                        return Err(CodecError::LimitExceeded);
                    }
                    let entries = Vec::new();
                    self.state = DecodeState::Entries {
                        entries,
                        remaining_entries,
                        remaining_bytes: MESSAGE_BYTES_MAX,
                    };
                }
                DecodeState::Entries { remaining_entries: 0, entries, .. } => {
                    let Some(commit) = self.buffer.read_u64() else { return Ok(None) };
                    let entries = std::mem::take(entries);
                    self.state = DecodeState::Type;
                    return self.expand_short_form(entries, commit).map(Some);
                }
                DecodeState::Entries { entries, remaining_entries, remaining_bytes } => {
                    let Some(bytes) = self.buffer.read_length_prefixed(*remaining_bytes)? else {
                        return Ok(None);
                    };
                    *remaining_bytes -= bytes.len() as u64;
                    *remaining_entries -= 1;
                    entries.push(Entry::decode(bytes)?);
                }
                DecodeState::Message => {
                    let Some(bytes) = self.buffer.read_length_prefixed(MESSAGE_BYTES_MAX)? else {
                        return Ok(None);
                    };
                    self.state = DecodeState::Type;
                    let message = Message::decode(bytes)?;
                    self.last_position = LogPosition::after(&message);
                    return Ok(Some(message));
                }
            }
        }
    }

    /// Builds the message whose short form has these entries and this commit index.
    fn expand_short_form(
        &mut self,
        entries: Vec<Entry>,
        commit: u64,
    ) -> Result<Message, CodecError> {
        let LogPosition { term, index } = self.last_position;
        let last = index.checked_add(entries.len() as u64).ok_or(CodecError::IndexOverflow)?;
        self.last_position.index = last;
        Ok(Message {
            msg_type: MessageType::App,
            from: self.remote_id,
            to: self.local_id,
            term,
            log_term: term,
            index,
            entries,
            commit,
            ..Message::default()
        })
    }
}
