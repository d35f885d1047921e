//! An applier that gets only the ticks it requests completes all its work, and requests no
//! unnecessary ticks.

use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::OpRef;
use apply::{Applier, AutoCompaction, Input, Options, Output, Settings};
use backend::Committer;
use bytes::Bytes;
use pb::alarm_request::AlarmAction;
use platform::MemDisk;
use prost::Message;
use raft::ConfChangeType;
use testkit::kv;

use crate::member::{Member, empty, encode, next_entry, no_space, open_backend, restore};

const HOUR: Duration = Duration::from_secs(3600);

fn put() -> Bytes {
    encode(0, OpRef::Put(&pb::PutRequest { key: "k".into(), ..Default::default() }.encode_to_vec()))
}

/// A single-member cluster whose proposals are committed at once.
struct Driver {
    applier: Applier,
    committer: Committer<MemDisk>,
    now: Duration,
    /// When batches were committed.
    commits: Vec<Duration>,
    /// The index of the last snapshot that was handed out.
    snapshot_index: u64,
}

impl Driver {
    fn new(auto_compaction: Option<AutoCompaction>) -> Self {
        let settings = Settings { auto_compaction, ..Settings::default() };
        Self::with(Options { settings, ..Options::default() })
    }

    fn with(options: Options) -> Self {
        let (applier, committer, _) = empty(options);
        let mut member = Self {
            applier,
            committer,
            now: Duration::ZERO,
            commits: Vec::new(),
            snapshot_index: 0,
        };
        member.handle(Input::LeaderChanged { term: 1, leader: 1 });
        member
    }

    fn handle(&mut self, input: Input) {
        let mut out = Output::default();
        self.applier.handle(input, self.now, &mut out);
        self.perform(out);
    }

    fn perform(&mut self, out: Output) {
        self.snapshot_index =
            out.snapshot.map_or(self.snapshot_index, |snapshot| snapshot.metadata.index);
        if let Some(batch) = out.commit {
            self.commits.push(self.now);
            let done = self.committer.commit(batch).expect("a commit");
            self.handle(Input::Committed(done));
        }
        let of_leader = out.leader_proposals.into_iter().map(|(_, data)| data);
        out.proposals.into_iter().chain(of_leader).for_each(|data| self.apply(data));
    }

    fn apply(&mut self, data: Bytes) {
        self.handle(next_entry(&self.applier, data));
    }

    fn put(&mut self) {
        self.apply(put());
    }

    /// Lets time pass. Returns the number of ticks that the applier has asked for.
    fn wait(&mut self, time: Duration) -> usize {
        let end = self.now + time;
        let mut ticks = 0;
        while let Some(at) = self.applier.next_tick().filter(|at| *at <= end) {
            ticks += 1;
            assert!(ticks < 10_000, "a tick does not do what was due");
            self.now = self.now.max(at);
            let mut out = Output::default();
            self.applier.tick(self.now, &mut out);
            self.perform(out);
        }
        self.now = end;
        ticks
    }
}

#[test]
fn a_put_needs_one_tick_and_an_idle_member_needs_none() {
    let mut member = Driver::new(None);
    member.wait(HOUR);
    assert_eq!(member.applier.next_tick(), None);
    member.commits.clear();
    member.put();
    assert_eq!(member.wait(HOUR), 1);
    assert_eq!(member.commits, [HOUR + backend::Options::default().batch_interval]);
    assert_eq!(member.applier.next_tick(), None);
}

/// People copy the database file without its WAL.
#[test]
fn each_write_of_a_steady_trickle_is_committed_after_100_ms() {
    let mut member = Driver::new(None);
    member.wait(HOUR);
    for _ in 0..100 {
        member.commits.clear();
        let due = member.now + Duration::from_millis(100);
        member.put();
        member.wait(Duration::from_millis(250));
        assert_eq!(member.commits, [due]);
    }
}

#[test]
fn the_removal_of_a_member_is_committed_at_once() {
    let mut member = Member::with(Options::default());
    let txid = |member: &Member| member.committer.view().txid();
    let before = txid(&member);
    member.change(ConfChangeType::AddLearnerNode, 4, "");
    assert_eq!(txid(&member), before);
    member.change(ConfChangeType::RemoveNode, 4, "");
    assert_eq!(txid(&member), before + 1);
}

#[test]
fn automatic_compactions_come_without_requests() {
    for (mode, expected) in [(AutoCompaction::Periodic(HOUR), 6), (AutoCompaction::Revision(2), 4)]
    {
        let mut member = Driver::new(Some(mode));
        (0..5).for_each(|_| member.put());
        assert!(member.wait(3 * HOUR) < 100, "{mode:?}");
        assert_eq!(member.applier.reader().compact_revision(), expected, "{mode:?}");
        assert!(!member.applier.is_busy(), "{mode:?}");
        assert_eq!(member.applier.backend().pending(), 0, "{mode:?}");
    }
}

#[test]
fn a_member_compacts_however_briefly_it_leads_and_never_as_a_follower() {
    for (mode, expected) in [(AutoCompaction::Periodic(HOUR), 6), (AutoCompaction::Revision(2), 4)]
    {
        let mut member = Driver::new(Some(mode));
        (0..5).for_each(|_| member.put());
        member.handle(Input::LeaderChanged { term: 2, leader: 2 });
        assert!(member.wait(3 * HOUR) < 100, "{mode:?}");
        assert!(member.applier.reader().compact_revision() < 1, "{mode:?}");
        member.handle(Input::LeaderChanged { term: 3, leader: 1 });
        member.wait(Duration::ZERO);
        assert_eq!(member.applier.reader().compact_revision(), expected, "{mode:?}");
    }
}

#[test]
fn snapshots_are_saved_although_the_next_is_due_before_each_commit_ends() {
    let mut member = Driver::with(Options { snapshot_count: 2, ..Options::default() });
    let mut out = Output::default();
    for _ in 0..10 {
        for _ in 0..5 {
            member.applier.handle(next_entry(&member.applier, put()), member.now, &mut out);
        }
        let done = member.committer.commit(out.commit.take().expect("a batch")).expect("a commit");
        member.applier.handle(Input::Committed(done), member.now, &mut out);
        member.snapshot_index =
            out.snapshot.take().map_or(member.snapshot_index, |snapshot| snapshot.metadata.index);
        assert!(member.applier.applied_index() - member.snapshot_index <= 15);
    }
}

#[test]
fn a_defragmentation_becomes_due_although_compactions_never_end() {
    let settings = Settings {
        auto_defrag_ratio: "0.5".parse().expect("a ratio"),
        compaction_batch_limit: 1,
        ..Settings::default()
    };
    let mut member = Driver::with(Options { settings, ..Options::default() });
    let large = kv::put("k", vec![0; 20 << 20]);
    member.apply(encode(0, OpRef::Put(&large.encode_to_vec())));
    member.wait(HOUR);
    let becomes_due = (0..100).any(|_| {
        (0..3).for_each(|_| member.put());
        let revision = member.applier.reader().current_revision();
        member.apply(encode(
            0,
            OpRef::Compaction(&pb::CompactionRequest { revision, physical: false }.encode_to_vec()),
        ));
        member.wait(Duration::from_millis(10));
        assert!(member.applier.is_busy());
        member.applier.defrag_state(member.now).need == apply::DefragNeed::Due
    });
    assert!(becomes_due);
}

#[test]
fn a_tick_marks_the_end_of_the_cooldown_after_a_defragmentation() {
    let mut member = Driver::new(None);
    member.wait(HOUR);
    member.handle(Input::Defragmented(Err("no space".to_owned())));
    assert_eq!(member.wait(HOUR), 1);
    assert_eq!(member.applier.next_tick(), None);
}

#[test]
fn the_alarm_of_a_member_that_the_cluster_never_had_ends_only_with_auto_free() {
    for auto_free_retention in [None, Some(HOUR)] {
        let settings = Settings { auto_free_retention, ..Settings::default() };
        let mut member = Driver::with(Options { settings, ..Options::default() });
        let alarm = no_space(AlarmAction::Activate, 77);
        member.apply(encode(0, OpRef::Alarm(&alarm.encode_to_vec())));
        member.wait(HOUR / 60);
        assert_eq!(member.applier.alarms().is_empty(), auto_free_retention.is_some());
    }
}

#[test]
fn fast_writes_bring_a_check_forward_and_a_wal_low_on_space_gets_its_snapshot() {
    for (log_free, is_cut) in [(100, true), (1 << 30, false)] {
        let settings = Settings { auto_free_retention: Some(HOUR), ..Settings::default() };
        let mut member = Driver::with(Options { settings, ..Options::default() });
        member.wait(HOUR / 60);
        assert!(!member.applier.is_space_check_due(member.now));
        let disk = apply::DiskSpace { free: 1 << 30, log_free, ..Default::default() };
        member.handle(Input::Disk(apply::DiskSpace { segments: 2, segment_bytes: 64, ..disk }));
        member.put();
        assert!(member.applier.is_space_check_due(member.now));
        member.wait(Duration::ZERO);
        assert_eq!(member.snapshot_index == member.applier.applied_index(), is_cut);
    }
}

/// A database of etcd 3.4 has the index of its last entry, but not the term.
#[test]
fn a_wal_low_on_space_gets_no_snapshot_until_the_term_is_known() {
    let (mut backend, committer) = open_backend(MemDisk::new());
    backend.set_consistent_index(5, 0);
    let settings = Settings { auto_free_retention: Some(HOUR), ..Settings::default() };
    let options = Options { settings, ..Options::default() };
    let (applier, _) = restore(backend, options, &[1]);
    let now = Duration::ZERO;
    let mut member = Driver { applier, committer, now, commits: Vec::new(), snapshot_index: 0 };
    let disk = apply::DiskSpace { free: 1 << 30, log_free: 100, ..Default::default() };
    member.handle(Input::Disk(apply::DiskSpace { segments: 2, segment_bytes: 64, ..disk }));
    member.wait(HOUR / 60);
    assert_eq!(member.snapshot_index, 0);
    member.put();
    member.wait(HOUR / 60);
    assert_eq!(member.snapshot_index, 6);
}

/// A follower with a full backlog gets no further input.
#[test]
fn the_last_snapshot_that_is_due_needs_no_further_input() {
    let mut member = Driver::with(Options { snapshot_bytes: 100, ..Options::default() });
    member.wait(HOUR);
    member.put();
    member.now += HOUR;
    // The first entry begins a commit, the second makes a snapshot due, and the third the next one.
    let mut out = Output::default();
    for bytes in [1, 101, 101] {
        member.applier.handle(
            next_entry(&member.applier, vec![0; bytes].into()),
            member.now,
            &mut out,
        );
    }
    member.perform(out);
    member.wait(HOUR);
    assert_eq!(member.snapshot_index, member.applier.applied_index());
}

#[test]
fn the_writes_with_which_a_member_catches_up_count_only_if_they_must_be_recent() {
    let prefix_quotas = mvcc::quota::Rules::parse(&["k written=1MB/24h"]).expect("a rule");
    let settings = Settings { prefix_quotas, ..Settings::default() };
    let options = Options { settings, first_request_id: 1 << 48, ..Options::default() };
    let mut member = Driver::with(options);
    let written =
        |member: &Driver| member.applier.reader().quotas().expect("quotas").usages[0].written;
    member.put();
    assert_eq!(written(&member), 1);
    for (term, without_leader, expected) in [(2, HOUR, 2), (3, 26 * HOUR, 0)] {
        member.handle(Input::LeaderChanged { term: term - 1, leader: 0 });
        member.wait(without_leader);
        member.handle(Input::LeaderChanged { term, leader: 2 });
        member.put();
        assert_eq!(written(&member), expected);
        assert_eq!(member.applier.save_written(member.now, member.now), None);
        member.wait(HOUR);
        assert!(member.applier.save_written(member.now, member.now).is_some());
    }
    member.put();
    assert_eq!(written(&member), 1);
}
