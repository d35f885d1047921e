//! Which members a replica counts on while its disk or its apply lags.

use api::etcdserverpb::InternalRaftRequest;
use api::membershippb::ClusterVersionSetRequest;
use datadir::Boot;
use prost::Message as _;
use raft::{
    ConfChange, ConfChangeType, ConfState, Entry, EntryId, EntryType, HardState, Message,
    MessageType, Peer,
};
use replica::{ConfProposal, Effect, Event};

use super::{elect, from, leader, member_of, options, persists, run, step};

fn change(change_type: ConfChangeType, node_id: u64) -> ConfChange {
    ConfChange { change_type, node_id, ..ConfChange::default() }
}

fn propose(change: ConfChange) -> Event {
    Event::ProposeConfChange(ConfProposal { change, needs_ready_learner: false })
}

fn stored(index: u64) -> Event {
    Event::Peer(Message { index, ..from(2, MessageType::AppResp, 2) })
}

/// Quorums of configurations that are two changes apart need not intersect.
#[test]
fn no_change_enters_the_log_while_a_committed_one_waits_for_apply() {
    let mut leader = leader(7);
    run(&mut leader, stored(2));
    run(&mut leader, Event::Applied { index: 2, conf_changes: Vec::new(), snapshot: None });
    run(&mut leader, propose(change(ConfChangeType::AddNode, 4)));
    run(&mut leader, stored(3));
    assert_eq!(leader.committed(), 3);

    let written = persists(step(&mut leader, propose(change(ConfChangeType::RemoveNode, 2))));
    let mut entries = written.iter().flat_map(|persist| &persist.entries);
    assert!(!entries.any(|entry| entry.entry_type.is_conf_change()));
    assert_eq!(leader.configuration().0, [1, 2, 3]);
}

#[test]
fn a_leader_without_a_quorum_steps_down_although_its_disk_has_stalled() {
    let mut leader = leader(7);
    let write = Event::ProposeAsLeader { term: 2, data: vec!["write".into()] };
    assert!(!persists(step(&mut leader, write)).is_empty());
    let mut effects = (0..20).flat_map(|_| step(&mut leader, Event::Tick));
    assert!(effects.any(|effect| matches!(effect, Effect::LeaderChanged { leader: 0, .. })));
}

#[test]
fn a_member_is_not_alone_if_its_wal_may_add_others() {
    let restart = |voters: &[u64], applied| Boot::Restart {
        hard_state: HardState { term: 1, vote: 0, commit: 2 },
        before_first: EntryId::default(),
        entries: [1, 2]
            .map(|index| Entry {
                term: 1,
                index,
                entry_type: EntryType::ConfChange,
                ..Entry::default()
            })
            .into(),
        conf_state: ConfState::from_voters(voters.to_vec()),
        applied,
    };
    let new =
        |ids: &[u64]| Boot::New(ids.iter().map(|&id| Peer { id, ..Peer::default() }).collect());
    for boot in [new(&[1]), restart(&[1], 2)] {
        assert!(boot.is_alone(), "{boot:?}");
    }
    for boot in [new(&[1, 2]), Boot::Join, restart(&[], 0), restart(&[1], 1), restart(&[1, 2], 2)] {
        assert!(!boot.is_alone(), "{boot:?}");
    }
}

/// Each of two voters is removed, and each removal was checked while there were two. A learner that
/// runs etcd would panic at the second entry.
#[test]
fn the_removal_of_the_last_voter_stays_out_of_the_log() {
    let removal = |id| change(ConfChangeType::RemoveNode, id);
    let data = removal(1).encode_to_vec().into();
    let entries = vec![Entry { entry_type: EntryType::ConfChange, data, ..Entry::default() }];
    let forwarded = Message { entries, ..from(2, MessageType::Prop, 0) };
    for (is_local, is_early) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut leader = elect(member_of(options(1, 7), &[1, 2], &[3]));
        run(&mut leader, stored(2));
        run(&mut leader, Event::Applied { index: 2, conf_changes: Vec::new(), snapshot: None });
        run(&mut leader, propose(removal(2)));
        run(&mut leader, stored(3));
        let conf_changes = vec![(3, removal(2).to_v2())];
        let mut events = [
            Event::Applied { index: 3, conf_changes, snapshot: None },
            if is_local { propose(removal(1)) } else { Event::Peer(forwarded.clone()) },
        ];
        if is_early {
            events.reverse();
        }
        let effects: Vec<_> =
            events.into_iter().flat_map(|event| step(&mut leader, event)).collect();
        let is_refusal = |effect: &Effect| {
            matches!(effect, Effect::Refused(_, api::Error::MemberNotEnoughStarted))
        };
        assert_eq!(effects.iter().any(is_refusal), is_local, "{effects:?}");
        assert!(persists(effects).iter().all(|persist| persist.entries.is_empty()));
    }
}

/// A former leader may forward what it has decided before a member was rolled back.
#[test]
fn a_cluster_version_on_which_this_member_would_not_start_stays_out_of_the_log() {
    for (version, is_logged) in
        [("3.6.0", true), ("3.7.0", true), ("3.8.0", false), ("4.0.0", false)]
    {
        let request = InternalRaftRequest {
            cluster_version_set: Some(ClusterVersionSetRequest { ver: version.to_owned() }),
            ..Default::default()
        };
        let entries = vec![Entry { data: request.encode_to_vec().into(), ..Entry::default() }];
        let forwarded = Message { entries, ..from(2, MessageType::Prop, 0) };
        let mut leader = leader(7);
        run(&mut leader, stored(2));
        let writes = persists(step(&mut leader, Event::Peer(forwarded)));
        assert_eq!(writes.iter().any(|write| !write.entries.is_empty()), is_logged, "{version}");
    }
}
