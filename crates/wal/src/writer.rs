//! The WAL writer.

mod rewrite;

use std::path::{Path, PathBuf};

use known_bugs::known_bug;
use platform::{Disk, File, Open};
use raft::{Entry, HardState};

use crate::decoder::{SECTOR_BYTES, SegmentSource};
use crate::error::IoContext;
use crate::names::{self, SegmentName};
use crate::record::Encoder;
use crate::{Error, Metadata, Reading, Replay, SnapshotRecord};

/// Space preallocated for a segment. When a segment reaches this size, the WAL continues in the
/// next one.
pub const SEGMENT_BYTES: u64 = 64_000_000;
/// The alternating temporary names of segments whose headers are not yet durable.
pub const PREPARED_NAMES: [&str; 2] = ["0.tmp", "1.tmp"];
/// A short segment has the usual size divided by this.
const SHORT_SEGMENT_DIVISOR: u64 = 8;
/// A write buffer that has grown beyond this size is shrunk after use.
const RETAINED_BUFFER_BYTES: usize = 4 << 20;

const FILE_MODE: u32 = 0o600;
const DIR_MODE: u32 = 0o700;

/// Options of a WAL.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Size of a segment in bytes; other than [`SEGMENT_BYTES`] only in tests.
    pub segment_bytes: u64,
    /// Whether fsyncs are skipped (`--unsafe-no-fsync`).
    pub unsafe_no_fsync: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self { segment_bytes: SEGMENT_BYTES, unsafe_no_fsync: false }
    }
}

/// A WAL open for appending. Dropping it closes the files and fsyncs nothing.
///
/// After a write method fails, the on-disk state is unknown: all later calls fail with
/// [`Error::Poisoned`], and the member must stop and replay.
#[derive(Debug)]
pub struct Wal<D: Disk> {
    disk: D,
    dir: PathBuf,
    options: Options,
    /// The encoded metadata, which is written in the header of each segment.
    metadata: Vec<u8>,
    /// The last hard state written, which is repeated at the start of the next segment.
    state: HardState,
    /// Index of the last entry, or of a snapshot beyond it.
    last_index: u64,
    /// The newest snapshot that a restart would find in the WAL.
    snapshot_index: u64,
    /// The snapshot that the WAL was opened at, if the segments' names do not lead to its record.
    misplaced_snapshot: Option<u64>,
    /// A newer snapshot that is recorded, but which a restart would ignore, because the commit
    /// index on disk is below it.
    uncommitted_snapshot: Option<u64>,
    /// The argument of a [`Wal::release`] that waits for that snapshot.
    pending_release: Option<u64>,
    /// The locked segments, oldest first. Invariant: there is at least one, and the last one is
    /// written to.
    segments: Vec<Segment<D::File>>,
    /// End of the bytes written to the last segment.
    offset: u64,
    /// The bytes that are preallocated for the last segment.
    preallocated_bytes: u64,
    /// The bytes to preallocate for the next segment, from [`Wal::defer_next`] until
    /// [`Wal::prepare_next`].
    deferred_bytes: Option<u64>,
    /// The records that are encoded but not yet written.
    encoder: Encoder,
    prepared_segment: Option<PreparedSegment<D::File>>,
    /// How many files were prepared. Their names alternate, as the previous file may not have been
    /// renamed yet.
    prepared_count: u64,
    bytes_written: u64,
    is_poisoned: bool,
}

#[derive(Debug)]
struct Segment<F> {
    name: SegmentName,
    file: F,
}

/// A file that will be the next segment.
#[derive(Debug)]
struct PreparedSegment<F> {
    path: PathBuf,
    file: F,
    preallocated_bytes: u64,
}

impl<D: Disk> Wal<D> {
    /// Creates a WAL in `dir`, which may already exist; other files in it are kept. The first
    /// segment is renamed into place once its header is on disk, so that a crash leaves either a
    /// complete WAL or none.
    ///
    /// # Errors
    /// [`Error::Exists`] if there is one already; or the disk fails.
    // DIFF(etcd): etcd builds the WAL in a temporary directory, removes `dir` with everything in
    // it, and renames the new directory.
    pub fn create(
        disk: D,
        dir: &Path,
        metadata: &Metadata,
        options: Options,
    ) -> Result<Self, Error> {
        if names::exists(&disk, dir)? {
            return Err(Error::Exists(dir.to_owned()));
        }
        disk.create_dir_all(dir, DIR_MODE).context("create", dir)?;
        let tmp = dir.join(prepared_name(0));
        let file = new_file(&disk, &tmp, options.segment_bytes)?;
        // Another process may have created a WAL before this one had the lock.
        if names::exists(&disk, dir)? {
            return Err(Error::Exists(dir.to_owned()));
        }
        let mut encoder = Encoder { crc: 0, buf: Vec::new() };
        let metadata = metadata.encode();
        encoder.crc_record();
        encoder.metadata(&metadata);
        encoder.snapshot(&SnapshotRecord::default());
        let header = std::mem::take(&mut encoder.buf);
        file.write_all_at(&header, 0).context("write", &tmp)?;
        let mut needs_fsync = !options.unsafe_no_fsync;
        if known_bug!("wal-renamed-before-fsync") {
            needs_fsync = false;
        }
        if needs_fsync {
            file.sync_data().context("sync", &tmp)?;
        }
        // A process that finds the segment relies on these, even if this one is killed first.
        disk.sync_parents(dir, usize::MAX).context("sync the parents of", dir)?;
        let name = SegmentName { seq: 0, index: 0 };
        disk.rename(&tmp, &dir.join(name.to_string())).context("rename", &tmp)?;
        disk.sync_dir(dir).context("sync", dir)?;
        Ok(Self {
            disk,
            dir: dir.to_owned(),
            options,
            metadata,
            state: HardState::default(),
            last_index: 0,
            snapshot_index: 0,
            misplaced_snapshot: None,
            uncommitted_snapshot: None,
            pending_release: None,
            segments: vec![Segment { name, file }],
            offset: header.len() as u64,
            preallocated_bytes: options.segment_bytes,
            deferred_bytes: None,
            encoder,
            prepared_segment: None,
            prepared_count: 0,
            bytes_written: header.len() as u64,
            is_poisoned: false,
        })
    }

    /// Opens the WAL at a snapshot that was recorded in it (`SnapshotRecord::default()` for its
    /// beginning), reads all that follows and truncates a torn tail.
    ///
    /// # Errors
    /// If the disk fails, another process has locked the WAL, there is no record of the snapshot,
    /// or the WAL is corrupted in a way that no crash explains. Nothing is changed then.
    pub fn open(
        disk: D,
        dir: &Path,
        start_snapshot: &SnapshotRecord,
        options: Options,
    ) -> Result<(Self, Replay), Error> {
        Self::open_after(disk, dir, Reading::new(start_snapshot), options)
    }

    /// Like [`Wal::open`], but reads only what follows the end of `reading`.
    ///
    /// # Errors
    /// As [`Wal::open`].
    #[doc(hidden)]
    pub fn open_after(
        disk: D,
        dir: &Path,
        reading: Reading,
        options: Options,
    ) -> Result<(Self, Replay), Error> {
        let mut segments = Vec::new();
        let mut segment_lens = Vec::new();
        for name in reading.needed_segments(&disk, dir)? {
            let path = dir.join(name.to_string());
            let file = disk.open(&path, Open::ReadWrite).context("open", &path)?;
            if !file.try_lock().context("lock", &path)? {
                return Err(Error::Locked(path));
            }
            segment_lens.push(file.len().context("stat", &path)?);
            segments.push(Segment { name, file });
        }
        let sources = segments.iter().zip(&segment_lens);
        let sources =
            sources.map(|(s, &len)| SegmentSource { name: s.name, file: &s.file, len }).collect();
        let Reading { start_snapshot, mut replayer, is_record_earlier, offset, crc, .. } =
            reading.read_to_end(dir, sources)?;

        let tail = segments.last().expect("a log has a segment");
        let path = dir.join(tail.name.to_string());
        let len = segment_lens.last().copied().unwrap_or(0);
        let mut preallocated_bytes = offset;
        if replayer.is_torn {
            save_broken_copy(&disk, &path, &tail.file, len)?;
            tail.file.set_len(offset).context("truncate", &path)?;
            tail.file.sync_all().context("sync", &path)?;
            replayer.replay.is_repaired = true;
        } else {
            // Records of a write that was never fsynced may follow the end. They are truncated,
            // because they would look like corruption once they are partly overwritten.
            tail.file.set_len(offset).context("truncate", &path)?;
            // Another process may have used the space meanwhile. Preallocation is optional.
            match tail.file.preallocate(len) {
                Ok(()) => preallocated_bytes = len,
                Err(error) if platform::is_disk_full(&error) => {}
                Err(error) => return Err(error).context("preallocate", &path),
            }
        }
        if !options.unsafe_no_fsync {
            // The truncation, too, must be on disk before anything is written in its place.
            sync_inherited(&disk, dir, &segments)?;
        }
        let mut wal = Self {
            disk,
            dir: dir.to_owned(),
            options,
            metadata: replayer.metadata.unwrap_or_default(),
            state: replayer.replay.hard_state,
            last_index: replayer.last_index,
            snapshot_index: start_snapshot.index,
            misplaced_snapshot: is_record_earlier.then_some(start_snapshot.index),
            uncommitted_snapshot: None,
            pending_release: None,
            segments,
            offset,
            preallocated_bytes,
            deferred_bytes: None,
            encoder: Encoder { crc, buf: Vec::new() },
            prepared_segment: None,
            prepared_count: 0,
            bytes_written: 0,
            is_poisoned: false,
        };
        if replayer.is_state_completed {
            // Later records rely on it, and etcd does not complete a hard state.
            wal.save(&replayer.replay.hard_state, &[], true)?;
        }
        Ok((wal, replayer.replay))
    }

    /// Appends entries and then the hard state, if it is not empty; rolls to the next segment when
    /// this one is full.
    ///
    /// With `must_sync`, everything is on disk on return; it must be true if there are entries or
    /// if the term or the vote has changed. Without it, the bytes may stay in memory until the next
    /// fsync.
    ///
    /// A power failure may keep the first entries without the hard state. Where Raft could not
    /// safely restart from that, the save is [atomic](Wal::save_atomically): for entries of a new
    /// term, for a configuration change, and after a snapshot that is not committed yet.
    ///
    /// # Errors
    /// If the disk fails, after which the WAL cannot be used.
    pub fn save(
        &mut self,
        state: &HardState,
        entries: &[Entry],
        must_sync: bool,
    ) -> Result<(), Error> {
        if !state.is_empty() && entries.iter().any(|entry| self.relies_on_next_state(entry)) {
            return self.save_atomically(state, entries);
        }
        self.poison_on_error(|wal| {
            wal.encode(state, entries);
            if wal.is_full() {
                return wal.roll();
            }
            if must_sync {
                return wal.flush_and_sync();
            }
            if wal.encoder.buf.len() > knobs::WAL_PENDING_BYTES_MAX.get() {
                wal.flush()
            } else {
                Ok(())
            }
        })
    }

    /// Whether an entry must not be on disk without the hard state that is saved with it.
    // DIFF(etcd): etcd saves these entries like any others.
    fn relies_on_next_state(&self, entry: &Entry) -> bool {
        // A restart would ignore the snapshot, and find a gap or another log before the entry.
        let mut follows_snapshot = self.uncommitted_snapshot.is_some();
        // A restart would not know that the change before it is committed, and could count a quorum
        // in a configuration that is two changes old.
        let mut is_change = entry.entry_type.is_conf_change();
        let mut is_of_new_term = entry.term > self.state.term;
        if known_bug!("torn-write-loses-snapshot") {
            follows_snapshot = false;
            is_of_new_term = false;
        }
        if known_bug!("torn-write-revives-old-membership") {
            is_change = false;
            is_of_new_term = false;
        }
        follows_snapshot || is_change || is_of_new_term
    }

    /// Like [`Wal::save`] with an fsync, but a power failure keeps either all of it or nothing.
    /// That takes a second fsync.
    ///
    /// # Errors
    /// If the disk fails, after which the WAL cannot be used.
    pub fn save_atomically(&mut self, state: &HardState, entries: &[Entry]) -> Result<(), Error> {
        self.poison_on_error(|wal| {
            wal.encode(state, entries);
            wal.flush_first_sector_last()?;
            if wal.is_full() { wal.roll() } else { wal.flush_and_sync() }
        })
    }

    fn encode(&mut self, state: &HardState, entries: &[Entry]) {
        for entry in entries {
            self.encoder.entry(entry);
            self.last_index = entry.index;
        }
        if !state.is_empty() {
            self.encoder.state(state);
            self.state = *state;
        }
    }

    /// Records that a snapshot was saved, and fsyncs.
    ///
    /// # Errors
    /// [`Error::MissingConfState`]; or the disk fails, after which the WAL cannot be used.
    pub fn save_snapshot(&mut self, snapshot: &SnapshotRecord) -> Result<(), Error> {
        if snapshot.index > 0 && snapshot.conf_state.is_none() {
            return Err(Error::MissingConfState(snapshot.clone()));
        }
        self.poison_on_error(|wal| {
            wal.encoder.snapshot(snapshot);
            wal.last_index = wal.last_index.max(snapshot.index);
            wal.uncommitted_snapshot = wal.uncommitted_snapshot.max(Some(snapshot.index));
            wal.flush_and_sync()
        })
    }

    /// Makes everything that was saved durable.
    ///
    /// # Errors
    /// If the disk fails, after which the WAL cannot be used.
    pub fn sync(&mut self) -> Result<(), Error> {
        self.poison_on_error(Self::flush_and_sync)
    }

    /// Creates the next segment's file and preallocates its space, unless that is already done, so
    /// that switching to it is quick.
    ///
    /// # Errors
    /// If the disk fails, after which the WAL cannot be used.
    pub fn prepare_next(&mut self) -> Result<(), Error> {
        self.deferred_bytes = None;
        self.poison_on_error(|wal| {
            if wal.prepared_segment.is_none() {
                wal.prepared_segment = Some(wal.allocate()?);
            }
            Ok(())
        })
    }

    /// The opposite of [`Wal::prepare_next`], for a disk whose space is scarce. A prepared file is
    /// removed, and the next segment is created only when it is needed. With `is_short` it gets an
    /// eighth of the usual size, so that the WAL can be purged sooner. If preallocation fails, it
    /// is written anyway.
    ///
    /// # Errors
    /// If the disk fails, after which the WAL cannot be used.
    pub fn defer_next(&mut self, is_short: bool) -> Result<(), Error> {
        let bytes = self.options.segment_bytes / if is_short { SHORT_SEGMENT_DIVISOR } else { 1 };
        if self.deferred_bytes.replace(bytes).is_some() {
            return Ok(());
        }
        self.poison_on_error(|wal| {
            wal.prepared_segment = None;
            // A crash may have left a file of either name.
            for path in PREPARED_NAMES.map(|name| wal.dir.join(name)) {
                if wal.disk.exists(&path).context("stat", &path)? {
                    wal.disk.remove(&path).context("remove", &path)?;
                }
            }
            Ok(())
        })
    }

    /// Releases the locks of the segments that are not needed to open the WAL at `index`, so that
    /// [`purge`](crate::purge) may remove them. The last segment that begins before `index` stays
    /// locked. If the durable commit index is below the last recorded snapshot, a restart would
    /// ignore that snapshot, so the release is deferred to the fsync that commits it.
    pub fn release(&mut self, index: u64) {
        if self.uncommitted_snapshot.is_some() {
            self.pending_release = Some(index);
            return;
        }
        let first_newer = self.segments.iter().position(|segment| segment.name.index >= index);
        let mut first_retained = first_newer.unwrap_or(self.segments.len()).saturating_sub(1);
        if known_bug!("needed-wal-segment-purged") {
            first_retained = self.segments.len() - 1;
        }
        self.segments.drain(..first_retained);
    }

    /// Fsyncs, removes the prepared segment and closes all files.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn close(mut self) -> Result<(), Error> {
        self.sync()?;
        if let Some(prepared_segment) = self.prepared_segment.take() {
            self.disk.remove(&prepared_segment.path).context("remove", &prepared_segment.path)?;
        }
        Ok(())
    }

    /// Index of the newest snapshot that a restart would use: the one that the WAL was opened at,
    /// or a later one that the commit index on disk has reached.
    pub fn snapshot_index(&self) -> u64 {
        self.snapshot_index
    }

    /// A restart does not need a segment if the next one has a lower index than this in its name.
    /// It is [`Wal::snapshot_index`], or 0 while that snapshot's record lies before a segment that
    /// etcd has named too low.
    pub fn purge_limit(&self) -> u64 {
        if self.misplaced_snapshot == Some(self.snapshot_index) { 0 } else { self.snapshot_index }
    }

    /// Bytes written through this `Wal`, for the counter `etcd_disk_wal_write_bytes_total`.
    pub fn bytes_written(&self) -> u64 {
        self.bytes_written
    }

    /// Runs an operation that writes, and poisons the WAL if it fails.
    fn poison_on_error(
        &mut self,
        write: impl FnOnce(&mut Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if self.is_poisoned {
            return Err(Error::Poisoned);
        }
        let result = write(self);
        self.is_poisoned = result.is_err();
        result
    }

    fn tail(&self) -> &Segment<D::File> {
        self.segments.last().expect("a log has a segment")
    }

    /// Whether the last segment is full once the encoded records are written.
    fn is_full(&self) -> bool {
        let segment_bytes = self.options.segment_bytes;
        let bytes_max = if self.deferred_bytes.is_some() {
            self.preallocated_bytes.clamp(segment_bytes / SHORT_SEGMENT_DIVISOR, segment_bytes)
        } else {
            segment_bytes
        };
        self.offset + self.encoder.buf.len() as u64 >= bytes_max
    }

    fn tail_path(&self) -> PathBuf {
        self.dir.join(self.tail().name.to_string())
    }

    /// Writes the encoded records to the last segment, without fsyncing it.
    fn flush(&mut self) -> Result<(), Error> {
        self.flush_with(File::write_all_at)
    }

    /// Like [`Wal::flush`], but writes the first sector only when the others are on disk. Until
    /// then the first length is zero, so the WAL ends before these records, also for etcd.
    fn flush_first_sector_last(&mut self) -> Result<(), Error> {
        let first_len = SECTOR_BYTES - self.offset % SECTOR_BYTES;
        let rest = self.encoder.buf.get(first_len as usize..).unwrap_or_default();
        if !rest.is_empty() {
            let written = self.tail().file.write_all_at(rest, self.offset + first_len);
            written.map_err(|err| self.io_error("write", err))?;
            self.sync_data()?;
        }
        self.flush_with(|file, bytes, offset| {
            file.write_all_at(&bytes[..bytes.len().min(first_len as usize)], offset)
        })
    }

    fn flush_and_sync(&mut self) -> Result<(), Error> {
        if self.options.unsafe_no_fsync {
            self.flush()?;
        } else {
            self.flush_with(File::append_for_sync)?;
            self.sync_data()?;
        }
        self.handle_synced();
        Ok(())
    }

    /// Marks a recorded snapshot as usable once a durable hard state has committed it.
    fn handle_synced(&mut self) {
        let commit = self.state.commit;
        let Some(index) = self.uncommitted_snapshot.take_if(|index| *index <= commit) else {
            return;
        };
        self.snapshot_index = self.snapshot_index.max(index);
        if let Some(index) = self.pending_release.take() {
            self.release(index);
        }
    }

    fn flush_with(
        &mut self,
        write: impl FnOnce(&D::File, &[u8], u64) -> std::io::Result<()>,
    ) -> Result<(), Error> {
        if self.encoder.buf.is_empty() {
            return Ok(());
        }
        let written = self.encoder.buf.len() as u64;
        let result = write(&self.tail().file, &self.encoder.buf, self.offset);
        result.map_err(|err| self.io_error("write", err))?;
        self.offset += written;
        self.bytes_written += written;
        self.encoder.buf.clear();
        self.encoder.buf.shrink_to(RETAINED_BUFFER_BYTES);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), Error> {
        if self.options.unsafe_no_fsync {
            return Ok(());
        }
        self.tail().file.sync_data().map_err(|err| self.io_error("sync", err))
    }

    fn io_error(&self, action: &'static str, source: std::io::Error) -> Error {
        Error::Io { action, path: self.tail_path(), source }
    }

    /// Finishes the segment and begins the next one, which is renamed into place when its header is
    /// on disk.
    fn roll(&mut self) -> Result<(), Error> {
        self.roll_with(self.last_index.saturating_add(1), |_| ())?;
        self.handle_synced();
        Ok(())
    }

    /// Like [`Wal::roll`], for a segment with `index` in its name, whose records `encode` adds.
    fn roll_with(&mut self, index: u64, encode: impl FnOnce(&mut Self)) -> Result<(), Error> {
        self.flush()?;
        let end = self.offset;
        self.tail().file.set_len(end).map_err(|err| self.io_error("truncate", err))?;
        self.sync_data()?;

        let PreparedSegment { path, file, preallocated_bytes } = match self.prepared_segment.take()
        {
            Some(prepared_segment) => prepared_segment,
            None => self.allocate()?,
        };
        let name = SegmentName { seq: self.tail().name.seq.saturating_add(1), index };
        self.encoder.crc_record();
        self.encoder.metadata(&self.metadata);
        if !self.state.is_empty() {
            self.encoder.state(&self.state);
        }
        encode(self);
        self.segments.push(Segment { name, file });
        self.offset = 0;
        self.preallocated_bytes = preallocated_bytes;
        self.flush()?;
        self.sync_data()?;
        self.disk.rename(&path, &self.tail_path()).context("rename", &path)?;
        if known_bug!("wal-directory-not-fsynced") {
            return Ok(());
        }
        self.disk.sync_dir(&self.dir).context("sync", &self.dir)
    }

    fn allocate(&mut self) -> Result<PreparedSegment<D::File>, Error> {
        let path = self.dir.join(prepared_name(self.prepared_count));
        self.prepared_count += 1;
        let bytes = self.deferred_bytes.unwrap_or(self.options.segment_bytes);
        let (file, preallocated_bytes) = match new_file(&self.disk, &path, bytes) {
            Err(err) if self.deferred_bytes.is_some() && err.is_disk_full() => {
                (new_file(&self.disk, &path, 0)?, 0)
            }
            other => (other?, bytes),
        };
        Ok(PreparedSegment { path, file, preallocated_bytes })
    }
}

/// Fsyncs everything that was read. A process that was killed, or whose fsync failed, may have left
/// records and file names that are in the page cache but not on disk. This process treats them as
/// stored and other members rely on that, so a power failure must not lose them.
// DIFF(etcd): etcd does not fsync here.
fn sync_inherited<D: Disk>(
    disk: &D,
    dir: &Path,
    segments: &[Segment<D::File>],
) -> Result<(), Error> {
    for segment in segments {
        let path = dir.join(segment.name.to_string());
        segment.file.sync_all().context("sync", &path)?;
    }
    disk.sync_dir_if_possible(dir).context("sync", dir)?;
    disk.sync_parents(dir, 1).context("sync the parent of", dir)
}

/// Returns the temporary name that a segment has until its header is on disk. `count` is the number
/// of segments prepared before it.
fn prepared_name(count: u64) -> &'static str {
    PREPARED_NAMES[(count % 2) as usize]
}

/// Creates a locked, empty file and preallocates `bytes` bytes for it.
fn new_file<D: Disk>(disk: &D, path: &Path, bytes: u64) -> Result<D::File, Error> {
    let file = disk.open(path, Open::Create(FILE_MODE)).context("create", path)?;
    let is_locked = file.try_lock().context("lock", path)?;
    if !is_locked || !disk.is_same_file(&file, path).context("stat", path)? {
        return Err(Error::Locked(path.to_owned()));
    }
    // Only now is it certain that the file is no other process's.
    disk.open(path, Open::Truncate(FILE_MODE)).context("truncate", path)?;
    file.preallocate(bytes).context("preallocate", path)?;
    Ok(file)
}

/// Copies a segment to `<name>.broken` before its tail is truncated.
fn save_broken_copy<D: Disk>(disk: &D, path: &Path, file: &D::File, len: u64) -> Result<(), Error> {
    let mut broken_path = path.as_os_str().to_owned();
    broken_path.push(".broken");
    let broken_path = PathBuf::from(broken_path);
    match copy_file(disk, path, file, len, &broken_path) {
        // The torn write was never acknowledged, so its copy must not keep the member from
        // starting.
        Err(err) if err.is_disk_full() => {
            let _ = disk.remove(&broken_path);
            Ok(())
        }
        result => result,
    }
}

fn copy_file<D: Disk>(
    disk: &D,
    path: &Path,
    file: &D::File,
    len: u64,
    to: &Path,
) -> Result<(), Error> {
    let copy = disk.open(to, Open::Truncate(FILE_MODE)).context("create", to)?;
    let mut buf = vec![0; 1 << 20];
    let mut offset = 0;
    while offset < len {
        let read = file.read_at(&mut buf, offset).context("read", path)?;
        if read == 0 {
            break;
        }
        copy.write_all_at(&buf[..read], offset).context("write", to)?;
        offset += read as u64;
    }
    copy.sync_data().context("sync", to)
}
