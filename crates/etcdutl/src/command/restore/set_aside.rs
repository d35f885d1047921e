//! The flag `--set-aside`: a restore into a data directory that has a member's data, which is kept.
//!
//! The restore is written to `set-aside-N/new` in the data directory. Only when it is complete does
//! the old `member` directory move to `set-aside-N`, and the new one take its place. A crash
//! between these two renames leaves both, and no `member`.
//!
//! overlayfs does not rename a directory that comes from an image. The old files then get hard
//! links in `set-aside-N`, and lose their old names only when all of those are durable.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use datadir::restore::OldData;
use datadir::survey::{Access, Locked};
use datadir::{DIR_MODE, MEMBER, SET_ASIDE_PREFIX};
use platform::fs::{self, DirEntry, Stat as _};
use platform::{Disk, OsDisk};

use crate::command::quoted;
use crate::database::{self, LockTimeout};
use crate::failure::{Failure, Result};
use crate::log;

/// The name of the old `member` directory's hard links until they are complete.
const LINKS: &str = "member.tmp";
/// How to restore a member with a dedicated WAL directory.
pub(super) const SEPARATE_WAL_ADVICE: &str = "If the member runs with --wal-dir, move the contents of that folder and of the data \
    directory away, and restore with --wal-dir instead of --set-aside.";

/// The directory `set-aside-N`. Dropping it removes the directory if nothing was set aside.
#[derive(Debug)]
pub(super) struct OldDataDir {
    data_dir: PathBuf,
    dir: PathBuf,
    /// These keep a member from starting on the old data meanwhile.
    locks: Option<Locked<OsDisk>>,
    timeout: LockTimeout,
}

impl OldDataDir {
    /// Whether a directory has a member's data, or what an earlier restore has left. Any other must
    /// be empty, as without the flag: in the wrong directory, the restore would succeed and the
    /// member would start on its old data.
    pub(super) fn has_member_data(data_dir: &Path) -> bool {
        let mut entries = fs::read_dir(data_dir).into_iter().flatten().flatten();
        entries.any(|entry| {
            entry
                .file_name()
                .to_str()
                .is_some_and(|name| name == MEMBER || name.starts_with(SET_ASIDE_PREFIX))
        })
    }

    /// Creates `set-aside-N` with the lowest free number. Fails if a member runs on the data
    /// directory, or has its WAL elsewhere.
    pub(super) fn create(data_dir: &Path, timeout: LockTimeout) -> Result<Self> {
        let files = database::data_dir(data_dir);
        if files.database_path().is_present() && !files.wal_dir.is_present() {
            let dir = quoted(&files.wal_dir);
            let problem = format!(
                "{dir} does not exist, so the member may replay an old log over the restored data"
            );
            let advice =
                format!("If its log is lost, create the empty folder {dir}, and try again.");
            return Err(Failure::new(problem)
                .with_advice(SEPARATE_WAL_ADVICE)
                .with_advice(&advice));
        }
        let locks = Some(database::lock(&files, Access::Read, timeout)?);
        let mut number = 1_u64;
        loop {
            let dir = data_dir.join(format!("{SET_ASIDE_PREFIX}{number}"));
            match fs::create_dir_with_mode(&dir, DIR_MODE) {
                Ok(()) => {
                    let data_dir = data_dir.to_owned();
                    return Ok(Self { data_dir, dir, locks, timeout });
                }
                Err(error) if error.kind() == ErrorKind::AlreadyExists => number += 1,
                Err(error) => return Err(Failure::disk("mkdir", &dir)(error)),
            }
        }
    }

    /// The data directory that the restore is written to.
    pub(super) fn new_dir(&self) -> PathBuf {
        self.dir.join("new")
    }

    /// Reads the old data.
    pub(super) fn read(&self) -> Option<OldData> {
        Some(OldData::read(self.locks.as_ref()?.survey()))
    }

    /// Moves the old data aside, and the restore to its place.
    pub(super) fn swap(mut self) -> Result {
        let result = self.try_swap();
        if result.is_err() && fs::exists(self.dir.join(MEMBER)).is_ok_and(|exists| !exists) {
            // The old data has not moved, so only the files of this restore are removed.
            let _ = fs::remove_dir_all(self.dir.join(LINKS));
            let _ = fs::remove_dir_all(self.new_dir());
        }
        result
    }

    fn try_swap(&mut self) -> Result {
        // A member may have started meanwhile, if there was no file to lock.
        self.locks.iter_mut().for_each(Locked::release_wal);
        let locks =
            database::lock(&database::data_dir(&self.data_dir), Access::Read, self.timeout)?;
        self.locks = None;
        // Windows does not rename a directory in which any process has a file open.
        let _locks = platform::is_unix().then_some(locks);
        let member_dir = self.data_dir.join(MEMBER);
        if fs::symlink_metadata(&member_dir).is_ok() {
            match fs::rename(&member_dir, self.dir.join(MEMBER)) {
                Err(error) if error.kind() == ErrorKind::CrossesDevices => {
                    move_with_links(&member_dir, &self.dir)?;
                }
                result => result.map_err(Failure::disk("rename", &member_dir))?,
            }
            sync_dirs(&[&self.dir, &self.data_dir])?;
            let fields = [("data-dir", self.dir.to_string_lossy().into())];
            log::info("set the old data aside; delete it when it is no longer needed", &fields);
        }
        let restored = self.new_dir().join(MEMBER);
        fs::rename(&restored, &member_dir).map_err(Failure::disk("rename", &restored))?;
        sync_dirs(&[&self.data_dir, &self.new_dir()])
    }
}

/// Moves the directory `member` into `to`, without renaming it. At any moment, one of the two
/// places has all files.
fn move_with_links(member_dir: &Path, to: &Path) -> Result {
    let links = to.join(LINKS);
    let mut originals = Vec::new();
    link_tree(member_dir, &links, &mut originals)?;
    fs::rename(&links, to.join(MEMBER)).map_err(Failure::disk("rename", &links))?;
    sync_dirs(&[to, &to.join("..")])?;
    // A file that has appeared meanwhile has no link, and so is not removed.
    for (path, is_dir) in originals {
        let removed = if is_dir { fs::remove_dir(&path) } else { fs::remove_file(&path) };
        removed.map_err(Failure::disk("remove", &path))?;
    }
    Ok(())
}

/// Creates the directory `to`, with hard links to all files below `from`, durably.
///
/// Each path is added to `originals`, with whether it is a directory, in a safe order for removal:
/// the database, then the WAL from its oldest segment on, and last the files in `member` itself.
/// So if the removal is interrupted, no member starts on a WAL that has lost its end.
fn link_tree(from: &Path, to: &Path, originals: &mut Vec<(PathBuf, bool)>) -> Result {
    let metadata = fs::metadata(from).map_err(Failure::disk("stat", from))?;
    fs::create_dir_with_mode(to, DIR_MODE).map_err(Failure::disk("mkdir", to))?;
    let list = || -> io::Result<Vec<_>> {
        let describe = |entry: DirEntry| Ok((!entry.file_type()?.is_dir(), entry.file_name()));
        fs::read_dir(from)?.map(|entry| describe(entry?)).collect()
    };
    let mut entries = list().map_err(Failure::disk("read", from))?;
    entries.sort();
    for (is_file, name) in entries {
        let original = from.join(&name);
        if is_file {
            fs::hard_link(&original, to.join(&name)).map_err(Failure::disk("link", &original))?;
            originals.push((original, false));
        } else {
            link_tree(&original, &to.join(&name), originals)?;
        }
    }
    // Only root can do this, and only then is it needed.
    let _ = platform::keep_owner(to, &metadata);
    originals.push((from.to_owned(), true));
    sync_dirs(&[to])
}

fn sync_dirs(dirs: &[&Path]) -> Result {
    dirs.iter()
        .try_for_each(|dir| OsDisk.sync_dir_if_possible(dir).map_err(Failure::disk("sync", dir)))
}

impl Drop for OldDataDir {
    fn drop(&mut self) {
        // These calls fail unless the directories are empty.
        let _ = fs::remove_dir(self.new_dir());
        let _ = fs::remove_dir(&self.dir);
    }
}
