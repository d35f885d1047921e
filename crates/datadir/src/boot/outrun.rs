//! Continues the WAL from a database that has applied entries which the WAL lacks.
//!
//! etcd applies committed entries while it still writes them, and a kill in between leaves such
//! files. The member has acknowledged none of those entries, and the database is a committed state.
//! So it is recorded like a snapshot from the leader, which replaces the log.
//!
//! DIFF(etcd): etcd keeps its log, gets the entries again, and skips them.

use backend::{Backend, ConsistentIndex};
use cluster::Cluster;
use platform::Disk;
use raft::{HardState, Snapshot, SnapshotMetadata};
use wal::{Replay, SnapshotRecord};

use super::state::members_from_wal;
use crate::survey::Refusal;
use crate::{DataDir, Persist};

/// Returns the write that records the database as a snapshot. `start` and `replay` become what the
/// WAL has after it. If a crash interrupts that write, the next start repeats it.
pub(super) fn take_as_snapshot<D: Disk>(
    backend: &mut Backend,
    dir: &DataDir<D>,
    start: &mut SnapshotRecord,
    replay: &mut Replay,
) -> Result<Persist, Refusal> {
    let ConsistentIndex { index, term } = backend.consistent_index();
    let mut cluster = Cluster::restore(backend)?;
    let commit = replay.hard_state.commit;
    if let Some(mut members) = members_from_wal(dir, start, &replay.entries, commit)? {
        members.follow(&cluster);
        cluster.correct(&members, backend)?;
    }
    let metadata = SnapshotMetadata { conf_state: cluster.conf_state(), index, term };
    let snapshot = Snapshot { data: cluster.v2_snapshot(), metadata };
    replay.entries.clear();
    replay.hard_state = if term > replay.hard_state.term {
        // A vote is sent only after its fsync, so the member has given none in this term.
        HardState { term, vote: raft::NONE, commit: index }
    } else {
        HardState { commit: index, ..replay.hard_state }
    };
    *start = SnapshotRecord::from(&snapshot);
    Ok(Persist {
        snapshot: Some(snapshot),
        hard_state: Some(replay.hard_state),
        must_sync: true,
        ..Persist::default()
    })
}
