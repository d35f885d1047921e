//! Snapshot files: `<term>-<index>.snap`, and the names of the databases that go with them.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use platform::{Disk, File, Open};
use raft::{EntryId, Snapshot};

use crate::error::IoContext;
use crate::names::parse_hex16;
use crate::proto::{Fields, Malformed, Value, put_bytes, put_uint};
use crate::{Error, Reason, SnapshotRecord};

/// Mode of `.snap` files: etcd creates them with 0666 under the usual umask of 022, and all other
/// files with 0600.
const SNAP_MODE: u32 = 0o644;
const DB_MODE: u32 = 0o600;
/// Largest snapshot file that is read. A real one holds the membership, which takes kilobytes.
const SNAP_BYTES_MAX: u64 = 512 << 20;
/// A database that is being received is fsynced whenever it has grown by this much. The WAL's
/// fsyncs wait behind those of other files on the same disk, so these must be short.
const SYNC_BYTES: u64 = 2 << 20;

/// The directory `member/snap`.
#[derive(Clone, Debug)]
pub struct Snapshotter<D: Disk> {
    disk: D,
    dir: PathBuf,
}

/// A database that is being received from the leader; it becomes `<index>.snap.db` when it is
/// complete.
#[derive(Debug)]
pub struct DbFile<D: Disk> {
    disk: D,
    dir: PathBuf,
    temp_path: PathBuf,
    file: D::File,
    len: u64,
    index: u64,
}

impl<D: Disk> Snapshotter<D> {
    /// Manages the snapshot files in `dir`, which must exist.
    pub fn new(disk: D, dir: &Path) -> Self {
        Self { disk, dir: dir.to_owned() }
    }

    /// Writes a snapshot and makes it durable; does nothing if it is empty.
    ///
    /// # Errors
    /// If the disk fails; the file is then removed.
    pub fn save(&self, snapshot: &Snapshot) -> Result<(), Error> {
        if snapshot.is_empty() {
            return Ok(());
        }
        let path = self.dir.join(snap_name(snapshot.metadata.term, snapshot.metadata.index));
        let result = self.write(&path, &encode(snapshot));
        if result.is_err() {
            // Nothing refers to the file yet. If it cannot be removed either, loading it detects
            // whether it is broken.
            let _ = self.disk.remove(&path);
        }
        result
    }

    fn write(&self, path: &Path, bytes: &[u8]) -> Result<(), Error> {
        let file = self.disk.open(path, Open::Truncate(SNAP_MODE)).context("create", path)?;
        file.write_all_at(bytes, 0).context("write", path)?;
        file.sync_all().context("sync", path)?;
        // DIFF(etcd): etcd does not fsync the directory (etcd issue 22314), so that the file may
        // vanish although the WAL has a record of it.
        self.disk.sync_dir_if_possible(&self.dir).context("sync", &self.dir)
    }

    /// Loads the newest snapshot.
    ///
    /// # Errors
    /// [`Error::NoSnapshot`]; or the disk fails. Files that cannot be read are renamed `.broken`.
    pub fn load(&self) -> Result<Snapshot, Error> {
        self.load_matching(|_| true)
    }

    /// Loads the newest snapshot that is listed in `records`, the snapshot records of the WAL.
    ///
    /// # Errors
    /// As [`load`](Self::load).
    pub fn load_newest_available(&self, records: &[SnapshotRecord]) -> Result<Snapshot, Error> {
        self.load_matching(|snapshot| {
            let term = snapshot.metadata.term;
            let index = snapshot.metadata.index;
            records.iter().rev().any(|record| record.term == term && record.index == index)
        })
    }

    fn load_matching(&self, is_match: impl Fn(&Snapshot) -> bool) -> Result<Snapshot, Error> {
        for name in self.names(".snap")?.iter().rev() {
            let path = self.dir.join(name);
            match read(&self.disk, &path) {
                Ok(snapshot) if is_match(&snapshot) => return Ok(snapshot),
                Ok(_) => {}
                Err(Error::Corrupt { .. }) => {
                    let broken = self.dir.join(format!("{name}.broken"));
                    self.disk.rename(&path, &broken).context("rename", &path)?;
                }
                Err(err) => return Err(err),
            }
        }
        Err(Error::NoSnapshot)
    }

    /// Names that end in `suffix`, sorted, so that the newest comes last.
    fn names(&self, suffix: &str) -> Result<Vec<String>, Error> {
        let mut names = self.disk.list(&self.dir).context("list", &self.dir)?;
        names.retain(|name| name.ends_with(suffix));
        Ok(names)
    }

    /// The last entry of the newest `.snap` file, according to its name.
    #[doc(hidden)]
    pub fn newest_id(&self) -> Option<EntryId> {
        let name = self.names(".snap").ok()?.into_iter().max()?;
        let term = parse_hex16(name.split_once('-')?.0)?;
        Some(EntryId { term, index: snap_index(&name)? })
    }

    /// Removes what an interrupted transfer or defragmentation left: `tmp*` and `db.tmp*`.
    /// Returns the names removed.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn remove_orphans(&self) -> Result<Vec<String>, Error> {
        let mut names = self.names("")?;
        names.retain(|name| name.starts_with("tmp") || name.starts_with("db.tmp"));
        self.remove_all(names)
    }

    /// Removes the oldest snapshot files until `keep` are left, and returns their names. Only files
    /// up to the index `snapshot_index_in_wal`
    /// ([`Wal::snapshot_index`](crate::Wal::snapshot_index)) are counted and removed: a newer file
    /// has no record in the WAL, because of a crash, and a restart cannot use it. Of the files that
    /// were renamed `.broken`, the newest `keep` stay, and at least one.
    ///
    /// DIFF(etcd): etcd counts such files, too, and also removes databases that are waiting to be
    /// installed.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn purge(&self, keep: usize, snapshot_index_in_wal: u64) -> Result<Vec<String>, Error> {
        let mut names = self.names(".snap")?;
        names.retain(|name| snap_index(name).is_some_and(|index| index <= snapshot_index_in_wal));
        names.truncate(names.len().saturating_sub(keep));
        names.extend(self.names(".snap.broken")?.into_iter().rev().skip(keep.max(1)));
        self.remove_all(names)
    }

    /// Removes the databases of snapshots before `index`. Returns the names removed.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn release_dbs(&self, index: u64) -> Result<Vec<String>, Error> {
        let mut names = self.names(".snap.db")?;
        names.retain(|name| db_index(name).is_some_and(|snapshot_index| snapshot_index < index));
        self.remove_all(names)
    }

    /// Makes sure that no start uses a snapshot after `index`. Its `.snap` file is removed. Its
    /// database may be the last copy of committed writes, so it only gets the suffix `.unused`.
    /// Returns the new paths of these databases.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn set_aside_after(&self, index: u64) -> Result<Vec<PathBuf>, Error> {
        let mut files = self.names(".snap")?;
        files.retain(|name| snap_index(name) > Some(index));
        let mut databases = self.names(".snap.db")?;
        databases.retain(|name| db_index(name) > Some(index));
        self.remove_all(files)?;
        let mut new_paths = Vec::new();
        for name in databases {
            let path = self.dir.join(&name);
            let new_path = self.dir.join(format!("{name}.unused"));
            self.disk.rename(&path, &new_path).context("rename", &path)?;
            new_paths.push(new_path);
        }
        self.disk.sync_dir_if_possible(&self.dir).context("sync", &self.dir)?;
        Ok(new_paths)
    }

    /// Removes files and returns their names. Directories stay: this server creates none here, so
    /// they belong to another program.
    fn remove_all(&self, names: Vec<String>) -> Result<Vec<String>, Error> {
        let mut removed = Vec::new();
        for name in names {
            let path = self.dir.join(&name);
            match self.disk.remove(&path) {
                Err(err) if err.kind() == io::ErrorKind::IsADirectory => continue,
                Err(err) if err.kind() == io::ErrorKind::NotFound => {}
                other => other.context("remove", &path)?,
            }
            removed.push(name);
        }
        Ok(removed)
    }

    /// Returns the path of the database that belongs to the snapshot at `index`.
    ///
    /// # Errors
    /// [`Error::NoDbSnapshot`] if that database does not exist, or an error of the disk.
    pub fn db_path(&self, index: u64) -> Result<PathBuf, Error> {
        let path = self.dir.join(db_name(index));
        let exists = self.disk.exists(&path).context("stat", &path)?;
        if exists { Ok(path) } else { Err(Error::NoDbSnapshot) }
    }

    /// Checks that a database of `bytes` fits on the disk, if the file system reports its free
    /// space.
    ///
    /// # Errors
    /// Of the kind [`io::ErrorKind::StorageFull`] if it does not fit.
    pub fn check_room(&self, bytes: u64) -> Result<(), Error> {
        let Some(free) = self.disk.free_bytes(&self.dir).filter(|free| *free < bytes) else {
            return Ok(());
        };
        let message = format!("the database has {bytes} bytes, but only {free} are free");
        Err(io::Error::new(io::ErrorKind::StorageFull, message)).context("write", &self.dir)
    }

    /// Begins to receive the database of the snapshot at `index`. `transfer_id` distinguishes
    /// transfers that run at the same time.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn receive_db(&self, index: u64, transfer_id: u64) -> Result<DbFile<D>, Error> {
        let temp_path = self.dir.join(format!("tmp{transfer_id}"));
        let file =
            self.disk.open(&temp_path, Open::Truncate(DB_MODE)).context("create", &temp_path)?;
        Ok(DbFile {
            disk: self.disk.clone(),
            dir: self.dir.clone(),
            temp_path,
            file,
            len: 0,
            index,
        })
    }
}

impl<D: Disk> DbFile<D> {
    /// Appends a chunk of the database.
    ///
    /// # Errors
    /// If the disk fails; the caller then has to call [`abort`](Self::abort).
    pub fn write(&mut self, chunk: &[u8]) -> Result<(), Error> {
        self.file.write_all_at(chunk, self.len).context("write", &self.temp_path)?;
        let step = self.len / SYNC_BYTES;
        self.len += chunk.len() as u64;
        if self.len / SYNC_BYTES > step {
            self.file.sync_data().context("sync", &self.temp_path)?;
        }
        Ok(())
    }

    /// Where the file is until it is finished.
    #[doc(hidden)]
    pub fn path(&self) -> &Path {
        &self.temp_path
    }

    /// Changes the index under which the file will be saved.
    #[doc(hidden)]
    pub fn set_index(&mut self, index: u64) {
        self.index = index;
    }

    /// Makes the database durable under its name, unless one is there already. Returns its path and
    /// how many bytes were received.
    ///
    /// # Errors
    /// If the disk fails; the unfinished file is then removed.
    pub fn finish(self) -> Result<(PathBuf, u64), Error> {
        let result = self.publish();
        if result.is_err() {
            let _ = self.disk.remove(&self.temp_path);
        }
        result
    }

    fn publish(&self) -> Result<(PathBuf, u64), Error> {
        self.file.sync_all().context("sync", &self.temp_path)?;
        let path = self.dir.join(db_name(self.index));
        if self.disk.exists(&path).context("stat", &path)? {
            self.disk.remove(&self.temp_path).context("remove", &self.temp_path)?;
        } else {
            self.disk.rename(&self.temp_path, &path).context("rename", &self.temp_path)?;
            self.disk.sync_dir(&self.dir).context("sync", &self.dir)?;
        }
        Ok((path, self.len))
    }

    /// Removes the unfinished file.
    pub fn abort(self) {
        // If this fails, the next startup removes the file with the other orphans.
        let _ = self.disk.remove(&self.temp_path);
    }
}

/// Name of a snapshot file.
#[must_use]
pub fn snap_name(term: u64, index: u64) -> String {
    format!("{term:016x}-{index:016x}.snap")
}

/// Name of the database that belongs to the snapshot at `index`.
#[must_use]
pub fn db_name(index: u64) -> String {
    format!("{index:016x}.snap.db")
}

/// The index in the name of a snapshot file.
fn snap_index(name: &str) -> Option<u64> {
    let (_term, index) = name.strip_suffix(".snap")?.split_once('-')?;
    parse_hex16(index)
}

/// The index in the name of a database.
fn db_index(name: &str) -> Option<u64> {
    parse_hex16(name.strip_suffix(".snap.db")?)
}

/// The bytes of a snapshot file: `snappb.snapshot{crc = 1, data = 2}` around the snapshot.
#[must_use]
pub fn encode(snapshot: &Snapshot) -> Vec<u8> {
    let data = snapshot.encode_to_vec();
    let mut buf = Vec::with_capacity(data.len() + 16);
    put_uint(&mut buf, 1, u64::from(crc32c::crc32c(&data)));
    put_bytes(&mut buf, 2, &data);
    buf
}

/// Reads a snapshot file.
///
/// # Errors
/// If the disk fails or the file is corrupted.
pub fn read<D: Disk>(disk: &D, path: &Path) -> Result<Snapshot, Error> {
    let file = disk.open(path, Open::Read).context("open", path)?;
    let len = file.len().context("stat", path)?;
    let corrupt = |reason| {
        let name = path.file_name().unwrap_or_default();
        Error::Corrupt { file: name.to_string_lossy().into_owned(), offset: 0, reason }
    };
    if len > SNAP_BYTES_MAX {
        return Err(corrupt(Reason::TooLong { declared: len, left: SNAP_BYTES_MAX }));
    }
    let mut bytes = vec![0; len as usize];
    file.read_exact_at(&mut bytes, 0).context("read", path)?;
    decode(&bytes).map_err(corrupt)
}

fn decode(bytes: &[u8]) -> Result<Snapshot, Reason> {
    let Envelope { crc, data } =
        decode_envelope(bytes).map_err(|_| Reason::Malformed("snappb.Snapshot"))?;
    if data.is_empty() || crc == 0 {
        return Err(Reason::Empty);
    }
    let computed = crc32c::crc32c(data);
    if computed != crc {
        return Err(Reason::Crc { expected: crc, computed });
    }
    Snapshot::decode(Bytes::copy_from_slice(data)).map_err(|_| Reason::Malformed("raftpb.Snapshot"))
}

/// etcd's `snappb.Snapshot`: an encoded snapshot with its checksum.
struct Envelope<'a> {
    crc: u32,
    data: &'a [u8],
}

fn decode_envelope(bytes: &[u8]) -> Result<Envelope<'_>, Malformed> {
    let mut crc = 0;
    let mut data = &[][..];
    let mut fields = Fields::new(bytes);
    while let Some((number, value)) = fields.next()? {
        match (number, value) {
            (1, Value::Varint(value)) => crc = value as u32,
            (2, Value::Bytes(value)) => data = value,
            _ => {}
        }
    }
    Ok(Envelope { crc, data })
}
