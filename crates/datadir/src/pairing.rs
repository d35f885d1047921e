//! Decides whether a database and a WAL belong together. Nothing here changes a file.
//!
//! A database stores no cluster ID, and clusters with the same flags have the same IDs anyway. So
//! the evidence is the members, the term at the consistent index, and the ID of the last applied
//! request. If the file lacks that ID, its records are compared instead. An ordinary start needs
//! only the absence of a contradiction. A database that is older than the newest snapshot needs
//! proof.

mod writes;

use std::collections::BTreeSet;
use std::path::Path;

use api::internal::InternalRequestRef;
use backend::{Bucket, LastRequest, Reader};
use bolt::ReadTx;
use cluster::{LoggedMembers, RestoreError};
use platform::Disk;
use raft::{ConfChange, Entry, EntryId, EntryType};
use wal::{Lookup, Replay, Salvage, SnapshotRecord};

use self::writes::Overlap;
pub use self::writes::has_last_write;
pub(crate) use self::writes::puts;
use crate::boot::marker_of;
use crate::origin::Origin;
use crate::{DataDir, founding};

/// How many entries before the consistent index are searched for the last write, if the WAL has no
/// older snapshot record.
pub const SEARCHED_ENTRIES: u64 = 1000;

/// Evidence that a database and a WAL are from different clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    /// They disagree about who has been a member.
    #[error("they have different members")]
    Members,
    /// They disagree about the last applied entry.
    #[error("entry {} has term {} in the database, but term {logged} in the WAL", applied.index, applied.term)]
    Term {
        /// The entry according to the database.
        applied: EntryId,
        /// Its term in the WAL.
        logged: u64,
    },
    /// They disagree about the request at this index.
    #[error("the database has applied another request at index {0} than the WAL has there")]
    Request(u64),
    /// The WAL has all writes of its cluster, but not those of the database.
    #[error("the database has keys or values that the WAL has never written")]
    Writes,
    /// The database is that of a restore, and the WAL is that of the cluster before it.
    #[error("the database was restored, but the WAL has the writes of the former cluster")]
    Restored,
}

/// How a database that is older than the newest snapshot relates to the WAL.
#[derive(Debug)]
pub(crate) enum StaleDatabase {
    /// These entries lead from the database to the snapshot.
    Replayable(Vec<Entry>),
    Foreign(Mismatch),
    /// The WAL lacks some of those entries.
    Gap,
    /// The WAL has them, but nothing shows that they continue this database.
    Unproven,
}

/// How it can have come about that the WAL lacks the last entry that the database has applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnloggedEntry {
    /// etcd has applied it, and was killed before it had written it.
    Outrun,
    /// The same, but the database does not tell the term of the entry.
    OutrunInUnknownTerm,
    /// The database has some of the entries of a bootstrap, and the WAL has no hard state.
    Bootstrap,
}

/// A database, with what it says about its origin.
pub(crate) struct Database {
    reader: Reader,
    applied: EntryId,
    last_request: Option<LastRequest>,
    members: BTreeSet<u64>,
    /// The present and the removed members.
    known_ids: BTreeSet<u64>,
    /// Releases before etcd 3.7 may have left wrong members.
    has_exact_members: bool,
    /// etcd 3.4 updates the index without the term. It cannot have run on a database with a storage
    /// version.
    has_exact_term: bool,
}

impl Database {
    /// `applied` is the consistent index of `reader`.
    pub(crate) fn read(reader: Reader, applied: EntryId) -> Result<Self, RestoreError> {
        let (members, removed) = cluster::load_members(&reader)?;
        let members: BTreeSet<u64> = members.into_keys().collect();
        let last_request = LastRequest::of_file(&reader.snapshot());
        Ok(Self {
            applied,
            last_request: last_request.filter(|request| request.index <= applied.index),
            known_ids: &members | &removed,
            members,
            has_exact_members: !LoggedMembers::count_in(&reader)?,
            has_exact_term: applied.term > 0 && cluster::load_storage_version(&reader)?.is_some(),
            reader,
        })
    }

    /// Takes the term from the WAL if etcd has stored the index and the term of adjacent entries.
    /// For the empty entry that begins a term, it sets them one by one, and may commit in between.
    pub(crate) fn correct_torn_term(&mut self, snapshot: &SnapshotRecord, replay: &Replay) {
        let EntryId { term, index } = self.applied;
        let entry_at = |index| entries_up_to(&replay.entries, index).last();
        let id_at = |index| entry_at(index).map_or(entry_id_of(snapshot), Entry::id);
        let is_empty = |index| entry_at(index).is_some_and(|entry| entry.data.is_empty());
        let logged = id_at(index);
        // Checksums prove nothing, because a start adds them before it stores the right term.
        if logged.index != index || index == 0 || self.last_request.is_some() {
            return;
        }
        let next = index.saturating_add(1);
        let has_next_term = id_at(next).term == term && is_empty(next);
        // An entry that is not committed may have been replaced by one of the former term.
        let has_former_term =
            id_at(index - 1).term == term && is_empty(index) && index <= replay.hard_state.commit;
        if has_next_term || has_former_term {
            self.applied = logged;
        }
    }

    pub(crate) fn has_exact_term(&self) -> bool {
        self.has_exact_term
    }

    /// Explains why the WAL lacks the last applied entry, or has another one in its place. `None`
    /// if it has the entry, or if no crash explains that. `replay` begins at `snapshot`.
    pub(crate) fn explain_unlogged_entry<D: Disk>(
        &self,
        files: &DataDir<D>,
        snapshot: &SnapshotRecord,
        replay: &Replay,
    ) -> Option<UnloggedEntry> {
        let last_up_to = |index| {
            entries_up_to(&replay.entries, index).last().map_or(entry_id_of(snapshot), Entry::id)
        };
        let committed = last_up_to(replay.hard_state.commit);
        let logged = last_up_to(self.applied.index);
        let is_beyond_wal = logged.index < self.applied.index;
        let is_overwritten = self.has_exact_term && logged.term != self.applied.term;
        // This server applies only what its WAL has on disk.
        if !(is_beyond_wal || is_overwritten)
            || self.applied.index <= committed.index
            || !is_written_by_etcd(&self.reader.snapshot())
        {
            return None;
        }
        if self.applied.term == founding::TERM {
            if !is_beyond_wal || !has_only_bootstrapped(&self.reader, self.applied.term) {
                return None;
            }
            if snapshot.index == 0 && replay.hard_state.is_empty() {
                return Some(UnloggedEntry::Bootstrap);
            }
        }
        // Since etcd 3.6, the only member of a cluster commits an entry after its own fsync.
        let wal_members = &members_of(snapshot) | &members_changed_by(&replay.entries);
        let is_alone = (&wal_members | &self.members) == BTreeSet::from([replay.metadata.node_id]);
        if (is_alone && self.has_exact_term) || has_unrecorded_snapshot(files, logged, self.applied)
        {
            return None;
        }
        if self.applied.term >= committed.term.max(founding::TERM) {
            return Some(UnloggedEntry::Outrun);
        }
        (!self.has_exact_term).then_some(UnloggedEntry::OutrunInUnknownTerm)
    }

    /// Checks a database that has reached the last of `snapshot_records`, which are the WAL's valid
    /// snapshots. The older ones may be missing once the first segment is purged. `replay` begins
    /// at the last.
    pub(crate) fn mismatch<D: Disk>(
        &self,
        disk: &D,
        wal_dir: &Path,
        snapshot_records: &[SnapshotRecord],
        replay: &Replay,
    ) -> Option<Mismatch> {
        let snapshot = &snapshot_records.last().cloned().unwrap_or_default();
        if self.has_other_members(snapshot, replay) {
            return Some(Mismatch::Members);
        }
        let applied_entries = entries_up_to(&replay.entries, self.applied.index);
        let last = applied_entries.last().map_or(entry_id_of(snapshot), Entry::id);
        if last.index != self.applied.index {
            return None;
        }
        // A restore by etcdctl 3.4 leaves the term of the backup.
        let is_just_restored = applied_entries.is_empty() && may_be_restore(snapshot);
        if self.has_exact_term && last.term != self.applied.term && !is_just_restored {
            return Some(Mismatch::Term { applied: self.applied, logged: last.term });
        }
        // Startup does not need the entries before the snapshot, so it is not an error if they
        // cannot be read.
        let read_after =
            |index| entries_after(disk, wal_dir, snapshot_records, index).ok().flatten();
        if let Some(request) = self.last_request {
            let is_logged = if request.index > snapshot.index {
                has_request(applied_entries, request)?
            } else {
                has_request(&read_after(request.index.saturating_sub(1))?, request)?
            };
            return if is_logged { None } else { Some(Mismatch::Request(request.index)) };
        }
        if !starts_empty(snapshot_records) || has_last_write(&self.reader, &replay.entries) {
            return None;
        }
        let history = read_after(0)?;
        if has_last_write(&self.reader, &history) {
            return None;
        }
        let overlap = Overlap::count(&self.reader, &history)?;
        if overlap.is_foreign(self.members.len()) { Some(Mismatch::Writes) } else { None }
    }

    /// Whether this is a restored database, and `replay` has writes that were made before the
    /// restore. Both begin with the same entries, so the indexes and terms show nothing.
    pub(crate) fn is_restored_over<D: Disk>(
        &self,
        files: &DataDir<D>,
        snapshot: &SnapshotRecord,
        replay: &Replay,
    ) -> bool {
        let later_entries =
            &replay.entries[entries_up_to(&replay.entries, self.applied.index).len()..];
        let revision = mvcc::stored_revision(&self.reader).unwrap_or_default();
        if self.applied.term != founding::TERM
            || revision <= Origin::EMPTY.revision
            || !writes::have_writes(later_entries)
        {
            return false;
        }
        // The member may have started on this database, and been killed before its first commit.
        let origin = Origin::load(files).ok().flatten();
        if origin.is_some_and(|origin| origin.revision == revision) {
            return false;
        }
        if !may_be_restore(snapshot) {
            return true;
        }
        // etcd may have been killed like that, so this needs evidence. A restore without
        // `--wal-dir` leaves its own WAL in the default place.
        let default_wal = wal::open_for_read(&files.disk, &files.default_wal_dir(), snapshot);
        default_wal.is_ok_and(|replay| replay.entries.is_empty())
            || has_last_write(&self.reader, later_entries)
    }

    /// Whether the entries that a corrupted WAL still has continue this database. As at a start,
    /// that needs proof only if the WAL has a newer snapshot.
    pub(crate) fn is_continued_by<D: Disk>(
        &self,
        files: &DataDir<D>,
        salvage: &Salvage,
    ) -> Result<bool, Mismatch> {
        let Salvage { metadata, snapshots, earlier, entries, .. } = salvage;
        if metadata.is_some_and(|ids| !self.known_ids.contains(&ids.node_id)) {
            return Err(Mismatch::Members);
        }
        let applied = self.applied;
        if let Some(last) = earlier.last().filter(|last| last.index == applied.index)
            && self.has_exact_term
            && last.term != applied.term
        {
            return Err(Mismatch::Term { applied, logged: last.term });
        }
        if let Some(request) = self.last_request
            && let Some(is_logged) = has_request(earlier, request)
        {
            return if is_logged { Ok(true) } else { Err(Mismatch::Request(request.index)) };
        }
        let snapshot = snapshots.iter().rfind(|record| record.index <= applied.index);
        let replay = Replay { entries: entries.clone(), ..Replay::default() };
        if self.is_restored_over(files, &snapshot.cloned().unwrap_or_default(), &replay) {
            return Err(Mismatch::Restored);
        }
        if snapshots.iter().all(|record| record.index <= applied.index) {
            return Ok(true);
        }
        let is_whole_history = earlier.len() as u64 == applied.index && starts_empty(snapshots);
        let has_all_puts =
            || Overlap::count(&self.reader, earlier).is_some_and(|it| it.is_complete());
        Ok(has_last_write(&self.reader, earlier) && (!is_whole_history || has_all_puts()))
    }

    pub(crate) fn has_other_members(&self, snapshot: &SnapshotRecord, replay: &Replay) -> bool {
        let in_snapshot = members_of(snapshot);
        let changed_members = members_changed_by(&replay.entries);
        let has_all_additions = snapshot.index == 0 && !initial_members(&replay.entries).is_empty();
        // The records of etcd 3.4 list no members, and its restore keeps those of the backup.
        if self.known_ids.is_empty() || (in_snapshot.is_empty() && !has_all_additions) {
            return false;
        }
        let wal_members = &in_snapshot | &changed_members;
        if self.known_ids.is_disjoint(&wal_members)
            && !self.known_ids.contains(&replay.metadata.node_id)
        {
            return true;
        }
        if !self.has_exact_members || self.applied.index < snapshot.index {
            return false;
        }
        // Clusters with the same token share the IDs of initial members that have the same peer
        // URLs.
        let applied_entries = entries_up_to(&replay.entries, self.applied.index);
        let required_members =
            if has_all_additions { initial_members(applied_entries) } else { in_snapshot };
        if !required_members.is_subset(&self.known_ids) {
            return true;
        }
        // An old release may have left a stray member, but that enters the stored configuration
        // only with a later change.
        let is_change =
            |entry: &Entry| entry.entry_type != EntryType::Normal && entry.term > founding::TERM;
        let last = applied_entries.last().map_or(entry_id_of(snapshot), Entry::id);
        let is_within_log = last.index == self.applied.index
            && (last.term == self.applied.term || last.index <= replay.hard_state.commit);
        if !is_within_log || applied_entries.iter().any(is_change) {
            return false;
        }
        let stored_conf_state =
            cluster::load_conf_state(&self.reader).ok().flatten().unwrap_or_default();
        stored_conf_state
            .voters
            .iter()
            .any(|id| self.members.contains(id) && !wal_members.contains(id))
    }

    /// Checks a database that is older than the last of `snapshot_records`, which are the WAL's
    /// valid snapshots. `replay` begins there.
    pub(crate) fn check_stale<D: Disk>(
        &self,
        disk: &D,
        wal_dir: &Path,
        snapshot_records: &[SnapshotRecord],
        replay: &Replay,
    ) -> Result<StaleDatabase, wal::Error> {
        let Some(newest) = snapshot_records.last() else { return Ok(StaleDatabase::Gap) };
        // The proof comes first, because the missing entries may have replaced all members.
        Ok(match self.prove_continuity(disk, wal_dir, snapshot_records, newest)? {
            StaleDatabase::Gap | StaleDatabase::Unproven
                if self.has_other_members(newest, replay) =>
            {
                StaleDatabase::Foreign(Mismatch::Members)
            }
            result => result,
        })
    }

    /// Whether the `later_entries` can turn the members of the database into those of the
    /// snapshot.
    fn members_lead_to(&self, snapshot: &SnapshotRecord, later_entries: &[Entry]) -> bool {
        (&self.members ^ &members_of(snapshot)).is_subset(&members_changed_by(later_entries))
    }

    fn prove_continuity<D: Disk>(
        &self,
        disk: &D,
        wal_dir: &Path,
        snapshot_records: &[SnapshotRecord],
        newest: &SnapshotRecord,
    ) -> Result<StaleDatabase, wal::Error> {
        let index = self.applied.index;
        // An empty database shows nothing about the data with which the cluster began.
        if index == 0 {
            return Ok(StaleDatabase::Unproven);
        }
        let Some(mut applied_entries) = entries_around(disk, wal_dir, snapshot_records, index)?
        else {
            return Ok(StaleDatabase::Gap);
        };
        let later_entries = applied_entries.split_off(entries_up_to(&applied_entries, index).len());
        let Some(last) = applied_entries.last() else { return Ok(StaleDatabase::Unproven) };
        // No entry has the bump of a forced start.
        if later_entries.iter().any(|entry| marker_of(entry).is_some()) {
            return Ok(StaleDatabase::Gap);
        }
        if !self.members_lead_to(newest, &later_entries) {
            return Ok(if self.has_exact_members {
                StaleDatabase::Foreign(Mismatch::Members)
            } else {
                StaleDatabase::Unproven
            });
        }
        if last.term != self.applied.term {
            let mismatch = Mismatch::Term { applied: self.applied, logged: last.term };
            return Ok(if self.has_exact_term {
                StaleDatabase::Foreign(mismatch)
            } else {
                StaleDatabase::Unproven
            });
        }
        if let Some(request) = self.last_request
            && let Some(is_logged) = has_request(&applied_entries, request)
        {
            return Ok(if is_logged {
                StaleDatabase::Replayable(later_entries)
            } else {
                StaleDatabase::Foreign(Mismatch::Request(request.index))
            });
        }
        let mut is_proven = has_last_write(&self.reader, &applied_entries);
        if applied_entries.len() as u64 == index && starts_empty(snapshot_records) {
            let Some(overlap) = Overlap::count(&self.reader, &applied_entries) else {
                return Ok(StaleDatabase::Unproven);
            };
            if overlap.is_foreign(self.members.len()) {
                return Ok(StaleDatabase::Foreign(Mismatch::Writes));
            }
            is_proven = (is_proven && overlap.is_complete())
                || writes::have_no_puts(&self.reader, &applied_entries);
        }
        Ok(if is_proven {
            StaleDatabase::Replayable(later_entries)
        } else {
            StaleDatabase::Unproven
        })
    }
}

/// Whether the last commit may be one of etcd, which removes the checksums and the last request. A
/// file without buckets has had no commit, and etcd creates them before it logs an entry.
pub(crate) fn is_written_by_etcd(file: &ReadTx) -> bool {
    let is_unused = matches!(file.bucket(Bucket::Meta.name()), Ok(None));
    !is_unused && !file.has_checksums() && LastRequest::of_file(file).is_none()
}

/// Whether a database, whose last entry has this term, has applied only entries of a bootstrap. A
/// restored one has the same term.
pub(crate) fn has_only_bootstrapped(reader: &Reader, term: u64) -> bool {
    let file = reader.snapshot();
    let is_empty = |bucket: Bucket| match file.cursor(bucket.name()) {
        Ok(Some(mut records)) => matches!(records.first(), Ok(None)),
        other => other.is_ok(),
    };
    let data = [Bucket::Key, Bucket::Lease, Bucket::AuthUsers, Bucket::AuthRoles];
    term == founding::TERM && data.into_iter().all(is_empty)
}

/// Whether the member has taken a snapshot between two entries. It had written the entries before
/// that, so a WAL that ends at the first is an old copy. A leader's snapshot proves nothing, since
/// its database is installed only after its record is written.
fn has_unrecorded_snapshot<D: Disk>(files: &DataDir<D>, after: EntryId, before: EntryId) -> bool {
    let snapshotter = files.snapshotter();
    snapshotter.newest_id().is_some_and(|EntryId { index, .. }| {
        after.index < index && index < before.index && snapshotter.db_path(index).is_err()
    })
}

/// Whether the entry with the request's index and term is that request. Within one cluster, Raft
/// guarantees it. `None` if the entry is missing or cannot be decoded.
fn has_request(entries: &[Entry], request: LastRequest) -> Option<bool> {
    let LastRequest { index, term, id } = request;
    let entry = entries_up_to(entries, index)
        .last()
        .filter(|entry| entry.id() == EntryId { term, index })?;
    if entry.entry_type != EntryType::Normal || entry.data.is_empty() {
        return Some(false);
    }
    Some(InternalRequestRef::decode(&entry.data).ok()?.id == id)
}

/// Reads committed entries without a gap, from as far before `index` as possible up to the last of
/// `snapshot_records`.
fn entries_around<D: Disk>(
    disk: &D,
    wal_dir: &Path,
    snapshot_records: &[SnapshotRecord],
    index: u64,
) -> Result<Option<Vec<Entry>>, wal::Error> {
    let Some(newest) = snapshot_records.last() else { return Ok(None) };
    let older = snapshot_records
        .iter()
        .map(|record| record.index)
        .filter(|record_index| *record_index < index);
    let mut starts = BTreeSet::from([index.saturating_sub(SEARCHED_ENTRIES), index - 1]);
    starts.extend(older.clone().min());
    starts.extend(older.max());
    for after in starts {
        if let Some(mut entries) = entries_after(disk, wal_dir, snapshot_records, after)? {
            entries.retain(|entry| entry.index <= newest.index);
            return Ok(Some(entries));
        }
    }
    Ok(None)
}

/// Reads all entries after an index. `None` if some are missing, or if they do not lead to the
/// snapshots.
fn entries_after<D: Disk>(
    disk: &D,
    wal_dir: &Path,
    snapshot_records: &[SnapshotRecord],
    after: u64,
) -> Result<Option<Vec<Entry>>, wal::Error> {
    let entries = match wal::read_until_damage(disk, wal_dir, after) {
        Ok((replay, None)) => replay.entries,
        Ok((_, Some(error @ wal::Error::Io { .. }))) | Err(error @ wal::Error::Io { .. }) => {
            return Err(error);
        }
        Ok(_) | Err(_) => return Ok(None),
    };
    // A leader's snapshot can replace entries that were never committed, without leaving a gap in
    // the indexes.
    let is_reached = |record: &SnapshotRecord| {
        entries_up_to(&entries, record.index).last().map(Entry::id) == Some(entry_id_of(record))
    };
    let reaches_all = snapshot_records.iter().filter(|record| record.index > after).all(is_reached);
    Ok(if reaches_all { Some(entries) } else { None })
}

/// The voters and learners of a snapshot.
pub(crate) fn members_of(snapshot: &SnapshotRecord) -> BTreeSet<u64> {
    snapshot
        .conf_state
        .iter()
        .flat_map(|conf_state| conf_state.voters.iter().chain(&conf_state.learners))
        .copied()
        .collect()
}

fn initial_members(entries: &[Entry]) -> BTreeSet<u64> {
    let is_bootstrap =
        |entry: &&Entry| entry.term == founding::TERM && entry.entry_type == EntryType::ConfChange;
    members_changed_by(entries.iter().take_while(is_bootstrap))
}

/// The members that these entries add, update or remove, even if apply rejects the change.
fn members_changed_by<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> BTreeSet<u64> {
    entries
        .into_iter()
        .filter(|entry| entry.entry_type == EntryType::ConfChange)
        .filter_map(|entry| ConfChange::decode(entry.data.clone()).ok())
        .map(|change| change.node_id)
        .collect()
}

/// Whether the WAL still has its first segment, and its cluster began without data.
fn starts_empty(snapshot_records: &[SnapshotRecord]) -> bool {
    snapshot_records.first().is_some_and(|record| record.index == 0)
        && !snapshot_records.iter().any(may_be_restore)
}

/// Whether the WAL proves that its cluster began without data. That of a member that has joined by
/// a snapshot does not, because it lacks the first entry.
pub(crate) fn began_empty<D: Disk>(
    files: &DataDir<D>,
    snapshot_records: &[SnapshotRecord],
) -> bool {
    let first = Lookup::new(EntryId { term: founding::TERM, index: 1 }, 1, 1);
    starts_empty(snapshot_records)
        && first.read(&files.disk, &files.wal_dir).is_ok_and(|excerpt| !excerpt.entries.is_empty())
}

fn may_be_restore(snapshot: &SnapshotRecord) -> bool {
    snapshot.term == founding::TERM
}

fn entry_id_of(snapshot: &SnapshotRecord) -> EntryId {
    EntryId { term: snapshot.term, index: snapshot.index }
}

fn entries_up_to(entries: &[Entry], index: u64) -> &[Entry] {
    &entries[..entries.partition_point(|entry| entry.index <= index)]
}
