//! Zero-copy encoding: long runs of stored bytes are referenced instead of copied into the message
//! around them.

use bytes::Bytes;

use crate::wire::{Encode, Sink, Writer};

/// The shortest run that is spliced. Shorter ones are copied, which costs less than writing them
/// separately.
pub const SPLICE_MIN: usize = 4096;

/// Runs of bytes that belong between the bytes of a buffer, each with the number of bytes in the
/// buffer that come before it.
#[derive(Clone, Debug, Default)]
pub struct Splices {
    runs: Vec<(usize, Bytes)>,
    bytes: usize,
}

impl Splices {
    /// The number of bytes in all runs.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether there are no runs.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Removes all runs.
    pub fn clear(&mut self) {
        self.runs.clear();
        self.bytes = 0;
    }

    /// Adds a run after the bytes that the buffer has now.
    pub fn push(&mut self, buffer: &[u8], run: Bytes) {
        self.bytes += run.len();
        self.runs.push((buffer.len(), run));
    }

    /// Replaces each run, in their order, with one that has the same bytes.
    pub fn wrap_runs(&mut self, mut wrap: impl FnMut(Bytes) -> Bytes) {
        for (_, run) in &mut self.runs {
            *run = wrap(std::mem::take(run));
        }
    }

    /// Turns the bytes of `buffer` from `start` on into runs, so that its owner can continue with a
    /// new buffer of `start` bytes.
    pub fn absorb(&mut self, buffer: &Bytes, start: usize) {
        let later = self.runs.split_off(self.runs.partition_point(|(offset, _)| *offset <= start));
        let mut from = start;
        for (offset, run) in later {
            self.runs.extend([(start, buffer.slice(from..offset)), (start, run)]);
            from = offset;
        }
        self.runs.push((start, buffer.slice(from..)));
        self.bytes += buffer.len() - start;
    }

    /// Returns the buffer from `start` on as chunks, with the runs spliced in. There must be no run
    /// before `start`.
    pub fn pieces<'a>(&'a self, buffer: &'a [u8], start: usize) -> impl Iterator<Item = &'a [u8]> {
        let starts = std::iter::once(start).chain(self.runs.iter().map(|(offset, _)| *offset));
        let ends = self.runs.iter().map(|(offset, _)| *offset).chain([buffer.len()]);
        let between = starts.zip(ends).map(|(from, to)| buffer.get(from..to).unwrap_or_default());
        let runs = self.runs.iter().map(|(_, run)| run.as_ref()).chain([&[][..]]);
        between.zip(runs).flat_map(|(between, run)| [between, run])
    }

    /// As [`Splices::pieces`], but returns `Bytes`, without a copy, and removes all runs.
    pub fn take(&mut self, buffer: Bytes, start: usize) -> impl Iterator<Item = Bytes> + use<> {
        let mut rest = buffer;
        let mut offset = start.min(rest.len());
        let _ = rest.split_to(offset);
        let runs = std::mem::take(&mut self.runs);
        self.bytes = 0;
        let last = (offset + rest.len(), Bytes::new());
        runs.into_iter().chain([last]).flat_map(move |(end, run)| {
            let between = rest.split_to(end.saturating_sub(offset).min(rest.len()));
            offset = end;
            [between, run]
        })
    }

    /// Appends a message to `buffer`, without its long runs.
    pub(crate) fn encode(&mut self, buffer: &mut Vec<u8>, message: &impl Encode) {
        message.write(&mut Splicer { writer: Writer { out: buffer }, splices: self });
    }
}

/// Writes into a buffer, except for long runs, which it adds to `splices`.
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
        if stored.len() < SPLICE_MIN {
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
            let mut whole = Vec::new();
            for (index, (between, run, absorbs)) in parts.into_iter().enumerate() {
                buffer.resize(buffer.len() + between, 1 + index as u8);
                whole.resize(whole.len() + between, 1 + index as u8);
                splices.push(&buffer, vec![101 + index as u8; run].into());
                whole.resize(whole.len() + run, 101 + index as u8);
                if absorbs {
                    splices.absorb(&std::mem::replace(&mut buffer, vec![0; front]).into(), front);
                }
            }
            buffer.push(99);
            whole.push(99);
            prop_assert_eq!(&splices.pieces(&buffer, front).collect::<Vec<_>>().concat(), &whole);
            prop_assert_eq!(splices.bytes() + buffer.len() - front, whole.len());
            let taken: Vec<Bytes> = splices.take(buffer.into(), front).collect();
            prop_assert_eq!(taken.concat(), whole);
            prop_assert!(splices.is_empty() && splices.bytes() == 0);
        }
    }
}
