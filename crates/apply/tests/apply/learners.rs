//! A learner's lack of space does not stop the voters.

use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::{InternalRequestRef, OpRef};
use apply::{Applier, DefragSlots, DiskSpace, Input, LearnerSpace, Options, Output, Settings};
use cluster::Cluster;
use pb::alarm_request::AlarmAction::{Activate, Deactivate};
use platform::MemDisk;
use prost::Message;

use crate::member::{Member, no_space, open_backend};

const RETENTION: Option<Duration> = Some(Duration::from_secs(60));

/// Three members as member 1 sees them. All but `learner` vote.
fn cluster(learner: u64) -> Cluster {
    let member = |id| cluster::Member { id, is_learner: id == learner, ..Default::default() };
    let mut cluster = Cluster::from_members(7, [1, 2, 3].map(member));
    cluster.set_ids(1, 7);
    cluster
}

/// Member 1, whose database is over its quota. Member 3 leads.
fn full(
    learner: u64,
    learner_space: LearnerSpace,
    auto_free_retention: Option<Duration>,
) -> Member {
    let disk = MemDisk::new();
    let (backend, committer) = open_backend(disk.clone());
    let settings = Settings { quota: Some(1), auto_free_retention, ..Settings::default() };
    let options = Options { settings, learner_space, ..Options::default() };
    let cluster = cluster(learner);
    let conf_state = cluster.conf_state();
    let now = Duration::ZERO;
    let (applier, _) =
        Applier::restore(backend, options, cluster, conf_state, 0, now).expect("a state");
    let mut member = Member { disk, applier, committer, index: 0, now };
    member.handle(Input::LeaderChanged { term: 1, leader: 3 });
    member
}

/// Lets a member apply its own publish request, which completes its startup.
fn catch_up(member: &mut Member) {
    let mut out = member.tick();
    member.entry(raft::EntryType::Normal, out.proposals.remove(0));
}

fn proposed_alarms(out: &Output) -> Vec<pb::AlarmRequest> {
    let mut alarms = Vec::new();
    for data in &out.proposals {
        if let Some(OpRef::Alarm(message)) = InternalRequestRef::decode(data).expect("a request").op
        {
            alarms.push(pb::AlarmRequest::decode(message).expect("an alarm"));
        }
    }
    alarms
}

/// What a member proposes in the tick after the member `id` has got NOSPACE.
fn reaction(member: &mut Member, id: u64) -> Vec<pb::AlarmRequest> {
    let mut out = member.apply_as((b"", 0), OpRef::Alarm(&no_space(Activate, id).encode_to_vec()));
    member.applier.tick(member.now, &mut out);
    proposed_alarms(&out)
}

#[test]
fn only_voters_and_non_exempt_learners_raise_the_alarm_at_their_quota() {
    let put = pb::PutRequest { key: "k".into(), ..Default::default() }.encode_to_vec();
    let grant = pb::LeaseGrantRequest { id: 5, ttl: 60 }.encode_to_vec();
    for (learner, space, retention, raises) in [
        (1, LearnerSpace::RaisesAlarm, None, true),
        (1, LearnerSpace::RaisesAlarm, RETENTION, false),
        (1, LearnerSpace::IgnoresQuota, None, false),
        (1, LearnerSpace::FallsBehind, None, false),
        (2, LearnerSpace::FallsBehind, RETENTION, true),
    ] {
        for op in [OpRef::Put(&put), OpRef::LeaseGrant(&grant)] {
            let mut member = full(learner, space, retention);
            catch_up(&mut member);
            let out = member.apply_as((b"", 0), op);
            assert_eq!(proposed_alarms(&out).len(), usize::from(raises), "{learner} {space:?}");
            assert!(out.replies[0].result.is_ok(), "{learner} {space:?}");
        }
    }
}

#[test]
fn an_exempt_learner_joins_no_alarm_and_clears_its_own() {
    for retention in [None, RETENTION] {
        let mut member = full(1, LearnerSpace::FallsBehind, retention);
        assert_eq!(reaction(&mut member, 3), []);
        assert_eq!(reaction(&mut member, 1), [no_space(Deactivate, 1)]);
        assert_eq!(reaction(&mut member, 1), [], "the proposal is under way");
        member.now += Duration::from_secs(1);
        assert_eq!(reaction(&mut member, 1), [no_space(Deactivate, 1)], "it may have been lost");
    }
}

#[test]
fn a_voter_that_frees_space_clears_the_alarms_of_learners() {
    for (retention, id, clears) in [(RETENTION, 2, true), (RETENTION, 3, false), (None, 2, false)] {
        let proposed = reaction(&mut full(2, LearnerSpace::RaisesAlarm, retention), id);
        assert_eq!(proposed.contains(&no_space(Deactivate, id)), clears, "{retention:?} {id}");
    }
}

#[test]
fn only_a_member_without_a_vote_waits_for_its_disk() {
    assert!(full(1, LearnerSpace::FallsBehind, None).applier.waits_for_disk());
    assert!(!full(2, LearnerSpace::FallsBehind, None).applier.waits_for_disk());
}

#[test]
fn a_voter_defragments_without_querying_learners() {
    let learner = cluster::Member { id: 4, is_learner: true, ..Default::default() };
    assert!(!DefragSlots::asks(&cluster(2), &learner));
    assert!(DefragSlots::asks(&cluster(1), &learner));
    assert!(DefragSlots::asks(&cluster(2), &cluster::Member::default()));
}

#[test]
fn a_snapshot_for_a_learner_waits_a_while_for_an_urgent_defragmentation() {
    let mut member = full(2, LearnerSpace::RaisesAlarm, RETENTION);
    let free = 150_000_000;
    let disk = DiskSpace { free, log_free: free, segment_bytes: 64_000_000, ..Default::default() };
    let mut out = member.handle(Input::Disk(disk));
    member.applier.tick(member.now, &mut out);
    for to in [2, 3] {
        let message = raft::Message { to, term: u64::MAX, ..Default::default() };
        member.applier.handle(Input::SendSnapshot(message), member.now, &mut out);
    }
    for (seconds, receiver) in [(1, 3), (60, 2)] {
        member.now = Duration::from_secs(seconds);
        member.applier.tick(member.now, &mut out);
        member.commit(&mut out);
        let receivers: Vec<u64> = out.snapshots.drain(..).map(|(message, _)| message.to).collect();
        assert_eq!(receivers, [receiver]);
    }
}
