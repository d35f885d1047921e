//! Tracks free disk space on this member and, from their reports, on the other voters.
//!
//! Without `--auto-free-retention`, a member always preallocates a whole WAL segment, and exits if
//! it cannot. With the flag, it releases that space, and considers its disk full once a quarter of
//! it is used. So the flag never stops writes before the member would otherwise have exited.

use std::collections::BTreeMap;
use std::time::Duration;

use known_bugs::known_bug;

use super::{DiskSpace, PolicyInput, SpaceUsage};
use crate::SlotAnswer;

/// The time allowed for the space of a replaced file to be freed.
const RELEASE_TIME: Duration = Duration::from_secs(10);
/// How long other files may occupy the space that a sole voter's WAL will need before its disk
/// counts as full.
const ENCROACHMENT_TIMEOUT: Duration = Duration::from_secs(15);
/// The number of segments to which the WAL grows between two snapshots, including the preallocated
/// one.
const WAL_SEGMENTS_MAX: u64 = 4;
/// The [`Disks::limit`] assumed for a running voter that reports none.
const UNLIMITED: u64 = u64::MAX;
/// The [`Disks::limit`] of a member that is full or down.
const NO_CAPACITY: u64 = 0;

/// How much free space a member's disks have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskLevel {
    /// There is enough space.
    #[default]
    Roomy,
    /// Space is low. The member polls the other voters, and transfers leadership to one with more
    /// space.
    Short,
    /// The remaining space is reserved for deletions. Writes stop unless a quorum has space.
    Full,
}

/// Whether the other voters can form a quorum that has disk space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PeerQuorum {
    HasSpace,
    LacksSpace,
    /// The result depends on voters that have not responded yet.
    Unknown,
}

/// The free space, in bytes, below which a disk counts as full or short.
struct Watermarks {
    /// The space reserved for deletions on the database's disk.
    reserved: u64,
    /// The database's disk is full below this.
    full: u64,
    /// The WAL's disk is full below this.
    wal_full: u64,
    /// Either disk is short below this.
    low: u64,
}

impl Watermarks {
    /// Derives the watermarks from the WAL segment size. They have hysteresis: leaving a level
    /// takes more free space than entering it, so that the level does not flap.
    fn new(segment: u64, current: DiskLevel) -> Self {
        let reserved = segment * 3 / 4;
        let full_hysteresis = if current == DiskLevel::Full { segment / 8 } else { 0 };
        let short_hysteresis = if current == DiskLevel::Roomy { 0 } else { segment };
        Self {
            reserved,
            full: reserved + full_hysteresis,
            wal_full: segment / 4,
            low: 2 * segment + short_hysteresis,
        }
    }
}

/// The last response of another voter.
#[derive(Clone, Copy, Debug)]
struct VoterReport {
    /// Its [`Disks::limit`], if that is known.
    limit: Option<u64>,
    is_unresponsive: bool,
}

#[derive(Debug, Default)]
pub(super) struct Disks {
    pub(super) level: DiskLevel,
    /// The bytes in use at which the disks would be full; 0 if they are. Unlike the free space,
    /// this stays true while clients write.
    pub(super) limit: Option<u64>,
    /// Until then the disk may hold a second copy of the database.
    released_at: Duration,
    /// The size of the database file and the state of the disks when there was no such copy.
    without_copy: (u64, DiskSpace),
    /// The size of the database file at the last check, and the last estimate of its copy's size,
    /// which a new file resets.
    size: u64,
    copy_estimate: Option<u64>,
    /// The high-water marks of the WAL's size plus its free space, and of the database size.
    wal_capacity_max: u64,
    db_size_max: u64,
    encroached_since: Option<Duration>,
    voter_reports: BTreeMap<u64, VoterReport>,
}

impl Disks {
    /// Re-evaluates the level, and returns it if it has changed.
    pub(super) fn check(&mut self, now: Duration, input: &PolicyInput) -> Option<DiskLevel> {
        let usage = input.usage;
        let disk = usage.disk?;
        let segment = disk.segment_bytes;
        let was_full = self.level == DiskLevel::Full;
        if input.is_defragmenting {
            self.handle_new_file(now);
        }
        let copy_bytes = self.copy_bytes(now, usage.size, &disk);
        let copy_bytes = if was_full { 0 } else { copy_bytes };
        let free = disk.free.saturating_add(copy_bytes);
        let wal_free = disk.log_free.saturating_add(copy_bytes);
        let min_free = free.min(wal_free);
        self.track_other_files(now, &usage, &disk);

        let watermarks = Watermarks::new(segment, self.level);
        let is_wal_starved = input.other_voters.is_empty()
            && self.encroached_since.is_some_and(|since| now >= since + ENCROACHMENT_TIMEOUT);
        // Free database pages can hold new keys, but are of no use to the WAL.
        let is_full = free.saturating_add(usage.unused()) < watermarks.full + usage.unwritten
            || wal_free < watermarks.wal_full
            || disk.is_blocked
            || is_wal_starved;
        let level = if is_full {
            DiskLevel::Full
        } else if min_free < watermarks.low || self.encroached_since.is_some() {
            DiskLevel::Short
        } else {
            self.clear_peer_reports();
            DiskLevel::Roomy
        };
        let used_bytes = usage.size + disk.log_bytes.saturating_sub(segment);
        // A dedicated WAL disk with enough space does not limit the database.
        let usable = if level == DiskLevel::Roomy { free } else { min_free };
        self.limit = Some(if is_full {
            NO_CAPACITY
        } else {
            usable.saturating_add(used_bytes).saturating_sub(watermarks.reserved)
        });
        if level == self.level {
            return None;
        }
        self.level = level;
        Some(level)
    }

    /// Estimates the space that a second copy of the database file occupies temporarily.
    fn copy_bytes(&mut self, now: Duration, size: u64, disk: &DiskSpace) -> u64 {
        if now >= self.released_at {
            self.without_copy = (size, *disk);
        }
        let (size_before, before) = self.without_copy;
        // The WAL may have released its preallocated space for the copy.
        let is_shared_with_wal = !disk.seems_to_have_wal_disk();
        let without_files = |size: u64, disk: &DiskSpace| {
            disk.free.saturating_add(size + if is_shared_with_wal { disk.log_bytes } else { 0 })
        };
        let missing = without_files(size_before, &before).saturating_sub(without_files(size, disk));
        // A replaced file only shrinks, so what is taken later belongs to other files.
        let max_copy = self.copy_estimate.unwrap_or(size.max(self.size));
        self.size = size;
        *self.copy_estimate.insert(missing.min(max_copy))
    }

    /// Records since when other files have occupied the space that the WAL will grow into. A volume
    /// that was always small does not count, and neither does the database or its copy.
    fn track_other_files(&mut self, now: Duration, usage: &SpaceUsage, disk: &DiskSpace) {
        let wal_capacity = disk.log_free.saturating_add(disk.log_bytes);
        self.wal_capacity_max = self.wal_capacity_max.max(wal_capacity);
        self.db_size_max = self.db_size_max.max(usage.size + usage.unwritten);
        let max_wal_bytes = WAL_SEGMENTS_MAX * disk.segment_bytes;
        let is_encroached = self.wal_capacity_max >= max_wal_bytes + disk.segment_bytes
            && wal_capacity.saturating_add(2 * self.db_size_max) < max_wal_bytes
            && !disk.has_hidden_limit;
        if is_encroached {
            self.encroached_since.get_or_insert(now);
        } else {
            self.encroached_since = None;
        }
    }

    /// Records that a defragmentation or a snapshot writes a new file, or has written it.
    pub(super) fn handle_new_file(&mut self, now: Duration) {
        self.released_at = now + RELEASE_TIME;
        self.copy_estimate = None;
    }

    /// Records a round of responses. A member that runs etcd or lacks the setting is assumed to
    /// have space while it is up.
    pub(super) fn handle_disk_reports(&mut self, responses: &BTreeMap<u64, SlotAnswer>) {
        let previous_reports = std::mem::take(&mut self.voter_reports);
        for (id, response) in responses {
            let limit = match (response, previous_reports.get(id)) {
                (SlotAnswer::Report(report), _) => Some(report.disk_limit().unwrap_or(UNLIMITED)),
                (SlotAnswer::Absent, _) => Some(UNLIMITED),
                (SlotAnswer::Down, _)
                | (SlotAnswer::Silent, Some(VoterReport { is_unresponsive: true, .. })) => {
                    Some(NO_CAPACITY)
                }
                // A single lost request must not stop writes.
                (SlotAnswer::Silent, last) => last.and_then(|last| last.limit),
            };
            self.voter_reports.insert(
                *id,
                VoterReport { limit, is_unresponsive: *response == SlotAnswer::Silent },
            );
        }
    }

    /// Discards the responses, because they may date from a network partition.
    pub(super) fn clear_peer_reports(&mut self) {
        self.voter_reports.clear();
    }

    fn limit_of(&self, id: u64) -> Option<u64> {
        self.voter_reports.get(&id)?.limit
    }

    /// Whether the cluster can accept writes without this member.
    pub(super) fn peer_quorum(&self, input: &PolicyInput) -> PeerQuorum {
        if known_bug!("one-full-disk-stops-writes") {
            return PeerQuorum::LacksSpace;
        }
        let voters = input.other_voters.len() + 1;
        let limits = || input.other_voters.iter().map(|id| self.limit_of(*id));
        let with_space = limits().flatten().filter(|limit| *limit > input.usage.in_use).count();
        let unknown = limits().filter(Option::is_none).count();
        if cluster::is_majority(with_space, voters) {
            PeerQuorum::HasSpace
        } else if cluster::is_majority(with_space + unknown, voters) {
            PeerQuorum::Unknown
        } else {
            PeerQuorum::LacksSpace
        }
    }

    /// Candidates for a leadership transfer. They have over a segment more space, so none transfers
    /// leadership back.
    pub(super) fn transferees(&self, input: &PolicyInput) -> Vec<u64> {
        let (Some(disk), Some(local_limit)) = (input.usage.disk, self.limit) else {
            return Vec::new();
        };
        let required = local_limit.max(input.usage.in_use).saturating_add(disk.segment_bytes);
        let others = input.other_voters.iter().copied();
        others.filter(|id| self.limit_of(*id).is_some_and(|limit| limit > required)).collect()
    }
}
