//! Verifies and copies backups. A backup is a database file, followed by its SHA-256 if
//! `snapshot save` wrote it.

use std::path::Path;
use std::sync::atomic::Ordering;

use aws_lc_rs::digest::{Context, SHA256};
use datadir::DataDir;
use platform::{Disk, File, Open, OsDisk, OsFile};

use crate::database::{self, LockTimeout};
use crate::failure::{Failure, Result};
use crate::{log, progress};

const HASH_BYTES: u64 = 32;
/// The length of each database is a multiple of this, so the remainder shows whether a hash
/// follows.
const SECTOR_BYTES: u64 = 512;
const CHUNK_BYTES: usize = 1 << 20;
const SKIP_ADVICE: &str = "All rows can be read, but only the hash shows whether they have changed. If the file comes from a \
    data directory, or there is no better backup, restore it with --skip-hash-check.";

/// What the end of a database file says about its contents.
#[derive(Debug)]
pub(crate) enum Trailer {
    /// The file is in a data directory. If it began as a snapshot, the member's writes have
    /// outdated its hash.
    Irrelevant,
    Missing,
    Matches,
    /// With a description of the mismatch.
    Wrong(String),
}

impl Trailer {
    pub(crate) fn of(path: &Path) -> Result<Self> {
        if DataDir::of_database(OsDisk, path, None).is_some() {
            return Ok(Self::Irrelevant);
        }
        let source = Source::open(path)?;
        if source.has_hash {
            return Ok(source.hash_mismatch()?.map_or(Self::Matches, Self::Wrong));
        }
        Ok(match source.database_bytes % SECTOR_BYTES {
            0 => Self::Missing,
            bytes => Self::Wrong(format!(
                "it has {bytes} bytes instead of {HASH_BYTES}, so the file was truncated or extended"
            )),
        })
    }
}

/// Fails if a file whose pages are intact ends with a wrong hash.
///
/// DIFF(etcd): etcd's tools check the hash only in a restore.
pub(crate) fn check_hash(path: &Path) -> Result<Trailer> {
    match Trailer::of(path)? {
        Trailer::Wrong(reason) => {
            let message = format!("the hash at the end of {} is wrong: {reason}", path.display());
            Err(Failure::new(message).with_advice(SKIP_ADVICE))
        }
        trailer => Ok(trailer),
    }
}

/// Like [`check_hash`], for commands that show or salvage what a corrupted file still has.
pub(crate) fn warn_if_hash_mismatch(path: &Path) {
    if matches!(Trailer::of(path), Ok(Trailer::Wrong(_))) {
        let message =
            "the hash at the end of the snapshot is wrong, so its contents may have changed";
        log::warn(message, &[("path", path.to_string_lossy().into())]);
    }
}

/// A backup that has passed all checks.
#[derive(Debug)]
pub(crate) struct Backup<'a> {
    source: Source<'a>,
    /// The database in the backup. It holds the file's lock.
    pub(crate) database: bolt::ReadTx,
}

#[derive(Debug)]
struct Source<'a> {
    path: &'a Path,
    file: OsFile,
    /// The length without the hash.
    database_bytes: u64,
    has_hash: bool,
}

impl<'a> Backup<'a> {
    pub(crate) fn open(
        path: &'a Path,
        skip_hash_check: bool,
        timeout: LockTimeout,
    ) -> Result<Self> {
        let source = Source::open(path)?;
        let mismatch = if skip_hash_check { None } else { source.hash_mismatch()? };
        match (mismatch, database::open_for_reading(path, timeout)) {
            (None, database) => Ok(Self { source, database: database? }),
            (Some(mismatch), Err(failure)) => Err(Failure::new(mismatch).followed_by(failure)),
            (Some(mismatch), Ok(_)) => Err(Failure::new(mismatch).with_advice(SKIP_ADVICE)),
        }
    }

    /// Whether the file ends with a hash, as a snapshot does.
    pub(crate) fn has_hash(&self) -> bool {
        self.source.has_hash
    }

    /// Writes the database to a new file.
    pub(crate) fn copy_to(&self, path: &Path) -> Result {
        let copy = platform::create_locked(path).map_err(Failure::disk("open", path))?;
        let copy = OsFile::from(copy);
        self.source.read_database("copying the backup", |chunk, offset| {
            copy.write_all_at(chunk, offset).map_err(Failure::disk("write", path))
        })?;
        progress::step("syncing the copy", || copy.sync_all()).map_err(Failure::disk("sync", path))
    }
}

impl<'a> Source<'a> {
    fn open(path: &'a Path) -> Result<Self> {
        let file = OsDisk.open(path, Open::Read).map_err(Failure::disk("open", path))?;
        let len = file.len().map_err(Failure::disk("stat", path))?;
        let has_hash = len % SECTOR_BYTES == HASH_BYTES;
        Ok(Self {
            path,
            file,
            database_bytes: if has_hash { len - HASH_BYTES } else { len },
            has_hash,
        })
    }

    /// Returns etcd's error message if the hash is missing or wrong.
    fn hash_mismatch(&self) -> Result<Option<String>> {
        if !self.has_hash {
            return Ok(Some("snapshot missing hash but --skip-hash-check=false".to_owned()));
        }
        let mut expected = [0; HASH_BYTES as usize];
        self.read_at(&mut expected, self.database_bytes)?;
        let mut hasher = Context::new(&SHA256);
        self.read_database("verifying the hash of the backup", |chunk, _| {
            hasher.update(chunk);
            Ok(())
        })?;
        let digest = hasher.finish();
        let actual = digest.as_ref();
        let list = |bytes: &[u8]| format!("{bytes:?}").replace(',', "");
        if actual == expected {
            return Ok(None);
        }
        Ok(Some(format!("expected sha256 {}, got {}", list(&expected), list(actual))))
    }

    /// Calls `visit` with each chunk of the database and its offset.
    fn read_database(&self, step: &str, mut visit: impl FnMut(&[u8], u64) -> Result) -> Result {
        progress::step_of_bytes(step, self.database_bytes, |done| {
            let mut chunk = vec![0; CHUNK_BYTES];
            for offset in (0..self.database_bytes).step_by(CHUNK_BYTES) {
                chunk.truncate((self.database_bytes - offset).try_into().unwrap_or(CHUNK_BYTES));
                self.read_at(&mut chunk, offset)?;
                visit(&chunk, offset)?;
                done.fetch_add(chunk.len() as u64, Ordering::Relaxed);
            }
            Ok(())
        })
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result {
        self.file.read_exact_at(buffer, offset).map_err(Failure::disk("read", self.path))
    }
}
