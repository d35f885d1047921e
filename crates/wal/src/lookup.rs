//! Reads entries from WAL segments, concurrently with the writer.
//!
//! A WAL can have several records for one index, because a new leader may replace entries. A lookup
//! therefore names the term, too: in Raft, all entries with the same index and term are equal. Only
//! `--force-new-cluster` breaks that rule, for entries that were not committed. So a lookup
//! continues until the WAL shows that its entries are committed.

use std::path::Path;

use bytes::Bytes;
use platform::{Disk, File as _, Open};
use raft::{Entry, EntryId, HardState};

use crate::decoder::{Decoder, Next, SegmentSource};
use crate::error::IoContext;
use crate::names::{self, SegmentName};
use crate::record::RecordType;
use crate::{Error, Reason};

/// A request for consecutive entries of one term, all of which have been written.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Lookup {
    /// The first entry.
    pub first: EntryId,
    /// The index of the last entry.
    pub last_index: u64,
    /// The lookup ends early when it has entries that take this much memory.
    pub bytes_max: usize,
    /// Where an earlier lookup has ended. Without it, a segment is searched from its beginning.
    pub bookmark: Option<Bookmark>,
}

/// A read cursor: the position in a WAL after the record of an entry.
#[derive(Clone, Copy, Debug)]
pub struct Bookmark {
    index: u64,
    segment: SegmentName,
    offset: u64,
    crc: u32,
}

/// The result of a [`Lookup`]: a range of entries.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Excerpt {
    /// The entries from the first one on; empty if the WAL does not have that one.
    pub entries: Vec<Entry>,
    /// The position after the last of them.
    pub bookmark: Option<Bookmark>,
    bytes: usize,
}

impl Lookup {
    /// A lookup without a bookmark.
    #[must_use]
    pub fn new(first: EntryId, last_index: u64, bytes_max: usize) -> Self {
        Self { first, last_index, bytes_max, bookmark: None }
    }

    /// Reads the entries from the WAL in `dir`. It takes no locks.
    ///
    /// # Errors
    /// If the segment with the first entry has been removed or is corrupted, or the disk fails.
    pub fn read<D: Disk>(&self, disk: &D, dir: &Path) -> Result<Excerpt, Error> {
        // The writer truncates a segment when it is full, so a read that has begun before that can
        // fail once.
        if let Ok(excerpt) = self.try_read(disk, dir) {
            return Ok(excerpt);
        }
        self.try_read(disk, dir)
    }

    fn try_read<D: Disk>(&self, disk: &D, dir: &Path) -> Result<Excerpt, Error> {
        let names = names::segments_from(disk, dir, self.first.index)?;
        let bookmark = self.bookmark.filter(|bookmark| bookmark.index < self.first.index);
        let start =
            bookmark.and_then(|position| names.iter().position(|name| *name == position.segment));
        let mut excerpt = Excerpt::default();
        for &name in names.iter().skip(start.unwrap_or(0)) {
            match self.search(disk, dir, name, bookmark, &mut excerpt) {
                Ok(false) => {}
                // Beyond its entries, the lookup can hit a record that is being written.
                Err(error) if !self.is_full(&excerpt) => return Err(error),
                _ => break,
            }
        }
        Ok(excerpt)
    }

    fn is_full(&self, excerpt: &Excerpt) -> bool {
        let last = excerpt.entries.last();
        last.is_some_and(|last| last.index >= self.last_index || excerpt.bytes >= self.bytes_max)
    }

    /// Adds the wanted entries of one segment. Returns whether the excerpt is complete and
    /// committed.
    fn search<D: Disk>(
        &self,
        disk: &D,
        dir: &Path,
        segment: SegmentName,
        bookmark: Option<Bookmark>,
        excerpt: &mut Excerpt,
    ) -> Result<bool, Error> {
        let path = dir.join(segment.to_string());
        let file = disk.open(&path, Open::Read).context("open", &path)?;
        let len = file.len().context("stat", &path)?;
        let mut decoder =
            Decoder::new(dir, vec![SegmentSource { name: segment, file: &file, len }]);
        if let Some(bookmark) =
            bookmark.filter(|position| position.segment == segment && position.offset <= len)
        {
            decoder.resume(bookmark.offset, bookmark.crc);
        }
        while let Next::Record(kind, data) = decoder.next()? {
            let next_index = self.first.index.saturating_add(excerpt.entries.len() as u64);
            if kind == RecordType::State
                && self.is_full(excerpt)
                && HardState::decode_slice(data).is_ok_and(|state| state.commit >= next_index - 1)
            {
                return Ok(true);
            }
            if kind != RecordType::Entry {
                continue;
            }
            let entry = Entry::decode(Bytes::copy_from_slice(data))
                .map_err(|_| decoder.error(Reason::Malformed("raftpb.Entry")))?;
            let index = entry.index;
            let is_match = (self.first.index..next_index).contains(&index)
                || (index == next_index && !self.is_full(excerpt));
            if entry.term != self.first.term || !is_match {
                continue;
            }
            let replaced = excerpt.entries.drain((index - self.first.index) as usize..);
            excerpt.bytes -= replaced.map(|entry| memory_of(&entry)).sum::<usize>();
            excerpt.bytes += memory_of(&entry);
            excerpt.entries.push(entry);
            let offset = decoder.offset();
            let crc = decoder.crc();
            excerpt.bookmark = Some(Bookmark { index, segment, offset, crc });
        }
        Ok(false)
    }
}

fn memory_of(entry: &Entry) -> usize {
    size_of::<Entry>() + entry.data.len()
}
