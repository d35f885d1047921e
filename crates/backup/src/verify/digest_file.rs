//! Finds where a base contradicts the segments. One of them then came from a corrupted member.
//!
//! The *digest file* is a scratch file with a digest of each change in the segments. So the
//! segments are read once for all bases, and memory does not grow with them.

use std::io::{BufRead, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::path::Path;

use bolt::ReadTx;
use mvcc::Rev;
use platform::fs::{File, Stat as _};

use crate::format::fingerprint;
use crate::{Change, Result, Revision, hash, local_db};

const RECORD_BYTES: u64 = 24;
/// From this many revisions on, a search is faster than reading their records.
const SKIP_MIN: i64 = 1024;

pub(super) struct DigestFile {
    /// A revision, a sub-revision and a digest for each change, in order.
    file: BufWriter<File>,
    last: i64,
}

impl DigestFile {
    pub(super) fn new(work_dir: &Path) -> Result<Self> {
        Ok(Self { file: BufWriter::new(local_db::scratch_file(work_dir)?), last: 0 })
    }

    /// Adds the revisions that are later than all before.
    pub(super) fn append(&mut self, revisions: &[Revision]) -> Result {
        for revision in revisions.iter().filter(|revision| revision.number > self.last) {
            for (change, sub) in revision.changes.iter().zip(0..) {
                let record = [revision.number, sub, digest(change)];
                self.file.write_all(record.map(i64::to_le_bytes).as_flattened())?;
            }
        }
        self.last = revisions.last().map_or(0, |last| last.number).max(self.last);
        Ok(())
    }

    /// Decodes all records of the database of a base at `revision`. Returns the first revision in
    /// which a change differs from the digest file's, or is on one side only although no compaction
    /// explains that.
    pub(super) fn first_mismatch(
        &mut self,
        database: &ReadTx,
        revision: i64,
    ) -> Result<Option<i64>> {
        self.file.flush()?;
        let mut digests = BufReader::new(self.file.get_ref());
        digests.rewind()?;
        let compact_revision = hash::compact_revision(database)?;
        let mut next_digest = read(&mut digests)?;
        // The revision of the last record before `next_digest`.
        let mut previous_revision = None;
        let mut first_mismatch = None;
        local_db::scan(database, |record| {
            let Some(change) = record.change(database)? else { return Ok(()) };
            // Otherwise each base would cost as much as the whole history before it.
            let needed = record.rev.main.min(compact_revision);
            if next_digest.is_some_and(|(rev, _)| needed.saturating_sub(rev.main) >= SKIP_MIN) {
                skip_to(&mut digests, needed)?;
                next_digest = read(&mut digests)?;
            }
            // These changes are only in the segments.
            while let Some((rev, _)) = next_digest.filter(|(rev, _)| *rev < record.rev) {
                if rev.main > compact_revision {
                    first_mismatch.get_or_insert(rev.main);
                }
                previous_revision = Some(rev.main);
                next_digest = read(&mut digests)?;
            }
            let differs = match next_digest.filter(|(rev, _)| *rev == record.rev) {
                Some((rev, expected)) => {
                    previous_revision = Some(rev.main);
                    next_digest = read(&mut digests)?;
                    expected != digest(&change)
                }
                // The change is only in the base. That counts if the segments have its revision.
                None => {
                    previous_revision == Some(record.rev.main) && record.rev.main > compact_revision
                }
            };
            if differs {
                first_mismatch.get_or_insert(record.rev.main);
            }
            Ok(())
        })?;
        let missing_from_base = next_digest
            .map(|(rev, _)| rev.main)
            .filter(|main| compact_revision < *main && *main <= revision);
        Ok(first_mismatch.or(missing_from_base))
    }
}

/// Moves ahead to the first record of `revision` or a later one.
fn skip_to(records: &mut BufReader<&File>, revision: i64) -> Result {
    let mut low = records.stream_position()? / RECORD_BYTES;
    let mut high = records.get_ref().stat()?.len() / RECORD_BYTES;
    while low < high {
        let middle = low.midpoint(high);
        records.seek(SeekFrom::Start(middle * RECORD_BYTES))?;
        if read(records)?.is_some_and(|(rev, _)| rev.main < revision) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    records.seek(SeekFrom::Start(low * RECORD_BYTES))?;
    Ok(())
}

fn read(records: &mut BufReader<&File>) -> Result<Option<(Rev, i64)>> {
    if records.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let mut record = [[0; 8]; 3];
    records.read_exact(record.as_flattened_mut())?;
    let [main, sub, digest] = record.map(i64::from_le_bytes);
    Ok(Some((Rev { main, sub }, digest)))
}

fn digest(change: &Change) -> i64 {
    let fingerprint = fingerprint(std::slice::from_ref(change));
    i64::from_le_bytes(*fingerprint.first_chunk().expect("a SHA-256"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skip_ends_at_the_first_change_of_a_revision() -> Result {
        let mut digests = DigestFile::new(&std::env::temp_dir())?;
        let revision = |number| Revision {
            number,
            changes: vec![Change::default(); 3],
            ..Revision::default()
        };
        digests.append(&[2, 3, 7, 8].map(revision))?;
        digests.file.flush()?;
        let mut records = BufReader::new(digests.file.get_ref());
        records.rewind()?;
        for (target, expected_first) in [(3, Some(3)), (5, Some(7)), (9, None)] {
            skip_to(&mut records, target)?;
            assert_eq!(
                read(&mut records)?.map(|(rev, _)| rev),
                expected_first.map(|main| Rev { main, sub: 0 })
            );
        }
        Ok(())
    }
}
