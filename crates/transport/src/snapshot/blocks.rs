//! Collects the bytes of a database into blocks for the thread that writes them.
//!
//! The copy costs less than passing on the chunks of the body. hyper allocates a new read buffer
//! whenever a chunk of the old one is still in use, and a member that is starting returns each
//! freed buffer to the system. A chunk also has only 16 KiB with TLS, and 32 KiB from etcd, and
//! would need its own wakeup and its own unaligned write.

use std::collections::VecDeque;
use std::sync::mpsc;

/// Cuts a stream into blocks that end at multiples of [`knobs::SNAPSHOT_CHUNK_BYTES`] in the file.
pub(super) struct Blocks {
    /// The bytes after the last full block.
    partial: Vec<u8>,
    /// How many more bytes `partial` takes.
    room: usize,
    full: VecDeque<Vec<u8>>,
    /// The blocks that were written, for reuse.
    spare: mpsc::Receiver<Vec<u8>>,
}

impl Blocks {
    /// For a stream that begins at `offset` in the file. The sender takes back written blocks.
    pub(super) fn new(offset: u64) -> (Self, mpsc::Sender<Vec<u8>>) {
        let (written, spare) = mpsc::channel();
        let block_bytes = knobs::SNAPSHOT_CHUNK_BYTES.get();
        let room = block_bytes - (offset % block_bytes as u64) as usize;
        (Self { partial: Vec::new(), room, full: VecDeque::new(), spare }, written)
    }

    pub(super) fn push(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            if self.partial.is_empty() {
                self.partial = self.spare.try_recv().unwrap_or_default();
                self.partial.clear();
                self.partial.reserve_exact(knobs::SNAPSHOT_CHUNK_BYTES.get());
            }
            let (head, rest) = bytes.split_at(bytes.len().min(self.room));
            self.partial.extend_from_slice(head);
            self.room -= head.len();
            bytes = rest;
            if self.room == 0 {
                self.full.push_back(std::mem::take(&mut self.partial));
                self.room = knobs::SNAPSHOT_CHUNK_BYTES.get();
            }
        }
    }

    /// Takes the oldest full block.
    pub(super) fn pop(&mut self) -> Option<Vec<u8>> {
        self.full.pop_front()
    }

    /// The bytes after the last full block.
    pub(super) fn into_rest(self) -> Vec<u8> {
        self.partial
    }
}

#[cfg(test)]
mod tests {
    use super::Blocks;

    const CHUNK_BYTES: usize = knobs::SNAPSHOT_CHUNK_BYTES.production();

    #[test]
    fn any_chunks_become_aligned_blocks_with_the_same_bytes() {
        let stream: Vec<u8> = (0..3 * CHUNK_BYTES).map(|at| (at % 251) as u8).collect();
        for offset in [0, 1, CHUNK_BYTES - 1, CHUNK_BYTES, 5 * CHUNK_BYTES + 1000] {
            for chunk_bytes in [1000, 16 << 10, CHUNK_BYTES, CHUNK_BYTES + 1, stream.len()] {
                let (mut blocks, written) = Blocks::new(offset as u64);
                let mut file = Vec::new();
                for chunk in stream.chunks(chunk_bytes) {
                    blocks.push(chunk);
                    while let Some(block) = blocks.pop() {
                        file.extend_from_slice(&block);
                        assert_eq!((offset + file.len()) % CHUNK_BYTES, 0);
                        written.send(block).expect("a receiver");
                    }
                }
                let rest = blocks.into_rest();
                assert_eq!(rest.len(), offset % CHUNK_BYTES);
                file.extend(rest);
                assert!(file == stream, "chunks of {chunk_bytes} bytes from {offset} on");
            }
        }
    }

    #[test]
    fn a_written_block_is_reused() {
        let (mut blocks, written) = Blocks::new(0);
        written.send(vec![1; 2 * CHUNK_BYTES]).expect("a receiver");
        blocks.push(&[2]);
        let rest = blocks.into_rest();
        assert_eq!(rest, [2]);
        assert_eq!(rest.capacity(), 2 * CHUNK_BYTES);
    }
}
