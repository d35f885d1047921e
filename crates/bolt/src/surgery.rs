//! Repairs of single pages. Each function only reads the file, and returns the [`Patch`]es to write
//! to a copy of it.

use std::ops::Range;

use crate::layout::{
    ELEMENT_HEADER_BYTES, FLAG_LEAF, FLAG_META, FREELIST_NONE, META_BYTES, META_WITH_TRAILER_BYTES,
    Meta, PAGE_HEADER_BYTES, PageHeader, RawMeta, encode_freelist,
};
use crate::raw::{PageError, PageKind, RawFile, RawPage};
use crate::{Error, ReadTx, free_pages};

/// Bytes that replace those of the file from the start of a page on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Patch {
    /// The first page.
    pub page: u64,
    /// The new bytes.
    pub bytes: Vec<u8>,
}

/// Overwrites page `to` with page `from` and its overflow pages. Both must lie within the file.
pub fn copy_page(file: &RawFile, from: u64, to: u64) -> Result<Patch, PageError> {
    let page = file.page(from)?;
    file.page_bytes(to, page.header.overflow)?;
    Ok(with_header(PageHeader { id: to, ..page.header }, page.bytes))
}

/// Overwrites the newer meta page with the older one, which undoes the last transaction.
pub fn revert_meta(file: &RawFile) -> Result<Patch, PageError> {
    let older = if file.meta(0)?.txid < file.meta(1)?.txid { 0 } else { 1 };
    if file.meta(older)?.validate().is_err() {
        return Err(PageError::Malformed("the older meta page is damaged"));
    }
    copy_page(file, older, 1 - older)
}

/// Writes `meta` as the meta page `id`, with a valid magic number, version and checksum. The flags
/// are those that bbolt's tool sets.
#[must_use]
pub fn write_meta(id: u64, mut meta: RawMeta) -> Patch {
    meta.flags = FLAG_META.into();
    Patch { page: id, bytes: meta.with_checksum().encode(id) }
}

/// Removes the checksum trailer from both meta pages, which disables page verification. No patch is
/// needed if the file has no checksums.
pub fn remove_checksums(file: &RawFile) -> Result<Vec<Patch>, PageError> {
    let mut patches = Vec::new();
    for page in [0, 1] {
        let mut bytes = file.page_bytes(page, 0)?[..META_WITH_TRAILER_BYTES].to_vec();
        if bytes[META_BYTES..].iter().any(|byte| *byte != 0) {
            bytes[META_BYTES..].fill(0);
            patches.push(Patch { page, bytes });
        }
    }
    Ok(patches)
}

/// Removes the freelist from the valid meta pages. A corrupted one must not get a valid checksum.
pub fn abandon_freelist(file: &RawFile) -> Result<Vec<Patch>, PageError> {
    let mut patches = Vec::new();
    for page in [0, 1] {
        let mut meta = file.meta(page)?;
        if meta.validate().is_ok() {
            meta.freelist = FREELIST_NONE;
            patches.push(Patch { page, bytes: meta.with_checksum().encode(page) });
        }
    }
    if patches.is_empty() {
        return Err(PageError::Malformed("both meta pages are damaged"));
    }
    Ok(patches)
}

/// Adds a freelist to a file that has none, as a new transaction. The list takes the first free
/// pages that are enough for it, or new ones.
pub fn rebuild_freelist(tx: &ReadTx) -> Result<Vec<Patch>, Error> {
    let old_meta = tx.pages().meta;
    let page_size = tx.page_size() as usize;
    let mut free_ids = free_pages(tx)?;
    let overflow = encode_freelist(0, 0, &free_ids).len() / page_size;
    let span =
        free_ids.windows(overflow + 1).find(|span| span[overflow] - span[0] == overflow as u64);
    let first_page = span.map_or(old_meta.high_water, |span| span[0]);
    let list_pages = first_page..first_page + overflow as u64 + 1;
    free_ids.retain(|id| !list_pages.contains(id));
    let mut freelist_bytes = encode_freelist(first_page, overflow as u32, &free_ids);
    freelist_bytes.resize((overflow + 1) * page_size, 0);

    let txid_overflow = || tx.pages().corrupted(old_meta.slot(), "impossible transaction id");
    let txid = old_meta.txid.checked_add(1).ok_or_else(txid_overflow)?;
    let meta = Meta {
        freelist: first_page,
        high_water: old_meta.high_water.max(list_pages.end),
        txid,
        ..old_meta
    };
    Ok(vec![
        Patch { page: first_page, bytes: freelist_bytes },
        Patch { page: meta.slot(), bytes: meta.encode(meta.slot()) },
    ])
}

/// A page that has lost elements.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cleared {
    /// The new page.
    pub patch: Patch,
    /// Whether other pages may no longer be reached, so that the file's freelist lacks them.
    pub abandons_pages: bool,
}

/// Replaces a page by a leaf without elements, whatever it held. A branch without elements would be
/// corruption.
pub fn clear_page(file: &RawFile, id: u64) -> Result<Cleared, PageError> {
    let old_header = file.header(id)?;
    let header = PageHeader { id, flags: FLAG_LEAF, count: 0, overflow: 0 };
    Ok(Cleared {
        patch: with_header(header, file.page_bytes(id, 0)?),
        abandons_pages: old_header.kind() != PageKind::Leaf || old_header.overflow > 0,
    })
}

/// Removes elements from a branch or a leaf. Only the other elements need to be readable.
pub fn clear_elements(file: &RawFile, id: u64, range: Range<usize>) -> Result<Cleared, PageError> {
    let page = file.page(id)?;
    let old_header = page.header;
    let retained_indexes: Vec<usize> =
        (0..old_header.count.into()).filter(|index| !range.contains(index)).collect();
    if retained_indexes.is_empty() {
        return clear_page(file, id);
    }
    let bytes = pack_elements(page, &retained_indexes)?;
    let overflow = ((bytes.len() - 1) / file.page_size() as usize) as u32;
    Ok(Cleared {
        patch: with_header(
            PageHeader { count: retained_indexes.len() as u16, overflow, ..old_header },
            &bytes,
        ),
        abandons_pages: old_header.kind() == PageKind::Branch || overflow != old_header.overflow,
    })
}

/// Lays out some elements of a page without gaps, after space for the header.
fn pack_elements(page: RawPage<'_>, retained_indexes: &[usize]) -> Result<Vec<u8>, PageError> {
    let parsed = page.as_page()?;
    let header_offset = |index: usize| PAGE_HEADER_BYTES + index * ELEMENT_HEADER_BYTES;
    let position_field = if parsed.is_leaf() { 4..8 } else { 0..4 };
    let mut out = vec![0; header_offset(retained_indexes.len())];
    for (to, &from) in retained_indexes.iter().enumerate() {
        let data = parsed.element_range(from).ok_or(PageError::Element(from))?;
        if out.len() + data.len() > page.bytes.len() {
            return Err(PageError::Malformed("the remaining rows overlap"));
        }
        let position = (out.len() - header_offset(to)) as u32;
        let header = &mut out[header_offset(to)..header_offset(to + 1)];
        header.copy_from_slice(&page.bytes[header_offset(from)..header_offset(from + 1)]);
        header[position_field.clone()].copy_from_slice(&position.to_le_bytes());
        out.extend_from_slice(&page.bytes[data]);
    }
    Ok(out)
}

fn with_header(header: PageHeader, page: &[u8]) -> Patch {
    let mut bytes = Vec::with_capacity(page.len());
    header.encode(&mut bytes);
    bytes.extend_from_slice(&page[PAGE_HEADER_BYTES..]);
    Patch { page: header.id, bytes }
}
