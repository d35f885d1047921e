//! Admission control for client writes. Each client I/O thread has one [`Admission`], which tracks
//! a write from its request to its result.
//!
//! The Raft log is first in, first out, so only a *window* of writes is in flight. The others wait
//! in a fair queue, as all writes do while there is no leader. A write that was never proposed has
//! no effect, and its client may be told so. The window grows with the bandwidth-delay product, so
//! that a high-latency link or a slow disk does not limit throughput.
//!
//! ```text
//! add -> queued -> in flight -> take (a reply or a rejection), or expire
//!                   |     ^
//!                   |     +-- repeat (Effect::Lost)
//!                   +-> in doubt (Effect::InDoubt): it may still be applied, but blocks no other
//!                       connection
//! ```
// DIFF(etcd): etcd proposes each write at once, and rejects all of them while apply is far behind.

mod bdp;
mod fair_queue;
mod window;

use std::collections::hash_map::Entry;
use std::fmt::Debug;
use std::hash::{BuildHasher as _, Hash};
use std::ops::{Add, Sub};
use std::time::Duration;

use api::Error;
use bytes::Bytes;
use known_bugs::known_bug;
use rustc_hash::{FxBuildHasher, FxHashMap};

use self::bdp::WindowScaler;
use self::fair_queue::{QueueHandle, QueuedWrite};
use self::window::{Grant, Window};
use crate::{ConfProposal, Proposal};

/// The minimum window in production.
pub const WINDOW: u64 = knobs::ADMISSION_WINDOW.production() as u64;

/// The approximate memory of an RPC, excluding its proposal. Smaller proposals are counted only if
/// they are queued; otherwise the minimum window bounds them.
const RPC_BYTES: usize = 1 << 10;

/// The maximum number of membership changes that wait for a leader. Further ones are rejected.
const PENDING_CONF_CHANGES_MAX: usize = 4096;

/// The fair queueing flow of an RPC. The fields are hashes; two clients whose hashes collide merely
/// split one share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Flow {
    /// Identifies the user or, without one, the client's certificate and host.
    pub client: u32,
    /// Distinguishes the connections of that client.
    pub connection: u32,
}

impl Flow {
    /// Hashes the name of a client or of a connection.
    #[must_use]
    pub fn number(name: &[u8]) -> u32 {
        FxBuildHasher.hash_one(name) as u32
    }
}

/// The keys that a write touches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyScope {
    /// Only keys that it names.
    Keys,
    /// A range of keys, or the keys of a lease. Its connection is charged for its time in apply.
    ShortRange,
    /// Like `ShortRange`, but it covers many keys in this member's store.
    LongRange,
}

/// An instant on the caller's monotonic clock.
pub trait Time: Copy + Debug + Ord + Add<Duration, Output = Self> + Sub<Output = Duration> {}

impl<T: Copy + Debug + Ord + Add<Duration, Output = T> + Sub<Output = Duration>> Time for T {}

/// An RPC that waits for the result of its write. It has one write at a time.
pub trait Call: Debug {
    /// Identifies an RPC.
    type Key: Copy + Debug + Eq + Hash;
    /// A point in time on the owner's clock.
    type Time: Time;
    /// Bytes that count against [`Member::memory_max`] until this is dropped.
    type Memory: Debug;

    /// Identifies this RPC.
    fn key(&self) -> Self::Key;
    /// Its connection.
    fn flow(&self) -> Flow;
    /// When its client stops waiting.
    fn deadline(&self) -> Option<Self::Time>;
    /// The data of the log entry; empty for a membership change.
    fn data(&self) -> &Bytes;
    /// The keys that the write touches.
    fn key_scope(&self) -> KeyScope;

    /// See [`Proposal::checked_at`].
    fn checked_at(&self) -> u64 {
        0
    }

    /// The write as a proposal with this ID.
    #[inline]
    fn proposal(&self, id: u64) -> Proposal {
        Proposal { id, data: self.data().clone(), checked_at: self.checked_at() }
    }
}

/// The state and the limits of the member, which its threads share.
pub trait Member {
    /// See [`Call::Memory`].
    type Memory;

    /// Whether the member knows a leader.
    fn has_leader(&self) -> bool;
    /// The number of committed entries that wait for apply.
    fn unapplied(&self) -> u64;
    /// The total time spent applying entries since startup.
    fn apply_time(&self) -> Duration;
    /// The bytes that are applied but not yet written to the database file.
    fn unwritten_bytes(&self) -> u64;
    /// The memory limit for pending writes, across all threads.
    fn memory_max(&self) -> usize;
    /// Reserves `bytes`, unless the total of all threads would exceed `max`.
    fn reserve(&self, bytes: usize, max: usize) -> Option<Self::Memory>;
    /// How long a write waits in the queue, and then how long for its result.
    fn request_timeout(&self) -> Duration;
    /// The size of the minimum window.
    #[inline]
    fn window(&self) -> u64 {
        knobs::ADMISSION_WINDOW.get() as u64
    }
}

/// The stage that a write had reached when it ended without a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// It was queued for [`Member::request_timeout`], and has no effect.
    QueueTimeout,
    /// It was not proposed, and has no effect.
    Unsent,
    /// It was proposed, and may still be applied.
    Sent,
}

impl Stage {
    /// The error for a write that times out at this stage.
    ///
    /// clientv3 retries a write after "context deadline exceeded" unless its own timer has fired,
    /// which a member cannot know. So a write that was sent never gets that error, not even after
    /// its client's deadline.
    #[must_use]
    pub fn timeout_error(self) -> Error {
        if known_bug!("retriable-timeout") {
            return Error::ContextDeadlineExceeded;
        }
        match self {
            Self::QueueTimeout => Error::TooManyRequests,
            Self::Unsent => Error::ContextDeadlineExceeded,
            Self::Sent => Error::Timeout,
        }
    }
}

/// A write that ends without a result.
#[derive(Debug)]
pub struct Ended<C> {
    /// The ID of its proposal.
    pub id: u64,
    /// Its RPC.
    pub call: C,
    /// The stage that it had reached.
    pub stage: Stage,
}

#[derive(Debug)]
struct PendingWrite<C: Call> {
    call: C,
    /// When it times out; `None` if it waits as long as its client does.
    deadline: Option<C::Time>,
    grant: Grant,
    _memory: Option<C::Memory>,
}

/// The location of a write that is cancelled together with its RPC.
#[derive(Clone, Copy, Debug)]
enum WriteLocation {
    /// In the queue.
    Queue(QueueHandle),
    /// Among the membership changes that are not proposed yet.
    PendingConfChanges,
    /// In doubt.
    InDoubt,
}

/// Schedules the writes of one thread, so that one client cannot starve the others, and times them
/// out.
#[derive(Debug)]
pub struct Admission<C: Call> {
    /// All writes, by the IDs of their proposals.
    writes: FxHashMap<u64, PendingWrite<C>>,
    /// The IDs and locations of the writes that are not simply in flight, by their RPCs.
    write_locations: FxHashMap<C::Key, (u64, WriteLocation)>,
    window: Window<C::Time>,
    window_scaler: WindowScaler<C::Time>,
    /// The proposals of this event loop iteration.
    batch: Vec<Proposal>,
    pending_conf_changes: Vec<ConfProposal>,
    /// Whether writes waited for a leader at the end of the last iteration.
    waits_for_leader: bool,
}

impl<C: Call> Default for Admission<C> {
    fn default() -> Self {
        Self {
            writes: FxHashMap::default(),
            write_locations: FxHashMap::default(),
            window: Window::default(),
            window_scaler: WindowScaler::default(),
            batch: Vec::new(),
            pending_conf_changes: Vec::new(),
            waits_for_leader: false,
        }
    }
}

impl<C: Call> Admission<C> {
    /// Adds a write whose entry has this `id`. `user` is empty without authentication. An urgent
    /// write bypasses the queue.
    ///
    /// # Errors
    /// If the member has no memory for it.
    #[inline]
    pub fn add(
        &mut self,
        id: u64,
        call: C,
        user: &str,
        is_urgent: bool,
        member: &impl Member<Memory = C::Memory>,
        now: C::Time,
    ) -> Result<(), Error> {
        let bytes = call.data().len();
        let cost = self.window.cost(&call);
        let deadline = Some(deadline_of(&call, member, now));
        let grant = self.window.admit(&call, cost, is_urgent, member);
        let memory = if matches!(grant, Grant::None) {
            let item = QueuedWrite { id, cost, bytes: RPC_BYTES + bytes };
            Some(self.enqueue(&call, item, user, member)?)
        } else {
            let memory = if bytes >= RPC_BYTES {
                let reserved = reserve(member, bytes, member.memory_max());
                Some(reserved.inspect_err(|_| self.window.release(grant, call.flow()))?)
            } else {
                None
            };
            self.batch.push(call.proposal(id));
            memory
        };
        self.writes.insert(id, PendingWrite { call, deadline, grant, _memory: memory });
        Ok(())
    }

    /// Whether the next range of this connection counts as [`KeyScope::LongRange`], whatever the
    /// store has there.
    pub fn has_shown_long_ranges(&self, connection: Flow) -> bool {
        self.window.has_shown_long_ranges(connection)
    }

    /// Queues a write, and returns its memory reservation.
    #[cold]
    fn enqueue(
        &mut self,
        call: &C,
        item: QueuedWrite,
        user: &str,
        member: &impl Member<Memory = C::Memory>,
    ) -> Result<C::Memory, Error> {
        let mut flow = call.flow();
        if !user.is_empty() {
            flow.client = Flow::number(user.as_bytes());
        }
        // Under a leader, the last quarter of the memory is for the clients that have little
        // queued.
        let memory_max = member.memory_max();
        let shared_memory_max = memory_max - memory_max / 4;
        let exceeds_fair_share =
            member.has_leader() && self.window.queue.exceeds_share(flow, shared_memory_max / 2);
        let memory = reserve(
            member,
            item.bytes,
            if exceeds_fair_share { shared_memory_max } else { memory_max },
        )?;
        let handle = self.window.queue.push(flow, item);
        self.set_location(call.key(), item.id, WriteLocation::Queue(handle));
        Ok(memory)
    }

    fn set_location(&mut self, call: C::Key, id: u64, location: WriteLocation) {
        let previous_location = self.write_locations.insert(call, (id, location));
        assert!(previous_location.is_none(), "a call makes one proposal at a time");
    }

    /// Adds a membership change. Without a leader it waits as long as its client does, as in etcd;
    /// only a promotion does not wait.
    ///
    /// # Errors
    /// If too many changes are pending.
    pub fn add_change(&mut self, proposal: ConfProposal, call: C) -> Result<(), Error> {
        if self.pending_conf_changes.len() >= PENDING_CONF_CHANGES_MAX {
            return Err(Error::TooManyRequests);
        }
        let id = proposal.change.id;
        self.set_location(call.key(), id, WriteLocation::PendingConfChanges);
        let deadline = call.deadline();
        self.writes.insert(id, PendingWrite { call, deadline, grant: Grant::None, _memory: None });
        self.pending_conf_changes.push(proposal);
        Ok(())
    }

    /// Adds a proposal that no RPC waits for to the current batch.
    pub fn add_unawaited(&mut self, proposal: Proposal) {
        self.batch.push(proposal);
    }

    /// Whether this event loop iteration must end with [`Admission::admit_waiting`].
    #[inline]
    pub fn has_waiting(&self) -> bool {
        !self.write_locations.is_empty()
    }

    /// Moves the queued writes that now fit the window to the current batch. Returns the membership
    /// changes to propose.
    pub fn admit_waiting(&mut self, member: &impl Member, now: C::Time) -> Vec<ConfProposal> {
        let has_leader = member.has_leader();
        if has_leader {
            self.admit_queued(member, now);
        }
        let is_due = |proposal: &mut ConfProposal| has_leader || proposal.needs_ready_learner;
        let conf_changes: Vec<_> = self.pending_conf_changes.extract_if(.., is_due).collect();
        for proposal in &conf_changes {
            let write = self.writes.get_mut(&proposal.change.id).expect("its call waits");
            self.write_locations.remove(&write.call.key());
            // After this time, consensus drops a change that it could not propose.
            write.deadline = write.deadline.or(Some(now + member.request_timeout()));
        }
        self.waits_for_leader = !has_leader;
        conf_changes
    }

    fn admit_queued(&mut self, member: &impl Member, now: C::Time) {
        const HAS_CALL: &str = "the call of a queued write waits";
        let mut window_size = self.window_scaler.size(member, now);
        if known_bug!("window-ignores-latency") {
            window_size = member.window();
        }
        while let Some((id, grant)) = self
            .window
            .dequeue(window_size, member, |id| &self.writes.get(&id).expect(HAS_CALL).call)
        {
            let write = self.writes.get_mut(&id).expect(HAS_CALL);
            write.grant = grant;
            // As in etcd, the timeout counts from the proposal. Otherwise a write that has waited
            // long would take effect and fail.
            write.deadline = Some(deadline_of(&write.call, member, now));
            self.write_locations.remove(&write.call.key());
            self.batch.push(write.call.proposal(id));
        }
    }

    /// The number of proposals in the current batch.
    #[inline]
    #[must_use]
    pub fn batch_len(&self) -> usize {
        self.batch.len()
    }

    /// Removes and returns the current batch, which goes to consensus as one
    /// [`Event::Propose`](crate::Event::Propose).
    #[inline]
    pub fn take_batch(&mut self, member: &impl Member, now: C::Time) -> Vec<Proposal> {
        if let Some(last) = self.batch.last() {
            self.window_scaler.on_sent(now);
            if self.window_scaler.wants_probe() && self.writes.contains_key(&last.id) {
                self.window_scaler.start_probe(last.id, self.window.in_flight(), member, now);
            }
        }
        std::mem::take(&mut self.batch)
    }

    /// The RPC that waits for the result of this proposal.
    #[inline]
    pub fn get(&self, id: u64) -> Option<&C> {
        self.writes.get(&id).map(|write| &write.call)
    }

    /// Removes a write, releases its resources, and returns its RPC.
    #[inline]
    pub fn take(&mut self, id: u64) -> Option<C> {
        let write = self.writes.remove(&id)?;
        Some(self.release(id, write))
    }

    #[inline]
    fn release(&mut self, id: u64, write: PendingWrite<C>) -> C {
        self.window.release(write.grant, write.call.flow());
        self.window_scaler.forget(id);
        // Only a write that waits or is in doubt has a location.
        if matches!(write.grant, Grant::None | Grant::InDoubt(_)) {
            self.remove_location(write.call.key());
        }
        write.call
    }

    #[cold]
    fn remove_location(&mut self, call: C::Key) {
        match self.write_locations.remove(&call) {
            Some((_, WriteLocation::Queue(handle))) => drop(self.window.queue.remove(handle)),
            Some((id, WriteLocation::PendingConfChanges)) => {
                self.pending_conf_changes.retain(|proposal| proposal.change.id != id)
            }
            Some((_, WriteLocation::InDoubt)) | None => {}
        }
    }

    /// Like [`Admission::take`], for a write without a result.
    fn abort_write(&mut self, id: u64) -> Option<Ended<C>> {
        let location = self.write_locations.get(&self.get(id)?.key());
        let is_unsent = matches!(
            location,
            Some((_, WriteLocation::Queue(_) | WriteLocation::PendingConfChanges))
        );
        let stage = if is_unsent { Stage::Unsent } else { Stage::Sent };
        Some(Ended { id, call: self.take(id)?, stage })
    }

    /// Like [`Admission::take`], for an applied write. `apply_time` is its apply time. The write
    /// stays unless `is_own` confirms that the entry is its own, and not another with the same ID.
    #[inline]
    pub fn take_applied(
        &mut self,
        id: u64,
        is_own: impl FnOnce(&C) -> bool,
        apply_time: Duration,
        member: &impl Member,
        now: C::Time,
    ) -> Option<C> {
        let Entry::Occupied(write) = self.writes.entry(id) else { return None };
        if !is_own(&write.get().call) {
            return None;
        }
        let write = write.remove();
        self.window_scaler.on_result(id, member, now);
        let call = self.release(id, write);
        if call.key_scope() != KeyScope::Keys {
            self.window.on_range_applied(call.flow(), apply_time, now);
        }
        Some(call)
    }

    /// Handles [`Effect::Lost`](crate::Effect::Lost): proposes the write again, within its
    /// deadline. `is_open` says whether its RPC has not ended. A client that has given up may have
    /// written something newer since, so its write ends and is returned.
    pub fn on_lost(&mut self, id: u64, is_open: bool, now: C::Time) -> Option<C> {
        self.window_scaler.forget(id);
        let call = self.get(id)?;
        if !is_open || is_expired(call.deadline(), now) {
            return self.take(id);
        }
        self.batch.push(call.proposal(id));
        None
    }

    /// Handles [`Effect::InDoubt`](crate::Effect::InDoubt): the write leaves the window, and is
    /// never retried for this reason. If its RPC has ended, so does the write, which is returned.
    pub fn on_doubt(&mut self, id: u64, is_open: bool) -> Option<Ended<C>> {
        if known_bug!("lost-writes-keep-window") {
            return None;
        }
        if !is_open {
            return self.abort_write(id);
        }
        self.window_scaler.forget(id);
        let write = self.writes.get_mut(&id)?;
        if matches!(write.grant, Grant::Window(_) | Grant::LongRange(_) | Grant::Urgent) {
            write.grant = self.window.mark_in_doubt(write.grant, write.call.flow());
            let call = write.call.key();
            self.set_location(call, id, WriteLocation::InDoubt);
        }
        None
    }

    /// Ends the write of an RPC that has ended, and returns it. A write in flight stays and keeps
    /// its part of the window, so that a client cannot get more by cancelling.
    #[inline]
    pub fn withdraw(&mut self, call: C::Key) -> Option<Ended<C>> {
        if self.write_locations.is_empty() {
            return None;
        }
        let &(id, _) = self.write_locations.get(&call)?;
        self.abort_write(id)
    }

    /// Ends the writes that have timed out, and returns them. For one that `is_running`, only its
    /// client's deadline counts.
    pub fn expire(
        &mut self,
        member: &impl Member,
        now: C::Time,
        is_running: impl Fn(&C) -> bool,
    ) -> Vec<Ended<C>> {
        self.window.evict_expired(now);
        let expired = self.writes.iter().filter(|(_, write)| {
            is_expired(write.deadline, now)
                && (is_expired(write.call.deadline(), now) || !is_running(&write.call))
        });
        let mut ended = self.abort_writes(expired.map(|(id, _)| *id).collect());
        if member.has_leader() {
            self.admit_queued(member, now);
            for ended_write in &mut ended {
                if ended_write.stage == Stage::Unsent
                    && !is_expired(ended_write.call.deadline(), now)
                {
                    ended_write.stage = Stage::QueueTimeout;
                }
            }
        }
        ended
    }

    /// Ends the writes that wait for a leader, and returns them.
    pub fn end_leaderless(&mut self, member: &impl Member) -> Vec<Ended<C>> {
        if member.has_leader() {
            return Vec::new();
        }
        let unsent = self
            .write_locations
            .values()
            .filter(|(_, location)| !matches!(location, WriteLocation::InDoubt));
        self.abort_writes(unsent.map(|(id, _)| *id).collect())
    }

    fn abort_writes(&mut self, mut ids: Vec<u64>) -> Vec<Ended<C>> {
        ids.sort_unstable();
        ids.into_iter().filter_map(|id| self.abort_write(id)).collect()
    }

    /// Whether writes wait because there is no leader.
    #[inline]
    pub fn waits_for_leader(&self) -> bool {
        self.waits_for_leader && self.has_waiting()
    }

    /// Whether there are no writes. Otherwise [`Admission::expire`] must be called soon.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Whether nothing is queued, and all of the window is free. This must hold whenever there are
    /// no writes.
    pub fn is_unused(&self) -> bool {
        self.write_locations.is_empty()
            && self.pending_conf_changes.is_empty()
            && self.window.is_unused()
    }
}

/// The deadline of a write that starts waiting now.
#[inline]
fn deadline_of<C: Call>(call: &C, member: &impl Member, now: C::Time) -> C::Time {
    let timeout = now + member.request_timeout();
    call.deadline().map_or(timeout, |deadline| deadline.min(timeout))
}

fn is_expired<T: Ord>(deadline: Option<T>, now: T) -> bool {
    deadline.is_some_and(|deadline| deadline <= now)
}

#[inline]
fn reserve<M: Member>(member: &M, bytes: usize, max: usize) -> Result<M::Memory, Error> {
    member.reserve(bytes, max).ok_or(Error::TooManyRequests)
}

#[cfg(test)]
mod tests;
