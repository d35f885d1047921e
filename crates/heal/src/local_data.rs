//! Inspects the files of a stopped member, as far as they are readable. It changes none of them.

use std::io;

use audit::History;
use backend::ConsistentIndex;
use datadir::boot::check_all_pages;
use datadir::survey::{Survey, WalContents};
use datadir::{DataDir, founding};
use mvcc::KvHash;
use platform::Disk;
use raft::EntryId;

/// The data that a replacement would discard.
#[derive(Clone, Debug, Default)]
pub(crate) struct LocalData {
    /// The terms of the journal, the database and the WAL.
    pub(crate) history: History,
    /// The newest revision in the database; 1 if that cannot be read.
    pub(crate) revision: i64,
    /// The hash at that revision, if all pages are intact.
    pub(crate) hash: Option<KvHash>,
    /// If no key exists, the hash that a member with the same data reports once it has compacted at
    /// that revision.
    pub(crate) compaction_hash: Option<KvHash>,
    /// Whether the WAL has requests that the database lacks, and that the hash therefore does not
    /// cover.
    pub(crate) has_unapplied: bool,
    /// The WAL, if it can be read to its end and has all entries of the history. Then the member
    /// has forgotten no vote and no entry that it has acknowledged.
    pub(crate) wal: Option<IntactWal>,
    /// The ID of the cluster in the WAL, also in a corrupted one; 0 if that cannot be read.
    pub(crate) cluster_id: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct IntactWal {
    pub(crate) ids: wal::Metadata,
    /// Its newest snapshot.
    pub(crate) snapshot: wal::SnapshotRecord,
    /// The term of its last entry.
    pub(crate) last_term: u64,
}

impl LocalData {
    /// Returns `None` if there is neither a WAL nor a database that has applied an entry.
    pub(crate) fn read<D: Disk>(survey: &Survey<D>, history: &History) -> io::Result<Option<Self>> {
        let files = &survey.dir;
        let mut local_data = Self { history: history.clone(), revision: 1, ..Self::default() };
        let reader = survey.readable_database().cloned().map(backend::Reader::of_file);
        add_missing_checksum(
            &mut local_data.history,
            files,
            reader.as_ref().and_then(last_applied),
        );
        let applied = reader.and_then(|reader| local_data.read_database(&reader));
        if files.has_wal().map_err(io::Error::other)? {
            // A survey may have skipped the oldest segments, which must be intact, too.
            let snapshots = wal::valid_snapshots(&files.disk, &files.wal_dir).unwrap_or_default();
            local_data.read_wal(files, &snapshots, applied);
            let wal = survey.readable_wal().filter(|_| !snapshots.is_empty());
            local_data.wal = wal.and_then(|wal| local_data.intact_wal(wal));
        } else if applied.is_none_or(|applied| applied.index == 0) && local_data.revision == 1 {
            return Ok(None);
        }
        Ok(Some(local_data))
    }

    /// Whether all that the member holds is a restored backup.
    pub(crate) fn is_restored(&self) -> bool {
        self.history.is_restored() && self.wal.as_ref().is_none_or(|wal| wal.last_term <= 1)
    }

    /// Whether the member holds nothing but the entries with which it has bootstrapped.
    pub(crate) fn is_blank(&self) -> bool {
        let is_blank = |wal: &IntactWal| wal.last_term <= founding::TERM && wal.snapshot.index == 0;
        // A member that joins has no entries, and so no intact WAL.
        self.revision == 1 && self.wal.as_ref().map_or(self.history.last_index() == 0, is_blank)
    }

    fn intact_wal(&self, wal: &WalContents) -> Option<IntactWal> {
        let last = wal.last();
        let is_complete = last.index >= self.history.last_index().max(1)
            && last.term >= self.history.last_term()
            && self.history.rewrites() == 0;
        let ids = wal.replay().metadata;
        is_complete.then(|| IntactWal { ids, snapshot: wal.snapshot.clone(), last_term: last.term })
    }

    /// Returns the last entry that the database has applied.
    fn read_database(&mut self, reader: &backend::Reader) -> Option<EntryId> {
        let revision = mvcc::stored_revision(reader).ok().map(|revision| revision.max(1));
        self.revision = revision.unwrap_or(1);
        if check_all_pages(reader).is_ok()
            && let Ok(store) = mvcc::Store::read_only(reader.clone())
        {
            self.hash = store.hash_kv(0).ok().map(|(hash, _)| hash);
            self.compaction_hash = store.hash_of_compaction_without_keys().ok().flatten();
        }
        let applied = last_applied(reader)?;
        match revision {
            Some(revision) => self.history.start_at(applied, revision),
            None => self.history.jump_to(applied),
        }
        Some(applied)
    }

    /// Adds the committed entries after the database's, or else after the last snapshot.
    fn read_wal<D: Disk>(
        &mut self,
        files: &DataDir<D>,
        snapshots: &[wal::SnapshotRecord],
        applied: Option<EntryId>,
    ) {
        let applied = applied.unwrap_or_default();
        let snapshot = snapshots.last().filter(|snapshot| snapshot.index > applied.index);
        let after = snapshot
            .map_or(applied, |snapshot| EntryId { index: snapshot.index, term: snapshot.term });
        let WalSummary { cluster_id, has_requests } =
            record_wal_entries(&mut self.history, files, after);
        self.cluster_id = cluster_id;
        self.has_unapplied = has_requests || snapshot.is_some();
    }
}

/// Reads from the WAL the checksum of the last term in the database, if the history lacks it.
/// That can happen because the journal is written later than the database.
pub(crate) fn add_missing_checksum<D: Disk>(
    history: &mut History,
    files: &DataDir<D>,
    applied: Option<EntryId>,
) {
    let last_recorded = EntryId { index: history.last_index(), term: history.last_term() };
    let lacks_checksum = applied.is_some_and(|applied| !history.has_checksum(applied.term));
    if last_recorded.index > 0 && lacks_checksum {
        record_wal_entries(history, files, last_recorded);
    }
}

/// What [`record_wal_entries`] found in the WAL.
#[derive(Default)]
struct WalSummary {
    cluster_id: u64,
    has_requests: bool,
}

/// Adds the committed entries after this one, if the WAL reaches back to it. Returns the WAL's
/// cluster ID or 0, and whether a request follows. One beyond the commit index counts, too, because
/// it may be acknowledged.
fn record_wal_entries<D: Disk>(
    history: &mut History,
    files: &DataDir<D>,
    after: EntryId,
) -> WalSummary {
    history.jump_to(after);
    let read = wal::read_until_damage(&files.disk, &files.wal_dir, after.index);
    let Ok((mut replay, _)) = read else { return WalSummary::default() };
    let snapshot = wal::valid_snapshots(&files.disk, &files.wal_dir).unwrap_or_default().pop();
    let snapshot = snapshot.map(|snapshot| EntryId { index: snapshot.index, term: snapshot.term });
    // Entries that do not lead to a later snapshot may never have been committed.
    let leads_to = |snapshot| replay.entries.iter().any(|entry| entry.id() == snapshot);
    if snapshot.is_some_and(|snapshot| snapshot.index > after.index && !leads_to(snapshot)) {
        return WalSummary { cluster_id: replay.metadata.cluster_id, has_requests: false };
    }
    let has_requests = replay.entries.iter().any(|entry| !entry.data.is_empty());
    replay.entries.retain(|entry| entry.index <= replay.hard_state.commit);
    history.record(&replay.entries);
    WalSummary { cluster_id: replay.metadata.cluster_id, has_requests }
}

/// The last entry that a database has applied.
pub(crate) fn last_applied(reader: &backend::Reader) -> Option<EntryId> {
    let ConsistentIndex { index, term } = ConsistentIndex::of_file(&reader.snapshot()).ok()?;
    (index > 0).then_some(EntryId { term, index })
}

#[cfg(test)]
mod tests {
    use platform::MemDisk;
    use raft::{Entry, HardState};

    use super::*;

    fn empty_wal() -> (DataDir<MemDisk>, wal::Wal<MemDisk>) {
        let files = DataDir::new(MemDisk::new(), "/".as_ref(), None);
        files.disk.create_dir_all(&files.member_dir(), 0o700).expect("a folder");
        let options = wal::Options { segment_bytes: 4096, ..wal::Options::default() };
        let ids = wal::Metadata { node_id: 1, cluster_id: 7 };
        let replay =
            wal::Wal::create(files.disk.clone(), &files.wal_dir, &ids, options).expect("a log");
        (files, replay)
    }

    #[test]
    fn a_request_beyond_the_commit_index_is_unapplied() {
        for data in ["", "a write"] {
            let (files, mut replay) = empty_wal();
            let entry = Entry { term: 1, index: 1, data: data.into(), ..Entry::default() };
            replay.save(&HardState { term: 1, vote: 0, commit: 0 }, &[entry], true).expect("saved");
            let local_data =
                LocalData::read(&Survey::with_database(&files, Ok(None)), &History::default())
                    .expect("no fault");
            assert_eq!(local_data.expect("a WAL").has_unapplied, !data.is_empty());
        }
    }

    #[test]
    fn entries_count_only_if_they_lead_to_the_last_snapshot() {
        for (index, term, expected) in [(2, 2, 2), (2, 3, 1), (5, 3, 1)] {
            let (files, mut replay) = empty_wal();
            let entries = [1, 2].map(|index| Entry { term: index, index, ..Entry::default() });
            replay.save(&HardState { term: 2, vote: 0, commit: 1 }, &entries, true).expect("saved");
            let conf_state = Some(raft::ConfState::default());
            replay.save_snapshot(&wal::SnapshotRecord { index, term, conf_state }).expect("saved");
            replay.save(&HardState { term: 3, vote: 0, commit: index }, &[], true).expect("saved");

            let mut history = History::default();
            history.jump_to(entries[0].id());
            add_missing_checksum(&mut history, &files, Some(EntryId { index, term }));
            assert_eq!(history.last_index(), expected);
        }
    }
}
