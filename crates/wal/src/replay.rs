//! Replays the WAL.

use std::path::Path;

use known_bugs::known_bug;
use platform::{Disk, Open};
use raft::{Entry, HardState, MemoryStorage, Snapshot};

use crate::decoder::{Decoder, Next, SegmentSource};
use crate::error::IoContext;
use crate::names::{self, SegmentName};
use crate::proto::Fields;
use crate::record::RecordType;
use crate::{Error, Metadata, Reading, Reason, SnapshotRecord};

pub(crate) const ENTRY: &str = "raftpb.Entry";
const HARD_STATE: &str = "raftpb.HardState";
/// Term, vote and commit index.
const HARD_STATE_FIELDS: u64 = 3;
/// The highest plausible term: an election every millisecond would take more than thirty years to
/// reach it. Member IDs, which are hashes, are larger.
pub const TERM_MAX: u64 = 1 << 40;

/// The contents of a WAL after a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replay {
    /// The member that the WAL belongs to.
    pub metadata: Metadata,
    /// The last hard state; empty if the WAL has no hard state. If a torn write has kept entries
    /// without the hard state after them, it has their term, and commits the snapshot before them.
    pub hard_state: HardState,
    /// The entries after the snapshot, without gaps and without those that were overwritten.
    /// Entries above `hard_state.commit` may still be overwritten.
    pub entries: Vec<Entry>,
    /// Whether a torn tail was truncated.
    pub is_repaired: bool,
}

impl Replay {
    /// Returns the storage to start Raft with. `snapshot` is the one that the WAL was opened at, or
    /// an empty one if it was opened at its beginning.
    ///
    /// # Panics
    /// If there is a gap between the snapshot and the entries.
    pub fn into_storage(self, snapshot: Snapshot) -> MemoryStorage {
        let mut storage = MemoryStorage::new();
        storage.apply_snapshot(snapshot).expect("an empty storage accepts any snapshot");
        storage.append(&self.entries);
        storage.set_hard_state(self.hard_state);
        storage
    }
}

/// Consecutive entries of one term that count, in consecutive entry records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run {
    /// The position of the first one among the entries that count.
    position: u64,
    /// The position of its record among all entry records that were read.
    pub(crate) first_record: u64,
    pub(crate) len: u64,
    term: u64,
}

impl Run {
    pub(crate) fn end(&self) -> u64 {
        self.position + self.len
    }
}

/// Collects the contents of a WAL while it is read.
#[derive(Debug, Default)]
pub(crate) struct Replayer {
    pub(crate) replay: Replay,
    pub(crate) metadata: Option<Vec<u8>>,
    /// Index of the last entry record, even if that entry precedes the snapshot, or of a later
    /// snapshot.
    pub(crate) last_index: u64,
    pub(crate) is_torn: bool,
    /// Whether the hard state in `replay` is newer than the last one on disk.
    pub(crate) is_state_completed: bool,
    pub(crate) snapshots: RecordedSnapshots,
    is_snapshot_found: bool,
    /// The term of the entry at the snapshot's index, if the segments that are read contain it.
    term_at_snapshot: Option<u64>,
    pub(crate) runs: Vec<Run>,
    entry_records: u64,
    /// Whether only `runs` describes the entries, and `replay` gets none.
    drops_entries: bool,
}

impl Replayer {
    pub(crate) fn without_entries() -> Self {
        Self { drops_entries: true, ..Self::default() }
    }

    /// Reads everything after the index `after`, and returns the error that has ended it early.
    pub(crate) fn read_until_damage<F: platform::File>(
        &mut self,
        dir: &Path,
        segments: &[OpenSegment<F>],
        after: u64,
    ) -> Option<Error> {
        let mut decoder = Decoder::new(dir, sources(segments));
        let start_snapshot = SnapshotRecord { index: after, ..SnapshotRecord::default() };
        loop {
            match decoder.next() {
                Ok(Next::Record(RecordType::Snapshot, _)) => {}
                Ok(Next::Record(kind, data)) => {
                    if let Err(reason) = self.record(kind, data, &start_snapshot) {
                        return Some(decoder.error(reason));
                    }
                }
                Ok(Next::End) => return None,
                Ok(Next::Torn) => {
                    self.replay.is_repaired = true;
                    return None;
                }
                Err(error) => return Some(error),
            }
        }
    }

    /// Reads everything after `start_snapshot`, or continues to do so.
    pub(crate) fn read<F: platform::File>(
        &mut self,
        decoder: &mut Decoder<'_, F>,
        start_snapshot: &SnapshotRecord,
    ) -> Result<(), Error> {
        self.is_torn = loop {
            let (kind, data) = match decoder.next()? {
                Next::Record(kind, data) => (kind, data),
                Next::End => break false,
                Next::Torn => break true,
            };
            let result = self.record(kind, data, start_snapshot);
            let result = result.and_then(|()| self.snapshots.record(kind, data));
            result.map_err(|reason| decoder.error(reason))?;
        };
        if !self.is_snapshot_found {
            return Err(Error::SnapshotNotFound);
        }
        self.complete_state(start_snapshot);
        Ok(())
    }

    /// Adds to the hard state what the entries prove of one that a torn write has lost. An empty
    /// hard state without a snapshot stays empty, because it tells that a bootstrap must be redone.
    // DIFF(etcd): etcd starts in a term before that of its last entry.
    fn complete_state(&mut self, start_snapshot: &SnapshotRecord) {
        let stored = self.replay.hard_state;
        let state = &mut self.replay.hard_state;
        if self.snapshots.commit == start_snapshot.index {
            state.commit = state.commit.max(start_snapshot.index);
        }
        if let Some(last) = self.runs.last().filter(|last| last.term > state.term)
            && !state.is_empty()
        {
            state.term = last.term;
            state.vote = raft::NONE;
        }
        self.is_state_completed |= *state != stored;
    }

    fn record(
        &mut self,
        kind: RecordType,
        data: &[u8],
        start_snapshot: &SnapshotRecord,
    ) -> Result<(), Reason> {
        match kind {
            RecordType::Entry => self.entry(data, start_snapshot.index)?,
            RecordType::State => {
                let state = state(data)?;
                if state.term < self.replay.hard_state.term {
                    return Err(Reason::Impossible(HARD_STATE));
                }
                self.replay.hard_state = state;
            }
            RecordType::Metadata => match &self.metadata {
                Some(metadata) if metadata != data => return Err(Reason::MetadataConflict),
                Some(_) => {}
                None => {
                    self.replay.metadata =
                        Metadata::decode(data).map_err(|_| Reason::Malformed("Metadata"))?;
                    self.metadata = Some(data.to_vec());
                }
            },
            RecordType::Snapshot => {
                let snapshot = snapshot(data)?;
                if snapshot.index == start_snapshot.index {
                    if snapshot.term != start_snapshot.term {
                        return Err(Reason::SnapshotMismatch);
                    }
                    self.handle_start_snapshot(start_snapshot.term);
                }
                // The next segment is named after the last index, which may be that of a snapshot.
                self.last_index = self.last_index.max(snapshot.index);
            }
            RecordType::Crc => {}
        }
        Ok(())
    }

    /// Handles the record of the snapshot that the WAL is opened at. If the WAL has an entry of
    /// another term at the snapshot's index, the snapshot came from a leader and replaced a
    /// conflicting Raft log, so the entries after that index are dropped.
    // DIFF(etcd): in etcd, such entries come back.
    fn handle_start_snapshot(&mut self, term: u64) {
        if self.term_at_snapshot.take().is_some_and(|logged_term| logged_term != term) {
            self.truncate(0);
        }
        self.is_snapshot_found = true;
    }

    /// Handles an entry at or before the snapshot's index. Like any other entry, it replaces all
    /// entries from its index on. It can follow a record of the snapshot that a crash has left.
    // DIFF(etcd): in etcd, entries after the snapshot's index come back although an entry before it
    // had replaced them.
    fn entry_before_snapshot(&mut self, entry: &Entry, snapshot_index: u64) {
        self.truncate(0);
        self.term_at_snapshot = if entry.index == snapshot_index { Some(entry.term) } else { None };
    }

    fn entry(&mut self, data: &[u8], snapshot_index: u64) -> Result<(), Reason> {
        let entry = Entry::decode_slice(data).map_err(|_| Reason::Malformed(ENTRY))?;
        // A hard state that is misread as an entry has the ID of a member, the vote, as its term.
        if !(1..=TERM_MAX).contains(&entry.term) {
            return Err(Reason::Impossible(ENTRY));
        }
        self.last_index = entry.index;
        let record = self.entry_records;
        self.entry_records += 1;
        let Some(position) = entry.index.checked_sub(snapshot_index).and_then(|n| n.checked_sub(1))
        else {
            self.entry_before_snapshot(&entry, snapshot_index);
            return Ok(());
        };
        let len = self.runs.last().map_or(0, Run::end);
        if position > len {
            let expected = snapshot_index.saturating_add(len).saturating_add(1);
            return Err(Reason::Gap { index: entry.index, expected });
        }
        // The entry replaces those that another leader had written from this index on.
        self.truncate(position);
        match self.runs.last_mut() {
            Some(run) if run.term > entry.term => return Err(Reason::Impossible(ENTRY)),
            Some(run) if run.term == entry.term && run.first_record + run.len == record => {
                run.len += 1;
            }
            _ => self.runs.push(Run { position, first_record: record, len: 1, term: entry.term }),
        }
        if !self.drops_entries {
            self.replay.entries.push(entry);
        }
        Ok(())
    }

    /// Keeps the first `len` entries.
    fn truncate(&mut self, len: u64) {
        self.replay.entries.truncate(len as usize);
        while self.runs.pop_if(|run| run.position >= len).is_some() {}
        if let Some(run) = self.runs.last_mut() {
            run.len = run.len.min(len - run.position);
        }
    }
}

fn state(data: &[u8]) -> Result<HardState, Reason> {
    let state = HardState::decode_slice(data).map_err(|_| Reason::Malformed(HARD_STATE))?;
    // An entry that is misread as a hard state has its type as the term, which is 0 for a normal
    // entry, and a fourth field if it has data. Misread metadata has the ID of a member as the
    // term.
    let is_plausible = match state.term {
        0 => state == HardState::default(),
        term => term <= TERM_MAX,
    };
    let mut fields = Fields::new(data);
    while let Some((number, _)) = fields.next().map_err(|_| Reason::Malformed(HARD_STATE))? {
        if number > HARD_STATE_FIELDS {
            return Err(Reason::Impossible(HARD_STATE));
        }
    }
    if is_plausible { Ok(state) } else { Err(Reason::Impossible(HARD_STATE)) }
}

fn snapshot(data: &[u8]) -> Result<SnapshotRecord, Reason> {
    SnapshotRecord::decode(data).map_err(|_| Reason::Malformed("walpb.Snapshot"))
}

/// A segment that is open for reading.
#[derive(Debug)]
pub(crate) struct OpenSegment<F> {
    name: SegmentName,
    file: F,
    len: u64,
}

/// Opens segments for reading, with their lengths.
pub(crate) fn open_files<D: Disk>(
    disk: &D,
    dir: &Path,
    names: &[SegmentName],
) -> Result<Vec<OpenSegment<D::File>>, Error> {
    let open = |&name: &SegmentName| {
        let path = dir.join(name.to_string());
        let file = disk.open(&path, Open::Read).context("open", &path)?;
        let len = platform::File::len(&file).context("stat", &path)?;
        Ok(OpenSegment { name, file, len })
    };
    names.iter().map(open).collect()
}

pub(crate) fn sources<F>(files: &[OpenSegment<F>]) -> Vec<SegmentSource<'_, F>> {
    files
        .iter()
        .map(|OpenSegment { name, file, len }| SegmentSource { name: *name, file, len: *len })
        .collect()
}

/// Reads a WAL that another process may be writing: takes no lock, changes nothing, and treats a
/// torn tail as the end.
///
/// # Errors
/// As [`Wal::open`](crate::Wal::open).
pub fn open_for_read<D: Disk>(
    disk: &D,
    dir: &Path,
    start_snapshot: &SnapshotRecord,
) -> Result<Replay, Error> {
    Ok(Reading::at(disk, dir, start_snapshot)?.replayer.replay)
}

/// Like [`open_for_read`], but reads the entries after any index, whether it has a snapshot or not.
/// If the WAL is corrupted, it returns what comes before the corruption, together with the error.
///
/// # Errors
/// If the segments for this index are missing or cannot be opened.
pub fn read_until_damage<D: Disk>(
    disk: &D,
    dir: &Path,
    after: u64,
) -> Result<(Replay, Option<Error>), Error> {
    let mut replayer = Replayer::default();
    let corruption = replayer.read_until_damage(dir, &open_after(disk, dir, after)?, after);
    Ok((replayer.replay, corruption))
}

/// Opens the segments that have the entries after an index.
pub(crate) fn open_after<D: Disk>(
    disk: &D,
    dir: &Path,
    after: u64,
) -> Result<Vec<OpenSegment<D::File>>, Error> {
    // The first wanted entry may be the one that gives the oldest segment its name.
    let names = match names::segments_from(disk, dir, after) {
        Ok(names) => names,
        Err(_) => names::segments_from(disk, dir, after.saturating_add(1))?,
    };
    open_files(disk, dir, &names)
}

/// Visits the entries of the segment that continues after the index `after`, and of all later
/// segments, in the order in which they were written. That includes entries that were overwritten.
/// If the WAL does not reach back so far, it begins at the oldest segment. Unlike
/// [`read_until_damage`], it keeps no entry in memory.
///
/// # Errors
/// If the disk fails or the WAL is corrupted. The entries before that place have been visited.
pub fn visit_entries<D: Disk>(
    disk: &D,
    dir: &Path,
    after: u64,
    mut visit: impl FnMut(Entry),
) -> Result<(), Error> {
    let names =
        names::segments_from(disk, dir, after).or_else(|_| names::newest_segments(disk, dir))?;
    let files = open_files(disk, dir, &names)?;
    let mut decoder = Decoder::new(dir, sources(&files));
    loop {
        match decoder.next()? {
            Next::Record(RecordType::Entry, data) => match Entry::decode_slice(data) {
                Ok(entry) => visit(entry),
                Err(_) => return Err(decoder.error(Reason::Malformed(ENTRY))),
            },
            Next::Record(..) => {}
            Next::End | Next::Torn => return Ok(()),
        }
    }
}

/// Returns the snapshots recorded in a WAL, in the order of their indexes, up to its last commit
/// index. Only for these is it certain that the WAL continues from them.
///
/// If a crash has come between a snapshot's record and its hard state, the log may have gone on
/// without that snapshot, even in another cluster after etcd's `--force-new-cluster`. Such a record
/// is left out, unless the WAL cannot be read from any other.
///
/// DIFF(etcd): etcd starts from it once the commit index has passed it. etcd 3.7 also starts from
/// the record that was written last, although it can write an older snapshot after a leader's.
///
/// If the next record is the entry after the snapshot, the log has gone on from that snapshot. It
/// then counts as committed, although a torn write has lost the hard state.
///
/// DIFF(etcd): etcd ignores it, and finds a gap or continues a log that the snapshot had replaced.
///
/// # Errors
/// If the disk fails or the WAL is corrupted other than by a torn tail.
pub fn valid_snapshots<D: Disk>(disk: &D, dir: &Path) -> Result<Vec<SnapshotRecord>, Error> {
    let snapshots = recorded_snapshots(disk, dir, &names::newest_segments(disk, dir)?)?;
    let continued = snapshots.continued();
    let has_segment = |record: &SnapshotRecord| snapshots.lowest_segment_index <= record.index;
    Ok(if continued.last().is_some_and(has_segment) {
        continued
    } else {
        snapshots.committed(|_| true)
    })
}

/// A snapshot record, which may not be committed.
#[derive(Debug)]
pub(crate) struct RecordedSnapshot {
    pub(crate) record: SnapshotRecord,
    /// Whether an entry that it covers was written after it, before it was committed.
    is_abandoned: bool,
}

/// Collects the snapshot records of a WAL while it is read.
#[derive(Debug, Default)]
pub(crate) struct RecordedSnapshots {
    /// In the order in which they were written.
    pub(crate) all: Vec<RecordedSnapshot>,
    /// The positions in `all` of the records that are above the commit index.
    uncommitted: Vec<usize>,
    /// The last commit index, or the index of a snapshot that the entries after it continue.
    commit: u64,
    /// Whether the last record was that of a snapshot.
    is_after_snapshot: bool,
    /// The lowest index in the names of the segments. An older snapshot lacks its entries.
    lowest_segment_index: u64,
}

impl RecordedSnapshots {
    fn record(&mut self, kind: RecordType, data: &[u8]) -> Result<(), Reason> {
        let is_after_snapshot =
            std::mem::replace(&mut self.is_after_snapshot, kind == RecordType::Snapshot);
        match kind {
            RecordType::Snapshot => {
                let record = snapshot(data)?;
                if record.index > self.commit {
                    self.uncommitted.push(self.all.len());
                }
                self.all.push(RecordedSnapshot { record, is_abandoned: false });
            }
            RecordType::State => self.set_commit(state(data)?.commit),
            RecordType::Entry => {
                if is_after_snapshot && !known_bug!("torn-write-loses-snapshot") {
                    self.commit_if_continued_by(data);
                }
                for position in &self.uncommitted {
                    let snapshot = &mut self.all[*position];
                    let is_covered = |entry: Entry| entry.index <= snapshot.record.index;
                    snapshot.is_abandoned =
                        snapshot.is_abandoned || Entry::decode_slice(data).is_ok_and(is_covered);
                }
            }
            RecordType::Metadata | RecordType::Crc => {}
        }
        Ok(())
    }

    /// Commits the last snapshot if this entry is its successor.
    fn commit_if_continued_by(&mut self, entry: &[u8]) {
        if let Some(RecordedSnapshot { record, .. }) = self.all.last()
            && let Ok(entry) = Entry::decode_slice(entry)
            && entry.index.checked_sub(1) == Some(record.index)
            && entry.term >= record.term
        {
            self.set_commit(self.commit.max(record.index));
        }
    }

    fn set_commit(&mut self, commit: u64) {
        self.commit = commit;
        self.uncommitted.retain(|position| self.all[*position].record.index > commit);
    }

    /// The committed records that are wanted, in the order of their indexes.
    fn committed(&self, is_wanted: impl Fn(&RecordedSnapshot) -> bool) -> Vec<SnapshotRecord> {
        let committed = self.all.iter().filter(|snapshot| snapshot.record.index <= self.commit);
        let wanted = committed.filter(|snapshot| is_wanted(snapshot));
        let mut records: Vec<_> = wanted.map(|snapshot| snapshot.record.clone()).collect();
        records.sort_by_key(|record| record.index);
        records
    }

    /// The committed records that are not abandoned, in the order of their indexes.
    pub(crate) fn continued(&self) -> Vec<SnapshotRecord> {
        self.committed(|snapshot| !snapshot.is_abandoned)
    }
}

/// Returns the snapshot records in these segments of a WAL.
pub(crate) fn recorded_snapshots<D: Disk>(
    disk: &D,
    dir: &Path,
    segments: &[SegmentName],
) -> Result<RecordedSnapshots, Error> {
    let files = open_files(disk, dir, segments)?;
    let mut decoder = Decoder::new(dir, sources(&files));
    let lowest_segment_index = files.iter().map(|file| file.name.index).min().unwrap_or(0);
    let mut snapshots = RecordedSnapshots { lowest_segment_index, ..RecordedSnapshots::default() };
    while let Next::Record(kind, data) = decoder.next()? {
        snapshots.record(kind, data).map_err(|reason| decoder.error(reason))?;
    }
    Ok(snapshots)
}
