//! The reclaim thread: frees the space of deleted files by truncating them in small steps.
//!
//! The last close of a removed file frees all its blocks and cached pages at once. For a database,
//! that holds up the closing thread and the disk for hundreds of milliseconds. So a large file is
//! opened once more before it is removed, and this thread truncates it when no other reader is
//! left.

use std::io;
use std::path::Path;
use std::sync::mpsc::{self, SyncSender};
use std::thread::sleep;
use std::time::Duration;

use platform::{Call, Clock, Disk, File, Layer, Open, OsClock, OsDisk, OsFile};

use crate::LaunchError;
use crate::shared::spawn::start_thread;

/// The maximum number of queued files. Further ones are closed at once, so that their space does
/// not pile up.
const RECLAIM_FILES_MAX: usize = 16;
/// How much a file is truncated at a time. Smaller steps are worse where the file system discards
/// freed blocks: a disk can stall for hundreds of milliseconds under thousands of discards.
const STEP_BYTES: u64 = 1 << 20;
/// The longest pause between two steps. Below that, it is as long as the step.
const STEP_DELAY_MAX: Duration = Duration::from_millis(5);
/// The time after which requests have stopped reading a replaced file.
const READER_GRACE_PERIOD: Duration = Duration::from_millis(100);

/// Passes files to the thread. As a layer of a disk, it does so for each file that is removed.
#[derive(Clone, Debug)]
pub(crate) struct Reclaimer(SyncSender<OldFile>);

/// A file that is about to be removed or replaced.
#[derive(Debug)]
pub(crate) struct OldFile {
    file: OsFile,
    /// Holds the database's memory mapping, because unmapping is slow too.
    view: Option<bolt::ReadTx>,
}

/// Starts the thread. It exits when the last [`Reclaimer`] is dropped, and need not be joined,
/// since it holds only unlinked files.
pub(crate) fn start(clock: OsClock) -> Result<Reclaimer, LaunchError> {
    let (queue, files) = mpsc::sync_channel(RECLAIM_FILES_MAX);
    start_thread("reclaim", move || {
        for OldFile { file, view } in files {
            sleep(READER_GRACE_PERIOD);
            drop(view);
            // After an error, closing the file frees the rest.
            let _ = truncate_gradually(&file, clock);
        }
    })?;
    Ok(Reclaimer(queue))
}

fn truncate_gradually(file: &OsFile, clock: OsClock) -> io::Result<()> {
    // A snapshot that is still being sent, or a backup program, must find the file unchanged.
    if !file.is_last_reference()? {
        return Ok(());
    }
    for step in (0..file.len()?.div_ceil(STEP_BYTES)).rev() {
        let started_at = clock.monotonic();
        file.set_len(step * STEP_BYTES)?;
        sleep((clock.monotonic() - started_at).min(STEP_DELAY_MAX));
    }
    Ok(())
}

impl OldFile {
    /// Opens a file, unless it is small or the disk needs its space at once.
    pub(crate) fn open(path: &Path) -> Option<Self> {
        let file = OsDisk.open(path, Open::ReadWrite).ok()?;
        let len = file.len().ok()?;
        let free_bytes = OsDisk.free_bytes(path.parent()?)?;
        if len > STEP_BYTES && free_bytes / 4 > len {
            Some(Self { file, view: None })
        } else {
            None
        }
    }
}

impl Reclaimer {
    /// Reclaims a database that was replaced. `view` is its last state.
    pub(crate) fn reclaim_database(&self, old_file: Option<OldFile>, view: bolt::ReadTx) {
        self.reclaim(old_file.map(|old_file| OldFile { view: Some(view), ..old_file }));
    }

    fn reclaim(&self, old_file: Option<OldFile>) {
        if let Some(old_file) = old_file {
            let _ = self.0.try_send(old_file);
        }
    }
}

impl Layer for Reclaimer {
    fn around<T>(
        &self,
        path: &Path,
        call: Call<'_>,
        operation: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        let old_file = if call == Call::Remove { OldFile::open(path) } else { None };
        operation().inspect(|_| self.reclaim(old_file))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_not_truncated_while_it_can_be_read() {
        let path = std::env::temp_dir().join(format!("reclaim-{}", std::process::id()));
        let file = OsDisk.open(&path, Open::Truncate(0o600)).expect("a file");
        file.set_len(3 * STEP_BYTES).expect("a length");
        let steps_left = || {
            truncate_gradually(&file, OsClock::new()).expect("an attempt");
            file.len().expect("a length") / STEP_BYTES
        };
        assert_eq!(steps_left(), 3, "it has a name");
        let reader = OsDisk.open(&path, Open::Read).expect("a reader");
        OsDisk.remove(&path).expect("removed");
        assert_eq!(steps_left(), 3, "it is open");
        let map = reader.map(STEP_BYTES).expect("a map");
        drop(reader);
        assert_eq!(steps_left(), 3, "it is mapped");
        drop(map);
        assert_eq!(steps_left(), 0);
    }
}
