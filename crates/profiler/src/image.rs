//! The binary and the libraries of this process, read from their ELF files.

use std::ops::Range;

use object::read::elf::ElfFile64;
use object::{
    Endianness, Object as _, ObjectSection as _, ObjectSegment as _, ObjectSymbol as _, ReadCache,
    SymbolKind,
};
use platform::fs::File;
use platform::sampler::CodeMapping;

type Elf<'a> = ElfFile64<'a, Endianness, &'a ReadCache<File>>;

/// An instruction in an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Frame {
    /// The position in [`Images`].
    pub(crate) image: usize,
    /// The address as the file states it, which is the same in every process.
    pub(crate) address: u64,
}

/// All executable memory of the process.
#[derive(Debug)]
pub(crate) struct Images(pub(crate) Vec<Image>);

/// The code of one file.
#[derive(Debug)]
pub(crate) struct Image {
    pub(crate) path: String,
    /// Where it is mapped.
    pub(crate) addresses: Range<u64>,
    pub(crate) file_offset: u64,
    /// The mapped address minus the stated one.
    pub(crate) bias: u64,
    /// Reads only the parts that are asked for.
    file: Option<ReadCache<File>>,
}

/// The contents of a section, and its stated addresses.
#[derive(Debug)]
pub(crate) struct Section<'a> {
    pub(crate) addresses: Range<u64>,
    pub(crate) data: &'a [u8],
}

impl Images {
    /// The binary comes first, because pprof takes the first mapping for the program. A static
    /// binary is mapped above the vDSO.
    pub(crate) fn load(mut mappings: Vec<CodeMapping>) -> Self {
        let own_code = (Self::load as *const ()).addr() as u64;
        mappings.sort_by_key(|mapping| !mapping.addresses.contains(&own_code));
        Self(mappings.into_iter().map(Image::load).collect())
    }

    /// Returns `None` unless there is code at this address.
    pub(crate) fn locate(&self, address: u64) -> Option<Frame> {
        let image = self.0.iter().position(|image| image.addresses.contains(&address))?;
        Some(Frame { image, address: self.0[image].stated(address) })
    }
}

impl Image {
    fn load(mapping: CodeMapping) -> Self {
        let CodeMapping { addresses, offset, name, file } = mapping;
        let file = file.map(ReadCache::new);
        let mut image = Self { path: name, addresses, file_offset: offset, bias: 0, file };
        image.bias = image.addresses.start.wrapping_sub(image.stated_start().unwrap_or(offset));
        image
    }

    fn elf(&self) -> Option<Elf<'_>> {
        Elf::parse(self.file.as_ref()?).ok()
    }

    /// The stated address of the first mapped byte. The mapping begins at a page boundary, which
    /// may be before its segment.
    fn stated_start(&self) -> Option<u64> {
        let elf = self.elf()?;
        let segment = elf.segments().find(|segment| {
            let (offset, bytes) = segment.file_range();
            segment.permissions().executable() && self.file_offset < offset.saturating_add(bytes)
        })?;
        let (offset, _) = segment.file_range();
        Some(segment.address().wrapping_sub(offset).wrapping_add(self.file_offset))
    }

    /// Converts a mapped address to the one that the file states.
    pub(crate) fn stated(&self, address: u64) -> u64 {
        address.wrapping_sub(self.bias)
    }

    pub(crate) fn section(&self, name: &str) -> Option<Section<'_>> {
        let elf = self.elf()?;
        let section = elf.section_by_name(name)?;
        let addresses = section.address()..section.address().saturating_add(section.size());
        Some(Section { addresses, data: section.data().ok()? })
    }

    /// The mangled names of the functions at these stated addresses.
    pub(crate) fn function_names(&self, addresses: &[u64]) -> Vec<Option<&str>> {
        let Some(elf) = self.elf() else { return vec![None; addresses.len()] };
        let mut functions: Vec<_> = elf.symbols().chain(elf.dynamic_symbols()).collect();
        functions.retain(|symbol| symbol.kind() == SymbolKind::Text && !symbol.is_undefined());
        functions.sort_unstable_by_key(|function| (function.address(), function.size()));
        let name = |&address: &u64| {
            let after = functions.partition_point(|function| function.address() <= address);
            let function = functions[..after].last()?;
            // A function in assembly may not state its size.
            let is_inside = function.size() == 0 || address - function.address() < function.size();
            if is_inside { function.name().ok() } else { None }
        };
        addresses.iter().map(name).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_binary_is_the_first_image_wherever_it_is_mapped() {
        let mapping = |name: &str, addresses| CodeMapping {
            addresses,
            offset: 0,
            name: name.to_owned(),
            file: None,
        };
        let images = Images::load(vec![mapping("[vdso]", 1..2), mapping("etcd", 2..u64::MAX)]);
        let paths: Vec<_> = images.0.iter().map(|image| &image.path).collect();
        assert_eq!(paths, ["etcd", "[vdso]"]);
    }
}
