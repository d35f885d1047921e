//! Proposals that count only while the users and roles which have permitted them are current.

use api::internal::{InternalRequestRef, OpRef};
use api::wire::Encode;

use super::*;

fn request(id: u64, op: OpRef<'_>) -> Bytes {
    InternalRequestRef { id, op: Some(op), ..Default::default() }.encode_to_vec().into()
}

fn grant(id: u64, checked_at: u64) -> Event {
    Event::Propose(vec![Proposal { id, data: request(id, OpRef::LeaseGrant(b"")), checked_at }])
}

fn outdated(effects: &[Effect]) -> Vec<u64> {
    let ids = effects.iter().filter_map(|effect| match effect {
        Effect::Refused(ids, api::Error::AuthOldRevision) => Some(ids.clone()),
        _ => None,
    });
    ids.flatten().collect()
}

fn message_to(member: u64, msg_type: MessageType, effects: Vec<Effect>) -> Option<Message> {
    effects.into_iter().find_map(|effect| match effect {
        Effect::Send(message) if (message.to, message.msg_type) == (member, msg_type) => {
            Some(message)
        }
        _ => None,
    })
}

/// Member 1 as the leader of term 2, with `op` at index 3. It has applied only index 1.
fn leader_after(op: OpRef<'_>) -> Replica {
    let mut leader = leader(7);
    leader.keep_leases(Duration::ZERO, &mut Vec::new());
    run(&mut leader, Event::Propose(vec![Proposal::new(9, request(9, op))]));
    leader
}

/// Member 2, which has had a heartbeat of the leader.
fn follower_of(leader: &mut Replica) -> Replica {
    let heartbeat = message_to(2, MessageType::Heartbeat, run(leader, Event::Tick));
    let mut follower = member(2, 7);
    run(&mut follower, Event::Peer(heartbeat.expect("a heartbeat")));
    follower
}

#[test]
fn a_leader_appends_a_checked_proposal_unless_its_log_has_a_later_change_of_users() {
    for (op, is_change) in [
        (OpRef::Put(b""), false),
        (OpRef::Authenticate(b""), false),
        (OpRef::AuthUserGet(b""), false),
        (OpRef::AuthEnable(b""), true),
        (OpRef::AuthUserChangePassword(b""), true),
        (OpRef::AuthUserDelete(b""), true),
        (OpRef::AuthRoleRevokePermission(b""), true),
    ] {
        for checked_at in [0, 2, 3] {
            let effects = step(&mut leader_after(op), grant(11, checked_at));
            let is_outdated = is_change && checked_at == 2;
            assert_eq!(outdated(&effects) == [11], is_outdated, "{op:?} {checked_at}");
            assert_eq!(persists(effects).is_empty(), is_outdated, "{op:?} {checked_at}");
        }
    }
}

#[test]
fn a_follower_learns_that_the_leader_has_turned_its_proposal_back() {
    for (checked_at, is_outdated) in [(3, true), (4, false)] {
        let mut leader = leader_after(OpRef::Put(b""));
        let mut follower = follower_of(&mut leader);
        let change = Proposal::new(10, request(10, OpRef::AuthUserDelete(b"")));
        run(&mut leader, Event::Propose(vec![change]));

        let proposal = message_to(1, MessageType::Prop, step(&mut follower, grant(11, checked_at)));
        let effects = step(&mut leader, Event::Peer(proposal.expect("a proposal")));
        let is_appended = effects.iter().any(|effect| matches!(effect, Effect::Persist(_)));
        let rejection = message_to(2, MessageType::ReadIndexResp, effects);
        assert_eq!((is_appended, rejection.is_some()), (!is_outdated, is_outdated));
        let Some(rejection) = rejection else { continue };
        let of_another_term = Message { term: 1, ..rejection.clone() };
        for (message, ids) in
            [(of_another_term, vec![]), (rejection.clone(), vec![11]), (rejection, vec![])]
        {
            assert_eq!(outdated(&step(&mut follower, Event::Peer(message))), ids);
        }
    }
}

#[test]
fn a_leader_that_does_not_check_gets_no_checked_proposal() {
    let mut follower = follower_of(&mut leader_after(OpRef::Put(b"")));
    let heartbeat_of_etcd = Message { to: 2, ..from(3, MessageType::Heartbeat, 3) };
    run(&mut follower, Event::Peer(heartbeat_of_etcd));
    let effects = step(&mut follower, grant(11, 9));
    assert_eq!(outdated(&effects), [11]);
    assert!(message_to(3, MessageType::Prop, effects).is_none());
}
