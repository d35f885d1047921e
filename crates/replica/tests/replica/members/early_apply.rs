//! Committed entries are applied while this member's WAL is still writing them.

use datadir::Persist;
use raft::{ConfChange, Entry, EntryType, Message, MessageType};
use replica::{Effect, Event, Replica};

use super::{append, from, member, member_of, options, persists, run, step};

/// Lets a follower store and apply the entry 2, which begins the term 2.
fn in_term(mut follower: Replica) -> Replica {
    run(&mut follower, Event::Peer(append(1, 2, 2)));
    step(&mut follower, Event::Applied { index: 2, conf_changes: Vec::new(), snapshot: None });
    follower
}

/// An append of a committed entry after one of the term 2.
fn committed(entry: Entry) -> Event {
    let Entry { index, term, .. } = entry;
    let append = Message { index: index - 1, log_term: 2, ..from(2, MessageType::App, term) };
    Event::Peer(Message { commit: index, entries: vec![entry], ..append })
}

fn normal(index: u64) -> Entry {
    Entry { term: 2, index, ..Entry::default() }
}

/// What apply and the leader get.
fn outline(effects: &[Effect]) -> Vec<String> {
    let describe = |effect: &Effect| match effect {
        Effect::Synced(u64::MAX) => Some("all synced".to_owned()),
        Effect::Synced(index) => Some(format!("synced {index}")),
        Effect::Apply(entries) => Some(format!("apply {}", entries.last()?.index)),
        Effect::Send(message) if message.msg_type == MessageType::AppResp => {
            Some(format!("ack {}", message.index))
        }
        _ => None,
    };
    effects.iter().filter_map(describe).collect()
}

fn finish(replica: &mut Replica, writes: Vec<Persist>) -> Vec<String> {
    let responses = writes.into_iter().flat_map(|write| write.responses).collect();
    outline(&step(replica, Event::Persisted(responses)))
}

#[test]
fn a_follower_applies_before_its_fsync_and_acknowledges_after_it() {
    let mut follower = in_term(member(1, 7));
    let third = step(&mut follower, committed(normal(3)));
    assert_eq!(outline(&third), ["synced 2", "apply 3"]);
    let fourth = step(&mut follower, committed(normal(4)));
    assert_eq!(outline(&fourth), ["apply 4"]);
    assert!(step(&mut follower, Event::AwaitsSync(4)).is_empty());
    assert_eq!(finish(&mut follower, persists(third)), ["ack 3"]);
    assert_eq!(finish(&mut follower, persists(fourth)), ["ack 4", "all synced"]);
}

#[test]
fn a_held_batch_is_released_although_a_new_term_makes_raft_ignore_the_fsync() {
    let mut follower = in_term(member(1, 7));
    let writes = persists(step(&mut follower, committed(normal(3))));
    step(&mut follower, Event::AwaitsSync(3));
    step(&mut follower, Event::Peer(from(3, MessageType::Heartbeat, 3)));
    assert!(finish(&mut follower, writes).contains(&"all synced".to_owned()));
}

#[test]
fn new_terms_membership_changes_and_learners_wait_for_the_fsync() {
    let data = ConfChange { node_id: 4, ..ConfChange::default() }.encode_to_vec().into();
    for (follower, entry) in [
        (member(1, 7), Entry { term: 3, ..normal(3) }),
        (member(1, 7), Entry { entry_type: EntryType::ConfChange, data, ..normal(3) }),
        (member_of(options(1, 7), &[2, 3], &[1]), normal(3)),
    ] {
        let mut follower = in_term(follower);
        let effects = step(&mut follower, committed(entry));
        assert!(outline(&effects).is_empty(), "{effects:?}");
        assert_eq!(finish(&mut follower, persists(effects)), ["ack 3", "apply 3"]);
    }
}

#[test]
fn a_follower_whose_disk_has_stopped_stops_applying_and_stalls() {
    let mut follower = in_term(member(1, 7));
    let mut applied = 2;
    for index in 3..100 {
        let effects = step(&mut follower, committed(normal(index)));
        if outline(&effects).contains(&format!("apply {index}")) {
            applied = index;
            step(&mut follower, Event::Applied { index, conf_changes: Vec::new(), snapshot: None });
        }
        step(&mut follower, Event::Tick);
    }
    assert_eq!(applied, 2 + u64::from(options(1, 7).election_ticks));
    assert!(follower.is_stalled());
}
