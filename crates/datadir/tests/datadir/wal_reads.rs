//! Which segments of the WAL a restart reads, and how often.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Sender};

use cluster::{Cluster, Member, Version};
use datadir::boot::{self, Start};
use datadir::{Boot, LogStep, LogWriter};
use platform::{Call, Disk, Layer, Layered, MemDisk};
use raft::{ConfState, Entry, EntryId, HardState, Snapshot, SnapshotMetadata};
use testkit::data_dir::startup::{self, database, files};
use wal::snap::Snapshotter;
use wal::{Lookup, Wal};

const TERM: u64 = 2;
/// Each segment has ten entries. The last one begins at 91.
const LAST: u64 = 95;
const ENTRY_BYTES: usize = 1000;
const SEGMENT_BYTES: u64 = 10_000;

/// Reports the path of each read. A segment here is so small that one read takes all of it.
#[derive(Clone, Debug)]
struct Reads(Sender<PathBuf>);

impl Layer for Reads {
    fn before(&self, path: &Path, call: Call<'_>) -> io::Result<()> {
        if matches!(call, Call::ReadAt) {
            self.0.send(path.to_owned()).expect("the test listens");
        }
        Ok(())
    }
}

fn snapshot(index: u64) -> Snapshot {
    let conf_state = ConfState::from_voters(vec![1]);
    Snapshot { metadata: SnapshotMetadata { conf_state, index, term: TERM }, ..Snapshot::default() }
}

fn snapshotter(disk: &MemDisk) -> Snapshotter<MemDisk> {
    Snapshotter::new(disk.clone(), &files(disk).snap_dir())
}

/// A stopped member that has taken these snapshots, and purged the first of its ten segments.
fn member(snapshots: &[u64]) -> MemDisk {
    let disk = MemDisk::new();
    let (mut backend, mut committer) = database(&disk);
    let member = Member { id: 1, peer_urls: vec!["http://m1:1".into()], ..Member::default() };
    let mut cluster = Cluster::from_members(9, [member]);
    cluster.replace_members(&mut backend).expect("stored");
    cluster.set_version(Version::STORAGE_MAX, &mut backend);
    cluster::save_storage_version(Some(Version::STORAGE_MAX), &mut backend);
    backend.set_consistent_index(LAST, TERM);
    committer.commit(backend.freeze().expect("a batch")).expect("committed");

    let ids = wal::Metadata { node_id: 1, cluster_id: 9 };
    let options = wal::Options { segment_bytes: SEGMENT_BYTES, ..Default::default() };
    let log = Wal::create(disk.clone(), Path::new("/wal"), &ids, options).expect("a WAL");
    let mut writer = LogWriter { log, snapshotter: snapshotter(&disk) };
    for index in 1..=LAST {
        let data = vec![1; ENTRY_BYTES].into();
        let entry = Entry { term: TERM, index, data, ..Entry::default() };
        let state = HardState { term: TERM, vote: 1, commit: index };
        writer.log.save(&state, &[entry], true).expect("saved");
        if snapshots.contains(&index) {
            writer.perform(LogStep::RecordSnapshot(&snapshot(index))).expect("saved");
        }
    }
    writer.log.close().expect("closed");
    disk.remove(&segments(&disk)[0]).expect("purged");
    disk
}

fn segments(disk: &MemDisk) -> Vec<PathBuf> {
    disk.files(Path::new("/wal")).into_iter().map(|(path, _)| path).collect()
}

/// Returns the index of the snapshot that the member starts from, and the number of reads of each
/// segment.
fn restart(disk: &MemDisk) -> Result<(u64, Vec<usize>), boot::Error> {
    let (reads, paths) = mpsc::channel();
    let counted = Layered::new(disk.clone(), Reads(reads));
    let loaded = startup::restart(&counted, &Start::Ordinary)?;
    loaded.storage.into_writers()?;
    let Boot::Restart { hard_state, before_first, entries, .. } = loaded.boot else {
        panic!("it has run");
    };
    assert_eq!(hard_state, HardState { term: TERM, vote: 1, commit: LAST });
    assert!(entries.iter().map(|entry| entry.index).eq(before_first.index + 1..=LAST));
    let paths: Vec<_> = paths.try_iter().collect();
    let count = |segment: &PathBuf| paths.iter().filter(|path| *path == segment).count();
    Ok((before_first.index, segments(disk).iter().map(count).collect()))
}

/// The second read of the last segment begins after its last record.
#[test]
fn a_restart_reads_each_segment_from_its_snapshot_on_once() {
    for (snapshot, reads) in [
        (95, [0, 0, 0, 0, 0, 0, 0, 0, 2]),
        (91, [0, 0, 0, 0, 0, 0, 0, 0, 2]),
        (90, [0, 0, 0, 0, 0, 0, 0, 1, 2]),
        (35, [0, 0, 1, 1, 1, 1, 1, 1, 2]),
    ] {
        let started = restart(&member(&[25, snapshot])).expect("a start");
        assert_eq!(started, (snapshot, reads.to_vec()));
    }
}

#[test]
fn the_snap_files_do_not_decide_where_a_restart_begins() {
    let remove = |disk: &MemDisk, index| {
        let path = files(disk).snap_dir().join(wal::snap::snap_name(TERM, index));
        disk.remove(&path).expect("removed");
    };
    for removed in [&[][..], &[55], &[25, 55]] {
        // A crash between a file and its record leaves one that the WAL does not know.
        for unrecorded in [None, Some(40), Some(85), Some(200)] {
            let disk = member(&[25, 55]);
            for index in removed {
                remove(&disk, *index);
            }
            if let Some(index) = unrecorded {
                snapshotter(&disk).save(&snapshot(index)).expect("saved");
            }
            assert_eq!(restart(&disk).expect("a start").0, 55, "{removed:?} {unrecorded:?}");
        }
    }
}

#[test]
fn corruption_is_found_by_the_restart_or_before_a_follower_gets_it() {
    for position in 0..9 {
        let disk = member(&[25, 55]);
        // This is in the data of the segment's second entry.
        assert!(disk.flip(&segments(&disk)[position], 1600, 2));
        assert_eq!(restart(&disk).is_ok(), position < 4, "{position}");
        let index = 12 + 10 * position as u64;
        let lookup = Lookup::new(EntryId { term: TERM, index }, index, 1);
        let read = lookup.read(&disk, Path::new("/wal"));
        assert!(matches!(read, Err(wal::Error::Corrupt { .. })), "{position}: {read:?}");
    }
}
