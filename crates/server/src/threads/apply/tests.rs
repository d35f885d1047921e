use std::path::Path;
use std::sync::mpsc::channel;
use std::thread;

use backend::{Backend, Committer};
use platform::MemDisk;
use raft::Entry;

use super::*;
use crate::threads::test_state;

/// An empty state that is due for a snapshot after every entry.
fn applier(disk: &MemDisk) -> (Applier, Committer<MemDisk>) {
    applier_with(disk, apply::Options { snapshot_count: 0, ..apply::Options::default() })
}

fn applier_with(disk: &MemDisk, options: apply::Options) -> (Applier, Committer<MemDisk>) {
    let (applier, _, committer) = test_state::empty(disk.clone(), Path::new("db"), options);
    (applier, committer)
}

fn entry(index: u64) -> Input {
    Input::Entries(vec![Entry { term: 1, index, ..Entry::default() }])
}

/// Closes the state, and returns whether a commit is still in flight.
fn close_in_time(
    mut applier: Applier,
    inputs: Receiver<Input>,
    to_file: Sender<CommitInput>,
    mut out: Output,
) -> bool {
    let (ended, end) = channel();
    thread::spawn(move || {
        close(&mut applier, &inputs, &to_file, &OsClock::new(), &mut out);
        let _ = ended.send(applier.is_committing());
    });
    end.recv_timeout(Duration::from_secs(120)).expect("the shutdown completes")
}

/// Enough entries arrive during each commit to trigger another snapshot.
#[test]
fn snapshots_are_saved_while_writes_outrun_the_file() {
    for snapshot_count in [0, 10_000] {
        let options = apply::Options { snapshot_count, snapshot_bytes: 150, ..Default::default() };
        let (mut applier, mut committer) = applier_with(&MemDisk::new(), options);
        let mut out = Output::default();
        let mut index = 0;
        let mut saved = 0;
        for _ in 0..10 {
            for _ in 0..5 {
                index += 1;
                let entry = Entry { term: 1, index, data: vec![0; 100].into(), ..Entry::default() };
                applier.handle(Input::Entries(vec![entry]), Duration::ZERO, &mut out);
            }
            assert!(applier.is_file_behind());
            let done = committer.commit(out.commit.take().expect("a batch")).expect("committed");
            applier.handle(Input::Committed(done), Duration::ZERO, &mut out);
            saved += usize::from(out.snapshot.take().is_some());
        }
        assert!(saved >= 5, "{saved} snapshots");
        // The last entries get their snapshot, too, although no further ones arrive.
        let mut last = None;
        while let Some(batch) = out.commit.take() {
            let done = committer.commit(batch).expect("committed");
            applier.handle(Input::Committed(done), Duration::ZERO, &mut out);
            last = out.snapshot.take().or(last);
        }
        assert_eq!(last.map(|snapshot| snapshot.metadata.index), Some(index));
    }
}

/// Shutdown has begun, one batch is in flight, and a snapshot waits for the next one.
#[test]
fn shutdown_completes_with_a_pending_snapshot() {
    let disk = MemDisk::new();
    let (mut applier, mut committer) = applier(&disk);
    let (to_apply, inputs) = channel();
    let (to_file, batches) = channel();
    let mut out = Output::default();
    for index in 1..=2 {
        applier.handle(entry(index), Duration::ZERO, &mut out);
        commit(&to_file, &mut out);
    }
    applier.handle(Input::Stop, Duration::ZERO, &mut out);
    assert!(applier.is_committing());
    let writer = thread::spawn(move || {
        let mut written = 0;
        for input in batches {
            let CommitInput::Commit(batch) = input else {
                unreachable!("nothing else was asked for")
            };
            written += 1;
            let done = committer.commit(batch).expect("a disk in memory");
            // The receiver may be gone, because it has all that it waited for.
            let _ = to_apply.send(Input::Committed(done));
        }
        written
    });
    assert!(!close_in_time(applier, inputs, to_file, out));
    assert_eq!(writer.join().expect("all is written"), 2);
    let options = backend::Options::default();
    let (backend, _committer) =
        Backend::open(disk, Path::new("db"), options).expect("what was written");
    assert_eq!(backend.consistent_index().index, 2);
}

#[test]
fn shutdown_completes_without_a_commit_thread() {
    let (mut applier, _committer) = applier(&MemDisk::new());
    let (to_file, _) = channel();
    let mut out = Output::default();
    applier.handle(entry(1), Duration::ZERO, &mut out);
    commit(&to_file, &mut out);
    let (_, inputs) = channel();
    assert!(close_in_time(applier, inputs, to_file, out));
}
