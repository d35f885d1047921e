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

use super::writes::{CORRUPTED, WriteIds, find_write_tags};

const SNAP_DIR: &str = "/data/member/snap";
const DATABASE: &str = "/data/member/snap/db";
const WAL_DIR: &str = "/data/member/wal";
const PAGE_BYTES: usize = 4096;

type VolumeResult<T> = Result<T, Box<dyn Error>>;

fn read(disk: &MemDisk, path: &Path) -> VolumeResult<Vec<u8>> {
    let file = disk.open(path, Open::Read)?;
    let mut bytes = vec![0; file.len()? as usize];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(bytes)
}

pub(super) fn has_wal(disk: &MemDisk) -> bool {
    wal::exists(disk, Path::new(WAL_DIR)).unwrap_or(false)
}

fn writes_in_files(disk: &MemDisk, paths: impl Iterator<Item = PathBuf>) -> WriteIds {
    let files = paths.filter_map(|path| read(disk, &path).ok());
    files.flat_map(|bytes| find_write_tags(&bytes)).map(|tag| tag.write).collect()
}

/// The writes in any file below a directory, whether they are committed or not.
fn writes_below(disk: &MemDisk, dir: &str) -> WriteIds {
    writes_in_files(disk, disk.files(Path::new(dir)).into_iter().map(|(path, _)| path))
}

/// The writes anywhere on a disk, including the files that were quarantined.
pub(super) fn all_writes(disk: &MemDisk) -> WriteIds {
    writes_below(disk, "/data")
}

/// The writes in the files that were quarantined.
pub(super) fn quarantined(disk: &MemDisk) -> WriteIds {
    let paths = disk.files(Path::new("/data")).into_iter().map(|(path, _)| path);
    writes_in_files(
        disk,
        paths.filter(|path| !path.starts_with(SNAP_DIR) && !path.starts_with(WAL_DIR)),
    )
}

/// The writes in the files that a member runs on.
pub(super) fn active_writes(disk: &MemDisk) -> WriteIds {
    &writes_below(disk, SNAP_DIR) | &writes_below(disk, WAL_DIR)
}

/// The writes that a member would serve from its files: those in the database, and the committed
/// ones in the WAL.
pub(super) fn committed(disk: &MemDisk) -> WriteIds {
    let mut writes = writes_in_files(disk, [DATABASE.into()].into_iter());
    if let Some(wal) = read_wal(disk) {
        let entries = wal.entries.iter().filter(|entry| entry.index <= wal.hard_state.commit);
        writes.extend(entries.flat_map(|entry| find_write_tags(&entry.data)).map(|tag| tag.write));
    }
    writes
}

/// The writes in the entries after the last snapshot, whether they are committed or not.
pub(super) fn logged(disk: &MemDisk) -> WriteIds {
    let entries = read_wal(disk).into_iter().flat_map(|wal| wal.entries);
    entries.flat_map(|entry| find_write_tags(&entry.data)).map(|tag| tag.write).collect()
}

fn read_wal(disk: &MemDisk) -> Option<wal::Replay> {
    let dir = Path::new(WAL_DIR);
    let record = wal::valid_snapshots(disk, dir).ok()?.pop()?;
    wal::open_for_read(disk, dir, &record).ok()
}

/// Whether the database has a corrupted page. Unlike a read through the member's own handle, this
/// does not notify its monitor.
pub(super) fn has_corrupted_page(disk: &MemDisk) -> bool {
    let path = Path::new(DATABASE);
    let view = disk.open(path, Open::Read).ok().map(|file| bolt::read_file(file, path));
    view.is_some_and(|view| !view.is_ok_and(|view| bolt::check(&view).is_empty()))
}

/// Changes the value of one write in the database, and returns that write. `random_value` is a
/// random number. The unused end of the page changes so that its checksum stays valid, which
/// simulates memory corruption before the page was written.
pub(super) fn corrupt_value(disk: &MemDisk, random_value: u64) -> VolumeResult<Option<u64>> {
    let mut bytes = read(disk, Path::new(DATABASE))?;
    let tags = find_write_tags(&bytes);
    let Some(chosen) = tags.get(random_value as usize % tags.len().max(1)) else { return Ok(None) };
    let file = disk.open(Path::new(DATABASE), Open::ReadWrite)?;
    for tag in tags.iter().filter(|tag| tag.write == chosen.write) {
        let start = tag.end / PAGE_BYTES * PAGE_BYTES;
        let page = &mut bytes[start..start + PAGE_BYTES];
        let (used, end) = page.split_last_chunk_mut::<4>().ok_or("a short page")?;
        if !used.ends_with(&[0; 8]) || tag.end - start < CORRUPTED.len() {
            continue;
        }
        let before = crc32c::crc32c(used);
        used[..tag.end - start][tag.end - start - CORRUPTED.len()..].copy_from_slice(CORRUPTED);
        *end = (u32::from_le_bytes(*end) ^ before ^ crc32c::crc32c(used)).to_le_bytes();
        file.write_all_at(page, start as u64)?;
    }
    file.sync_all()?;
    Ok(Some(chosen.write))
}

/// Zeroes a page with old writes of a running member, and returns those. `random_value` is a random
/// number.
pub(super) fn corrupt_page(
    disk: &MemDisk,
    view: &bolt::ReadTx,
    random_value: u64,
) -> VolumeResult<WriteIds> {
    let size = view.page_size() as usize;
    let free = bolt::free_pages(view)?;
    let mut tags = find_write_tags(&read(disk, Path::new(DATABASE))?);
    tags.retain(|tag| (tag.end as u64) < view.size() && !free.contains(&((tag.end / size) as u64)));
    tags.sort_by_key(|tag| tag.write);
    let Some(old) = tags.get(random_value as usize % (tags.len() * 2 / 3).max(1)) else {
        return Ok(BTreeSet::new());
    };
    let page = old.end / size;
    let file = disk.open(Path::new(DATABASE), Open::ReadWrite)?;
    file.write_all_at(&vec![0; size], (page * size) as u64)?;
    file.sync_all()?;
    Ok(tags.iter().filter(|tag| tag.end / size == page).map(|tag| tag.write).collect())
}

/// Makes a data directory for the local member of `cluster` from a snapshot, as
/// `etcdutl snapshot restore` does.
pub(crate) fn restore(
    database: &[u8],
    cluster: &Cluster,
    segment_bytes: u64,
) -> VolumeResult<MemDisk> {
    let disk = MemDisk::new();
    let index = cluster.members().len() as u64;
    let term = 1;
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
    let mut wal = Wal::create(disk.clone(), Path::new(WAL_DIR), &ids, options)?;
    let additions = cluster.members().zip(1..).map(|(member, index)| {
        let change_type = ConfChangeType::AddNode;
        let context = member.to_json().into();
        let data = ConfChange { change_type, node_id: member.id, context, id: 0 }.encode_to_vec();
        Entry { term, index, entry_type: EntryType::ConfChange, data: data.into() }
    });
    let hard_state = HardState { term, vote: conf_state.voters[0], commit: index };
    wal.save(&hard_state, &additions.collect::<Vec<_>>(), true)?;
    wal.save_snapshot(&SnapshotRecord { index, term, conf_state: Some(conf_state) })?;
    wal.close()?;
    Ok(copy(&disk))
}

/// A copy of all that a disk holds, fsynced or not.
pub(super) fn copy(disk: &MemDisk) -> MemDisk {
    disk.crashed_with(platform::Survival::All, |_| 0)
}
