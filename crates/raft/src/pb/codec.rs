//! The fields of each message, as proto2 encodes them.

use bytes::Bytes;

use super::wire::{
    self, Codec, DecodeContext, DecodeError, Field, Value, bytes_len, merge_uints, nested_len,
    nonzero_len, put_bytes, put_len, put_nonzero, put_uint, uint_len, uints_len,
};
use super::{
    ConfChange, ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState,
    Entry, EntryType, HardState, Message, MessageType, Snapshot, SnapshotMetadata,
};

fn to_enum<T>(
    name: &'static str,
    value: u64,
    from_wire: impl Fn(u64) -> Option<T>,
) -> Result<T, DecodeError> {
    from_wire(value).ok_or(DecodeError::UnknownEnumValue { name, value })
}

macro_rules! decode {
    ($($message:ty),*) => {$(
        impl $message {
            /// Decodes a message that fills `buf`. Payloads share the buffer instead of being
            /// copied.
            pub fn decode(buf: Bytes) -> Result<Self, DecodeError> {
                wire::decode(&buf)
            }

            /// Copies `buf` and decodes the message that fills it.
            pub fn decode_slice(buf: &[u8]) -> Result<Self, DecodeError> {
                Self::decode(Bytes::copy_from_slice(buf))
            }

            /// Returns the encoding in a buffer of exactly its size.
            pub fn encode_to_vec(&self) -> Vec<u8> {
                let mut buf = Vec::with_capacity(self.encoded_len());
                self.encode(&mut buf);
                buf
            }
        }
    )*};
}

decode!(Entry, HardState, ConfState, SnapshotMetadata, Snapshot, Message);
decode!(ConfChange, ConfChangeSingle, ConfChangeV2);

impl Entry {
    /// Appends the encoding to `buf`.
    pub fn encode(&self, buf: &mut Vec<u8>) {
        put_nonzero(buf, 1, self.entry_type as u64);
        put_nonzero(buf, 2, self.term);
        put_nonzero(buf, 3, self.index);
        put_bytes(buf, 4, &self.data);
    }

    /// Returns the number of bytes that `encode` appends.
    #[inline]
    pub const fn encoded_len(&self) -> usize {
        nonzero_len(self.entry_type as u64)
            + nonzero_len(self.term)
            + nonzero_len(self.index)
            + bytes_len(&self.data)
    }
}

impl Codec for Entry {
    fn merge_field(
        &mut self,
        field: Field<'_>,
        decode_context: DecodeContext<'_>,
    ) -> Result<(), DecodeError> {
        match field {
            (1, Value::Varint(v)) => {
                self.entry_type = to_enum("EntryType", v, EntryType::from_wire)?;
            }
            (2, Value::Varint(v)) => self.term = v,
            (3, Value::Varint(v)) => self.index = v,
            (4, Value::Len(bytes)) => self.data = decode_context.share(bytes),
            _ => {}
        }
        Ok(())
    }
}

impl HardState {
    /// Appends the encoding to `buf`.
    pub fn encode(&self, buf: &mut Vec<u8>) {
        put_uint(buf, 1, self.term);
        put_uint(buf, 2, self.vote);
        put_uint(buf, 3, self.commit);
    }

    /// Returns the number of bytes that `encode` appends.
    pub const fn encoded_len(&self) -> usize {
        uint_len(self.term) + uint_len(self.vote) + uint_len(self.commit)
    }
}

impl Codec for HardState {
    fn merge_field(&mut self, field: Field<'_>, _: DecodeContext<'_>) -> Result<(), DecodeError> {
        match field {
            (1, Value::Varint(v)) => self.term = v,
            (2, Value::Varint(v)) => self.vote = v,
            (3, Value::Varint(v)) => self.commit = v,
            _ => {}
        }
        Ok(())
    }
}

impl ConfState {
    const fn id_lists(&self) -> [(u32, &Vec<u64>); 4] {
        [
            (1, &self.voters),
            (2, &self.learners),
            (3, &self.voters_outgoing),
            (4, &self.learners_next),
        ]
    }

    /// Appends the encoding to `buf`.
    pub fn encode(&self, buf: &mut Vec<u8>) {
        for (number, ids) in self.id_lists() {
            for &id in ids {
                put_uint(buf, number, id);
            }
        }
        if let Some(auto_leave) = self.auto_leave {
            put_uint(buf, 5, u64::from(auto_leave));
        }
    }

    /// Returns the number of bytes that `encode` appends.
    pub fn encoded_len(&self) -> usize {
        let auto_leave = if self.auto_leave.is_some() { 2 } else { 0 };
        self.id_lists().iter().map(|(_, ids)| uints_len(ids)).sum::<usize>() + auto_leave
    }
}

impl Codec for ConfState {
    fn merge_field(&mut self, field: Field<'_>, _: DecodeContext<'_>) -> Result<(), DecodeError> {
        match field {
            (1, value) => merge_uints(&mut self.voters, value)?,
            (2, value) => merge_uints(&mut self.learners, value)?,
            (3, value) => merge_uints(&mut self.voters_outgoing, value)?,
            (4, value) => merge_uints(&mut self.learners_next, value)?,
            (5, Value::Varint(v)) => self.auto_leave = Some(v != 0),
            _ => {}
        }
        Ok(())
    }
}

impl SnapshotMetadata {
    /// Appends the encoding to `buf`.
    pub fn encode(&self, buf: &mut Vec<u8>) {
        put_len(buf, 1, self.conf_state.encoded_len());
        self.conf_state.encode(buf);
        put_uint(buf, 2, self.index);
        put_uint(buf, 3, self.term);
    }

    /// Returns the number of bytes that `encode` appends.
    pub fn encoded_len(&self) -> usize {
        nested_len(self.conf_state.encoded_len()) + uint_len(self.index) + uint_len(self.term)
    }
}

impl Codec for SnapshotMetadata {
    fn merge_field(
        &mut self,
        field: Field<'_>,
        decode_context: DecodeContext<'_>,
    ) -> Result<(), DecodeError> {
        match field {
            (1, Value::Len(bytes)) => decode_context.merge(&mut self.conf_state, bytes)?,
            (2, Value::Varint(v)) => self.index = v,
            (3, Value::Varint(v)) => self.term = v,
            _ => {}
        }
        Ok(())
    }
}

impl Snapshot {
    /// Appends the encoding to `buf`.
    pub fn encode(&self, buf: &mut Vec<u8>) {
        put_bytes(buf, 1, &self.data);
        put_len(buf, 2, self.metadata.encoded_len());
        self.metadata.encode(buf);
    }

    /// Returns the number of bytes that `encode` appends.
    pub fn encoded_len(&self) -> usize {
        bytes_len(&self.data) + nested_len(self.metadata.encoded_len())
    }
}

impl Codec for Snapshot {
    fn merge_field(
        &mut self,
        field: Field<'_>,
        decode_context: DecodeContext<'_>,
    ) -> Result<(), DecodeError> {
        match field {
            (1, Value::Len(bytes)) => self.data = decode_context.share(bytes),
            (2, Value::Len(bytes)) => decode_context.merge(&mut self.metadata, bytes)?,
            _ => {}
        }
        Ok(())
    }
}

/// Which scalar fields of a message are written even when they are zero.
#[derive(Clone, Copy, Default)]
struct FieldPresence {
    log_term: bool,
    index: bool,
    commit: bool,
    reject_hint: bool,
}

impl Message {
    fn field_presence(&self) -> FieldPresence {
        let none = FieldPresence::default();
        if self.to == 0 && self.from == 0 {
            return none;
        }
        match self.msg_type {
            MessageType::App => FieldPresence { log_term: true, index: true, commit: true, ..none },
            MessageType::Vote | MessageType::PreVote => {
                FieldPresence { log_term: true, index: true, ..none }
            }
            MessageType::AppResp if self.reject => {
                FieldPresence { log_term: true, index: true, reject_hint: true, ..none }
            }
            MessageType::Heartbeat => FieldPresence { commit: true, ..none },
            MessageType::ReadIndexResp => FieldPresence { index: true, ..none },
            _ => none,
        }
    }

    /// Appends the encoding to `buf`.
    pub fn encode(&self, buf: &mut Vec<u8>) {
        let present = self.field_presence();
        let scalar = |buf: &mut Vec<u8>, number, value, present| {
            if present || value != 0 {
                put_uint(buf, number, value);
            }
        };
        put_uint(buf, 1, self.msg_type as u64);
        put_nonzero(buf, 2, self.to);
        put_nonzero(buf, 3, self.from);
        put_nonzero(buf, 4, self.term);
        scalar(buf, 5, self.log_term, present.log_term);
        scalar(buf, 6, self.index, present.index);
        for entry in &self.entries {
            put_len(buf, 7, entry.encoded_len());
            entry.encode(buf);
        }
        scalar(buf, 8, self.commit, present.commit);
        if let Some(snapshot) = &self.snapshot {
            put_len(buf, 9, snapshot.encoded_len());
            snapshot.encode(buf);
        }
        put_nonzero(buf, 10, u64::from(self.reject));
        scalar(buf, 11, self.reject_hint, present.reject_hint);
        put_bytes(buf, 12, &self.context);
        put_nonzero(buf, 13, self.vote);
        for response in &self.responses {
            put_len(buf, 14, response.encoded_len());
            response.encode(buf);
        }
    }

    /// Returns the number of bytes that `encode` appends.
    pub fn encoded_len(&self) -> usize {
        let present = self.field_presence();
        let scalar = |value, present| if present { uint_len(value) } else { nonzero_len(value) };
        let entries: usize = self.entries.iter().map(|entry| nested_len(entry.encoded_len())).sum();
        let snapshot = self.snapshot.as_ref().map_or(0, |s| nested_len(s.encoded_len()));
        let responses: usize = self.responses.iter().map(|m| nested_len(m.encoded_len())).sum();
        uint_len(self.msg_type as u64)
            + nonzero_len(self.to)
            + nonzero_len(self.from)
            + nonzero_len(self.term)
            + scalar(self.log_term, present.log_term)
            + scalar(self.index, present.index)
            + entries
            + scalar(self.commit, present.commit)
            + snapshot
            + nonzero_len(u64::from(self.reject))
            + scalar(self.reject_hint, present.reject_hint)
            + bytes_len(&self.context)
            + nonzero_len(self.vote)
            + responses
    }
}

impl Codec for Message {
    fn merge_field(
        &mut self,
        field: Field<'_>,
        decode_context: DecodeContext<'_>,
    ) -> Result<(), DecodeError> {
        match field {
            (1, Value::Varint(v)) => {
                self.msg_type = to_enum("MessageType", v, MessageType::from_wire)?;
            }
            (2, Value::Varint(v)) => self.to = v,
            (3, Value::Varint(v)) => self.from = v,
            (4, Value::Varint(v)) => self.term = v,
            (5, Value::Varint(v)) => self.log_term = v,
            (6, Value::Varint(v)) => self.index = v,
            (7, Value::Len(bytes)) => {
                let mut entry = Entry::default();
                decode_context.merge(&mut entry, bytes)?;
                self.entries.push(entry);
            }
            (8, Value::Varint(v)) => self.commit = v,
            (9, Value::Len(bytes)) => {
                decode_context.merge(self.snapshot.get_or_insert_default().as_mut(), bytes)?;
            }
            (10, Value::Varint(v)) => self.reject = v != 0,
            (11, Value::Varint(v)) => self.reject_hint = v,
            (12, Value::Len(bytes)) => self.context = decode_context.share(bytes),
            (13, Value::Varint(v)) => self.vote = v,
            (14, Value::Len(bytes)) => {
                let mut response = Self::default();
                decode_context.merge(&mut response, bytes)?;
                self.responses.push(response);
            }
            _ => {}
        }
        Ok(())
    }
}

impl ConfChange {
    /// Appends the encoding to `buf`.
    pub fn encode(&self, buf: &mut Vec<u8>) {
        put_nonzero(buf, 1, self.id);
        put_uint(buf, 2, self.change_type as u64);
        put_uint(buf, 3, self.node_id);
        put_bytes(buf, 4, &self.context);
    }

    /// Returns the number of bytes that `encode` appends.
    pub const fn encoded_len(&self) -> usize {
        nonzero_len(self.id)
            + uint_len(self.change_type as u64)
            + uint_len(self.node_id)
            + bytes_len(&self.context)
    }
}

impl Codec for ConfChange {
    fn merge_field(
        &mut self,
        field: Field<'_>,
        decode_context: DecodeContext<'_>,
    ) -> Result<(), DecodeError> {
        match field {
            (1, Value::Varint(v)) => self.id = v,
            (2, Value::Varint(v)) => {
                self.change_type = to_enum("ConfChangeType", v, ConfChangeType::from_wire)?;
            }
            (3, Value::Varint(v)) => self.node_id = v,
            (4, Value::Len(bytes)) => self.context = decode_context.share(bytes),
            _ => {}
        }
        Ok(())
    }
}

impl ConfChangeSingle {
    /// Appends the encoding to `buf`.
    pub fn encode(&self, buf: &mut Vec<u8>) {
        put_uint(buf, 1, self.change_type as u64);
        put_uint(buf, 2, self.node_id);
    }

    /// Returns the number of bytes that `encode` appends.
    pub const fn encoded_len(&self) -> usize {
        uint_len(self.change_type as u64) + uint_len(self.node_id)
    }
}

impl Codec for ConfChangeSingle {
    fn merge_field(&mut self, field: Field<'_>, _: DecodeContext<'_>) -> Result<(), DecodeError> {
        match field {
            (1, Value::Varint(v)) => {
                self.change_type = to_enum("ConfChangeType", v, ConfChangeType::from_wire)?;
            }
            (2, Value::Varint(v)) => self.node_id = v,
            _ => {}
        }
        Ok(())
    }
}

impl ConfChangeV2 {
    /// Appends the encoding to `buf`.
    pub fn encode(&self, buf: &mut Vec<u8>) {
        put_nonzero(buf, 1, self.transition as u64);
        for change in &self.changes {
            put_len(buf, 2, change.encoded_len());
            change.encode(buf);
        }
        put_bytes(buf, 3, &self.context);
    }

    /// Returns the number of bytes that `encode` appends.
    pub fn encoded_len(&self) -> usize {
        let changes: usize = self.changes.iter().map(|c| nested_len(c.encoded_len())).sum();
        nonzero_len(self.transition as u64) + changes + bytes_len(&self.context)
    }
}

impl Codec for ConfChangeV2 {
    fn merge_field(
        &mut self,
        field: Field<'_>,
        decode_context: DecodeContext<'_>,
    ) -> Result<(), DecodeError> {
        match field {
            (1, Value::Varint(v)) => {
                self.transition =
                    to_enum("ConfChangeTransition", v, ConfChangeTransition::from_wire)?;
            }
            (2, Value::Len(bytes)) => {
                let mut change = ConfChangeSingle::default();
                decode_context.merge(&mut change, bytes)?;
                self.changes.push(change);
            }
            (3, Value::Len(bytes)) => self.context = decode_context.share(bytes),
            _ => {}
        }
        Ok(())
    }
}
