//! The write path of a member's RPC layer. Writes pass through the same admission control as in the
//! server, `replica::admission`.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use api::internal::{InternalRequestRef, OpRef};
use api::wire::Encode as _;
use bytes::Bytes;
use mvcc::quota::{Claim, Doubts};
use replica::admission::{Admission, Call, Ended, Flow, Member, Reach, Stage};
use replica::{Event, Proposal};

use crate::plan::{MS, Plan, SECOND};
use crate::process::Process;
use crate::users;
use crate::world::{Action, World};

/// The memory for writes, as a multiple of the base admission window. A fully grown window takes at
/// most a quarter of it.
pub(crate) const MEMORY_WINDOWS: usize = 32;
/// The interval at which an idle RPC layer checks its pending writes while there is a leader.
pub(crate) const DOOR_TICK: u64 = 100 * MS;
/// The number of the connection of [`World::admit_request`].
const OTHER_CLIENT: usize = 300;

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
    pub reach: Reach,
    /// When the client's timeout ends, by the member's clock.
    pub deadline: Option<Duration>,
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

    fn reach(&self) -> Reach {
        self.reach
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
struct View<'a> {
    process: &'a Process,
    plan: &'a Plan,
    memory: &'a Rc<Cell<usize>>,
    apply_time: Duration,
}

impl Member for View<'_> {
    type Memory = Reservation;

    fn has_leader(&self) -> bool {
        self.process.leadership.leader != 0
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
        MEMORY_WINDOWS * self.plan.window as usize
    }

    fn reserve(&self, bytes: usize, max: usize) -> Option<Reservation> {
        let used = Some(self.memory.get() + bytes).filter(|used| *used <= max)?;
        self.memory.set(used);
        Some(Reservation { used: Rc::clone(self.memory), bytes })
    }

    fn request_timeout(&self) -> Duration {
        self.plan.settings.timeouts().request()
    }

    fn window(&self) -> u64 {
        self.plan.window
    }
}

/// The client writes that a process has accepted.
#[derive(Debug, Default)]
pub struct FrontDoor {
    admission: Admission<Write>,
    memory: Rc<Cell<usize>>,
    is_tick_scheduled: bool,
    /// The prefix quota reservations of the writes, by request ID.
    claims: BTreeMap<u64, Claim>,
    doubts: Doubts,
    /// The earliest time for the next probe of in-doubt quota reservations.
    probe_at: u64,
}

fn entry(id: u64, identity: &auth::Identity, op: OpRef<'_>) -> Bytes {
    let username = identity.name.as_bytes();
    InternalRequestRef { id, username, auth_revision: identity.revision, op: Some(op) }
        .encode_to_vec()
        .into()
}

impl FrontDoor {
    /// Whether no write waits in the queue or for its result.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.admission.is_empty()
    }
}

impl World {
    /// Runs `step` on the RPC layer of a running process.
    fn at_door<T>(
        &mut self,
        node: usize,
        step: impl FnOnce(&mut Admission<Write>, &View<'_>, Duration) -> T,
    ) -> Option<T> {
        let now = self.clock(node);
        let place = &mut self.nodes[node];
        let process = place.process.as_deref()?;
        let apply_time = Duration::from_nanos(place.applying.spent(self.now));
        let view = View { process, plan: &self.plan, memory: &place.door.memory, apply_time };
        Some(step(&mut place.door.admission, &view, now))
    }

    /// Submits a write to a member.
    pub(crate) fn admit(&mut self, node: usize, write: Write, user: &str) {
        let id = write.id;
        let added =
            self.at_door(node, |door, view, now| door.add(id, write, user, false, view, now));
        if let Some(Err(_)) = added {
            self.count_fault("write without memory");
            self.fail(node, id);
        }
        self.end_door_turn(node);
    }

    /// Returns an ID for a request that does not come from the ordinary clients.
    pub(crate) fn next_request_id(&mut self, node: usize) -> u64 {
        self.requests += 1;
        (self.nodes[node].identity.metadata.node_id << 48) | (1 << 40) | self.requests
    }

    /// Submits such a request to a member, with its quota reservation. Returns whether it was
    /// admitted.
    pub(crate) fn admit_request(
        &mut self,
        node: usize,
        id: u64,
        op: OpRef<'_>,
        claim: Option<Claim>,
    ) -> bool {
        let Some(process) = &self.nodes[node].process else { return false };
        let identity = users::identity(process, "root");
        let write = Write {
            id,
            client: OTHER_CLIENT,
            data: entry(id, &identity, op),
            reach: Reach::Keys,
            deadline: None,
        };
        self.admit(node, write, &identity.name);
        let door = &mut self.nodes[node].door;
        let is_taken = door.admission.get(id).is_some();
        if is_taken && let Some(claim) = claim {
            door.claims.insert(id, claim);
        }
        is_taken
    }

    /// Proposes a probe for the in-doubt quota reservations, if one is due.
    pub(crate) fn probe_doubts(&mut self, node: usize) {
        let place = &self.nodes[node];
        let has_leader = place.process.as_ref().is_some_and(|it| it.leadership.leader != 0);
        if place.door.doubts.is_empty() || !has_leader || self.now < place.door.probe_at {
            return;
        }
        let id = self.next_request_id(node);
        let door = &mut self.nodes[node].door;
        door.probe_at = self.now + SECOND;
        door.doubts.on_probe(id);
        door.admission.add_unawaited(Proposal {
            id,
            data: entry(id, &auth::Identity::default(), OpRef::Alarm(&[])),
        });
        self.end_door_turn(node);
    }

    /// Releases the quota reservation of a write that has ended without a result, unless it may
    /// still be applied.
    fn release_quota_reservation(&mut self, node: usize, ended: &Ended<Write>) {
        let door = &mut self.nodes[node].door;
        if let Some(claim) = door.claims.remove(&ended.id)
            && ended.stage == Stage::Sent
        {
            door.doubts.add(claim);
            self.count_fault("claim in doubt");
        }
    }

    /// Completes a write that was applied, or that the consensus stage has rejected.
    pub(crate) fn on_result(&mut self, node: usize, id: u64, took: Option<Duration>) {
        let door = &mut self.nodes[node].door;
        door.claims.remove(&id);
        if took.is_some() {
            door.doubts.on_applied(id);
        }
        self.at_door(node, |door, view, now| match took {
            Some(took) => door.take_applied(id, took, view, now),
            None => door.take(id),
        });
        self.end_door_turn(node);
    }

    /// Handles a write that a leader has lost.
    pub(crate) fn on_lost(&mut self, node: usize, id: u64) {
        let is_open = self.clients.is_waiting_for(id);
        match self.at_door(node, |door, _, now| door.on_lost(id, is_open, now)).flatten() {
            Some(_) => {
                self.nodes[node].door.claims.remove(&id);
                if !self.retry(node, id, Stage::Unsent.timeout_error()) {
                    self.fail(node, id);
                }
            }
            None if self.nodes[node].door.admission.batch_len() > 0 => {
                self.count_fault("repeated proposal");
            }
            None => {}
        }
        self.end_door_turn(node);
    }

    /// Handles a write that is in doubt.
    pub(crate) fn on_doubt(&mut self, node: usize, id: u64) {
        let is_open = self.clients.is_waiting_for(id);
        self.count_fault("proposal in doubt");
        if let Some(ended) = self.nodes[node].door.admission.on_doubt(id, is_open) {
            self.release_quota_reservation(node, &ended);
        }
        self.end_door_turn(node);
    }

    /// Notifies a member that a client has cancelled its request.
    pub(crate) fn withdraw(&mut self, node: usize, id: u64) {
        if self.nodes[node].door.admission.withdraw(id).is_some() {
            self.end_door_turn(node);
        }
    }

    /// Ends the writes that have timed out.
    pub(crate) fn door_tick(&mut self, node: usize, incarnation: u64) {
        let Some(wait) = self.wait_of(node, incarnation) else { return };
        if wait > 0 {
            return self.after(wait, Action::DoorTick(node, incarnation));
        }
        self.nodes[node].door.is_tick_scheduled = false;
        let ended = self.at_door(node, |door, view, now| door.expire(view, now, |_| false));
        ended.iter().flatten().for_each(|ended| self.release_quota_reservation(node, ended));
        self.end_door_turn(node);
        for ended in ended.into_iter().flatten() {
            if ended.stage == Stage::QueueTimeout {
                self.count_fault("write without a turn");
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
    fn end_door_turn(&mut self, node: usize) {
        let batch = self.at_door(node, |door, view, now| {
            if door.has_waiting() {
                door.admit_waiting(view, now);
            }
            door.take_batch(view, now)
        });
        let place = &mut self.nodes[node];
        let (Some(batch), Some(process)) = (batch, &mut place.process) else { return };
        if !batch.is_empty() {
            process.send(Event::Propose(batch));
        }
        let incarnation = place.incarnation;
        let door = &mut place.door;
        if door.is_empty() {
            self.check_door(node);
        } else if !std::mem::replace(&mut door.is_tick_scheduled, true) {
            let delay = if door.admission.waits_for_leader() { 10 * MS } else { DOOR_TICK };
            self.after(delay, Action::DoorTick(node, incarnation));
        }
        self.schedule(node);
    }

    /// Checks that an RPC layer without pending writes has leaked neither window capacity nor
    /// memory.
    fn check_door(&mut self, node: usize) {
        let door = &self.nodes[node].door;
        if !door.admission.is_unused() || door.memory.get() > 0 || !door.claims.is_empty() {
            self.observer.violation(format!("m{node} has no writes, but holds budgets: {door:?}"));
        }
    }

    /// Checks that the members of an idle cluster have released all budgets.
    pub(crate) fn check_budgets(&mut self) {
        for node in self.members() {
            self.check_door(node);
            if self.nodes[node].process.as_ref().is_some_and(|it| it.replica.holds_proposals()) {
                self.observer.violation(format!("m{node} is quiet, but holds proposals"));
            }
        }
    }
}
