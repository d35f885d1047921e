//! Tests for bugs that Raft libraries had and that a script cannot show: reads, restarts,
//! configurations, invalid messages.

use bytes::Bytes;
use raft::{
    ConfState, Config, ConfigError, Entry, Error, HardState, LOCAL_APPEND_THREAD, MemoryStorage,
    Message, MessageType, RawNode, ReadOnlyOption, ReadState, Snapshot, SnapshotMetadata,
    SnapshotStatus, StateType, Storage,
};

use crate::{commit_change, persist};

type Node = RawNode<MemoryStorage>;

fn snapshot(index: u64, voters: &[u64], learners: &[u64]) -> Snapshot {
    let conf_state = ConfState {
        learners: learners.to_vec(),
        auto_leave: Some(false),
        ..ConfState::from_voters(voters.to_vec())
    };
    let metadata = SnapshotMetadata { conf_state, index, term: 1 };
    Snapshot { data: Bytes::new(), metadata }
}

fn node(config: Config, voters: &[u64], learners: &[u64]) -> Node {
    let mut storage = MemoryStorage::new();
    storage.apply_snapshot(snapshot(10, voters, learners)).expect("empty before");
    storage.set_hard_state(HardState { term: 1, vote: 0, commit: 10 });
    RawNode::new(config, storage).expect("a valid configuration")
}

/// Handles all pending work; returns the messages and reads.
fn drain_ready(node: &mut Node) -> (Vec<Message>, Vec<ReadState>) {
    let mut messages = Vec::new();
    let mut reads = Vec::new();
    while node.has_ready() {
        let ready = node.ready();
        persist(node, &ready);
        messages.extend(ready.messages.iter().cloned());
        reads.extend(ready.read_states.iter().cloned());
        node.advance(ready);
    }
    (messages, reads)
}

fn message(msg_type: MessageType, from: u64, term: u64) -> Message {
    Message { msg_type, from, to: 1, term, ..Message::default() }
}

/// Returns a leader at term 2. Its first entry is not committed yet unless it is the only voter.
fn leader(config: Config, voters: &[u64], learners: &[u64]) -> Node {
    let mut node = node(config, voters, learners);
    node.campaign().expect("a voter");
    drain_ready(&mut node);
    if voters.len() > 1 {
        node.step(message(MessageType::VoteResp, 2, 2)).expect("a vote");
        drain_ready(&mut node);
    }
    assert_eq!(node.basic_status().soft_state.raft_state, StateType::Leader);
    node
}

fn acknowledge(node: &mut Node, from: u64, index: u64) {
    let m = Message { index, ..message(MessageType::AppResp, from, 2) };
    node.step(m).expect("an acknowledgement");
    drain_ready(node);
}

fn request(from: u64, context: &'static [u8]) -> Message {
    let entry = Entry { data: Bytes::from_static(context), ..Entry::default() };
    Message { entries: vec![entry], ..message(MessageType::ReadIndex, from, 0) }
}

/// The entries of an append must follow its index without a gap; etcd then indexed beyond the
/// entries.
#[test]
fn entries_with_a_gap_are_rejected() {
    let mut node = node(Config::new(1), &[1, 2, 3], &[]);
    let entry = |index| Entry { term: 2, index, ..Entry::default() };
    let append =
        |entries| Message { index: 10, log_term: 1, entries, ..message(MessageType::App, 2, 2) };
    for entries in
        [vec![entry(12)], vec![entry(11), entry(13)], vec![entry(11), entry(11)], vec![entry(9)]]
    {
        let error = node.step(append(entries)).expect_err("a gap");
        assert!(matches!(error, Error::InvalidMessage { reason: "gap in entries", .. }), "{error}");
    }
    node.step(append(vec![entry(11), entry(12)])).expect("no gap");
    drain_ready(&mut node);
    assert_eq!(node.storage().last_index(), 12);
}

/// In a cluster with one voter, the read index request of a learner gets a response.
#[test]
fn the_only_voter_responds_to_a_learner() {
    let mut node = leader(Config::new(1), &[1], &[2]);
    node.step(request(2, b"r")).expect("a request");
    let (messages, reads) = drain_ready(&mut node);
    let responses: Vec<_> =
        messages.iter().filter(|m| m.msg_type == MessageType::ReadIndexResp).collect();
    assert_eq!(reads, []);
    assert_eq!(responses.len(), 1);
    assert_eq!((responses[0].to, responses[0].index), (2, 11));
    assert_eq!(responses[0].entries[0].data, "r");
}

/// Without CheckQuorum a leader's lease would never end.
#[test]
fn lease_based_reads_need_the_check_of_the_quorum() {
    let config = Config { read_only_option: ReadOnlyOption::LeaseBased, ..Config::new(1) };
    assert!(matches!(config.validate(), Err(ConfigError::LeaseWithoutCheckQuorum)));
    assert!(RawNode::new(config.clone(), MemoryStorage::new()).is_err());
    Config { check_quorum: true, ..config }.validate().expect("with a check");
}

/// There are two read requests with equal contexts, and the heartbeat response for the first one is
/// late. It does not confirm the second.
#[test]
fn a_late_heartbeat_response_confirms_no_later_read() {
    let mut node = leader(Config::new(1), &[1, 2, 3], &[]);
    acknowledge(&mut node, 2, 11);
    let mut contexts = Vec::new();
    for _ in 0..2 {
        node.read_index(Bytes::from_static(b"same"));
        let (messages, reads) = drain_ready(&mut node);
        assert_eq!(reads, []);
        let heartbeat = messages.iter().find(|m| m.msg_type == MessageType::Heartbeat);
        contexts.push(heartbeat.expect("it asks the others").context.clone());
    }
    for (context, confirmed) in contexts.into_iter().zip([1, 1]) {
        let m = Message { context, ..message(MessageType::HeartbeatResp, 2, 2) };
        node.step(m).expect("an answer");
        assert_eq!(drain_ready(&mut node).1.len(), confirmed);
    }
}

#[test]
fn heartbeat_responses_cause_one_empty_append_per_tick_if_they_are_limited() {
    for (limit_empty_appends, expected) in [(false, 3), (true, 1)] {
        let mut node = leader(Config { limit_empty_appends, ..Config::new(1) }, &[1, 2, 3], &[]);
        acknowledge(&mut node, 2, 11);
        node.propose(Bytes::from_static(b"in flight")).expect("a proposal");
        drain_ready(&mut node);
        for _ in 0..2 {
            node.tick();
            for _ in 0..3 {
                node.step(message(MessageType::HeartbeatResp, 2, 2)).expect("an answer");
            }
            let (messages, _) = drain_ready(&mut node);
            let appends = messages.iter().filter(|m| m.msg_type == MessageType::App);
            assert_eq!(appends.count(), expected);
        }
    }
}

/// In the Go library (etcd-io/raft#442), a snapshot was modified while it was being sent. Here each
/// returned snapshot is an independent value.
#[test]
fn a_snapshot_in_a_ready_is_a_copy() {
    let storage = MemoryStorage::new();
    let mut handed_out = storage.snapshot().expect("in memory");
    handed_out.metadata.index = 7;
    handed_out.metadata.conf_state.voters.push(7);
    assert_eq!(storage.snapshot().expect("in memory"), Snapshot::default());
    fn is_shared<T: Send + Sync>(_: &T) {}
    is_shared(&handed_out);
}

/// A read that arrives before the leader has committed an entry in its term waits until then.
#[test]
fn a_read_before_the_first_commit_waits() {
    let mut node = leader(Config::new(1), &[1, 2, 3], &[]);
    node.read_index(Bytes::from_static(b"own"));
    node.step(request(3, b"theirs")).expect("a request");
    let (messages, reads) = drain_ready(&mut node);
    assert_eq!((messages.len(), reads.len()), (0, 0));
    let m = Message { index: 11, ..message(MessageType::AppResp, 2, 2) };
    node.step(m).expect("an acknowledgement");
    let (messages, _) = drain_ready(&mut node);
    let last = messages.iter().rfind(|m| m.msg_type == MessageType::Heartbeat).expect("it asks");
    let response =
        Message { context: last.context.clone(), ..message(MessageType::HeartbeatResp, 2, 2) };
    node.step(response).expect("an answer");
    let (messages, reads) = drain_ready(&mut node);
    assert_eq!(reads, [ReadState { index: 11, request_ctx: Bytes::from_static(b"own") }]);
    assert!(messages.iter().any(|m| m.msg_type == MessageType::ReadIndexResp && m.to == 3));
}

/// A leader that hears from no other member stops serving reads after an election timeout, even
/// with a lease.
#[test]
fn a_lease_ends() {
    let config = Config {
        check_quorum: true,
        read_only_option: ReadOnlyOption::LeaseBased,
        ..Config::new(1)
    };
    let timeout = config.election_tick;
    let mut node = leader(config, &[1, 2, 3], &[]);
    acknowledge(&mut node, 2, 11);
    node.read_index(Bytes::from_static(b"a"));
    assert_eq!(drain_ready(&mut node).1.len(), 1);
    for _ in 0..2 * timeout {
        node.tick();
    }
    node.read_index(Bytes::from_static(b"b"));
    assert_eq!(drain_ready(&mut node).1, []);
}

/// The acknowledgement of a snapshot does not count for a newer one that is still being written.
#[test]
fn an_older_snapshot_does_not_stand_for_a_newer_one() {
    let config = Config { async_storage_writes: true, ..Config::new(1) };
    let mut node = node(config, &[1, 2, 3], &[]);
    let mut responses = Vec::new();
    for index in [20, 30] {
        let snapshot = Some(Box::new(snapshot(index, &[1, 2, 3], &[])));
        node.step(Message { snapshot, ..message(MessageType::Snap, 2, 1) }).expect("a snapshot");
        let ready = node.ready();
        assert_eq!(ready.snapshot.map(|snapshot| snapshot.metadata.index), Some(index));
        let append = ready.messages.into_iter().find(|m| m.to == LOCAL_APPEND_THREAD);
        let append = append.expect("something to write");
        let to_self = append.responses.into_iter().filter(|m| m.to == 1);
        responses.push((append.snapshot.expect("the snapshot"), to_self.collect::<Vec<_>>()));
    }
    for (at, (written, to_self)) in responses.into_iter().enumerate() {
        node.storage_mut().apply_snapshot(*written).expect("newer");
        for m in to_self {
            node.step_local(m).expect("an acknowledgement");
        }
        assert_eq!(node.basic_status().applied, [20, 30][at]);
        // An append after the newest snapshot is accepted, whichever of the two is written.
        let m = Message { index: 30, log_term: 1, commit: 30, ..message(MessageType::App, 2, 1) };
        node.step(m).expect("an append");
        let ready = node.ready();
        let replies = ready.messages.iter().chain(ready.messages.iter().flat_map(|m| &m.responses));
        let response =
            replies.filter(|m| m.msg_type == MessageType::AppResp).last().expect("an answer");
        assert_eq!((response.reject, response.index), (false, 30));
    }
}

/// The term of the entry before the first is that of the snapshot.
#[test]
fn a_storage_knows_the_term_of_its_snapshot() {
    let node = node(Config::new(1), &[1, 2, 3], &[]);
    assert_eq!(node.storage().term(10).expect("kept"), 1);
    assert_eq!((node.storage().first_index(), node.storage().last_index()), (11, 10));
    // so an append that follows the snapshot matches
    let mut node = node;
    let m = Message { index: 10, log_term: 1, ..message(MessageType::App, 2, 1) };
    node.step(m).expect("an append");
    let (messages, _) = drain_ready(&mut node);
    assert!(messages.iter().all(|m| !m.reject), "{messages:?}");
}

/// The member crashed after it installed a snapshot and before it saved the hard state, so the
/// stored hard state is older.
#[test]
fn a_hard_state_older_than_the_snapshot_is_advanced() {
    let mut storage = MemoryStorage::new();
    storage.set_hard_state(HardState { term: 1, vote: 2, commit: 3 });
    let mut newer = snapshot(20, &[1, 2, 3], &[]);
    newer.metadata.term = 4;
    storage.apply_snapshot(newer).expect("empty before");
    let node = RawNode::new(Config::new(1), storage).expect("it starts");
    let expected = HardState { term: 4, vote: 0, commit: 20 };
    assert_eq!(node.basic_status().hard_state, expected);
    // A commit index beyond the log means corruption, and is rejected.
    let mut storage = MemoryStorage::new();
    storage.apply_snapshot(snapshot(20, &[1, 2, 3], &[])).expect("empty before");
    storage.set_hard_state(HardState { term: 4, vote: 2, commit: 21 });
    let error = RawNode::new(Config::new(1), storage).expect_err("beyond the log");
    assert!(matches!(error, ConfigError::OutOfRange { name: "state.commit", .. }), "{error}");
}

/// A member that starts from just a snapshot has no term yet. It must be able to reject a pre-vote;
/// etcd panics.
#[test]
fn a_member_without_a_term_rejects_a_pre_vote() {
    let mut storage = MemoryStorage::new();
    storage.apply_snapshot(snapshot(10, &[1, 2, 3], &[])).expect("empty before");
    let mut node = RawNode::new(Config::new(1), storage).expect("a valid configuration");
    node.step(Message { index: 5, log_term: 1, ..message(MessageType::PreVote, 2, 1) })
        .expect("a request");
    let (messages, _) = drain_ready(&mut node);
    assert!(messages.iter().any(|m| m.msg_type == MessageType::PreVoteResp && m.reject));
}

#[test]
fn a_waiting_read_is_served_when_a_smaller_quorum_has_confirmed_it() {
    use raft::ConfChangeType::{AddLearnerNode, RemoveNode};
    for (count, change_type) in
        (2..=6).flat_map(|size| [(size, RemoveNode), (size, AddLearnerNode)])
    {
        let voters: Vec<u64> = (1..=count).collect();
        let mut node = node(Config::new(1), &voters, &[]);
        node.campaign().expect("a voter");
        drain_ready(&mut node);
        for from in 2..=count {
            node.step(message(MessageType::VoteResp, from, 2)).expect("a vote");
        }
        (2..=count).for_each(|from| acknowledge(&mut node, from, 11));
        let change = raft::ConfChange { change_type, node_id: count, ..Default::default() };
        commit_change(&mut node, &change.to_v2());
        node.read_index(Bytes::from_static(b"read"));
        let context = drain_ready(&mut node).0.remove(0).context;
        // One response is missing for a quorum.
        for from in 2..=count / 2 {
            let response = message(MessageType::HeartbeatResp, from, 2);
            node.step(Message { context: context.clone(), ..response }).expect("a response");
        }
        assert_eq!(drain_ready(&mut node).1, []);
        node.apply_conf_change(&change.to_v2()).expect("a valid change");
        let has_smaller_quorum = count % 2 == 0;
        assert_eq!(drain_ready(&mut node).1.len(), usize::from(has_smaller_quorum), "{change:?}");
    }
}

/// The type of each message for `to`, and the index of the entry that it follows.
fn sent_to(node: &mut Node, to: u64) -> Vec<(MessageType, u64)> {
    let messages = drain_ready(node).0.into_iter();
    messages.filter(|m| m.to == to).map(|m| (m.msg_type, m.index)).collect()
}

/// A follower gets a message that its leader had sent in an earlier term. Its response only carries
/// the term, and the leader's log is compacted.
#[test]
fn the_response_to_a_message_of_an_earlier_term_acknowledges_nothing() {
    for late in [MessageType::Heartbeat, MessageType::App] {
        let mut follower = node(Config { pre_vote: true, ..Config::new(2) }, &[1, 2, 3], &[]);
        let vote = Message { to: 2, index: 10, log_term: 1, ..message(MessageType::Vote, 1, 2) };
        follower.step(vote.clone()).expect("a request");
        drain_ready(&mut follower);
        follower.step(Message { msg_type: late, term: 1, ..vote }).expect("a late message");
        let response = drain_ready(&mut follower).0.pop().expect("a response");

        let mut node = leader(Config::new(1), &[1, 2, 3], &[]);
        node.step(response).expect("a response");
        assert_eq!(sent_to(&mut node, 2), [], "{late}");
        node.step(message(MessageType::HeartbeatResp, 2, 2)).expect("a response");
        assert_eq!(sent_to(&mut node, 2), [(MessageType::App, 10)], "{late}");
    }
}

#[test]
fn a_repeated_acknowledgement_does_not_cause_a_second_snapshot() {
    let mut node = leader(Config::new(1), &[1, 2, 3], &[]);
    let acknowledgement = Message { index: 4, ..message(MessageType::AppResp, 2, 2) };
    node.step(acknowledgement.clone()).expect("an acknowledgement");
    assert_eq!(sent_to(&mut node, 2), [(MessageType::Snap, 0)]);
    node.report_snapshot(2, SnapshotStatus::Finish);
    node.step(acknowledgement).expect("an acknowledgement");
    assert_eq!(sent_to(&mut node, 2), []);
    node.step(Message { index: 10, ..message(MessageType::AppResp, 2, 2) }).expect("installed");
    assert_eq!(sent_to(&mut node, 2), [(MessageType::App, 10)]);
}

/// Member 3 has granted a pre-vote for term 2, which member 2 has won meanwhile.
#[test]
fn a_pre_vote_counts_only_for_the_term_that_it_was_granted_for() {
    let mut node = node(Config { pre_vote: true, ..Config::new(1) }, &[1, 2, 3], &[]);
    node.step(message(MessageType::Heartbeat, 2, 2)).expect("a heartbeat");
    node.campaign().expect("a voter");
    for (granted_for, term) in [(2, 2), (4, 2), (3, 3)] {
        node.step(message(MessageType::PreVoteResp, 3, granted_for)).expect("a pre-vote");
        drain_ready(&mut node);
        assert_eq!(node.basic_status().hard_state.term, term, "granted for {granted_for}");
    }
}

/// Two rounds in one term ask the same question, and etcd's responses do not name their round. So a
/// late response starts an election, but it is no vote in it.
#[test]
fn a_pre_vote_of_an_earlier_round_elects_nobody() {
    let mut node = node(Config { pre_vote: true, ..Config::new(1) }, &[1, 2, 3], &[]);
    node.campaign().expect("a voter");
    node.step(message(MessageType::Heartbeat, 2, 1)).expect("a heartbeat");
    node.campaign().expect("a voter");
    for from in [3, 3, 2] {
        node.step(message(MessageType::PreVoteResp, from, 2)).expect("a pre-vote");
        drain_ready(&mut node);
        let status = node.basic_status();
        assert_eq!(status.soft_state.raft_state, StateType::Candidate);
        assert_eq!(status.hard_state, HardState { term: 2, vote: 1, commit: 10 });
    }
}

/// The remaining voter may have committed entries that the removed leader does not know.
#[test]
fn a_removed_leader_needs_the_only_voter_to_confirm_a_read() {
    let mut node = leader(Config::new(1), &[1, 2], &[]);
    acknowledge(&mut node, 2, 11);
    let change_type = raft::ConfChangeType::RemoveNode;
    let removal = raft::ConfChange { change_type, node_id: 1, ..Default::default() };
    commit_change(&mut node, &removal.to_v2());
    node.apply_conf_change(&removal.to_v2()).expect("a valid change");
    node.read_index(Bytes::from_static(b"read"));
    let (mut messages, reads) = drain_ready(&mut node);
    assert_eq!(reads, []);
    let context = messages.pop().expect("a heartbeat").context;
    node.step(Message { context, ..message(MessageType::HeartbeatResp, 2, 2) }).expect("an echo");
    assert_eq!(drain_ready(&mut node).1.len(), 1);
}

/// The former leader may have acknowledged entry 11, although the stored commit index is 10.
#[test]
fn the_only_voter_serves_no_read_before_its_first_commit() {
    let mut storage = MemoryStorage::new();
    storage.apply_snapshot(snapshot(10, &[1], &[])).expect("empty before");
    storage.append(&[Entry { term: 1, index: 11, ..Entry::default() }]);
    storage.set_hard_state(HardState { term: 1, vote: 0, commit: 10 });
    let mut node = RawNode::new(Config::new(1), storage).expect("a valid configuration");
    node.campaign().expect("a voter");
    let vote = node.ready();
    persist(&mut node, &vote);
    node.advance(vote);
    assert_eq!(node.basic_status().soft_state.raft_state, StateType::Leader);
    node.read_index(Bytes::from_static(b"read"));
    let reads = drain_ready(&mut node).1;
    assert_eq!(reads, [ReadState { index: 12, request_ctx: Bytes::from_static(b"read") }]);
}

#[test]
fn a_change_that_was_dropped_for_its_size_does_not_hold_up_the_next() {
    let config = Config { max_uncommitted_entries_size: 8, ..Config::new(1) };
    let mut node = leader(config, &[1, 2, 3], &[]);
    let change = raft::ConfChange { node_id: 4, ..Default::default() };
    node.propose(Bytes::from_static(b"12345678")).expect("within the limit");
    assert!(matches!(node.propose_conf_change(&change), Err(Error::ProposalDropped)));
    drain_ready(&mut node);
    acknowledge(&mut node, 2, 12);
    node.propose_conf_change(&change).expect("within the limit");
    assert!(node.ready().entries[0].entry_type.is_conf_change());
}

/// A torn write has kept the first entry of term 4, but not the hard state that followed it.
#[test]
fn the_terms_in_the_log_do_not_decrease_after_a_lost_hard_state() {
    let mut storage = MemoryStorage::new();
    storage.apply_snapshot(snapshot(10, &[1], &[])).expect("empty before");
    storage.append(&[Entry { term: 4, index: 11, ..Entry::default() }]);
    storage.set_hard_state(HardState { term: 1, vote: 2, commit: 10 });
    let mut node = RawNode::new(Config::new(1), storage).expect("it starts");
    assert_eq!(node.basic_status().hard_state, HardState { term: 4, vote: 0, commit: 10 });
    node.campaign().expect("a voter");
    drain_ready(&mut node);
    assert_eq!(node.storage().term(12).expect("the leader's first entry"), 5);
}
