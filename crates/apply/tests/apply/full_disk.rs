//! Tests that no request waits for a commit that is blocked on a full disk or a stalled WAL.

use api::etcdserverpb as pb;
use api::internal::OpRef;
use apply::{Answer, Command, DiskSpace, Input, Output};
use prost::Message as _;
use testkit::kv;

use crate::member::Member;

fn put(member: &mut Member) {
    member.propose(OpRef::Put(&kv::put("k", "").encode_to_vec()));
}

fn request(member: &mut Member, command: Command) -> Output {
    member.handle(Input::Command { token: 1, command })
}

fn check_full_disk(member: &mut Member) -> Output {
    member.handle(Input::Disk(DiskSpace { is_blocked: true, ..DiskSpace::default() }))
}

/// The only voter of a cluster, whose file lacks its last put.
fn with_unwritten_put() -> Member {
    let mut member = Member::new();
    member.change(raft::ConfChangeType::AddNode, 1, "");
    let mut out = request(&mut member, Command::View);
    member.applier.tick(member.now, &mut out);
    member.commit(&mut out);
    put(&mut member);
    member
}

#[test]
fn views_defragmentations_and_physical_compactions_fail_until_there_is_space() {
    let mut member = with_unwritten_put();
    let mut blocked = request(&mut member, Command::Defragment);
    assert!(blocked.defragment);
    request(&mut member, Command::View);
    let compaction = pb::CompactionRequest { revision: 2, physical: true };
    member.apply_as((b"", 0), OpRef::Compaction(&compaction.encode_to_vec()));
    check_full_disk(&mut member);
    let out = check_full_disk(&mut member);
    assert!(matches!(out.answers[..], [(_, Answer::DiskFull), (_, Answer::Defragmented(Err(_)))]));
    assert!(matches!(out.replies[0].result, Err(api::Error::NoSpace)));

    request(&mut member, Command::View);
    member.commit(&mut blocked);
    assert!(matches!(blocked.answers[..], [(_, Answer::View(_))]));
}

#[test]
fn a_view_does_not_fail_while_commits_succeed_beside_a_blocked_wal() {
    let mut member = with_unwritten_put();
    for _ in 0..3 {
        let mut out = request(&mut member, Command::View);
        assert!(check_full_disk(&mut member).answers.is_empty());
        member.commit(&mut out);
        assert!(matches!(out.answers[..], [(_, Answer::View(_))]));
        put(&mut member);
    }
}

#[test]
fn a_client_gets_all_that_was_applied_while_the_wal_stalls() {
    let mut member = with_unwritten_put();
    member.handle(Input::Synced(0));
    for (token, command) in [(1, Command::View), (2, Command::Contents)] {
        let mut out = member.handle(Input::Command { token, command });
        member.applier.tick(member.now, &mut out);
        assert!(out.answers.is_empty());
    }
    let stalled = member.handle(Input::WalStalled);
    let [(2, Answer::Uncommitted { contents, revision })] = &stalled.answers[..] else {
        panic!("{:?}", stalled.answers)
    };

    let mut out = member.handle(Input::Synced(u64::MAX));
    member.commit(&mut out);
    let [(1, Answer::View(view))] = &out.answers[..] else { panic!("{:?}", out.answers) };
    assert_eq!(*revision, view.revision);
    let committed = backend::hash(&view.tx, backend::skip_local).expect("a hash");
    assert_eq!(contents.hash().expect("a hash"), committed);
}

#[test]
fn a_client_does_not_wait_for_a_commit_on_the_disk_of_a_stalled_wal() {
    let mut member = with_unwritten_put();
    let mut out = request(&mut member, Command::Contents);
    member.applier.tick(member.now, &mut out);
    assert!(out.commit.is_some() && out.answers.is_empty());
    let out = member.handle(Input::WalStalled);
    assert!(matches!(out.answers[..], [(1, Answer::Uncommitted { .. })]), "{:?}", out.answers);
}

#[test]
fn a_follower_gets_the_file_as_it_is() {
    let mut member = with_unwritten_put();
    let message = raft::Message { term: member.applier.applied().term, ..Default::default() };
    assert!(member.handle(Input::SendSnapshot(message)).snapshots.is_empty());
    check_full_disk(&mut member);
    let (message, _) = check_full_disk(&mut member).snapshots.pop().expect("a snapshot");
    assert_eq!(message.snapshot.expect("its metadata").metadata.index, member.index - 1);
}

#[test]
fn a_snapshot_that_has_waited_beyond_its_term_is_not_sent() {
    let mut member = with_unwritten_put();
    let message = raft::Message { term: member.applier.applied().term - 1, ..Default::default() };
    member.handle(Input::SendSnapshot(message));
    for _ in 0..3 {
        assert!(check_full_disk(&mut member).snapshots.is_empty());
    }
}

#[test]
fn a_snapshot_of_an_earlier_term_is_not_sent_even_if_it_has_no_later_entry() {
    for is_queued_first in [true, false] {
        let mut member = with_unwritten_put();
        let term = member.applier.applied().term;
        let mut inputs = [
            Input::LeaderChanged { term: term + 2, leader: 2 },
            Input::SendSnapshot(raft::Message { term, ..Default::default() }),
        ];
        if is_queued_first {
            inputs.reverse();
        }
        for input in inputs {
            assert!(member.handle(input).snapshots.is_empty());
        }
        for _ in 0..3 {
            assert!(check_full_disk(&mut member).snapshots.is_empty());
        }
    }
}
