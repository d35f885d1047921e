//! The layout of a data directory, and durable access to its small files.

mod quarantine;

use std::io;
use std::path::{Path, PathBuf};

use platform::{Disk, File, Open};

use crate::{DIR_MODE, FILE_MODE};

const JOURNAL: &str = "self-heal";
/// How much of a small file is read. A longer one is corrupted.
const SMALL_FILE_BYTES_MAX: u64 = 1 << 20;

/// The files of a member.
#[derive(Clone, Debug)]
pub struct Files<D> {
    /// The disk.
    pub disk: D,
    /// The directory `member` in the data directory.
    pub member_dir: PathBuf,
    /// The directory of the WAL.
    pub wal_dir: PathBuf,
}

impl<D: Disk> Files<D> {
    /// The path of the database.
    pub fn database_path(&self) -> PathBuf {
        self.snap_dir().join("db")
    }

    /// The directory of the database and the snapshots.
    pub fn snap_dir(&self) -> PathBuf {
        self.member_dir.join("snap")
    }

    /// The path of the journal of `--self-heal`.
    pub fn journal_path(&self) -> PathBuf {
        self.member_dir.join(JOURNAL)
    }

    /// The path of a restored member's [`Origin`](crate::origin::Origin).
    pub fn origin_path(&self) -> PathBuf {
        self.member_dir.join("origin")
    }

    /// The path of the [index cache](crate::index_cache).
    pub fn index_cache_path(&self) -> PathBuf {
        self.member_dir.join("index-cache")
    }

    /// The path of the record of a failover.
    pub fn failover_record_path(&self) -> PathBuf {
        self.member_dir.join("takeover")
    }

    /// Whether the member has ever accepted a failover. A data directory that cannot be examined
    /// fails later during startup, with etcd's error.
    pub fn has_failover_record(&self) -> bool {
        self.disk.exists(&self.failover_record_path()).unwrap_or(false)
    }

    /// Whether a WAL exists.
    pub fn has_wal(&self) -> io::Result<bool> {
        wal::exists(&self.disk, &self.wal_dir).map_err(io::Error::other)
    }

    /// Reads a small file in the directory `member`, if it exists.
    pub fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        if !self.disk.exists(path)? {
            return Ok(None);
        }
        // The process that wrote it may have exited before it fsynced the directory.
        self.disk.sync_dir_if_possible(&self.member_dir)?;
        let file = self.disk.open(path, Open::Read)?;
        let mut bytes = vec![0; file.len()?.min(SMALL_FILE_BYTES_MAX) as usize];
        file.read_exact_at(&mut bytes, 0)?;
        Ok(Some(bytes))
    }

    /// Replaces a file in the directory `member` atomically and durably.
    pub fn replace(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let temporary = path.with_extension("tmp");
        let file = self.disk.open(&temporary, Open::Truncate(FILE_MODE))?;
        file.write_all_at(bytes, 0)?;
        file.sync_all()?;
        self.disk.rename(&temporary, path)?;
        self.disk.sync_dir_if_possible(&self.member_dir)
    }

    /// Creates a directory and its missing parents, durably.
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
