//! A leader's snapshot replaces all state, and leaves no request waiting for the former one.

use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::OpRef;
use apply::{Input, Output};
use pb::alarm_request::AlarmAction;
use platform::MemDisk;
use prost::Message;
use testkit::kv;

use crate::member::{Member, install, no_space, open_backend};

const SNAPSHOT_INDEX: u64 = 100;

fn put(member: &mut Member, value_bytes: usize) -> Output {
    member.propose(OpRef::Put(&kv::put("k", vec![1; value_bytes]).encode_to_vec()))
}

/// Installs the database of `leader` after it has reached the index of the snapshot.
fn install_from(member: &mut Member, mut leader: Member) -> Output {
    while leader.index < SNAPSHOT_INDEX {
        put(&mut leader, 1);
    }
    let disk = leader.restart().disk.crashed();
    let (backend, committer) = open_backend(disk);
    member.handle(install(&[1], SNAPSHOT_INDEX, 1));
    member.committer = committer;
    member.index = SNAPSHOT_INDEX;
    member.handle(Input::Installed(backend))
}

#[test]
fn the_quota_and_the_alarms_are_those_of_the_installed_database() {
    let mut member = Member::open(MemDisk::new(), Some(1 << 20), Duration::ZERO);
    let exceeded = put(&mut member, 2 << 20);
    assert!(!exceeded.proposals.is_empty(), "the member asks for an alarm");
    member.propose(OpRef::Alarm(&no_space(AlarmAction::Activate, 1).encode_to_vec()));
    assert!(put(&mut member, 1).replies[0].result.is_err());

    install_from(&mut member, Member::new());
    assert_eq!(member.applier.applied_index(), SNAPSHOT_INDEX);
    assert!(member.applier.alarms().is_empty());
    let out = put(&mut member, 1);
    assert!(out.replies[0].result.is_ok() && out.proposals.is_empty());
}

#[test]
fn physical_compactions_that_a_snapshot_has_overtaken_are_answered() {
    let compaction = |revision| pb::CompactionRequest { revision, physical: true }.encode_to_vec();
    let [mut member, leader] = [(); 2].map(|()| {
        let mut member = Member::new();
        (0..20).for_each(|_| drop(put(&mut member, 1)));
        for revision in [10, 20] {
            assert!(member.propose(OpRef::Compaction(&compaction(revision))).replies.is_empty());
        }
        member
    });
    let mut out = install_from(&mut member, leader);
    let mut replies = Vec::new();
    for _ in 0..100 {
        member.commit(&mut out);
        replies.append(&mut out.replies);
        member.now += Duration::from_millis(100);
        out = member.tick();
    }
    assert!(
        matches!(&replies[..], [first, second] if first.result.is_ok() && second.result.is_ok())
    );
    assert_eq!(member.applier.reader().compact_revision(), 20);
}

/// A member that applies the entry has this compaction, so those that read a database need it too.
#[test]
fn an_unfinished_compaction_to_revision_zero_comes_with_the_database() {
    let compaction = pb::CompactionRequest { revision: 0, physical: false }.encode_to_vec();
    let mut leader = Member::new();
    assert!(leader.propose(OpRef::Compaction(&compaction)).replies[0].result.is_ok());
    let mut member = Member::new();
    install_from(&mut member, leader);
    assert_eq!(member.applier.reader().compact_revision(), 0);
    assert!(member.propose(OpRef::Compaction(&compaction)).replies[0].result.is_err());
}
