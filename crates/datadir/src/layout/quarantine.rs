//! Quarantines or deletes a member's data, so that the member can start on other data.

use std::io;
use std::path::{Path, PathBuf};

use platform::Disk;

use super::{DataDir, StateFile};

/// A directory with data, and its quarantine directory.
struct Quarantined {
    path: PathBuf,
    /// The quarantine directory, on the same file system.
    quarantine_dir: PathBuf,
}

impl<D: Disk> DataDir<D> {
    /// Moves the WAL, the database and the snapshots into a directory with this name. Their own
    /// directories stay, because they may be mount points.
    pub fn move_data(&self, quarantine_name: &str) -> io::Result<()> {
        for Quarantined { path: dir, quarantine_dir } in self.data_dirs(quarantine_name) {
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

    /// Like [`DataDir::move_data`], with the journal.
    pub fn quarantine_all(&self, name: &str) -> io::Result<()> {
        self.move_data(name)?;
        let quarantine_dir = self.member_dir().join(name);
        if self.disk.exists(&self.state_path(StateFile::Journal))? {
            self.disk.rename(
                &self.state_path(StateFile::Journal),
                &quarantine_dir.join(StateFile::Journal.name()),
            )?;
        }
        // An earlier attempt may have ended between its last rename and the fsyncs.
        for dir in self.data_dirs(name) {
            self.disk.sync_dir_if_possible(&dir.quarantine_dir)?;
            self.disk.sync_dir_if_possible(&dir.path)?;
        }
        self.disk.sync_dir_if_possible(&quarantine_dir)?;
        self.disk.sync_dir_if_possible(&self.member_dir())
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

    /// Deletes the quarantine directories with this name.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn discard_quarantine(&self, name: &str) -> io::Result<()> {
        self.data_dirs(name)
            .iter()
            .try_for_each(|dir| self.disk.remove_dir_all(&dir.quarantine_dir))
    }

    /// Where the database is in the quarantine directory with this name.
    pub fn quarantined_database_path(&self, name: &str) -> PathBuf {
        self.snap_data_dir(name).quarantine_dir.join("db")
    }

    fn data_file_names(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = if self.disk.exists(dir)? { self.disk.list(dir)? } else { Vec::new() };
        names.retain(|name| {
            matches!(name.rsplit('.').next(), Some("wal" | "snap" | "db" | "broken"))
        });
        Ok(names)
    }

    fn data_dirs(&self, quarantine_name: &str) -> [Quarantined; 2] {
        [self.wal_data_dir(quarantine_name), self.snap_data_dir(quarantine_name)]
    }

    fn wal_data_dir(&self, quarantine_name: &str) -> Quarantined {
        let is_inside = self.wal_dir.starts_with(self.member_dir());
        let quarantine_dir = if is_inside {
            self.member_dir().join(quarantine_name).join("wal")
        } else {
            self.wal_dir.join(quarantine_name)
        };
        Quarantined { path: self.wal_dir.clone(), quarantine_dir }
    }

    fn snap_data_dir(&self, quarantine_name: &str) -> Quarantined {
        Quarantined {
            path: self.snap_dir(),
            quarantine_dir: self.member_dir().join(quarantine_name).join("snap"),
        }
    }
}
