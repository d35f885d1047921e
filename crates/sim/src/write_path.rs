//! The write path of a member's RPC layer. Writes pass through the same admission control as in the
//! server, `replica::admission`.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use api::internal::{InternalRequestRef, OpRef};
use api::wire::Encode as _;
use bytes::Bytes;
use mvcc::quota::{InDoubtReservations, QuotaReservation};
use replica::admission::{Admission, Call, Ended, Flow, KeyScope, Member, Stage};
use replica::{Event, Proposal};

use crate::plan::{MS, Plan, SECOND};
use crate::process::Process;
use crate::rbac;
use crate::request_id::{self, CLIENT_REACTOR};
use crate::world::{Action, World};

/// The memory for writes, as a multiple of the base admission window. A fully grown window takes at
/// most a quarter of it.
pub(crate) const MEMORY_WINDOWS: usize = 32;
/// The interval at which an idle RPC layer checks its pending writes while there is a leader.
pub(crate) const ADMISSION_TICK: u64 = 100 * MS;
/// The number of the connection of [`World::admit_request`].
const AUXILIARY_CLIENT: usize = 300;
/// Keeps the IDs of [`World::next_request_id`] apart from those of the ordinary clients.
const AUXILIARY_COUNTER_BASE: u64 = 1 << 40;

/// A client's write.
#[derive(Debug)]
pub struct Write {
    /// The ID of the request and of its proposal.
    pub id: u64,
    /// The number of the client, which has one connection.
    pub client: usize,
    /// The entry.
    pub data: Bytes,
    /// The keys that it visits.
    pub key_scope: KeyScope,
    /// When the client's timeout ends, by the member's clock.
    pub deadline: Option<Duration>,
    /// See [`Proposal::checked_at`].
    pub checked_at: u64,
}

impl Call for Write {
    type Key = u64;
    type Time = Duration;
    type Memory = Reservation;

    fn key(&self) -> u64 {
        self.id
    }

    fn flow(&self) -> Flow {
        // Some clients share a host.
        Flow { client: self.client as u32 % 3, connection: self.client as u32 }
    }

    fn deadline(&self) -> Option<Duration> {
        self.deadline
    }

    fn data(&self) -> &Bytes {
        &self.data
    }

    fn key_scope(&self) -> KeyScope {
        self.key_scope
    }

    fn checked_at(&self) -> u64 {
        self.checked_at
    }
}

/// Bytes that count against a member's memory until this is dropped.
#[derive(Debug)]
pub struct Reservation {
    used: Rc<Cell<usize>>,
    bytes: usize,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.used.set(self.used.get() - self.bytes);
    }
}

/// The member as its RPC layer sees it.
struct MemberView<'a> {
    process: &'a Process,
    plan: &'a Plan,
    memory: &'a Rc<Cell<usize>>,
    apply_time: Duration,
}

impl Member for MemberView<'_> {
    type Memory = Reservation;

    fn has_leader(&self) -> bool {
        self.process.leadership.leader != raft::NONE
    }

    fn unapplied(&self) -> u64 {
        self.process.replica.committed().saturating_sub(self.process.applier.applied_index())
    }

    fn apply_time(&self) -> Duration {
        self.apply_time
    }

    fn unwritten_bytes(&self) -> u64 {
        self.process.applier.backend().unwritten_bytes() as u64
    }

    fn memory_max(&self) -> usize {
        MEMORY_WINDOWS * self.plan.admission_window as usize
    }

    fn reserve(&self, bytes: usize, max: usize) -> Option<Reservation> {
        let used = self.memory.get() + bytes;
        if used > max {
            return None;
        }
        self.memory.set(used);
        Some(Reservation { used: Rc::clone(self.memory), bytes })
    }

    fn request_timeout(&self) -> Duration {
        self.plan.settings.timeouts().request()
    }

    fn window(&self) -> u64 {
        self.plan.admission_window
    }
}

/// The client writes that a process has accepted.
#[derive(Debug, Default)]
pub struct WritePath {
    admission: Admission<Write>,
    memory: Rc<Cell<usize>>,
    is_tick_scheduled: bool,
    /// The prefix quota reservations of the writes, by request ID.
    reservations: BTreeMap<u64, QuotaReservation>,
    in_doubt: InDoubtReservations,
    /// The earliest time for the next probe of in-doubt quota reservations.
    probe_at: u64,
}

fn entry(id: u64, identity: &auth::Identity, op: OpRef<'_>) -> Bytes {
    let username = identity.name.as_bytes();
    InternalRequestRef { id, username, auth_revision: identity.revision, op: Some(op) }
        .encode_to_vec()
        .into()
}

impl WritePath {
    /// Whether no write waits in the queue or for its result.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.admission.is_empty()
    }
}

impl World {
    /// Runs `step` on the RPC layer of a running process.
    fn with_admission<T>(
        &mut self,
        node: usize,
        step: impl FnOnce(&mut Admission<Write>, &MemberView<'_>, Duration) -> T,
    ) -> Option<T> {
        let now = self.clock(node);
        let host = &mut self.nodes[node];
        let process = host.process.as_deref()?;
        let apply_time = Duration::from_nanos(host.apply_delay.spent(self.now));
        let view =
            MemberView { process, plan: &self.plan, memory: &host.write_path.memory, apply_time };
        Some(step(&mut host.write_path.admission, &view, now))
    }

    /// Submits a write to a member.
    pub(crate) fn admit(&mut self, node: usize, write: Write, user: &str) {
        let id = write.id;
        let added = self.with_admission(node, |admission, view, now| {
            admission.add(id, write, user, false, view, now)
        });
        if let Some(Err(_)) = added {
            self.count_event("write rejected for lack of memory");
            self.fail(node, id);
        }
        self.flush_writes(node);
    }

    /// Returns an ID for a request that does not come from the ordinary clients.
    pub(crate) fn next_request_id(&mut self, node: usize) -> u64 {
        self.auxiliary_request_count += 1;
        let member_id = self.nodes[node].id();
        request_id::new(
            member_id,
            CLIENT_REACTOR,
            AUXILIARY_COUNTER_BASE | self.auxiliary_request_count,
        )
    }

    /// Submits such a request to a member, with its quota reservation. Returns whether it was
    /// admitted.
    pub(crate) fn admit_request(
        &mut self,
        node: usize,
        id: u64,
        op: OpRef<'_>,
        reservation: Option<QuotaReservation>,
    ) -> bool {
        let Some(process) = &self.nodes[node].process else { return false };
        let identity = rbac::identity(process, "root");
        let write = Write {
            id,
            client: AUXILIARY_CLIENT,
            data: entry(id, &identity, op),
            key_scope: KeyScope::Keys,
            deadline: None,
            checked_at: 0,
        };
        self.admit(node, write, &identity.name);
        let write_path = &mut self.nodes[node].write_path;
        let is_admitted = write_path.admission.get(id).is_some();
        if is_admitted && let Some(reservation) = reservation {
            write_path.reservations.insert(id, reservation);
        }
        is_admitted
    }

    /// Proposes a probe for the in-doubt quota reservations, if one is due.
    pub(crate) fn probe_in_doubt_reservations(&mut self, node: usize) {
        let host = &self.nodes[node];
        let has_leader =
            host.process.as_ref().is_some_and(|process| process.leadership.leader != raft::NONE);
        if host.write_path.in_doubt.is_empty() || !has_leader || self.now < host.write_path.probe_at
        {
            return;
        }
        let id = self.next_request_id(node);
        let write_path = &mut self.nodes[node].write_path;
        write_path.probe_at = self.now + SECOND;
        write_path.in_doubt.on_probe(id);
        write_path.admission.add_unawaited(Proposal::new(
            id,
            entry(id, &auth::Identity::default(), OpRef::Alarm(&[])),
        ));
        self.flush_writes(node);
    }

    /// Releases the quota reservation of a write that has ended without a result, unless it may
    /// still be applied.
    fn release_quota_reservation(&mut self, node: usize, ended: &Ended<Write>) {
        let write_path = &mut self.nodes[node].write_path;
        if let Some(reservation) = write_path.reservations.remove(&ended.id)
            && ended.stage == Stage::Sent
        {
            write_path.in_doubt.add(reservation);
            self.count_event("quota reservation in doubt");
        }
    }

    /// Completes a write that was applied, or that the consensus stage has rejected.
    pub(crate) fn on_result(&mut self, node: usize, id: u64, apply_time: Option<Duration>) {
        let write_path = &mut self.nodes[node].write_path;
        write_path.reservations.remove(&id);
        if apply_time.is_some() {
            write_path.in_doubt.on_applied(id);
        }
        self.with_admission(node, |admission, view, now| match apply_time {
            Some(apply_time) => admission.take_applied(id, |_| true, apply_time, view, now),
            None => admission.take(id),
        });
        self.flush_writes(node);
    }

    /// Handles a write that a leader has lost.
    pub(crate) fn on_lost(&mut self, node: usize, id: u64) {
        let is_client_waiting = self.clients.is_waiting_for(id);
        match self
            .with_admission(node, |admission, _, now| admission.on_lost(id, is_client_waiting, now))
            .flatten()
        {
            Some(_) => {
                self.nodes[node].write_path.reservations.remove(&id);
                if !self.retry(node, id, Stage::Unsent.timeout_error()) {
                    self.fail(node, id);
                }
            }
            None if self.nodes[node].write_path.admission.batch_len() > 0 => {
                self.count_event("repeated proposal");
            }
            None => {}
        }
        self.flush_writes(node);
    }

    /// Handles a write that is in doubt.
    pub(crate) fn on_doubt(&mut self, node: usize, id: u64) {
        let is_client_waiting = self.clients.is_waiting_for(id);
        self.count_event("proposal in doubt");
        if let Some(ended) = self.nodes[node].write_path.admission.on_doubt(id, is_client_waiting) {
            self.release_quota_reservation(node, &ended);
        }
        self.flush_writes(node);
    }

    /// Notifies a member that a client has cancelled its request.
    pub(crate) fn withdraw(&mut self, node: usize, id: u64) {
        if self.nodes[node].write_path.admission.withdraw(id).is_some() {
            self.flush_writes(node);
        }
    }

    /// Ends the writes that have timed out.
    pub(crate) fn admission_tick(&mut self, node: usize, incarnation: u64) {
        let Some(wait) = self.remaining_suspension(node, incarnation) else { return };
        if wait > 0 {
            return self.after(wait, Action::AdmissionTick { node, incarnation });
        }
        self.nodes[node].write_path.is_tick_scheduled = false;
        let ended = self
            .with_admission(node, |admission, view, now| admission.expire(view, now, |_| false));
        ended.iter().flatten().for_each(|ended| self.release_quota_reservation(node, ended));
        self.flush_writes(node);
        for ended in ended.into_iter().flatten() {
            if ended.stage == Stage::QueueTimeout {
                self.count_event("admission timeout");
            }
            if self.retry(node, ended.id, ended.stage.timeout_error()) {
                continue;
            }
            match ended.stage {
                Stage::Sent => self.handle_timeout(ended.id),
                Stage::Unsent | Stage::QueueTimeout => self.fail(node, ended.id),
            }
        }
    }

    /// Submits the writes that may leave the queue.
    fn flush_writes(&mut self, node: usize) {
        let batch = self.with_admission(node, |admission, view, now| {
            if admission.has_waiting() {
                admission.admit_waiting(view, now);
            }
            admission.take_batch(view, now)
        });
        let host = &mut self.nodes[node];
        let (Some(batch), Some(process)) = (batch, &mut host.process) else { return };
        if !batch.is_empty() {
            process.send(Event::Propose(batch));
        }
        let incarnation = host.incarnation;
        let write_path = &mut host.write_path;
        if write_path.is_empty() {
            self.check_write_budgets(node);
        } else if !std::mem::replace(&mut write_path.is_tick_scheduled, true) {
            let delay =
                if write_path.admission.waits_for_leader() { 10 * MS } else { ADMISSION_TICK };
            self.after(delay, Action::AdmissionTick { node, incarnation });
        }
        self.schedule(node);
    }

    /// Checks that an RPC layer without pending writes has leaked neither window capacity nor
    /// memory.
    fn check_write_budgets(&mut self, node: usize) {
        let write_path = &self.nodes[node].write_path;
        if !write_path.admission.is_unused()
            || write_path.memory.get() > 0
            || !write_path.reservations.is_empty()
        {
            self.observer
                .violation(format!("m{node} has no writes, but holds budgets: {write_path:?}"));
        }
    }

    /// Checks that the members of an idle cluster have released all budgets.
    pub(crate) fn check_budgets(&mut self) {
        for node in self.members() {
            self.check_write_budgets(node);
            if self.nodes[node]
                .process
                .as_ref()
                .is_some_and(|process| process.replica.holds_proposals())
            {
                self.observer.violation(format!("m{node} is quiet, but holds proposals"));
            }
        }
    }
}
