//! Leases while leaders change. All TTLs are too short for etcd's checkpoints.

use super::*;

/// A checkpoint of lease 1 by the leader of `term`.
fn left(term: i64, seconds: i64) -> Bytes {
    checkpoint(1, !((term << 36) | (seconds * 1000)))
}

fn led_by_quorate(term: u64) -> Event {
    Event::Peer(Message { reject_hint: 2, ..from(2, MessageType::Heartbeat, term) })
}

fn led_by_etcd(term: u64) -> Event {
    Event::Peer(from(3, MessageType::Heartbeat, term))
}

fn campaign(id: u64, term: u64) -> Event {
    // Without the context, a follower that has just heard its leader would ignore the request.
    let request = from(id, MessageType::Vote, term);
    Event::Peer(Message { reject_hint: 2, context: "CampaignTransfer".into(), ..request })
}

fn successor(applied: Vec<Bytes>, unapplied: Vec<Bytes>, events: Vec<Event>) -> Leader {
    let applied = [vec![grant(1, 60)], applied].concat();
    let mut leader = Leader::elected_after(applied, unapplied, &[2, 3], events);
    leader.resume_apply();
    leader
}

fn stored(leader: &Leader) -> i64 {
    leader.lease(1).expect("a lease").remaining_ttl
}

#[test]
fn a_checkpoint_counts_only_if_etcd_cannot_have_led_since() {
    let app_of_2 = Event::Peer(Message { index: 1, log_term: 1, ..from(2, MessageType::App, 3) });
    let cases = [
        ("the next term", vec![led_by_quorate(2)], 4),
        ("a term without checkpoints", vec![led_by_quorate(2), led_by_quorate(3)], 4),
        ("a term without a heartbeat", vec![led_by_quorate(2), campaign(2, 3), app_of_2], 4),
        ("a split vote", vec![led_by_quorate(2), campaign(2, 3), campaign(3, 3)], 4),
        ("an election that etcd may have won", vec![led_by_quorate(2), campaign(2, 3)], 60),
        ("etcd as the former leader", vec![led_by_quorate(2), led_by_etcd(3)], 60),
        ("etcd in between", vec![led_by_quorate(2), led_by_etcd(3), led_by_quorate(4)], 60),
        ("an unknown term", vec![led_by_quorate(2), led_by_quorate(4)], 60),
        ("a restore, and the same term with etcd", vec![led_by_etcd(2)], 60),
        ("a restore, and an earlier term", vec![], 60),
    ];
    for (case, events, expected) in cases {
        assert_eq!(
            successor(vec![left(2, 5)], Vec::new(), events).remaining(1),
            expected,
            "{case}"
        );
    }
}

#[test]
fn the_last_checkpoint_of_the_log_counts_although_it_is_not_applied() {
    let cases = [
        (vec![], vec![left(2, 5)], 4),
        (vec![left(2, 9)], vec![left(2, 5)], 4),
        (vec![left(2, 0)], vec![checkpoint(1, 0)], 60),
        (vec![left(2, 0)], vec![checkpoint(1, 0), left(2, 5)], 4),
        (vec![left(2, 0)], vec![revoke(1), grant(1, 60)], 60),
    ];
    for (applied, unapplied, expected) in cases {
        assert_eq!(successor(applied, unapplied, vec![led_by_quorate(2)]).remaining(1), expected);
    }
}

#[test]
fn a_lease_expires_however_short_the_terms_are() {
    for term_ticks in [2, 10, 35, 200] {
        let mut value = 0;
        let mut led_ticks = 0;
        for term in 2.. {
            let tick = |_| [led_by_quorate(term), Event::Tick];
            let events = (0..term_ticks).flat_map(tick).collect();
            let mut leader = successor(vec![checkpoint(1, value)], Vec::new(), events);
            for _ in 0..term_ticks {
                led_ticks += u32::from(leader.lease(1).is_some());
                leader.wait(0.1);
            }
            let Some(lease) = leader.lease(1) else { break };
            value = lease.remaining_ttl;
            assert!(led_ticks < 1000, "terms of {term_ticks} ticks");
        }
        assert!(led_ticks >= 610, "terms of {term_ticks} ticks");
    }
}

#[test]
fn a_first_checkpoint_covers_both_extensions_for_the_former_leader() {
    let mut leader = successor(Vec::new(), Vec::new(), vec![led_by_quorate(2)]);
    leader.wait(0.2);
    let value = stored(&leader);
    let mut next = successor(vec![checkpoint(1, value)], Vec::new(), vec![led_by_quorate(3)]);
    assert!(next.ticks_until_end(1) >= 618);
}

#[test]
fn a_keep_alive_waits_for_one_entry_in_a_term() {
    for former_leader in [led_by_quorate, led_by_etcd] {
        let mut leader = successor(vec![left(2, 5)], Vec::new(), vec![former_leader(2)]);
        leader.wait(1.0);
        leader.is_apply_stalled = true;
        assert_eq!(leader.renew(1), None);
        leader.resume_apply();
        assert_eq!(leader.last_response(), renewed(60));
        let committed = leader.replica.committed();
        for _ in 0..3 {
            leader.wait(20.0);
            assert_eq!(leader.renew(1), renewed(60));
        }
        assert_eq!((stored(&leader), leader.replica.committed()), (0, committed));
    }
}

#[test]
fn an_election_after_a_long_term_causes_no_checkpoints() {
    let long_term = (0..3000).flat_map(|_| [led_by_quorate(2), Event::Tick]).collect();
    let mut leader = successor(Vec::new(), Vec::new(), long_term);
    let committed = leader.replica.committed();
    leader.wait(60.0);
    assert_eq!(leader.replica.committed(), committed);
}

#[test]
fn the_first_leader_after_a_restart_resumes_and_writes_checkpoints() {
    assert_eq!(successor(vec![left(1, 5)], Vec::new(), Vec::new()).remaining(1), 4);

    let mut leader = successor(Vec::new(), Vec::new(), Vec::new());
    leader.wait(30.0);
    let checkpoint = checkpoint(1, stored(&leader));
    assert!(successor(vec![checkpoint], Vec::new(), vec![led_by_quorate(2)]).remaining(1) < 45);
}

#[test]
fn a_stopping_member_waits_for_the_checkpoints_of_the_next_leader_unless_that_runs_etcd() {
    let stepping_down = |event| {
        let mut leader = successor(vec![left(2, 5)], Vec::new(), vec![led_by_quorate(2)]);
        leader.wait(0.2);
        leader.run(Event::Stop);
        leader.run(event);
        leader
    };
    assert!(!stepping_down(led_by_etcd(4)).replica.is_handing_over());

    let mut former = stepping_down(campaign(2, 4));
    assert!(former.replica.is_handing_over());
    former.run(led_by_quorate(4));
    assert!(former.replica.is_handing_over());
    let index = former.replica.committed();
    let entries = vec![Entry { term: 4, index: index + 1, data: left(4, 4), ..Entry::default() }];
    let append = from(2, MessageType::App, 4);
    former.run(Event::Peer(Message { index, log_term: 3, commit: index + 1, entries, ..append }));
    assert!(!former.replica.is_handing_over());
}

#[test]
fn a_checkpoint_does_not_meet_a_new_lease_with_the_same_id() {
    let mut leader = successor(vec![left(2, 5)], Vec::new(), vec![led_by_quorate(2)]);
    leader.is_apply_stalled = true;
    leader.wait(2.0);
    leader.propose([revoke(1), grant(1, 60)]);
    leader.resume_apply();
    assert_eq!(stored(&leader), 0);
}
