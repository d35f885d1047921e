//! Compares the size of a database with its quota and its disk.

/// An alarm ends only below this share of the quota, in percent, or the next writes would raise it again.
const ROOMY: u64 = 95;
/// The disk space for two more segments of the log.
const LOG_BYTES: u64 = 128 << 20;

/// The sizes that decide whether a member has room, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Room {
    /// The size of the database's file.
    pub size: u64,
    /// The part of it that is in use.
    pub in_use: u64,
    /// The limit for the size.
    pub quota: Option<u64>,
    /// The free space on the file's disk, if the system tells it.
    pub disk_free: Option<u64>,
}

impl Room {
    /// The free space with which a defragmentation succeeds while the log goes on.
    #[must_use]
    pub fn disk_needed(&self) -> u64 {
        backend::defrag_space(self.in_use) + LOG_BYTES
    }

    /// Whether writes must stop, so that a defragmentation stays possible.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        self.is_disk_below(100)
    }

    pub(super) fn has_disk_room(&self) -> bool {
        !self.is_disk_below(105)
    }

    pub(super) fn is_disk_tight(&self) -> bool {
        self.is_disk_below(150)
    }

    fn is_disk_below(&self, percent: u64) -> bool {
        self.disk_free.is_some_and(|free| !reaches(free, percent, self.disk_needed()))
    }

    /// Estimates the room after a copy of the file has left the disk, which had `disk_for_file` bytes for it before.
    /// A disk without room for the log is taken as it is.
    pub(super) fn without_copy(self, disk_for_file: Option<u64>) -> Self {
        let Some(free) = self.disk_free.filter(|free| *free >= LOG_BYTES) else { return self };
        Self { disk_free: disk_for_file.map(|all| all.saturating_sub(self.size).max(free)), ..self }
    }

    pub(super) fn is_used(&self, percent: u64) -> bool {
        self.quota.is_some_and(|quota| reaches(self.in_use, percent, quota))
    }

    pub(super) fn is_file_above(&self, percent: u64) -> bool {
        self.quota.is_some_and(|quota| reaches(self.size, percent, quota))
    }

    pub(super) fn has_file_room(&self) -> bool {
        !self.is_file_above(ROOMY)
    }
}

fn reaches(part: u64, percent: u64, whole: u64) -> bool {
    u128::from(part) * 100 >= u128::from(whole) * u128::from(percent)
}
