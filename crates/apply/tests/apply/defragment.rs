//! A defragmentation must rewrite the database file without the records whose deletion was
//! acknowledged before the request.

use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::OpRef;
use apply::{Answer, Applier, Command, Input, Options, Output, Settings};
use backend::{Batch, Bucket, Committer};
use platform::MemDisk;
use prost::Message;
use testkit::kv;

use crate::member::{empty, encode, next_entry};

/// An applier with a commit thread that works only when told to.
struct Driver {
    applier: Applier,
    committer: Committer<MemDisk>,
    /// The pending work of the commit thread, in order.
    work: Vec<Work>,
    answers: Vec<u64>,
    /// The number of records in bucket `key` after each defragmentation.
    record_counts: Vec<usize>,
    now: Duration,
}

enum Work {
    Commit(Batch),
    Defragment,
}

impl Driver {
    fn new() -> Self {
        let settings = Settings {
            compaction_batch_limit: 10,
            compaction_sleep_interval: Duration::from_secs(10),
            ..Settings::default()
        };
        let options = Options { settings, ..Options::default() };
        let (applier, committer, _) = empty(options);
        let mut member = Self {
            applier,
            committer,
            work: Vec::new(),
            answers: Vec::new(),
            record_counts: Vec::new(),
            now: Duration::ZERO,
        };
        member.settle();
        member
    }

    fn take(&mut self, mut out: Output) {
        self.work.extend(out.commit.take().map(Work::Commit));
        if out.defragment {
            self.work.push(Work::Defragment);
        }
        for (token, response) in out.answers {
            assert!(matches!(response, Answer::Defragmented(Ok(()))), "{response:?}");
            self.answers.push(token);
        }
    }

    fn handle(&mut self, input: Input) {
        let mut out = Output::default();
        self.applier.handle(input, self.now, &mut out);
        self.take(out);
    }

    fn tick(&mut self) {
        self.now += Duration::from_millis(10);
        let mut out = Output::default();
        self.applier.tick(self.now, &mut out);
        self.take(out);
    }

    /// Does the next piece of work of the commit thread.
    fn work(&mut self) {
        if self.work.is_empty() {
            return;
        }
        match self.work.remove(0) {
            Work::Commit(batch) => {
                let done = self.committer.commit(batch).expect("a commit");
                self.handle(Input::Committed(done));
            }
            Work::Defragment => {
                let done = self.committer.defrag().expect("a defragmentation");
                self.handle(Input::Defragmented(Ok(done)));
                let file = self.applier.backend().reader().snapshot();
                let mut cursor = file.cursor(Bucket::Key.name()).expect("rows").expect("a bucket");
                let mut records = 0;
                while cursor.next().expect("a row").is_some() {
                    records += 1;
                }
                self.record_counts.push(records);
            }
        }
    }

    fn settle(&mut self) {
        for _ in 0..100 {
            self.tick();
            self.work();
        }
    }

    fn apply(&mut self, op: OpRef<'_>) {
        let data = encode(self.applier.applied_index() + 1, op);
        self.handle(next_entry(&self.applier, data));
    }

    /// Writes the same key several times.
    fn put(&mut self, times: usize) {
        for _ in 0..times {
            self.apply(OpRef::Put(&kv::put("k", "v").encode_to_vec()));
        }
    }

    fn compact(&mut self, revision: i64) {
        let compaction = pb::CompactionRequest { revision, physical: false };
        self.apply(OpRef::Compaction(&compaction.encode_to_vec()));
    }

    fn defragment(&mut self, token: u64) {
        self.handle(Input::Command { token, command: Command::Defragment });
    }
}

#[test]
fn a_compaction_that_was_acknowledged_has_removed_its_records() {
    let mut member = Driver::new();
    member.put(500);
    member.compact(501);
    member.defragment(1);
    member.settle();
    assert_eq!((&member.record_counts[..], &member.answers[..]), (&[1][..], &[1][..]));
}

/// The pause between two steps is 10 s here, so 50 steps with pauses would take minutes.
#[test]
fn a_compaction_does_not_pause_while_a_defragmentation_waits() {
    let mut member = Driver::new();
    member.put(500);
    member.settle();
    member.compact(501);
    let started_at = member.now;
    member.defragment(1);
    let mut steps = 0..10_000;
    while member.answers.is_empty() {
        steps.next().expect("the end of the defragmentation");
        member.tick();
        member.work();
    }
    assert!(member.now - started_at < Duration::from_secs(1), "{:?}", member.now - started_at);
}

#[test]
fn deletions_in_the_open_batch_are_included_though_another_batch_is_on_its_way() {
    let mut member = Driver::new();
    member.put(5);
    member.now += Duration::from_secs(1);
    member.tick();
    member.now += Duration::from_secs(1);
    member.tick();
    assert_eq!(member.work.len(), 1, "a batch is on its way");
    member.compact(6);
    member.defragment(1);
    member.settle();
    assert_eq!(member.record_counts, [1]);
}

#[test]
fn a_defragmentation_requested_during_another_includes_later_deletions() {
    let mut member = Driver::new();
    member.put(10);
    member.defragment(1);
    let mut steps = 0..10_000;
    while !member.work.iter().any(|work| matches!(work, Work::Defragment)) {
        steps.next().expect("the start of the defragmentation");
        member.tick();
    }
    member.compact(11);
    member.defragment(2);
    member.settle();
    assert_eq!((&member.record_counts[..], &member.answers[..]), (&[10, 1][..], &[1, 2][..]));
}

/// The test keeps adding writes and compactions.
#[test]
fn a_steady_load_does_not_block_defragmentation() {
    let mut member = Driver::new();
    member.put(100);
    member.compact(50);
    member.defragment(1);
    for round in 0..20 {
        member.put(50);
        member.compact(100 + round * 50);
        member.tick();
        member.work();
    }
    assert_eq!(member.answers, [1]);
}

#[test]
fn a_compaction_does_not_outrun_a_slow_disk() {
    let mut member = Driver::new();
    member.put(12_000);
    member.settle();
    member.compact(12_001);
    member.defragment(1);
    (0..1500).for_each(|_| member.tick());
    assert!(member.applier.backend().pending() <= 10_010);
    assert_eq!(member.applier.next_tick(), None);
    (0..3).for_each(|_| member.settle());
    assert_eq!(member.record_counts, [1]);
}
