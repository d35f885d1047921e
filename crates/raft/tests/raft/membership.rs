//! What an application needs for membership changes: decoding them, and detecting a member that
//! refuses the leader's snapshot.

use raft::{
    Bytes, ConfChange, ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2,
    ConfState, Config, DecodeError, Entry, EntryType, Error, MemoryStorage, Message, MessageType,
    Peer, RawNode, SnapshotStatus,
};

struct Member {
    node: RawNode<MemoryStorage>,
    conf_state: ConfState,
}

impl Member {
    fn new(id: u64) -> Self {
        Self::with_config(Config::new(id))
    }

    /// Returns a member that refuses a snapshot that does not list it, as in etcd.
    fn strict(id: u64) -> Self {
        Self::with_config(Config { app_manages_recovery: true, ..Config::new(id) })
    }

    fn with_config(config: Config) -> Self {
        let node = RawNode::new(config, MemoryStorage::new()).expect("a valid config");
        Self { node, conf_state: ConfState::default() }
    }

    /// Returns the leader of a cluster of one, with a compacted log.
    fn leader() -> Self {
        let mut member = Self::new(1);
        member.node.bootstrap(&[Peer { id: 1, ..Peer::default() }]).expect("it is empty");
        member.handle_ready();
        member.node.campaign().expect("a voter");
        member.handle_ready();
        member.compact();
        member
    }

    fn handle_ready(&mut self) -> Vec<Message> {
        let mut messages = Vec::new();
        while self.node.has_ready() {
            let mut ready = self.node.ready();
            crate::persist(&mut self.node, &ready);
            messages.append(&mut ready.messages);
            for entry in &ready.committed_entries {
                if let Some(change) = entry.decode_conf_change().expect("well-formed") {
                    self.conf_state = self.node.apply_conf_change(&change).expect("possible");
                }
            }
            self.node.advance(ready);
        }
        messages
    }

    fn compact(&mut self) {
        let applied = self.node.basic_status().applied;
        let storage = self.node.storage_mut();
        storage.create_snapshot(applied, Some(self.conf_state.clone()), Bytes::new()).expect("new");
        storage.compact(applied).expect("not compacted yet");
    }

    fn propose(&mut self, change_type: ConfChangeType, node_id: u64) {
        let change = ConfChange { change_type, node_id, ..ConfChange::default() };
        self.node.propose_conf_change(&change).expect("it leads");
    }
}

/// Ticks the leader, and exchanges messages for a fixed number of round trips. `send` sees each
/// snapshot before it is delivered.
fn exchange(leader: &mut Member, joiner: &mut Member, send: impl Fn(&mut Member, &mut Message)) {
    for _ in 0..10 {
        leader.node.tick();
        for mut message in leader.handle_ready() {
            if message.msg_type == MessageType::Snap {
                send(leader, &mut message);
            }
            joiner.node.step(message).expect("a correct message");
        }
        for message in joiner.handle_ready() {
            leader.node.step(message).expect("a correct message");
        }
    }
}

fn report(leader: &mut Member, message: &mut Message) {
    leader.node.report_snapshot(message.to, SnapshotStatus::Finish);
}

/// Returns a leader, and a learner that has refused its snapshot.
fn stuck_learner() -> (Member, Member) {
    let mut leader = Member::leader();
    let mut joiner = Member::strict(2);
    leader.propose(ConfChangeType::AddLearnerNode, 2);
    exchange(&mut leader, &mut joiner, report);
    assert_eq!(leader.node.members_needing_newer_snapshot(), [2]);
    (leader, joiner)
}

#[test]
fn a_change_of_either_format_is_decoded() {
    let entry =
        |entry_type, data: Vec<u8>| Entry { entry_type, data: data.into(), term: 1, index: 1 };
    let old = ConfChange { node_id: 4, context: "url".into(), ..ConfChange::default() };
    let new = old.to_v2();
    let decoded = Ok(Some(new.clone()));
    assert_eq!(entry(EntryType::ConfChange, old.encode_to_vec()).decode_conf_change(), decoded);
    assert_eq!(entry(EntryType::ConfChangeV2, new.encode_to_vec()).decode_conf_change(), decoded);
    assert_eq!(entry(EntryType::Normal, new.encode_to_vec()).decode_conf_change(), Ok(None));
    let leave = entry(EntryType::ConfChangeV2, Vec::new()).decode_conf_change();
    assert!(leave.expect("well-formed").expect("a change").is_leave_joint());
    for entry_type in [EntryType::ConfChange, EntryType::ConfChangeV2] {
        let truncated = entry(entry_type, vec![0x08]);
        assert_eq!(truncated.decode_conf_change(), Err(DecodeError::UnexpectedEof));
    }
}

#[test]
fn a_decoded_joint_change_takes_effect() {
    let mut leader = Member::leader();
    let add = |node_id| ConfChangeSingle { change_type: ConfChangeType::AddNode, node_id };
    let change = ConfChangeV2 {
        transition: ConfChangeTransition::JointExplicit,
        changes: vec![add(2), add(3)],
        context: Bytes::new(),
    };
    leader.node.propose_conf_change_v2(&change).expect("it leads");
    leader.handle_ready();
    assert_eq!(leader.conf_state.voters, [1, 2, 3]);
    assert_eq!(leader.conf_state.voters_outgoing, [1]);
}

/// The leader can commit nothing without the new voter, so it may never take another snapshot.
#[test]
fn a_new_member_catches_up_with_a_snapshot_from_before_it_was_added() {
    for change_type in [ConfChangeType::AddNode, ConfChangeType::AddLearnerNode] {
        let mut leader = Member::leader();
        let mut joiner = Member::new(2);
        leader.propose(change_type, 2);
        leader.handle_ready();
        leader.node.propose("x".into()).expect("it leads");
        exchange(&mut leader, &mut joiner, report);
        assert_eq!(joiner.node.basic_status().applied, *leader.node.log_indexes().end());
        assert_eq!(joiner.conf_state, leader.conf_state);
        assert_eq!(joiner.node.refused_snapshots(), 0);
        assert!(leader.node.members_needing_newer_snapshot().is_empty());
    }
}

#[test]
fn a_reported_snapshot_needs_no_acknowledgement() {
    let mut leader = Member::leader();
    let mut joiner = Member::new(2);
    leader.propose(ConfChangeType::AddNode, 2);
    let is_snapshot = |message: &Message| message.msg_type == MessageType::Snap;
    let probe = leader.handle_ready().pop().expect("a probe");
    joiner.node.step(probe).expect("an append");
    leader.node.step(joiner.handle_ready().pop().expect("a rejection")).expect("correct");
    let snapshot = leader.handle_ready().into_iter().find(is_snapshot).expect("a snapshot");
    joiner.node.step(snapshot).expect("a snapshot");
    assert_eq!(joiner.handle_ready().len(), 1, "this acknowledgement is lost");

    leader.node.report_snapshot(2, SnapshotStatus::Finish);
    exchange(&mut leader, &mut joiner, |_, _| panic!("a second snapshot"));
    assert_eq!(joiner.node.basic_status().applied, leader.node.basic_status().applied);
}

#[test]
fn both_sides_report_a_refused_snapshot_until_there_is_a_newer_one() {
    for change_type in [ConfChangeType::AddNode, ConfChangeType::AddLearnerNode] {
        let mut leader = Member::leader();
        let mut joiner = Member::strict(2);
        leader.propose(change_type, 2);
        exchange(&mut leader, &mut joiner, report);
        assert_eq!(leader.node.members_needing_newer_snapshot(), [2]);
        assert!(joiner.node.refused_snapshots() > 1);
        assert_eq!(joiner.node.basic_status().applied, 0);

        leader.compact();
        exchange(&mut leader, &mut joiner, report);
        assert!(leader.node.members_needing_newer_snapshot().is_empty());
        assert_eq!(joiner.node.basic_status().applied, leader.node.basic_status().applied);
        let refused = joiner.node.refused_snapshots();
        exchange(&mut leader, &mut joiner, report);
        assert_eq!(joiner.node.refused_snapshots(), refused);
    }
}

#[test]
fn a_newer_snapshot_is_sent_only_after_the_refused_one_is_reported() {
    let mut leader = Member::leader();
    let mut joiner = Member::strict(2);
    leader.propose(ConfChangeType::AddNode, 2);
    exchange(&mut leader, &mut joiner, |_, _| {});
    leader.compact();
    exchange(&mut leader, &mut joiner, |_, _| {});
    assert_eq!(leader.node.members_needing_newer_snapshot(), [2]);
    assert_eq!(joiner.node.refused_snapshots(), 1);

    leader.node.report_snapshot(2, SnapshotStatus::Finish);
    exchange(&mut leader, &mut joiner, |_, _| {});
    assert!(leader.node.members_needing_newer_snapshot().is_empty());
    assert_eq!(joiner.node.basic_status().applied, leader.node.basic_status().applied);
}

/// etcd replaces the snapshot in the message by a current one.
#[test]
fn a_member_that_catches_up_with_another_snapshot_is_no_longer_listed() {
    let (mut leader, mut joiner) = stuck_learner();
    exchange(&mut leader, &mut joiner, |leader, message| {
        let metadata = &mut message.snapshot.as_mut().expect("a snapshot").metadata;
        metadata.index = leader.node.basic_status().applied;
        metadata.conf_state = leader.conf_state.clone();
    });
    assert!(leader.node.members_needing_newer_snapshot().is_empty());
}

#[test]
fn a_removed_member_is_no_longer_listed() {
    let (mut leader, _) = stuck_learner();
    leader.propose(ConfChangeType::RemoveNode, 2);
    leader.handle_ready();
    assert!(leader.node.members_needing_newer_snapshot().is_empty());
}

#[test]
fn a_former_leader_lists_no_member() {
    let (mut leader, _) = stuck_learner();
    let msg_type = MessageType::Heartbeat;
    let heartbeat = Message { msg_type, from: 3, to: 1, term: 9, ..Message::default() };
    leader.node.step(heartbeat).expect("a correct message");
    assert!(leader.node.members_needing_newer_snapshot().is_empty());
}

/// Exchanges messages without ticks until there are none. Returns the errors of the joiner.
fn settle(leader: &mut Member, joiner: &mut Member) -> Vec<Error> {
    let mut errors = Vec::new();
    for _ in 0..20 {
        let messages = leader.handle_ready();
        if messages.is_empty() {
            return errors;
        }
        for mut message in messages {
            if message.msg_type == MessageType::Snap {
                report(leader, &mut message);
            }
            errors.extend(joiner.node.step(message).err());
        }
        for message in joiner.handle_ready() {
            leader.node.step(message).expect("a correct message");
        }
    }
    panic!("the messages never end");
}

#[test]
fn a_follower_waits_for_a_snapshot_that_covers_the_compacted_entries() {
    for is_unreachable in [false, true] {
        let mut leader = Member::leader();
        let mut joiner = Member::new(2);
        leader.propose(ConfChangeType::AddLearnerNode, 2);
        exchange(&mut leader, &mut joiner, report);
        for _ in 0..2 {
            leader.node.propose("lost".into()).expect("it leads");
            leader.handle_ready();
        }
        if is_unreachable {
            leader.node.report_unreachable(2);
        }
        let applied = leader.node.basic_status().applied;
        leader.node.storage_mut().compact(applied - 1).expect("applied");
        leader.node.tick();
        assert_eq!(settle(&mut leader, &mut joiner), []);
        exchange(&mut leader, &mut joiner, |_, _| panic!("a useless snapshot"));
        assert_eq!(leader.node.members_needing_newer_snapshot(), [2]);

        leader.compact();
        exchange(&mut leader, &mut joiner, report);
        assert_eq!(joiner.node.basic_status().applied, applied);
        assert!(leader.node.members_needing_newer_snapshot().is_empty());
    }
}

#[test]
fn a_joiner_that_was_bootstrapped_reports_it_and_acknowledges_nothing() {
    for (peer_count, compacts) in [(2, false), (2, true), (3, false), (3, true), (9, false)] {
        let peers: Vec<_> = (1..=peer_count).map(|id| Peer { id, ..Peer::default() }).collect();
        let mut leader = Member::new(1);
        leader.node.bootstrap(&peers[..1]).expect("it is empty");
        leader.handle_ready();
        leader.node.campaign().expect("a voter");
        leader.handle_ready();
        let mut joiner = Member::new(2);
        joiner.node.bootstrap(&peers).expect("it is empty");
        joiner.handle_ready();
        if compacts {
            joiner.compact();
        }
        leader.propose(ConfChangeType::AddNode, 2);
        for _ in 0..3 {
            let errors = settle(&mut leader, &mut joiner);
            assert!(matches!(errors[..], [Error::LogDiverged { .. }]), "{errors:?}");
            assert_eq!(leader.node.progress().get(2).expect("a member").match_index, 0);
            leader.node.report_unreachable(2);
            leader.node.tick();
        }
    }
}
