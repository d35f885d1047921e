//! Finds the writes that a WAL can add to a database, also if no member would start on the two.
//!
//! As in a forced start, all entries count. The commit index on disk lags behind, so any entry
//! after it may have been acknowledged.

use std::ops::Range;
use std::path::{Path, PathBuf};

use backend::{ConsistentIndex, Reader};
use bolt::ReadTx;
use platform::Disk;
use raft::{Entry, EntryId};
use wal::Salvage;

use super::{Refusal, SEARCHED_ENTRIES, Survey};
use crate::DataDir;
use crate::boot::{check_all_pages, marker_of};
use crate::pairing::Database;

/// What the files around a database add to it, and what is left out.
#[derive(Debug, Default)]
pub struct Rescue {
    /// A leader's database with later data, which takes the place of the given one.
    pub received: Option<PathBuf>,
    /// The entries to apply.
    pub entries: Vec<Entry>,
    /// Why no member would start on the files.
    pub refusal: Option<Refusal>,
    /// The indexes of the entries that the log has had, and that cannot be applied.
    pub left_out: Range<u64>,
    /// Whether the log may have had further entries, of which nothing is known.
    pub is_end_unknown: bool,
}

impl Rescue {
    /// Reads the files in `dir`, which must have a WAL, as if they had this database.
    pub fn find<D: Disk>(dir: &DataDir<D>, database: &ReadTx) -> Self {
        let verdict = Survey::with_database(dir, Ok(Some(database.clone()))).verdict();
        let refusal = match verdict.map(super::Accepted::unapplied_entries) {
            Ok(Ok(entries)) => return Self { entries, ..Self::default() },
            Ok(Err(path)) => match open_intact(dir, &path) {
                Ok(received) => return Self { received: Some(path), ..Self::find(dir, &received) },
                Err(error) => error.into(),
            },
            // etcd has applied all entries of the WAL, and more.
            Err(Refusal::NeedsEtcd { .. }) => return Self::default(),
            Err(refusal @ (Refusal::Foreign(_) | Refusal::Newer(_))) => return Self::none(refusal),
            Err(refusal) => refusal,
        };
        match Self::salvage(dir, database) {
            Ok(rescue) => Self { refusal: Some(refusal), ..rescue },
            Err(refusal) => Self::none(refusal),
        }
    }

    fn none(refusal: Refusal) -> Self {
        Self { refusal: Some(refusal), is_end_unknown: true, ..Self::default() }
    }

    fn salvage<D: Disk>(dir: &DataDir<D>, file: &ReadTx) -> Result<Self, Refusal> {
        let ConsistentIndex { index, term } = ConsistentIndex::of_file(file)?;
        let database = Database::read(Reader::of_file(file.clone()), EntryId { term, index })?;
        let salvage = Salvage::read(&dir.disk, &dir.wal_dir, index, SEARCHED_ENTRIES)?;
        let is_continued = database.is_continued_by(dir, &salvage).map_err(Refusal::Foreign)?;
        // No entry has the bump of a forced start, on which the later ones depend.
        let usable = |entry: &Entry| is_continued && marker_of(entry).is_none();
        let entries = Vec::from_iter(salvage.entries.into_iter().take_while(usable));
        let reached = entries.last().map_or(index, |entry| entry.index);
        Ok(Self {
            entries,
            left_out: reached.saturating_add(1)..salvage.last_index.saturating_add(1),
            is_end_unknown: salvage.has_corrupted_end || salvage.last_index < index,
            ..Self::default()
        })
    }
}

fn open_intact<D: Disk>(dir: &DataDir<D>, path: &Path) -> Result<ReadTx, bolt::Error> {
    let file = bolt::open_read_only(&dir.disk, path)?;
    check_all_pages(&Reader::of_file(file.clone()))?;
    Ok(file)
}
