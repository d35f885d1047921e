//! A member whose journal cannot be written keeps running, and relies on nothing that the journal
//! lacks.

use std::io::ErrorKind;

use datadir::{DataDir, StateFile};
use platform::{Disk, File, MemDisk, Open, Operation};

use crate::{RunningMember, cluster, stopped_files};

const AGREEING: [(bool, u32); 2] = [(true, 5); 2];
const DIFFERING: [(bool, u32); 2] = [(true, 6); 2];

fn fill(files: &DataDir<MemDisk>) {
    files.disk.set_capacity(Some(files.disk.used()));
}

/// Whether a new process takes the origin of the data as known.
fn has_known_origin(files: &DataDir<MemDisk>) -> bool {
    let files = DataDir { disk: files.disk.crashed(), ..files.clone() };
    let journal = files.read(StateFile::Journal).expect("a disk").unwrap_or_default();
    String::from_utf8_lossy(&journal).contains(r#""has_known_origin":true"#)
}

#[test]
fn a_failed_write_of_the_journal_is_retried() {
    for operation in [Operation::Name, Operation::Write, Operation::Sync] {
        for kind in [ErrorKind::StorageFull, ErrorKind::Other] {
            let files = stopped_files(None);
            let mut running = RunningMember::new(files.clone());
            files.disk.set_failing(Some((operation, kind)));
            running.poll();
            running.audit(2, AGREEING);
            assert!(running.monitor.journal_error().is_some());
            assert!(running.monitor.may_serve(&cluster()));

            files.disk.set_failing(None);
            running.poll_after(10).expect("a poll");
            assert!(running.monitor.journal_error().is_none());
            assert!(has_known_origin(&files));
        }
    }
}

#[test]
fn a_replacement_serves_only_when_its_verification_is_stored() {
    let files = stopped_files(None);
    let journal = files
        .disk
        .open(&files.state_path(StateFile::Journal), Open::Create(0o600))
        .expect("a file");
    journal.write_all_at(b"verifying 1\ncluster 7 attempts 1\n[]\n", 0).expect("a journal");
    let mut running = RunningMember::new(files.clone());
    fill(&files);
    running.audit(2, AGREEING);
    assert!(!running.monitor.may_serve(&cluster()));
    files.disk.set_capacity(None);
    running.poll_after(10).expect("a poll");
    assert!(running.monitor.may_serve(&cluster()));
}

#[test]
fn a_corrupted_member_stops_only_when_it_can_record_why() {
    let files = stopped_files(None);
    let mut running = RunningMember::new(files.clone());
    running.audit(2, AGREEING);
    fill(&files);
    assert!((0..3).all(|_| !running.audit(2, DIFFERING)));
    assert!(running.monitor.status().alarm.expect("an alarm").contains("cannot write its journal"));
    files.disk.set_capacity(None);
    assert!(running.audit(2, DIFFERING));
}

#[test]
fn a_known_origin_is_revoked_on_a_full_disk_or_the_member_stops() {
    let files = stopped_files(None);
    let mut running = RunningMember::new(files.clone());
    running.audit(2, AGREEING);
    running.history.start_at(raft::EntryId { term: 2, index: 20 }, 9);
    running.history.start_at(raft::EntryId { term: 3, index: 10 }, 9);

    fill(&files);
    files.disk.set_failing(Some((Operation::Write, ErrorKind::StorageFull)));
    assert!(running.poll_after(0).is_err());
    assert!(has_known_origin(&files));
    files.disk.set_failing(None);
    running.poll();
    assert!(!has_known_origin(&files));
}
