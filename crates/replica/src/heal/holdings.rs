//! Inspects the files of a stopped member, as far as they are readable. It changes none of them.

use std::io;

use backend::ConsistentIndex;
use mvcc::KvHash;
use platform::Disk;
use raft::EntryId;

use super::{Files, History, check_pages};

/// The data that a replacement would discard.
#[derive(Clone, Debug, Default)]
pub(super) struct LocalData {
    /// The terms of the journal, the database and the WAL.
    pub(super) history: History,
    /// The newest revision in the database; 1 if that cannot be read.
    pub(super) revision: i64,
    /// The hash at that revision, if all pages are intact.
    pub(super) hash: Option<KvHash>,
    /// If no key exists, the hash that a member with the same data reports once it has compacted at
    /// that revision.
    pub(super) compaction_hash: Option<KvHash>,
    /// Whether the WAL has requests that the database lacks, and that the hash therefore does not
    /// cover.
    pub(super) has_unapplied: bool,
    /// The WAL, if it can be read to its end and has all entries of the history. Then the member
    /// has forgotten no vote and no entry that it has acknowledged.
    pub(super) log: Option<IntactLog>,
    /// The ID of the cluster in the WAL, also in a corrupted one; 0 if that cannot be read.
    pub(super) cluster_id: u64,
}

#[derive(Clone, Debug)]
pub(super) struct IntactLog {
    pub(super) ids: wal::Metadata,
    /// Its newest snapshot.
    pub(super) snapshot: wal::SnapshotRecord,
    /// The term of its last entry.
    pub(super) last_term: u64,
}

impl LocalData {
    /// Returns `None` if there is neither a WAL nor a database that has applied an entry.
    pub(super) fn read<D: Disk>(files: &Files<D>, history: &History) -> io::Result<Option<Self>> {
        let mut holdings = Self { history: history.clone(), revision: 1, ..Self::default() };
        let database = bolt::open_read_only(&files.disk, &files.database_path());
        let is_locked = matches!(database, Err(bolt::Error::Locked(_)));
        if is_locked {
            return Err(io::Error::other("another process uses the database"));
        }
        let rows = database.ok().map(backend::Reader::of_file);
        add_missing_stamp(&mut holdings.history, files, rows.as_ref().and_then(applied_in));
        let applied = rows.and_then(|rows| holdings.read_database(&rows));
        if files.has_log()? {
            holdings.read_log(files, applied);
            holdings.log = holdings.intact_log(files);
        } else if applied.is_none_or(|applied| applied.index == 0) && holdings.revision == 1 {
            return Ok(None);
        }
        Ok(Some(holdings))
    }

    /// Whether all that the member holds is a restored backup.
    pub(super) fn is_restored(&self) -> bool {
        self.history.is_restored() && self.log.as_ref().is_none_or(|log| log.last_term <= 1)
    }

    fn intact_log<D: Disk>(&self, files: &Files<D>) -> Option<IntactLog> {
        let snapshot = wal::valid_snapshots(&files.disk, &files.wal_dir).ok()?.pop()?;
        let log = wal::open_for_read(&files.disk, &files.wal_dir, &snapshot).ok()?;
        let start = EntryId { term: snapshot.term, index: snapshot.index };
        let last = log.entries.last().map_or(start, raft::Entry::id);
        let is_complete = last.index >= self.history.last_index().max(1)
            && last.term >= self.history.last_term()
            && self.history.rewrites() == 0;
        is_complete.then_some(IntactLog { ids: log.metadata, snapshot, last_term: last.term })
    }

    /// Returns the last entry that the database has applied.
    fn read_database(&mut self, rows: &backend::Reader) -> Option<EntryId> {
        let revision = mvcc::stored_revision(rows).ok().map(|revision| revision.max(1));
        self.revision = revision.unwrap_or(1);
        if check_pages(rows).is_ok()
            && let Ok(store) = mvcc::Store::read_only(rows.clone())
        {
            self.hash = store.hash_kv(0).ok().map(|(hash, _)| hash);
            self.compaction_hash = store.hash_of_compaction_without_keys().ok().flatten();
        }
        let applied = applied_in(rows)?;
        match revision {
            Some(revision) => self.history.start_at(applied, revision),
            None => self.history.jump_to(applied),
        }
        Some(applied)
    }

    /// Adds the committed entries after the database's, or else after the last snapshot.
    fn read_log<D: Disk>(&mut self, files: &Files<D>, applied: Option<EntryId>) {
        let snapshots = wal::valid_snapshots(&files.disk, &files.wal_dir).unwrap_or_default();
        let applied = applied.unwrap_or_default();
        let snapshot = snapshots.last().filter(|snapshot| snapshot.index > applied.index);
        let after = snapshot.map_or(applied, |it| EntryId { index: it.index, term: it.term });
        let WalSummary { cluster_id, has_requests } = record_log(&mut self.history, files, after);
        self.cluster_id = cluster_id;
        self.has_unapplied = has_requests || snapshot.is_some();
    }
}

/// Reads from the WAL the stamp of the term that the database has reached, if the history lacks it.
/// That can happen because the journal is written later than the database.
pub(super) fn add_missing_stamp<D: Disk>(
    history: &mut History,
    files: &Files<D>,
    applied: Option<EntryId>,
) {
    let noted = EntryId { index: history.last_index(), term: history.last_term() };
    let lacks_stamp = applied.is_some_and(|it| !history.has_stamp(it.term));
    if noted.index > 0 && lacks_stamp {
        record_log(history, files, noted);
    }
}

/// What [`record_log`] found in the WAL.
#[derive(Default)]
struct WalSummary {
    cluster_id: u64,
    has_requests: bool,
}

/// Adds the committed entries after this one, if the WAL reaches back to it. Returns the WAL's
/// cluster ID or 0, and whether a request follows. One beyond the commit index counts, too, because
/// it may be acknowledged.
fn record_log<D: Disk>(history: &mut History, files: &Files<D>, after: EntryId) -> WalSummary {
    history.jump_to(after);
    let read = wal::read_until_damage(&files.disk, &files.wal_dir, after.index);
    let Ok((mut log, _)) = read else { return WalSummary::default() };
    let snapshot = wal::valid_snapshots(&files.disk, &files.wal_dir).unwrap_or_default().pop();
    let snapshot = snapshot.map(|it| EntryId { index: it.index, term: it.term });
    // Entries that do not lead to a later snapshot may never have been committed.
    let leads_to = |snapshot| log.entries.iter().any(|entry| entry.id() == snapshot);
    if snapshot.is_some_and(|it| it.index > after.index && !leads_to(it)) {
        return WalSummary { cluster_id: log.metadata.cluster_id, has_requests: false };
    }
    let has_requests = log.entries.iter().any(|entry| !entry.data.is_empty());
    log.entries.retain(|entry| entry.index <= log.hard_state.commit);
    history.record(&log.entries);
    WalSummary { cluster_id: log.metadata.cluster_id, has_requests }
}

/// The last entry that a database has applied.
pub(super) fn applied_in(rows: &backend::Reader) -> Option<EntryId> {
    let ConsistentIndex { index, term } = ConsistentIndex::of_file(&rows.snapshot()).ok()?;
    (index > 0).then_some(EntryId { term, index })
}

#[cfg(test)]
mod tests {
    use platform::MemDisk;
    use raft::{Entry, HardState};

    use super::*;

    fn empty_wal() -> (Files<MemDisk>, wal::Wal<MemDisk>) {
        let member_dir = "/member".into();
        let wal_dir = "/member/wal".into();
        let files = Files { disk: MemDisk::new(), member_dir, wal_dir };
        files.disk.create_dir_all(&files.member_dir, 0o700).expect("a folder");
        let options = wal::Options { segment_bytes: 4096, ..wal::Options::default() };
        let ids = wal::Metadata { node_id: 1, cluster_id: 7 };
        let log =
            wal::Wal::create(files.disk.clone(), &files.wal_dir, &ids, options).expect("a log");
        (files, log)
    }

    #[test]
    fn a_request_beyond_the_commit_index_is_unapplied() {
        for data in ["", "a write"] {
            let (files, mut log) = empty_wal();
            let entry = Entry { term: 1, index: 1, data: data.into(), ..Entry::default() };
            log.save(&HardState { term: 1, vote: 0, commit: 0 }, &[entry], true).expect("saved");
            let holdings = LocalData::read(&files, &History::default()).expect("no fault");
            assert_eq!(holdings.expect("a WAL").has_unapplied, !data.is_empty());
        }
    }

    #[test]
    fn entries_count_only_if_they_lead_to_the_last_snapshot() {
        for (index, term, expected) in [(2, 2, 2), (2, 3, 1), (5, 3, 1)] {
            let (files, mut log) = empty_wal();
            let entries = [1, 2].map(|index| Entry { term: index, index, ..Entry::default() });
            log.save(&HardState { term: 2, vote: 0, commit: 1 }, &entries, true).expect("saved");
            let conf_state = Some(raft::ConfState::default());
            log.save_snapshot(&wal::SnapshotRecord { index, term, conf_state }).expect("saved");
            log.save(&HardState { term: 3, vote: 0, commit: index }, &[], true).expect("saved");

            let mut history = History::default();
            history.jump_to(entries[0].id());
            add_missing_stamp(&mut history, &files, Some(EntryId { index, term }));
            assert_eq!(history.last_index(), expected);
        }
    }
}
