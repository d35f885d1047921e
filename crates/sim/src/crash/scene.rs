//! Runs a workload on one or two members, and records what the member under test has acknowledged.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::{InternalRequestRef, OpRef};
use api::wire::Encode;
use bytes::Bytes;
use cluster::{Cluster, InitialCluster, Member, member_id};
use platform::{MemDisk, Moment};
use prost::Message as _;
use raft::{ConfChange, ConfChangeType, Message, MessageType, SnapshotStatus};
use replica::{ConfProposal, Event, Proposal};

use super::history::{CrashHistory, HistoryStep, Target};
use crate::check::users::Users;
use crate::observer::Observer;
use crate::process::{Exit, Identity, Output, Process, STAGES, Settings, Stage};
use crate::rng::Rng;
use crate::users;

/// The index of the member under test, the target.
pub const TARGET: usize = 0;
/// The maximum number of rounds within which all requests must complete.
const ROUNDS_MAX: usize = 400;
const KEYS: u64 = 6;

/// What a member has acknowledged to others, and so must be durable across a power failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Promise {
    /// How many operations its disk had done by then.
    pub operations: u64,
    /// The entries up to this index are committed, and on its disk.
    pub applied: u64,
    /// The Raft log is acknowledged to the leader up to this index.
    pub logged: u64,
    /// The member's term.
    pub term: u64,
    /// The member that it has voted for in that term; 0 for none.
    pub vote: u64,
}

/// The time between two power failures of the target.
#[derive(Debug)]
pub struct Incarnation {
    /// Its disk before each operation, and at the end.
    pub moments: Vec<Moment>,
    /// What it has acknowledged, in order; the first entry sums up earlier incarnations.
    pub promises: Vec<Promise>,
}

/// A member with its disk.
#[derive(Debug)]
pub struct TestMember {
    /// The member's identity.
    pub identity: Identity,
    /// Its disk.
    pub disk: MemDisk,
    /// The process, if it runs.
    pub process: Option<Box<Process>>,
}

/// One or two members in one thread.
#[derive(Debug)]
pub struct Scene {
    /// The target and, if there is one, the leader.
    pub seats: Vec<TestMember>,
    /// The settings of the members.
    pub settings: Settings,
    /// Compares what the members do.
    pub observer: Observer,
    /// The incarnations of the target that have ended.
    pub incarnations: Vec<Incarnation>,
    /// What the target has acknowledged in its current incarnation.
    pub promises: Vec<Promise>,
    /// Whether the target is connected with the leader.
    pub is_attached: bool,
    rng: Rng,
    now: Duration,
    weights: [u64; STAGES.len()],
    mail: VecDeque<(usize, usize, Message, Option<Bytes>)>,
    waiting: BTreeSet<u64>,
    requests: u64,
    boots: u64,
    /// Users and roles after all changes requested so far.
    users: Users,
}

/// The identities of the members of a history.
#[must_use]
pub fn identities(target: Target) -> Vec<Identity> {
    let initial_members = match target {
        Target::Alone => &["target"][..],
        Target::Follower => &["target", "leader"][..],
        Target::Learner => &["leader"][..],
    };
    let urls: Vec<String> =
        initial_members.iter().map(|name| format!("{name}=http://{name}:2380")).collect();
    let initial = InitialCluster::parse(&urls.join(",")).expect("these are URLs");
    let cluster = Cluster::bootstrap(&initial, "crash").expect("these are members");
    let mut identities: Vec<Identity> = initial_members
        .iter()
        .map(|name| {
            let id = cluster.member_by_name(name).expect("a founder").id;
            Identity {
                name: (*name).to_owned(),
                metadata: wal::Metadata { node_id: id, cluster_id: cluster.id() },
                initial_members: cluster.members().cloned().collect(),
            }
        })
        .collect();
    if target == Target::Learner {
        let name = "target".to_owned();
        let node_id = member_id(&["http://target:2380".to_owned()], "crash");
        let metadata = wal::Metadata { node_id, cluster_id: cluster.id() };
        identities.insert(TARGET, Identity { name, metadata, initial_members: Vec::new() });
    }
    identities
}

impl Scene {
    /// The members of a history, none of which has started.
    #[must_use]
    pub fn new(history: &CrashHistory, settings: Settings, mut rng: Rng) -> Self {
        let seat = |identity| TestMember { identity, disk: MemDisk::new(), process: None };
        let mut weights = [0; STAGES.len()];
        weights.fill_with(|| rng.between(1, 8));
        let mut observer = Observer::default();
        observer.checks_all = true;
        Self {
            seats: identities(history.target).into_iter().map(seat).collect(),
            settings,
            observer,
            incarnations: Vec::new(),
            promises: vec![Promise::default()],
            is_attached: history.target != Target::Learner,
            rng,
            now: Duration::ZERO,
            weights,
            mail: VecDeque::new(),
            waiting: BTreeSet::new(),
            requests: 0,
            boots: 0,
            users: Users::default(),
        }
    }

    /// A single member that starts with a used disk, after so many earlier starts of this kind.
    #[must_use]
    pub fn resumed(
        identity: Identity,
        disk: MemDisk,
        settings: Settings,
        observer: Observer,
        recoveries: u64,
        seed: u64,
    ) -> Self {
        Self {
            seats: vec![TestMember { identity, disk, process: None }],
            settings,
            observer,
            incarnations: Vec::new(),
            promises: vec![Promise::default()],
            is_attached: true,
            rng: Rng::new(seed),
            now: Duration::from_secs(1000),
            weights: [1; STAGES.len()],
            mail: VecDeque::new(),
            waiting: BTreeSet::new(),
            // Numbers that earlier processes have not used.
            requests: (1 + recoveries) << 20,
            boots: seed | 1 << 40,
            users: Users::default(),
        }
    }

    /// Starts a member.
    ///
    /// # Errors
    /// If it can't start.
    pub fn boot(&mut self, seat: usize) -> Result<(), Exit> {
        self.boots += 1;
        let place = &self.seats[seat];
        let seed = self.boots << 8;
        let mut process =
            Process::boot(&place.disk, &place.identity, &self.settings, seed, self.now)?;
        let mut out = Vec::new();
        process.begin(&mut out, &mut self.observer)?;
        self.seats[seat].process = Some(Box::new(process));
        self.dispatch_outputs(seat, out);
        Ok(())
    }

    /// Runs a whole history.
    ///
    /// # Errors
    /// If a member exits unexpectedly.
    pub fn play(&mut self, history: &CrashHistory) -> Result<(), Exit> {
        self.seats[TARGET].disk.record();
        if history.target == Target::Learner {
            self.boot(1)?;
            self.wait()?;
            let identity = self.seats[TARGET].identity.clone();
            self.change(ConfChangeType::AddLearnerNode, &identity.name, identity.metadata.node_id);
            self.wait()?;
            self.boot(TARGET)?;
        } else {
            for seat in 0..self.seats.len() {
                self.boot(seat)?;
            }
        }
        for step in history.steps {
            self.step(*step)?;
        }
        self.end_incarnation();
        Ok(())
    }

    fn step(&mut self, step: HistoryStep) -> Result<(), Exit> {
        match step {
            HistoryStep::Puts(count) => (0..count).try_for_each(|_| {
                let len = *self.rng.pick(&[0, 10, 100, 400]);
                self.put(len)
            })?,
            HistoryStep::LargePuts(count) => (0..count).try_for_each(|_| {
                let len = self.rng.between(900, 6000);
                self.put(len)
            })?,
            HistoryStep::Deletes(count) => (0..count).try_for_each(|_| {
                let key = self.key();
                let request = pb::DeleteRangeRequest { key, ..Default::default() };
                self.submit(OpRef::DeleteRange(&request.encode_to_vec()))
            })?,
            HistoryStep::Txns(count) => (0..count).try_for_each(|_| self.txn())?,
            HistoryStep::Leases(count) => (0..count).try_for_each(|number| self.lease(number))?,
            HistoryStep::Users(count) => (0..count).try_for_each(|_| {
                let change = users::change(&self.users, &mut self.rng);
                // Root may make this change, whatever other requests are pending.
                let granted = self.users.change(("root", u64::MAX), users::request(&change));
                granted.map_or(Ok(()), |()| self.submit(users::request(&change)))
            })?,
            HistoryStep::Compact => {
                let revision = self.seats[self.server()].process.as_ref().map_or(1, |process| {
                    process.reader.current_revision() - self.rng.below(3) as i64
                });
                let physical = self.rng.chance(500_000);
                let request = pb::CompactionRequest { revision: revision.max(1), physical };
                self.submit(OpRef::Compaction(&request.encode_to_vec()))?;
            }
            HistoryStep::Defragment => {
                if let Some(process) = &mut self.seats[TARGET].process {
                    process.command(0, apply::Command::Defragment);
                }
                self.some_turns()?;
            }
            HistoryStep::Wait => self.wait()?,
            HistoryStep::Pass(milliseconds) => {
                (0..milliseconds / 20).try_for_each(|_| self.round())?
            }
            HistoryStep::Purge => {
                let process = self.seats[TARGET].process.as_mut();
                process.map_or(Ok(()), |process| process.purge())?;
            }
            HistoryStep::Kill => {
                self.seats[TARGET].process = None;
                self.lost();
                self.boot(TARGET)?;
            }
            HistoryStep::Power => self.power_fails()?,
            HistoryStep::AddLearner => {
                let id = member_id(&["http://learner:2380".to_owned()], "crash");
                self.change(ConfChangeType::AddLearnerNode, "learner", id);
                self.wait()?;
            }
            HistoryStep::RemoveLearner => {
                let id = member_id(&["http://learner:2380".to_owned()], "crash");
                self.change(ConfChangeType::RemoveNode, "learner", id);
                self.wait()?;
            }
            HistoryStep::Update => {
                let id = self.seats[TARGET].identity.metadata.node_id;
                self.change(ConfChangeType::UpdateNode, "elsewhere", id);
                self.wait()?;
            }
            HistoryStep::Detach => self.is_attached = false,
            HistoryStep::Attach => self.is_attached = true,
            HistoryStep::Elect => {
                self.wait()?;
                let server = self.server();
                self.seats[server].process = None;
                self.lost();
                self.boot(server)?;
            }
        }
        Ok(())
    }

    /// The index of the member that receives client requests.
    fn server(&self) -> usize {
        self.seats.len() - 1
    }

    /// Drops the messages in flight, and the requests that wait for a response.
    fn lost(&mut self) {
        self.mail.clear();
        self.waiting.clear();
    }

    fn end_incarnation(&mut self) {
        let moments = self.seats[TARGET].disk.recorded();
        let last = self.promises.iter().copied().reduce(Promise::and).unwrap_or_default();
        let first = Promise { operations: 0, ..last };
        let promises = std::mem::replace(&mut self.promises, vec![first]);
        self.incarnations.push(Incarnation { moments, promises });
    }

    fn power_fails(&mut self) -> Result<(), Exit> {
        self.seats[TARGET].process = None;
        self.lost();
        self.end_incarnation();
        let mut rng = self.rng.fork();
        let incarnation = self.incarnations.last().expect("ended just now");
        let last = incarnation.moments.last().expect("at least the final moment is recorded");
        let disk = last.crashed(|_, _| rng.chance(600_000));
        disk.record();
        self.seats[TARGET].disk = disk;
        self.boot(TARGET)
    }

    fn key(&mut self) -> Bytes {
        format!("k{}", self.rng.below(KEYS)).into()
    }

    /// Puts a value of at least `len` bytes.
    ///
    /// # Errors
    /// If a member exits.
    pub fn put(&mut self, len: u64) -> Result<(), Exit> {
        let request = self.put_request(len);
        self.submit(OpRef::Put(&request.encode_to_vec()))
    }

    fn put_request(&mut self, len: u64) -> pb::PutRequest {
        let mut value = format!("{}.", self.requests).into_bytes();
        value.resize(value.len() + len as usize, b'v');
        pb::PutRequest { key: self.key(), value: value.into(), ..Default::default() }
    }

    fn txn(&mut self) -> Result<(), Exit> {
        let mut puts = [self.put_request(20), self.put_request(300)];
        puts[0].key = "a".into();
        let success = puts
            .into_iter()
            .map(|put| pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) });
        let request = pb::TxnRequest { success: success.collect(), ..Default::default() };
        self.submit(OpRef::Txn(&request.encode_to_vec()))
    }

    fn lease(&mut self, number: u64) -> Result<(), Exit> {
        let id = number as i64 + 1;
        let grant = pb::LeaseGrantRequest { id, ttl: 100 };
        self.submit(OpRef::LeaseGrant(&grant.encode_to_vec()))?;
        // A lease with two keys is revoked in steps.
        for _ in 0..2 {
            let put = pb::PutRequest { lease: id, ..self.put_request(5) };
            self.submit(OpRef::Put(&put.encode_to_vec()))?;
        }
        if number.is_multiple_of(2) {
            let revoke = pb::LeaseRevokeRequest { id };
            self.submit(OpRef::LeaseRevoke(&revoke.encode_to_vec()))?;
        }
        Ok(())
    }

    /// Proposes a request. Members then take a random number of turns, so that it may still be
    /// pending when the next one is proposed.
    fn submit(&mut self, op: OpRef<'_>) -> Result<(), Exit> {
        let id = self.request_id();
        let process = self.seats[self.server()].process.as_deref();
        let identity = process.map(|process| users::identity(process, "root")).unwrap_or_default();
        let username = identity.name.as_bytes();
        let auth_revision = identity.revision;
        let request = InternalRequestRef { id, username, auth_revision, op: Some(op) };
        let data = Bytes::from(request.encode_to_vec());
        self.send(Event::Propose(vec![Proposal { id, data }]));
        self.some_turns()
    }

    fn change(&mut self, change_type: ConfChangeType, name: &str, node_id: u64) {
        let peer_urls = vec![format!("http://{name}:2380")];
        let is_learner = change_type == ConfChangeType::AddLearnerNode;
        let member = Member { id: node_id, peer_urls, is_learner, ..Member::default() };
        let context = Bytes::from(member.to_json());
        let change = ConfChange { change_type, node_id, context, id: self.request_id() };
        self.send(Event::ProposeConfChange(ConfProposal { change, needs_ready_learner: false }));
    }

    fn send(&mut self, event: Event) {
        let server = self.server();
        if let Some(process) = &mut self.seats[server].process {
            process.send(event);
        }
    }

    fn request_id(&mut self) -> u64 {
        self.requests += 1;
        let server = self.seats[self.server()].identity.metadata.node_id;
        let id = (server & 0xffff) << 48 | self.requests;
        self.waiting.insert(id);
        id
    }

    /// Runs rounds until all requests have completed and the target has caught up.
    ///
    /// # Errors
    /// If a member exits.
    ///
    /// # Panics
    /// If that takes too many rounds.
    pub fn wait(&mut self) -> Result<(), Exit> {
        for _ in 0..ROUNDS_MAX {
            self.round()?;
            if self.waiting.is_empty() && !self.is_behind() {
                return Ok(());
            }
        }
        panic!("{} requests are never answered", self.waiting.len());
    }

    /// Whether the target has yet to apply entries that the leader has applied.
    fn is_behind(&self) -> bool {
        let applied = |seat: &TestMember| seat.process.as_ref().map(|p| p.applier.applied_index());
        let own = applied(&self.seats[TARGET]);
        self.is_attached && own.is_some() && own < applied(&self.seats[self.server()])
    }

    /// Lets all members finish their work, and advances the clock by 20 milliseconds.
    ///
    /// # Errors
    /// If a member exits.
    pub fn round(&mut self) -> Result<(), Exit> {
        while self.turn()? {}
        self.now += Duration::from_millis(20);
        for seat in 0..self.seats.len() {
            let mut out = Vec::new();
            let Some(process) = &mut self.seats[seat].process else { continue };
            if self.now.as_millis().is_multiple_of(100) {
                process.tick(self.now);
            }
            process.apply_tick(self.now, &mut out, &mut self.observer)?;
            self.dispatch_outputs(seat, out);
        }
        while self.turn()? {}
        Ok(())
    }

    fn some_turns(&mut self) -> Result<(), Exit> {
        for _ in 0..self.rng.below(12) {
            self.turn()?;
        }
        Ok(())
    }

    /// Runs one stage of a member, or delivers a message. Returns false if there was nothing to do.
    fn turn(&mut self) -> Result<bool, Exit> {
        let mut choices: Vec<(usize, Stage, u64)> = Vec::new();
        for (number, seat) in self.seats.iter().enumerate() {
            let Some(process) = &seat.process else { continue };
            let ready = STAGES.iter().zip(self.weights);
            let ready = ready.filter(|(stage, _)| process.has_work(**stage));
            choices.extend(ready.map(|(stage, weight)| (number, *stage, weight)));
        }
        if !self.mail.is_empty() && (choices.is_empty() || self.rng.chance(300_000)) {
            self.deliver()?;
            return Ok(true);
        }
        let total: u64 = choices.iter().map(|(.., weight)| weight).sum();
        let mut at = self.rng.below(total);
        let chosen = choices.iter().find(|(.., weight)| {
            let hit = at < *weight;
            at = at.saturating_sub(*weight);
            hit
        });
        let Some((seat, stage, _)) = chosen.copied() else { return Ok(false) };
        let batch = *self.rng.pick(&[1, 2, 64]);
        let mut out = Vec::new();
        let Some(process) = &mut self.seats[seat].process else { return Ok(false) };
        process.run(stage, batch, self.now, &mut out, &mut self.observer)?;
        self.dispatch_outputs(seat, out);
        Ok(true)
    }

    fn dispatch_outputs(&mut self, seat: usize, out: Vec<Output>) {
        for output in out {
            match output {
                Output::Send(message) => self.post(seat, message, None),
                Output::SendSnapshot(message, database) => {
                    self.post(seat, message, Some(database));
                }
                Output::Reply(reply) => {
                    let applied =
                        self.seats[seat].process.as_ref().map_or(0, |p| p.applier.applied_index());
                    if self.waiting.remove(&reply.id) && seat == TARGET {
                        self.promise(Promise { applied, ..Promise::default() });
                    }
                }
                Output::Refused(id, _) | Output::Lost(id) | Output::InDoubt(id) => {
                    self.waiting.remove(&id);
                }
                Output::ReadReady(_)
                | Output::Answer(..)
                | Output::LeaseAnswer(..)
                | Output::WatchResponse(_)
                | Output::Removed => {}
            }
        }
    }

    fn promise(&mut self, promise: Promise) {
        let operations = self.seats[TARGET].disk.operations();
        self.promises.push(Promise { operations, ..promise });
    }

    fn post(&mut self, from: usize, message: Message, body: Option<Bytes>) {
        if from == TARGET {
            self.record_promise(&message);
        }
        let to = self.seats.iter().position(|seat| seat.identity.metadata.node_id == message.to);
        let both = self.is_attached || (from != TARGET && to != Some(TARGET));
        match to {
            Some(to) if both => self.mail.push_back((from, to, message, body)),
            _ if body.is_some() => {
                let status = SnapshotStatus::Failure;
                self.send_event(from, Event::SnapshotSent { to: message.to, status });
            }
            _ => {}
        }
    }

    /// Records what the receiver of a message may rely on.
    fn record_promise(&mut self, message: &Message) {
        let Message { msg_type, term, index, reject, to, .. } = *message;
        let mut promise = Promise { term, ..Promise::default() };
        match msg_type {
            MessageType::AppResp | MessageType::VoteResp if reject => {}
            MessageType::AppResp => promise.logged = index,
            MessageType::VoteResp => promise.vote = to,
            // Raft sends other messages before their term is on disk, so they promise nothing.
            _ => return,
        }
        self.promise(promise);
    }

    fn send_event(&mut self, seat: usize, event: Event) {
        if let Some(process) = &mut self.seats[seat].process {
            process.send(event);
        }
    }

    fn deliver(&mut self) -> Result<(), Exit> {
        let Some((from, to, message, body)) = self.mail.pop_front() else { return Ok(()) };
        let Some(process) = &mut self.seats[to].process else { return Ok(()) };
        let Some(body) = body else {
            process.send(Event::Peer(message));
            return Ok(());
        };
        let receiver = message.to;
        process.receive_snapshot(message, &body, self.rng.below(1000), false)?;
        self.send_event(from, Event::SnapshotSent { to: receiver, status: SnapshotStatus::Finish });
        Ok(())
    }

    /// Lets the target receive a message of a member that is not part of the scene.
    pub fn receive(&mut self, message: Message) {
        self.send_event(TARGET, Event::Peer(message));
    }
}

impl Promise {
    /// Combines two promises into one that holds both.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        let vote = match self.term.cmp(&other.term) {
            std::cmp::Ordering::Less => other.vote,
            std::cmp::Ordering::Equal => self.vote.max(other.vote),
            std::cmp::Ordering::Greater => self.vote,
        };
        Self {
            operations: self.operations.max(other.operations),
            applied: self.applied.max(other.applied),
            logged: self.logged.max(other.logged),
            term: self.term.max(other.term),
            vote,
        }
    }
}
