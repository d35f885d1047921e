//! A sorted list of the names and sizes of objects. Years of history have millions, so a long list
//! spills to a scratch file.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::name::ObjectName;
use crate::{Error, Result};

/// How many entries are read or written at a time.
pub(crate) const PAGE_ENTRIES: usize = if cfg!(test) { 8 } else { 1024 };
/// A page with at most this many entries stays in memory.
const SMALL_ENTRIES: usize = PAGE_ENTRIES / 32;
/// How many sorted runs are merged at a time.
const FAN_IN: usize = 8;
/// The five numbers of a name, and the size.
const ENTRY_BYTES: usize = 48;

/// An object in a timeline's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) name: ObjectName,
    pub(crate) bytes: u64,
}

#[derive(Debug)]
struct Page {
    last: ObjectName,
    content: Content,
}

#[derive(Debug)]
enum Content {
    Memory(Vec<Entry>),
    File(Slot),
}

/// Entries sorted by name. Pages that cannot be spilled to the work directory stay in memory.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    scratch: Arc<ScratchSpace>,
    pages: Vec<Page>,
}

impl Listing {
    fn new(scratch: &Arc<ScratchSpace>) -> Self {
        Self { scratch: Arc::clone(scratch), pages: Vec::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pages.is_empty()
    }

    pub(crate) fn is_long(&self) -> bool {
        self.pages.len() > 1
    }

    /// Up to a page of the entries from `start` on. The result is empty only if there are none.
    pub(crate) fn page(&self, start: Bound<ObjectName>) -> Result<Vec<Entry>> {
        let is_before = |name: ObjectName| match start {
            Bound::Included(start) => name < start,
            Bound::Excluded(start) => name <= start,
            Bound::Unbounded => false,
        };
        let mut entries = self.read(self.pages.partition_point(|page| is_before(page.last)))?;
        entries.retain(|entry| !is_before(entry.name));
        Ok(entries)
    }

    pub(crate) fn contains(&self, name: ObjectName) -> Result<bool> {
        Ok(self.page(Bound::Included(name))?.first().is_some_and(|entry| entry.name == name))
    }

    /// The entries from `start` on.
    pub(crate) fn entries(
        self: &Arc<Self>,
        start: ObjectName,
    ) -> impl Iterator<Item = Result<Entry>> + use<> {
        let listing = Arc::clone(self);
        let mut start = Bound::Included(start);
        let mut page = Vec::new().into_iter();
        std::iter::from_fn(move || {
            if page.as_slice().is_empty() {
                match listing.page(start) {
                    Ok(entries) => page = entries.into_iter(),
                    Err(error) => return Some(Err(error)),
                }
            }
            let entry = page.next()?;
            start = Bound::Excluded(entry.name);
            Some(Ok(entry))
        })
    }

    /// Adds a name without a size, or removes it.
    pub(crate) fn set(&mut self, name: ObjectName, exists: bool) -> Result {
        let index = self.pages.partition_point(|page| page.last < name);
        let index = index.min(self.pages.len().saturating_sub(1));
        let mut entries = self.read(index)?;
        match entries.binary_search_by_key(&name, |entry| entry.name) {
            Err(at) if exists => entries.insert(at, Entry { name, bytes: 0 }),
            Ok(at) if !exists => drop(entries.remove(at)),
            _ => return Ok(()),
        }
        if !self.is_empty() {
            self.pages.remove(index);
        }
        if entries.len() > PAGE_ENTRIES {
            self.insert_page(index, entries.split_off(PAGE_ENTRIES / 2));
        }
        self.insert_page(index, entries);
        Ok(())
    }

    fn push_page(&mut self, entries: Vec<Entry>) {
        self.insert_page(self.pages.len(), entries);
    }

    fn insert_page(&mut self, index: usize, entries: Vec<Entry>) {
        let Some(&Entry { name: last, .. }) = entries.last() else { return };
        let slot =
            if entries.len() > SMALL_ENTRIES { self.scratch.write(&entries).ok() } else { None };
        let content = slot.map_or(Content::Memory(entries), Content::File);
        self.pages.insert(index, Page { last, content });
    }

    fn read(&self, index: usize) -> Result<Vec<Entry>> {
        match self.pages.get(index).map(|page| &page.content) {
            None => Ok(Vec::new()),
            Some(Content::Memory(entries)) => Ok(entries.clone()),
            Some(Content::File(slot)) => slot.read().map_err(|error| Error::Store {
                action: format!("read the list of objects in {:?}", self.scratch.work_dir),
                reason: error.to_string(),
            }),
        }
    }
}

/// One anonymous file for the pages of all listings of a store, which may have more timelines than
/// a process may open files.
#[derive(Debug, Default)]
pub(crate) struct ScratchSpace {
    work_dir: PathBuf,
    space: Mutex<ScratchFile>,
}

#[derive(Debug, Default)]
struct ScratchFile {
    file: Option<File>,
    bytes: u64,
    free_offsets: Vec<u64>,
}

impl ScratchSpace {
    pub(crate) fn new(work_dir: PathBuf) -> Arc<Self> {
        Arc::new(Self { work_dir, space: Mutex::default() })
    }

    fn space(&self) -> MutexGuard<'_, ScratchFile> {
        self.space.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(self: &Arc<Self>, entries: &[Entry]) -> io::Result<Slot> {
        let mut bytes = Vec::with_capacity(entries.len() * ENTRY_BYTES);
        for entry in entries {
            bytes.extend_from_slice(entry.name.to_numbers().map(i64::to_le_bytes).as_flattened());
            bytes.extend_from_slice(&entry.bytes.to_le_bytes());
        }
        let mut space = self.space();
        let offset = space.free_offsets.last().copied().unwrap_or(space.bytes);
        let file = match &mut space.file {
            Some(file) => file,
            none => none.insert(tempfile::tempfile_in(&self.work_dir)?),
        };
        file.seek(SeekFrom::Start(offset))?;
        file.write_all(&bytes)?;
        if space.free_offsets.pop().is_none() {
            space.bytes += (PAGE_ENTRIES * ENTRY_BYTES) as u64;
        }
        Ok(Slot { scratch: Arc::clone(self), offset, entries: entries.len() })
    }
}

/// A page in the scratch file.
#[derive(Debug)]
struct Slot {
    scratch: Arc<ScratchSpace>,
    offset: u64,
    entries: usize,
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.scratch.space().free_offsets.push(self.offset);
    }
}

impl Slot {
    fn read(&self) -> io::Result<Vec<Entry>> {
        let mut records = vec![[[0; 8]; ENTRY_BYTES / 8]; self.entries];
        let space = self.scratch.space();
        let mut file = space.file.as_ref().expect("the page was written");
        file.seek(SeekFrom::Start(self.offset))?;
        file.read_exact(records.as_flattened_mut().as_flattened_mut())?;
        drop(space);
        let decoded = records.into_iter().map(|[numbers @ .., bytes]| {
            let name = ObjectName::from_numbers(numbers.map(i64::from_le_bytes));
            Ok(Entry {
                name: name.ok_or(io::ErrorKind::InvalidData)?,
                bytes: u64::from_le_bytes(bytes),
            })
        });
        decoded.collect()
    }
}

/// Builds a [`Listing`] from unordered entries with an external merge sort, removing duplicate
/// names.
pub(crate) struct Sorter {
    scratch: Arc<ScratchSpace>,
    unsorted: Vec<Entry>,
    /// Sorted runs. Those of a level are merged into one of the next.
    levels: Vec<Vec<Listing>>,
}

impl Sorter {
    pub(crate) fn new(scratch: &Arc<ScratchSpace>) -> Self {
        Self { scratch: Arc::clone(scratch), unsorted: Vec::new(), levels: vec![Vec::new()] }
    }

    pub(crate) fn extend(&mut self, entries: impl IntoIterator<Item = Entry>) -> Result {
        for entry in entries {
            self.unsorted.push(entry);
            if self.unsorted.len() == FAN_IN * PAGE_ENTRIES {
                self.flush()?;
            }
        }
        Ok(())
    }

    pub(crate) fn finish(mut self) -> Result<Listing> {
        self.flush()?;
        merge(self.levels.into_iter().flatten().collect(), &self.scratch)
    }

    fn flush(&mut self) -> Result {
        self.unsorted.sort_unstable_by_key(|entry| entry.name);
        self.unsorted.dedup_by_key(|entry| entry.name);
        let Some(first) = self.unsorted.first() else { return Ok(()) };
        let precedes = |run: &mut Listing| {
            run.pages.last().is_some_and(|last_page| last_page.last < first.name)
        };
        let mut run =
            self.levels[0].pop_if(precedes).unwrap_or_else(|| Listing::new(&self.scratch));
        self.unsorted.chunks(PAGE_ENTRIES).for_each(|page| run.push_page(page.to_vec()));
        self.unsorted.clear();
        for level in &mut self.levels {
            level.push(run);
            if level.len() < FAN_IN {
                return Ok(());
            }
            run = merge(std::mem::take(level), &self.scratch)?;
        }
        self.levels.push(vec![run]);
        Ok(())
    }
}

fn merge(mut runs: Vec<Listing>, scratch: &Arc<ScratchSpace>) -> Result<Listing> {
    if runs.len() == 1 {
        return Ok(runs.remove(0));
    }
    let mut runs =
        Vec::from_iter(runs.into_iter().map(|run| Arc::new(run).entries(ObjectName::Head)));
    let heads = runs.iter_mut().map(|run| run.next().transpose());
    let mut heads = heads.collect::<Result<Vec<_>>>()?;
    let mut merged = Listing::new(scratch);
    let mut page = Vec::new();
    while let Some(&smallest) = heads.iter().flatten().min_by_key(|entry| entry.name) {
        for (head, run) in heads.iter_mut().zip(&mut runs) {
            if head.is_some_and(|entry| entry.name == smallest.name) {
                *head = run.next().transpose()?;
            }
        }
        page.push(smallest);
        if page.len() == PAGE_ENTRIES {
            merged.push_page(std::mem::take(&mut page));
        }
    }
    merged.push_page(page);
    Ok(merged)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_sorted_and_changed_with_and_without_a_scratch_file() -> Result {
        let dir = tempfile::tempdir()?;
        for work_dir in [dir.path().to_owned(), dir.path().join("missing")] {
            let scratch = ScratchSpace::new(work_dir);
            let mut sorter = Sorter::new(&scratch);
            let shuffled = (0..5000).map(|number| ObjectName::PrunedTo(number * 7919 % 3000));
            sorter.extend(shuffled.map(|name| Entry { name, bytes: 0 }))?;
            let mut listing = sorter.finish()?;
            let file_bytes = scratch.space().bytes;
            for oldest in 0..100 {
                listing.set(ObjectName::PrunedTo(oldest), false)?;
                listing.set(ObjectName::PrunedTo(oldest + 3000), true)?;
            }
            assert_eq!(scratch.space().bytes, file_bytes);
            let is_in_file =
                listing.pages.iter().all(|number| matches!(number.content, Content::File(_)));
            assert_eq!(is_in_file, scratch.work_dir.exists());
            let entries =
                Arc::new(listing).entries(ObjectName::Head).collect::<Result<Vec<_>>>()?;
            assert!(entries.iter().map(|entry| entry.name.revision()).eq(100..3100));
        }
        Ok(())
    }
}
