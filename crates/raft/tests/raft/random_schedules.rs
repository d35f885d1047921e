//! Tests with random schedules. Messages are lost, duplicated and reordered; members crash and lose
//! data that was not durable; the configuration changes; storage is written synchronously and
//! asynchronously. The properties of thesis figure 3.2, and those that reads and storage rely on,
//! must hold at every step.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use raft::confchange::Changer;
use raft::quorum::VoteResult;
use raft::tracker::ProgressTracker;
use raft::{
    ConfChange, ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState,
    Config, Entry, EntryType, HardState, LOCAL_APPEND_THREAD, LOCAL_APPLY_THREAD, MemoryStorage,
    Message, MessageType, Peer, RawNode, ReadOnlyOption, Snapshot, SnapshotStatus, StateType,
    Storage,
};
use rng::Rng;

#[path = "../../src/rng.rs"]
mod rng;

/// Number of seeds in a normal run. `RAFT_SEEDS` sets another number, `RAFT_FIRST_SEED` their
/// start, and `RAFT_SEED` runs a single seed.
const SEEDS: u64 = 2000;
const STEPS: u32 = 5000;
const MEMBERS: u64 = 5;

/// Counts what happened with all seeds, to detect schedules that exercise too little.
#[derive(Debug, Default)]
struct Coverage {
    elections: usize,
    committed: u64,
    conf_changes: usize,
    joint: usize,
    snapshots: usize,
    crashes: usize,
    /// Crashes in the middle of a write.
    torn_writes: usize,
    reads: usize,
    /// Those of `reads` that rely on a lease.
    lease_reads: usize,
    transfers: usize,
    /// Clusters that can make no progress, for a reason that `check_liveness` explains.
    stuck: usize,
}

struct Member {
    id: u64,
    /// `None` while it is down.
    node: Option<RawNode<MemoryStorage>>,
    /// What survives a crash.
    disk: MemoryStorage,
    is_async: bool,
    pre_vote: bool,
    append_work: VecDeque<Message>,
    apply_work: VecDeque<Message>,
    /// The state machine: the last applied index, and the digest of all entries up to it.
    applied: u64,
    digest: u64,
    conf_state: ConfState,
    starts: u64,
}

struct Sim {
    rng: Rng,
    seed: u64,
    config: Config,
    members: Vec<Member>,
    network: Vec<Message>,
    /// Links from one member to another that lose all messages.
    cut_links: BTreeSet<(u64, u64)>,
    leaders: BTreeMap<u64, u64>,
    /// The state machine's digest after each index that any member has applied.
    digests: BTreeMap<u64, u64>,
    /// For each committed index the term of its entry, and the term in which it was first seen as
    /// committed.
    committed: BTreeMap<u64, (u64, u64)>,
    /// Commit index of each member at its last check.
    commits: BTreeMap<u64, u64>,
    /// For each term the log of its leader, as far as it was seen: the term at each index.
    leader_logs: BTreeMap<u64, BTreeMap<u64, u64>>,
    /// For the context of each read, the lowest index that it may return.
    reads: BTreeMap<Bytes, u64>,
    proposals: u64,
    coverage: Coverage,
}

fn digest(before: u64, entry: &Entry) -> u64 {
    // FNV-1a over the fields of the entry
    let fields = [entry.term, entry.index, entry.entry_type as u64];
    let bytes = fields.iter().flat_map(|field| field.to_le_bytes());
    bytes.chain(entry.data.iter().copied()).fold(before ^ 0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

impl Member {
    /// Writes the content of a `Ready` or append message, both to the disk and to the storage that
    /// the node reads.
    fn write(
        &mut self,
        hard_state: Option<HardState>,
        snapshot: Option<&Snapshot>,
        entries: &[Entry],
    ) {
        let log = self.node.as_mut().map(RawNode::storage_mut);
        // A commit index that was not fsynced yet becomes durable with this write, because the file
        // is written in order.
        let before = log.as_ref().map(|log| log.initial_state().expect("in memory").0);
        let hard_state = hard_state.or(before.filter(|before| !before.is_empty()));
        for storage in [Some(&mut self.disk), log].into_iter().flatten() {
            if let Some(snapshot) = snapshot {
                storage.apply_snapshot(snapshot.clone()).expect("newer than the one here");
            }
            storage.append(entries);
            if let Some(hard_state) = hard_state {
                storage.set_hard_state(hard_state);
            }
        }
        if let Some(snapshot) = snapshot {
            self.applied = snapshot.metadata.index;
            self.digest = u64::from_le_bytes(snapshot.data[..].try_into().expect("a digest"));
            self.conf_state = snapshot.metadata.conf_state.clone();
        }
    }

    /// Leaves on disk what a crash in the middle of a write leaves. The file is written in order
    /// with the new hard state last, so this is the earlier hard state and a part of the new data.
    fn write_torn(&mut self, snapshot: Option<&Snapshot>, entries: &[Entry], surviving: usize) {
        let Some(node) = &self.node else { return };
        let (hard_state, _) = node.storage().initial_state().expect("in memory");
        if !hard_state.is_empty() {
            self.disk.set_hard_state(hard_state);
        }
        if surviving > 0
            && let Some(snapshot) = snapshot
        {
            self.disk.apply_snapshot(snapshot.clone()).expect("newer than the one here");
        }
        self.disk.append(&entries[..surviving.min(entries.len())]);
    }

    /// Whether the entry is durable on this member, in the log or in a snapshot.
    fn has_durable(&self, index: u64, term: u64) -> bool {
        index < self.disk.first_index() || self.disk.term(index).is_ok_and(|local| local == term)
    }
}

impl Sim {
    /// A cluster that adds to the `coverage` of earlier seeds.
    fn new(seed: u64, coverage: Coverage) -> Self {
        let mut rng = Rng::new(seed, 0);
        let check_quorum = rng.below(2) == 0;
        let is_lease_based = check_quorum && rng.below(4) == 0;
        let max_size_per_msg = [0, 64, u64::MAX][rng.below(3) as usize];
        let config = Config {
            election_tick: 5,
            pre_vote: rng.below(2) == 0,
            check_quorum,
            step_down_on_removal: rng.below(2) == 0,
            limit_empty_appends: seed.is_multiple_of(2),
            max_size_per_msg,
            max_inflight_bytes: if max_size_per_msg == 64 {
                64 * u64::from(rng.below(3))
            } else {
                0
            },
            max_uncommitted_entries_size: [0, 20][rng.below(2) as usize],
            disable_proposal_forwarding: rng.below(8) == 0,
            max_committed_size_per_ready: [0, 64][rng.below(2) as usize],
            max_inflight_msgs: [1, 3, 256][rng.below(3) as usize],
            read_only_option: match is_lease_based {
                true => ReadOnlyOption::LeaseBased,
                false => ReadOnlyOption::Safe,
            },
            ..Config::new(1)
        };
        let mut sim = Self {
            rng,
            seed,
            config,
            members: Vec::new(),
            network: Vec::new(),
            cut_links: BTreeSet::new(),
            leaders: BTreeMap::new(),
            digests: BTreeMap::from([(0, 0)]),
            committed: BTreeMap::new(),
            commits: BTreeMap::new(),
            leader_logs: BTreeMap::new(),
            reads: BTreeMap::new(),
            proposals: 0,
            coverage,
        };
        for id in 1..=MEMBERS {
            let is_async = sim.rng.below(2) == 0;
            // Pre-vote may be enabled or disabled one member at a time, so members may differ.
            // (`check_quorum` must be the same everywhere: a member without it does not tell the
            // leader of an earlier term that it is outdated.)
            let pre_vote = sim.config.pre_vote ^ (sim.rng.below(8) == 0);
            sim.members.push(Member {
                id,
                node: None,
                disk: MemoryStorage::new(),
                is_async,
                pre_vote,
                append_work: VecDeque::new(),
                apply_work: VecDeque::new(),
                applied: 0,
                digest: 0,
                conf_state: ConfState::default(),
                starts: 0,
            });
            sim.start(id);
        }
        let peers: Vec<_> = (1..=3).map(|id| Peer { id, ..Peer::default() }).collect();
        for id in 1..=3 {
            let node = sim.member(id).node.as_mut().expect("just started");
            node.bootstrap(&peers).expect("an empty storage");
            // an initial member that crashes before this is written would have to be bootstrapped
            // again
            sim.handle_ready(id, false);
            while !sim.member(id).append_work.is_empty() {
                sim.handle_append(id, false);
            }
        }
        sim
    }

    fn member(&mut self, id: u64) -> &mut Member {
        &mut self.members[id as usize - 1]
    }

    fn node(&mut self, id: u64) -> Option<&mut RawNode<MemoryStorage>> {
        self.member(id).node.as_mut()
    }

    fn any_id(&mut self) -> u64 {
        u64::from(self.rng.below(MEMBERS as u32)) + 1
    }

    fn one_in(&mut self, n: u32) -> bool {
        self.rng.below(n) == 0
    }

    fn start(&mut self, id: u64) {
        let seed = self.seed;
        let config = self.config.clone();
        let member = self.member(id);
        member.starts += 1;
        let snapshot = member.disk.snapshot().expect("in memory");
        member.applied = snapshot.metadata.index;
        member.conf_state = snapshot.metadata.conf_state;
        member.digest = <[u8; 8]>::try_from(&snapshot.data[..]).map_or(0, u64::from_le_bytes);
        let config = Config {
            id,
            applied: member.applied,
            async_storage_writes: member.is_async,
            pre_vote: member.pre_vote,
            seed: seed.wrapping_add(member.starts << 32),
            ..config
        };
        let node = RawNode::new(config, member.disk.clone()).expect("what was durable is sound");
        member.node = Some(node);
    }

    fn crash(&mut self, id: u64) {
        self.coverage.crashes += 1;
        let member = self.member(id);
        member.node = None;
        self.commits.remove(&id);
        let member = self.member(id);
        member.append_work.clear();
        member.apply_work.clear();
    }

    // ---- work ----

    fn handle_ready(&mut self, id: u64, may_crash: bool) {
        let crash_at = if may_crash { self.rng.below(60) } else { u32::MAX };
        let member = self.member(id);
        let is_async = member.is_async;
        let is_lease_based = self.config.read_only_option == ReadOnlyOption::LeaseBased;
        let member = self.member(id);
        let Some(node) = member.node.as_mut().filter(|node| node.has_ready()) else { return };
        let ready = node.ready();
        let is_leader = node.basic_status().soft_state.raft_state == StateType::Leader;
        for state in &ready.read_states {
            let min_index = self.reads[&state.request_ctx];
            assert!(
                state.index >= min_index,
                "read at {} after {min_index} was committed",
                state.index
            );
            self.coverage.reads += 1;
            self.coverage.lease_reads += usize::from(is_lease_based);
        }
        if crash_at == 0 {
            return self.crash(id);
        }
        if is_async {
            for m in ready.messages {
                match m.to {
                    LOCAL_APPEND_THREAD => self.member(id).append_work.push_back(m),
                    LOCAL_APPLY_THREAD => self.member(id).apply_work.push_back(m),
                    _ => self.network.push(m),
                }
            }
            return;
        }
        // a leader may send first
        if is_leader && crash_at == 1 {
            self.network.extend(ready.messages);
            return self.crash(id);
        }
        if crash_at == 3 {
            let surviving = self.rng.below(4) as usize;
            self.member(id).write_torn(ready.snapshot.as_ref(), &ready.entries, surviving);
            self.coverage.torn_writes += 1;
            return self.crash(id);
        }
        let hard_state = ready.hard_state;
        if !ready.must_sync && ready.snapshot.is_none() && crash_at.is_multiple_of(2) {
            // a commit index need not be durable
            let node = self.node(id).expect("it is up");
            if let Some(hard_state) = hard_state {
                node.storage_mut().set_hard_state(hard_state);
            }
        } else {
            let snapshot = ready.snapshot.as_ref();
            self.member(id).write(hard_state, snapshot, &ready.entries);
        }
        if crash_at == 2 {
            return self.crash(id);
        }
        self.installed(id, ready.snapshot.is_some());
        self.network.extend(ready.messages.iter().cloned());
        self.apply(id, &ready.committed_entries);
        self.node(id).expect("it is up").advance(ready);
    }

    fn handle_append(&mut self, id: u64, may_crash: bool) {
        let member = self.member(id);
        let Some(m) = member.append_work.pop_front() else { return };
        if may_crash && self.one_in(60) {
            let surviving = self.rng.below(4) as usize;
            self.member(id).write_torn(m.snapshot.as_deref(), &m.entries, surviving);
            self.coverage.torn_writes += 1;
            return self.crash(id);
        }
        let member = self.member(id);
        let hard_state = HardState { term: m.term, vote: m.vote, commit: m.commit };
        let hard_state = (!hard_state.is_empty()).then_some(hard_state);
        member.write(hard_state, m.snapshot.as_deref(), &m.entries);
        self.installed(id, m.snapshot.is_some());
        self.respond(id, m.responses);
    }

    fn handle_apply(&mut self, id: u64) {
        let Some(m) = self.member(id).apply_work.pop_front() else { return };
        for entry in &m.entries {
            let member = self.member(id);
            assert!(
                member.has_durable(entry.index, entry.term),
                "{id} applies {} before it is stable",
                entry.index
            );
        }
        self.apply(id, &m.entries);
        self.respond(id, m.responses);
    }

    fn respond(&mut self, id: u64, responses: Vec<Message>) {
        for m in responses {
            if m.to == id {
                // a response is rejected if the member was removed in the meantime
                let _ = self.node(id).expect("it is up").step_local(m);
                self.check(id);
            } else {
                self.network.push(m);
            }
        }
    }

    fn installed(&mut self, id: u64, has_snapshot: bool) {
        if has_snapshot {
            self.coverage.snapshots += 1;
            let applied = self.member(id).applied;
            let digest = self.member(id).digest;
            assert_eq!(self.digests.get(&applied), Some(&digest), "{id} installs another state");
        }
    }

    fn apply(&mut self, id: u64, entries: &[Entry]) {
        for entry in entries {
            let member = self.member(id);
            assert_eq!(entry.index, member.applied + 1, "{id} applies out of order");
            member.applied = entry.index;
            member.digest = digest(member.digest, entry);
            let local = member.digest;
            let index = entry.index;
            let remote = *self.digests.entry(index).or_insert(local);
            assert_eq!(
                local, remote,
                "{id} applies another entry at {index}: state machine safety"
            );
            let change = match entry.entry_type {
                EntryType::Normal => continue,
                EntryType::ConfChange => {
                    ConfChange::decode(entry.data.clone()).expect("as proposed").to_v2()
                }
                EntryType::ConfChangeV2 => {
                    ConfChangeV2::decode(entry.data.clone()).expect("as proposed")
                }
            };
            let node = self.node(id).expect("it is up");
            let conf_state = node.apply_conf_change(&change).expect("possible when proposed");
            self.coverage.conf_changes += 1;
            self.coverage.joint += usize::from(!conf_state.voters_outgoing.is_empty());
            self.member(id).conf_state = conf_state;
            self.check(id);
        }
    }

    // ---- events ----

    fn step(&mut self) {
        let id = self.any_id();
        match self.rng.below(100) {
            0..45 => self.deliver(),
            45..60 => {
                if let Some(node) = self.node(id) {
                    node.tick();
                }
            }
            60..80 => self.handle_ready(id, true),
            80..86 => self.handle_append(id, true),
            86..91 => self.handle_apply(id),
            91..95 => self.propose(id),
            95 => self.propose_conf_change(id),
            96 => self.read(id),
            97 => self.compact(id),
            98 => self.inject_fault(id),
            _ => {
                if self.node(id).is_none() {
                    self.start(id);
                } else if self.one_in(6) {
                    self.crash(id);
                }
            }
        }
        self.check(id);
    }

    fn deliver(&mut self) {
        if self.network.is_empty() {
            return;
        }
        let at = self.rng.below(self.network.len() as u32) as usize;
        let m = self.network.swap_remove(at);
        if self.one_in(20) {
            self.network.push(m.clone());
        }
        let from = m.from;
        let to = m.to;
        let is_lost = self.one_in(20) || self.cut_links.contains(&(from, to));
        let status = if is_lost { SnapshotStatus::Failure } else { SnapshotStatus::Finish };
        if m.msg_type == MessageType::Snap
            && self.one_in(2)
            && let Some(node) = self.node(from)
        {
            node.report_snapshot(to, status);
        }
        if !is_lost && let Some(node) = self.node(to) {
            match node.step(m) {
                Ok(()) | Err(raft::Error::StepPeerNotFound | raft::Error::ProposalDropped) => {}
                Err(error) => panic!("a message of a correct peer is refused: {error}"),
            }
            self.check(to);
        }
    }

    fn propose(&mut self, id: u64) {
        self.proposals += 1;
        let data = Bytes::from(format!("{}", self.proposals).into_bytes());
        if let Some(node) = self.node(id) {
            // without a leader it is dropped
            let _ = node.propose(data);
        }
    }

    fn propose_conf_change(&mut self, id: u64) {
        use ConfChangeTransition::{Auto, JointExplicit, JointImplicit};
        use ConfChangeType::{AddLearnerNode, AddNode, RemoveNode};
        let count = self.rng.below(4);
        let changes = (0..count).map(|_| ConfChangeSingle {
            change_type: [AddNode, AddNode, AddLearnerNode, RemoveNode][self.rng.below(4) as usize],
            node_id: u64::from(self.rng.below(MEMBERS as u32)) + 1,
        });
        let changes: Vec<_> = changes.collect();
        let transition = [Auto, JointImplicit, JointExplicit][self.rng.below(3) as usize];
        let transition = if changes.is_empty() { Auto } else { transition };
        let change = ConfChangeV2 { transition, changes, context: Bytes::new() };
        let Some(node) = self.node(id) else { return };
        let status = node.status();
        // Only a leader knows the progress of the members.
        let Some(progress) = status.progress else { return };
        let mut tracker = ProgressTracker::new(1, 0);
        tracker.config = status.config.clone();
        tracker.progress = progress.clone();
        // Raft does not check whether a change is possible; the application must do this.
        if (Changer { tracker: &tracker, last_index: 1 }).change(&change).is_ok() {
            let _ = node.propose_conf_change_v2(&change);
        }
    }

    fn read(&mut self, id: u64) {
        self.proposals += 1;
        let context = Bytes::from(self.proposals.to_be_bytes().to_vec());
        // A lease is safe only if clocks agree and messages are not late. This is not so here, so
        // another leader may have been elected. But a leader knows at least what was committed in
        // terms up to its own.
        let visible_term = match self.config.read_only_option {
            ReadOnlyOption::Safe => u64::MAX,
            ReadOnlyOption::LeaseBased => {
                let status = self.node(id).map(|node| node.basic_status());
                let leads =
                    status.filter(|status| status.soft_state.raft_state == StateType::Leader);
                leads.map_or(0, |status| status.hard_state.term)
            }
        };
        let last_visible = self.committed.iter().rfind(|(_, (_, since))| *since <= visible_term);
        let committed = last_visible.map_or(0, |(&index, _)| index);
        self.reads.insert(context.clone(), committed);
        if let Some(node) = self.node(id) {
            node.read_index(context);
        }
    }

    fn compact(&mut self, id: u64) {
        let keep = u64::from(self.rng.below(5));
        let member = self.member(id);
        let Some(node) = member.node.as_mut() else { return };
        let index = member.applied;
        let conf_state = &member.conf_state;
        // the applied entries, or a commit index that covers them, may not be on disk yet
        let (hard_state, _) = member.disk.initial_state().expect("in memory");
        if index > member.disk.last_index() || index > hard_state.commit {
            return;
        }
        let data = Bytes::from(member.digest.to_le_bytes().to_vec());
        for storage in [&mut member.disk, node.storage_mut()] {
            // this fails if the snapshot is not newer or the entries are already compacted
            let _ = storage.create_snapshot(index, Some(conf_state.clone()), data.clone());
            let _ = storage.compact(index.saturating_sub(keep));
        }
    }

    fn inject_fault(&mut self, id: u64) {
        let other = self.any_id();
        match self.rng.below(12) {
            0 | 1 => {
                self.cut_links.insert((id, other));
            }
            2 | 8..11 => self.cut_links.clear(),
            3 => {
                self.coverage.transfers += 1;
                if let Some(node) = self.node(id) {
                    node.transfer_leader(other);
                }
            }
            4 => {
                if let Some(node) = self.node(id) {
                    node.report_unreachable(other);
                }
            }
            5 => {
                if let Some(node) = self.node(id) {
                    node.forget_leader().expect("no way to fail");
                }
            }
            6 => {
                if let Some(node) = self.node(id) {
                    node.campaign().expect("no way to fail");
                }
            }
            _ => {
                for peer in 1..=MEMBERS {
                    self.cut_links.insert((id, peer));
                    self.cut_links.insert((peer, id));
                }
            }
        }
    }

    // ---- properties ----

    fn check(&mut self, id: u64) {
        let Some(node) = &self.members[id as usize - 1].node else { return };
        let status = node.basic_status();
        let (first, last) = node.log_indexes().into_inner();
        let term = status.hard_state.term;
        let commit = status.hard_state.commit;
        let is_leader = status.soft_state.raft_state == StateType::Leader;
        if is_leader {
            let leader = *self.leaders.entry(term).or_insert_with(|| {
                self.coverage.elections += 1;
                for (&index, &(committed, since)) in &self.committed {
                    // a delayed candidate may win an old term
                    if since >= term {
                        continue;
                    }
                    assert!(
                        index < first || node.log_term(index) == Some(committed),
                        "{id} leads term {term} without {index}: leader completeness"
                    );
                }
                id
            });
            assert_eq!(leader, id, "two leaders in term {term}: election safety");
            let leader_log = self.leader_logs.entry(term).or_default();
            for (&index, &entry_term) in leader_log.range(first..) {
                assert!(index <= last, "leader {id} of term {term} lost {index}");
                assert_eq!(node.log_term(index), Some(entry_term), "leader {id} replaced {index}");
            }
            for index in first..=last {
                leader_log.insert(index, node.log_term(index).unwrap_or(0));
            }
            node.with_progress(|peer, progress| {
                assert!(
                    progress.match_index < progress.next_index && progress.match_index <= last,
                    "{id} on {peer}: {progress}"
                );
            });
        }
        for index in first.max(status.applied)..=commit {
            let Some(entry_term) = node.log_term(index) else { continue };
            let (committed, _) = *self.committed.entry(index).or_insert((entry_term, term));
            assert_eq!(committed, entry_term, "{id} commits another entry at {index}");
        }
        let before = self.commits.insert(id, commit).unwrap_or(0);
        if is_leader && commit > before {
            // the leader has just counted replicas, in the current configuration
            let entry_term = node.log_term(commit).unwrap_or(0);
            let result = node.status().config.voters.vote_result(|voter| {
                Some(self.members[voter as usize - 1].has_durable(commit, entry_term))
            });
            assert_eq!(entry_term, term, "{id} counts an entry of an earlier term");
            assert_eq!(
                result,
                VoteResult::Won,
                "{id} commits {commit} without a quorum: {}",
                node.status().config
            );
        }
    }

    /// Checks log matching: if two durable logs have an entry with the same index and term, all
    /// entries up to there are equal.
    fn check_log_matching(&self) {
        let entries = |member: &Member| {
            let first = member.disk.first_index();
            let last = member.disk.last_index();
            member.disk.entries(first, last + 1, u64::MAX).unwrap_or_default()
        };
        for a in &self.members {
            let local = entries(a);
            for b in &self.members[..a.id as usize - 1] {
                let mut must_match = false;
                for remote in entries(b).iter().rev() {
                    let Some(local) = local.iter().find(|entry| entry.index == remote.index) else {
                        continue;
                    };
                    must_match |= local.term == remote.term;
                    let at = remote.index;
                    assert!(!must_match || local == remote, "{} and {} differ at {at}", a.id, b.id);
                }
            }
        }
    }

    /// Does all the work of a member in one round without faults.
    fn run_round(&mut self, id: u64, round: u32) {
        let Some(node) = self.node(id) else { return };
        node.tick();
        if round.is_multiple_of(100) {
            // The application must report lost snapshots.
            (1..=MEMBERS).for_each(|to| node.report_snapshot(to, SnapshotStatus::Failure));
            // An old snapshot may lack a member that was added later, so take a new one.
            self.compact(id);
        }
        self.handle_ready(id, false);
        while !self.member(id).append_work.is_empty() {
            self.handle_append(id, false);
        }
        while !self.member(id).apply_work.is_empty() {
            self.handle_apply(id);
        }
        if round.is_multiple_of(10) {
            self.propose(id);
        }
        self.check(id);
        // A removed leader that does not step down must be stopped.
        let node = self.node(id).expect("it is up");
        if node.status().is_leader() && node.status().progress.is_some_and(|all| !all.contains(id))
        {
            self.crash(id);
        }
    }

    fn newest_conf_state(&self) -> ConfState {
        let newest = self.members.iter().max_by_key(|member| member.applied);
        newest.expect("there are members").conf_state.clone()
    }

    /// Stops removed members, as an operator would. A member that does not know of its removal
    /// keeps starting elections (thesis §4.2.3). Without both pre-vote and `check_quorum`, these
    /// can keep the cluster from making progress.
    fn stop_removed(&mut self) {
        let conf_state = self.newest_conf_state();
        let lists = [&conf_state.voters, &conf_state.voters_outgoing, &conf_state.learners];
        for id in 1..=MEMBERS {
            if !lists.iter().any(|ids| ids.contains(&id)) && self.node(id).is_some() {
                self.crash(id);
            }
        }
    }

    /// Checks that the cluster makes progress after all faults are repaired.
    fn check_liveness(&mut self) {
        self.cut_links.clear();
        self.network.clear();
        for id in 1..=MEMBERS {
            if self.node(id).is_none() {
                self.start(id);
            }
        }
        let before = self.digests.keys().next_back().copied().unwrap_or(0);
        for round in 0..2000 {
            if round == 1000 {
                self.stop_removed();
            }
            for id in 1..=MEMBERS {
                self.run_round(id, round);
            }
            for m in std::mem::take(&mut self.network) {
                let to = m.to;
                if let Some(node) = self.node(to) {
                    // messages from removed members are rejected
                    let _ = node.step(m);
                    self.check(to);
                }
            }
            let last = self.digests.keys().next_back().copied().unwrap_or(0);
            let conf_state = &self.newest_conf_state();
            let voters = conf_state.voters.iter().chain(&conf_state.learners);
            let mut applied = voters.map(|&id| self.members[id as usize - 1].applied);
            if last > before + 20 && applied.all(|applied| applied > before + 10) {
                return;
            }
        }
        // A member uses a new configuration once it has applied it, not (as in thesis §4.1) once it
        // has it in its log. So some voters may not know yet that other members were removed, and
        // may need their votes. The removed members may withhold them, because their logs have
        // additional entries that will never be committed. The cluster is then stuck, as it would
        // be with etcd.
        let newest = self.newest_conf_state();
        let knows = |&&id: &&u64| self.members[id as usize - 1].conf_state == newest;
        if newest.voters.iter().filter(knows).count() <= newest.voters.len() / 2 {
            self.coverage.stuck += 1;
            return;
        }
        let state: Vec<_> = self
            .members
            .iter()
            .filter_map(|member| Some(member.node.as_ref()?.status().to_string()))
            .collect();
        panic!("no progress after everything was repaired: {state:#?}");
    }
}

/// Reads a number from an environment variable.
#[expect(clippy::disallowed_methods, reason = "how much to try, and which seed to repeat")]
fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable}: not a number: {text}")))
}

fn seeds() -> std::ops::Range<u64> {
    let first = number("RAFT_FIRST_SEED").unwrap_or(0);
    match number("RAFT_SEED") {
        Some(seed) => seed..seed + 1,
        None => first..first + number("RAFT_SEEDS").unwrap_or(SEEDS),
    }
}

/// Runs these seeds one after another.
fn run_seeds(seeds: impl Iterator<Item = u64>) -> Coverage {
    let mut total = Coverage::default();
    for seed in seeds {
        let outcome = std::panic::catch_unwind(|| {
            let mut sim = Sim::new(seed, total);
            for step in 0..STEPS {
                sim.step();
                if step % 100 == 0 {
                    sim.check_log_matching();
                }
            }
            sim.check_liveness();
            sim.check_log_matching();
            sim.coverage.committed += sim.committed.len() as u64;
            sim.coverage
        });
        let Ok(coverage) = outcome else {
            panic!(
                "seed {seed} breaks a property, see above; to repeat it: RAFT_SEED={seed} cargo test -p raft random_schedules"
            )
        };
        total = coverage;
    }
    total
}

#[test]
fn random_schedules_keep_the_safety_properties_of_raft() {
    const THREADS: usize = 8;
    let seeds = seeds();
    let parts = std::thread::scope(|scope| {
        let threads: [_; THREADS] = std::array::from_fn(|first| {
            let part = seeds.clone().skip(first).step_by(THREADS);
            scope.spawn(|| run_seeds(part))
        });
        threads.map(|thread| thread.join().expect("no seed breaks a property"))
    });
    let total = |count: fn(&Coverage) -> usize| parts.iter().map(count).sum::<usize>();
    // A small number of seeds need not cover everything.
    let seeds = (seeds.end - seeds.start) as usize;
    if seeds < 50 {
        return;
    }
    assert!(total(|part| part.elections) > 2 * seeds, "{parts:?}");
    assert!(total(|part| part.committed as usize) > 20 * seeds, "{parts:?}");
    assert!(
        total(|part| part.conf_changes) > seeds && total(|part| part.joint) > seeds / 4,
        "{parts:?}"
    );
    assert!(
        total(|part| part.snapshots) > seeds / 4 && total(|part| part.crashes) > seeds,
        "{parts:?}"
    );
    assert!(
        total(|part| part.torn_writes) > seeds / 4 && total(|part| part.lease_reads) > seeds / 20,
        "{parts:?}"
    );
    assert!(total(|part| part.stuck) < seeds / 20, "{parts:?}");
    assert!(total(|part| part.reads) > seeds && total(|part| part.transfers) > seeds, "{parts:?}");
}
