//! The open streams of a connection, for either half: a slab, an index over it, and the data that
//! they have to send.

use std::{
    collections::{HashMap, VecDeque},
    hash::{BuildHasherDefault, Hasher},
};

use bytes::{Buf, Bytes};

use crate::{
    Account, Field, Indexing, Output,
    account::Unsent,
    flow::{Grant, Window},
    schedule::Schedule,
};

/// Number of recently closed streams that are remembered, to distinguish late frames from errors.
const RESET_MEMORY: usize = 256;
const CLOSED_MEMORY: usize = 8;

#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) id: u32,
    /// The peer has not ended its side of the stream.
    pub(crate) receiving: bool,
    /// The peer's headers have arrived.
    pub(crate) head_received: bool,
    /// This side's headers are sent.
    pub(crate) head_sent: bool,
    /// The response is complete but the request is not; the rest of the request is validated and
    /// discarded.
    pub(crate) lingers: bool,
    /// Received data is returned to the peer's window only by [`crate::Connection::release`].
    pub(crate) held: bool,
    /// Received data is returned only to the connection's window, and not to this stream's.
    pub(crate) is_window_fixed: bool,
    /// Bytes delivered but not returned to the peer's window yet.
    pub(crate) held_bytes: u32,
    /// Bytes of `content-length` that have not arrived yet.
    pub(crate) length_left: Option<u64>,
    /// Position in the output at which the stream's first frame begins, if this side opened the
    /// stream.
    pub(crate) opened_at: u64,
    pub(crate) grant: Grant,
    pub(crate) window: Window,
    pub(crate) queue: SendQueue,
    /// The queue was above the mark, so an `Event::Writable` is due when it is short again.
    pub(crate) above_mark: bool,
    pub(crate) account: Account,
    /// The queue has been long since it was last empty.
    is_long: bool,
    /// Invariant: whether the stream is in [`Schedule`].
    ready: bool,
}

impl Stream {
    pub(crate) fn new(id: u32, grant: Grant, window: Window) -> Self {
        Self {
            id,
            receiving: true,
            head_received: false,
            head_sent: false,
            lingers: false,
            held: false,
            is_window_fixed: false,
            held_bytes: 0,
            length_left: None,
            opened_at: 0,
            grant,
            window,
            queue: SendQueue::default(),
            above_mark: false,
            account: Account::default(),
            is_long: false,
            ready: false,
        }
    }

    /// Records that the peer's headers have arrived, and the length of the body if they contain it.
    pub(crate) fn set_headers_received(&mut self, end: bool, length: Option<u64>) {
        self.head_received = true;
        self.receiving = !end;
        self.length_left = length;
    }

    fn can_send(&self) -> bool {
        self.queue.bytes > 0 && self.window.available() > 0
    }
}

/// The unsent part of a body, and what follows it.
#[derive(Debug, Default)]
pub(crate) struct SendQueue {
    /// Invariant: no chunk is empty.
    pieces: VecDeque<Bytes>,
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

    pub(crate) fn push(&mut self, piece: Bytes) {
        if !piece.is_empty() {
            self.bytes += piece.len();
            self.pieces.push_back(piece);
        }
    }

    /// Copies the chunks into one, so that the queue no longer refers to the caller's memory.
    pub(crate) fn own(&mut self) {
        if self.is_empty() {
            return;
        }
        let mut whole = Vec::with_capacity(self.bytes);
        self.pieces.drain(..).for_each(|piece| whole.extend_from_slice(&piece));
        self.pieces.push_back(whole.into());
    }

    /// Moves the first `count` bytes to `output`.
    pub(crate) fn pop_to(&mut self, count: usize, output: &mut Output) {
        self.bytes -= count;
        let mut left = count;
        while left > 0 {
            let Some(front) = self.pieces.front_mut() else { break };
            if front.len() <= left {
                left -= front.len();
                if let Some(piece) = self.pieces.pop_front() {
                    output.push(piece);
                }
            } else if left < crate::output::CHUNK_MIN {
                output.small().extend_from_slice(front.get(..left).unwrap_or_default());
                front.advance(left);
                left = 0;
            } else {
                output.push(front.split_to(left));
                left = 0;
            }
        }
    }
}

/// Index into the slab, valid until the stream is removed.
pub(crate) type Slot = u32;

/// How a recently closed stream ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    /// Ended by this side before the peer had finished, so frames that were in flight are not
    /// errors.
    ByUs,
    /// Completed by both sides, or reset by the peer.
    ByPeer,
    /// Never opened, or closed too long ago to be remembered.
    Unknown,
}

#[derive(Debug, Default)]
pub(crate) struct Streams {
    slab: Vec<Option<Stream>>,
    free: Vec<Slot>,
    index: HashMap<u32, Slot, BuildHasherDefault<IdHasher>>,
    schedule: Schedule,
    ended_by_us: VecDeque<u32>,
    ended_by_peer: [u32; CLOSED_MEMORY],
    ended_by_peer_next: usize,
    /// Invariant: the sums of the queues' bytes.
    unsent: Unsent,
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
        let earlier = std::mem::replace(&mut stream.account, account);
        let bytes = stream.queue.bytes;
        self.unsent.subtract(earlier, bytes);
        self.unsent.add(account, bytes);
    }

    pub(crate) fn memory(&self) -> usize {
        self.slab.capacity() * size_of::<Option<Stream>>()
            + self.index.capacity() * 9
            + (self.free.capacity() + self.ended_by_us.capacity()) * 4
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
        let slot = match self.free.pop() {
            Some(slot) => slot,
            None => {
                self.slab.push(None);
                (self.slab.len() - 1) as Slot
            }
        };
        if let Some(place) = self.slab.get_mut(slot as usize) {
            *place = Some(stream);
        }
        let earlier = self.index.insert(id, slot);
        assert!(earlier.is_none(), "a stream's id is used once");
    }

    pub(crate) fn remove(&mut self, id: u32, how: Ended) -> Option<Stream> {
        let slot = self.index.remove(&id)?;
        let stream = self.slab.get_mut(slot as usize)?.take()?;
        self.free.push(slot);
        self.unsent.subtract(stream.account, stream.queue.bytes);
        self.note_ended(id, how);
        if stream.ready {
            self.schedule.on_closed(|id| self.index.contains_key(id));
        }
        Some(stream)
    }

    /// Remembers for a while how a stream ended.
    pub(crate) fn note_ended(&mut self, id: u32, how: Ended) {
        match how {
            Ended::ByUs => {
                if self.ended_by_us.len() == RESET_MEMORY {
                    self.ended_by_us.pop_front();
                }
                self.ended_by_us.push_back(id);
            }
            Ended::ByPeer | Ended::Unknown => {
                self.ended_by_peer_next = (self.ended_by_peer_next + 1) % CLOSED_MEMORY;
                if let Some(place) = self.ended_by_peer.get_mut(self.ended_by_peer_next) {
                    *place = id;
                }
            }
        }
    }

    pub(crate) fn how_ended(&self, id: u32) -> Ended {
        if self.ended_by_us.contains(&id) {
            Ended::ByUs
        } else if self.ended_by_peer.contains(&id) {
            Ended::ByPeer
        } else {
            Ended::Unknown
        }
    }

    /// Queues chunks of a stream's body.
    pub(crate) fn push(&mut self, slot: Slot, pieces: impl IntoIterator<Item = Bytes>) {
        let stream = self.at(slot);
        let before = stream.queue.bytes;
        pieces.into_iter().for_each(|piece| stream.queue.push(piece));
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
        if stream.can_send() && !stream.ready {
            stream.ready = true;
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
    pub(crate) fn is_none_ready(&self) -> bool {
        self.schedule.is_empty()
    }

    /// Takes the next stream of the schedule.
    pub(crate) fn next_ready(&mut self) -> Option<Slot> {
        loop {
            let id = self.schedule.pop()?;
            let Some(slot) = self.find(id) else {
                self.schedule.on_closed_taken();
                continue;
            };
            let stream = self.at(slot);
            stream.ready = false;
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
        Stream::new(id, Grant::new(10), Window::new(10))
    }

    #[test]
    fn slots_are_used_again_and_ids_found() {
        let mut streams = Streams::default();
        for id in [1, 3, 5] {
            streams.insert(stream(id));
        }
        assert!(streams.remove(3, Ended::ByUs).is_some());
        assert!(streams.remove(3, Ended::ByUs).is_none());
        streams.insert(stream(7));
        assert_eq!(streams.slab.len(), 3);
        assert_eq!(streams.get(7).map(|s| s.id), Some(7));
        assert_eq!(streams.how_ended(3), Ended::ByUs);
        streams.remove(5, Ended::ByPeer);
        assert_eq!(streams.how_ended(5), Ended::ByPeer);
        assert_eq!(streams.how_ended(9), Ended::Unknown);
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
        streams.remove(3, Ended::ByPeer);
        assert_eq!(streams.unsent_up_to(Account::Bulk), 4);
        let mut order = Vec::new();
        let mut output = Output::default();
        while let Some(slot) = streams.next_ready() {
            order.push(streams.at(slot).id);
            streams.pop_to(slot, 1, &mut output);
            streams.wake(slot);
        }
        assert_eq!(order, [1, 5, 1, 5]);
        assert!(streams.is_none_ready());
        assert_eq!(output.chunk(), b"aabb");
    }

    #[test]
    fn the_ready_queue_does_not_grow_with_streams_that_come_and_go() {
        let mut streams = Streams::default();
        for id in (1..20_000).step_by(2) {
            streams.insert(stream(id));
            let slot = streams.find(id).expect("inserted");
            streams.push(slot, [Bytes::from_static(b"a")]);
            streams.remove(id, Ended::ByPeer);
        }
        assert!(streams.schedule.len() <= 128);
        assert!(streams.memory() < 8192, "{}", streams.memory());
    }
}
