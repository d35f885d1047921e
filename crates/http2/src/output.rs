use std::{collections::VecDeque, io::IoSlice};

use bytes::{Buf, Bytes};

/// Bytes of buffer memory that an empty output keeps for the next event loop iteration.
const RETAINED_CAPACITY_MAX: usize = 64 << 10;

/// A body chunk that is written without a copy.
#[derive(Debug)]
struct SharedChunk {
    /// The position in the buffer before which it is written.
    offset: usize,
    chunk: Bytes,
}

/// The bytes to write to the socket, in order. Small frames are in one buffer; large body chunks
/// are shared buffers between them. Read and `advance` it as a [`Buf`].
#[derive(Debug, Default)]
pub struct Output {
    /// All copied bytes; those before `read_offset` are written already.
    buffer: Vec<u8>,
    read_offset: usize,
    chunks: VecDeque<SharedChunk>,
    chunk_bytes: usize,
    /// Bytes taken out since the connection started.
    consumed: u64,
}

impl Output {
    /// The buffer that small frames are appended to.
    pub(crate) fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.buffer
    }

    /// Appends a chunk of a body.
    pub(crate) fn push(&mut self, chunk: Bytes) {
        if chunk.len() < knobs::HTTP2_SHARED_CHUNK_BYTES_MIN.get() {
            self.buffer.extend_from_slice(&chunk);
        } else {
            self.chunk_bytes += chunk.len();
            self.chunks.push_back(SharedChunk { offset: self.buffer.len(), chunk });
        }
    }

    /// Copies the shared chunks, so that the output no longer refers to the callers' memory.
    pub(crate) fn copy_to_owned(&mut self) {
        for SharedChunk { chunk, .. } in &mut self.chunks {
            *chunk = Bytes::copy_from_slice(chunk);
        }
    }

    pub(crate) fn memory(&self) -> usize {
        self.buffer.capacity()
            + self.chunk_bytes
            + self.chunks.capacity() * size_of::<SharedChunk>()
    }

    /// Position of the next byte to be appended, counted since the connection started.
    pub(crate) fn end(&self) -> u64 {
        self.consumed + self.remaining() as u64
    }

    /// Bytes taken out since the connection started.
    pub(crate) fn consumed(&self) -> u64 {
        self.consumed
    }

    /// The unwritten small bytes before the first chunk.
    fn contiguous_prefix(&self) -> &[u8] {
        let end = self.chunks.front().map_or(self.buffer.len(), |shared| shared.offset);
        self.buffer.get(self.read_offset..end).unwrap_or_default()
    }

    /// Frees the space of written bytes: at once if nothing is left, otherwise once they outweigh
    /// the rest.
    fn reclaim(&mut self) {
        if self.read_offset == self.buffer.len() && self.chunks.is_empty() {
            self.buffer.clear();
            self.buffer.shrink_to(RETAINED_CAPACITY_MAX);
            self.read_offset = 0;
        } else if self.read_offset > RETAINED_CAPACITY_MAX
            && self.read_offset > self.buffer.len() / 2
        {
            self.buffer.drain(..self.read_offset);
            for SharedChunk { offset, .. } in &mut self.chunks {
                *offset -= self.read_offset;
            }
            self.read_offset = 0;
        }
    }
}

impl Buf for Output {
    fn remaining(&self) -> usize {
        self.buffer.len() - self.read_offset + self.chunk_bytes
    }

    fn chunk(&self) -> &[u8] {
        match (self.contiguous_prefix(), self.chunks.front()) {
            ([], Some(SharedChunk { chunk, .. })) => chunk,
            (run, _) => run,
        }
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let mut filled = 0;
        let mut put = |bytes: &'a [u8]| {
            if let (false, Some(slot)) = (bytes.is_empty(), slices.get_mut(filled)) {
                *slot = IoSlice::new(bytes);
                filled += 1;
            }
        };
        let mut from = self.read_offset;
        for SharedChunk { offset, chunk } in &self.chunks {
            put(self.buffer.get(from..*offset).unwrap_or_default());
            put(chunk);
            from = *offset;
        }
        put(self.buffer.get(from..).unwrap_or_default());
        filled
    }

    fn advance(&mut self, count: usize) {
        assert!(count <= self.remaining(), "no more bytes are written than were queued");
        self.consumed += count as u64;
        let mut remaining = count;
        loop {
            let prefix_len = self.contiguous_prefix().len().min(remaining);
            self.read_offset += prefix_len;
            remaining -= prefix_len;
            if remaining == 0 {
                break;
            }
            let Some(SharedChunk { chunk, .. }) = self.chunks.front_mut() else { break };
            let part = chunk.len().min(remaining);
            chunk.advance(part);
            self.chunk_bytes -= part;
            remaining -= part;
            if chunk.is_empty() {
                self.chunks.pop_front();
            }
        }
        self.reclaim();
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn output_preserves_the_queued_bytes(
            chunks in proptest::collection::vec((any::<u8>(), 0usize..9000), 0..20),
            steps in proptest::collection::vec(1usize..6000, 1..40),
        ) {
            let mut output = Output::default();
            let mut want = Vec::new();
            for (byte, length) in chunks {
                want.resize(want.len() + length, byte);
                output.push(vec![byte; length].into());
            }
            let mut got = Vec::new();
            for step in steps.iter().cycle() {
                if !output.has_remaining() {
                    break;
                }
                let mut slices = [IoSlice::new(&[]); 64];
                let filled = output.chunks_vectored(&mut slices);
                let all_bytes: Vec<u8> = slices.iter().take(filled).flat_map(|s| s.to_vec()).collect();
                prop_assert_eq!(all_bytes.len(), output.remaining());
                prop_assert!(all_bytes.starts_with(output.chunk()) && !output.chunk().is_empty());
                let count = all_bytes.len().min(*step);
                got.extend(all_bytes.into_iter().take(count));
                output.advance(count);
            }
            prop_assert_eq!(got, want);
            prop_assert!(output.memory() <= RETAINED_CAPACITY_MAX + 1024);
        }
    }
}
