//! Zero-copy encoding: long segments of stored bytes are referenced instead of copied into the
//! message around them.

use bytes::Bytes;

use crate::wire::{Encode, Sink, Writer};

/// A segment and its position.
#[derive(Clone, Debug)]
struct Splice {
    /// The number of bytes in the buffer that come before the segment.
    offset: usize,
    segment: Bytes,
}

/// Segments of bytes that belong between the bytes of a buffer, each with the number of bytes in
/// the buffer that come before it.
#[derive(Clone, Debug, Default)]
pub struct Splices {
    segments: Vec<Splice>,
    bytes: usize,
}

impl Splices {
    /// The number of bytes in all segments.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether there are no segments.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }

    /// Removes all segments.
    pub fn clear(&mut self) {
        self.segments.clear();
        self.bytes = 0;
    }

    /// Adds a segment after the bytes that the buffer has now.
    pub fn push(&mut self, buffer: &[u8], segment: Bytes) {
        self.bytes += segment.len();
        self.segments.push(Splice { offset: buffer.len(), segment });
    }

    /// Replaces each segment, in their order, with one that has the same bytes.
    pub fn wrap_runs(&mut self, mut wrap: impl FnMut(Bytes) -> Bytes) {
        for Splice { segment, .. } in &mut self.segments {
            *segment = wrap(std::mem::take(segment));
        }
    }

    /// Turns the bytes of `buffer` from `start` on into segments, so that its owner can continue
    /// with a new buffer of `start` bytes.
    pub fn absorb(&mut self, buffer: &Bytes, start: usize) {
        let later_segments =
            self.segments.split_off(self.segments.partition_point(|splice| splice.offset <= start));
        let mut from = start;
        for Splice { offset, segment } in later_segments {
            self.segments.extend([
                Splice { offset: start, segment: buffer.slice(from..offset) },
                Splice { offset: start, segment },
            ]);
            from = offset;
        }
        self.segments.push(Splice { offset: start, segment: buffer.slice(from..) });
        self.bytes += buffer.len() - start;
    }

    /// Returns the buffer from `start` on as chunks, with the segments spliced in. There must be no
    /// segment before `start`.
    pub fn pieces<'a>(&'a self, buffer: &'a [u8], start: usize) -> impl Iterator<Item = &'a [u8]> {
        let starts = std::iter::once(start).chain(self.segments.iter().map(|splice| splice.offset));
        let ends = self.segments.iter().map(|splice| splice.offset).chain([buffer.len()]);
        let inline_bytes =
            starts.zip(ends).map(|(from, to)| buffer.get(from..to).unwrap_or_default());
        let segments = self.segments.iter().map(|splice| splice.segment.as_ref()).chain([&[][..]]);
        inline_bytes.zip(segments).flat_map(|(inline_bytes, segment)| [inline_bytes, segment])
    }

    /// As [`Splices::pieces`], but returns `Bytes`, without a copy, and removes all segments.
    pub fn take(&mut self, buffer: Bytes, start: usize) -> impl Iterator<Item = Bytes> + use<> {
        let mut rest = buffer;
        let mut offset = start.min(rest.len());
        let _ = rest.split_to(offset);
        let segments = std::mem::take(&mut self.segments);
        self.bytes = 0;
        let last = Splice { offset: offset + rest.len(), segment: Bytes::new() };
        segments.into_iter().chain([last]).flat_map(move |Splice { offset: end, segment }| {
            let inline_bytes = rest.split_to(end.saturating_sub(offset).min(rest.len()));
            offset = end;
            [inline_bytes, segment]
        })
    }

    /// Appends a message to `buffer`, without its long segments.
    pub(crate) fn encode(&mut self, buffer: &mut Vec<u8>, message: &impl Encode) {
        message.write(&mut Splicer { writer: Writer { out: buffer }, splices: self });
    }
}

/// Writes into a buffer, except for long segments, which it adds to `splices`.
struct Splicer<'a> {
    writer: Writer<'a>,
    splices: &'a mut Splices,
}

impl Sink for Splicer<'_> {
    #[inline]
    fn raw(&mut self, bytes: &[u8]) {
        self.writer.raw(bytes);
    }

    #[inline]
    fn varint(&mut self, value: u64) {
        self.writer.varint(value);
    }

    fn stored(&mut self, number: u32, stored: &Bytes) {
        if stored.len() < knobs::SPLICE_BYTES_MIN.get() {
            return self.present_bytes(number, stored);
        }
        self.varint(u64::from(number) << 3 | 2);
        self.varint(stored.len() as u64);
        self.splices.push(self.writer.out, stored.clone());
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn spliced_pieces_add_up_to_the_whole_message(
            parts in proptest::collection::vec((0usize..5, 0usize..5, any::<bool>()), 0..6),
            front in 0usize..4,
        ) {
            let mut buffer = vec![0; front];
            let mut splices = Splices::default();
            let mut expected_bytes = Vec::new();
            for (index, (inline_bytes, segment, absorbs)) in parts.into_iter().enumerate() {
                buffer.resize(buffer.len() + inline_bytes, 1 + index as u8);
                expected_bytes.resize(expected_bytes.len() + inline_bytes, 1 + index as u8);
                splices.push(&buffer, vec![101 + index as u8; segment].into());
                expected_bytes.resize(expected_bytes.len() + segment, 101 + index as u8);
                if absorbs {
                    splices.absorb(&std::mem::replace(&mut buffer, vec![0; front]).into(), front);
                }
            }
            buffer.push(99);
            expected_bytes.push(99);
            prop_assert_eq!(&splices.pieces(&buffer, front).collect::<Vec<_>>().concat(), &expected_bytes);
            prop_assert_eq!(splices.bytes() + buffer.len() - front, expected_bytes.len());
            let taken: Vec<Bytes> = splices.take(buffer.into(), front).collect();
            prop_assert_eq!(taken.concat(), expected_bytes);
            prop_assert!(splices.is_empty() && splices.bytes() == 0);
        }
    }
}
