//! Checks the WAL, its snapshots and the database against each other, in the order in which etcd
//! reads them.

use std::collections::BTreeSet;
use std::path::Path;

use backend::ConsistentIndex;
use bolt::ReadTx;
use cluster::{LoggedMembers, Version};
use platform::Disk;
use raft::{ConfState, EntryId, Snapshot};
use wal::snap::{self, Snapshotter};
use wal::{Replay, SnapshotRecord};

use super::entries::EntryChecker;
use super::records::has_only_learners;
use super::{Finding, check_records};
use crate::pairing::{Database, StaleDatabase};

/// The first release that needs no `.snap` file.
const NO_SNAP_FILES_SINCE: Version = Version::new(3, 7, 0);
/// The first release without the v2 API.
const NO_V2_API_SINCE: Version = Version::new(3, 6, 0);

/// The files of a member that has a WAL.
#[derive(Debug)]
pub struct Directory<'a, D> {
    /// The disk that has them.
    pub disk: &'a D,
    /// The directory of the database and the `.snap` files.
    pub snap_dir: &'a Path,
    /// The directory of WAL segments.
    pub wal_dir: &'a Path,
}

/// Checks that etcd can start on a directory whose database is `file`. For the records of `file`,
/// see [`check_records`].
///
/// The normal effects of a crash are not reported: a torn write at the end of the WAL, a commit
/// index behind the database, or a received database that is not installed yet.
#[must_use]
pub fn check_directory<D: Disk>(directory: &Directory<'_, D>, file: &ReadTx) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Err(last) = directory.check(file, &mut findings) {
        findings.push(last);
    }
    findings
}

impl<D: Disk> Directory<'_, D> {
    /// Fails with a finding after which nothing more can be checked.
    fn check(&self, file: &ReadTx, findings: &mut Vec<Finding>) -> Result<(), Finding> {
        let snapshot_records = wal::valid_snapshots(self.disk, self.wal_dir)?;
        let newest_snapshot = snapshot_records.last().cloned().unwrap_or_default();
        let replay = wal::open_for_read(self.disk, self.wal_dir, &newest_snapshot)?;
        let file = match self.database_at(newest_snapshot.index, file, findings) {
            Err(behind @ Finding::DatabaseBehind { .. }) => {
                return Err(self.check_stale(file, &snapshot_records, &replay).unwrap_or(behind));
            }
            other => other?,
        };
        findings.extend(check_wal_against_database(&replay, &newest_snapshot, &file)?);
        if let Some(database) = describe_database(&file)
            && let Some(mismatch) =
                database.mismatch(self.disk, self.wal_dir, &snapshot_records, &replay)
        {
            return Err(Finding::Foreign(mismatch));
        }

        // Records that cannot be read are reported by `check_records`.
        let reader = backend::Reader::of_file(file);
        let (Ok(version), Ok(is_old_storage), Ok((members, mut known_ids))) = (
            cluster::load_version(&reader),
            LoggedMembers::count_in(&reader),
            cluster::load_members(&reader),
        ) else {
            return Ok(());
        };
        let is_before = |release| is_old_storage && version.is_none_or(|version| version < release);
        known_ids.extend(members.into_keys());
        known_ids.extend(newest_snapshot.conf_state.iter().flat_map(member_ids));
        if is_before(NO_SNAP_FILES_SINCE) {
            match self.legacy_start_snapshot(&snapshot_records, &newest_snapshot) {
                Ok(snapshot) => {
                    known_ids.extend(
                        snapshot
                            .iter()
                            .flat_map(|snapshot| member_ids(&snapshot.metadata.conf_state)),
                    );
                    findings.extend(snapshot.iter().flat_map(check_snapshot));
                }
                Err(finding) => findings.push(finding),
            }
        }
        let local_id = replay.metadata.node_id;
        let entry_checker =
            EntryChecker { local_id, known_ids, allows_v2: is_before(NO_V2_API_SINCE) };
        findings.extend(entry_checker.check(&replay.entries));
        Ok(())
    }

    /// What else is known about a database that is older than the newest snapshot.
    fn check_stale(
        &self,
        file: &ReadTx,
        records: &[SnapshotRecord],
        replay: &Replay,
    ) -> Option<Finding> {
        match describe_database(file)?.check_stale(self.disk, self.wal_dir, records, replay).ok()? {
            StaleDatabase::Replayable(entries) => Some(Finding::NeedsReplay(entries.len())),
            StaleDatabase::Foreign(mismatch) => Some(Finding::Foreign(mismatch)),
            StaleDatabase::Gap | StaleDatabase::Unproven => None,
        }
    }

    /// The database with which startup continues after the snapshot at `snapshot`: `file`, or else
    /// a received one.
    fn database_at(
        &self,
        snapshot: u64,
        file: &ReadTx,
        findings: &mut Vec<Finding>,
    ) -> Result<ReadTx, Finding> {
        let applied = ConsistentIndex::of_file(file)?.index;
        if applied >= snapshot {
            return Ok(file.clone());
        }
        let behind = Finding::DatabaseBehind { applied, snapshot };
        let Ok(path) = Snapshotter::new(self.disk.clone(), self.snap_dir).db_path(snapshot) else {
            return Err(behind);
        };
        let in_received =
            |finding| Finding::Received { path: path.clone(), finding: Box::new(finding) };
        let unreadable = |error: bolt::Error| in_received(error.into());
        let received = bolt::open_read_only(self.disk, &path).map_err(unreadable)?;
        if ConsistentIndex::of_file(&received).map_err(unreadable)?.index < snapshot {
            return Err(behind);
        }
        findings.extend(check_records(&received).into_iter().map(in_received));
        Ok(received)
    }

    /// The snapshot at which etcd 3.5 and 3.6 start: the newest one that has both a record and an
    /// intact file. Without one, they read the WAL from its beginning.
    fn legacy_start_snapshot(
        &self,
        records: &[SnapshotRecord],
        newest: &SnapshotRecord,
    ) -> Result<Option<Snapshot>, Finding> {
        let with_file = |record: &SnapshotRecord| {
            let path = self.snap_dir.join(snap::snap_name(record.term, record.index));
            Some((record.clone(), snap::read(self.disk, &path).ok()?))
        };
        let (from, snapshot) = records.iter().rev().find_map(with_file).unzip();
        let from = from.unwrap_or_default();
        let is_complete = |replay: Replay| replay.hard_state.commit <= last_index(&replay, &from);
        if from.index == newest.index
            || wal::open_for_read(self.disk, self.wal_dir, &from).is_ok_and(is_complete)
        {
            Ok(snapshot)
        } else {
            Err(Finding::NoSnapshotFile(snap::snap_name(newest.term, newest.index)))
        }
    }
}

/// Records that cannot be read are reported by [`check_records`].
fn describe_database(file: &ReadTx) -> Option<Database> {
    let ConsistentIndex { index, term } = ConsistentIndex::of_file(file).ok()?;
    Database::read(backend::Reader::of_file(file.clone()), EntryId { term, index }).ok()
}

/// Compares the end of the WAL with its hard state, and with the database.
fn check_wal_against_database(
    replay: &Replay,
    from: &SnapshotRecord,
    file: &ReadTx,
) -> Result<Vec<Finding>, bolt::Error> {
    let last = last_index(replay, from);
    let commit = replay.hard_state.commit;
    let wal_term = replay.hard_state.term;
    let ConsistentIndex { index: applied, term } = ConsistentIndex::of_file(file)?;
    let mut findings = Vec::new();
    if replay.metadata.node_id == 0 {
        findings.push(Finding::NoMemberId);
    }
    if commit > last {
        findings.push(Finding::CommitBeyondLog { commit, last });
    }
    if applied > last {
        findings.push(Finding::AppliedBeyondLog { applied, last });
    }
    if term > wal_term {
        findings.push(Finding::TermBeyondLog { applied: term, logged: wal_term });
    }
    Ok(findings)
}

/// Checks what etcd 3.5 and 3.6 take from a `.snap` file.
fn check_snapshot(snapshot: &Snapshot) -> impl Iterator<Item = Finding> {
    let name = || snap::snap_name(snapshot.metadata.term, snapshot.metadata.index);
    let conf_state = &snapshot.metadata.conf_state;
    let mut seen = BTreeSet::from([0]);
    let is_restorable =
        member_ids(conf_state).all(|id| seen.insert(id)) && !has_only_learners(conf_state);
    let findings = [
        (!cluster::is_loadable_v2_store(&snapshot.data)).then(|| Finding::V2Store(name())),
        (!is_restorable).then(|| Finding::ConfState(name())),
    ];
    findings.into_iter().flatten()
}

fn member_ids(conf_state: &ConfState) -> impl Iterator<Item = u64> {
    conf_state.voters.iter().chain(&conf_state.learners).copied()
}

fn last_index(replay: &Replay, from: &SnapshotRecord) -> u64 {
    replay.entries.last().map_or(from.index, |entry| entry.index)
}
