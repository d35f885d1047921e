//! The on-disk layout of meta, branch, leaf and freelist pages. All numbers are little-endian.
//!
//! ```text
//! page    id u64 | flags u16 | count u16 | overflow u32 | elements, then their data
//! meta    page | magic u32 | version u32 | page size u32 | flags u32 | root bucket | free list u64
//!              | high water u64 | txid u64 | FNV-1a of what lies between page and here u64
//! bucket  root page u64, 0 if the bucket's only page follows inline | sequence u64
//! branch  position u32 | key size u32 | page id u64
//! leaf    flags u32 | position u32 | key size u32 | value size u32
//! ```
//!
//! A position is the distance from the first byte of the element's header to its key; a leaf's
//! value follows its key.
//!
//! In a checksummed (*sealed*) file, each pointer to a page carries that page's CRC-32C, in bytes
//! that bbolt ignores: after the key of a branch element, after the sequence of a bucket, and in a
//! trailer on the meta page (the *seal*). bbolt pads meta pages with zeros, so its first commit
//! removes the trailer, and the stale checksums are then ignored.
//!
//! ```text
//! seal    twice: checksum of the root page u32 | lower half of the meta page's FNV-1a u32 |
//! CRC-32C of these two u32
//! ```
//!
//! A [`Note`] may follow the seal. bbolt's first commit removes that, too.
//!
//! ```text
//! note    three u64 | CRC-32C of these and of the meta page's FNV-1a u32
//! ```
#![deny(clippy::indexing_slicing)]

use std::ops::Range;

use crate::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

pub(crate) const PAGE_HEADER_BYTES: usize = 16;
pub(crate) const ELEMENT_HEADER_BYTES: usize = 16;
pub(crate) const BUCKET_HEADER_BYTES: usize = 16;
/// The number of bytes that bbolt uses on a meta page.
pub(crate) const META_BYTES: usize = PAGE_HEADER_BYTES + 64;
/// The same with the checksum trailer. Both are in one sector, so a power failure cannot tear them
/// apart.
pub(crate) const META_WITH_TRAILER_BYTES: usize = META_BYTES + 2 * TRAILER_COPY_BYTES;
/// The same with the note.
pub(crate) const META_WITH_NOTE_BYTES: usize =
    META_WITH_TRAILER_BYTES + size_of::<Note>() + CHECKSUM_BYTES;
const TRAILER_COPY_BYTES: usize = 12;
pub(crate) const CHECKSUM_BYTES: usize = 4;

pub(crate) const PAGE_BYTES_MIN: u32 = 1024;
/// On a larger page there could be more elements than its header can count.
pub(crate) const PAGE_BYTES_MAX: u32 = 1 << 20;

pub(crate) const FLAG_BRANCH: u16 = 0x01;
pub(crate) const FLAG_LEAF: u16 = 0x02;
pub(crate) const FLAG_META: u16 = 0x04;
pub(crate) const FLAG_FREELIST: u16 = 0x10;
/// The flag of a leaf element that holds a bucket.
pub(crate) const BUCKET_LEAF_FLAG: u32 = 0x01;

/// The page ID which means that the freelist is not in the file.
pub const FREELIST_NONE: u64 = u64::MAX;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;

/// The fields of a meta page as they are stored, whether they are valid or not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RawMeta {
    magic: u32,
    /// The version of the file format.
    pub version: u32,
    /// The page size in bytes.
    pub page_size: u32,
    /// Flags, which have no meaning.
    pub flags: u32,
    /// The bucket that holds the top-level buckets.
    pub root: BucketHeader,
    /// The page of the freelist, or [`FREELIST_NONE`].
    pub freelist: u64,
    /// One more than the highest page in use.
    pub high_water: u64,
    /// The transaction that wrote the page.
    pub txid: u64,
    /// The checksum of the other fields.
    pub checksum: u64,
}

/// Why bytes are not a meta page. The messages are bbolt's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMeta {
    /// The magic number is wrong.
    #[error("invalid database")]
    Magic,
    /// The version is unknown.
    #[error("version mismatch")]
    Version,
    /// The checksum is wrong.
    #[error("checksum error")]
    Checksum,
}

/// User metadata that a commit stores on its meta page, outside of all buckets; see
/// [`Db::set_note`](crate::Db::set_note).
pub type Note = [u64; 3];

/// The contents of a valid meta page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Meta {
    pub(crate) page_size: u32,
    /// Its pointer has a checksum if the file is checksummed.
    pub(crate) root: StoredBucket,
    /// The page of the freelist, or [`FREELIST_NONE`].
    pub(crate) freelist: u64,
    /// One more than the highest page in use.
    pub(crate) high_water: u64,
    pub(crate) txid: u64,
    pub(crate) note: Option<Note>,
}

/// The header of a bucket, which points to its root page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BucketHeader {
    /// The root page; 0 if the bucket is stored inline.
    pub root: u64,
    /// The bucket's sequence number.
    pub sequence: u64,
}

/// A reference to a page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pointer {
    pub(crate) id: u64,
    /// The CRC-32C of the page with its overflow pages, if the file is checksummed.
    pub(crate) checksum: Option<u32>,
}

/// A [`BucketHeader`] with the checksum of its root page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoredBucket {
    /// The ID is 0 if the bucket is stored inline.
    pub(crate) root: Pointer,
    pub(crate) sequence: u64,
}

/// The first bytes of a page.
#[derive(Clone, Copy, Debug)]
pub struct PageHeader {
    /// The page's own ID.
    pub id: u64,
    /// The type of the page.
    pub flags: u16,
    /// The number of elements.
    pub count: u16,
    /// How many of the following pages belong to this one.
    pub overflow: u32,
}

/// A branch or leaf page with its overflow pages. Every access checks its bounds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Page<'a> {
    /// The page's ID; for an inline bucket, the ID of the page that contains it.
    pub(crate) id: u64,
    bytes: &'a [u8],
    count: u16,
    leaf: bool,
}

/// An element of a leaf.
#[derive(Clone, Copy, Debug)]
pub struct LeafElement<'a> {
    /// Whether the value is a bucket, which begins with a [`BucketHeader`].
    pub bucket: bool,
    /// The key, or the name of the bucket.
    pub key: &'a [u8],
    /// The value.
    pub value: &'a [u8],
}

pub(crate) fn u16_at(bytes: &[u8], offset: usize) -> Option<u16> {
    Some(u16::from_le_bytes(bytes.get(offset..)?.first_chunk().copied()?))
}

pub(crate) fn u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_le_bytes(bytes.get(offset..)?.first_chunk().copied()?))
}

pub(crate) fn u64_at(bytes: &[u8], offset: usize) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.get(offset..)?.first_chunk().copied()?))
}

/// Reads a freelist, given with its header and overflow pages.
pub(crate) fn freelist_ids(page: &[u8]) -> Result<Vec<u64>, &'static str> {
    const TRUNCATED: &str = "list of free pages is cut short";
    let header = PageHeader::decode(page).filter(|header| header.flags == FLAG_FREELIST);
    let header = header.ok_or("not a list of free pages")?;
    let (ids, _) = page.get(PAGE_HEADER_BYTES..).ok_or(TRUNCATED)?.as_chunks();
    let mut ids = ids.iter().copied().map(u64::from_le_bytes);
    // If the count does not fit into the header, the list begins with it.
    let count = match header.count {
        u16::MAX => ids.next().ok_or(TRUNCATED)?,
        count => u64::from(count),
    };
    if count > ids.len() as u64 {
        return Err(TRUNCATED);
    }
    Ok(ids.take(count as usize).collect())
}

/// Encodes the used part of a freelist.
pub(crate) fn encode_freelist(id: u64, overflow: u32, ids: &[u64]) -> Vec<u8> {
    let count = u16::try_from(ids.len()).unwrap_or(u16::MAX);
    let mut out = Vec::new();
    PageHeader { id, flags: FLAG_FREELIST, count, overflow }.encode(&mut out);
    // As in bbolt, a saturated count means that the real one precedes the IDs.
    if count == u16::MAX {
        out.extend((ids.len() as u64).to_le_bytes());
    }
    out.extend(ids.iter().flat_map(|word| word.to_le_bytes()));
    out
}

impl RawMeta {
    pub(crate) fn encode(&self, id: u64) -> Vec<u8> {
        let mut out = Vec::with_capacity(META_BYTES);
        PageHeader { id, flags: FLAG_META, count: 0, overflow: 0 }.encode(&mut out);
        for number in [self.magic, self.version, self.page_size, self.flags] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        let BucketHeader { root, sequence } = self.root;
        for number in [root, sequence, self.freelist, self.high_water, self.txid, self.checksum] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out
    }

    pub(crate) fn decode(page: &[u8]) -> Option<Self> {
        let body = page.get(PAGE_HEADER_BYTES..)?;
        Some(Self {
            magic: u32_at(body, 0)?,
            version: u32_at(body, 4)?,
            page_size: u32_at(body, 8)?,
            flags: u32_at(body, 12)?,
            root: BucketHeader::decode(body.get(16..)?)?,
            freelist: u64_at(body, 32)?,
            high_water: u64_at(body, 40)?,
            txid: u64_at(body, 48)?,
            checksum: u64_at(body, 56)?,
        })
    }

    /// Sets the magic number, the version and the checksum.
    pub(crate) fn with_checksum(self) -> Self {
        let meta = Self { magic: MAGIC, version: VERSION, ..self };
        let page = meta.encode(0);
        let covered = page.get(PAGE_HEADER_BYTES..META_BYTES - size_of::<u64>());
        Self { checksum: fnv1a(covered.unwrap_or_default()), ..meta }
    }

    /// Checks the magic number, the version and the checksum.
    pub fn validate(&self) -> Result<(), InvalidMeta> {
        if self.magic != MAGIC {
            Err(InvalidMeta::Magic)
        } else if self.version != VERSION {
            Err(InvalidMeta::Version)
        } else if self.checksum != self.with_checksum().checksum {
            Err(InvalidMeta::Checksum)
        } else {
            Ok(())
        }
    }
}

impl Meta {
    /// Encodes the used part of the meta page `id`, which is 0 or 1, without the note.
    pub(crate) fn encode(&self, id: u64) -> Vec<u8> {
        let raw = self.raw();
        let mut page = raw.encode(id);
        if let Some(root) = self.root.root.checksum {
            page.extend(encode_trailer_copy(root, raw.checksum as u32).repeat(2));
        }
        page
    }

    /// Encodes the whole meta page of a commit.
    pub(crate) fn encode_with_note(&self) -> Vec<u8> {
        let mut page = self.encode(self.slot());
        if let Some(note) = self.note {
            page.resize(META_WITH_TRAILER_BYTES, 0);
            page.extend(self.encode_note(note));
        }
        page.resize(self.page_size as usize, 0);
        page
    }

    fn encode_note(&self, note: Note) -> Vec<u8> {
        let mut bytes = note.map(u64::to_le_bytes).concat();
        let checksum =
            crc32c::crc32c_append(crc32c::crc32c(&bytes), &self.raw().checksum.to_le_bytes());
        bytes.extend(checksum.to_le_bytes());
        bytes
    }

    /// Reads the note of the meta page from which this was decoded. A corrupted note counts as
    /// none.
    pub(crate) fn decode_note(&self, page: &[u8]) -> Option<Note> {
        let bytes = page.get(META_WITH_TRAILER_BYTES..META_WITH_NOTE_BYTES)?;
        let note = [u64_at(bytes, 0)?, u64_at(bytes, 8)?, u64_at(bytes, 16)?];
        if self.encode_note(note) == bytes { Some(note) } else { None }
    }

    fn raw(&self) -> RawMeta {
        let Self { page_size, root, freelist, high_water, txid, .. } = *self;
        let root = BucketHeader { root: root.root.id, sequence: root.sequence };
        RawMeta { page_size, root, freelist, high_water, txid, ..RawMeta::default() }
            .with_checksum()
    }

    /// Adds the checksum trailer of the meta page from which this was decoded. One of its two
    /// copies is enough.
    pub(crate) fn with_trailer(mut self, page: &[u8]) -> Result<Self, &'static str> {
        let trailer =
            page.get(META_BYTES..META_WITH_TRAILER_BYTES).ok_or("meta page is cut short")?;
        let mut copies = trailer.chunks(TRAILER_COPY_BYTES);
        let intact_copy = copies.clone().find_map(|copy| {
            let root_checksum = u32_at(copy, 0)?;
            let stored_meta_checksum = u32_at(copy, 4)?;
            (encode_trailer_copy(root_checksum, stored_meta_checksum) == copy)
                .then_some((root_checksum, stored_meta_checksum))
        });
        let meta_checksum = RawMeta::decode(page).map(|raw| raw.checksum as u32);
        self.root.root.checksum = match intact_copy {
            // bbolt's surgery changes the fields of a meta page, and leaves the rest of it.
            Some((_, stored_meta_checksum)) if Some(stored_meta_checksum) != meta_checksum => None,
            Some((root_checksum, _)) => Some(root_checksum),
            None if copies.any(|copy| copy == [0; TRAILER_COPY_BYTES]) => None,
            None => {
                return Err(
                    "both copies of the seal are damaged; `etcdutl bbolt surgery unseal` removes it",
                );
            }
        };
        Ok(self)
    }

    pub(crate) fn has_checksums(&self) -> bool {
        self.root.root.checksum.is_some()
    }

    /// Reads the start of a meta page, without its checksum trailer; the error says what is wrong
    /// with it.
    pub(crate) fn decode(page: &[u8]) -> Result<Self, &'static str> {
        let raw = RawMeta::decode(page).ok_or("meta page is cut short")?;
        raw.validate().map_err(|invalid| match invalid {
            InvalidMeta::Magic => "not a meta page of a bolt database",
            InvalidMeta::Version => "unknown version of the file format",
            InvalidMeta::Checksum => "checksum of the meta page is wrong",
        })?;
        let RawMeta { page_size, root, freelist, high_water, txid, .. } = raw;
        let root = StoredBucket { root: Pointer::unchecked(root.root), sequence: root.sequence };
        Self { page_size, root, freelist, high_water, txid, note: None }.validated()
    }

    fn validated(self) -> Result<Self, &'static str> {
        let sizes = PAGE_BYTES_MIN..=PAGE_BYTES_MAX;
        if !self.page_size.is_power_of_two() || !sizes.contains(&self.page_size) {
            return Err("impossible page size");
        }
        if self.high_water.checked_mul(u64::from(self.page_size)).is_none() {
            return Err("impossible high-water mark");
        }
        let pages = 2..self.high_water;
        if !pages.contains(&self.root.root.id) {
            return Err("root page out of range");
        }
        if self.freelist != FREELIST_NONE && !pages.contains(&self.freelist) {
            return Err("page of the free list out of range");
        }
        Ok(self)
    }

    /// The bytes up to the high-water mark.
    pub(crate) fn size(&self) -> u64 {
        self.high_water * u64::from(self.page_size)
    }
}

fn encode_trailer_copy(root_checksum: u32, meta_checksum: u32) -> Vec<u8> {
    let mut copy = [root_checksum, meta_checksum].map(u32::to_le_bytes).concat();
    copy.extend(crc32c::crc32c(&copy).to_le_bytes());
    copy
}

/// FNV-1a with 64 bits.
fn fnv1a(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)
}

impl Pointer {
    /// A pointer without a checksum.
    pub(crate) const fn unchecked(id: u64) -> Self {
        Self { id, checksum: None }
    }

    /// A pointer with the checksum of these bytes.
    pub(crate) fn checksummed(id: u64, bytes: &[u8]) -> Self {
        Self { id, checksum: Some(crc32c::crc32c(bytes)) }
    }

    /// The bytes that its checksum takes.
    pub(crate) fn checksum_bytes(&self) -> usize {
        self.checksum.map_or(0, |_| CHECKSUM_BYTES)
    }

    pub(crate) fn encode_checksum(&self, out: &mut Vec<u8>) {
        out.extend(self.checksum.into_iter().flat_map(u32::to_le_bytes));
    }
}

impl StoredBucket {
    /// The value of the bucket's element, without an inline page.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut value = [self.root.id, self.sequence].map(u64::to_le_bytes).concat();
        self.root.encode_checksum(&mut value);
        value
    }

    /// Reads the start of an element's value; `None` if it is too short.
    pub(crate) fn decode(value: &[u8], has_checksums: bool) -> Option<Self> {
        let BucketHeader { root: id, sequence } = BucketHeader::decode(value)?;
        let checksum = match has_checksums && id != 0 {
            true => Some(u32_at(value, BUCKET_HEADER_BYTES)?),
            false => None,
        };
        Some(Self { root: Pointer { id, checksum }, sequence })
    }
}

impl BucketHeader {
    /// Reads the start of an element's value; `None` if it is too short.
    #[must_use]
    pub fn decode(value: &[u8]) -> Option<Self> {
        Some(Self { root: u64_at(value, 0)?, sequence: u64_at(value, 8)? })
    }
}

impl PageHeader {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.id.to_le_bytes());
        out.extend_from_slice(&self.flags.to_le_bytes());
        out.extend_from_slice(&self.count.to_le_bytes());
        out.extend_from_slice(&self.overflow.to_le_bytes());
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        Some(Self {
            id: u64_at(bytes, 0)?,
            flags: u16_at(bytes, 8)?,
            count: u16_at(bytes, 10)?,
            overflow: u32_at(bytes, 12)?,
        })
    }
}

/// A leaf with at most this many elements is searched linearly: its keys lie far apart between the
/// values, and the CPU can fetch several of them ahead, while it would have to wait at each step of
/// a binary search.
const LINEAR_SEARCH_ELEMENTS_MAX: usize = 32;

/// Returns the first eight bytes as a number. If the numbers of two keys differ, they have the same
/// order as the keys.
fn key_prefix(key: &[u8]) -> u64 {
    match key.first_chunk() {
        Some(word) => u64::from_be_bytes(*word),
        None => key.iter().rev().fold(0, |word, byte| (word >> 8) | (u64::from(*byte) << 56)),
    }
}

impl<'a> Page<'a> {
    /// Checks the header of a branch or leaf page, which is given with all its overflow pages.
    pub(crate) fn new(id: u64, bytes: &'a [u8]) -> Result<Self, &'static str> {
        let header = PageHeader::decode(bytes).ok_or("page is cut short")?;
        let leaf = match header.flags {
            FLAG_LEAF => true,
            FLAG_BRANCH => false,
            _ => return Err("neither a branch nor a leaf"),
        };
        if !leaf && header.count == 0 {
            return Err("branch without rows");
        }
        let headers_end = PAGE_HEADER_BYTES + usize::from(header.count) * ELEMENT_HEADER_BYTES;
        if headers_end > bytes.len() {
            return Err("more rows than fit on the page");
        }
        Ok(Self { id, bytes, count: header.count, leaf })
    }

    /// Interprets bytes as a page of this kind and number of elements, whatever its header says.
    pub(crate) fn assume(id: u64, bytes: &'a [u8], leaf: bool, count: u16) -> Self {
        Self { id, bytes, count, leaf }
    }

    /// Returns the only page of an inline bucket, which follows the bucket's header in the value of
    /// a leaf element.
    pub(crate) fn inline(id: u64, value: &'a [u8]) -> Result<Self, &'static str> {
        let bytes = value.get(BUCKET_HEADER_BYTES..).ok_or("bucket is cut short")?;
        let page = Self::new(id, bytes)?;
        if page.leaf { Ok(page) } else { Err("inline bucket is not a leaf") }
    }

    pub(crate) fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    pub(crate) fn is_leaf(&self) -> bool {
        self.leaf
    }

    pub(crate) fn count(&self) -> usize {
        usize::from(self.count)
    }

    /// The `index`-th element of a leaf.
    pub(crate) fn leaf_element(&self, index: usize) -> Option<LeafElement<'a>> {
        let offset = PAGE_HEADER_BYTES + index * ELEMENT_HEADER_BYTES;
        let element = self.bytes.get(offset..)?;
        let start = u32_at(element, 4)? as usize;
        let key_len = u32_at(element, 8)? as usize;
        let value_len = u32_at(element, 12)? as usize;
        if key_len > KEY_BYTES_MAX || value_len > VALUE_BYTES_MAX {
            return None;
        }
        let (key, rest) = element.get(start..)?.split_at_checked(key_len)?;
        let bucket = u32_at(element, 0)? & BUCKET_LEAF_FLAG != 0;
        Some(LeafElement { bucket, key, value: rest.get(..value_len)? })
    }

    /// The elements of a leaf, without those that cannot be read.
    pub(crate) fn readable_elements(self) -> impl Iterator<Item = LeafElement<'a>> {
        (0..self.count()).filter_map(move |index| self.leaf_element(index))
    }

    /// Key and page ID of the `index`-th element of a branch.
    pub(crate) fn branch_element(&self, index: usize) -> Option<(&'a [u8], u64)> {
        let offset = PAGE_HEADER_BYTES + index * ELEMENT_HEADER_BYTES;
        let element = self.bytes.get(offset..)?;
        let start = u32_at(element, 0)? as usize;
        let key_len = u32_at(element, 4)? as usize;
        Some((element.get(start..)?.get(..key_len)?, u64_at(element, 8)?))
    }

    /// The page ID in the `index`-th element of a branch, even if its key cannot be read.
    pub(crate) fn child_id(&self, index: usize) -> Option<u64> {
        u64_at(self.bytes, PAGE_HEADER_BYTES + index * ELEMENT_HEADER_BYTES + 8)
    }

    /// Key and pointer of the `index`-th element of a branch.
    pub(crate) fn child(&self, index: usize, has_checksums: bool) -> Option<(&'a [u8], Pointer)> {
        let (key, id) = self.branch_element(index)?;
        let end = key.as_ptr().addr() - self.bytes.as_ptr().addr() + key.len();
        let checksum = if has_checksums { Some(u32_at(self.bytes, end)?) } else { None };
        Some((key, Pointer { id, checksum }))
    }

    /// Where on the page the key and the value of the `index`-th element are.
    pub(crate) fn element_range(&self, index: usize) -> Option<Range<usize>> {
        let key = self.key(index)?;
        let value_len = if self.leaf { self.leaf_element(index)?.value.len() } else { 0 };
        let start = key.as_ptr().addr() - self.bytes.as_ptr().addr();
        Some(start..start + key.len() + value_len)
    }

    /// The key of the `index`-th element.
    pub(crate) fn key(&self, index: usize) -> Option<&'a [u8]> {
        if self.leaf {
            self.leaf_element(index).map(|element| element.key)
        } else {
            self.branch_element(index).map(|(key, _)| key)
        }
    }

    /// Returns `Ok` with the position of `key`, or `Err` with its insertion point; `None` if an
    /// element is invalid.
    pub(crate) fn search(&self, key: &[u8]) -> Option<Result<usize, usize>> {
        let mut low = 0;
        let mut high = self.count();
        let prefix = key_prefix(key);
        if high <= LINEAR_SEARCH_ELEMENTS_MAX && self.leaf {
            while low < high && key_prefix(self.key(low)?) < prefix {
                low += 1;
            }
            // All elements before `low` are less than `key`; the binary search below covers the
            // others.
        }
        while low < high {
            let middle = low.midpoint(high);
            let probe = self.key(middle)?;
            match key_prefix(probe).cmp(&prefix).then_with(|| probe.cmp(key)) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Equal => return Some(Ok(middle)),
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        Some(Err(low))
    }

    /// Returns the element of a branch that leads to `key`, if the key exists; `None` if an element
    /// is invalid.
    pub(crate) fn search_branch(&self, key: &[u8]) -> Option<usize> {
        Some(match self.search(key)? {
            Ok(index) => index,
            Err(index) => index.saturating_sub(1),
        })
    }
}

#[cfg(test)]
#[expect(clippy::indexing_slicing, reason = "a test may panic")]
mod tests {
    use super::*;

    const META: Meta = Meta {
        page_size: 4096,
        root: StoredBucket { root: Pointer::unchecked(4), sequence: 7 },
        freelist: FREELIST_NONE,
        high_water: 9,
        txid: 3,
        note: None,
    };

    #[test]
    fn a_note_is_read_only_if_intact_and_from_the_same_commit() {
        let meta = Meta { note: Some([1, 2, 3]), ..META };
        let mut page = meta.encode_with_note();
        assert_eq!(META.decode_note(&page), meta.note);
        assert_eq!(META.decode_note(&META.encode_with_note()), None);
        assert_eq!(Meta { txid: 5, ..META }.decode_note(&page), None);
        for byte in META_WITH_TRAILER_BYTES..META_WITH_NOTE_BYTES {
            page[byte] ^= 1;
            assert_eq!(META.decode_note(&page), None);
            page[byte] ^= 1;
        }
    }

    #[test]
    fn a_meta_page_round_trips_and_every_bit_flip_is_detected() {
        let mut page = META.encode(1);
        assert_eq!(page.len(), META_BYTES);
        assert_eq!(Meta::decode(&page), Ok(META));
        for bit in PAGE_HEADER_BYTES * 8..META_BYTES * 8 {
            page[bit / 8] ^= 1 << (bit % 8);
            Meta::decode(&page).expect_err("a flipped bit");
            page[bit / 8] ^= 1 << (bit % 8);
        }
        for len in 0..META_BYTES {
            Meta::decode(&page[..len]).expect_err("cut short");
        }
    }

    #[test]
    fn a_single_bit_flip_neither_adds_nor_removes_the_trailer() {
        let read = |page: &[u8]| Meta::decode(page)?.with_trailer(page);
        for checksum in [None, Some(0), Some(0x1234_5678)] {
            let mut meta = META;
            meta.root.root.checksum = checksum;
            let mut page = meta.encode(0);
            page.resize(META_WITH_TRAILER_BYTES, 0);
            for bit in META_BYTES * 8..META_WITH_TRAILER_BYTES * 8 {
                page[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(read(&page), Ok(meta));
                page[bit / 8] ^= 1 << (bit % 8);
            }
            page[META_BYTES] ^= 1;
            page[META_BYTES + TRAILER_COPY_BYTES] ^= 1;
            read(&page).expect_err("no intact copy");
        }
    }

    #[test]
    fn the_trailer_is_ignored_after_a_tool_changes_the_meta_page() {
        let mut checksummed = META;
        checksummed.root.root.checksum = Some(5);
        let mut page = checksummed.encode(0);
        let changed = Meta { high_water: 10, ..META };
        page[..META_BYTES].copy_from_slice(&changed.encode(0));
        assert_eq!(changed.with_trailer(&page), Ok(changed));
    }

    #[test]
    fn impossible_meta_pages_are_rejected_despite_their_checksum() {
        let assert_rejected = |change: fn(&mut Meta)| {
            let mut meta = META;
            change(&mut meta);
            Meta::decode(&meta.encode(0)).expect_err("impossible");
        };
        assert_rejected(|meta| meta.page_size = 0);
        assert_rejected(|meta| meta.page_size = 4095);
        assert_rejected(|meta| meta.page_size = 512);
        assert_rejected(|meta| meta.root.root.id = 1);
        assert_rejected(|meta| meta.root.root.id = 9);
        assert_rejected(|meta| meta.freelist = 9);
        assert_rejected(|meta| meta.high_water = u64::MAX);
    }

    #[test]
    fn a_freelist_round_trips_even_if_its_count_overflows_the_header() {
        for count in [0, 1, 65_534, 65_535, 65_536] {
            let ids: Vec<u64> = (2..).take(count).collect();
            let page = encode_freelist(7, 0, &ids);
            assert_eq!(freelist_ids(&page), Ok(ids));
            freelist_ids(&page[..page.len() - 1]).expect_err("cut short");
        }
    }

    #[test]
    fn fnv1a_has_its_published_values() {
        assert_eq!(fnv1a(b""), 0xcbf2_9ce4_8422_2325);
        assert_eq!(fnv1a(b"foobar"), 0x8594_4171_f739_67e8);
    }
}
