//! Simulated clients, which send one request at a time, each with a timeout.

mod bulk;
mod high_latency;
mod leases;
mod request;
mod retry;
mod verify;

use std::collections::{BTreeMap, BTreeSet};

use api::key_value::KeyValueRef;
use apply::Outcome;
use bytes::Bytes;
use gate::Decision;
use mvcc::RangeArgs;
use replica::Event;
use replica::admission::KeyScope;
use replica::relay::Request;

use self::bulk::{BULK_CLIENT, PendingProbes};
pub use self::request::KINDS;
use self::request::Op;
use self::verify::record_unknown;
use crate::check::linearizability::{Call, RegisterOp, Value};
use crate::observer::Observer;
use crate::plan::{MS, Plan, SECOND};
use crate::process::Output;
use crate::request_id::{self, CLIENT_REACTOR};
use crate::rng::Rng;
use crate::world::{Action, World};
use crate::write_path::Write;
use crate::{backups, rbac, trace};

/// A request that waits for its response.
#[derive(Clone, Debug)]
struct PendingRequest {
    client: usize,
    node: usize,
    incarnation: u64,
    cluster_id: u64,
    started_at: u64,
    /// When the client gives up.
    deadline: u64,
    /// The highest revision that any client had seen when the request started.
    min_revision: i64,
    /// How long the client waits before the next request.
    think_time: u64,
    /// The user that makes the request; empty for none.
    caller: &'static str,
    op: Op,
}

/// A lease, as the clients know it.
#[derive(Clone, Debug)]
pub struct Lease {
    /// Seconds granted.
    pub ttl: i64,
    /// When the grant and each successful keep-alive started.
    pub keep_alive_times: Vec<u64>,
    /// Whether a client has asked to revoke it.
    pub is_revoke_requested: bool,
}

/// What the clients know of a cluster that is not selected. [`Clients`] has the same fields for the
/// one that is.
#[derive(Debug, Default)]
pub(crate) struct ClusterView {
    histories: BTreeMap<u64, Vec<Call>>,
    leases: BTreeMap<i64, Lease>,
    min_revision: i64,
}

/// All clients.
#[derive(Debug)]
pub struct Clients {
    pending: BTreeMap<u64, PendingRequest>,
    /// The requests that a standby has delayed until a linearizable read completes.
    awaiting_read_index: BTreeSet<u64>,
    busy_clients: BTreeSet<usize>,
    /// The requests on each key that have ended, with or without a response.
    histories: BTreeMap<u64, Vec<Call>>,
    /// The leases whose grant was acknowledged.
    pub leases: BTreeMap<i64, Lease>,
    /// The value that a client last saw in each key.
    last_read: BTreeMap<u64, (Value, Bytes)>,
    /// The highest revision that any client has seen.
    pub min_revision: i64,
    /// Requests that got a response.
    pub completed: u64,
    /// Changes without a response, which may have taken effect.
    pub unknown: u64,
    /// Requests that had no effect.
    pub failed: u64,
    /// For each node, when the last successful put through it started.
    pub last_put_at: BTreeMap<usize, u64>,
    /// When all faults ended. From then on, clients favour puts through members that have not
    /// served one since.
    pub faults_ended_at: Option<u64>,
    /// Whether clients make further requests.
    pub is_working: bool,
    /// Clients send no requests before this time, while faults last.
    pub idle_until: u64,
    /// How many values were drawn with the limit for large ones.
    pub large_value_count: u64,
    /// The writes that were reported to their clients as having no effect.
    rejected_writes: Vec<u64>,
    /// See [`World::check_service_after_loss`].
    pending_probes: PendingProbes,
    large_value_rate: u64,
    /// Whether clients also delete ranges, which members then do in steps.
    deletes_ranges: bool,
    keys: u64,
    value_bytes: u64,
    think_time: u64,
    request_weights: Vec<u64>,
    last_number: u64,
    /// How many steps clients have taken.
    step_count: u64,
    /// The numbers of the steps at which a client made a request.
    pub request_steps: Vec<u64>,
    /// The generator for everything that clients draw.
    pub rng: Rng,
}

impl Clients {
    /// Creates the clients of a run.
    #[must_use]
    pub fn new(plan: &Plan, rng: Rng) -> Self {
        Self {
            pending: BTreeMap::new(),
            awaiting_read_index: BTreeSet::new(),
            busy_clients: BTreeSet::new(),
            histories: BTreeMap::new(),
            leases: BTreeMap::new(),
            last_read: BTreeMap::new(),
            min_revision: 1,
            completed: 0,
            unknown: 0,
            failed: 0,
            last_put_at: BTreeMap::new(),
            faults_ended_at: None,
            is_working: true,
            idle_until: 0,
            large_value_count: 0,
            rejected_writes: Vec::new(),
            pending_probes: PendingProbes::default(),
            large_value_rate: plan.large_value_rate,
            deletes_ranges: plan.settings.deletion_step_keys.is_some(),
            keys: plan.keys,
            value_bytes: plan.value_bytes,
            think_time: plan.think_time,
            request_weights: plan.request_weights.clone(),
            last_number: 0,
            step_count: 0,
            request_steps: Vec::new(),
            rng,
        }
    }

    /// The requests on each key, including those that still wait for a response. `cluster_id` must
    /// be selected.
    #[must_use]
    pub fn histories(&self, cluster_id: u64) -> BTreeMap<u64, Vec<Call>> {
        let mut histories = self.histories.clone();
        for pending in self.pending.values().filter(|request| request.cluster_id == cluster_id) {
            record_unknown(&mut histories, pending);
        }
        histories
    }

    pub(crate) fn swap_cluster_view(&mut self, other: &mut ClusterView) {
        std::mem::swap(&mut self.histories, &mut other.histories);
        std::mem::swap(&mut self.leases, &mut other.leases);
        std::mem::swap(&mut self.min_revision, &mut other.min_revision);
    }

    /// The clients' view of a cluster created by a failover from the selected one: the keys of its
    /// observer, and the leases that it keeps.
    pub(crate) fn view_after_failover(
        &self,
        successor: &Observer,
        keeps_lease: impl Fn(i64) -> bool,
    ) -> ClusterView {
        let min_revision = successor.revision();
        let history = |key| {
            let value =
                successor.value_at(&key_of(key), min_revision).and_then(|(bytes, _)| parse(bytes));
            (key, vec![Call { start: 0, end: 0, register_op: RegisterOp::Write(value) }])
        };
        let mut leases = self.leases.clone();
        leases.retain(|id, _| keeps_lease(*id));
        ClusterView { histories: (0..self.keys).map(history).collect(), leases, min_revision }
    }

    /// Whether the client of this request still waits for its response.
    #[must_use]
    pub fn is_waiting_for(&self, id: u64) -> bool {
        self.pending.contains_key(&id)
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

fn key_of(key: u64) -> Vec<u8> {
    format!("k{key:03}").into_bytes()
}

fn parse(value: &[u8]) -> Value {
    let digits = value.iter().take_while(|byte| byte.is_ascii_digit()).count();
    std::str::from_utf8(&value[..digits]).ok()?.parse().ok()
}

impl World {
    /// Ends most of the requests to a node whose process has died, as if their connections had
    /// broken.
    pub fn drop_connections(&mut self, node: usize) {
        let pending = self.clients.pending.iter().filter(|(_, pending)| pending.node == node);
        let waiting: Vec<u64> = pending.map(|(id, _)| *id).collect();
        for id in waiting {
            if self.rng.chance(700_000) {
                let delay = self.rng.between(MS, 50 * MS);
                self.after(delay, Action::Timeout(id));
            }
        }
    }

    /// Fails the in-flight requests of a node, as a member does when it is fenced.
    pub(crate) fn fail_requests(&mut self, node: usize) {
        let pending = self.clients.pending.iter().filter(|(_, pending)| pending.node == node);
        let waiting: Vec<u64> = pending.map(|(id, _)| *id).collect();
        waiting.into_iter().for_each(|id| self.handle_timeout(id));
    }

    /// Lets a client begin a request, unless it still waits for a response.
    pub fn step_client(&mut self, client: usize) {
        if !self.clients.is_working || self.clients.busy_clients.contains(&client) {
            return;
        }
        let idle_remaining = self.clients.idle_until.saturating_sub(self.now);
        if idle_remaining > 0 && self.faults_enabled {
            return self.after(idle_remaining + client as u64 * MS, Action::Client(client));
        }
        let step = self.clients.step_count;
        self.clients.step_count += 1;
        // Each step has its own generator, so that leaving one out does not change the others.
        let rng = self.clients.rng.fork();
        let parent_rng = std::mem::replace(&mut self.clients.rng, rng);
        if self.mask.includes_request(step) {
            self.start_request(client, step);
        } else {
            let think_time = 5 * MS + self.clients.rng.below(2 * self.clients.think_time + 1);
            self.after(think_time, Action::Client(client));
        }
        self.clients.rng = parent_rng;
    }

    fn start_request(&mut self, client: usize, step: u64) {
        self.select_random_cluster();
        let mut op = self.clients.draw_op(self.now);
        let mut caller = "";
        if self.plan.has_users {
            caller = rbac::caller(&mut self.clients.rng);
            // Runs with standbys have few requests, but must still get as far as enabling
            // authentication.
            let auth_change_rate = if self.has_standbys() { 200_000 } else { 60_000 };
            if let Some((_, model)) = self.observer.users.last_key_value()
                && self.clients.rng.chance(auth_change_rate)
            {
                op = Op::ChangeRbac(rbac::change(model, &mut self.clients.rng));
                // Such requests are mostly denied for other users.
                caller = if self.clients.rng.chance(100_000) { caller } else { "root" };
            }
        }
        let mut candidates = self.serving();
        if let Some(faults_ended_at) = self.clients.faults_ended_at
            && self.clients.rng.chance(500_000)
        {
            op = Op::Put {
                key: self.clients.rng.below(self.plan.keys),
                value: self.clients.next_number(),
            };
            caller = if self.plan.has_users { "root" } else { caller };
            let members = self.members();
            candidates.retain(|node| members.contains(node));
            let has_served_put =
                |node: &usize| self.clients.last_put_at.get(node) > Some(&faults_ended_at);
            if !candidates.iter().all(has_served_put) {
                candidates.retain(|node| !has_served_put(node));
            }
        }
        if candidates.is_empty() {
            return self.after(20 * MS, Action::Client(client));
        }
        let node = *self.clients.rng.pick(&candidates);
        let member_id = self.nodes[node].id();
        let id = request_id::new(member_id, CLIENT_REACTOR, self.clients.next_number());
        let min_revision = self.clients.min_revision;
        let incarnation = self.nodes[node].incarnation;
        let think_time = self.clients.rng.below(2 * self.clients.think_time + 1);
        let started_at = self.now;
        let timeout = *self.clients.rng.pick(&[SECOND, 3 * SECOND, 6 * SECOND]);
        let deadline = started_at + timeout;

        let cluster_id = self.cluster_id;
        let pending = PendingRequest {
            client,
            node,
            incarnation,
            cluster_id,
            started_at,
            deadline,
            min_revision,
            think_time,
            caller,
            op: op.clone(),
        };
        self.clients.request_steps.push(step);
        self.trace.log(self.now, || {
            format!("c{client} {caller} asks m{node}: {op:?} ({id:x}, call {step})")
        });
        self.clients.pending.insert(id, pending);
        self.clients.busy_clients.insert(client);
        self.trace.add(self.now, &[trace::REQUEST, client as u64, node as u64, id]);
        self.after(timeout, Action::Timeout(id));
        self.send_request(node, id, caller, &op);
    }

    fn send_request(&mut self, node: usize, id: u64, caller: &str, op: &Op) {
        match self.check_gate(node, op.need()) {
            Decision::Serve => self.handle_request(node, id, caller, op),
            Decision::AfterRead => {
                self.clients.awaiting_read_index.insert(id);
                self.send_event(node, Event::Read { id });
            }
            Decision::Deny(_) => self.fail(node, id),
        }
    }

    fn handle_request(&mut self, node: usize, id: u64, caller: &str, op: &Op) {
        let process = self.nodes[node].process.as_ref();
        let identity = process.map(|process| rbac::identity(process, caller)).unwrap_or_default();
        let data = self.proposal(id, &identity, op);
        let is_checked = self.plan.has_users
            && !self.nodes[node].simulates_etcd
            && matches!(op, Op::Grant { .. } | Op::Revoke(_) | Op::Compact(_));
        let Some(process) = &mut self.nodes[node].process else { return };
        match (op, data) {
            (_, Some(data)) => {
                let client = self.clients.pending[&id].client;
                let scope = match op {
                    Op::Revoke(_) => KeyScope::ShortRange,
                    Op::PutAndRange { .. } => KeyScope::LongRange,
                    _ => KeyScope::Keys,
                };
                let checked_at = if is_checked { process.applier.applied_index() } else { 0 };
                self.observer.on_proposal(id, checked_at);
                let deadline = self.deadline_at_member(&self.clients.pending[&id]);
                self.admit(
                    node,
                    Write { id, client, data, key_scope: scope, deadline, checked_at },
                    &identity.name,
                );
            }
            (Op::SerializableGet(_), None) => {
                self.send_to_rpc_layer(node, 10_000, Output::ReadReady(id))
            }
            (Op::KeepAlive(lease), None) => return self.keep_alive(node, id, caller, *lease),
            (Op::TimeToLive(lease), None) => {
                let request = Request::TimeToLive { id: *lease, keys: false };
                return self.relay_request(node, id, request);
            }
            _ => process.send(Event::Read { id }),
        }
        self.schedule(node);
    }

    /// Handles what a member's RPC layer sends to clients and watchers.
    pub fn handle_output(&mut self, node: usize, output: Output) {
        match output {
            Output::Reply(reply) if self.has_operator_errors() => self.record_reply(node, &reply),
            Output::Reply(reply) => {
                self.on_result(node, reply.id, Some(reply.took));
                self.handle_reply(node, reply.id, reply.result);
            }
            Output::Rejected(id, error) => {
                if error == api::Error::AuthOldRevision {
                    self.count_event("checked write turned back");
                }
                self.on_result(node, id, None);
                self.fail(node, id);
            }
            Output::Lost(id) => self.on_lost(node, id),
            Output::InDoubt(id) => self.on_doubt(node, id),
            Output::ReadReady(id) => {
                self.record_round_read(node, id);
                self.record_standby_read(node, id);
                self.read(node, id);
            }
            Output::LeaseResponse(token, lease_response) => {
                self.relay_response(node, token, lease_response)
            }
            Output::WatchResponse(response) => self.handle_watch_response(node, response),
            Output::CommandResponse(backups::TOKEN, apply::Answer::View(view)) => {
                self.start_download(node, view.tx.into())
            }
            Output::CommandResponse(
                backups::TOKEN,
                apply::Answer::Uncommitted { contents, .. },
            ) => self.start_download(node, contents),
            Output::CommandResponse(backups::TOKEN, _) => self.nodes[node].backup = None,
            Output::CommandResponse(_, apply::Answer::DiskFull) => {}
            Output::CommandResponse(token, _) => self.handle_flushed(node, token),
            Output::Send(_)
            | Output::SendSnapshot(..)
            | Output::Audit(_)
            | Output::Probe(_)
            | Output::QueryMembers(_)
            | Output::Removed => {}
        }
    }

    /// Ends a write that has had no effect, and never will.
    pub(crate) fn fail(&mut self, node: usize, id: u64) {
        self.clients.rejected_writes.push(id);
        if let Some(pending) = self.take_pending(node, id) {
            self.trace.log(self.now, || format!("c{} is refused {id:x}", pending.client));
            self.clients.failed += 1;
            self.schedule_next_request(&pending);
        }
    }

    /// Checks that no write is committed after it was reported as having no effect.
    pub(crate) fn check_rejected_writes(&mut self) {
        let rejected = &self.clients.rejected_writes;
        if let Some(id) = rejected.iter().find(|id| self.observer.is_committed(**id)) {
            self.observer
                .violation(format!("request {id:x} was refused or retried, but is committed"));
        }
    }

    /// Removes and returns a request, if it was made to the process that now runs at the node.
    fn take_pending(&mut self, node: usize, id: u64) -> Option<PendingRequest> {
        let pending = self.clients.pending.get(&id)?;
        if pending.node != node || pending.incarnation != self.nodes[node].incarnation {
            return None;
        }
        self.clients.pending.remove(&id)
    }

    fn schedule_next_request(&mut self, pending: &PendingRequest) {
        if pending.client >= BULK_CLIENT {
            return;
        }
        self.clients.busy_clients.remove(&pending.client);
        self.after(pending.think_time, Action::Client(pending.client));
    }

    /// Abandons a request that has timed out.
    pub fn handle_timeout(&mut self, id: u64) {
        let Some(pending) = self.clients.pending.remove(&id) else { return };
        self.withdraw(pending.node, id);
        self.with_cluster(pending.cluster_id, |world| {
            record_unknown(&mut world.clients.histories, &pending)
        });
        if let Op::KeepAlive(_)
        | Op::TimeToLive(_)
        | Op::Get(_)
        | Op::SerializableGet(_)
        | Op::All = pending.op
        {
            self.clients.failed += 1;
        } else {
            self.clients.unknown += 1;
        }
        self.trace.log(self.now, || format!("c{} gives up {id:x}", pending.client));
        self.schedule_next_request(&pending);
    }

    fn handle_reply(&mut self, node: usize, id: u64, result: Result<Outcome, api::Error>) {
        if let Err(error) = result
            && self.retry(node, id, error)
        {
            return;
        }
        let Some(pending) = self.take_pending(node, id) else { return };
        self.trace.log(self.now, || {
            format!("c{} gets the response to {id:x}: {result:?}", pending.client)
        });
        match result {
            Ok(outcome) => {
                self.clients.completed += 1;
                self.check_response(&pending, outcome);
                self.check_write(node);
            }
            // A snapshot has replaced the store before the transaction's long range was read.
            Err(api::Error::Timeout) => {
                record_unknown(&mut self.clients.histories, &pending);
                self.clients.unknown += 1;
            }
            // All other errors of apply mean that nothing has changed.
            Err(_) => self.clients.failed += 1,
        }
        self.schedule_next_request(&pending);
    }

    fn read(&mut self, node: usize, id: u64) {
        let Some(pending) = self.clients.pending.get(&id).cloned() else { return };
        if pending.node != node || pending.incarnation != self.nodes[node].incarnation {
            return;
        }
        if self.clients.awaiting_read_index.remove(&id) {
            return self.handle_request(node, id, pending.caller, &pending.op);
        }
        let (key, range_end) = match pending.op {
            Op::Get(key) | Op::SerializableGet(key) => (key_of(key), Vec::new()),
            _ => (b"k".to_vec(), b"l".to_vec()),
        };
        if !self.may_read(node, pending.caller, &key, &range_end) {
            self.take_pending(node, id);
            self.clients.failed += 1;
            return self.schedule_next_request(&pending);
        }
        let Some(process) = &mut self.nodes[node].process else { return };
        let args = RangeArgs { key: &key, range_end: &range_end, ..RangeArgs::default() };
        let mut records: Vec<Bytes> = Vec::new();
        let result = process.reader.range(&args, |record| records.push(record.to_owned()));
        let revision = result.expect("the newest revision can be read").revision;
        self.take_pending(node, id);
        self.clients.completed += 1;
        self.trace.log(self.now, || {
            let actual: Vec<Value> = records
                .iter()
                .map(|record| {
                    KeyValueRef::decode(record).ok().and_then(|record| parse(record.value))
                })
                .collect();
            format!("c{} reads {id:x} at revision {revision}: {actual:?}", pending.client)
        });
        self.check_range(&key, &range_end, &records, revision);
        match pending.op {
            Op::SerializableGet(key) => {
                self.record_value_read(key, records.first().map(|record| &record[..]));
            }
            Op::Get(key) => {
                self.check_revision(&pending, revision, false);
                let actual = self.record_value_read(key, records.first().map(|record| &record[..]));
                self.record_op(&pending, key, RegisterOp::Read(actual));
            }
            _ => self.check_revision(&pending, revision, false),
        }
        self.schedule_next_request(&pending);
    }
}
