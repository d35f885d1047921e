//! Writes a file under a temporary name of its own, and renames it when it is complete.

use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};

use crate::fs::{self, File, TryLockError};
use crate::{CreateMode, Disk, OsDisk};

const SUFFIX: &str = ".part";
/// The length of the random part of a name.
const DIGITS: usize = 8;
/// What precedes the random part. It tells these names from others, such as `db.20300101.part`.
const INFIX: &str = ".tmp-";
/// How many names are tried. A name is lost only if another writer removes it before it is locked.
const ATTEMPTS_MAX: usize = 16;

/// A file that is not complete yet. It is removed when this is dropped, unless it was renamed.
///
/// Its name is `TARGET.tmp-RANDOM.part`, so it is shared with no other writer, not even one that
/// takes no locks. The file is locked while it is open, which lets the next writer of the target
/// recognize and remove those of killed processes.
#[derive(Debug)]
pub struct PartialFile {
    path: PathBuf,
    target: PathBuf,
    file: File,
}

impl PartialFile {
    /// Creates an empty file beside `target`, which only its owner may read.
    pub fn create(target: &Path) -> io::Result<Self> {
        for _ in 0..ATTEMPTS_MAX {
            let mut random = [0; DIGITS / 2];
            crate::random(&mut random)?;
            let mut path = target.to_owned();
            let number = u32::from_be_bytes(random);
            path.as_mut_os_string().push(format!("{INFIX}{number:08x}{SUFFIX}"));
            let file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
            let partial = Self { path, target: target.to_owned(), file };
            // If the file system has no locks, no other writer gets one either.
            let is_taken = matches!(fs::try_lock(&partial.file), Err(TryLockError::WouldBlock));
            if !is_taken && fs::exists(&partial.path)? {
                partial.remove_abandoned();
                return Ok(partial);
            }
        }
        Err(io::ErrorKind::ResourceBusy.into())
    }

    /// The open file.
    #[must_use]
    pub fn file(&self) -> &File {
        &self.file
    }

    /// The temporary name.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Replaces the target, and makes the new name durable. The caller has fsynced the file. If
    /// [`check_close`] fails, the target stays as it is.
    pub fn rename(self) -> io::Result<()> {
        check_close(&self.file)?;
        fs::rename(&self.path, &self.target)?;
        OsDisk.sync_dir_if_possible(self.dir())
    }

    fn dir(&self) -> &Path {
        self.path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
    }

    /// Removes the other partial files of the target that are not locked. One that cannot be
    /// removed only takes space, so errors are ignored.
    fn remove_abandoned(&self) {
        let own_name = self.path.file_name().unwrap_or_default();
        for entry in fs::read_dir(self.dir()).into_iter().flatten().map_while(Result::ok) {
            let name = entry.file_name();
            // On NFS, an exclusive lock needs a file that is open for writing.
            if name != own_name
                && target_name(&name) == target_name(own_name)
                && entry.file_type().is_ok_and(|kind| kind.is_file())
                && let Ok(file) = File::options().write(true).open(entry.path())
                && fs::try_lock(&file).is_ok()
            {
                let _ = fs::remove_file(entry.path());
            }
        }
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        // If the file was renamed, there is nothing to remove, and this fails.
        let _ = fs::remove_file(&self.path);
    }
}

/// Returns the error that closing a file would give. A mounted bucket uploads a file when it is
/// closed, and reports a failure only then. This closes a duplicate of the descriptor, so the file
/// keeps its lock.
#[cfg(unix)]
pub fn check_close(file: &impl std::os::fd::AsFd) -> io::Result<()> {
    use std::os::fd::IntoRawFd as _;

    fs::retry_interrupted(|| {
        let duplicate = file.as_fd().try_clone_to_owned()?.into_raw_fd();
        // SAFETY: nothing else owns the duplicate, and it is not used again.
        let result = unsafe { libc::close(duplicate) };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    })
}

/// Does nothing, since Windows reports no write error when a file is closed.
#[cfg(not(unix))]
pub fn check_close<F>(_file: &F) -> io::Result<()> {
    Ok(())
}

/// The name of the target, if `name` is that of a partial file.
fn target_name(name: &OsStr) -> Option<&[u8]> {
    let stem = name.as_encoded_bytes().strip_suffix(SUFFIX.as_bytes())?;
    let (target, digits) = stem.split_last_chunk::<DIGITS>()?;
    target.strip_suffix(INFIX.as_bytes()).filter(|_| digits.iter().all(u8::is_ascii_hexdigit))
}
