//! With the default flags, a trickle of plain writes is seldom committed. No other commit is
//! delayed.

use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::OpRef;
use api::membershippb;
use apply::{Answer, Command, Input, Options, Output, Settings};
use backend::{PROMPT_BATCHES, SMALL_BATCH_BYTES, SMALL_BATCH_RECORDS, SMALL_BATCH_WAIT};
use pb::alarm_request::AlarmAction;
use prost::Message;
use raft::{ConfChangeType, EntryType};
use testkit::kv;

use crate::member::{Member, no_space};

const LOCAL: u64 = 3;
const INTERVAL: Duration = Duration::from_millis(100);
/// The time between two writes of the trickle.
const PAUSE: Duration = Duration::from_millis(250);

/// Something that happens to a member.
type Step = fn(&mut Member);

/// A follower that has just started.
fn follower(small_batches_wait: bool, quota: Option<u64>) -> Member {
    let backend_options = backend::Options { small_batches_wait, ..backend::Options::default() };
    let settings = Settings { quota, ..Settings::default() };
    let options = Options { member_id: LOCAL, settings, ..Options::default() };
    let mut member = Member::with_backend(backend_options, options);
    give(&mut member, Input::LeaderChanged { term: 1, leader: 2 });
    // It would retry its publish request until that is applied.
    let mut out = member.tick();
    let publication = out.proposals.pop().expect("a publication");
    member.commit(&mut out);
    member.entry(EntryType::Normal, publication.to_vec());
    pass(&mut member, PAUSE);
    member
}

/// A follower whose last put has waited for longer than the interval, and would wait for seconds
/// more.
fn waiting() -> Member {
    let mut member = follower(true, None);
    trickle(&mut member, 100);
    let mut steps = 0..10_000;
    while lag(&member) != 1 {
        steps.next().expect("a commit");
        trickle(&mut member, 1);
    }
    member
}

fn give(member: &mut Member, input: Input) -> Output {
    let mut out = member.handle(input);
    member.commit(&mut out);
    out
}

fn put(member: &mut Member, bytes: usize) {
    member.propose(OpRef::Put(&kv::put("k", vec![7; bytes]).encode_to_vec()));
}

fn raise_alarm(member: &mut Member) {
    member.propose(OpRef::Alarm(&no_space(AlarmAction::Activate, 2).encode_to_vec()));
}

/// Lets time pass, with ticks only at the times that the applier requests.
fn pass(member: &mut Member, time: Duration) {
    let end = member.now + time;
    while let Some(at) = member.applier.next_tick().filter(|at| *at <= end) {
        member.now = member.now.max(at);
        let mut out = member.tick();
        member.commit(&mut out);
    }
    member.now = end;
}

/// Makes this many puts, each with a pause after it. Returns the number of commits.
fn trickle(member: &mut Member, puts: u32) -> u64 {
    let before = member.committer.view().txid();
    for _ in 0..puts {
        put(member, 500);
        pass(member, PAUSE);
    }
    member.committer.view().txid() - before
}

/// The number of applied entries that a copy of the database file would lack.
fn lag(member: &Member) -> u64 {
    let file = member.committer.view();
    let record = file.get(b"meta", backend::CONSISTENT_INDEX_KEY).expect("a sound file");
    member.index
        - record.and_then(|record| record.first_chunk().copied()).map_or(0, u64::from_be_bytes)
}

#[test]
fn a_trickle_is_committed_once_in_five_seconds() {
    let mut member = waiting();
    assert_eq!(trickle(&mut member, 400), 20);
    assert_eq!(lag(&member), 1);
    pass(&mut member, SMALL_BATCH_WAIT - PAUSE);
    assert_eq!(lag(&member), 0);
    assert_eq!(member.applier.next_tick(), None);
}

/// etcd's own tests put a few keys, kill the member, and expect records in its file.
#[test]
fn the_first_writes_after_a_start_or_a_rest_do_not_wait() {
    let mut member = follower(true, None);
    assert_eq!(trickle(&mut member, PROMPT_BATCHES - 1), u64::from(PROMPT_BATCHES - 1));
    trickle(&mut member, 100);
    pass(&mut member, 100 * SMALL_BATCH_WAIT);
    assert_eq!(trickle(&mut member, PROMPT_BATCHES + 1), u64::from(PROMPT_BATCHES));
}

#[test]
fn no_batch_waits_for_longer_after_a_heavy_load() {
    let mut member = follower(true, None);
    for _ in 0..50 {
        put(&mut member, SMALL_BATCH_BYTES);
        pass(&mut member, INTERVAL);
        assert_eq!(lag(&member), 0);
    }
    put(&mut member, 1);
    pass(&mut member, SMALL_BATCH_WAIT);
    assert_eq!(lag(&member), 0);
}

#[test]
fn no_batch_waits_with_a_given_interval_or_near_the_quota() {
    for mut member in [follower(false, None), follower(true, Some(1 << 20))] {
        assert_eq!(trickle(&mut member, 100), 100);
    }
}

#[test]
fn leases_and_deletions_wait_like_puts() {
    let mut member = waiting();
    let grant = pb::LeaseGrantRequest { id: 7, ttl: 60 };
    member.propose(OpRef::LeaseGrant(&grant.encode_to_vec()));
    member.propose(OpRef::LeaseRevoke(&pb::LeaseRevokeRequest { id: 7 }.encode_to_vec()));
    member.propose(OpRef::DeleteRange(&kv::delete("k", "").encode_to_vec()));
    pass(&mut member, PAUSE);
    assert_eq!(lag(&member), 4);
}

#[test]
fn what_is_rare_or_large_ends_the_wait_at_once() {
    let steps: [(&str, Step); 10] = [
        ("the loss of the leader", |member| {
            give(member, Input::LeaderChanged { term: 1, leader: 0 });
        }),
        ("a reader of the file", |member| {
            let out = give(member, Input::Command { token: 1, command: Command::View });
            assert!(matches!(out.answers[..], [(1, Answer::View(_))]));
        }),
        ("an alarm", raise_alarm),
        ("a compaction", |member| {
            let compaction = pb::CompactionRequest { revision: 2, physical: false };
            member.propose(OpRef::Compaction(&compaction.encode_to_vec()));
        }),
        ("a role", |member| {
            let role = pb::AuthRoleAddRequest { name: "role".into() };
            member.propose(OpRef::AuthRoleAdd(&role.encode_to_vec()));
        }),
        ("a version", |member| {
            let version = membershippb::ClusterVersionSetRequest { ver: "3.7.0".to_owned() };
            member.propose(OpRef::ClusterVersionSet(&version.encode_to_vec()));
        }),
        ("a member", |member| drop(member.change(ConfChangeType::AddNode, 2, ""))),
        ("a large value", |member| put(member, SMALL_BATCH_BYTES)),
        ("many rows", |member| (0..SMALL_BATCH_RECORDS).for_each(|_| put(member, 1))),
        ("many entries without a row", |member| {
            for _ in 0..SMALL_BATCH_RECORDS {
                member.entry(EntryType::Normal, Vec::<u8>::new());
            }
        }),
    ];
    for (what, step) in steps {
        let mut member = waiting();
        step(&mut member);
        assert_eq!(lag(&member), 0, "{what}");
    }
}

#[test]
fn no_batch_waits_without_a_leader_or_under_an_alarm() {
    let steps: [Step; 2] = [raise_alarm, |member| {
        give(member, Input::LeaderChanged { term: 1, leader: 0 });
    }];
    for step in steps {
        let mut member = waiting();
        step(&mut member);
        member.propose(OpRef::DeleteRange(&kv::delete("k", "").encode_to_vec()));
        assert_eq!(lag(&member), 1);
        pass(&mut member, INTERVAL);
        assert_eq!(lag(&member), 0);
    }
}

#[test]
fn a_stop_writes_the_batch_that_waits() {
    let member = waiting();
    let index = member.index;
    assert_eq!(member.restart().index, index);
}

#[test]
fn no_batch_waits_on_a_learner() {
    let mut member = waiting();
    member.change(ConfChangeType::AddLearnerNode, LOCAL, "");
    assert_eq!(trickle(&mut member, 100), 100);
}

#[test]
fn the_removal_of_a_member_does_not_wait_for_the_interval() {
    let mut member = follower(false, None);
    member.change(ConfChangeType::AddLearnerNode, 4, "");
    assert_eq!(lag(&member), 1);
    member.change(ConfChangeType::RemoveNode, 4, "");
    assert_eq!(lag(&member), 0);
}
