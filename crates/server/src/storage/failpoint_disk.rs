//! A disk layer that implements the etcd failpoints located between two disk operations.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use failpoints::points;
use platform::{Call, Layer, Layered};

/// A disk with failpoints.
pub(crate) type FailpointDisk<D> = Layered<D, Failpoints>;

/// The failpoints of a disk, with the state that they need.
#[derive(Clone, Debug, Default)]
pub(crate) struct Failpoints {
    /// Whether a database from the leader was renamed, and its directory has not been fsynced
    /// since.
    renamed_snapshot_db: Arc<AtomicBool>,
}

/// The purpose of a file, which determines its failpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FileKind {
    /// A segment of the WAL, or the file that becomes the next one.
    Wal,
    /// The copy that a defragmentation writes.
    Defragmented,
    Other,
}

impl FileKind {
    fn of(path: &Path) -> Self {
        let name = |path: &Path| path.file_name().map(|name| name.to_string_lossy().into_owned());
        let file = name(path).unwrap_or_default();
        let dir = path.parent().and_then(name).unwrap_or_default();
        if file.ends_with(".wal") || dir == "wal" || dir == "wal.tmp" {
            Self::Wal
        } else if file.starts_with("db.tmp.") {
            Self::Defragmented
        } else {
            Self::Other
        }
    }
}

impl Layer for Failpoints {
    fn around<T>(
        &self,
        path: &Path,
        call: Call<'_>,
        operation: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        match call {
            Call::Open(_) if FileKind::of(path) == FileKind::Defragmented => {
                points::defragOpenFileError.error()?;
            }
            Call::WriteAllAt { .. } if FileKind::of(path) == FileKind::Defragmented => {
                points::defragdbFail.error()?;
            }
            Call::SyncData | Call::SyncAll if FileKind::of(path) == FileKind::Wal => {
                points::walBeforeSync.reach();
                let synced = operation()?;
                points::walAfterSync.reach();
                return Ok(synced);
            }
            Call::SyncDir if self.renamed_snapshot_db.swap(false, Ordering::Relaxed) => {
                points::snapDBDirSyncError.error()?;
            }
            Call::Rename(to) => {
                if FileKind::of(path) == FileKind::Defragmented {
                    points::defragBeforeRename.reach();
                }
                let renamed = operation()?;
                if to.to_string_lossy().ends_with(".snap.db") {
                    self.renamed_snapshot_db.store(true, Ordering::Relaxed);
                    points::snapDBRenameBeforeDirSync.reach();
                }
                return Ok(renamed);
            }
            _ => {}
        }
        operation()
    }
}
