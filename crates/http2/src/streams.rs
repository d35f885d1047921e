//! The open streams of a connection, for either side: a slab, an index over it, and the data that
//! they have to send.

use std::{
    collections::{HashMap, VecDeque},
    hash::{BuildHasherDefault, Hasher},
};

use bytes::{Buf, Bytes};

use crate::{
    Account, Field, Indexing, Output,
    account::UnsentBytes,
    flow::{RecvWindow, Window},
    schedule::Scheduler,
};

/// Number of recently closed streams that are remembered, to distinguish late frames from errors.
const LOCAL_CLOSE_HISTORY: usize = 256;
const REMOTE_CLOSE_HISTORY: usize = 8;

#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) id: u32,
    /// The peer has not ended its side of the stream.
    pub(crate) receiving: bool,
    /// The peer's headers have arrived.
    pub(crate) headers_received: bool,
    /// This side's headers are sent.
    pub(crate) headers_sent: bool,
    /// The response is complete but the request is not; the rest of the request is validated and
    /// discarded.
    pub(crate) lingers: bool,
    /// Received data is returned to the peer's window only by [`crate::Connection::release`].
    pub(crate) manual_release: bool,
    /// Received data is returned only to the connection's window, and not to this stream's.
    pub(crate) is_window_fixed: bool,
    /// Bytes delivered but not returned to the peer's window yet.
    pub(crate) held_bytes: u32,
    /// Bytes of `content-length` that have not arrived yet.
    pub(crate) content_length_remaining: Option<u64>,
    /// Position in the output at which the stream's first frame begins, if this side opened the
    /// stream.
    pub(crate) first_frame_offset: u64,
    pub(crate) recv_window: RecvWindow,
    pub(crate) send_window: Window,
    pub(crate) queue: SendQueue,
    /// The queue was above the mark, so an `Event::Writable` is due when it is short again.
    pub(crate) above_watermark: bool,
    pub(crate) account: Account,
    /// The queue has been long since it was last empty.
    is_long: bool,
    /// Invariant: whether the stream is in [`Scheduler`].
    is_scheduled: bool,
}

impl Stream {
    pub(crate) fn new(id: u32, recv_window: RecvWindow, window: Window) -> Self {
        Self {
            id,
            receiving: true,
            headers_received: false,
            headers_sent: false,
            lingers: false,
            manual_release: false,
            is_window_fixed: false,
            held_bytes: 0,
            content_length_remaining: None,
            first_frame_offset: 0,
            recv_window,
            send_window: window,
            queue: SendQueue::default(),
            above_watermark: false,
            account: Account::default(),
            is_long: false,
            is_scheduled: false,
        }
    }

    /// Records that the peer's headers have arrived, and the length of the body if they contain it.
    pub(crate) fn set_headers_received(&mut self, end: bool, length: Option<u64>) {
        self.headers_received = true;
        self.receiving = !end;
        self.content_length_remaining = length;
    }

    fn can_send(&self) -> bool {
        self.queue.bytes > 0 && self.send_window.available() > 0
    }
}

/// The unsent part of a body, and what follows it.
#[derive(Debug, Default)]
pub(crate) struct SendQueue {
    /// An empty chunk separates two messages. Invariant: the first and the last are not empty.
    chunks: VecDeque<Bytes>,
    /// Invariant: the sum of the chunks' lengths.
    bytes: usize,
    pub(crate) end: End,
}

/// What follows the last queued byte.
#[derive(Debug, Default)]
pub(crate) enum End {
    /// The body may go on.
    #[default]
    Open,
    /// END_STREAM on the last DATA frame.
    Data,
    /// Trailers. They are not encoded yet, because header blocks must be encoded in the order in
    /// which they are sent.
    Trailers(Box<[OwnedField]>),
    /// Nothing; everything is sent.
    Sent,
}

#[derive(Debug)]
pub(crate) struct OwnedField {
    name: Box<str>,
    value: Box<[u8]>,
    indexing: Indexing,
}

impl OwnedField {
    pub(crate) fn copy(field: &Field<'_>) -> Self {
        Self { name: field.name.into(), value: field.value.into(), indexing: field.indexing }
    }

    pub(crate) fn borrow(&self) -> Field<'_> {
        Field { name: &self.name, value: &self.value, indexing: self.indexing }
    }
}

impl SendQueue {
    pub(crate) fn len(&self) -> usize {
        self.bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Appends the chunks of one message.
    fn push(&mut self, message: impl IntoIterator<Item = Bytes>) {
        let mut follows_message = !self.is_empty();
        for chunk in message.into_iter().filter(|chunk| !chunk.is_empty()) {
            if std::mem::take(&mut follows_message) {
                self.chunks.push_back(Bytes::new());
            }
            self.bytes += chunk.len();
            self.chunks.push_back(chunk);
        }
    }

    /// The unsent bytes of the first message, or `max` if there are more.
    pub(crate) fn first_message_len(&self, max: usize) -> usize {
        let mut length = 0;
        for chunk in &self.chunks {
            if chunk.is_empty() || length >= max {
                break;
            }
            length += chunk.len();
        }
        length.min(max)
    }

    /// Copies the messages, so that the queue no longer refers to the caller's memory.
    pub(crate) fn copy_to_owned(&mut self) {
        let mut chunks = std::mem::take(&mut self.chunks);
        self.bytes = 0;
        for message in chunks.make_contiguous().split(Bytes::is_empty) {
            self.push([message.concat().into()]);
        }
    }

    /// Moves the first `count` bytes, which belong to one message, to `output`.
    pub(crate) fn pop_to(&mut self, count: usize, output: &mut Output) {
        self.bytes -= count;
        let mut remaining = count;
        while remaining > 0 {
            let Some(front) = self.chunks.front_mut() else { break };
            if front.len() <= remaining {
                remaining -= front.len();
                if let Some(chunk) = self.chunks.pop_front() {
                    output.push(chunk);
                }
            } else if remaining < knobs::HTTP2_SHARED_CHUNK_BYTES_MIN.get() {
                output.buffer().extend_from_slice(front.get(..remaining).unwrap_or_default());
                front.advance(remaining);
                remaining = 0;
            } else {
                output.push(front.split_to(remaining));
                remaining = 0;
            }
        }
        if self.chunks.front().is_some_and(Bytes::is_empty) {
            self.chunks.pop_front();
        }
    }
}

/// Index into the slab, valid until the stream is removed.
pub(crate) type Slot = u32;

/// How a recently closed stream ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CloseCause {
    /// Ended by this side before the peer had finished, so frames that were in flight are not
    /// errors.
    Local,
    /// Completed by both sides, or reset by the peer.
    Remote,
    /// Never opened, or closed too long ago to be remembered.
    Unknown,
}

#[derive(Debug, Default)]
pub(crate) struct Streams {
    slab: Vec<Option<Stream>>,
    free_slots: Vec<Slot>,
    index: HashMap<u32, Slot, BuildHasherDefault<IdHasher>>,
    schedule: Scheduler,
    closed_locally: VecDeque<u32>,
    closed_remotely: [u32; REMOTE_CLOSE_HISTORY],
    closed_remotely_cursor: usize,
    /// Invariant: the sums of the queues' bytes.
    unsent: UnsentBytes,
}

impl Streams {
    pub(crate) fn len(&self) -> usize {
        self.index.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.index.is_empty()
    }

    #[inline]
    pub(crate) fn unsent_up_to(&self, account: Account) -> usize {
        self.unsent.up_to(account)
    }

    pub(crate) fn set_account(&mut self, id: u32, account: Account) {
        let Some(stream) = self.get_mut(id) else { return };
        let previous = std::mem::replace(&mut stream.account, account);
        let bytes = stream.queue.bytes;
        self.unsent.subtract(previous, bytes);
        self.unsent.add(account, bytes);
    }

    pub(crate) fn memory(&self) -> usize {
        self.slab.capacity() * size_of::<Option<Stream>>()
            + self.index.capacity() * 9
            + (self.free_slots.capacity() + self.closed_locally.capacity()) * 4
            + self.schedule.memory()
            + self.unsent.up_to(Account::Bulk)
    }

    #[inline]
    pub(crate) fn find(&self, id: u32) -> Option<Slot> {
        self.index.get(&id).copied()
    }

    pub(crate) fn get(&self, id: u32) -> Option<&Stream> {
        self.slab.get(self.find(id)? as usize)?.as_ref()
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, id: u32) -> Option<&mut Stream> {
        let slot = self.find(id)?;
        self.slab.get_mut(slot as usize)?.as_mut()
    }

    /// The stream in a slot that was just looked up.
    #[inline]
    pub(crate) fn at(&mut self, slot: Slot) -> &mut Stream {
        let stream = self.slab.get_mut(slot as usize).and_then(Option::as_mut);
        stream.expect("a slot is used before its stream is removed")
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Stream> {
        self.slab.iter_mut().flatten()
    }

    pub(crate) fn insert(&mut self, stream: Stream) {
        let id = stream.id;
        let slot = match self.free_slots.pop() {
            Some(slot) => slot,
            None => {
                self.slab.push(None);
                (self.slab.len() - 1) as Slot
            }
        };
        if let Some(entry) = self.slab.get_mut(slot as usize) {
            *entry = Some(stream);
        }
        let previous = self.index.insert(id, slot);
        assert!(previous.is_none(), "a stream's id is used once");
    }

    pub(crate) fn remove(&mut self, id: u32, cause: CloseCause) -> Option<Stream> {
        let slot = self.index.remove(&id)?;
        let stream = self.slab.get_mut(slot as usize)?.take()?;
        self.free_slots.push(slot);
        self.unsent.subtract(stream.account, stream.queue.bytes);
        self.record_closed(id, cause);
        if stream.is_scheduled {
            self.schedule.on_closed(|id| self.index.contains_key(id));
        }
        Some(stream)
    }

    /// Remembers for a while how a stream ended.
    pub(crate) fn record_closed(&mut self, id: u32, cause: CloseCause) {
        match cause {
            CloseCause::Local => {
                if self.closed_locally.len() == LOCAL_CLOSE_HISTORY {
                    self.closed_locally.pop_front();
                }
                self.closed_locally.push_back(id);
            }
            CloseCause::Remote | CloseCause::Unknown => {
                self.closed_remotely_cursor =
                    (self.closed_remotely_cursor + 1) % REMOTE_CLOSE_HISTORY;
                if let Some(entry) = self.closed_remotely.get_mut(self.closed_remotely_cursor) {
                    *entry = id;
                }
            }
        }
    }

    pub(crate) fn close_cause(&self, id: u32) -> CloseCause {
        if self.closed_locally.contains(&id) {
            CloseCause::Local
        } else if self.closed_remotely.contains(&id) {
            CloseCause::Remote
        } else {
            CloseCause::Unknown
        }
    }

    /// Queues the chunks of one message of a stream's body.
    pub(crate) fn push(&mut self, slot: Slot, chunks: impl IntoIterator<Item = Bytes>) {
        let stream = self.at(slot);
        let before = stream.queue.bytes;
        stream.queue.push(chunks);
        stream.is_long =
            (stream.is_long && before > 0) || stream.queue.bytes > Account::SMALL_BYTES_MAX;
        let account = stream.account;
        let added = stream.queue.bytes - before;
        self.unsent.add(account, added);
        self.wake(slot);
    }

    /// Moves `count` queued bytes of a stream to the output.
    pub(crate) fn pop_to(&mut self, slot: Slot, count: usize, output: &mut Output) {
        let stream = self.at(slot);
        stream.queue.pop_to(count, output);
        let Stream { account, is_long, .. } = *stream;
        self.unsent.subtract(account, count);
        if !is_long {
            self.schedule.on_short_sent(count);
        }
    }

    /// Schedules a stream if it has data and send window, and is not scheduled yet.
    pub(crate) fn wake(&mut self, slot: Slot) {
        let stream = self.at(slot);
        if stream.can_send() && !stream.is_scheduled {
            stream.is_scheduled = true;
            let Stream { id, is_long, .. } = *stream;
            self.schedule.push(id, is_long);
        }
    }

    pub(crate) fn wake_all(&mut self) {
        for slot in 0..self.slab.len() as Slot {
            if matches!(self.slab.get(slot as usize), Some(Some(_))) {
                self.wake(slot);
            }
        }
    }

    /// Whether no stream is waiting for its quantum.
    pub(crate) fn is_schedule_empty(&self) -> bool {
        self.schedule.is_empty()
    }

    /// See [`Scheduler::check_idle`].
    #[inline]
    pub(crate) fn check_idle(&mut self) -> bool {
        self.schedule.check_idle()
    }

    /// Takes the next stream of the schedule.
    pub(crate) fn next_ready(&mut self) -> Option<Slot> {
        loop {
            let id = self.schedule.pop()?;
            let Some(slot) = self.find(id) else {
                self.schedule.on_closed_popped();
                continue;
            };
            let stream = self.at(slot);
            stream.is_scheduled = false;
            if stream.can_send() {
                return Some(slot);
            }
        }
    }
}

/// Hashes a stream ID with one multiplication. The peer chooses the IDs, but they must ascend, so
/// at worst it slows down lookups among its own streams.
#[derive(Default)]
pub(crate) struct IdHasher(u64);

impl Hasher for IdHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u32(u32::from(*byte));
        }
    }

    fn write_u32(&mut self, id: u32) {
        self.0 = (self.0 ^ u64::from(id)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn finish(&self) -> u64 {
        // The hash table takes the bucket from the low bits and the tag from the high ones.
        self.0.rotate_left(26)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stream(id: u32) -> Stream {
        Stream::new(id, RecvWindow::new(10), Window::new(10))
    }

    #[test]
    fn slots_are_used_again_and_ids_found() {
        let mut streams = Streams::default();
        for id in [1, 3, 5] {
            streams.insert(stream(id));
        }
        assert!(streams.remove(3, CloseCause::Local).is_some());
        assert!(streams.remove(3, CloseCause::Local).is_none());
        streams.insert(stream(7));
        assert_eq!(streams.slab.len(), 3);
        assert_eq!(streams.get(7).map(|s| s.id), Some(7));
        assert_eq!(streams.close_cause(3), CloseCause::Local);
        streams.remove(5, CloseCause::Remote);
        assert_eq!(streams.close_cause(5), CloseCause::Remote);
        assert_eq!(streams.close_cause(9), CloseCause::Unknown);
    }

    #[test]
    fn scheduling_is_round_robin_and_skips_removed_streams() {
        let mut streams = Streams::default();
        for id in [1, 3, 5] {
            streams.insert(stream(id));
            let slot = streams.find(id).expect("inserted");
            streams.push(slot, [Bytes::from_static(b"ab")]);
            streams.wake(slot);
        }
        streams.remove(3, CloseCause::Remote);
        assert_eq!(streams.unsent_up_to(Account::Bulk), 4);
        let mut order = Vec::new();
        let mut output = Output::default();
        while let Some(slot) = streams.next_ready() {
            order.push(streams.at(slot).id);
            streams.pop_to(slot, 1, &mut output);
            streams.wake(slot);
        }
        assert_eq!(order, [1, 5, 1, 5]);
        assert!(streams.is_schedule_empty());
        assert_eq!(output.chunk(), b"aabb");
    }

    #[test]
    fn the_ready_queue_does_not_grow_with_streams_that_come_and_go() {
        let mut streams = Streams::default();
        for id in (1..20_000).step_by(2) {
            streams.insert(stream(id));
            let slot = streams.find(id).expect("inserted");
            streams.push(slot, [Bytes::from_static(b"a")]);
            streams.remove(id, CloseCause::Remote);
        }
        assert!(streams.schedule.len() <= 128);
        assert!(streams.memory() < 8192, "{}", streams.memory());
    }
}
