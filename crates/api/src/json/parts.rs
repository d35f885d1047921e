//! Converts a long message to JSON incrementally, so that neither of them must be in memory as a
//! whole.

use std::collections::VecDeque;

use bytes::{Buf as _, Bytes};

use super::encode::{is_emitted, write_name, write_value};
use crate::schema::Message;
use crate::wire::{DecodeError, Reader};

/// The JSON of a message, as [`super::encode`] writes it. The message's fields must be in the order
/// of their declaration, and only those of lists may repeat.
#[derive(Debug)]
pub struct Parts {
    message: &'static Message,
    /// The bytes that are not converted yet. A field may span chunks.
    chunks: VecDeque<Bytes>,
    part_bytes: usize,
    progress: Progress,
    is_first_field: bool,
    /// The number of the field whose list is open.
    open_list_field: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    NotStarted,
    Started,
    Finished,
}

impl Parts {
    /// Converts the message that consists of `chunks`. Each part but the last has at least
    /// `part_bytes` bytes.
    #[must_use]
    pub fn new(message: &'static Message, chunks: VecDeque<Bytes>, part_bytes: usize) -> Self {
        let progress = Progress::NotStarted;
        Self { message, chunks, part_bytes, progress, is_first_field: true, open_list_field: None }
    }

    /// The bytes of the message that are not converted yet.
    #[must_use]
    pub fn unconverted_bytes(&self) -> usize {
        self.chunks.iter().map(Bytes::len).sum()
    }

    fn fill(&mut self, out: &mut String) -> Result<(), DecodeError> {
        if std::mem::replace(&mut self.progress, Progress::Started) == Progress::NotStarted {
            out.push('{');
        }
        while out.len() < self.part_bytes {
            let Some(mut chunk) = self.chunks.pop_front() else {
                out.push_str(if self.open_list_field.is_some() { "]}" } else { "}" });
                self.progress = Progress::Finished;
                break;
            };
            match self.write_field(&chunk, out) {
                Ok(len) => chunk.advance(len),
                Err(DecodeError::Truncated) if !self.chunks.is_empty() => {
                    chunk = [chunk, self.chunks.pop_front().unwrap_or_default()].concat().into();
                }
                Err(error) => return Err(error),
            }
            if !chunk.is_empty() {
                self.chunks.push_front(chunk);
            }
        }
        Ok(())
    }

    /// Writes the first field of `bytes`, and returns its length.
    fn write_field(&mut self, bytes: &[u8], out: &mut String) -> Result<usize, DecodeError> {
        let mut reader = Reader::new(bytes);
        let Some(wire_field) = reader.next_field()? else { return Ok(0) };
        let len = bytes.len() - reader.remaining();
        let Some(field) =
            self.message.fields.iter().find(|field| field.number == wire_field.number)
        else {
            return Ok(len);
        };
        if self.open_list_field == Some(field.number) {
            out.push(',');
        } else {
            out.push_str(if self.open_list_field.take().is_some() { "]" } else { "" });
            if !field.is_list && !is_emitted(field, wire_field.value) {
                return Ok(len);
            }
            write_name(field, &mut self.is_first_field, out);
            if field.is_list {
                out.push('[');
                self.open_list_field = Some(field.number);
            }
        }
        // The field is complete, so more bytes would not fix an error inside it.
        write_value(field, wire_field.value, false, out).map_err(|_| DecodeError::Tag)?;
        Ok(len)
    }
}

impl Iterator for Parts {
    type Item = Result<String, DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.progress == Progress::Finished {
            return None;
        }
        // The last field of a part exceeds the size, which should not make the buffer grow.
        let mut part = String::with_capacity(self.part_bytes + self.part_bytes / 4);
        let result = self.fill(&mut part);
        if result.is_err() {
            self.progress = Progress::Finished;
        }
        Some(result.map(|()| part))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message as _;

    use super::*;
    use crate::etcdserverpb::{RangeResponse, ResponseHeader};
    use crate::mvccpb::KeyValue;

    proptest! {
        #[test]
        fn incremental_json_is_independent_of_chunk_boundaries(
            records in proptest::collection::vec(any::<(Vec<u8>, i64)>(), 0..5),
            (has_header, more, count) in any::<(bool, bool, u8)>(),
            piece_bytes in 1_usize..300,
            part_bytes in 1_usize..300,
        ) {
            let key_value = |(key, version): (Vec<u8>, i64)| KeyValue { key: key.into(), version, ..KeyValue::default() };
            let header = has_header.then(|| ResponseHeader { revision: 7, ..ResponseHeader::default() });
            let kvs = records.into_iter().map(key_value).collect();
            let bytes = RangeResponse { header, kvs, more, count: count.into() }.encode_to_vec();
            let message = crate::schema::route("/v3/kv/range").expect("a route").output;
            let mut expected_json = String::new();
            super::super::encode(message, &bytes, false, &mut expected_json).expect("a valid message");
            let chunks = bytes.chunks(piece_bytes).map(Bytes::copy_from_slice).collect();
            let parts: Result<String, _> = Parts::new(message, chunks, part_bytes).collect();
            prop_assert_eq!(parts, Ok(expected_json));
        }
    }
}
