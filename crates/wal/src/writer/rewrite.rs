//! Takes snapshot records out of a WAL.

use platform::Disk;

use super::Wal;
use crate::error::IoContext;
use crate::{Error, names, replay};

impl<D: Disk> Wal<D> {
    /// Removes the records of snapshots that are newer than [`Wal::snapshot_index`]. A crash leaves
    /// such a record if it comes before the hard state that commits the snapshot. Every reader,
    /// including etcd, would start from it once the commit index has passed it, even if the log has
    /// meanwhile taken another course.
    ///
    /// Records are chained by their checksums, so none can be cut out. Instead, all that a restart
    /// needs is copied to a new segment, and the older ones are removed. After a crash in between,
    /// the WAL is complete, and the call can be repeated. Without such a record, nothing changes.
    ///
    /// # Errors
    /// If the disk fails, after which the WAL cannot be used.
    pub fn remove_uncommitted_snapshots(&mut self) -> Result<(), Error> {
        self.poison_on_error(|wal| {
            wal.flush()?;
            // If the older segments cannot be read, no reader will find a record in them either.
            let read =
                |segments: Vec<_>| replay::recorded_snapshots(&wal.disk, &wal.dir, &segments);
            let snapshots = names::newest_segments(&wal.disk, &wal.dir)
                .and_then(read)
                .or_else(|_| read(names::segments_from(&wal.disk, &wal.dir, wal.snapshot_index)?))?
                .all;
            if snapshots.iter().all(|snapshot| snapshot.record.index <= wal.snapshot_index) {
                return Ok(());
            }
            let mut records = snapshots.into_iter().map(|snapshot| snapshot.record);
            let start = records.rfind(|record| record.index == wal.snapshot_index);
            let start = start.ok_or(Error::SnapshotNotFound)?;
            let entries = replay::open_for_read(&wal.disk, &wal.dir, &start)?.entries;
            let old_segments = names::segments(&wal.disk, &wal.dir)?;
            // With this name, a reader that looks for the snapshot begins at the new segment.
            wal.roll_with(start.index, |wal| {
                let state = wal.state;
                wal.encoder.snapshot(&start);
                wal.last_index = start.index;
                wal.encode(&state, &entries);
            })?;
            wal.uncommitted_snapshot = None;
            wal.segments.drain(..wal.segments.len() - 1);
            for name in old_segments {
                let path = wal.dir.join(name.to_string());
                wal.disk.remove(&path).context("remove", &path)?;
                // etcd does not start if a power failure leaves a gap between the segments.
                wal.disk.sync_dir(&wal.dir).context("sync", &wal.dir)?;
            }
            Ok(())
        })
    }
}
