//! The writes that only the WAL beside a member's database has. A restore applies those that it
//! can [rescue](Rescue), and says what it leaves out.
//!
//! DIFF(etcd): the upstream tool ignores the WAL.

use std::path::{Path, PathBuf};

use cluster::Cluster;
use datadir::boot::apply_entries;
use datadir::survey::{Refusal, Rescue};
use datadir::{DataDir, StateFile};
use platform::OsDisk;
use platform::fs::{self, Stat as _};

use crate::database::{Database, LockTimeout};
use crate::failure::{Failure, Result};
use crate::snapshot_file::Backup;
use crate::{log, progress};

/// What the files beside `path` add to `backup`, if that is a member's database or a copy of one.
/// It is refused only if the member has recorded a `--wal-dir` that may have later writes.
pub(super) fn read(path: &Path, backup: &Backup<'_>, is_verified: bool) -> Result<Rescue> {
    let resolved = fs::canonicalize(path).map_err(Failure::disk("stat", path))?;
    // The database, or its directory, may be a link to another volume.
    let paths = [path, &resolved];
    let in_place = paths.into_iter().find(|path| path.ends_with("snap/db"));
    // A member's database may still end with the hash of the snapshot that it began as.
    if backup.has_hash() && in_place.is_none() {
        return Ok(Rescue::default());
    }
    let rescue = match paths.into_iter().find_map(files_with_wal) {
        Some(dir) => Rescue::find(&dir, &backup.database),
        None => Rescue { is_end_unknown: !is_verified, ..Rescue::default() },
    };
    let lacks_its_wal = rescue.is_end_unknown
        && matches!(rescue.refusal, None | Some(Refusal::Foreign(_) | Refusal::Ahead { .. }));
    if let Some(member_dir) = in_place.and_then(|database| database.ancestors().nth(2))
        && lacks_its_wal
        && let Some(wal_dir) = separate_wal_dir(member_dir)
    {
        return Err(wal_is_elsewhere(&wal_dir, &member_dir.join("wal")));
    }
    Ok(rescue)
}

/// The `--wal-dir` that self-healing has recorded in the directory `member`, which may have any
/// name now.
fn separate_wal_dir(member_dir: &Path) -> Option<PathBuf> {
    let layout = DataDir::new(OsDisk, Path::new(""), None);
    let path = member_dir.join(layout.state_path(StateFile::Journal).file_name()?);
    heal::recorded_wal_dir(&fs::read(path).ok()?).filter(|dir| *dir != layout.wal_dir)
}

fn wal_is_elsewhere(recorded: &Path, default: &Path) -> Failure {
    let problem = format!(
        "this database's member has run with the --wal-dir {}, which may have later writes",
        recorded.display()
    );
    let link = format!(
        "Link to that directory with `ln -sT WAL-DIR {}`, and try again.",
        shell::path(default)
    );
    Failure::new(problem).with_advice(&link).with_advice(
        "If that WAL is lost, copy the database to an empty directory, and restore the copy.",
    )
}

/// The files around a database of any name, if they include a WAL: that of the member in whose
/// `snap` it is, or else one in `wal` or in its own directory.
fn files_with_wal(database: &Path) -> Option<DataDir<OsDisk>> {
    let parent = database.parent()?;
    let with_wal_in = |wal_dir: &Path| DataDir::new(OsDisk, parent, Some(wal_dir));
    let mut layouts =
        data_dir_of(&parent.join("db")).into_iter().chain([with_wal_in(&parent.join("wal"))]);
    // A WAL directory that cannot be listed may have a WAL.
    layouts
        .find(|dir| dir.wal_dir.is_directory() && dir.has_wal().unwrap_or(true))
        .or_else(|| Some(with_wal_in(parent)).filter(|dir| dir.has_wal().unwrap_or(false)))
}

/// The files around a `snap/db`, also if the directory `member` was renamed.
fn data_dir_of(database: &Path) -> Option<DataDir<OsDisk>> {
    DataDir::of_database(OsDisk, database, None).or_else(|| {
        let member = database.ancestors().nth(2).filter(|_| database.ends_with("snap/db"))?;
        Some(DataDir::new(OsDisk, member, Some(&member.join("wal"))))
    })
}

/// Adds what was rescued to the copy of the database, and logs what the result lacks.
pub(super) fn apply(rescue: &Rescue, copy: &Path, timeout: LockTimeout) -> Result {
    if let Some(received) = &rescue.received {
        let fields = [("path", received.to_string_lossy().into())];
        log::info("taking the later database that the member had received", &fields);
        fs::remove_file(copy).map_err(Failure::disk("remove", copy))?;
        Backup::open(received, true, timeout)?.copy_to(copy)?;
    }
    let entries = &rescue.entries;
    if !entries.is_empty() {
        log::info("applying the WAL beside the database", &[("entries", entries.len().into())]);
        let Database { backend, mut committer } = Database::open(copy, timeout)?;
        let cluster = Cluster::restore(&backend)?;
        progress::step("applying the WAL", || {
            apply_entries(backend, &mut committer, cluster, apply::Options::default(), entries)
        })?;
    }
    if rescue.refusal.is_some() || rescue.is_end_unknown {
        let revision = mvcc::stored_revision(&Database::open(copy, timeout)?.backend.reader())?;
        let cause = rescue.refusal.as_ref().map(|refusal| ("cause", refusal.to_string().into()));
        log::warn(&describe_loss(rescue, revision), cause.as_slice());
    }
    Ok(())
}

/// Says what a restore lacks that has all writes up to `revision`.
fn describe_loss(rescue: &Rescue, revision: i64) -> String {
    let Rescue { refusal, left_out, is_end_unknown, .. } = rescue;
    let problem = match refusal {
        Some(_) => "the WAL beside this database cannot be used as it is",
        None => "no WAL is beside this database",
    };
    let entries = format!("its entries {} to {}", left_out.start, left_out.end.saturating_sub(1));
    let loss = match (left_out.is_empty(), is_end_unknown) {
        (true, false) => "nothing is left out".to_owned(),
        (true, true) => "it cannot be known whether the member had later writes".to_owned(),
        (false, false) => format!("{entries} are left out"),
        (false, true) => {
            format!("{entries} are left out, and it cannot be known whether more followed")
        }
    };
    format!("{problem}: the restore has all writes up to revision {revision}, and {loss}")
}
