//! A member without data takes part in Raft only if no peer has seen it run, and a member that a
//! restore has missed takes no part.

use std::collections::{BTreeMap, VecDeque};

use cluster::{Cluster, Member};
use datadir::boot::{self, FirstStart, Start};
use datadir::{DataDir, LogWriter, Persist};
use platform::MemDisk;
use raft::{Message, MessageType};
use replica::identity::IdentityCheck;
use replica::missed::MissedMembers;
use replica::{Effect, Event, Proposal, Replica};

const CLUSTER_ID: u64 = 9;
const LOCAL: u64 = 1;

/// What a peer does when it is asked for its member list.
#[derive(Clone, Copy, PartialEq)]
enum Peer {
    Down,
    /// It never responds.
    Hangs,
    Unaware,
    Witness,
    /// It lists the local ID as published, but in another cluster.
    Stranger,
}

fn member_list(size: u64, has_run: bool) -> Vec<Member> {
    let member = |id| Member {
        id,
        name: format!("m{id}"),
        peer_urls: vec![format!("http://m{id}:2380")],
        client_urls: Vec::from_iter(has_run.then(|| format!("http://m{id}:2379"))),
        ..Member::default()
    };
    (1..=size).map(member).collect()
}

/// The member 1, with the peers around it.
struct Local {
    disk: MemDisk,
    size: u64,
    is_founder: bool,
    replica: Replica,
    log: LogWriter<MemDisk>,
    peers: BTreeMap<u64, Peer>,
    /// The writes that wait, if the disk is stalled.
    stalled: Option<Vec<Persist>>,
    sent: Vec<MessageType>,
    witness: Option<u64>,
}

impl Local {
    fn start(disk: MemDisk, size: u64, is_founder: bool) -> Self {
        Self::start_with(disk, size, is_founder, false)
    }

    fn start_with(disk: MemDisk, size: u64, is_founder: bool, pre_vote: bool) -> Self {
        let files = DataDir::new(disk.clone(), "/data".as_ref(), None);
        let prepared = boot::prepare(&files, &Start::Ordinary).expect("accepted");
        let (opened, state) =
            prepared.open(disk.clone(), &testkit::data_dir::startup::options()).expect("open");
        let cluster = Cluster::from_members(CLUSTER_ID, member_list(size, false));
        let loaded = match state {
            Some(state) => opened.resume(state, &Start::Ordinary),
            None if is_founder => {
                opened.begin(FirstStart::found(&cluster, LOCAL), &Start::Ordinary)
            }
            None => opened.begin(FirstStart::join(&cluster, LOCAL), &Start::Ordinary),
        };
        let loaded = loaded.expect("loaded");
        let check = IdentityCheck::for_start(&loaded, &Start::Ordinary);
        let missed = MissedMembers::for_start(&loaded);
        let options =
            replica::Options { log_bytes: None, pre_vote, ..crate::members::options(LOCAL, 1) };
        let replica = Replica::new(options, loaded.boot).expect("a replica");
        let mut local = Self {
            disk,
            size,
            is_founder,
            replica: replica.with_identity_check(check).with_missed_members(missed),
            log: loaded.storage.into_writers().expect("writable").log,
            peers: BTreeMap::new(),
            stalled: None,
            sent: Vec::new(),
            witness: None,
        };
        local.handle(Event::Propose(vec![Proposal::new(1, "publication".into())]));
        local
    }

    fn restart(self) -> Self {
        let disk = self.disk.crashed_with(platform::Survival::Nothing, |_| 0);
        Self::start(disk, self.size, self.is_founder)
    }

    fn write(&mut self, persist: Persist) -> Event {
        let state = persist.hard_state.unwrap_or_default();
        self.log.log.save(&state, &persist.entries, persist.must_sync).expect("saved");
        Event::Persisted(persist.responses)
    }

    fn answer(&self, peer: u64) -> Option<Event> {
        let list = |id, has_run| Box::new(Cluster::from_members(id, member_list(5, has_run)));
        let member_list = match self.peers.get(&peer).unwrap_or(&Peer::Down) {
            Peer::Hangs => return None,
            Peer::Down => None,
            Peer::Unaware => Some(list(CLUSTER_ID, false)),
            Peer::Witness => Some(list(CLUSTER_ID, true)),
            Peer::Stranger => Some(list(CLUSTER_ID + 1, true)),
        };
        Some(Event::MembersQueried { peer, member_list })
    }

    /// Handles an event, and all that follows from it.
    fn handle(&mut self, event: Event) {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            let mut effects = Vec::new();
            self.replica.handle(event, &mut effects);
            self.replica.flush(&mut effects);
            for effect in effects {
                match effect {
                    Effect::Persist(persist) => match &mut self.stalled {
                        Some(writes) => writes.push(persist),
                        None => events.push_back(self.write(persist)),
                    },
                    Effect::Apply(entries) => events.push_back(applied(&entries)),
                    Effect::QueryMembers { peer, .. } => events.extend(self.answer(peer)),
                    Effect::IdentityLost { witness, .. } => self.witness = Some(witness),
                    Effect::Send(message) => self.sent.push(message.msg_type),
                    _ => {}
                }
            }
        }
    }

    fn tick(&mut self, ticks: u32) {
        (0..ticks).for_each(|_| self.handle(Event::Tick));
    }

    /// Takes a message of term 5 from a peer that behaves like this from now on.
    fn receive(&mut self, msg_type: MessageType, from: u64, peer: Peer) {
        self.peers.insert(from, peer);
        let (index, log_term) = if msg_type == MessageType::Heartbeat { (0, 0) } else { (20, 4) };
        let message =
            Message { msg_type, from, to: LOCAL, term: 5, index, log_term, ..Message::default() };
        self.handle(Event::Peer(message));
    }

    fn has_sent(&self, msg_type: MessageType) -> bool {
        self.sent.contains(&msg_type)
    }
}

fn applied(entries: &[raft::Entry]) -> Event {
    let changes = entries.iter().filter(|entry| entry.entry_type.is_conf_change()).map(|entry| {
        (entry.index, raft::ConfChange::decode(entry.data.clone()).expect("a change").to_v2())
    });
    let index = entries.last().expect("an entry").index;
    Event::Applied { index, conf_changes: changes.collect(), snapshot: None }
}

#[test]
fn a_late_witness_stops_the_member_before_it_sends_anything_even_after_restarts() {
    use MessageType::{App, Heartbeat, PreVote, Vote};
    for (is_founder, restarts) in [(true, 0), (true, 2), (false, 0), (false, 2)] {
        for msg_type in [PreVote, Vote, App, Heartbeat] {
            let mut local = Local::start(MemDisk::new(), 3, is_founder);
            for _ in 0..restarts {
                local.tick(50);
                local = local.restart();
            }
            local.tick(50);
            local.receive(msg_type, 3, Peer::Witness);
            // The verdict stands if the witness goes away.
            local.peers.insert(3, Peer::Down);
            local.tick(3);
            local.receive(msg_type, 2, Peer::Unaware);
            local.tick(50);
            assert_eq!((local.witness, &local.sent[..]), (Some(3), &[][..]), "{msg_type}");
        }
    }
}

#[test]
fn pre_votes_of_peers_that_are_not_cleared_start_no_election() {
    let mut local = Local::start_with(MemDisk::new(), 3, true, true);
    local.tick(50);
    assert!(local.has_sent(MessageType::PreVote));
    local.receive(MessageType::PreVoteResp, 3, Peer::Hangs);
    local.tick(50);
    assert!(!local.has_sent(MessageType::Vote));
}

#[test]
fn a_witness_counts_although_the_candidate_is_none() {
    let mut local = Local::start(MemDisk::new(), 5, true);
    local.peers.insert(2, Peer::Unaware);
    local.tick(50);
    local.peers.insert(4, Peer::Witness);
    local.receive(MessageType::Vote, 3, Peer::Unaware);
    local.tick(3);
    assert_eq!((local.witness, &local.sent[..]), (Some(4), &[][..]));
}

#[test]
fn a_witness_that_still_replays_its_wal_counts() {
    let mut local = Local::start(MemDisk::new(), 3, true);
    local.tick(50);
    local.receive(MessageType::Vote, 3, Peer::Unaware);
    local.peers.insert(3, Peer::Witness);
    local.tick(1);
    assert_eq!((local.witness, &local.sent[..]), (Some(3), &[][..]));
}

#[test]
fn a_candidate_that_does_not_answer_gets_no_vote() {
    for peer in [Peer::Down, Peer::Hangs, Peer::Stranger] {
        let mut local = Local::start(MemDisk::new(), 3, true);
        for _ in 0..10 {
            local.receive(MessageType::Vote, 3, peer);
            local.tick(10);
        }
        assert_eq!((local.witness, &local.sent[..]), (None, &[][..]));
    }
}

#[test]
fn a_peer_that_cannot_be_dialed_counts_only_if_its_messages_show_a_new_cluster() {
    use MessageType::{Heartbeat, HeartbeatResp, PreVote, PreVoteResp, Vote, VoteResp};
    let heartbeat =
        |term, commit| Message { msg_type: Heartbeat, term, commit, ..Message::default() };
    let request = |msg_type, log_term| Message {
        msg_type,
        term: 9,
        index: 3,
        log_term,
        ..Message::default()
    };
    let cases = [
        (heartbeat(2, 0), Some(HeartbeatResp)),
        (heartbeat(2, 3), None),
        (heartbeat(3, 0), None),
        (request(PreVote, 1), Some(PreVoteResp)),
        (request(PreVote, 2), None),
        (request(Vote, 1), Some(VoteResp)),
        (request(Vote, 2), None),
    ];
    for (message, response) in cases {
        for third in [Peer::Down, Peer::Witness] {
            let mut local = Local::start(MemDisk::new(), 3, true);
            local.peers.insert(2, third);
            local.tick(1);
            for _ in 0..3 {
                local.handle(Event::Peer(Message { from: 3, to: LOCAL, ..message.clone() }));
                local.tick(1);
            }
            let expected = response.filter(|_| third == Peer::Down);
            assert_eq!(local.sent.first().copied(), expected, "{message:?}");
        }
    }
}

#[test]
fn two_of_three_bootstrap_whatever_the_third_does() {
    for (third, ticks) in [(Peer::Down, 2), (Peer::Stranger, 2), (Peer::Hangs, 21)] {
        let mut local = Local::start(MemDisk::new(), 3, true);
        local.peers.insert(2, third);
        local.receive(MessageType::Vote, 3, Peer::Unaware);
        local.tick(ticks);
        assert!(local.has_sent(MessageType::VoteResp) || local.has_sent(MessageType::Vote));
        assert_eq!(local.witness, None);
    }
}

#[test]
fn a_member_publishes_only_once_a_restart_would_not_take_that_for_an_earlier_run() {
    for is_founder in [true, false] {
        let mut local = Local::start(MemDisk::new(), 3, is_founder);
        local.peers.insert(3, Peer::Unaware);
        local.tick(3);
        local.stalled = Some(Vec::new());
        local.receive(MessageType::App, 3, Peer::Unaware);
        local.tick(3);
        assert!(!local.has_sent(MessageType::Prop));
        for persist in local.stalled.take().expect("stalled") {
            let event = local.write(persist);
            local.handle(event);
        }
        assert!(local.has_sent(MessageType::Prop));

        for _ in 0..2 {
            local.receive(MessageType::Heartbeat, 3, Peer::Witness);
            local.tick(3);
            assert!(local.has_sent(MessageType::HeartbeatResp) && local.witness.is_none());
            local = local.restart();
        }
    }
}

#[test]
fn a_member_that_bootstraps_alone_asks_those_who_connect() {
    for (ticks, restarts) in [(0, false), (50, false), (50, true)] {
        let mut local = Local::start(MemDisk::new(), 1, true);
        local.tick(ticks);
        if restarts {
            local = local.restart();
        }
        assert_eq!(local.replica.describe().starts_with("Leader"), ticks > 0);
        local.peers.insert(2, Peer::Witness);
        local.handle(Event::Called { peer: 2, urls: Vec::new() });
        assert_eq!(local.witness, Some(2));
    }
}

#[test]
fn a_member_that_has_added_another_does_not_take_it_for_a_witness() {
    let mut local = Local::start(MemDisk::new(), 1, true);
    local.tick(50);
    let change_type = raft::ConfChangeType::AddLearnerNode;
    let change = raft::ConfChange { change_type, node_id: 2, ..raft::ConfChange::default() };
    local.handle(Event::ProposeConfChange(replica::ConfProposal {
        change,
        needs_ready_learner: false,
    }));
    for _ in 0..2 {
        local.peers.insert(2, Peer::Witness);
        local.handle(Event::Called { peer: 2, urls: Vec::new() });
        assert_eq!(local.witness, None);
        local = local.restart();
    }
}

/// The disk of a restored member of three.
fn restored() -> MemDisk {
    restored_among(3)
}

fn restored_among(size: u64) -> MemDisk {
    let disk = MemDisk::new();
    let files = DataDir::new(disk.clone(), "/data".as_ref(), None);
    let mut cluster = Cluster::from_members(CLUSTER_ID, member_list(size, false));
    cluster.set_ids(LOCAL, CLUSTER_ID);
    let (mut backend, mut committer) = testkit::data_dir::startup::database(&disk);
    datadir::founding::prepare_database(&cluster, &mut backend).expect("prepared");
    committer.commit(backend.freeze().expect("a batch")).expect("committed");
    drop((backend, committer));
    let options = testkit::data_dir::startup::options().log;
    datadir::founding::write_log(&disk, &cluster, &files.snap_dir(), &files.wal_dir, options)
        .expect("a WAL");
    files.replace(datadir::StateFile::Origin, &[1; 12]).expect("an origin");
    disk
}

#[test]
fn a_restored_member_outlasts_a_member_of_the_former_cluster_but_ignores_it() {
    for msg_type in [MessageType::Vote, MessageType::App, MessageType::Heartbeat] {
        let mut local = Local::start(restored(), 3, true);
        for _ in 0..5 {
            local.receive(msg_type, 3, Peer::Witness);
            local.tick(10);
        }
        assert_eq!((local.witness, &local.sent[..]), (None, &[][..]), "{msg_type}");
        local.peers.insert(2, Peer::Unaware);
        local.tick(50);
        assert!(local.has_sent(MessageType::Vote));
    }
}

impl Local {
    /// A restored member that has got this entry from the leader 2, while the member 3 was down.
    fn restored_and_running(data: Vec<u8>) -> Self {
        let mut local = Self::start(restored(), 3, true);
        local.peers.insert(2, Peer::Unaware);
        local.tick(3);
        let entry = raft::Entry { term: 2, index: 4, data: data.into(), ..raft::Entry::default() };
        local.handle(Event::Peer(Message {
            msg_type: MessageType::App,
            from: 2,
            to: LOCAL,
            term: 2,
            index: 3,
            log_term: 1,
            entries: vec![entry],
            ..Message::default()
        }));
        assert!(local.has_sent(MessageType::Prop));
        local
    }

    /// Whether the member 3 gets a response to its requests for a vote.
    fn responds_to_candidate(&mut self, peer: Peer) -> bool {
        self.sent.clear();
        for _ in 0..10 {
            self.receive(MessageType::PreVote, 3, peer);
            self.tick(3);
        }
        self.has_sent(MessageType::PreVoteResp)
    }
}

#[test]
fn a_member_that_a_restore_has_missed_gets_no_vote_until_it_is_restored() {
    for restarts in [false, true] {
        let mut local = Local::restored_and_running(Vec::new());
        if restarts {
            local = local.restart();
        }
        for peer in [Peer::Witness, Peer::Down, Peer::Stranger] {
            assert!(!local.responds_to_candidate(peer));
        }
        assert!(local.responds_to_candidate(Peer::Unaware));
    }
}

#[test]
fn a_snapshot_from_etcd_is_not_taken_for_a_restore() {
    let local = Local::restored_and_running(Vec::new());
    let files = DataDir::new(local.disk.clone(), "/data".as_ref(), None);
    assert!(!datadir::origin::Origin::survives_snapshot(&files, &[]).expect("a disk"));
    assert!(local.restart().responds_to_candidate(Peer::Witness));
}

#[test]
fn a_member_that_has_published_in_the_restored_log_is_not_taken_for_a_missed_one() {
    let publication = api::etcdserverpb::InternalRaftRequest {
        cluster_member_attr_set: Some(api::membershippb::ClusterMemberAttrSetRequest {
            member_id: 3,
            member_attributes: None,
        }),
        ..Default::default()
    };
    for restarts in [false, true] {
        let mut local = Local::restored_and_running(prost::Message::encode_to_vec(&publication));
        if restarts {
            local = local.restart();
        }
        assert!(local.responds_to_candidate(Peer::Witness));
    }
}

#[test]
fn a_restored_member_that_lags_follows_a_leader_that_has_joined_meanwhile() {
    let mut local = Local::restored_and_running(Vec::new()).restart();
    local.receive(MessageType::Heartbeat, 3, Peer::Witness);
    assert!(local.has_sent(MessageType::HeartbeatResp));
}

#[test]
fn the_only_voter_of_a_restored_cluster_ignores_the_other_members_of_the_former_one() {
    for msg_type in [MessageType::Vote, MessageType::App, MessageType::Heartbeat] {
        let mut local = Local::start(restored_among(1), 1, true);
        for _ in 0..5 {
            local.tick(50);
            local.receive(msg_type, 3, Peer::Witness);
        }
        assert_eq!(local.sent, [], "{msg_type}");
    }
}

#[test]
fn a_restored_member_follows_an_unknown_leader_only_if_its_cluster_elects_none() {
    let mut local = Local::restored_and_running(Vec::new());
    for (ticks, responses) in [(0, 0), (100, 1)] {
        local.tick(ticks);
        local.sent.clear();
        local.handle(Event::Peer(Message {
            msg_type: MessageType::Heartbeat,
            from: 4,
            to: LOCAL,
            term: 100,
            ..Message::default()
        }));
        let sent = local.sent.iter().filter(|sent| **sent == MessageType::HeartbeatResp);
        assert_eq!(sent.count(), responses);
    }
}

#[test]
fn a_part_of_a_data_directory_is_recognized() {
    let local = Local::start(MemDisk::new(), 1, true);
    let enclosing = |path: &str| DataDir::new(local.disk.clone(), path.as_ref(), None).enclosing();
    for path in ["/data/member", "/data/member/", "/data/member/snap", "/data/member/wal"] {
        assert_eq!(enclosing(path), Some("/data".into()), "{path}");
    }
    for path in ["/data", "/data/other", "/data/member/new", "/other/member"] {
        assert_eq!(enclosing(path), None, "{path}");
    }
}
