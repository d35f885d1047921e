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
use datadir::survey::{Access, Locked, Refusal};
use datadir::{CORRUPTED_QUARANTINE, DataDir};
use mvcc::{CompactionProgress, Rev, Store};
use platform::fs::{self, Stat as _};
use platform::{Disk, OsDisk};
use serde_json::json;
use stdio::stop::Stop;

use super::{Session, warn_if_diverged};
use crate::command::restore::reject_newer_release;
use crate::command::{Out, data_dir, path_flag};
use crate::database::{self, Database, LockTimeout};
use crate::failure::{Failure, Result, Words};
use crate::{newer_release, progress};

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
    locked: Locked<OsDisk>,
    wal_metadata: wal::Metadata,
    /// The database, if it opens.
    file: Option<ReadTx>,
}

/// A database that is made from the backup. It may be decrypted, so it does not outlast the
/// command.
struct TempDatabase(PathBuf);

pub(crate) fn run(input: &Input, out: Out<'_>) -> Result {
    let member = Member::open(input)?;
    let session = Session::open(input)?;
    let RepairReport { pages, is_rebuilt } =
        if member.is_intact()? { RepairReport::default() } else { repair(&session, &member)? };
    let dir = member.locked.dir.path.display();
    let old_file = member.locked.dir.quarantined_database_path(CORRUPTED_QUARANTINE);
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
             {}; delete it when you have checked the data.",
            old_file.display()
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
        let temp_db = TempDatabase::replacing_stale(&member.locked.dir)?;
        session.wait_or_stop(
            &mut stop,
            backup::rebuild_unchecked(&session.store, target, &temp_db.0),
        )?;
        let database = Database::open(&temp_db.0, LockTimeout::of(session.input))?;
        reject_newer_release(&database.backend.reader())?;
        Ok::<_, Failure>((database, temp_db))
    };
    let mut pages = 0;
    if let Some(file) = member.file.as_ref().filter(|file| file.has_checksums()) {
        let (mut source, _temp_db) = rebuild_temp_db(&target)?;
        pages = progress::step("mending pages", || repair_pages(file, &mut source))?;
        if member.is_intact()? {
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
        let dir = data_dir(input, path_flag(input, "data-dir").unwrap_or(Path::new(".")));
        let no_wal = || {
            let advice = "Check --data-dir, and pass --wal-dir if the member has that flag. A lost log cannot be repaired.";
            let failure = Failure::new(format!("there is no log in {}", dir.wal_dir.display()));
            failure.with_advice(advice).with_commands(restore_advice)
        };
        if dir.path.is_regular_file() {
            return Err(no_wal());
        }
        let locked = database::lock(&dir, Access::Write, LockTimeout::of(input))?;
        let survey = locked.survey();
        newer_release::reject(&dir.path, survey.newer_version())?;
        let file = survey.readable_database().cloned();
        let wal = survey.wal.map_err(|error| {
            Failure::new(format!("a backup cannot repair the log: {error}"))
                .with_commands(restore_advice)
        })?;
        Ok(Self { locked, wal_metadata: wal.ok_or_else(no_wal)?.replay().metadata, file })
    }

    /// Whether the database needs no repair. Fails if the member would not start for a reason that
    /// a backup does not remedy.
    fn is_intact(&self) -> Result<bool> {
        let has_intact_pages =
            |file| crate::corruption::find(file, bolt::Scope::Buckets).is_empty();
        if !self.file.as_ref().is_some_and(has_intact_pages) {
            return Ok(false);
        }
        match self.locked.survey().verdict() {
            Ok(accepted) => Ok(accepted.entries_to_replay() == 0),
            Err(Refusal::Corrupted(_) | Refusal::Behind { .. }) => Ok(false),
            Err(refusal) => Err(Failure::context("a backup cannot repair this")(refusal)
                .with_advice("No file was changed. Check --data-dir and --wal-dir.")
                .with_commands(restore_advice)),
        }
    }

    /// The records that can still be read.
    fn reader(&self) -> Option<Reader> {
        self.file.clone().map(Reader::of_file)
    }

    /// Replaces the database with the rebuilt one, and quarantines the old file.
    fn install(&self, temp_db: &TempDatabase) -> Result {
        let path = self.locked.dir.database_path();
        let dir = self.locked.dir.snap_dir();
        let dir_metadata = fs::metadata(&dir).map_err(Failure::disk("stat", &dir))?;
        let keep_owner = |path: &Path| {
            platform::keep_owner(path, &dir_metadata).map_err(Failure::disk("chown", path))
        };
        keep_owner(&temp_db.0)?;
        if path.is_present() {
            let old_file = self.locked.dir.quarantined_database_path(CORRUPTED_QUARANTINE);
            let quarantine_dir = old_file.parent().expect("it is in a directory");
            OsDisk
                .create_dir_all(quarantine_dir, 0o700)
                .map_err(Failure::disk("mkdir", quarantine_dir))?;
            quarantine_dir.ancestors().take(2).try_for_each(keep_owner)?;
            fs::rename(&path, &old_file).map_err(Failure::disk("rename", &path))?;
        }
        fs::rename(&temp_db.0, &path).map_err(Failure::disk("rename", &temp_db.0))?;
        OsDisk.sync_dir_if_possible(&dir).map_err(Failure::disk("sync", &dir))
    }
}

impl TempDatabase {
    fn replacing_stale(data_dir: &DataDir<OsDisk>) -> Result<Self> {
        let dir = data_dir.snap_dir();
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
