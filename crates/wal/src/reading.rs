//! Reads a WAL once, both to inspect it and to open it.

use std::path::Path;

use platform::{Disk, File};
use raft::EntryId;

use crate::decoder::{Decoder, SegmentSource};
use crate::names::{self, SegmentName};
use crate::replay::{self, Replayer};
use crate::{Error, Replay, SnapshotRecord};

/// The contents of a WAL after a snapshot, and the position at which they end.
/// [`Wal::open_after`](crate::Wal::open_after) continues from there.
#[derive(Debug)]
pub struct Reading {
    pub(crate) start_snapshot: SnapshotRecord,
    pub(crate) replayer: Replayer,
    /// Whether the snapshot's record lies before the segment that has its index in the name. etcd
    /// gives a segment too low a name if it has restarted without an entry at that index.
    pub(crate) is_record_earlier: bool,
    /// The segments that were read.
    names: Vec<SegmentName>,
    /// The end of the last valid record in the last of them.
    pub(crate) offset: u64,
    /// The checksum up to there.
    pub(crate) crc: u32,
}

impl Reading {
    /// One that has read nothing yet.
    #[must_use]
    pub fn new(start_snapshot: &SnapshotRecord) -> Self {
        Self {
            start_snapshot: start_snapshot.clone(),
            replayer: Replayer::default(),
            is_record_earlier: false,
            names: Vec::new(),
            offset: 0,
            crc: 0,
        }
    }

    /// Reads like [`open_for_read`](crate::open_for_read).
    ///
    /// # Errors
    /// As [`Wal::open`](crate::Wal::open).
    pub fn at<D: Disk>(
        disk: &D,
        dir: &Path,
        start_snapshot: &SnapshotRecord,
    ) -> Result<Self, Error> {
        let read = |reading: Self| {
            let files = replay::open_files(disk, dir, &reading.needed_segments(disk, dir)?)?;
            reading.read_to_end(dir, replay::sources(&files))
        };
        match read(Self::new(start_snapshot)) {
            Err(Error::SnapshotNotFound) => {
                read(Self { is_record_earlier: true, ..Self::new(start_snapshot) })
            }
            result => result,
        }
    }

    /// The segments that have the snapshot's record and the entries after it.
    pub(crate) fn needed_segments<D: Disk>(
        &self,
        disk: &D,
        dir: &Path,
    ) -> Result<Vec<SegmentName>, Error> {
        if self.is_record_earlier {
            names::newest_segments(disk, dir)
        } else {
            names::segments_from(disk, dir, self.start_snapshot.index)
        }
    }

    /// Reads from the snapshot that is presumably the newest, and no older segment. Returns the
    /// [valid snapshots](crate::valid_snapshots) in these segments, which end with that one, and
    /// the contents after it.
    ///
    /// Returns `None` if it is not the newest or the WAL cannot be read, and also while the WAL has
    /// its first segment, whose records tell how the cluster began.
    pub fn at_newest<D: Disk>(
        disk: &D,
        dir: &Path,
        snapshot: EntryId,
    ) -> Option<(Vec<SnapshotRecord>, Self)> {
        if names::newest_segments(disk, dir).ok()?.iter().any(|segment| segment.index == 0) {
            return None;
        }
        let EntryId { term, index } = snapshot;
        let reading =
            Self::at(disk, dir, &SnapshotRecord { index, term, conf_state: None }).ok()?;
        // Each segment repeats the hard state, and only later records can abandon a snapshot. So
        // the older segments would not change this result.
        let records = reading.replayer.snapshots.continued();
        let is_newest = records.last().is_some_and(|last| last.index == index);
        is_newest.then_some((records, reading))
    }

    /// The contents after the snapshot.
    #[must_use]
    pub fn replay(&self) -> &Replay {
        &self.replayer.replay
    }

    /// Moves the entries out, and copies the rest of the contents.
    pub fn take_replay(&mut self) -> Replay {
        let entries = std::mem::take(&mut self.replayer.replay.entries);
        Replay { entries, ..self.replayer.replay.clone() }
    }

    /// Reads what is left of `sources`, which begin with the segment of the snapshot. It starts
    /// over unless they are the segments that it has read.
    pub(crate) fn read_to_end<F: File>(
        mut self,
        dir: &Path,
        mut sources: Vec<SegmentSource<'_, F>>,
    ) -> Result<Self, Error> {
        let names: Vec<_> = sources.iter().map(|source| source.name).collect();
        let tail = sources.pop_if(|tail| names == self.names && tail.len >= self.offset);
        let mut decoder = if let Some(tail) = tail {
            let mut decoder = Decoder::new(dir, vec![tail]);
            decoder.resume(self.offset, self.crc);
            decoder
        } else {
            self.replayer = Replayer::default();
            Decoder::new(dir, sources)
        };
        self.replayer.read(&mut decoder, &self.start_snapshot)?;
        Ok(Self { names, offset: decoder.offset(), crc: decoder.crc(), ..self })
    }
}
