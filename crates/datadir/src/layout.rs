//! The layout of a data directory, and durable access to its state files. The
//! [survey](crate::survey) reads the database and the WAL.

mod quarantine;

use std::io;
use std::path::{Path, PathBuf};

use platform::{Disk, File, Open};
use wal::snap::Snapshotter;

use crate::{DIR_MODE, FILE_MODE};

/// The only entry of a data directory that a member uses.
pub const MEMBER: &str = "member";
/// The beginning of the names beside [`MEMBER`] under which a restore keeps the old data.
pub const SET_ASIDE_PREFIX: &str = "set-aside-";
/// The quarantine directory for corrupted data, in [`MEMBER`].
pub const CORRUPTED_QUARANTINE: &str = "damaged";
/// How much of a state file is read. A longer one is corrupted.
const STATE_FILE_BYTES_MAX: u64 = 1 << 20;

/// The files that quorate keeps in the directory `member`, and that etcd ignores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateFile {
    /// The journal of `--self-heal`.
    Journal,
    /// A restored member's [`Origin`](crate::origin::Origin).
    Origin,
    /// The [record](crate::restore::Record) of a member that was restored as one of several.
    Restore,
    /// The [index cache](crate::index_cache).
    IndexCache,
    /// Exists if the last start had [`--force-new-cluster`](crate::boot::ForceFlag).
    Forced,
    /// The last failover that the member has accepted.
    Failover,
    /// The announcement of a switchover.
    Switchover,
    /// The cluster that has taken over from the member's own.
    Successor,
    /// The last time at which a standby was known to be current.
    CurrentAt,
    /// A standby's wall clock and uptime at one moment.
    Clocks,
    /// The bytes that count against the prefix quotas with `written=`.
    QuotaUsage,
    /// The ages of revisions, for `--auto-free-retention`.
    RevisionAges,
    /// The position of a long pass of the scrub.
    Scrub,
    /// What the [audits](crate::findings) of the member's data have found.
    Comparison,
    /// Exists if a backup process has ever reported to the member.
    Backup,
}

impl StateFile {
    fn name(self) -> &'static str {
        match self {
            Self::Journal => "self-heal",
            Self::Origin => "origin",
            Self::Restore => "restore",
            Self::IndexCache => "index-cache",
            Self::Forced => "forced",
            Self::Failover => "takeover",
            Self::Switchover => "move",
            Self::Successor => "successor",
            Self::CurrentAt => "standby-current-at",
            Self::Clocks => "standby-clocks",
            Self::QuotaUsage => "prefix-quotas",
            Self::RevisionAges => "revision-ages",
            Self::Scrub => "scrub",
            Self::Comparison => "comparison",
            Self::Backup => "backup-seen",
        }
    }
}

/// Where the files of a member are.
#[derive(Clone, Debug)]
pub struct DataDir<D> {
    /// The disk.
    pub disk: D,
    /// `--data-dir`.
    pub path: PathBuf,
    /// The directory of the WAL.
    pub wal_dir: PathBuf,
}

impl<D: Disk> DataDir<D> {
    /// The layout for `--data-dir` and `--wal-dir`. No file is accessed.
    pub fn new(disk: D, path: &Path, wal_dir: Option<&Path>) -> Self {
        let dir = Self { disk, path: path.to_owned(), wal_dir: PathBuf::new() };
        Self { wal_dir: wal_dir.map_or_else(|| dir.default_wal_dir(), Path::to_owned), ..dir }
    }

    /// The data directory whose database has this path, if the path ends like that of a database.
    pub fn of_database(disk: D, database: &Path, wal_dir: Option<&Path>) -> Option<Self> {
        let is_its_dir =
            |dir: &&Path| Self::new(disk.clone(), dir, None).database_path() == database;
        let path = database.ancestors().find(is_its_dir)?;
        let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        Some(Self::new(disk, path, wal_dir))
    }

    /// The directory of the state files.
    pub fn member_dir(&self) -> PathBuf {
        self.path.join(MEMBER)
    }

    /// The directory of the database and the snapshots.
    pub fn snap_dir(&self) -> PathBuf {
        self.member_dir().join("snap")
    }

    /// The path of the database.
    pub fn database_path(&self) -> PathBuf {
        self.snap_dir().join("db")
    }

    /// Where the WAL is without `--wal-dir`.
    pub fn default_wal_dir(&self) -> PathBuf {
        self.member_dir().join("wal")
    }

    /// The path of a state file.
    pub fn state_path(&self, file: StateFile) -> PathBuf {
        self.member_dir().join(file.name())
    }

    /// Reads and writes the snapshots.
    pub fn snapshotter(&self) -> Snapshotter<D> {
        Snapshotter::new(self.disk.clone(), &self.snap_dir())
    }

    /// Whether there is a WAL segment.
    ///
    /// # Errors
    /// If the directory cannot be listed.
    pub fn has_wal(&self) -> Result<bool, wal::Error> {
        wal::exists(&self.disk, &self.wal_dir)
    }

    /// The data directory whose `member`, `member/snap` or `member/wal` this one is, if this one
    /// has no data of its own.
    pub fn enclosing(&self) -> Option<PathBuf> {
        let has_database = |dir: &Path| self.disk.exists(&dir.join("snap/db")).unwrap_or(false);
        let has_wal = |dir: &Path| wal::exists(&self.disk, &dir.join("wal")).unwrap_or(false);
        if has_database(&self.member_dir()) {
            return None;
        }
        // The directory itself may be a link or a mount, and have any name.
        let levels = if self.path.ends_with("snap") || self.path.ends_with("wal") { 2 } else { 1 };
        let mut member_dirs = self.path.ancestors().take(levels).filter(|dir| {
            if dir.ends_with(MEMBER) {
                has_database(dir) || has_wal(dir)
            } else {
                *dir == self.path && has_database(dir)
            }
        });
        let member_dir = member_dirs.next()?;
        let parent = member_dir
            .parent()
            .filter(|parent| member_dir.ends_with(MEMBER) && *parent != Path::new(""));
        Some(parent.map_or_else(|| member_dir.join(".."), Path::to_owned))
    }

    /// Whether a state file exists. A data directory that cannot be examined fails later during
    /// startup, with etcd's error.
    pub fn has(&self, file: StateFile) -> bool {
        self.disk.exists(&self.state_path(file)).unwrap_or(false)
    }

    /// Reads a state file, if it exists.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn read(&self, file: StateFile) -> io::Result<Option<Vec<u8>>> {
        let path = self.state_path(file);
        if !self.disk.exists(&path)? {
            return Ok(None);
        }
        // The process that wrote it may have exited before it fsynced the directory.
        self.disk.sync_dir_if_possible(&self.member_dir())?;
        let file = self.disk.open(&path, Open::Read)?;
        let mut bytes = vec![0; file.len()?.min(STATE_FILE_BYTES_MAX) as usize];
        file.read_exact_at(&mut bytes, 0)?;
        Ok(Some(bytes))
    }

    /// Replaces a state file atomically and durably.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn replace(&self, file: StateFile, bytes: &[u8]) -> io::Result<()> {
        let path = self.state_path(file);
        let temporary = path.with_extension("tmp");
        let file = self.disk.open(&temporary, Open::Truncate(FILE_MODE))?;
        file.write_all_at(bytes, 0)?;
        file.sync_all()?;
        self.disk.rename(&temporary, &path)?;
        self.disk.sync_dir_if_possible(&self.member_dir())
    }

    /// Creates a directory and its missing parents, durably.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn make_dir(&self, dir: &Path) -> io::Result<()> {
        let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
        let parent = parent.unwrap_or(Path::new("."));
        if parent.file_name().is_some() && !self.disk.exists(parent)? {
            self.make_dir(parent)?;
        }
        self.disk.create_dir_all(dir, DIR_MODE)?;
        self.disk.sync_dir_if_possible(parent)
    }
}
