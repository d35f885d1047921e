//! A set of page IDs.

/// How many words are allocated together.
const CHUNK_WORDS: usize = 128;
const CHUNK_PAGES: u64 = 64 * CHUNK_WORDS as u64;

/// One bit for each page. Memory is taken as IDs are added, so a short walk over a large file needs
/// little.
#[derive(Clone, Debug)]
pub(crate) struct PageSet {
    chunks: Vec<Option<Box<[u64; CHUNK_WORDS]>>>,
}

impl PageSet {
    /// An empty set for the IDs below `high_water`.
    pub(crate) fn new(high_water: u64) -> Self {
        Self { chunks: vec![None; (high_water / CHUNK_PAGES) as usize + 1] }
    }

    /// Adds an ID; `false` if it was there already.
    pub(crate) fn insert(&mut self, id: u64) -> bool {
        let BitPosition { chunk, word, mask } = locate(id);
        let word = &mut self.chunks[chunk].get_or_insert_with(|| Box::new([0; CHUNK_WORDS]))[word];
        let is_new = *word & mask == 0;
        *word |= mask;
        is_new
    }

    pub(crate) fn remove(&mut self, id: u64) {
        let BitPosition { chunk, word, mask } = locate(id);
        if let Some(words) = &mut self.chunks[chunk] {
            words[word] &= !mask;
        }
    }

    pub(crate) fn contains(&self, id: u64) -> bool {
        let BitPosition { chunk, word, mask } = locate(id);
        self.chunks[chunk].as_ref().is_some_and(|words| words[word] & mask != 0)
    }
}

/// The chunk of an ID, the word in that chunk, and the mask of its bit.
struct BitPosition {
    chunk: usize,
    word: usize,
    mask: u64,
}

fn locate(id: u64) -> BitPosition {
    BitPosition {
        chunk: (id / CHUNK_PAGES) as usize,
        word: (id % CHUNK_PAGES / 64) as usize,
        mask: 1 << (id % 64),
    }
}
