//! Tests which files of snapshots are saved and kept.

use std::path::Path;

use platform::MemDisk;
use raft::{ConfState, HardState, SnapshotMetadata};
use wal::Wal;

use super::*;

type Writer = DiskWriter<MemDisk, MemDisk>;

fn writer(disk: &MemDisk) -> Writer {
    disk.create_dir_all(Path::new("snap"), 0o700).expect("made");
    let snapshotter = Snapshotter::new(disk.clone(), Path::new("snap"));
    let metadata = wal::Metadata { node_id: 1, cluster_id: 1 };
    let wal_dir = PathBuf::from("wal");
    let segment_bytes = 4096;
    let options = wal::Options { segment_bytes, ..wal::Options::default() };
    let log = Wal::create(disk.clone(), &wal_dir, &metadata, options).expect("made");
    let options = PurgeOptions { wal_dir, segment_bytes, max_wals: 1, max_snapshots: 1 };
    DiskWriter::new(LogWriter { log, snapshotter: snapshotter.clone() }, snapshotter, options)
}

fn snapshot(index: u64) -> Snapshot {
    let conf_state = ConfState { voters: vec![1], ..ConfState::default() };
    let metadata = SnapshotMetadata { conf_state, index, term: 1 };
    Snapshot { metadata, ..Snapshot::default() }
}

fn commit(commit: u64, snapshot: Option<Snapshot>) -> DiskInput {
    let hard_state = Some(HardState { term: 1, vote: 0, commit });
    DiskInput::Persist(Persist { snapshot, hard_state, must_sync: true, ..Persist::default() })
}

fn write(writer: &mut Writer, batch: impl IntoIterator<Item = DiskInput>) {
    writer.write(batch, Preallocation::Ahead, &mut |_| ()).expect("written");
}

#[test]
fn a_received_database_is_kept_until_a_local_snapshot_has_passed_it() {
    let mut writer = writer(&MemDisk::new());
    let received = [3, 5, 9, 30];
    for index in received {
        writer.snapshotter().receive_db(index, index).and_then(|db| db.finish()).expect("saved");
    }
    let kept = |writer: &Writer| received.map(|index| writer.snapshotter().db_path(index).is_ok());
    // Raft ignores the first one, and has not seen the last. Both others may await installation.
    write(&mut writer, [5, 9].map(|index| commit(index, Some(snapshot(index)))));
    assert_eq!(kept(&writer), [true; 4]);
    write(&mut writer, [commit(20, None), DiskInput::SaveSnapshot(snapshot(20))]);
    assert_eq!(kept(&writer), [false, false, false, true]);
}

#[test]
fn a_local_snapshot_waits_for_space_without_holding_up_appends() {
    let disk = MemDisk::new();
    let mut writer = writer(&disk);
    write(&mut writer, [commit(5, None)]);
    disk.set_capacity(Some(disk.used()));
    write(&mut writer, [DiskInput::SaveSnapshot(snapshot(5)), commit(6, None)]);
    assert_eq!(writer.snapshot_index(), 0);
    disk.set_capacity(None);
    writer.purge(&disk, None, &mut |_| ()).expect("purged");
    assert_eq!(writer.snapshot_index(), 5);
}

#[test]
fn a_local_snapshot_shares_the_fsync_of_the_appends_around_it() {
    let run = |has_snapshot: bool| {
        let disk = MemDisk::new();
        let mut writer = writer(&disk);
        write(&mut writer, [commit(4, None)]);
        let record = DiskInput::save_file(writer.snapshotter(), snapshot(4)).expect("saved");
        let batch = [Some(commit(5, None)), has_snapshot.then_some(record), Some(commit(6, None))];
        let before = disk.operations();
        let mut at_response = 0;
        let report = &mut |progress: DiskProgress<'_>| {
            if let DiskProgress::Persisted { .. } = progress {
                at_response = disk.operations() - before;
            }
        };
        writer.write(batch.into_iter().flatten(), Preallocation::Ahead, report).expect("written");
        (at_response, writer.snapshot_index())
    };
    // One write and one fsync precede the responses.
    assert_eq!([run(false), run(true)], [(2, 0), (2, 4)]);
}

#[test]
fn a_local_snapshot_that_one_of_the_leader_has_overtaken_is_not_recorded() {
    for late in [DiskInput::RecordSnapshot, DiskInput::SaveSnapshot] {
        let mut writer = writer(&MemDisk::new());
        let batch = [commit(5, None), commit(9, Some(snapshot(9))), late(snapshot(5))];
        let report = &mut |progress: DiskProgress<'_>| {
            assert!(!matches!(progress, DiskProgress::SnapshotRecordBegins));
        };
        writer.write(batch, Preallocation::Ahead, report).expect("written");
        assert_eq!(writer.snapshot_index(), 9);
    }
}
