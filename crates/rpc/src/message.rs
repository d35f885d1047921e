//! Writes messages in their gRPC frames.

use std::time::Duration;

use api::etcdserverpb::ResponseHeader;
use api::frame::{PREFIX_BYTES, TooLarge, prefix};
use api::response::RangeResponseRef;
use api::splice::Splices;
use api::wire::{Encode, append_varint};
use bytes::Bytes;
use mvcc::Record;

use crate::member::range_memory::RangeReservation;

/// The capacity in bytes that a buffer may keep between messages.
const RETAINED_CAPACITY_MAX: usize = 64 << 10;

/// A buffer for one message or several of the same stream, in their frames. It is reused from
/// response to response.
///
/// The header of a response contains a revision that is known only after the rest was read. So the
/// rest is written first, after some headroom, and then the frame's prefix and the header are put
/// into that space. Large key-value pairs are not copied into the buffer, but referenced.
#[derive(Debug, Default)]
pub(crate) struct Frame {
    bytes: Vec<u8>,
    start: usize,
    /// The length of the last message.
    message_len: usize,
    splices: Splices,
    /// Whether the frame refers to memory of the database file, which must be released soon.
    is_borrowed: bool,
    /// The result of the range, if this is the response to one.
    pub(crate) range_counts: RangeCounts,
    /// The time spent reading the store for this response, which the iteration's timestamp does not
    /// include.
    pub(crate) store_time: Duration,
    /// The revision, if this is the response to a put. The access log need not decode the header
    /// for it.
    pub(crate) put_revision: Option<i64>,
    /// The outcome of a transaction that a worker thread has run. It is kept for the logs.
    pub(crate) txn: Option<Box<apply::TxnOutcome>>,
    /// The memory that a worker thread has reserved for a response that comes later.
    pub(crate) reservation: Option<RangeReservation>,
}

/// The result of a range.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RangeCounts {
    /// Key-value pairs in the response.
    pub(crate) kv_count: usize,
    /// Keys in the range.
    pub(crate) count: i64,
}

/// Headroom for the frame's prefix, for the tag and the length of a nested response and of the
/// header, and for the longest header.
const HEADROOM_BYTES: usize = PREFIX_BYTES + 6 + 2 + 4 * 11;
/// Space for the tag and the length of a key-value pair.
const KV_OVERHEAD_BYTES: usize = 16;

/// The protobuf field number of the header, which is the same in all responses.
const HEADER_FIELD: u8 = 1;
const WIRE_VARINT: u8 = 0;
const WIRE_LENGTH_DELIMITED: u8 = 2;

/// The one-byte protobuf tag of a field whose number is below 16.
#[inline]
const fn tag(field: u8, wire_type: u8) -> u8 {
    field << 3 | wire_type
}

/// A buffer that a worker thread frees, so that the reactor's other calls don't wait for that.
struct BackgroundFreeBuffer(Vec<u8>);

impl AsRef<[u8]> for BackgroundFreeBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for BackgroundFreeBuffer {
    fn drop(&mut self) {
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let bytes = std::mem::take(&mut self.0);
            runtime.spawn_blocking(move || drop(bytes));
        }
    }
}

impl Frame {
    /// Starts an empty message, to which fields can be appended.
    pub(crate) fn start_message(&mut self) {
        self.clear();
        self.bytes.resize(HEADROOM_BYTES, 0);
        self.start = HEADROOM_BYTES;
    }

    /// Appends a field with a number. Zero is left out.
    pub(crate) fn number(&mut self, field: u8, value: u64) {
        if value != 0 {
            self.bytes.push(tag(field, WIRE_VARINT));
            append_varint(&mut self.bytes, value);
        }
    }

    /// Appends a field with a key-value pair. A long key-value pair is not copied.
    pub(crate) fn record(&mut self, field: u8, kv: &Record<'_>) {
        let copied_bytes_max = knobs::SPLICE_BYTES_MIN.get() + KV_OVERHEAD_BYTES;
        if self.bytes.len() > knobs::RESPONSE_CHUNK_BYTES.get().saturating_sub(copied_bytes_max) {
            self.start_chunk(knobs::RESPONSE_CHUNK_BYTES.get());
        }
        self.bytes.push(tag(field, WIRE_LENGTH_DELIMITED));
        append_varint(&mut self.bytes, kv.len() as u64);
        if kv.len() < knobs::SPLICE_BYTES_MIN.get() {
            return self.bytes.extend_from_slice(kv);
        }
        self.is_borrowed |= kv.is_in_file();
        self.splices.push(&self.bytes, kv.lend());
    }

    /// Keeps the fields so far without a copy, and continues in a new buffer.
    #[cold]
    pub(crate) fn start_chunk(&mut self, capacity: usize) {
        let full_chunk = std::mem::replace(&mut self.bytes, Vec::with_capacity(capacity));
        self.bytes.resize(HEADROOM_BYTES, 0);
        self.splices.absorb(&full_chunk.into(), HEADROOM_BYTES);
    }

    /// Puts the frame's prefix and the header in front of the appended fields. Returns the
    /// message's length.
    pub(crate) fn finish(&mut self, header: &ResponseHeader) -> Result<usize, TooLarge> {
        let end = self.bytes.len();
        // The header is encoded at the end, because its length is not known before, and then moved
        // to the front.
        self.bytes.push(tag(HEADER_FIELD, WIRE_LENGTH_DELIMITED));
        self.bytes.push(u8::try_from(header.encoded_len()).unwrap_or(u8::MAX));
        header.encode(&mut self.bytes);
        let header_len = self.bytes.len() - end;
        assert!(header_len + PREFIX_BYTES <= HEADROOM_BYTES, "four varints fit into the front");
        self.bytes.copy_within(end.., HEADROOM_BYTES - header_len);
        self.bytes.truncate(end);
        let len = header_len + end - HEADROOM_BYTES + self.splices.bytes();
        self.start = HEADROOM_BYTES - header_len - PREFIX_BYTES;
        self.bytes[self.start..self.start + PREFIX_BYTES].copy_from_slice(&prefix(len)?);
        self.message_len = len;
        Ok(len)
    }

    /// As [`Frame::finish`], for a response that is the only field of the message.
    pub(crate) fn finish_nested(
        &mut self,
        field: u8,
        header: Option<ResponseHeader>,
    ) -> Result<usize, TooLarge> {
        let head = RangeResponseRef { header, ..RangeResponseRef::default() };
        let fields_len = self.bytes.len() - HEADROOM_BYTES + self.splices.bytes();
        let mut front = vec![tag(field, WIRE_LENGTH_DELIMITED)];
        append_varint(&mut front, (head.encoded_len() + fields_len) as u64);
        head.encode(&mut front);
        let len = front.len() + fields_len;
        front.splice(..0, prefix(len)?);
        self.start = HEADROOM_BYTES - front.len();
        self.bytes[self.start..HEADROOM_BYTES].copy_from_slice(&front);
        self.message_len = len;
        Ok(len)
    }

    /// Replaces the content of the frame with this message. Returns the message's length.
    pub(crate) fn set(&mut self, message: &impl Encode) -> Result<usize, TooLarge> {
        self.clear();
        self.add(message)
    }

    /// Appends this message to earlier ones of the same stream. Returns the message's length.
    pub(crate) fn add(&mut self, message: &impl Encode) -> Result<usize, TooLarge> {
        self.message_len = api::frame::encode_spliced(&mut self.bytes, &mut self.splices, message)?;
        Ok(self.message_len)
    }

    /// As [`Frame::set`], for a message of a generated type.
    pub(crate) fn set_message(&mut self, message: &impl prost::Message) -> Result<usize, TooLarge> {
        self.clear();
        self.message_len = api::frame::encode_message(&mut self.bytes, message)?;
        Ok(self.message_len)
    }

    /// Compresses the single message in the frame. An empty message stays as it is, as in grpc-go.
    pub(crate) fn compress(&mut self) {
        let chunks = self.splices.pieces(&self.bytes, self.start + PREFIX_BYTES);
        let Some(compressed) = grpc::server::compress(chunks) else { return };
        self.clear();
        self.bytes = compressed;
    }

    /// The single message in the frame, without the long key-value pairs that belong inside it.
    pub(crate) fn message_head(&self) -> &[u8] {
        self.bytes.get(self.start + PREFIX_BYTES..).unwrap_or_default()
    }

    /// The length of the last message in the frame.
    pub(crate) fn message_len(&self) -> usize {
        self.message_len
    }

    /// The length of the whole content, with all prefixes.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len() + self.splices.bytes() - self.start
    }

    /// Removes and returns the messages before the last one. They must have no long key-value
    /// pairs.
    pub(crate) fn take_earlier_messages(&mut self) -> &[u8] {
        let start = self.start;
        self.start += self.len().saturating_sub(PREFIX_BYTES + self.message_len);
        &self.bytes[start..self.start]
    }

    /// The whole content, if it is contiguous and short enough to be copied.
    pub(crate) fn small(&self) -> Option<&[u8]> {
        let bytes = self.bytes.get(self.start..).unwrap_or_default();
        if self.splices.is_empty() && bytes.len() < knobs::COPIED_FRAME_BYTES_MAX.get() {
            Some(bytes)
        } else {
            None
        }
    }

    /// Removes and returns the whole content, without copying it.
    pub(crate) fn take(&mut self) -> impl Iterator<Item = Bytes> + use<> {
        let bytes = match std::mem::take(&mut self.bytes) {
            bytes if bytes.len() < knobs::BACKGROUND_FREE_BYTES.get() => bytes.into(),
            bytes => Bytes::from_owner(BackgroundFreeBuffer(bytes)),
        };
        let chunks = self.splices.take(bytes, self.start);
        self.clear();
        chunks
    }

    /// Removes and returns the single message, without its prefix.
    pub(crate) fn take_message(&mut self) -> Bytes {
        let message_start = self.start + PREFIX_BYTES;
        let bytes = if self.splices.is_empty() && self.len() >= knobs::COPIED_FRAME_BYTES_MAX.get()
        {
            Bytes::from(std::mem::take(&mut self.bytes)).slice(message_start..)
        } else {
            let chunks: Vec<&[u8]> = self.splices.pieces(&self.bytes, message_start).collect();
            chunks.concat().into()
        };
        self.clear();
        bytes
    }

    /// Removes and returns the single message, without its prefix, in chunks. A long one is not
    /// copied.
    pub(crate) fn take_message_chunks(&mut self) -> Vec<Bytes> {
        if self.is_borrowed || self.len() < knobs::RESPONSE_CHUNK_BYTES.get() {
            return vec![self.take_message()];
        }
        self.start += PREFIX_BYTES;
        self.take().filter(|chunk| !chunk.is_empty()).collect()
    }

    /// Replaces the chunks that hold all but the last key-value pairs. `wrap` gets the sum of their
    /// sizes, and returns the function for that.
    pub(crate) fn wrap_kv_chunks<F: FnMut(Bytes) -> Bytes>(
        &mut self,
        wrap: impl FnOnce(usize) -> F,
    ) {
        self.splices.wrap_runs(wrap(self.splices.bytes()));
    }

    /// Whether the frame refers to memory that must be released soon, because it was borrowed with
    /// [`Record::lend`].
    pub(crate) fn is_borrowed(&self) -> bool {
        self.is_borrowed
    }

    /// Releases memory that was borrowed for an unsent response, because the RPC has ended or the
    /// response was too large.
    pub(crate) fn release_borrowed(&mut self) {
        if self.is_borrowed {
            self.clear();
        }
    }

    /// Removes the whole content.
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(RETAINED_CAPACITY_MAX);
        self.start = 0;
        self.message_len = 0;
        self.splices.clear();
        self.is_borrowed = false;
        self.store_time = Duration::ZERO;
        self.put_revision = None;
    }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;
    use std::path::Path;

    use super::*;
    use api::etcdserverpb::RangeResponse;
    use backend::{Backend, Bucket};
    use grpc::server::MessageReader;
    use platform::MemDisk;
    use prost::Message as _;

    #[test]
    fn responses_are_compressed_unless_empty() {
        for len in [0, 1, 100_000] {
            let message = RangeResponse { count: 1, ..RangeResponse::default() };
            let message = if len == 0 { RangeResponse::default() } else { message };
            let kvs =
                vec![api::mvccpb::KeyValue { value: vec![b'v'; len].into(), ..Default::default() }];
            let message = if len > 1 { RangeResponse { kvs, ..message } } else { message };
            let mut frame = Frame::default();
            frame.set_message(&message).expect("small");
            frame.compress();
            let compressed_frame: Vec<u8> = frame.take().flatten().collect();
            assert_eq!(compressed_frame[0], u8::from(len > 0));
            let mut body = &compressed_frame[..];
            let mut input = MessageReader::new(true);
            let decompressed = input.next(&mut body, 1 << 20).expect("valid").expect("whole");
            assert_eq!(decompressed, message.encode_to_vec());
            assert!(body.is_empty());
            assert!(compressed_frame.len() < 1000);
        }
    }

    #[test]
    fn the_header_is_put_in_front_of_the_rest() {
        for number in [0, 1, i64::MAX, -1] {
            let header = ResponseHeader {
                cluster_id: number.cast_unsigned(),
                member_id: number.cast_unsigned(),
                revision: number,
                raft_term: number.cast_unsigned(),
            };
            let mut frame = Frame::default();
            frame.start_message();
            frame.number(4, 7);
            let len = frame.finish(&header).expect("small");
            let expected =
                RangeResponse { header: Some(header), count: 7, ..RangeResponse::default() };
            let bytes = frame.small().expect("small");
            assert_eq!(bytes[PREFIX_BYTES..], expected.encode_to_vec());
            assert_eq!(bytes[..PREFIX_BYTES], [0, 0, 0, 0, len as u8]);
        }
    }

    #[test]
    fn a_long_list_of_short_and_long_kvs_never_needs_a_large_buffer() {
        let record = |number: usize| api::mvccpb::KeyValue {
            key: number.to_string().into(),
            value: vec![b'v'; number * 37 % (knobs::SPLICE_BYTES_MIN.get() + 500)].into(),
            ..Default::default()
        };
        let header = ResponseHeader { revision: 9, ..ResponseHeader::default() };
        let kvs = (0..1000).map(record).collect();
        let expected = RangeResponse { header: Some(header), kvs, more: false, count: 1000 };
        let mut frame = Frame::default();
        frame.start_message();
        for record in &expected.kvs {
            frame.record(2, &Record::Memory(&record.encode_to_vec().into()));
            assert!(frame.bytes.len() <= knobs::RESPONSE_CHUNK_BYTES.get());
        }
        frame.number(4, 1000);
        assert_eq!(frame.finish(&header).expect("small"), prost::Message::encoded_len(&expected));
        let bytes: Vec<u8> = frame.take().flatten().collect();
        assert!(bytes[PREFIX_BYTES..] == expected.encode_to_vec());
    }

    #[test]
    fn unused_borrowed_memory_is_released() {
        let (mut backend, mut committer) =
            Backend::open(MemDisk::new(), Path::new("db"), backend::Options::default())
                .expect("memory");
        let record = Bytes::from(vec![b'r'; knobs::SPLICE_BYTES_MIN.get()]);
        backend.put(Bucket::Key, b"k", record.clone());
        let batch = backend.freeze().expect("a row");
        backend.handle_committed(committer.commit(batch).expect("memory"));
        let mut frame = Frame::default();
        frame.start_message();
        let visit = |_, record: Option<Record<'_>>| {
            frame.record(2, &record.expect("it is there"));
            ControlFlow::Continue(())
        };
        backend.reader().get_many(&[(Bucket::Key, b"k")], visit).expect("memory");
        frame.finish(&ResponseHeader::default()).expect("small");
        assert!(frame.is_borrowed() && frame.small().is_none());
        frame.release_borrowed();
        assert_eq!((frame.is_borrowed(), frame.len()), (false, 0));
        // A key-value pair that is not borrowed stays in the frame.
        frame.start_message();
        frame.record(2, &Record::Memory(&record));
        frame.finish(&ResponseHeader::default()).expect("small");
        frame.release_borrowed();
        assert!(frame.take().any(|chunk| chunk.as_ptr() == record.as_ptr()), "without a copy");
    }
}
