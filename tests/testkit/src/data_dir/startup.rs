//! Starts members on a disk in memory, for the tests of startup.

use std::path::{Path, PathBuf};
use std::time::Duration;

use apply::Applier;
use backend::{Backend, Committer};
use datadir::DataDir;
use datadir::boot::{self, Error, Loaded, Opened, Start, State};
use datadir::invariants::{Finding, check_directory};
use datadir::survey::{Access, Refusal};
use platform::{Disk, File, MemDisk, Open};

pub fn files<D: Disk>(disk: &D) -> DataDir<D> {
    DataDir::new(disk.clone(), "/data".as_ref(), Some("/wal".as_ref()))
}

pub fn options() -> boot::Options {
    let backend = backend::Options { map_bytes: 1 << 20, alloc_bytes: 0, ..Default::default() };
    let log = wal::Options { segment_bytes: 64 << 10, ..Default::default() };
    let replay = apply::Options::default();
    boot::Options {
        backend,
        log,
        replay,
        max_learners: 1,
        peer_urls: Vec::new(),
        unix_time: Duration::ZERO,
    }
}

/// Opens or creates the database, whatever the other files are.
pub fn database(disk: &MemDisk) -> (Backend, Committer<MemDisk>) {
    disk.create_dir_all(&files(disk).snap_dir(), 0o700).expect("a directory");
    Backend::open(disk.clone(), &files(disk).database_path(), options().backend)
        .expect("a database")
}

pub fn open<D: Disk>(disk: &D, start: &Start) -> Result<(Opened<D>, Option<State>), Error> {
    boot::prepare(&files(disk), start)?.open(disk.clone(), &options())
}

pub fn restart<D: Disk>(disk: &D, start: &Start) -> Result<Loaded<D>, Error> {
    let (opened, state) = open(disk, start)?;
    opened.resume(state.expect("it has run"), start)
}

pub fn restore_applier(loaded: &Loaded<MemDisk>) -> Result<Applier, Refusal> {
    let backend = Backend::of_file(loaded.storage.committer.view(), options().backend)?;
    let Loaded { cluster, conf_state, snapshot_index, .. } = loaded;
    let (applier, _hub) = Applier::restore(
        backend,
        apply::Options::default(),
        cluster.clone(),
        conf_state.clone(),
        *snapshot_index,
        Duration::ZERO,
    )?;
    Ok(applier)
}

/// The verdict of a tool, and what etcd would stop at in an accepted directory.
pub fn verify(disk: &MemDisk) -> Result<Vec<Finding>, Refusal> {
    let accepted = files(disk).try_lock(Access::Read)?.survey().verdict()?;
    Ok(check_directory(&files(disk), &accepted))
}

pub fn contents(disk: &MemDisk) -> Vec<(PathBuf, Vec<u8>)> {
    let read = |(path, len): (PathBuf, u64)| {
        let mut bytes = vec![0; len as usize];
        let file = disk.open(&path, Open::Read).expect("a file");
        file.read_exact_at(&mut bytes, 0).expect("its bytes");
        (path, bytes)
    };
    disk.files(Path::new("/")).into_iter().map(read).collect()
}
