//! The `backup repair` command: repairs a stopped member's database with records from the backup,
//! or else rebuilds it from a base snapshot and the member's WAL. The WAL is not modified, so no
//! write is lost even if the backup lags.

mod replay;

use std::path::{Path, PathBuf};
use std::time::Duration;

use backend::{Bucket, PageRepairer, Reader};
use backup::{PointSpec, Target};
use bolt::ReadTx;
use cobra::Input;
use mvcc::{CompactionProgress, Rev, Store};
use platform::fs::{self, Stat as _};
use platform::{Disk, OsDisk};
use serde_json::json;
use stdio::stop::Stop;

use super::{Session, warn_if_diverged};
use crate::command::restore::reject_newer_release;
use crate::command::{Out, path_flag};
use crate::database::{self, Database, LockTimeout, WalLock};
use crate::failure::{Failure, Result, Words};
use crate::{newer_release, progress};

/// The quarantine directory for the replaced database, shared with self-healing.
const QUARANTINE_DIR: &str = "member/damaged/snap";
/// How many records a compaction removes in one commit.
const COMPACTION_BATCH_LIMIT: usize = 10_000;

fn restore_advice(Words { store, .. }: &Words) -> String {
    format!(
        "If other members are sound, replace this one. Otherwise `etcdutl backup restore {store} --data-dir NEW-DIR` makes a new data directory, \
    without the writes that the backup lacks."
    )
}

/// The files of the member.
struct Member {
    data_dir: PathBuf,
    wal_dir: PathBuf,
    wal_metadata: wal::Metadata,
    /// The database must have reached this index, or the member would not start.
    snapshot_index: u64,
    /// The database, if it opens. It is locked.
    file: Option<ReadTx>,
    _wal_lock: WalLock,
}

/// A database that is made from the backup. It may be decrypted, so it does not outlast the
/// command.
struct TempDatabase(PathBuf);

pub(crate) fn run(input: &Input, out: Out<'_>) -> Result {
    let member = Member::open(input)?;
    let session = Session::open(input)?;
    let RepairReport { pages, is_rebuilt } =
        if member.is_intact() { RepairReport::default() } else { repair(&session, &member)? };
    let dir = member.data_dir.display();
    match (pages, is_rebuilt) {
        _ if session.is_json => {
            writeln!(out, "{}", json!({ "mended_pages": pages, "rebuilt": is_rebuilt }))
        }
        (0, false) => writeln!(
            out,
            "Found no damage in {dir}. Nothing was changed, and the backup was not read."
        ),
        (_, false) => writeln!(out, "Mended pages: {pages}. Start the member."),
        (_, true) => writeln!(
            out,
            "Rebuilt the database from the backup and the log. Start the member. The old file, if there was one, is now \
             {dir}/{QUARANTINE_DIR}/db; delete it when you have checked the data."
        ),
    }?;
    Ok(())
}

#[derive(Default)]
struct RepairReport {
    /// The number of pages repaired in place.
    pages: usize,
    /// Whether the database was rebuilt from a base snapshot and the WAL.
    is_rebuilt: bool,
}

fn repair(session: &Session<'_>, member: &Member) -> Result<RepairReport> {
    let catalog = session.catalog()?;
    warn_if_diverged(&catalog);
    let target = session.wait(backup::resolve(
        &session.store,
        &catalog,
        PointSpec::Latest,
        Duration::ZERO,
    ))?;
    let backup_cluster_id = target.timeline.id.cluster;
    let member_cluster_id = member.wal_metadata.cluster_id;
    if backup_cluster_id != member_cluster_id {
        let message = format!(
            "the backup is of the cluster {backup_cluster_id:x}, and the member of {member_cluster_id:x}"
        );
        return Err(Failure::new(message).with_advice(
            "Check the store, --data-dir and --wal-dir, or choose a timeline with --timeline.",
        ));
    }
    let mut stop = session.runtime.block_on(async { Stop::new() })?;
    let mut rebuild_temp_db = |target: &Target<'_>| {
        let temp_db = TempDatabase::replacing_stale(&member.data_dir)?;
        session.wait_or_stop(&mut stop, backup::rebuild(&session.store, target, &temp_db.0))?;
        let database = Database::open(&temp_db.0, LockTimeout::of(session.input))?;
        reject_newer_release(&database.backend.reader())?;
        Ok::<_, Failure>((database, temp_db))
    };
    let mut pages = 0;
    if let Some(file) = member.file.as_ref().filter(|file| file.has_checksums()) {
        let (mut source, _temp_db) = rebuild_temp_db(&target)?;
        pages = progress::step("mending pages", || repair_pages(file, &mut source))?;
        if member.is_intact() {
            return Ok(RepairReport { pages, is_rebuilt: false });
        }
    }
    let (base_snapshot, temp_db) = rebuild_temp_db(&target.newest_base())?;
    let rebuilt =
        progress::step("applying the log to a base", || replay::catch_up(base_snapshot, member));
    let _locked = rebuilt.map_err(|failure| failure.with_commands(restore_advice))?;
    member.install(&temp_db)?;
    Ok(RepairReport { pages, is_rebuilt: true })
}

/// Repairs the pages that `source` has records for. It is compacted in the same steps as
/// the member, since only identical records reproduce a page's checksum.
fn repair_pages(file: &ReadTx, source: &mut Database) -> Result<usize> {
    let mut repairer = PageRepairer::new(file.clone());
    let corrupted_pages = repairer.corrupted_pages().len();
    let (mut store, _) = Store::restore(&mut source.backend)?;
    let stored_revision =
        |key| Some(Rev::from_key(file.get(Bucket::Meta.name(), key).ok()??)?.0.main);
    for revision in [
        None,
        stored_revision(mvcc::FINISHED_COMPACT_KEY),
        stored_revision(mvcc::SCHEDULED_COMPACT_KEY),
    ] {
        if revision.is_some_and(|revision| store.compact(&mut source.backend, revision).is_ok()) {
            while store.compaction_step(&mut source.backend, COMPACTION_BATCH_LIMIT)?
                != CompactionProgress::Idle
            {
                source.commit()?;
            }
        }
        let source_reader = source.backend.reader();
        repairer.repair(|request| Some(source_reader.records_for(&request)))?;
        if repairer.corrupted_pages().is_empty() {
            break;
        }
    }
    Ok(corrupted_pages - repairer.corrupted_pages().len())
}

impl Member {
    fn open(input: &Input) -> Result<Self> {
        let data_dir = path_flag(input, "data-dir").unwrap_or(Path::new(".")).to_owned();
        let wal_dir = path_flag(input, "wal-dir")
            .map_or_else(|| database::wal_dir(&data_dir), Path::to_owned);
        let path = database::db_path(&data_dir);
        let (file, wal_lock) = database::open_for_repair(&path, &wal_dir, LockTimeout::of(input))?;
        newer_release::reject_directory(&data_dir, &wal_dir, file.as_ref())?;
        if data_dir.is_regular_file() || !wal::exists(&OsDisk, &wal_dir)? {
            let advice = "Check --data-dir, and pass --wal-dir if the member has that flag. A lost log cannot be repaired.";
            let failure = Failure::new(format!("there is no log in {}", wal_dir.display()));
            return Err(failure.with_advice(advice).with_commands(restore_advice));
        }
        let read = wal::valid_snapshots(&OsDisk, &wal_dir).and_then(|mut snapshots| {
            let snapshot = snapshots.pop().unwrap_or_default();
            Ok((wal::open_for_read(&OsDisk, &wal_dir, &snapshot)?.metadata, snapshot.index))
        });
        let (ids, snapshot_index) = read.map_err(|error| {
            Failure::new(format!("a backup cannot repair the log: {error}"))
                .with_commands(restore_advice)
        })?;
        Ok(Self { data_dir, wal_dir, wal_metadata: ids, snapshot_index, file, _wal_lock: wal_lock })
    }

    fn is_intact(&self) -> bool {
        self.file.as_ref().is_some_and(|file| {
            let index = backend::ConsistentIndex::of_file(file).unwrap_or_default().index;
            let has_snapshot = || {
                let name = wal::snap::db_name(self.snapshot_index);
                database::snap_dir(&self.data_dir).join(name).is_present()
            };
            (index >= self.snapshot_index || has_snapshot())
                && crate::corruption::find(file, bolt::Scope::Buckets).is_empty()
        })
    }

    /// The records that can still be read.
    fn reader(&self) -> Option<Reader> {
        self.file.clone().map(Reader::of_file)
    }

    /// Replaces the database with the rebuilt one, and quarantines the old file.
    fn install(&self, temp_db: &TempDatabase) -> Result {
        let path = database::db_path(&self.data_dir);
        let dir = database::snap_dir(&self.data_dir);
        let dir_metadata = fs::metadata(&dir).map_err(Failure::disk("stat", &dir))?;
        let keep_owner = |path: &Path| {
            platform::keep_owner(path, &dir_metadata).map_err(Failure::disk("chown", path))
        };
        keep_owner(&temp_db.0)?;
        if path.is_present() {
            let quarantine_dir = self.data_dir.join(QUARANTINE_DIR);
            OsDisk
                .create_dir_all(&quarantine_dir, 0o700)
                .map_err(Failure::disk("mkdir", &quarantine_dir))?;
            quarantine_dir.ancestors().take(2).try_for_each(keep_owner)?;
            fs::rename(&path, quarantine_dir.join("db")).map_err(Failure::disk("rename", &path))?;
        }
        fs::rename(&temp_db.0, &path).map_err(Failure::disk("rename", &temp_db.0))?;
        OsDisk.sync_dir_if_possible(&dir).map_err(Failure::disk("sync", &dir))
    }
}

impl TempDatabase {
    fn replacing_stale(data_dir: &Path) -> Result<Self> {
        let dir = database::snap_dir(data_dir);
        OsDisk.create_dir_all(&dir, 0o700).map_err(Failure::disk("mkdir", &dir))?;
        // A member also removes a file of this name at startup.
        let temp_db = || Self(dir.join("db.tmp.repair"));
        drop(temp_db());
        Ok(temp_db())
    }
}

impl Drop for TempDatabase {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}
