//! What the operator does to a data directory, and which writes can be found in one.

use std::collections::BTreeSet;
use std::error::Error;
use std::path::{Path, PathBuf};

use backend::Backend;
use cluster::Cluster;
use platform::{Disk, File, MemDisk, Open};
use raft::{ConfChange, ConfChangeType, Entry, EntryType, HardState, Snapshot, SnapshotMetadata};
use wal::snap::Snapshotter;
use wal::{SnapshotRecord, Wal};

use super::writes::{DAMAGED, INTACT, Writes, find_marks};

const SNAP_DIR: &str = "/data/member/snap";
const DATABASE: &str = "/data/member/snap/db";
const WAL_DIR: &str = "/data/member/wal";

type Outcome<T> = Result<T, Box<dyn Error>>;

fn read(disk: &MemDisk, path: &Path) -> Outcome<Vec<u8>> {
    let file = disk.open(path, Open::Read)?;
    let mut bytes = vec![0; file.len()? as usize];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(bytes)
}

pub(super) fn has_log(disk: &MemDisk) -> bool {
    wal::exists(disk, Path::new(WAL_DIR)).unwrap_or(false)
}

fn marks_in(disk: &MemDisk, paths: impl Iterator<Item = PathBuf>) -> Writes {
    let files = paths.filter_map(|path| read(disk, &path).ok());
    files.flat_map(|bytes| find_marks(&bytes)).map(|mark| mark.write).collect()
}

/// The writes in any file below a folder, whether they are committed or not.
fn traces(disk: &MemDisk, folder: &str) -> Writes {
    marks_in(disk, disk.files(Path::new(folder)).into_iter().map(|(path, _)| path))
}

/// The writes anywhere on a disk, including the files that were moved aside.
pub(super) fn anywhere(disk: &MemDisk) -> Writes {
    traces(disk, "/data")
}

/// The writes in the files that were moved aside.
pub(super) fn aside(disk: &MemDisk) -> Writes {
    let paths = disk.files(Path::new("/data")).into_iter().map(|(path, _)| path);
    marks_in(disk, paths.filter(|path| !path.starts_with(SNAP_DIR) && !path.starts_with(WAL_DIR)))
}

/// The writes in the files that a member runs on.
pub(super) fn in_use(disk: &MemDisk) -> Writes {
    &traces(disk, SNAP_DIR) | &traces(disk, WAL_DIR)
}

/// The writes that a member would serve from its files: those in the database, and the committed ones in the log.
pub(super) fn committed(disk: &MemDisk) -> Writes {
    let mut writes = marks_in(disk, [DATABASE.into()].into_iter());
    let dir = Path::new(WAL_DIR);
    let record = wal::valid_snapshots(disk, dir).ok().and_then(|mut records| records.pop());
    if let Some(Ok(log)) = record.map(|record| wal::open_for_read(disk, dir, &record)) {
        let entries = log.entries.iter().filter(|entry| entry.index <= log.hard_state.commit);
        writes.extend(entries.flat_map(|entry| find_marks(&entry.data)).map(|mark| mark.write));
    }
    writes
}

/// Whether the database has a value that was changed.
pub(super) fn has_damaged_value(disk: &MemDisk) -> bool {
    read(disk, Path::new(DATABASE)).is_ok_and(|it| find_marks(&it).iter().any(|it| !it.is_intact))
}

/// Whether the database has a damaged page. Unlike a read through the member's own handle, this does not tell its monitor.
pub(super) fn has_damaged_page(disk: &MemDisk) -> bool {
    let path = Path::new(DATABASE);
    let view = disk.open(path, Open::Read).ok().map(|file| bolt::read_file(file, path));
    view.is_some_and(|view| !view.is_ok_and(|view| bolt::check(&view).is_empty()))
}

/// The bytes that replace an intact mark and the four dots after it, and leave the checksum of their page as it is. That
/// stands for a fault of the memory before the page was written.
fn silent_damage() -> Vec<u8> {
    let difference = crc32c::crc32c(INTACT) ^ crc32c::crc32c(DAMAGED);
    [DAMAGED, &difference.to_le_bytes().map(|byte| byte ^ b'.')].concat()
}

/// Changes the value of one write in the database, which no checksum shows. `choice` is a random number. Returns whether there was one.
pub(super) fn damage_value(disk: &MemDisk, choice: u64) -> Outcome<bool> {
    let marks = find_marks(&read(disk, Path::new(DATABASE))?);
    let Some(chosen) = marks.get(choice as usize % marks.len().max(1)) else { return Ok(false) };
    let file = disk.open(Path::new(DATABASE), Open::ReadWrite)?;
    for mark in marks.iter().filter(|mark| mark.write == chosen.write) {
        file.write_all_at(&silent_damage(), (mark.end - INTACT.len()) as u64)?;
    }
    file.sync_all()?;
    Ok(true)
}

/// Zeroes the page with the oldest write of a running member. Returns the writes that were in it.
pub(super) fn damage_page(disk: &MemDisk, view: &bolt::ReadTx) -> Outcome<Writes> {
    let (size, free) = (view.page_size() as usize, bolt::free_pages(view)?);
    let mut marks = find_marks(&read(disk, Path::new(DATABASE))?);
    marks.retain(|it| (it.end as u64) < view.size() && !free.contains(&((it.end / size) as u64)));
    let Some(oldest) = marks.iter().min_by_key(|mark| mark.write) else {
        return Ok(BTreeSet::new());
    };
    let page = oldest.end / size;
    let file = disk.open(Path::new(DATABASE), Open::ReadWrite)?;
    file.write_all_at(&vec![0; size], (page * size) as u64)?;
    file.sync_all()?;
    Ok(marks.iter().filter(|mark| mark.end / size == page).map(|mark| mark.write).collect())
}

/// Makes a data directory for the local member of `cluster` from a snapshot, as `etcdutl snapshot restore` does.
pub(super) fn restore(database: &[u8], cluster: &Cluster, segment_bytes: u64) -> Outcome<MemDisk> {
    let (disk, index, term) = (MemDisk::new(), cluster.members().len() as u64, 1);
    disk.create_dir_all(Path::new(SNAP_DIR), 0o700)?;
    disk.open(Path::new(DATABASE), Open::Create(0o600))?.write_all_at(database, 0)?;
    let options =
        backend::Options { map_bytes: 64 << 20, alloc_bytes: 64 << 10, ..Default::default() };
    let (mut backend, mut committer) = Backend::open(disk.clone(), Path::new(DATABASE), options)?;
    cluster.replace_members(&mut backend)?;
    backend.set_consistent_index(index, term);
    committer.commit(backend.freeze().ok_or("nothing to write")?)?;

    let conf_state = cluster.conf_state();
    let metadata = SnapshotMetadata { conf_state: conf_state.clone(), index, term };
    let snapshot = Snapshot { data: cluster.v2_snapshot(), metadata };
    Snapshotter::new(disk.clone(), Path::new(SNAP_DIR)).save(&snapshot)?;
    let ids = wal::Metadata { node_id: cluster.local_id(), cluster_id: cluster.id() };
    let options = wal::Options { segment_bytes, ..wal::Options::default() };
    let mut log = Wal::create(disk.clone(), Path::new(WAL_DIR), &ids, options)?;
    let additions = cluster.members().zip(1..).map(|(member, index)| {
        let (change_type, context) = (ConfChangeType::AddNode, member.to_json().into());
        let data = ConfChange { change_type, node_id: member.id, context, id: 0 }.encode_to_vec();
        Entry { term, index, entry_type: EntryType::ConfChange, data: data.into() }
    });
    let hard_state = HardState { term, vote: conf_state.voters[0], commit: index };
    log.save(&hard_state, &additions.collect::<Vec<_>>(), true)?;
    log.save_snapshot(&SnapshotRecord { index, term, conf_state: Some(conf_state) })?;
    log.close()?;
    Ok(copy(&disk))
}

/// A copy of all that a disk holds, synced or not.
pub(super) fn copy(disk: &MemDisk) -> MemDisk {
    disk.crashed_with(platform::Survival::All, |_| 0)
}
