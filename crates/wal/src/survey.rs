//! Reads a WAL of any size for inspection, with one entry in memory at a time.
//!
//! Whether an entry counts is known only at the end of the WAL, because a later leader may have
//! overwritten it. So a first pass notes which records count, and further passes read those.

use std::path::{Path, PathBuf};

use platform::{Disk, File};
use raft::Entry;

use crate::decoder::{Decoder, Next};
use crate::record::RecordType;
use crate::replay::{self, ENTRY, OpenSegment, Replayer, Run};
use crate::{Error, Reason, Replay};

/// What [`read_until_damage`](crate::read_until_damage) finds, but with the entries left on disk.
/// The segments stay open, so a running member may append to the WAL and purge it meanwhile.
#[derive(Debug)]
pub struct Survey<F> {
    dir: PathBuf,
    segments: Vec<OpenSegment<F>>,
    summary: Replay,
    runs: Vec<Run>,
}

impl<F: File> Survey<F> {
    /// Reads the WAL after the index `after`. If it is corrupted, the survey covers what comes
    /// before the corruption, and is returned together with the error.
    ///
    /// # Errors
    /// If the segments for this index are missing or cannot be opened.
    pub fn read<D: Disk<File = F>>(
        disk: &D,
        dir: &Path,
        after: u64,
    ) -> Result<(Self, Option<Error>), Error> {
        let segments = replay::open_after(disk, dir, after)?;
        let mut replayer = Replayer::without_entries();
        let corruption = replayer.read_until_damage(dir, &segments, after);
        let Replayer { replay: summary, runs, .. } = replayer;
        Ok((Self { dir: dir.to_owned(), segments, summary, runs }, corruption))
    }

    /// The contents of the WAL, without its entries.
    #[must_use]
    pub fn summary(&self) -> &Replay {
        &self.summary
    }

    /// The number of entries. Their indexes follow `after` without gaps.
    #[must_use]
    pub fn entry_count(&self) -> u64 {
        self.runs.last().map_or(0, Run::end)
    }

    /// Reads the entries again. An item is an error if the disk fails or a segment has changed.
    pub fn entries(&self) -> impl Iterator<Item = Result<Entry, Error>> {
        let mut decoder = Decoder::new(&self.dir, replay::sources(&self.segments));
        let mut records_read = 0;
        let wanted = self.runs.iter().flat_map(|run| run.first_record..run.first_record + run.len);
        wanted.map(move |record| {
            loop {
                match decoder.next()? {
                    Next::Record(RecordType::Entry, data) => {
                        records_read += 1;
                        if records_read > record {
                            let entry = Entry::decode_slice(data);
                            return entry.map_err(|_| decoder.error(Reason::Malformed(ENTRY)));
                        }
                    }
                    Next::Record(..) => {}
                    Next::End | Next::Torn => return Err(decoder.error(Reason::Torn)),
                }
            }
        })
    }
}
