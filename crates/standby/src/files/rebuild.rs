//! Writes the files with which a standby starts in the new cluster.

use backend::Backend;
use cluster::{Alarms, Cluster};
use datadir::{DataDir, FILE_MODE, founding};
use platform::{Disk, File, Open};
use raft::HardState;
use wal::Wal;

use super::Error;
use crate::takeover::{Plan, REVISION_MAX};

const CHUNK_BYTES: u64 = 1 << 20;

const _: () = assert!(REVISION_MAX <= mvcc::BUMPED_REVISION_MAX);

/// Creates the same files as a restore of the `old` database.
pub(super) fn source<D: Disk>(
    files: &DataDir<D>,
    old: &D::File,
    plan: &Plan,
    options: wal::Options,
    progress: impl FnMut(u64),
) -> Result<(), Error> {
    let path = files.database_path();
    copy(old, &files.disk.open(&path, Open::Truncate(FILE_MODE))?, progress)?;
    let (mut backend, mut committer) =
        Backend::open(files.disk.clone(), &path, backend::Options::default())?;
    let revision = mvcc::stored_revision(&backend.reader())?.max(1);
    if !(plan.kept_revision..plan.new_revision).contains(&revision) {
        return Err(Error::Revision(revision));
    }
    let former = Cluster::restore(&backend)?;
    let mut cluster = plan.cluster(plan.source);
    mvcc::bump_revision(&mut backend, plan.new_revision);
    drop_alarms_of_others(plan.source, &mut backend)?;
    founding::prepare_database(&cluster, &mut backend)?;
    cluster.bar_voters_of(&former, &mut backend);
    if let Some(batch) = backend.freeze() {
        committer.commit(batch)?;
    }
    committer.repeat_commit()?;
    founding::write_log(&files.disk, &cluster, &files.snap_dir(), &files.wal_dir, options)?;
    Ok(files.disk.sync_dir_if_possible(&files.snap_dir())?)
}

/// The files that these alarms are about are not part of the new cluster. One without a member may
/// be about the source, and stays.
fn drop_alarms_of_others(source: u64, backend: &mut Backend) -> Result<(), Error> {
    let mut alarms = Alarms::restore(backend)?;
    for (member, kind) in alarms.get(0) {
        if ![0, source].contains(&member) {
            alarms.deactivate(member, kind, backend);
        }
    }
    Ok(())
}

/// Makes an empty database, and a WAL with nothing but the IDs. The member can then vote for the
/// source, which sends it a snapshot.
pub(super) fn follower<D: Disk>(
    files: &DataDir<D>,
    node_id: u64,
    plan: &Plan,
    options: wal::Options,
) -> Result<(), Error> {
    Backend::open(files.disk.clone(), &files.database_path(), backend::Options::default())?;
    files.disk.sync_dir_if_possible(&files.snap_dir())?;
    let ids = wal::Metadata { node_id, cluster_id: plan.cluster_id };
    let mut wal = Wal::create(files.disk.clone(), &files.wal_dir, &ids, options)?;
    // Without a term this would look like an interrupted first start, which follows the flags.
    wal.save(&HardState { term: founding::TERM, vote: 0, commit: 0 }, &[], true)?;
    Ok(wal.close()?)
}

fn copy(from: &impl File, to: &impl File, mut progress: impl FnMut(u64)) -> std::io::Result<()> {
    let length = from.len()?;
    let mut chunk = Vec::new();
    for offset in (0..length).step_by(CHUNK_BYTES as usize) {
        progress(offset);
        chunk.resize((length - offset).min(CHUNK_BYTES) as usize, 0);
        from.read_exact_at(&mut chunk, offset)?;
        to.write_all_at(&chunk, offset)?;
    }
    to.sync_all()
}
