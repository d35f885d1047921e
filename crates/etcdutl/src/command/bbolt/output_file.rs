//! The file that `--output` names.
//!
//! DIFF(etcd): bbolt's tool leaves the file after a failure, lets everyone read the result of a
//! surgery, and compacts into a file that has data.

use std::io::{Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use bolt::raw::RawFile;
use bolt::surgery::Patch;
use cobra::Input;
use platform::fs::{self, File, Permissions};
use platform::{CreateMode, Disk, OsDisk};

use crate::command::{path_flag, quoted};
use crate::failure::{Failure, Result};
use crate::progress;

const CHUNK_BYTES: usize = 1 << 20;

/// A new file. It has a temporary name until it is complete, because a partial copy can look like a
/// valid database.
#[derive(Debug)]
pub(super) struct OutputFile<'a> {
    path: &'a Path,
    /// The name while it is written.
    pub(super) partial_path: PathBuf,
    file: File,
    /// The permissions of the source file.
    permissions: Permissions,
}

/// Writes a copy of `source` with the patches, and names the records that it lacks.
pub(super) fn write_patched(input: &Input, source: &RawFile, patches: &[Patch]) -> Result {
    let output = OutputFile::create(input)?;
    let write = |bytes, offset| {
        let mut file = &output.file;
        let written = file.seek(SeekFrom::Start(offset)).and_then(|_| file.write_all(bytes));
        written.map_err(Failure::disk("write", &output.partial_path))
    };
    progress::step_of_bytes("copying the database", source.bytes().len() as u64, |done| {
        let mut chunks = source.bytes().chunks(CHUNK_BYTES);
        chunks.try_for_each(|chunk| {
            write(chunk, done.fetch_add(chunk.len() as u64, Ordering::Relaxed))
        })
    })?;
    for patch in patches {
        write(&patch.bytes, patch.page * u64::from(source.page_size()))?;
    }
    let path = output.path;
    output.publish_durably()?;
    super::lost_records::warn(input, source, path);
    Ok(())
}

impl<'a> OutputFile<'a> {
    pub(super) fn create(input: &'a Input) -> Result<Self> {
        let path =
            path_flag(input, "output").ok_or_else(|| Failure::new("output file required"))?;
        expect_no_data(path)?;
        let source = super::source(input)?;
        let permissions =
            fs::metadata(source).map_err(Failure::disk("stat", source))?.permissions();
        let mut partial_path = path.to_owned();
        partial_path.as_mut_os_string().push(".part");
        expect_absent(&partial_path)?;
        let file = File::options().write(true).create_new(true).mode(0o600).open(&partial_path);
        let file = file.map_err(Failure::disk("open", &partial_path))?;
        Ok(Self { path, partial_path, file, permissions })
    }

    /// Fails if the file system has not stored what was written so far.
    pub(super) fn check_close(&self) -> Result {
        platform::check_close(&self.file).map_err(Failure::disk("close", &self.partial_path))
    }

    /// Gives the file its final name.
    pub(super) fn publish(self) -> Result {
        self.check_close()?;
        self.file
            .set_permissions(self.permissions.clone())
            .map_err(Failure::disk("chmod", &self.partial_path))?;
        expect_no_data(self.path)?;
        fs::rename(&self.partial_path, self.path)
            .map_err(Failure::disk("rename", &self.partial_path))
    }

    pub(super) fn publish_durably(self) -> Result {
        let path = fs::absolute(self.path)?;
        progress::step("syncing the copy", || self.file.sync_all())
            .map_err(Failure::disk("sync", &self.partial_path))?;
        self.publish()?;
        let dir = path.parent().unwrap_or(&path);
        OsDisk.sync_dir_if_possible(dir).map_err(Failure::disk("sync", dir))
    }
}

impl Drop for OutputFile<'_> {
    fn drop(&mut self) {
        // After a success there is no such file, and after a failure the first error is the more
        // useful one.
        let _ = fs::remove_file(&self.partial_path);
    }
}

/// Accepts an empty file, as `mktemp` makes it.
fn expect_no_data(path: &Path) -> Result {
    let is_empty = fs::symlink_metadata(path).is_ok_and(|file| file.is_file() && file.len() == 0);
    if is_empty { Ok(()) } else { expect_absent(path) }
}

fn expect_absent(path: &Path) -> Result {
    if fs::symlink_metadata(path).is_ok() {
        let failure = Failure::new(format!("output file {} already exists", quoted(path)));
        return Err(failure.with_advice("Give --output a new name. No data is ever overwritten."));
    }
    Ok(())
}
