//! Runs a workload on up to three members, and records what the member under test has acknowledged.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::{InternalRequestRef, OpRef};
use api::wire::Encode;
use bytes::Bytes;
use cluster::{Member, member_id};
use datadir::boot::Start;
use platform::{MemDisk, Moment};
use prost::Message as _;
use raft::{ConfChange, ConfChangeType, Message, MessageType, SnapshotStatus};
use replica::{ConfProposal, Event, Proposal};

use super::workload::{Target, Workload, WorkloadStep};
use crate::check::rbac::RbacModel;
use crate::observer::Observer;
use crate::process::{Exit, Identity, Output, Process, STAGES, Settings, Stage};
use crate::rbac;
use crate::request_id::{self, CLIENT_REACTOR};
use crate::rng::Rng;
use crate::world::bootstrap_cluster;

/// The index of the member under test, the target.
pub const TARGET: usize = 0;
/// The maximum number of rounds within which all requests must complete.
const ROUNDS_MAX: usize = 400;
const KEYS: u64 = 6;

/// What a member has acknowledged to others, and so must be durable across a power failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Acked {
    /// How many operations its disk had done by then.
    pub operations: u64,
    /// The entries up to this index are committed, and on its disk.
    pub applied: u64,
    /// The Raft log is acknowledged to the leader up to this index.
    pub last_acked_index: u64,
    /// The member's term.
    pub term: u64,
    /// The member that it has voted for in that term; 0 for none.
    pub vote: u64,
}

/// The time between two power failures of the target.
#[derive(Debug)]
pub struct Incarnation {
    /// Its disk before each operation, and at the end.
    pub crash_points: Vec<Moment>,
    /// What it has acknowledged, in order; the first entry sums up earlier incarnations.
    pub acks: Vec<Acked>,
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

/// A message between two members, which are given by their indexes.
#[derive(Debug)]
struct InFlightMessage {
    from: usize,
    to: usize,
    message: Message,
    /// The database of a snapshot.
    body: Option<Bytes>,
}

/// Up to three members in one thread.
#[derive(Debug)]
pub struct Harness {
    /// The target, and the others, of which the last serves the clients.
    pub members: Vec<TestMember>,
    /// The settings of the members.
    pub settings: Settings,
    /// Compares what the members do.
    pub observer: Observer,
    /// The incarnations of the target that have ended.
    pub incarnations: Vec<Incarnation>,
    /// What the target has acknowledged in its current incarnation.
    pub acks: Vec<Acked>,
    /// Whether the target is connected with the leader.
    pub is_attached: bool,
    rng: Rng,
    now: Duration,
    stage_weights: [u64; STAGES.len()],
    in_flight: VecDeque<InFlightMessage>,
    pending_requests: BTreeSet<u64>,
    request_counter: u64,
    boot_counter: u64,
    /// Users and roles after all changes requested so far.
    users: RbacModel,
}

/// The identities of the members of a workload.
#[must_use]
pub fn identities(target: Target) -> Vec<Identity> {
    let initial_members = match target {
        Target::SingleMember => &["target"][..],
        Target::Follower => &["target", "leader"][..],
        Target::Learner => &["leader"][..],
        Target::Survivor => &["target", "other", "leader"][..],
    };
    let cluster = bootstrap_cluster(initial_members, "crash");
    let founder = |name: &&str| Identity::founder(name, &cluster);
    let mut identities: Vec<Identity> = initial_members.iter().map(founder).collect();
    if target == Target::Learner {
        let name = "target".to_owned();
        let node_id = member_id(&["http://target:2380".to_owned()], "crash");
        let metadata = wal::Metadata { node_id, cluster_id: cluster.id() };
        identities.insert(TARGET, Identity { name, metadata, initial_members: Vec::new() });
    }
    identities
}

impl Harness {
    /// The members of a workload, none of which has started.
    #[must_use]
    pub fn new(workload: &Workload, settings: Settings, mut rng: Rng) -> Self {
        let member = |identity| TestMember { identity, disk: MemDisk::new(), process: None };
        let mut weights = [0; STAGES.len()];
        weights.fill_with(|| rng.between(1, 8));
        let mut observer = Observer::default();
        observer.checks_every_entry = true;
        Self {
            members: identities(workload.target).into_iter().map(member).collect(),
            settings,
            observer,
            incarnations: Vec::new(),
            acks: vec![Acked::default()],
            is_attached: matches!(workload.target, Target::SingleMember | Target::Follower),
            rng,
            now: Duration::ZERO,
            stage_weights: weights,
            in_flight: VecDeque::new(),
            pending_requests: BTreeSet::new(),
            request_counter: 0,
            boot_counter: 0,
            users: RbacModel::default(),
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
            members: vec![TestMember { identity, disk, process: None }],
            settings,
            observer,
            incarnations: Vec::new(),
            acks: vec![Acked::default()],
            is_attached: true,
            rng: Rng::new(seed),
            now: Duration::from_secs(1000),
            stage_weights: [1; STAGES.len()],
            in_flight: VecDeque::new(),
            pending_requests: BTreeSet::new(),
            // Numbers that earlier processes have not used.
            request_counter: (1 + recoveries) << 20,
            boot_counter: seed | 1 << 40,
            users: RbacModel::default(),
        }
    }

    /// Starts a member.
    ///
    /// # Errors
    /// If it can't start.
    pub fn boot(&mut self, index: usize) -> Result<(), Exit> {
        self.boot_in(&Start::Ordinary, index)
    }

    /// Like [`Harness::boot`], for any start.
    ///
    /// # Errors
    /// If it can't start.
    pub fn boot_in(&mut self, start: &Start, index: usize) -> Result<(), Exit> {
        self.boot_counter += 1;
        let member = &self.members[index];
        let seed = self.boot_counter << 8;
        let mut process = Process::boot_in(
            start,
            &member.disk,
            &member.identity,
            &self.settings,
            seed,
            self.now,
        )?;
        process.check_ids(&member.identity)?;
        let mut out = Vec::new();
        process.begin(&mut out, &mut self.observer)?;
        self.members[index].process = Some(Box::new(process));
        self.dispatch_outputs(index, out);
        Ok(())
    }

    /// Runs a whole workload.
    ///
    /// # Errors
    /// If a member exits unexpectedly.
    pub fn record_run(&mut self, workload: &Workload) -> Result<(), Exit> {
        self.members[TARGET].disk.record();
        if workload.target == Target::Learner {
            self.boot(1)?;
            self.wait()?;
            let identity = self.members[TARGET].identity.clone();
            self.change(ConfChangeType::AddLearnerNode, &identity.name, identity.metadata.node_id);
            self.wait()?;
            self.boot(TARGET)?;
        } else {
            for index in 0..self.members.len() {
                self.boot(index)?;
            }
        }
        if workload.target == Target::Survivor {
            // The others elect a leader while the target is detached.
            self.step(WorkloadStep::Pass(4000))?;
        }
        for step in workload.steps {
            self.step(*step)?;
        }
        self.end_incarnation();
        Ok(())
    }

    fn step(&mut self, step: WorkloadStep) -> Result<(), Exit> {
        match step {
            WorkloadStep::Puts(count) => (0..count).try_for_each(|_| {
                let len = *self.rng.pick(&[0, 10, 100, 400]);
                self.put(len)
            })?,
            WorkloadStep::LargePuts(count) => (0..count).try_for_each(|_| {
                let len = self.rng.between(900, 6000);
                self.put(len)
            })?,
            WorkloadStep::Deletes(count) => (0..count).try_for_each(|_| {
                let key = self.key();
                let request = pb::DeleteRangeRequest { key, ..Default::default() };
                self.submit(OpRef::DeleteRange(&request.encode_to_vec()))
            })?,
            WorkloadStep::Txns(count) => (0..count).try_for_each(|_| self.txn())?,
            WorkloadStep::Leases(count) => (0..count).try_for_each(|number| self.lease(number))?,
            WorkloadStep::ChangeRbac(count) => (0..count).try_for_each(|_| {
                let change = rbac::change(&self.users, &mut self.rng);
                // Root may make this change, whatever other requests are pending.
                let granted = self.users.change(("root", u64::MAX), rbac::request(&change));
                granted.map_or(Ok(()), |()| self.submit(rbac::request(&change)))
            })?,
            WorkloadStep::Compact => {
                let revision =
                    self.members[self.serving_index()].process.as_ref().map_or(1, |process| {
                        process.reader.current_revision() - self.rng.below(3) as i64
                    });
                let physical = self.rng.chance(500_000);
                let request = pb::CompactionRequest { revision: revision.max(1), physical };
                self.submit(OpRef::Compaction(&request.encode_to_vec()))?;
            }
            WorkloadStep::Defragment => {
                if let Some(process) = &mut self.members[TARGET].process {
                    process.command(0, apply::Command::Defragment);
                }
                self.run_some_steps()?;
            }
            WorkloadStep::Wait => self.wait()?,
            WorkloadStep::Pass(milliseconds) => {
                (0..milliseconds / 20).try_for_each(|_| self.run_round())?
            }
            WorkloadStep::Purge => {
                let process = self.members[TARGET].process.as_mut();
                process.map_or(Ok(()), |process| process.purge())?;
            }
            WorkloadStep::Kill => {
                self.members[TARGET].process = None;
                self.drop_in_flight();
                self.boot(TARGET)?;
            }
            WorkloadStep::Stop => {
                if let Some(process) = &mut self.members[TARGET].process {
                    process.stop(self.now, &mut self.observer)?;
                }
                self.step(WorkloadStep::Kill)?;
            }
            WorkloadStep::Power => self.power_fails()?,
            WorkloadStep::AddLearner => {
                let id = member_id(&["http://learner:2380".to_owned()], "crash");
                self.change(ConfChangeType::AddLearnerNode, "learner", id);
                self.wait()?;
            }
            WorkloadStep::RemoveLearner => {
                let id = member_id(&["http://learner:2380".to_owned()], "crash");
                self.change(ConfChangeType::RemoveNode, "learner", id);
                self.wait()?;
            }
            WorkloadStep::Update => {
                let id = self.members[TARGET].identity.metadata.node_id;
                self.change(ConfChangeType::UpdateNode, "elsewhere", id);
                self.wait()?;
            }
            WorkloadStep::Detach => self.is_attached = false,
            WorkloadStep::Attach => self.is_attached = true,
            WorkloadStep::Elect => {
                self.wait()?;
                let server = self.serving_index();
                self.members[server].process = None;
                self.drop_in_flight();
                self.boot(server)?;
            }
        }
        Ok(())
    }

    /// The index of the member that receives client requests.
    fn serving_index(&self) -> usize {
        self.members.len() - 1
    }

    /// Drops the messages in flight, and the requests that wait for a response.
    fn drop_in_flight(&mut self) {
        self.in_flight.clear();
        self.pending_requests.clear();
    }

    fn end_incarnation(&mut self) {
        let crash_points = self.members[TARGET].disk.recorded();
        let last = self.acks.iter().copied().reduce(Acked::merge).unwrap_or_default();
        let first = Acked { operations: 0, ..last };
        let acks = std::mem::replace(&mut self.acks, vec![first]);
        self.incarnations.push(Incarnation { crash_points, acks });
    }

    fn power_fails(&mut self) -> Result<(), Exit> {
        self.members[TARGET].process = None;
        self.drop_in_flight();
        self.end_incarnation();
        let mut rng = self.rng.fork();
        let incarnation = self.incarnations.last().expect("ended just now");
        let last = incarnation.crash_points.last().expect("at least the final moment is recorded");
        let disk = last.crashed(|_, _| rng.chance(600_000));
        disk.record();
        self.members[TARGET].disk = disk;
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
        let mut value = format!("{}.", self.request_counter).into_bytes();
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

    /// Proposes a request. Members then take a random number of steps, so that it may still be
    /// pending when the next one is proposed.
    fn submit(&mut self, op: OpRef<'_>) -> Result<(), Exit> {
        let id = self.request_id();
        let process = self.members[self.serving_index()].process.as_deref();
        let identity = process.map(|process| rbac::identity(process, "root")).unwrap_or_default();
        let username = identity.name.as_bytes();
        let auth_revision = identity.revision;
        let request = InternalRequestRef { id, username, auth_revision, op: Some(op) };
        let data = Bytes::from(request.encode_to_vec());
        self.send(Event::Propose(vec![Proposal::new(id, data)]));
        self.run_some_steps()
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
        self.send_event(self.serving_index(), event);
    }

    fn request_id(&mut self) -> u64 {
        self.request_counter += 1;
        let server = self.members[self.serving_index()].identity.metadata.node_id;
        let id = request_id::new(server, CLIENT_REACTOR, self.request_counter);
        self.pending_requests.insert(id);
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
            self.run_round()?;
            if self.pending_requests.is_empty() && !self.is_behind() {
                return Ok(());
            }
        }
        panic!("{} requests are never answered", self.pending_requests.len());
    }

    /// Whether the target has yet to apply entries that the leader has applied.
    fn is_behind(&self) -> bool {
        let applied =
            |member: &TestMember| member.process.as_ref().map(|p| p.applier.applied_index());
        let target_applied = applied(&self.members[TARGET]);
        self.is_attached
            && target_applied.is_some()
            && target_applied < applied(&self.members[self.serving_index()])
    }

    /// Lets all members finish their work, and advances the clock by 20 milliseconds.
    ///
    /// # Errors
    /// If a member exits.
    pub fn run_round(&mut self) -> Result<(), Exit> {
        while self.run_one_step()? {}
        self.now += Duration::from_millis(20);
        for index in 0..self.members.len() {
            let mut out = Vec::new();
            let Some(process) = &mut self.members[index].process else { continue };
            if self.now.as_millis().is_multiple_of(100) {
                process.tick(self.now);
            }
            process.apply_tick(self.now, &mut out, &mut self.observer)?;
            self.dispatch_outputs(index, out);
        }
        while self.run_one_step()? {}
        Ok(())
    }

    fn run_some_steps(&mut self) -> Result<(), Exit> {
        for _ in 0..self.rng.below(12) {
            self.run_one_step()?;
        }
        Ok(())
    }

    /// Runs one stage of a member, or delivers a message. Returns false if there was nothing to do.
    fn run_one_step(&mut self) -> Result<bool, Exit> {
        let mut choices: Vec<(usize, Stage)> = Vec::new();
        for (number, member) in self.members.iter().enumerate() {
            let Some(process) = &member.process else { continue };
            let ready = STAGES.into_iter().filter(|stage| process.has_work(*stage));
            choices.extend(ready.map(|stage| (number, stage)));
        }
        if !self.in_flight.is_empty() && (choices.is_empty() || self.rng.chance(300_000)) {
            self.deliver()?;
            return Ok(true);
        }
        let weights = choices.iter().map(|(_, stage)| self.stage_weights[*stage as usize]);
        let Some(chosen) = self.rng.pick_weighted(&Vec::from_iter(weights)) else {
            return Ok(false);
        };
        let (member, stage) = choices[chosen];
        let batch = *self.rng.pick(&[1, 2, 64]);
        let mut out = Vec::new();
        let Some(process) = &mut self.members[member].process else { return Ok(false) };
        process.run(stage, batch, self.now, &mut out, &mut self.observer)?;
        self.dispatch_outputs(member, out);
        Ok(true)
    }

    fn dispatch_outputs(&mut self, index: usize, out: Vec<Output>) {
        for output in out {
            match output {
                Output::Send(message) => self.route(index, message, None),
                Output::SendSnapshot(message, database) => {
                    self.route(index, message, Some(database));
                }
                Output::Audit(audit::Event::SnapshotWanted(message)) => {
                    self.members[index].process.as_mut().expect("a process").send_snapshot(message);
                }
                Output::Reply(reply) => {
                    let applied = self.members[index]
                        .process
                        .as_ref()
                        .map_or(0, |p| p.applier.applied_index());
                    if self.pending_requests.remove(&reply.id) && index == TARGET {
                        self.record_ack(Acked { applied, ..Acked::default() });
                    }
                }
                Output::Rejected(id, _) | Output::Lost(id) | Output::InDoubt(id) => {
                    self.pending_requests.remove(&id);
                }
                Output::ReadReady(_)
                | Output::CommandResponse(..)
                | Output::LeaseResponse(..)
                | Output::WatchResponse(_)
                | Output::Audit(_)
                | Output::Probe(_)
                | Output::QueryMembers(_)
                | Output::Removed => {}
            }
        }
    }

    fn record_ack(&mut self, acked: Acked) {
        let operations = self.members[TARGET].disk.operations();
        self.acks.push(Acked { operations, ..acked });
    }

    fn route(&mut self, from: usize, message: Message, body: Option<Bytes>) {
        if from == TARGET {
            self.record_message_ack(&message);
        }
        let to =
            self.members.iter().position(|member| member.identity.metadata.node_id == message.to);
        let is_connected = self.is_attached || (from != TARGET && to != Some(TARGET));
        match to {
            Some(to) if is_connected => {
                self.in_flight.push_back(InFlightMessage { from, to, message, body })
            }
            _ if body.is_some() => {
                let status = SnapshotStatus::Failure;
                self.send_event(from, Event::SnapshotSent { to: message.to, status });
            }
            _ => {}
        }
    }

    /// Records what the receiver of a message may rely on.
    fn record_message_ack(&mut self, message: &Message) {
        let Message { msg_type, term, index, reject, to, .. } = *message;
        let mut acked = Acked { term, ..Acked::default() };
        match msg_type {
            MessageType::AppResp | MessageType::VoteResp if reject => {}
            MessageType::AppResp => acked.last_acked_index = index,
            MessageType::VoteResp => acked.vote = to,
            // Raft sends other messages before their term is on disk, so they promise nothing.
            _ => return,
        }
        self.record_ack(acked);
    }

    fn send_event(&mut self, index: usize, event: Event) {
        if let Some(process) = &mut self.members[index].process {
            process.send(event);
        }
    }

    fn deliver(&mut self) -> Result<(), Exit> {
        let Some(InFlightMessage { from, to, message, body }) = self.in_flight.pop_front() else {
            return Ok(());
        };
        let Some(process) = &mut self.members[to].process else { return Ok(()) };
        let Some(body) = body else {
            process.send(Event::Peer(message));
            return Ok(());
        };
        let receiver = message.to;
        let taken = process.receive_snapshot(message, &[], &body, self.rng.below(1000), false)?;
        let is_taken = taken.map(|message| process.send(Event::Peer(message))).is_some();
        let status = if is_taken { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.send_event(from, Event::SnapshotSent { to: receiver, status });
        Ok(())
    }

    /// Lets the target receive a message of a member that is not part of the harness.
    pub fn receive(&mut self, message: Message) {
        self.send_event(TARGET, Event::Peer(message));
    }
}

impl Acked {
    /// Combines two acknowledgements into one that covers both.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        let vote = match self.term.cmp(&other.term) {
            std::cmp::Ordering::Less => other.vote,
            std::cmp::Ordering::Equal => self.vote.max(other.vote),
            std::cmp::Ordering::Greater => self.vote,
        };
        Self {
            operations: self.operations.max(other.operations),
            applied: self.applied.max(other.applied),
            last_acked_index: self.last_acked_index.max(other.last_acked_index),
            term: self.term.max(other.term),
            vote,
        }
    }
}
