//! Moves the data of a member aside or deletes it, so that the member can start on other data.

use std::io;
use std::path::{Path, PathBuf};

use platform::Disk;

use super::{Files, JOURNAL};

/// A folder with data.
pub(crate) struct DataFolder {
    path: PathBuf,
    /// Where its files are kept aside, on the same file system.
    pub(crate) aside: PathBuf,
}

impl<D: Disk> Files<D> {
    /// Moves the WAL, the database and the snapshots into a folder with this name. Their own folders
    /// stay, because they may be mount points.
    pub(crate) fn move_data(&self, aside_name: &str) -> io::Result<()> {
        for DataFolder { path: folder, aside } in self.folders(aside_name) {
            let names = self.data_in(&folder)?;
            if names.is_empty() {
                continue;
            }
            self.make_dir(&aside)?;
            for name in names {
                self.disk.rename(&folder.join(&name), &aside.join(&name))?;
            }
            self.disk.sync_dir(&aside)?;
            self.disk.sync_dir(&folder)?;
        }
        Ok(())
    }

    /// Like [`Files::move_data`], with the journal.
    pub(crate) fn set_all_aside(&self, name: &str) -> io::Result<()> {
        self.move_data(name)?;
        let aside = self.member_dir.join(name);
        if self.disk.exists(&self.journal_path())? {
            self.disk.rename(&self.journal_path(), &aside.join(JOURNAL))?;
        }
        // An earlier attempt may have ended between its last rename and the syncs.
        for folder in self.folders(name) {
            self.disk.sync_dir(&folder.aside)?;
            self.disk.sync_dir(&folder.path)?;
        }
        self.disk.sync_dir(&aside)?;
        self.disk.sync_dir(&self.member_dir)
    }

    /// Deletes the WAL, the database and the snapshots.
    pub(crate) fn discard_data(&self) -> io::Result<()> {
        for folder in [self.wal_dir.clone(), self.snap_dir()] {
            for name in self.data_in(&folder)? {
                self.disk.remove(&folder.join(&name))?;
            }
            if self.disk.exists(&folder)? {
                self.disk.sync_dir(&folder)?;
            }
        }
        Ok(())
    }

    fn data_in(&self, folder: &Path) -> io::Result<Vec<String>> {
        let mut names =
            if self.disk.exists(folder)? { self.disk.list(folder)? } else { Vec::new() };
        names.retain(|name| {
            matches!(name.rsplit('.').next(), Some("wal" | "snap" | "db" | "broken"))
        });
        Ok(names)
    }

    pub(crate) fn folders(&self, aside_name: &str) -> [DataFolder; 2] {
        [self.log_folder(aside_name), self.snap_folder(aside_name)]
    }

    fn log_folder(&self, aside_name: &str) -> DataFolder {
        let is_inside = self.wal_dir.starts_with(&self.member_dir);
        let aside = if is_inside {
            self.member_dir.join(aside_name).join("wal")
        } else {
            self.wal_dir.join(aside_name)
        };
        DataFolder { path: self.wal_dir.clone(), aside }
    }

    pub(crate) fn snap_folder(&self, aside_name: &str) -> DataFolder {
        DataFolder { path: self.snap_dir(), aside: self.member_dir.join(aside_name).join("snap") }
    }
}
