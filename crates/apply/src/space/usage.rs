//! Compares the size of a database with its quota and its disks.

/// The state of a member's disks, in bytes. Unknown free space is [`u64::MAX`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskSpace {
    /// The free space on the database's disk.
    pub free: u64,
    /// The free space on the WAL's disk, which may be the same.
    pub log_free: u64,
    /// The size of the WAL, including preallocated space.
    pub log_bytes: u64,
    /// The number of WAL segments.
    pub segments: usize,
    /// The usual size of a segment. All limits for the free space are multiples of it.
    pub segment_bytes: u64,
    /// Whether the free space is an estimate, because an allocation failed although the OS reported
    /// free space.
    pub has_hidden_limit: bool,
    /// Whether a write is blocked on a full disk.
    pub is_blocked: bool,
}

impl DiskSpace {
    /// The free space that the WAL needs.
    #[must_use]
    pub fn log_needed(&self) -> u64 {
        2 * self.segment_bytes
    }

    /// Guesses whether the WAL has a dedicated disk, by comparing the free space of both
    /// directories. Two disks with about the same free space are mistaken for one.
    pub(super) fn seems_to_have_wal_disk(&self) -> bool {
        // Two measurements of one disk differ by what was written between them.
        let tolerance = self.segment_bytes / 4;
        self.free.abs_diff(self.log_free) > tolerance
    }

    /// Whether the WAL should be kept small: with short segments, and with snapshots that release
    /// them.
    #[must_use]
    pub fn is_log_short(&self) -> bool {
        self.log_free < self.log_needed()
    }
}

/// A member's space usage and limits, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpaceUsage {
    /// The size of the database's file.
    pub size: u64,
    /// The bytes that are unavailable for new records. That includes replaced pages which a reader
    /// may still need.
    pub in_use: u64,
    /// The applied values that are not yet committed to the backend.
    pub unwritten: u64,
    /// The backend quota.
    pub quota: Option<u64>,
    /// The disks, once they have been measured.
    pub disk: Option<DiskSpace>,
}

impl SpaceUsage {
    /// The free space, and the space needed to defragment while the WAL keeps growing. If the WAL
    /// has a dedicated disk, the figures are for the disk with less headroom.
    #[must_use]
    pub fn disk_free_and_needed(&self) -> Option<(u64, u64)> {
        let disk = self.disk?;
        let pairs = [
            (disk.free, self.copy_bytes() + disk.log_needed()),
            (disk.log_free, disk.log_needed()),
        ];
        let measured = pairs.into_iter().filter(|(free, _)| *free < u64::MAX);
        measured.min_by_key(|(free, needed)| i128::from(*free) - i128::from(*needed))
    }

    /// The free space that a defragmentation takes.
    pub(super) fn copy_bytes(&self) -> u64 {
        backend::defrag_space(self.in_use)
    }

    /// The free pages of the database file.
    pub(super) fn unused(&self) -> u64 {
        self.size.saturating_sub(self.in_use)
    }

    /// Whether the database's disk will soon have too little space for a defragmentation.
    pub(crate) fn is_disk_low(&self) -> bool {
        /// The free space, as a percentage of what is needed, below which the disk counts as low.
        const MARGIN_PERCENT: u64 = 150;
        self.disk.is_some_and(|disk| {
            !is_at_least_percent_of(
                disk.free,
                MARGIN_PERCENT,
                self.copy_bytes() + disk.log_needed(),
            )
        })
    }

    pub(super) fn is_in_use_at_least(&self, percent: u64) -> bool {
        self.quota.is_some_and(|quota| is_at_least_percent_of(self.in_use, percent, quota))
    }

    pub(super) fn is_file_above(&self, percent: u64) -> bool {
        self.quota.is_some_and(|quota| is_at_least_percent_of(self.size, percent, quota))
    }
}

fn is_at_least_percent_of(part: u64, percent: u64, total: u64) -> bool {
    u128::from(part) * 100 >= u128::from(total) * u128::from(percent)
}
