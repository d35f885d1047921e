use crate::{Field, hpack::Encoder};

/// Longer lists are not remembered.
const LIST_MAX: usize = 1024;

/// The last header list that was encoded, and its block. Clients often repeat a list; if the HPACK
/// table has not changed either, the block is reused.
#[derive(Debug, Default)]
pub(super) struct HeaderBlockCache {
    /// The list in a serialized form, in which equal lists have equal bytes.
    list: Vec<u8>,
    scratch: Vec<u8>,
    block: Vec<u8>,
    /// The encoder's generation when the block was made, which did not change it.
    generation: Option<u64>,
}

impl HeaderBlockCache {
    /// Appends the list's header block to `out`.
    pub(super) fn encode<'a>(
        &mut self,
        out: &mut Vec<u8>,
        encoder: &mut Encoder,
        list: impl Iterator<Item = Field<'a>> + Clone,
    ) {
        self.scratch.clear();
        for field in list.clone() {
            let lengths = [field.name.len() as u64, field.value.len() as u64];
            self.scratch.push(field.indexing as u8);
            self.scratch.extend(lengths.map(u64::to_be_bytes).as_flattened());
            self.scratch.extend_from_slice(field.name.as_bytes());
            self.scratch.extend_from_slice(field.value);
        }
        let generation = encoder.generation();
        if self.generation == Some(generation) && self.scratch == self.list {
            out.extend_from_slice(&self.block);
            return;
        }
        let start = out.len();
        encoder.start_block(out);
        for field in list {
            encoder.encode(out, &field);
        }
        self.generation = None;
        if encoder.generation() == generation && self.scratch.len() <= LIST_MAX {
            self.block.clear();
            self.block.extend_from_slice(out.get(start..).unwrap_or_default());
            std::mem::swap(&mut self.list, &mut self.scratch);
            self.generation = Some(generation);
        }
        self.scratch.shrink_to(LIST_MAX);
    }

    pub(super) fn memory(&self) -> usize {
        self.list.capacity() + self.scratch.capacity() + self.block.capacity()
    }
}
