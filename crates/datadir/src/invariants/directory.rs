//! Checks what etcd assumes of a data directory, beyond what the verdict on it has checked.

use std::collections::BTreeSet;

use backend::ConsistentIndex;
use cluster::{LoggedMembers, Version};
use platform::Disk;
use raft::{ConfState, Snapshot};
use wal::{Replay, SnapshotRecord, snap};

use super::entries::EntryChecker;
use super::records::has_only_learners;
use super::{Finding, check_records};
use crate::DataDir;
use crate::survey::{Accepted, CatchUp, Continuation};

/// The first release that needs no `.snap` file.
const NO_SNAP_FILES_SINCE: Version = Version::new(3, 7, 0);
/// The first release without the v2 API.
const NO_V2_API_SINCE: Version = Version::new(3, 6, 0);

/// Checks that etcd can start on a directory that is `accepted`. For the records of its database,
/// see [`check_records`].
///
/// The normal effects of a crash are not reported: a torn write at the end of the WAL, a commit
/// index behind the database, or a received database that is not installed yet.
#[must_use]
pub fn check_directory<D: Disk>(dir: &DataDir<D>, accepted: &Accepted) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(continuation) = &accepted.continuation
        && let Err(last) = check(dir, continuation, &mut findings)
    {
        findings.push(last);
    }
    findings
}

/// Fails with a finding after which nothing more can be checked.
fn check<D: Disk>(
    dir: &DataDir<D>,
    Continuation { wal, database, catch_up, has_outrun_wal }: &Continuation,
    findings: &mut Vec<Finding>,
) -> Result<(), Finding> {
    // etcd reads all segments.
    let snapshot_records = wal::valid_snapshots(&dir.disk, &dir.wal_dir)?;
    let Some(file) = database else { return Ok(()) };
    match catch_up {
        CatchUp::NotNeeded => {}
        CatchUp::Install(path) => {
            let in_received =
                |finding| Finding::Received { path: path.clone(), finding: Box::new(finding) };
            findings.extend(check_records(file).into_iter().map(in_received));
        }
        CatchUp::Replay(entries) => return Err(Finding::NeedsReplay(entries.len())),
    }
    let replay = wal.replay();
    let applied = ConsistentIndex::of_file(file)?.term;
    if applied > replay.hard_state.term && !has_outrun_wal {
        findings.push(Finding::TermBeyondLog { applied, logged: replay.hard_state.term });
    }

    // Records that cannot be read are reported by `check_records`.
    let reader = backend::Reader::of_file(file.clone());
    let (Ok(version), Ok(is_old_storage), Ok((members, mut known_ids))) = (
        cluster::load_version(&reader),
        LoggedMembers::count_in(&reader),
        cluster::load_members(&reader),
    ) else {
        return Ok(());
    };
    let is_before = |release| is_old_storage && version.is_none_or(|version| version < release);
    known_ids.extend(members.into_keys());
    known_ids.extend(wal.snapshot.conf_state.iter().flat_map(member_ids));
    if is_before(NO_SNAP_FILES_SINCE) {
        match legacy_start_snapshot(dir, &snapshot_records, &wal.snapshot) {
            Ok(Some(snapshot)) => {
                known_ids.extend(member_ids(&snapshot.metadata.conf_state));
                findings.extend(check_snapshot(&snapshot));
            }
            Ok(None) => {}
            Err(finding) => findings.push(finding),
        }
    }
    let local_id = replay.metadata.node_id;
    let entry_checker = EntryChecker { local_id, known_ids, allows_v2: is_before(NO_V2_API_SINCE) };
    findings.extend(entry_checker.check(&replay.entries));
    Ok(())
}

/// The snapshot at which etcd 3.5 and 3.6 start: the newest one that has both a record and an
/// intact file. Without one, they read the WAL from its beginning.
fn legacy_start_snapshot<D: Disk>(
    dir: &DataDir<D>,
    records: &[SnapshotRecord],
    newest: &SnapshotRecord,
) -> Result<Option<Snapshot>, Finding> {
    let with_file = |record: &SnapshotRecord| {
        let path = dir.snap_dir().join(snap::snap_name(record.term, record.index));
        Some((record.clone(), snap::read(&dir.disk, &path).ok()?))
    };
    let (from, snapshot) = records.iter().rev().find_map(with_file).unzip();
    let from = from.unwrap_or_default();
    let is_complete = |replay: Replay| {
        replay.hard_state.commit <= replay.entries.last().map_or(from.index, |entry| entry.index)
    };
    if from.index == newest.index
        || wal::open_for_read(&dir.disk, &dir.wal_dir, &from).is_ok_and(is_complete)
    {
        Ok(snapshot)
    } else {
        Err(Finding::NoSnapshotFile(snap::snap_name(newest.term, newest.index)))
    }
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
