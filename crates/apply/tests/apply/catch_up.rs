//! However fast the entries arrive, the database stays about as small as on a member that got them
//! one by one.

use std::path::Path;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::OpRef;
use apply::{Applier, ApplyQueue, Input, Options, Output, Settings};
use backend::{Backend, Batch, Committer};
use bytes::Bytes;
use platform::MemDisk;
use prost::Message as _;
use raft::Entry;
use testkit::kv;

use crate::member::{LOCAL, encode, install, restore};

const ITERATION: Duration = Duration::from_millis(1);
const SLOW_COMMIT: Duration = Duration::from_millis(200);
const SNAPSHOT_BYTES: usize = 1 << 20;
const KEYS: usize = 10;

/// The writes between two compactions.
#[derive(Clone, Copy, Debug)]
struct Workload {
    puts: usize,
    value_bytes: usize,
}

const LARGE: Workload = Workload { puts: 50, value_bytes: 20_000 };
const SMALL: Workload = Workload { puts: 1500, value_bytes: 100 };

impl Workload {
    /// The requests of the round with this number.
    fn requests(self, number: usize) -> Vec<Bytes> {
        let mut requests: Vec<_> =
            (0..self.puts).map(|put_number| put(put_number % KEYS, self.value_bytes)).collect();
        let revision = i64::try_from(1 + (number + 1) * self.puts).expect("small");
        let compaction = pb::CompactionRequest { revision, physical: false };
        requests.push(encode(1, OpRef::Compaction(&compaction.encode_to_vec())));
        requests
    }

    fn repeat(self, rounds: usize) -> Vec<Bytes> {
        (0..rounds).flat_map(|number| self.requests(number)).collect()
    }

    /// The size of the database on a member that has time for each compaction.
    fn usual_size(self) -> u64 {
        let mut member = Follower::new(None);
        for number in 0..4 {
            let mut puts = self.requests(number);
            let compaction = puts.split_off(self.puts);
            member.receive(puts);
            member.finish();
            member.receive(compaction);
            member.finish();
        }
        member.size()
    }
}

fn put(key: usize, value_bytes: usize) -> Bytes {
    let put = kv::put(key.to_string(), vec![0; value_bytes]);
    encode(1, OpRef::Put(&put.encode_to_vec()))
}

fn empty_backend() -> (Backend, Committer<MemDisk>) {
    let options = backend::Options { alloc_bytes: 1 << 16, ..backend::Options::default() };
    Backend::open(MemDisk::new(), Path::new("db"), options).expect("a backend")
}

/// Member 1 of three, whose commits take time. It gets ticks only when it asks for them.
struct Follower {
    applier: Applier,
    intake: ApplyQueue,
    committer: Committer<MemDisk>,
    out: Output,
    commit_time: Duration,
    writing: Option<Batch>,
    written_at: Duration,
    now: Duration,
    last_index: u64,
    publication: Bytes,
    unwritten_max: usize,
}

impl Follower {
    fn new(quota: Option<u64>) -> Self {
        let (backend, committer) = empty_backend();
        let options = Options {
            settings: Settings { quota, ..Settings::default() },
            snapshot_bytes: SNAPSHOT_BYTES,
            first_request_id: LOCAL,
            publish_timeout: Duration::from_secs(3600),
            ..Options::default()
        };
        let now = Duration::ZERO;
        let (mut applier, _) = restore(backend, options, &[1, 2, 3]);
        let mut out = Output::default();
        applier.handle(Input::LeaderChanged { term: 1, leader: 2 }, now, &mut out);
        applier.tick(now, &mut out);
        Self {
            applier,
            intake: ApplyQueue::default(),
            committer,
            publication: out.proposals.pop().expect("a publication"),
            out,
            commit_time: ITERATION,
            writing: None,
            written_at: now,
            now,
            last_index: 0,
            unwritten_max: 0,
        }
    }

    fn size(&self) -> u64 {
        self.applier.backend().size()
    }

    fn publish(&mut self) {
        self.receive(vec![self.publication.clone()]);
    }

    fn receive(&mut self, requests: Vec<Bytes>) {
        let mut entries = Vec::new();
        for data in requests {
            self.last_index += 1;
            entries.push(Entry { term: 1, index: self.last_index, data, ..Entry::default() });
        }
        self.handle(Input::Entries(entries));
    }

    fn handle(&mut self, input: Input) {
        if let Some(input) = self.intake.push(input) {
            self.applier.handle(input, self.now, &mut self.out);
        }
        self.apply_admitted();
    }

    fn apply_admitted(&mut self) {
        while let Some(input) = self.intake.pop(&mut self.applier, self.now) {
            self.applier.handle(input, self.now, &mut self.out);
        }
        self.unwritten_max = self.unwritten_max.max(self.applier.backend().unwritten_bytes());
        if let Some(batch) = self.out.commit.take() {
            self.writing = Some(batch);
            self.written_at = self.now + self.commit_time;
        }
    }

    fn run_iteration(&mut self) {
        self.now += ITERATION;
        assert!(self.now < Duration::from_secs(600), "the member is stuck");
        if let Some(batch) = self.writing.take_if(|_| self.now >= self.written_at) {
            let done = self.committer.commit(batch).expect("a disk in memory");
            self.handle(Input::Committed(done));
        }
        if self.applier.next_tick().is_some_and(|at| at <= self.now) {
            self.applier.tick(self.now, &mut self.out);
            self.apply_admitted();
        }
    }

    /// Runs until everything is applied, compacted and written.
    fn finish(&mut self) {
        let mut steps = 0..1_000_000;
        while !self.intake.is_empty()
            || self.applier.is_busy()
            || self.applier.is_committing()
            || self.applier.backend().pending() > 0
        {
            steps.next().expect("an idle applier");
            self.run_iteration();
        }
        assert_eq!(self.applier.applied_index(), self.last_index);
    }

    fn defragment(&mut self) {
        assert!(std::mem::take(&mut self.out.defragment));
        let done = self.committer.defrag().expect("a disk in memory");
        self.handle(Input::Defragmented(Ok(done)));
    }
}

/// A quota of which the other members use nine tenths.
fn tight_quota(workload: Workload) -> u64 {
    workload.usual_size() * 10 / 9 + workload.value_bytes as u64
}

#[test]
fn a_member_near_its_quota_stays_below_it() {
    for workload in [LARGE, SMALL] {
        let quota = tight_quota(workload);
        for commit_time in [ITERATION, SLOW_COMMIT, 20 * SLOW_COMMIT] {
            for is_serving in [false, true] {
                let mut member = Follower { commit_time, ..Follower::new(Some(quota)) };
                if is_serving {
                    member.publish();
                }
                member.receive(workload.repeat(6));
                member.finish();
                let case = format!("{workload:?}, {commit_time:?}, serving: {is_serving}");
                assert!(member.size() < quota, "{} of {quota} bytes: {case}", member.size());
                assert!(member.out.proposals.is_empty(), "{case}");
                assert!(!member.applier.is_making_room(), "{case}");
            }
        }
    }
}

#[test]
fn without_a_quota_the_database_does_not_grow_with_the_absence() {
    let mut member = Follower { commit_time: SLOW_COMMIT, ..Follower::new(None) };
    member.publish();
    member.receive(LARGE.repeat(30));
    member.finish();
    assert!(member.size() < 2 * LARGE.usual_size(), "{}", member.size());
}

#[test]
fn a_start_keeps_few_records_in_memory() {
    let mut member = Follower { commit_time: SLOW_COMMIT, ..Follower::new(None) };
    member.finish();
    member.receive((0..500).map(|key| put(key, 20_000)).collect());
    member.finish();
    assert!(member.unwritten_max < 2 * SNAPSHOT_BYTES, "{}", member.unwritten_max);
}

#[test]
fn a_start_waits_for_a_long_read_that_holds_up_the_compaction() {
    let quota = tight_quota(LARGE);
    let mut member = Follower::new(Some(quota));
    let read = member.applier.reader().pin();
    member.receive(LARGE.repeat(6));
    (0..1000).for_each(|_| member.run_iteration());
    drop(read);
    member.finish();
    assert!(member.size() < quota, "{} of {quota} bytes", member.size());
}

#[test]
fn a_download_of_the_database_keeps_only_the_pages_that_it_reads() {
    let mut member = Follower::new(None);
    member.receive(LARGE.requests(0));
    member.finish();
    let download = member.applier.backend().reader().snapshot();
    member.receive((1..20).flat_map(|number| LARGE.requests(number)).collect());
    member.finish();
    assert!(member.size() < 2 * LARGE.usual_size() + download.live_size(), "{}", member.size());
}

#[test]
fn the_entries_after_a_snapshot_stay_below_the_quota() {
    let quota = tight_quota(LARGE);
    let mut member = Follower::new(Some(quota));
    member.finish();
    member.last_index = 9;
    member.handle(install(&[1, 2, 3], 9, 1));
    member.receive(LARGE.repeat(6));
    let (mut backend, committer) = empty_backend();
    backend.set_consistent_index(9, 1);
    member.committer = committer;
    member.handle(Input::Installed(backend));
    member.finish();
    assert!(member.size() < quota, "{} of {quota} bytes", member.size());
}

#[test]
fn a_serving_member_goes_on_beside_a_long_read_and_a_stalled_disk() {
    for is_read in [true, false] {
        let mut member = Follower::new(None);
        member.publish();
        member.finish();
        member.commit_time = Duration::from_secs(3600);
        let _read = is_read.then(|| member.applier.reader().pin());
        member.receive(LARGE.repeat(2));
        assert!(!member.intake.is_empty());
        let iterations = if is_read { 101 } else { 500 };
        (0..iterations).for_each(|_| member.run_iteration());
        assert!(member.intake.is_empty(), "{is_read}");
    }
}

#[test]
fn commands_and_a_stop_follow_the_entries_that_wait() {
    let mut member = Follower::new(None);
    member.receive(LARGE.repeat(2));
    member.handle(Input::Command { token: 1, command: apply::Command::HashTables });
    assert!(member.out.answers.is_empty());
    member.handle(Input::Stop);
    assert_eq!(member.applier.applied_index(), member.last_index);
    assert_eq!(member.out.answers.len(), 1);
}

#[test]
fn modest_writes_do_not_wait_for_a_compaction() {
    let mut member = Follower { commit_time: SLOW_COMMIT, ..Follower::new(None) };
    member.publish();
    member.receive(SMALL.requests(0));
    let mut steps = 0..10_000;
    while member.applier.is_busy() {
        steps.next().expect("an idle applier");
        member.receive(vec![put(0, 100)]);
        assert!(member.intake.is_empty());
        member.run_iteration();
    }
}

#[test]
fn a_member_that_has_missed_a_defragmentation_repeats_it_instead_of_raising_the_alarm() {
    for is_compacted in [true, false] {
        let mut member = Follower::new(Some(LARGE.usual_size() / 2));
        let mut missed = LARGE.requests(0);
        let compaction = missed.split_off(LARGE.puts);
        member.receive(missed);
        member.finish();
        if is_compacted {
            member.receive(compaction);
        }
        member.receive(vec![put(0, 1)]);
        member.publish();
        member.finish();
        if is_compacted {
            assert!(member.applier.is_making_room());
            member.receive(vec![put(0, 1)]);
            member.now += Duration::from_secs(30);
            member.run_iteration();
            assert!(!member.applier.is_making_room(), "a long copy does not keep it from serving");
            member.finish();
            member.defragment();
        }
        assert!(!member.applier.is_making_room());
        assert!(member.out.proposals.is_empty() && member.out.answers.is_empty());

        member.receive(vec![put(0, 1)]);
        assert_eq!(member.out.proposals.is_empty(), is_compacted, "only a full one raises NOSPACE");
    }
}
