//! How a leader sends and stores the entries of several calls of `propose`.

use raft::{
    ConfState, Config, Entry, MemoryStorage, Message, MessageType, NO_LIMIT, RawNode, Snapshot,
    Storage,
};

use crate::persist;

type Node = RawNode<MemoryStorage>;

/// Handles all work, and returns the recipient and the indexes of each append with entries.
fn appends(node: &mut Node) -> Vec<(u64, Vec<u64>)> {
    let mut appends = Vec::new();
    while node.has_ready() {
        let ready = node.ready();
        persist(node, &ready);
        for m in ready.messages.iter().filter(|m| !m.entries.is_empty()) {
            appends.push((m.to, m.entries.iter().map(|entry| entry.index).collect()));
        }
        node.advance(ready);
    }
    appends
}

fn receive(node: &mut Node, msg_type: MessageType, from: u64, term: u64, index: u64) {
    let m = Message { msg_type, from, to: 1, term, index, ..Message::default() };
    node.step(m).expect("a valid message");
}

/// Returns a leader of term 1 with three proposals after its first entry, and no `Ready` since.
fn leader_with_proposals(config: Config) -> Node {
    let mut snapshot = Snapshot::default();
    snapshot.metadata.conf_state = ConfState::from_voters(vec![1, 2, 3]);
    let mut storage = MemoryStorage::new();
    storage.apply_snapshot(snapshot).expect("the first snapshot");
    let mut node = RawNode::new(config, storage).expect("a valid configuration");
    node.campaign().expect("a voter");
    appends(&mut node);
    receive(&mut node, MessageType::VoteResp, 2, 1, 0);
    appends(&mut node);
    for follower in [2, 3] {
        receive(&mut node, MessageType::AppResp, follower, 1, 1);
    }
    appends(&mut node);
    for _ in 0..3 {
        node.propose(vec![0; 100].into()).expect("it leads");
    }
    node
}

#[test]
fn proposals_share_as_few_appends_as_the_limits_allow() {
    let cases: [(u64, usize, &[&[u64]]); 4] = [
        (NO_LIMIT, 9, &[&[2, 3, 4]]),
        (250, 9, &[&[2, 3], &[4]]),
        (0, 9, &[&[2], &[3], &[4]]),
        (0, 2, &[&[2], &[3]]),
    ];
    for (max_size_per_msg, max_inflight_msgs, batches) in cases {
        let config = Config { max_size_per_msg, max_inflight_msgs, ..Config::new(1) };
        let to = |follower| batches.iter().map(move |batch| (follower, batch.to_vec()));
        let expected: Vec<_> = to(2).chain(to(3)).collect();
        assert_eq!(appends(&mut leader_with_proposals(config)), expected);
    }
}

#[test]
fn a_leader_counts_its_own_copy_of_the_proposals_only_once_it_is_stored() {
    let mut node = leader_with_proposals(Config::new(1));
    let ready = node.ready();
    node.propose("later".into()).expect("it leads");
    receive(&mut node, MessageType::AppResp, 2, 1, 4);
    receive(&mut node, MessageType::AppResp, 2, 1, 5);
    assert_eq!(node.basic_status().hard_state.commit, 1);
    persist(&mut node, &ready);
    node.advance(ready);
    assert_eq!(node.basic_status().hard_state.commit, 4);
    appends(&mut node);
    assert_eq!(node.basic_status().hard_state.commit, 5);
}

#[test]
fn a_deposed_leader_sends_no_proposals() {
    let mut node = leader_with_proposals(Config::new(1));
    receive(&mut node, MessageType::Heartbeat, 2, 2, 0);
    assert_eq!(appends(&mut node), []);
}

#[test]
fn moving_entries_into_the_storage_equals_appending_them() {
    let entries = |term, first, end| -> Vec<_> {
        (first..end).map(|index| Entry { term, index, ..Entry::default() }).collect()
    };
    let mut storage = MemoryStorage::new();
    storage.append(&entries(1, 1, 6));
    storage.compact(2).expect("in the log");
    for first in 1..=6 {
        for end in first..9 {
            let mut new = entries(2, first, end);
            let mut appended = storage.clone();
            appended.append(&new);
            let mut moved = storage.clone();
            moved.append_from(&mut new);
            assert_eq!(new, []);
            let [moved, appended] = [moved, appended]
                .map(|log| log.entries(3, log.last_index() + 1, NO_LIMIT).expect("in the log"));
            assert_eq!(moved, appended);
        }
    }
}
