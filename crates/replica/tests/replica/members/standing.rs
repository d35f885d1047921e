//! A member whose data is contradicted does not lead.

use super::*;

fn sends(effects: &[Effect], msg_type: MessageType) -> Option<&Message> {
    effects.iter().find_map(|effect| match effect {
        Effect::Send(message) if message.msg_type == msg_type => Some(message),
        _ => None,
    })
}

#[test]
fn an_outvoted_leader_hands_over_to_a_voter_that_is_not_outvoted() {
    let mut leader = leader(7);
    run(&mut leader, Event::MayLead(false));
    for (id, hint) in [(2, 6), (3, 0)] {
        run(&mut leader, Event::Peer(Message { index: 2, ..from(id, MessageType::AppResp, 2) }));
        let alive = Message { index: hint, ..from(id, MessageType::HeartbeatResp, 2) };
        run(&mut leader, Event::Peer(alive));
    }
    let effects = run(&mut leader, Event::Tick);
    assert_eq!(sends(&effects, MessageType::TimeoutNow).map(|message| message.to), Some(3));
}

#[test]
fn an_outvoted_follower_says_so_and_campaigns_only_if_the_others_elect_nobody() {
    let mut follower = member(1, 7);
    run(&mut follower, Event::MayLead(false));
    let effects = run(&mut follower, Event::Peer(from(2, MessageType::Heartbeat, 2)));
    assert_eq!(sends(&effects, MessageType::HeartbeatResp).map(|message| message.index), Some(6));
    let effects = run(&mut follower, Event::Peer(from(2, MessageType::TimeoutNow, 2)));
    assert!(sends(&effects, MessageType::Vote).is_none());
    let campaigns = |_: &u32| sends(&run(&mut follower, Event::Tick), MessageType::Vote).is_some();
    assert_eq!((0..100).find(campaigns), Some(50));
}
