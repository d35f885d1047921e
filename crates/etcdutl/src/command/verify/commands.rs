//! The commands that `verify` prints to repair a file.

use std::path::{Path, PathBuf};

use backend::Bucket;
use bolt::ReadTx;
use bolt::salvage::{Loss, Salvage, State};
use cobra::Input;
use datadir::DataDir;
use datadir::survey::Survey;
use platform::fs;
use platform::{MemDisk, OsDisk};

use crate::command::path_flag;

/// The advice for a file outside a data directory, which no member runs on.
pub(super) const OTHER_COPY: &str = "Use another copy of this file, or save a new snapshot if the cluster still runs. If the file comes from a member's data directory, verify that directory, too.";
const REBUILD: &str = "The other files have all data, so you lose nothing if you move this file away, and start the member.\n";
const IDENTITY_ADVICE: &str = "Unless you only want to read the keys, add the member's --name, --initial-cluster and --initial-advertise-peer-urls to the restore.";
const REVISION_GOES_BACK: &str = "The last revisions may be given out again, so restart all clients that watch keys or keep a cache.";
const AFTERWARDS: &str =
    "See \"Save the only copy\" in docs/incidents/corruption.md for what to do afterwards.";

/// The advice for a corrupted database.
pub(super) fn salvage(input: &Input, db: &Path, salvage: &Salvage<'_>) -> String {
    let is_lossless = salvage.is_lossless();
    let other_repairs = other_repairs(input, db);
    if !is_lossless && !salvage.has_elements() {
        return format!("No row of this file can be kept.\n{other_repairs}");
    }
    let wal_dir_flag = path_flag(input, "wal-dir");
    let data_dir = DataDir::of_database(OsDisk, db, wal_dir_flag);
    let base_path = data_dir.as_ref().map_or(db.to_owned(), |dir| dir.path.join("db"));
    let [copy, old, restored] = [".salvaged", ".damaged", ".restored"]
        .map(|suffix| shell::path(&unused_path(&base_path, suffix)));
    let file = shell::path(db);
    let mut lines = match is_lossless {
        true => vec!["These commands repair it, and lose no row:".to_owned()],
        false => vec![
            other_repairs,
            "If this is the only copy, these commands keep the most. They lose what the lines above name:".to_owned(),
        ],
    };
    let auth_flag = if crate::salvage::lacks_root_user(salvage) { " --disable-auth" } else { "" };
    lines.push(format!("  etcdutl bbolt surgery salvage {file} --output {copy}{auth_flag}"));
    if let Some(dir) = data_dir.as_ref().filter(|dir| can_replay_wal(salvage, dir)) {
        let wal_dir = wal_dir_flag.map(|path| format!(" --wal-dir {}", shell::path(path)));
        lines.push(format!("  ln {file} {old} && mv {copy} {file}"));
        lines.push(format!(
            "  etcdutl verify {}{}",
            shell::path(&dir.path),
            wal_dir.unwrap_or_default()
        ));
        lines.push(
            "Then start the member. Its log adds the writes that the file had not received yet."
                .to_owned(),
        );
        let has_lost_end = salvage
            .losses()
            .any(|loss| loss.bucket == [Bucket::Key.name()] && loss.between[1].is_none());
        if has_lost_end {
            lines.push(REVISION_GOES_BACK.to_owned());
        }
    } else {
        lines.push(format!(
            "  etcdutl snapshot restore {copy} --skip-hash-check --data-dir {restored}"
        ));
        lines.push(IDENTITY_ADVICE.to_owned());
        if data_dir.is_some() {
            lines.push(
                "The new cluster lacks the writes that only this member's log has.".to_owned(),
            );
        }
    }
    if !is_lossless {
        lines.push(AFTERWARDS.to_owned());
    }
    lines.join("\n")
}

fn other_repairs(input: &Input, db: &Path) -> String {
    let wal_dir = path_flag(input, "wal-dir");
    let Some(dir) = DataDir::of_database(OsDisk, db, wal_dir) else { return OTHER_COPY.to_owned() };
    let dir_args = shell::dir_args(&dir.path, wal_dir);
    let verdict = Survey::with_database(&dir, Ok(None)).verdict();
    let rebuild = if verdict.is_ok_and(|accepted| !accepted.is_empty()) { REBUILD } else { "" };
    format!(
        "{rebuild}If the other members have --self-heal, start this one with it, too. If you have a backup store, run `etcdutl backup repair STORE --data-dir {dir_args}`.\n\
         If the other members are sound, you can replace this one: `etcdctl member remove`, `etcdctl member add`, and a start with an empty data directory.\n\
         Otherwise restore a backup, with `etcdutl snapshot restore`."
    )
}

/// The advice for a database with malformed pages.
pub(super) fn reshape(db: &Path) -> String {
    match DataDir::of_database(OsDisk, db, None) {
        Some(dir) => format!(
            "No row is lost. quorate reshapes these pages at its next start. Before etcd gets this directory, run:\n  \
             etcdutl defrag --data-dir {}",
            shell::path(&dir.path)
        ),
        None => format!(
            "No row is lost. This etcdutl reshapes these pages when it restores the file. For etcd's own etcdutl, make a copy, and \
             restore that with --skip-hash-check:\n  etcdutl bbolt compact {} --output {}",
            shell::path(db),
            shell::path(&unused_path(db, ".reshaped"))
        ),
    }
}

/// Whether the member's WAL can be replayed onto the salvaged file. The file must still have the
/// membership and the consistent index, and the WAL must have all later entries.
fn can_replay_wal(salvage: &Salvage<'_>, dir: &DataDir<OsDisk>) -> bool {
    let required_buckets =
        [Bucket::Meta, Bucket::Cluster, Bucket::Members, Bucket::MembersRemoved].map(Bucket::name);
    let is_in_optional_bucket = |loss: &Loss| {
        loss.bucket.first().is_some_and(|name| !required_buckets.contains(&&name[..]))
    };
    if salvage.state == State::Unknown || !salvage.losses().all(is_in_optional_bucket) {
        return false;
    }
    // A WAL in a directory that was not named cannot be checked.
    if !dir.has_wal().unwrap_or(false) {
        return true;
    }
    let metadata_db = || -> Result<ReadTx, bolt::Error> {
        let options = bolt::Options { map_bytes: 0, alloc_bytes: 0, ..bolt::Options::default() };
        let mut metadata_db = bolt::Db::open(MemDisk::new(), Path::new("db"), options)?;
        let mut tx = metadata_db.begin_write()?;
        for bucket in salvage
            .buckets()
            .iter()
            .filter(|salvaged| required_buckets.iter().any(|name| salvaged.path() == [*name]))
        {
            let mut copy = tx.create_bucket_if_missing(&bucket.path()[0])?;
            bucket.elements().try_for_each(|(key, value)| copy.put(key, value))?;
        }
        tx.commit()?;
        Ok(metadata_db.begin_read())
    };
    metadata_db().is_ok_and(|file| Survey::with_database(dir, Ok(Some(file))).verdict().is_ok())
}

/// A name that begins with `path` and `suffix`, and that no file has, not even a partial copy.
fn unused_path(path: &Path, suffix: &str) -> PathBuf {
    let with = |end: &str| {
        let mut name = path.to_owned();
        name.as_mut_os_string().push(format!("{suffix}{end}"));
        name
    };
    let is_free = |end: &String| {
        [with(end), with(&format!("{end}.part"))]
            .iter()
            .all(|candidate| fs::symlink_metadata(candidate).is_err())
    };
    let mut ends = [String::new()].into_iter().chain((2_u64..).map(|number| format!(".{number}")));
    with(&ends.find(is_free).unwrap_or_default())
}
