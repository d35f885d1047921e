//! A restore, and the one rule for its revision.
//!
//! The revision comes [from the clock](mvcc::fresh_revision), and exceeds all that are known to be
//! used. The tool applies that rule for a cluster of one member.
//!
//! Several members need the same revision, and have different clocks. So the tool gives them a
//! *provisional* revision and cluster ID, on which etcd can start, too, and leaves a [`Record`].
//! Before Raft starts, the members [agree](agreement) on the revision, and on a cluster ID that no
//! other restore has. Members that differ in the one differ in the other, so they never form one
//! cluster, whichever release they run.
//!
//! DIFF(etcd): etcd bumps the revision only on request, and by exactly that amount.

mod agreement;
mod pending;
mod record;

use std::time::Duration;

use api::etcdserverpb::InternalRaftRequest;
use backend::{Backend, Reader};
use cluster::Cluster;
use mvcc::{BUMPED_REVISION_MAX, DEFAULT_BUMP};
use platform::Disk;
use prost::Message as _;
use raft::Entry;

pub use self::agreement::{Answer, Notice};
pub use self::pending::{Doubt, Pending};
pub use self::record::{Record, report_of_running};
use crate::survey::Survey;
use crate::{founding, origin};

/// What decides the revision of a restore, besides the snapshot.
#[derive(Clone, Copy, Debug, Default)]
pub struct Bump {
    /// `--bump-revision`, if it is given. It is a minimum, and 0 keeps the history.
    pub requested: Option<u64>,
    /// The highest revision in the backup store, or 0.
    pub highest_backed_up: i64,
    /// The data that the restore replaces.
    pub old: OldData,
    /// The wall clock.
    pub unix_time: Duration,
}

/// What the data that a restore replaces tells about its cluster. What cannot be read is 0.
#[derive(Clone, Copy, Debug, Default)]
pub struct OldData {
    /// The highest revision that it may have reached.
    revision: i64,
    cluster_id: u64,
}

impl OldData {
    /// Reads the files of a stopped member.
    pub fn read<D: Disk>(survey: Survey<D>) -> Self {
        let record = Record::load(&survey.dir).ok().flatten();
        // Nothing has served the provisional revision, which may be ahead of the clock.
        if let Some(record) = record.filter(|record| pending::is_unused(record, &survey)) {
            return Self { revision: record.highest, cluster_id: record.former_cluster_id };
        }
        let cluster_id = survey.readable_wal().map_or(0, |wal| wal.replay().metadata.cluster_id);
        let database = survey.readable_database().cloned().map(Reader::of_file);
        let stored = database.and_then(|reader| mvcc::stored_revision(&reader).ok()).unwrap_or(0);
        let unapplied = survey.verdict().ok().and_then(|files| files.unapplied_entries().ok());
        let writes = unapplied.iter().flatten().filter(|entry| may_raise_revision(entry)).count();
        Self { revision: stored.saturating_add_unsigned(writes as u64), cluster_id }
    }
}

fn may_raise_revision(entry: &Entry) -> bool {
    InternalRaftRequest::decode(&entry.data[..]).is_ok_and(|request| {
        request.put.is_some()
            || request.delete_range.is_some()
            || request.txn.is_some()
            || request.lease_revoke.is_some()
    })
}

/// Why a snapshot cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The revision would leave too little room for later writes.
    #[error("--bump-revision is too large: the new revision must not exceed {BUMPED_REVISION_MAX}")]
    TooLarge,
    /// The keys cannot be read.
    #[error(transparent)]
    Keys(#[from] mvcc::Error),
    /// Other data cannot be read.
    #[error(transparent)]
    Data(#[from] origin::Error),
    /// The members cannot be read.
    #[error(transparent)]
    Members(#[from] cluster::RestoreError),
}

/// What [`prepare_database`] has done.
#[derive(Debug)]
pub struct Prepared {
    /// The revision of the snapshot.
    pub latest: i64,
    /// The revision of the database, unless the history is kept.
    pub bumped: Option<i64>,
    /// With several members, what must be [saved](Record::save) before the WAL is written.
    pub record: Option<Record>,
}

/// Turns the database of a snapshot into that of the local member of `cluster`, whose ID is
/// replaced. The caller commits it, and then [writes the log](founding::write_log).
///
/// # Errors
/// See [`Error`].
pub fn prepare_database(
    cluster: &mut Cluster,
    backend: &mut Backend,
    bump: Bump,
) -> Result<Prepared, Error> {
    let latest = mvcc::stored_revision(&backend.reader())?;
    let highest = latest.max(bump.highest_backed_up).max(bump.old.revision);
    let minimum = latest.saturating_add_unsigned(bump.requested.unwrap_or(1));
    let is_alone = cluster.members().len() == 1;
    let bumped = match bump.requested {
        Some(0) => None,
        _ if is_alone => Some(revision(minimum, highest, bump.unix_time)),
        Some(_) if minimum > highest => Some(minimum),
        _ => Some(provisional_revision(latest, highest)),
    };
    if bumped.is_some_and(|bumped| bumped > BUMPED_REVISION_MAX) {
        return Err(Error::TooLarge);
    }
    let id_from_flags = cluster.id();
    let id_of = |backend: &Backend| origin::restored_cluster_id(id_from_flags, &backend.reader());
    let data = id_of(backend)?;
    let restored_at = u64::try_from(bump.unix_time.as_nanos()).unwrap_or(u64::MAX);
    let cluster_id = match bumped {
        None => data,
        Some(revision) => {
            mvcc::bump_revision(backend, revision);
            if is_alone { cluster::cluster_id([data, restored_at]) } else { id_of(backend)? }
        }
    };
    cluster.set_ids(cluster.local_id(), cluster_id);
    founding::prepare_database(cluster, backend)?;
    let record = (!is_alone).then(|| Record {
        member_id: cluster.local_id(),
        data: cluster::cluster_id([data, bumped.is_some().into()]),
        restored_at,
        latest,
        highest,
        minimum,
        former_cluster_id: bump.old.cluster_id,
        provisional_revision: bumped.unwrap_or(0),
        provisional_cluster_id: cluster_id,
        ..Record::default()
    });
    Ok(Prepared { latest, bumped, record })
}

/// The rule. `highest` is the highest revision that is known to be used.
fn revision(minimum: i64, highest: i64, unix_time: Duration) -> i64 {
    mvcc::fresh_revision(highest, unix_time).max(minimum)
}

/// A revision well beyond `highest`. It is `latest` plus whole default bumps, so members get the
/// same one although `highest` differs a little between them.
fn provisional_revision(latest: i64, highest: i64) -> i64 {
    let earlier_bumps = (highest - latest).saturating_add(DEFAULT_BUMP / 2) / DEFAULT_BUMP;
    latest.saturating_add((earlier_bumps + 1).saturating_mul(DEFAULT_BUMP))
}
