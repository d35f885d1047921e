//! Reads single pages of a corrupted file, as far as their bytes allow.

use std::cmp::Reverse;

use crate::layout::{
    CHECKSUM_BYTES, ELEMENT_HEADER_BYTES, META_BYTES, META_WITH_TRAILER_BYTES, Meta,
    PAGE_HEADER_BYTES, Page, PageHeader, Pointer, u32_at,
};
use crate::page_set::PageSet;
use crate::raw::{PageKind, RawFile};

/// The polynomial of CRC-32C, lowest bit first.
const POLYNOMIAL: u32 = 0x82f6_3b78;
/// Other corruption looks like one flipped bit with probability n / 2^32, for a page of n bits. Up
/// to this length, that is below one in 8,000, and the corrected page must also be well-formed.
const VERIFIED_BYTES_MAX: usize = 64 << 10;

/// What a pointer leads to.
#[derive(Debug)]
pub(super) enum ReadOutcome<'a> {
    /// The page is well-formed, and matches its checksum if it has one.
    Intact(Page<'a>),
    /// The page matches its checksum after one bit was flipped back. If it is long, that is likely
    /// but not proven.
    Corrected {
        bytes: Vec<u8>,
        is_verified: bool,
    },
    /// Some of its elements can be read.
    Corrupted(Page<'a>),
    Unreadable,
}

/// How many pages the file has, whatever its meta pages say.
pub(super) fn count(file: &RawFile) -> u64 {
    file.bytes().len() as u64 / u64::from(file.page_size())
}

/// The roots of the meta pages that are valid or can be corrected, the newest first. Also returns
/// the corrected pages.
pub(super) fn roots(file: &RawFile) -> (Vec<Pointer>, Vec<u64>) {
    let mut metas = Vec::new();
    let mut corrected = Vec::new();
    for id in [0, 1] {
        let Ok(page) = file.page_bytes(id, 0) else { continue };
        let page = &page[..META_WITH_TRAILER_BYTES];
        let flipped = (8 * PAGE_HEADER_BYTES..8 * META_BYTES).map(|bit| flip(page, bit));
        for candidate in [page.to_vec()].into_iter().chain(flipped) {
            if let Ok(meta) = Meta::decode(&candidate) {
                metas.push(meta.with_trailer(&candidate).unwrap_or(meta));
                if candidate != page {
                    corrected.push(id);
                }
                break;
            }
        }
    }
    metas.sort_by_key(|meta| Reverse(meta.txid));
    (metas.iter().map(|meta| meta.root.root).collect(), corrected)
}

pub(super) fn read(file: &RawFile, Pointer { id, checksum }: Pointer) -> ReadOutcome<'_> {
    // Pages 0 and 1 are the meta pages.
    if id < 2 {
        return ReadOutcome::Unreadable;
    }
    let Ok(header) = file.header(id) else { return ReadOutcome::Unreadable };
    let declared_bytes = file.page_bytes(id, header.overflow).ok();
    let matches_checksum = |bytes: &&[u8]| checksum.is_none_or(|sum| sum == crc32c::crc32c(bytes));
    if let Some(page) =
        declared_bytes.filter(matches_checksum).and_then(|bytes| well_formed(id, bytes))
        && (checksum.is_some() || !has_uncounted_elements(page))
    {
        return ReadOutcome::Intact(page);
    }
    let page_size = file.page_size() as usize;
    let rest = &file.bytes()[id as usize * page_size..];
    let guessed_page = guess(id, rest, page_size);
    // The flipped bit may be in the header's length, or in the elements from which the length is
    // guessed.
    for bytes in declared_bytes.into_iter().chain(guessed_page.map(|page| page.bytes())) {
        if let Some(bit) = checksum.and_then(|checksum| flipped_bit(bytes, checksum)) {
            let bytes = flip(bytes, bit);
            if well_formed(id, &bytes).is_some() {
                return ReadOutcome::Corrected {
                    is_verified: bytes.len() <= VERIFIED_BYTES_MAX,
                    bytes,
                };
            }
        }
    }
    guessed_page.map_or(ReadOutcome::Unreadable, ReadOutcome::Corrupted)
}

/// The page, if its header is right and all its elements can be read in order.
fn well_formed(id: u64, bytes: &[u8]) -> Option<Page<'_>> {
    let page = Page::new(id, bytes).ok()?;
    if PageHeader::decode(bytes)?.id == id && is_in_order(page) { Some(page) } else { None }
}

/// Whether all elements can be read, have ascending keys, and do not overlap.
pub(super) fn is_in_order(page: Page<'_>) -> bool {
    let keys = || (0..page.count()).map(|index| page.key(index));
    disjoint_elements(page).count() == page.count()
        && keys().is_sorted_by(|left, right| left < right)
}

/// Whether the header counts fewer elements than the page has, which a reader does not notice.
pub(super) fn has_uncounted_elements(page: Page<'_>) -> bool {
    guess(page.id, page.bytes(), 1).is_some_and(|guessed| guessed.count() > page.count())
}

/// The elements that have a key, and whose bytes lie after those of the element before.
fn disjoint_elements(page: Page<'_>) -> impl Iterator<Item = usize> {
    let mut end = PAGE_HEADER_BYTES + page.count() * ELEMENT_HEADER_BYTES;
    (0..page.count()).filter(move |index| {
        let Some(data) = page.element_range(*index) else { return false };
        let follows = data.start >= std::mem::replace(&mut end, data.end);
        follows && page.key(*index).is_some_and(|key| !key.is_empty())
    })
}

/// How many elements begin where the one before ends, or after its checksum. Noise hardly ever
/// looks like that.
fn adjacent_elements(page: Page<'_>) -> usize {
    let mut end = Some(PAGE_HEADER_BYTES + page.count() * ELEMENT_HEADER_BYTES);
    let is_adjacent = |index: &usize| {
        let data = page.element_range(*index);
        let previous_end = std::mem::replace(&mut end, data.as_ref().map(|data| data.end));
        previous_end
            .zip(data)
            .is_some_and(|(end, data)| [end, end + CHECKSUM_BYTES].contains(&data.start))
    };
    (0..page.count()).filter(is_adjacent).count()
}

/// Reads a page whose header may be wrong, given the bytes from its start on. The position of the
/// first element tells how many elements there are and whether they are those of a leaf. The last
/// element tells the length, in multiples of `page_size`.
pub(super) fn guess(id: u64, rest: &[u8], page_size: usize) -> Option<Page<'_>> {
    let header = PageHeader::decode(rest)?;
    let count_at =
        |offset| u16::try_from(u32_at(rest, offset)? as usize / ELEMENT_HEADER_BYTES).ok();
    let interpretations = [
        count_at(PAGE_HEADER_BYTES).map(|count| (false, count)),
        count_at(PAGE_HEADER_BYTES + 4).map(|count| (true, count)),
        Some((header.kind() != PageKind::Branch, header.count)),
    ];
    let pages = interpretations
        .into_iter()
        .flatten()
        .map(|(leaf, count)| Page::assume(id, rest, leaf, count));
    // The interpretation with the largest share of adjacent elements wins. Of equal ones, this
    // takes the last, which is the header's.
    let best =
        pages.max_by_key(|page| (adjacent_elements(*page) << 16).checked_div(page.count()))?;
    let end = best.element_range(disjoint_elements(best).last()?)?.end;
    // The element before the last may be shifted into it. The last one still counts if the header
    // has the same length.
    let matches_header =
        |end: &usize| end.div_ceil(page_size) as u64 == u64::from(header.overflow) + 1;
    let last_end = best.element_range(best.count() - 1).map(|data| data.end).filter(matches_header);
    let end = end.max(last_end.unwrap_or(0));
    let bytes = &rest[..end.next_multiple_of(page_size).min(rest.len())];
    Some(Page::assume(id, bytes, best.is_leaf(), best.count() as u16))
}

/// The bit that makes `bytes` match `checksum` if it is flipped. A CRC is linear, so each bit
/// changes it in its own way.
fn flipped_bit(bytes: &[u8], checksum: u32) -> Option<usize> {
    let difference = crc32c::crc32c(bytes) ^ checksum;
    let mut change = 1;
    (0..8 * bytes.len()).rev().find(|_| {
        change = (change >> 1) ^ ((change & 1) * POLYNOMIAL);
        change == difference
    })
}

fn flip(bytes: &[u8], bit: usize) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    bytes[bit / 8] ^= 1 << (bit % 8);
    bytes
}

/// The well-formed leaves below `end` and outside of `used`. They lie under a corrupted branch, or
/// are free and outdated.
pub(super) fn unused_leaves<'a>(
    file: &'a RawFile,
    used: &PageSet,
    end: u64,
) -> impl Iterator<Item = Page<'a>> {
    let is_unused_page_start = move |id| !used.contains(id) && file.page(id).is_ok();
    (2..end).filter(move |id| is_unused_page_start(*id)).filter_map(move |id| {
        let page = file.page(id).ok()?;
        // A later page may have overwritten the end of a free one.
        let mut overflow = id + 1..=id + u64::from(page.header.overflow);
        let is_complete = !overflow.any(|id| used.contains(id) || file.page(id).is_ok());
        if is_complete { well_formed(id, page.bytes).filter(Page::is_leaf) } else { None }
    })
}
