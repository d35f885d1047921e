//! Quarantines or deletes a member's data, so that the member can start on other data.

use std::io;
use std::path::{Path, PathBuf};

use platform::Disk;

use super::{Files, JOURNAL};

/// A directory with data, and its quarantine directory.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    /// The quarantine directory, on the same file system.
    pub quarantine_dir: PathBuf,
}

impl<D: Disk> Files<D> {
    /// Moves the WAL, the database and the snapshots into a directory with this name. Their own
    /// directories stay, because they may be mount points.
    pub fn move_data(&self, quarantine_name: &str) -> io::Result<()> {
        for DataDir { path: dir, quarantine_dir } in self.data_dirs(quarantine_name) {
            let names = self.data_file_names(&dir)?;
            if names.is_empty() {
                continue;
            }
            self.make_dir(&quarantine_dir)?;
            for name in names {
                self.disk.rename(&dir.join(&name), &quarantine_dir.join(&name))?;
            }
            self.disk.sync_dir_if_possible(&quarantine_dir)?;
            self.disk.sync_dir_if_possible(&dir)?;
        }
        Ok(())
    }

    /// Like [`Files::move_data`], with the journal.
    pub fn quarantine_all(&self, name: &str) -> io::Result<()> {
        self.move_data(name)?;
        let quarantine_dir = self.member_dir.join(name);
        if self.disk.exists(&self.journal_path())? {
            self.disk.rename(&self.journal_path(), &quarantine_dir.join(JOURNAL))?;
        }
        // An earlier attempt may have ended between its last rename and the fsyncs.
        for dir in self.data_dirs(name) {
            self.disk.sync_dir_if_possible(&dir.quarantine_dir)?;
            self.disk.sync_dir_if_possible(&dir.path)?;
        }
        self.disk.sync_dir_if_possible(&quarantine_dir)?;
        self.disk.sync_dir_if_possible(&self.member_dir)
    }

    /// Deletes the WAL, the database and the snapshots.
    pub fn discard_data(&self) -> io::Result<()> {
        for dir in [self.wal_dir.clone(), self.snap_dir()] {
            for name in self.data_file_names(&dir)? {
                self.disk.remove(&dir.join(&name))?;
            }
            if self.disk.exists(&dir)? {
                self.disk.sync_dir_if_possible(&dir)?;
            }
        }
        Ok(())
    }

    fn data_file_names(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = if self.disk.exists(dir)? { self.disk.list(dir)? } else { Vec::new() };
        names.retain(|name| {
            matches!(name.rsplit('.').next(), Some("wal" | "snap" | "db" | "broken"))
        });
        Ok(names)
    }

    pub fn data_dirs(&self, quarantine_name: &str) -> [DataDir; 2] {
        [self.wal_data_dir(quarantine_name), self.snap_data_dir(quarantine_name)]
    }

    fn wal_data_dir(&self, quarantine_name: &str) -> DataDir {
        let is_inside = self.wal_dir.starts_with(&self.member_dir);
        let quarantine_dir = if is_inside {
            self.member_dir.join(quarantine_name).join("wal")
        } else {
            self.wal_dir.join(quarantine_name)
        };
        DataDir { path: self.wal_dir.clone(), quarantine_dir }
    }

    pub fn snap_data_dir(&self, quarantine_name: &str) -> DataDir {
        DataDir {
            path: self.snap_dir(),
            quarantine_dir: self.member_dir.join(quarantine_name).join("snap"),
        }
    }
}
