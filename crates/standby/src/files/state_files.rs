//! The small files in which a member keeps what it has learned about a switchover, about its
//! cluster's successor, and about its clocks.

use std::io;
use std::time::Duration;

use datadir::StateFile;
use platform::Disk;

use super::StandbyFiles;
use crate::Announcement;
use crate::succession::Successor;

/// By how much two clocks may differ because their readings are rounded.
const ROUNDING_TOLERANCE: Duration = Duration::from_secs(2);

/// The readings of two clocks at one moment, which are stored in seconds: the time since the Unix
/// epoch, and since the start of the machine.
struct Clocks {
    time: Duration,
    uptime: Duration,
}

impl<D: Disk> StandbyFiles<D> {
    /// Stores the announcement of a switchover.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn note_announcement(&self, announcement: &Announcement) -> io::Result<()> {
        let json = serde_json::to_vec(announcement).expect("numbers and text can be written");
        self.0.replace(StateFile::Switchover, &json)
    }

    /// The announcement that was [recorded](Self::note_announcement) for this cluster, or else the
    /// default.
    pub fn announcement(&self, cluster_id: u64) -> Announcement {
        let bytes = self.0.read(StateFile::Switchover).ok().flatten();
        let stored = bytes.and_then(|bytes| serde_json::from_slice::<Announcement>(&bytes).ok());
        stored.filter(|announcement| announcement.cluster_id == cluster_id).unwrap_or_default()
    }

    /// Stores which cluster has taken over from the member's own. `None` clears the record, after a
    /// failover was undone.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn note_successor(&self, successor: Option<&Successor>) -> io::Result<()> {
        let json = serde_json::to_vec(&successor).expect("numbers and text can be written");
        self.0.replace(StateFile::Successor, &json)
    }

    /// The successor that was [recorded](Self::note_successor) for this cluster, if it can be read.
    pub fn successor(&self, cluster_id: u64) -> Option<Successor> {
        let bytes = self.0.read(StateFile::Successor).ok()??;
        let successor: Successor = serde_json::from_slice(&bytes).ok()?;
        (successor.old_cluster_id == cluster_id).then_some(successor)
    }

    /// Records the time since the Unix epoch and the machine's uptime, before
    /// [`Self::note_current`].
    ///
    /// # Errors
    /// If the disk fails.
    pub fn note_clocks(&self, time: Duration, uptime: Duration) -> io::Result<()> {
        let text = format!("{} {}", time.as_secs(), uptime.as_secs());
        self.0.replace(StateFile::Clocks, text.as_bytes())
    }

    /// The age of the data that an earlier run has left. It is unknown if the wall clock has
    /// advanced less than the uptime proves.
    pub fn age(&self, time: Duration, uptime: Duration) -> Option<Duration> {
        if let Some(Clocks { time: stored_time, uptime: stored_uptime }) = self.clocks() {
            // A lower uptime means that the machine has rebooted since.
            let min_elapsed = uptime.checked_sub(stored_uptime).unwrap_or(uptime);
            if time.saturating_add(ROUNDING_TOLERANCE) < stored_time.saturating_add(min_elapsed) {
                return None;
            }
        }
        time.checked_sub(self.current_at()?)
    }

    fn clocks(&self) -> Option<Clocks> {
        let bytes = self.0.read(StateFile::Clocks).ok()??;
        let (time, uptime) = str::from_utf8(&bytes).ok()?.split_once(' ')?;
        let seconds = |text: &str| text.parse().ok().map(Duration::from_secs);
        Some(Clocks { time: seconds(time)?, uptime: seconds(uptime)? })
    }
}

#[cfg(test)]
mod tests {
    use datadir::DataDir;
    use platform::MemDisk;

    use super::*;

    #[test]
    fn the_age_is_unknown_if_the_wall_clock_was_set_back() {
        let disk = MemDisk::new();
        disk.create_dir_all("/member".as_ref(), 0o700).expect("a folder");
        let files = StandbyFiles(DataDir::new(disk, "/".as_ref(), Some("/wal".as_ref())));
        let seconds = Duration::from_secs;
        assert_eq!(files.age(seconds(5000), seconds(100)), None);
        files.note_clocks(seconds(5000), seconds(100)).expect("a note");
        files.note_current(seconds(5000)).expect("a note");
        for (time, uptime, age) in [
            (5600, 700, Some(600)),
            (5600, 20, Some(600)),
            (5300, 700, None),
            (5010, 50, None),
            (4999, 100, None),
        ] {
            assert_eq!(files.age(seconds(time), seconds(uptime)), age.map(seconds), "{time}");
        }
    }
}
