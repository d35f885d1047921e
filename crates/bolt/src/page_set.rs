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
        let (chunk, word, bit) = locate(id);
        let word = &mut self.chunks[chunk].get_or_insert_with(|| Box::new([0; CHUNK_WORDS]))[word];
        let is_new = *word & bit == 0;
        *word |= bit;
        is_new
    }

    pub(crate) fn remove(&mut self, id: u64) {
        let (chunk, word, bit) = locate(id);
        if let Some(words) = &mut self.chunks[chunk] {
            words[word] &= !bit;
        }
    }

    pub(crate) fn contains(&self, id: u64) -> bool {
        let (chunk, word, bit) = locate(id);
        self.chunks[chunk].as_ref().is_some_and(|words| words[word] & bit != 0)
    }
}

/// The chunk of an ID, the word in that chunk, and the mask of its bit.
fn locate(id: u64) -> (usize, usize, u64) {
    ((id / CHUNK_PAGES) as usize, (id % CHUNK_PAGES / 64) as usize, 1 << (id % 64))
}
