//! Lease expiry on a leader, with a real applier that runs only when a test lets it.

use std::collections::VecDeque;
use std::path::Path;

use api::etcdserverpb as pb;
use api::etcdserverpb::alarm_request::AlarmAction;
use api::internal::{InternalRequestRef, OpRef};
use api::wire::Encode as _;
use apply::{Applier, Input, Output};
use prost::Message as _;
use replica::{LeaseRequest, LeaseResponse};

use super::*;

mod term_checkpoints;

const TICK: Duration = Duration::from_millis(100);

/// Member 1 of three.
struct Leader {
    replica: Replica,
    applier: Applier,
    now: Duration,
    /// What apply has not handled yet.
    inputs: VecDeque<Input>,
    is_apply_stalled: bool,
    /// The writes that a stalled disk holds; `None` if it works.
    stalled_writes: Option<Vec<Persist>>,
    /// The followers that respond.
    followers: Vec<u64>,
    answers: Vec<(u64, LeaseResponse)>,
    /// The number of revocations in each batch.
    revocation_batches: Vec<usize>,
}

fn request(op: OpRef<'_>) -> Bytes {
    InternalRequestRef { id: 7, op: Some(op), ..Default::default() }.encode_to_vec().into()
}

fn grant(id: i64, ttl: i64) -> Bytes {
    request(OpRef::LeaseGrant(&pb::LeaseGrantRequest { id, ttl }.encode_to_vec()))
}

fn revoke(id: i64) -> Bytes {
    request(OpRef::LeaseRevoke(&pb::LeaseRevokeRequest { id }.encode_to_vec()))
}

fn put(key: usize, lease: i64) -> Bytes {
    let put = pb::PutRequest { key: key.to_string().into(), lease, ..Default::default() };
    request(OpRef::Put(&put.encode_to_vec()))
}

fn checkpoint(id: i64, remaining_ttl: i64) -> Bytes {
    let checkpoints = vec![pb::LeaseCheckpoint { id, remaining_ttl }];
    request(OpRef::LeaseCheckpoint(&pb::LeaseCheckpointRequest { checkpoints }.encode_to_vec()))
}

fn renewed(ttl: i64) -> Option<LeaseResponse> {
    Some(LeaseResponse::Alive { remaining: ttl, granted: ttl })
}

impl Leader {
    /// A leader whose extension for the election is over.
    fn new() -> Self {
        let mut leader = Self::elected(Vec::new(), Vec::new(), &[2, 3]);
        leader.is_apply_stalled = false;
        leader.wait(2.0);
        leader
    }

    /// A new leader with these requests of the former one. Its apply is stalled.
    fn elected(applied: Vec<Bytes>, unapplied: Vec<Bytes>, followers: &[u64]) -> Self {
        Self::elected_after(applied, unapplied, followers, Vec::new())
    }

    /// The same, for a member that has first handled these events.
    fn elected_after(
        applied: Vec<Bytes>,
        unapplied: Vec<Bytes>,
        followers: &[u64],
        events: Vec<Event>,
    ) -> Self {
        let disk = platform::MemDisk::new();
        let backend = backend::Backend::open(disk, Path::new("db"), backend::Options::default());
        let voters = ConfState::from_voters(vec![1, 2, 3]);
        let restored = Applier::restore(
            backend.expect("memory").0,
            apply::Options::default(),
            cluster::Cluster::from_members(7, []),
            voters.clone(),
            0,
            Duration::ZERO,
        );
        let mut applier = restored.expect("an empty state").0;
        let count = 1 + applied.len();
        let all = [Bytes::new()].into_iter().chain(applied).chain(unapplied);
        let entry = |(index, data)| Entry { term: 1, index, data, ..Entry::default() };
        let entries: Vec<Entry> = (1..).zip(all).map(entry).collect();
        let input = Input::Entries(entries[..count].to_vec());
        applier.handle(input, Duration::ZERO, &mut Output::default());
        let boot = Boot::Restart {
            hard_state: HardState { term: 1, vote: 0, commit: count as u64 },
            before_first: EntryId::default(),
            entries,
            conf_state: voters,
            applied: count as u64,
        };
        let leases = applier.leases();
        let options = Options { leases, lease_checkpoint: true, log_bytes: None, ..options(1, 1) };
        let mut leader = Self {
            replica: Replica::new(options, boot).expect("a member"),
            applier,
            now: Duration::ZERO,
            inputs: VecDeque::new(),
            is_apply_stalled: true,
            stalled_writes: None,
            followers: followers.to_vec(),
            answers: Vec::new(),
            revocation_batches: Vec::new(),
        };
        events.into_iter().for_each(|event| leader.run(event));
        let mut steps = 0..10_000;
        while leader.replica.leases_due().is_none() {
            steps.next().expect("a leader");
            leader.run(Event::Tick);
        }
        leader
    }

    /// Handles an event and everything that follows from it, while the clock stands still.
    fn run(&mut self, event: Event) {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            let mut effects = step(&mut self.replica, event);
            self.replica.keep_leases(self.now, &mut effects);
            for effect in effects {
                events.extend(self.perform(effect));
            }
            if !self.is_apply_stalled && events.is_empty() {
                events.extend(self.apply_next());
            }
        }
    }

    fn perform(&mut self, effect: Effect) -> Option<Event> {
        match effect {
            Effect::Persist(persist) => match &mut self.stalled_writes {
                Some(writes) => writes.push(persist),
                None => return Some(Event::Persisted(persist.responses)),
            },
            Effect::Apply(entries) => self.inputs.push_back(Input::Entries(entries)),
            Effect::LeasesDue(due) => {
                if !due.expired.is_empty() {
                    self.revocation_batches.push(due.expired.len());
                }
                self.inputs.push_back(Input::LeasesDue(due));
            }
            Effect::LeaseAnswers(responses) => self.answers.extend(responses),
            Effect::Send(message) if self.followers.contains(&message.to) => {
                let msg_type = match message.msg_type {
                    MessageType::Vote => MessageType::VoteResp,
                    MessageType::App => MessageType::AppResp,
                    MessageType::Heartbeat => MessageType::HeartbeatResp,
                    _ => return None,
                };
                let index = message.index + message.entries.len() as u64;
                let response = from(message.to, msg_type, message.term);
                return Some(Event::Peer(Message { index, context: message.context, ..response }));
            }
            _ => {}
        }
        None
    }

    /// Lets apply handle one input.
    fn apply_next(&mut self) -> Option<Event> {
        let mut out = Output::default();
        self.applier.handle(self.inputs.pop_front()?, self.now, &mut out);
        let index = self.applier.applied_index();
        let applied = Event::Applied { index, conf_changes: Vec::new(), snapshot: None };
        Some(out.lease_requests.pop().map_or(applied, Event::LeaseRequests))
    }

    /// Commits and applies the removal of each follower, which acknowledges nothing else.
    fn remove_followers(&mut self) {
        self.is_apply_stalled = true;
        for node_id in [2, 3] {
            let change_type = ConfChangeType::RemoveNode;
            let change = ConfChange { change_type, node_id, ..ConfChange::default() };
            let conf_changes = vec![(self.replica.applied() + 1, change.to_v2())];
            let proposal = ConfProposal { change, needs_ready_learner: false };
            self.run(Event::ProposeConfChange(proposal));
            let index = conf_changes[0].0;
            self.run(Event::Peer(Message { index, ..from(3, MessageType::AppResp, 2) }));
            // The applier knows no members, so it would reject the change.
            self.apply_next().expect("the change is committed");
            self.run(Event::Applied { index, conf_changes, snapshot: None });
        }
        self.is_apply_stalled = false;
    }

    fn resume_apply(&mut self) {
        self.is_apply_stalled = false;
        self.run(Event::Tick);
    }

    fn wait(&mut self, seconds: f64) {
        for _ in 0..(seconds * 10.0).round() as u32 {
            self.now += TICK;
            self.run(Event::Tick);
        }
    }

    fn propose(&mut self, requests: impl IntoIterator<Item = Bytes>) {
        let proposals = requests.into_iter().map(|data| Proposal::new(7, data)).collect();
        self.run(Event::Propose(proposals));
    }

    fn request(&mut self, query: LeaseRequest) -> Option<LeaseResponse> {
        self.answers.clear();
        self.run(Event::Lease { token: 9, question: query });
        self.last_response()
    }

    fn last_response(&self) -> Option<LeaseResponse> {
        self.answers.last().map(|(_, response)| response.clone())
    }

    fn renew(&mut self, id: i64) -> Option<LeaseResponse> {
        self.request(LeaseRequest::Renew(id))
    }

    fn remaining(&mut self, id: i64) -> i64 {
        match self.request(LeaseRequest::TimeToLive(id)) {
            Some(LeaseResponse::Alive { remaining, .. }) => remaining,
            other => panic!("{other:?}"),
        }
    }

    fn lease(&self, id: i64) -> Option<lease::Lease> {
        self.applier.leases().table().get(id)
    }

    /// The time until a lease is revoked, in whole ticks.
    fn ticks_until_end(&mut self, id: i64) -> u32 {
        let mut ticks = 0;
        while self.lease(id).is_some() {
            self.wait(0.1);
            ticks += 1;
            assert!(ticks < 20_000, "lease {id} does not end");
        }
        ticks
    }
}

#[test]
fn a_lease_lasts_for_its_ttl_after_the_last_keep_alive() {
    let mut leader = Leader::new();
    leader.propose([grant(1, 5), grant(2, 4)]);
    assert_eq!(leader.remaining(1), 4);
    assert_eq!(
        leader.request(LeaseRequest::Sort(vec![1, 2])),
        Some(LeaseResponse::Sorted(vec![2, 1]))
    );
    leader.wait(3.0);
    // A rejected grant does not count as a keep-alive.
    leader.propose([grant(1, 5)]);
    assert_eq!(leader.remaining(1), 1);
    assert_eq!(leader.renew(1), renewed(5));
    assert_eq!(leader.ticks_until_end(1), 51);
    assert_eq!(leader.renew(1), Some(LeaseResponse::NotFound));
    assert_eq!(leader.applier.stats().leases_expired, 2);
}

#[test]
fn keep_alives_are_served_while_apply_is_stalled() {
    let mut leader = Leader::new();
    leader.propose([grant(1, 2), grant(2, 2)]);
    leader.is_apply_stalled = true;
    leader.propose([put(0, 1), grant(1, 60), revoke(8), grant(9, 2)]);
    for _ in 0..20 {
        leader.wait(1.0);
        assert_eq!(leader.renew(1), renewed(2));
        assert_eq!(leader.renew(3), Some(LeaseResponse::NotFound));
    }
    assert_eq!(leader.revocation_batches, [1], "rounds do not pile up");
    leader.resume_apply();
    assert!(leader.lease(1).is_some() && leader.lease(2).is_none());
}

#[test]
fn keep_alives_are_served_while_the_disk_is_stalled() {
    let mut leader = Leader::new();
    leader.propose([grant(1, 2)]);
    leader.stalled_writes = Some(Vec::new());
    leader.propose([put(0, 1)]);
    for _ in 0..10 {
        leader.wait(1.0);
        assert_eq!(leader.renew(1), renewed(2));
    }
    assert_eq!(leader.revocation_batches, [0; 0]);
}

#[test]
fn a_response_waits_for_the_entries_about_its_lease() {
    let cases = [
        (vec![revoke(1)], 1, Some(LeaseResponse::NotFound)),
        (vec![revoke(1), grant(1, 9)], 1, renewed(9)),
        (vec![grant(2, 9)], 2, renewed(9)),
        // The second attempt of apply reads this grant, whose field 2 also comes with another wire
        // type.
        (vec![request(OpRef::LeaseGrant(b"\x08\x09\x10\x02\x15\x01\x00\x00\x00"))], 2, renewed(9)),
    ];
    for (requests, id, expected) in cases {
        let mut leader = Leader::new();
        leader.propose([grant(1, 5)]);
        leader.is_apply_stalled = true;
        leader.propose(requests.clone());
        assert_eq!(leader.renew(id), None);
        leader.resume_apply();
        assert_eq!(leader.last_response(), expected);

        let mut successor = Leader::elected(vec![grant(1, 5)], requests, &[2, 3]);
        assert_eq!(successor.renew(id), None);
        successor.resume_apply();
        assert_eq!(successor.last_response(), expected);
    }
}

#[test]
fn a_keep_alive_counts_without_a_quorum_but_is_not_acknowledged() {
    let mut leader = Leader::new();
    leader.propose([grant(1, 2)]);
    leader.wait(1.1);
    leader.followers.clear();
    leader.wait(0.8);
    assert_eq!(leader.renew(1), None);
    leader.wait(0.5);
    assert_eq!(leader.revocation_batches, [0; 0]);
    leader.wait(2.0);
    assert_eq!(leader.last_response(), Some(LeaseResponse::NotPrimary));
    assert_eq!(leader.renew(1), Some(LeaseResponse::NotPrimary));
}

#[test]
fn only_a_live_lease_is_confirmed_without_a_round_trip() {
    let mut leader = Leader::new();
    leader.propose([grant(1, 60), grant(2, 60), grant(3, 2)]);
    leader.is_apply_stalled = true;
    leader.propose([revoke(2)]);
    leader.wait(10.0);
    leader.followers.clear();
    assert_eq!(leader.renew(1), renewed(60));
    assert_eq!(leader.remaining(1), 59);
    for query in [LeaseRequest::Renew(2), LeaseRequest::TimeToLive(3), LeaseRequest::Renew(4)] {
        assert_eq!(leader.request(query), None);
    }
}

/// The successor is elected just after the last confirmation, and its clock may leap before the
/// former leader's last response.
#[test]
fn a_later_leader_honours_what_a_leader_that_is_cut_off_acknowledges() {
    for clock_jump in [Duration::ZERO, Duration::from_secs(60)] {
        let mut former = Leader::new();
        former.propose([grant(1, 3)]);
        former.followers.clear();
        let mut successor = Leader::elected(vec![grant(1, 3)], Vec::new(), &[2, 3]);
        successor.resume_apply();
        successor.now += clock_jump;
        let mut responses = 0;
        while responses <= 8 && former.renew(1).is_some() {
            responses += 1;
            former.wait(0.1);
            successor.wait(0.1);
        }
        assert_eq!(responses, 8);
        assert!(successor.ticks_until_end(1) >= 30);
    }
}

#[test]
fn a_leader_that_hands_over_responds_only_after_a_new_confirmation() {
    let mut leader = Leader::new();
    leader.propose([grant(1, 5)]);
    leader.followers.clear();
    leader.run(Event::TransferLeader(2));
    assert_eq!(leader.renew(1), None);
    leader.followers.push(3);
    leader.wait(0.1);
    assert_eq!(leader.last_response(), renewed(5));
}

#[test]
fn keys_are_read_when_all_that_was_committed_is_applied() {
    let mut leader = Leader::new();
    leader.propose([grant(1, 5)]);
    leader.is_apply_stalled = true;
    leader.propose([put(0, 1)]);
    leader.followers.clear();
    assert_eq!(leader.request(LeaseRequest::TimeToLiveBeforeKeys(1)), None);
    assert!(leader.replica.awaits_applied());
    leader.resume_apply();
    assert_eq!(leader.last_response(), Some(LeaseResponse::Alive { remaining: 4, granted: 5 }));
}

#[test]
fn a_lease_that_changes_while_apply_encodes_its_revocation_stays() {
    let changes: [fn(&mut Leader); 2] = [
        |leader| assert_eq!(leader.renew(1), renewed(2)),
        |leader| leader.propose([revoke(1), grant(1, 2)]),
    ];
    for change in changes {
        let mut leader = Leader::new();
        leader.propose([grant(1, 2)]);
        leader.is_apply_stalled = true;
        leader.wait(3.0);
        assert_eq!(leader.revocation_batches, [1]);
        change(&mut leader);
        leader.resume_apply();
        assert!(leader.ticks_until_end(1) > 20);
    }
}

/// A keep-alive has waited for an entry for so long that its lease has expired meanwhile.
#[test]
fn no_keep_alive_is_acknowledged_behind_a_revocation() {
    let mut leader = Leader::new();
    leader.propose([grant(1, 2)]);
    leader.is_apply_stalled = true;
    leader.wait(3.0);
    let alarm = |action: AlarmAction| {
        let alarm = pb::AlarmType::Corrupt.into();
        let message = pb::AlarmRequest { action: action.into(), member_id: 2, alarm };
        request(OpRef::Alarm(&message.encode_to_vec()))
    };
    // Apply rejects this revocation.
    leader.propose([alarm(AlarmAction::Activate), revoke(1), alarm(AlarmAction::Deactivate)]);
    assert_eq!(leader.renew(1), None);
    leader.wait(3.0);
    leader.resume_apply();
    assert_eq!(leader.last_response(), Some(LeaseResponse::NotFound));
}

#[test]
fn a_suspended_leader_first_reads_the_keep_alives_that_have_waited() {
    let mut leader = Leader::new();
    leader.propose([grant(1, 2), grant(2, 2)]);
    leader.now += Duration::from_secs(60);
    leader.run(Event::Tick);
    assert_eq!(leader.renew(1), renewed(2));
    leader.wait(0.1);
    assert!(leader.lease(1).is_some() && leader.lease(2).is_none());
}

/// An unresponsive voter may be a former etcd leader, which acknowledges keep-alives for up to two
/// election timeouts.
#[test]
fn a_new_leader_outwaits_the_former_one() {
    for (followers, extension) in [(&[2, 3][..], 10), (&[2], 20)] {
        let mut leader = Leader::elected(vec![grant(1, 3)], vec![grant(2, 3)], followers);
        leader.resume_apply();
        assert_eq!(leader.ticks_until_end(1), extension + 31);
        assert_eq!(leader.revocation_batches, [2]);
    }
}

#[test]
fn after_a_leader_has_gone_only_candidates_that_outwait_it_get_an_early_vote() {
    let follower = |id| {
        let mut follower = member_with(Options { pre_vote: true, ..options(id, 1) });
        step(&mut follower, Event::Peer(Message { to: id, ..from(2, MessageType::Heartbeat, 1) }));
        let effects = step(&mut follower, Event::Gone(2));
        (follower, effects)
    };
    let sent = |effects: Vec<Effect>, msg_type| {
        effects.into_iter().find_map(|effect| match effect {
            Effect::Send(message) if message.msg_type == msg_type && message.to != 2 => {
                Some(message)
            }
            _ => None,
        })
    };
    let local = sent(follower(1).1, MessageType::PreVote).expect("the first candidate");
    let of_etcd = Message { reject_hint: 0, ..local.clone() };
    for (request, ticks, expected) in
        [(&local, 0, true), (&of_etcd, 9, false), (&of_etcd, 10, true)]
    {
        let mut voter = follower(3).0;
        for _ in 0..ticks {
            run(&mut voter, Event::Tick);
        }
        let effects = step(&mut voter, Event::Peer(request.clone()));
        let vote = sent(settle(&mut voter, effects), MessageType::PreVoteResp);
        assert_eq!(vote.is_some_and(|vote| !vote.reject), expected, "after {ticks} ticks");
    }
}

#[test]
fn expired_leases_are_revoked_in_bounded_batches_without_a_pause() {
    let mut leader = Leader::new();
    leader.propose((1..=2503).map(|id| grant(id, 2)));
    leader.propose((0..3000).map(|key| put(key, 2501 + key as i64 % 3)));
    assert_eq!(leader.ticks_until_end(1), 21);
    assert_eq!(leader.revocation_batches, [1000, 1000, 501, 1, 1]);
    assert_eq!(leader.applier.leases().table().ids().count(), 0);
}

#[test]
fn a_keep_alive_is_acknowledged_when_its_checkpoint_is_cleared() {
    let mut leader = Leader::new();
    leader.propose([grant(1, 1000), grant(2, 1000)]);
    leader.wait(299.9);
    leader.is_apply_stalled = true;
    leader.wait(0.1);
    assert_eq!(leader.renew(1), None, "the checkpoint is on its way");
    leader.resume_apply();
    assert_eq!(leader.last_response(), renewed(1000));
    let remaining = [1, 2].map(|id| leader.lease(id).map(|lease| lease.remaining_ttl));
    assert_eq!(remaining, [Some(0), Some(700)]);
}

#[test]
fn a_new_leader_counts_from_the_last_checkpoint_of_the_log() {
    let applied = vec![grant(1, 1000), grant(2, 1000), checkpoint(1, 3), checkpoint(2, 3)];
    let mut leader = Leader::elected(applied, vec![checkpoint(1, 0)], &[2, 3]);
    leader.wait(10.0);
    leader.resume_apply();
    assert_eq!(leader.remaining(1), 999);
    assert_eq!(leader.lease(2), None);
}

#[test]
fn a_long_lease_loses_half_of_each_term_however_short() {
    for seconds in [3, 10, 100, 290] {
        let mut leader =
            Leader::elected(vec![grant(1, 1000), checkpoint(1, 500)], Vec::new(), &[2, 3]);
        leader.resume_apply();
        leader.wait(seconds as f64);
        let remaining = leader.lease(1).expect("a lease").remaining_ttl;
        assert!((500 - seconds..=500 - seconds / 2).contains(&remaining), "{seconds}: {remaining}");
    }
}

#[test]
fn an_early_checkpoint_does_not_undo_a_keep_alive_by_the_former_leader() {
    let mut leader =
        Leader::elected(vec![grant(1, 1000), checkpoint(1, 50)], vec![checkpoint(1, 0)], &[2, 3]);
    leader.wait(3.0);
    leader.resume_apply();
    assert_eq!(leader.lease(1).map(|lease| lease.remaining_ttl), Some(0));
}

#[test]
fn the_last_voter_serves_what_has_waited_for_the_removed_ones() {
    let mut leader = Leader::new();
    leader.followers.clear();
    for _ in 0..100 {
        assert_eq!(leader.renew(1), None);
    }
    leader.remove_followers();
    assert_eq!(leader.answers.len(), 100);
    leader.propose([grant(1, 5)]);
    assert_eq!(leader.renew(1), renewed(5));
}

#[test]
fn a_new_leader_that_is_left_alone_does_not_extend_its_leases_later() {
    let mut leader = Leader::elected(vec![grant(1, 60)], Vec::new(), &[2, 3]);
    leader.resume_apply();
    leader.remove_followers();
    let mut steps = 0..10_000;
    while leader.replica.needs_ticks() {
        steps.next().expect("the end of the ticks");
        leader.wait(0.1);
    }
    leader.now += Duration::from_secs(30);
    leader.run(Event::Tick);
    assert!(leader.remaining(1) <= 30);
}
