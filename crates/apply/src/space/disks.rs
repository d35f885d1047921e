//! Judges the member's own disks, and from the reports of the other voters those of the quorum.
//!
//! A member without `--auto-free-retention` always keeps a whole segment of the log in reserve, and ends when it cannot. One with the
//! setting gives that reserve up, and calls its disk full when it has used a quarter of it. So it stops later than the other would end.

use std::collections::BTreeMap;
use std::time::Duration;

use known_bugs::known_bug;

use super::{DiskSpace, Facts, Room};
use crate::SlotAnswer;

/// The time in which a replaced file gives its space back to the disk.
const RELEASE_TIME: Duration = Duration::from_secs(10);
/// How long other files may take the room of a lone voter's log before its disk counts as full.
const CROWDED_TIME: Duration = Duration::from_secs(15);
/// The segments to which a log grows between two snapshots, with its reserve.
const GROWN_SEGMENTS: u64 = 4;

/// How much room a member's disks have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskLevel {
    /// They have enough.
    #[default]
    Roomy,
    /// The member asks the other voters for their room, and lets one with more room lead.
    Short,
    /// What is left is needed for deletions. Writes stop unless a quorum has room.
    Full,
}

/// What another voter has last answered.
#[derive(Clone, Copy, Debug)]
struct Voter {
    /// Its [`Disks::limit`], if that is known.
    limit: Option<u64>,
    is_silent: bool,
}

#[derive(Debug, Default)]
pub(super) struct Disks {
    pub(super) level: DiskLevel,
    /// The bytes in use at which the disks would be full; 0 if they are. Unlike the free space, this stays true while clients write.
    pub(super) limit: Option<u64>,
    /// Until then the disk may hold a second copy of the database.
    released_at: Duration,
    /// The size of the file and the state of the disks when there was no such copy.
    without_copy: (u64, DiskSpace),
    /// The size of the file at the last check, and the last estimate of its copy unless a new file has followed.
    size: u64,
    copy: Option<u64>,
    /// The most space that the log and its free space have had together, and the largest size of the database.
    log_room_max: u64,
    size_max: u64,
    crowded_since: Option<Duration>,
    voters: BTreeMap<u64, Voter>,
}

impl Disks {
    /// Takes the facts of a check. Returns the level if it has changed.
    pub(super) fn check(&mut self, now: Duration, facts: &Facts) -> Option<DiskLevel> {
        let room = facts.room;
        let disk = room.disk?;
        let segment = disk.segment_bytes;
        let was_full = self.level == DiskLevel::Full;
        if facts.is_defragmenting {
            self.handle_new_file(now);
        }
        let copy = self.copy_bytes(now, room.size, &disk);
        let copy = if was_full { 0 } else { copy };
        let free = disk.free.saturating_add(copy);
        let log_free = if known_bug!("space-log-disk") { free } else { disk.log_free };
        let least = free.min(log_free.saturating_add(copy));
        self.note_other_files(now, &room, &disk);

        // Writes begin again only with a margin, or the first of them would stop the next.
        let margin = if was_full { segment / 8 } else { 0 };
        let kept = segment * 3 / 4;
        let is_crowded_out = facts.other_voters.is_empty()
            && self.crowded_since.is_some_and(|since| now >= since + CROWDED_TIME);
        // Free pages take new rows, but not the log.
        let is_full = free.saturating_add(room.unused()) < kept + margin + room.unwritten
            || log_free.saturating_add(copy) < segment / 4
            || disk.is_blocked
            || is_crowded_out;
        let roomy = if self.level == DiskLevel::Roomy { 2 * segment } else { 3 * segment };
        let level = if is_full {
            DiskLevel::Full
        } else if least < roomy || self.crowded_since.is_some() {
            DiskLevel::Short
        } else {
            self.forget_voters();
            DiskLevel::Roomy
        };
        let own = room.size + disk.log_bytes.saturating_sub(segment);
        // A log with room on a disk of its own does not limit the database.
        let usable = if level == DiskLevel::Roomy { free } else { least };
        self.limit =
            Some(if is_full { 0 } else { usable.saturating_add(own).saturating_sub(kept) });
        (std::mem::replace(&mut self.level, level) != level).then_some(level)
    }

    /// Estimates the space of a second copy of the file, which comes back by itself.
    fn copy_bytes(&mut self, now: Duration, size: u64, disk: &DiskSpace) -> u64 {
        if now >= self.released_at {
            self.without_copy = (size, *disk);
        }
        let (size_before, before) = self.without_copy;
        // The log may have given its reserve to the copy.
        let has_log = !disk.is_log_apart();
        let without_files = |size: u64, disk: &DiskSpace| {
            disk.free.saturating_add(size + if has_log { disk.log_bytes } else { 0 })
        };
        let missing = without_files(size_before, &before).saturating_sub(without_files(size, disk));
        // A replaced file only shrinks, so what is taken later belongs to other files.
        let most = self.copy.unwrap_or(size.max(self.size));
        self.size = size;
        *self.copy.insert(missing.min(most))
    }

    /// Notes since when other files take the room to which a young log is going to grow. A volume that was always small does not count,
    /// and neither does the database or its copy.
    fn note_other_files(&mut self, now: Duration, room: &Room, disk: &DiskSpace) {
        let log_room = disk.log_free.saturating_add(disk.log_bytes);
        self.log_room_max = self.log_room_max.max(log_room);
        self.size_max = self.size_max.max(room.size + room.unwritten);
        let grown = GROWN_SEGMENTS * disk.segment_bytes;
        let is_crowded = self.log_room_max >= grown + disk.segment_bytes
            && log_room.saturating_add(2 * self.size_max) < grown
            && !disk.has_hidden_limit;
        self.crowded_since = is_crowded.then(|| self.crowded_since.unwrap_or(now));
    }

    /// Handles that a defragmentation or a snapshot writes a new file, or has written it.
    pub(super) fn handle_new_file(&mut self, now: Duration) {
        self.released_at = now + RELEASE_TIME;
        self.copy = None;
    }

    /// Takes a round of answers. A member that runs etcd or lacks the setting is taken to have room for as long as it is up.
    pub(super) fn handle_answers(&mut self, answers: &BTreeMap<u64, SlotAnswer>) {
        let before = std::mem::take(&mut self.voters);
        for (id, answer) in answers {
            let limit = match (answer, before.get(id)) {
                (SlotAnswer::Report(report), _) => Some(report.disk_limit().unwrap_or(u64::MAX)),
                (SlotAnswer::Absent, _) => Some(u64::MAX),
                (SlotAnswer::Down, _)
                | (SlotAnswer::Silent, Some(Voter { is_silent: true, .. })) => Some(0),
                // One lost question stops no writes.
                (SlotAnswer::Silent, last) => last.and_then(|last| last.limit),
            };
            self.voters.insert(*id, Voter { limit, is_silent: *answer == SlotAnswer::Silent });
        }
    }

    /// Forgets the answers, because they may be from a time when this member was cut off.
    pub(super) fn forget_voters(&mut self) {
        self.voters.clear();
    }

    fn limit_of(&self, id: u64) -> Option<u64> {
        self.voters.get(&id)?.limit
    }

    /// Whether the other voters that have room are a quorum; `None` until enough of them have answered.
    pub(super) fn have_others_room(&self, facts: &Facts) -> Option<bool> {
        let is_quorum = |unknown: u64| {
            let has_room = |id: &&u64| self.limit_of(**id).unwrap_or(unknown) > facts.room.in_use;
            let count = facts.other_voters.iter().filter(has_room).count();
            cluster::is_majority(count, facts.other_voters.len() + 1)
                && !known_bug!("space-one-full-disk")
        };
        let is_sure = is_quorum(0);
        (is_sure == is_quorum(u64::MAX)).then_some(is_sure)
    }

    /// The voters that should lead instead of this member. They have a segment more room, so none hands the leadership back.
    pub(super) fn successors(&self, facts: &Facts) -> Vec<u64> {
        let Some((disk, own)) = facts.room.disk.zip(self.limit) else { return Vec::new() };
        let wanted = own.max(facts.room.in_use).saturating_add(disk.segment_bytes);
        let others = facts.other_voters.iter().copied();
        others.filter(|id| self.limit_of(*id).is_some_and(|limit| limit > wanted)).collect()
    }
}
