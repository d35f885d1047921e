//! Reads what a corrupted WAL still has, for a rescue by a tool. A member must not use it.
//!
//! The checksums are chained, and each record stores the chain's value. So the records after a
//! corrupted one can be verified again. Their entries count if they continue the log.

use std::path::Path;

use platform::{Disk, File, Open};
use raft::{Entry, HardState};

use crate::scan::{Record, RecordType, Scanner};
use crate::{Error, Metadata, SnapshotRecord, TERM_MAX, names};

/// The intact records of a WAL around an index.
#[derive(Debug, Default)]
pub struct Salvage {
    /// The member that the WAL belongs to.
    pub metadata: Option<Metadata>,
    /// The snapshot records, which may not be committed.
    pub snapshots: Vec<SnapshotRecord>,
    /// The entries up to the index. They may have gaps.
    pub earlier: Vec<Entry>,
    /// The entries after the index, up to the first that is missing.
    pub entries: Vec<Entry>,
    /// The index that the log is known to have reached.
    pub last_index: u64,
    /// Whether corruption follows the last intact entry, so that the log may have gone further.
    pub has_corrupted_end: bool,
    commit: u64,
}

impl Salvage {
    /// Reads the entries after the index `after`, and up to `look_back` earlier ones. A segment
    /// that cannot be read counts as corrupted.
    ///
    /// # Errors
    /// If the directory cannot be listed, or has no segment.
    pub fn read<D: Disk>(disk: &D, dir: &Path, after: u64, look_back: u64) -> Result<Self, Error> {
        let first_index = after.saturating_sub(look_back);
        let segments = names::segments(disk, dir)?;
        let start = segments.iter().rposition(|name| name.index <= first_index).unwrap_or(0);
        let mut salvage = Self::default();
        let mut crc = None;
        for name in &segments[start..] {
            let bytes = read_file(disk, &dir.join(name.to_string())).unwrap_or_default();
            let mut scanner = Scanner::new(&bytes, crc);
            let mut is_blank = true;
            while let Some(finding) = scanner.next() {
                is_blank = false;
                // Nothing verifies the first record after unreadable bytes.
                let is_verified =
                    |record: &Record<'_>| crc.is_some() || record.kind == RecordType::Crc;
                let intact =
                    finding.record.filter(|it| finding.damage.is_none() && is_verified(it));
                if intact.and_then(|record| salvage.add(record, first_index, after)).is_none() {
                    salvage.has_corrupted_end = true;
                }
                crc = scanner.crc();
            }
            salvage.has_corrupted_end |= is_blank;
        }
        salvage.last_index = salvage.last_index.max(salvage.commit);
        Ok(salvage)
    }

    /// Returns `None` for a record that no member writes. The checksum does not cover its type.
    fn add(&mut self, record: Record<'_>, first_index: u64, after: u64) -> Option<()> {
        let is_term = |term: u64| (1..=TERM_MAX).contains(&term);
        match record.kind {
            RecordType::Entry => {
                let entry = Entry::decode_slice(record.data).ok().filter(|it| is_term(it.term))?;
                // Terms never decrease within a log.
                let mut known = self.earlier.iter().chain(&self.entries);
                if known.rfind(|it| it.index < entry.index).is_some_and(|it| it.term > entry.term) {
                    return None;
                }
                self.add_entry(entry, first_index, after);
            }
            RecordType::State => {
                let state = HardState::decode_slice(record.data).ok();
                self.commit = state.filter(|it| is_term(it.term) || it.is_empty())?.commit;
            }
            RecordType::Snapshot => self.add_snapshot(SnapshotRecord::decode(record.data).ok()?),
            RecordType::Metadata => self.metadata = Some(Metadata::decode(record.data).ok()?),
            RecordType::Crc => {}
        }
        Some(())
    }

    fn add_entry(&mut self, entry: Entry, first_index: u64, after: u64) {
        let follows_corruption = std::mem::take(&mut self.has_corrupted_end);
        self.last_index = entry.index;
        self.drop_from(entry.index);
        if entry.index <= after {
            self.earlier.extend((entry.index >= first_index).then_some(entry));
            return;
        }
        let previous = self.entries.last();
        // The corrupted records may have had a new leader's entries in place of the last ones.
        let may_be_replaced = |last: &Entry| {
            follows_corruption && last.term != entry.term && last.index > self.commit
        };
        if previous.map_or(after, |last| last.index) == entry.index - 1
            && !previous.is_some_and(may_be_replaced)
        {
            self.entries.push(entry);
        }
    }

    /// A leader's snapshot that contradicts the log replaces the entries that are not committed.
    fn add_snapshot(&mut self, snapshot: SnapshotRecord) {
        let contradicts = |it: &Entry| it.index == snapshot.index && it.term != snapshot.term;
        if self.earlier.iter().chain(&self.entries).any(contradicts) {
            self.drop_from(self.commit.saturating_add(1));
        }
        self.snapshots.push(snapshot);
    }

    fn drop_from(&mut self, index: u64) {
        for entries in [&mut self.earlier, &mut self.entries] {
            entries.truncate(entries.partition_point(|entry| entry.index < index));
        }
    }
}

fn read_file<D: Disk>(disk: &D, path: &Path) -> std::io::Result<Vec<u8>> {
    let file = disk.open(path, Open::Read)?;
    let mut bytes = vec![0; file.len()? as usize];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(bytes)
}
