//! The writes of clients, from their requests until their results. Each thread of the front door has one [`Admission`].
//!
//! Nothing overtakes in the log, so only a *window* of writes is in flight. The others wait in a fair queue, as all do while
//! there is no leader. A write that was never handed to consensus has no effect, and its client may be told so. The window
//! stretches over a long link or a slow disk, so that writes which only wait for those hold up no others.
//!
//! ```text
//! add -> queued -> in flight -> take (a reply or a refusal), or expire
//!                   |     ^
//!                   |     +-- repeat (Effect::Lost)
//!                   +-> in doubt (Effect::InDoubt): it may still be applied, but holds up no other connection
//! ```
// DIFF(etcd): etcd proposes each write at once, and refuses all of them while apply is far behind.

mod fair_queue;
mod stretch;
mod window;

use std::fmt::Debug;
use std::hash::{BuildHasher as _, Hash};
use std::ops::{Add, Sub};
use std::time::Duration;

use api::Error;
use bytes::Bytes;
use known_bugs::known_bug;
use rustc_hash::{FxBuildHasher, FxHashMap};

use self::fair_queue::{Queued, Ticket};
use self::stretch::Stretch;
use self::window::{Grant, Window};
use crate::{ConfProposal, Proposal};

/// The *plain* window: the cost of the writes that a thread has in flight while the member keeps up, and results come quickly.
pub const WINDOW: u64 = 2 << 20;

/// About the memory of a call besides its proposal. Smaller proposals count only if they pass the queue: otherwise the
/// plain window bounds them.
const CALL_BYTES: usize = 1 << 10;

/// The most changes of the members that wait for a leader. More are refused.
const CHANGES_MAX: usize = 4096;

/// Whose share of the member a call uses. The numbers are hashes; two clients with the same one would only have one share together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Flow {
    /// Stands for the user, or without one for the client's certificate and host.
    pub client: u32,
    /// Tells the connections of that client apart.
    pub connection: u32,
}

impl Flow {
    /// The number for the name of a client or of a connection.
    #[must_use]
    pub fn number(name: &[u8]) -> u32 {
        FxBuildHasher.hash_one(name) as u32
    }
}

/// The keys that a write visits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// Only keys that it names.
    Keys,
    /// A range of keys, or the keys of a lease. Its connection is charged for its time in apply.
    ShortRange,
    /// The same, and this member's store has many keys there.
    LongRange,
}

/// A point in time on the owner's clock, which never goes back.
pub trait Time: Copy + Debug + Ord + Add<Duration, Output = Self> + Sub<Output = Duration> {}

impl<T: Copy + Debug + Ord + Add<Duration, Output = T> + Sub<Output = Duration>> Time for T {}

/// A call that waits for the result of its write. It has one write at a time.
pub trait Call: Debug {
    /// Identifies a call.
    type Key: Copy + Debug + Eq + Hash;
    /// A point in time on the owner's clock.
    type Time: Time;
    /// Bytes that count against [`Member::memory_max`] until this is dropped.
    type Memory: Debug;

    /// Identifies this call.
    fn key(&self) -> Self::Key;
    /// Its connection.
    fn flow(&self) -> Flow;
    /// When its client stops waiting.
    fn deadline(&self) -> Option<Self::Time>;
    /// The data of the log entry; empty for a change of the members.
    fn data(&self) -> &Bytes;
    /// The keys that the write visits.
    fn reach(&self) -> Reach;
}

/// The state and the limits of the member, which its threads share.
pub trait Member {
    /// See [`Call::Memory`].
    type Memory;

    /// Whether the member knows a leader.
    fn has_leader(&self) -> bool;
    /// The number of committed entries that wait for apply.
    fn unapplied(&self) -> u64;
    /// For how long apply has worked on entries since the start.
    fn apply_time(&self) -> Duration;
    /// How far the database's file is behind, in bytes.
    fn unwritten_bytes(&self) -> u64;
    /// The most bytes of waiting writes in all threads.
    fn memory_max(&self) -> usize;
    /// Counts `bytes`, unless all threads together would then have more than `max`.
    fn reserve(&self, bytes: usize, max: usize) -> Option<Self::Memory>;
    /// How long a write waits in the queue, and then how long for its result.
    fn request_timeout(&self) -> Duration;
    /// The size of the plain window.
    #[inline]
    fn window(&self) -> u64 {
        WINDOW
    }
}

/// How far a write has come that ends without a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// It has found no room in the window for [`Member::request_timeout`], and has no effect.
    QueueTimeout,
    /// It was not handed to consensus, and has no effect.
    Unsent,
    /// It was handed to consensus, and may still be applied.
    Sent,
}

impl Stage {
    /// The error for a write that times out at this stage.
    ///
    /// clientv3 retries a write after "context deadline exceeded" unless its own timer has fired, which a member cannot know.
    /// So a write that was sent never gets that error, not even after its client's deadline.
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
    /// The id of its proposal.
    pub id: u64,
    /// Its call.
    pub call: C,
    /// How far it has come.
    pub stage: Stage,
}

#[derive(Debug)]
struct Write<C: Call> {
    call: C,
    /// When it times out; `None` if it waits as long as its client does.
    deadline: Option<C::Time>,
    grant: Grant,
    _memory: Option<C::Memory>,
}

/// Where a write is that ends together with its call.
#[derive(Clone, Copy, Debug)]
enum Place {
    /// In the queue.
    Queue(Ticket),
    /// Among the changes of the members that were not handed over.
    Changes,
    /// In doubt.
    Doubt,
}

/// Decides when the writes of one thread are proposed, so that one client cannot hold up the others, and when they end.
#[derive(Debug)]
pub struct Admission<C: Call> {
    /// All writes, by the ids of their proposals.
    writes: FxHashMap<u64, Write<C>>,
    /// The ids and places of the writes that are not simply in flight, by their calls.
    places: FxHashMap<C::Key, (u64, Place)>,
    window: Window<C::Time>,
    stretch: Stretch<C::Time>,
    /// The proposals of this turn.
    batch: Vec<Proposal>,
    changes: Vec<ConfProposal>,
    /// Whether writes waited for a leader at the end of the last turn.
    waits_for_leader: bool,
}

impl<C: Call> Default for Admission<C> {
    fn default() -> Self {
        Self {
            writes: FxHashMap::default(),
            places: FxHashMap::default(),
            window: Window::default(),
            stretch: Stretch::default(),
            batch: Vec::new(),
            changes: Vec::new(),
            waits_for_leader: false,
        }
    }
}

impl<C: Call> Admission<C> {
    /// Takes a write whose entry has this `id`. `user` is empty without authentication. An urgent write passes the queue.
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
            let item = Queued { id, cost, bytes: CALL_BYTES + bytes };
            Some(self.enqueue(&call, item, user, member)?)
        } else {
            let memory = (bytes >= CALL_BYTES).then(|| reserve(member, bytes, member.memory_max()));
            let memory =
                memory.transpose().inspect_err(|_| self.window.release(grant, call.flow()))?;
            self.batch.push(Proposal { id, data: call.data().clone() });
            memory
        };
        self.writes.insert(id, Write { call, deadline, grant, _memory: memory });
        Ok(())
    }

    /// Whether the next range of this connection counts as [`Reach::LongRange`], whatever the store has there.
    pub fn has_shown_long_ranges(&self, connection: Flow) -> bool {
        self.window.has_shown_long_ranges(connection)
    }

    /// Makes a write wait in the queue, and returns its memory.
    #[cold]
    fn enqueue(
        &mut self,
        call: &C,
        item: Queued,
        user: &str,
        member: &impl Member<Memory = C::Memory>,
    ) -> Result<C::Memory, Error> {
        let mut flow = call.flow();
        if !user.is_empty() {
            flow.client = Flow::number(user.as_bytes());
        }
        // Under a leader, the last quarter of the memory is for the clients that have little queued.
        let all = member.memory_max();
        let shared = all - all / 4;
        let is_heavy = member.has_leader() && self.window.queue.exceeds_share(flow, shared / 2);
        let memory = reserve(member, item.bytes, if is_heavy { shared } else { all })?;
        let ticket = self.window.queue.push(flow, item);
        self.place(call.key(), item.id, Place::Queue(ticket));
        Ok(memory)
    }

    fn place(&mut self, call: C::Key, id: u64, place: Place) {
        let earlier = self.places.insert(call, (id, place));
        assert!(earlier.is_none(), "a call makes one proposal at a time");
    }

    /// Takes a change of the members. Without a leader it waits as long as its client does, as in etcd; only a promotion does not wait.
    ///
    /// # Errors
    /// If too many wait.
    pub fn add_change(&mut self, proposal: ConfProposal, call: C) -> Result<(), Error> {
        if self.changes.len() >= CHANGES_MAX {
            return Err(Error::TooManyRequests);
        }
        let id = proposal.change.id;
        self.place(call.key(), id, Place::Changes);
        let deadline = call.deadline();
        self.writes.insert(id, Write { call, deadline, grant: Grant::None, _memory: None });
        self.changes.push(proposal);
        Ok(())
    }

    /// Adds a proposal to the turn's batch for which no call waits.
    pub fn add_unawaited(&mut self, proposal: Proposal) {
        self.batch.push(proposal);
    }

    /// Whether the turn must end with [`Admission::admit_waiting`].
    #[inline]
    pub fn has_waiting(&self) -> bool {
        !self.places.is_empty()
    }

    /// Adds the waiting writes for which there is room now to the turn's batch. Returns the changes of the members to hand over.
    pub fn admit_waiting(&mut self, member: &impl Member, now: C::Time) -> Vec<ConfProposal> {
        let has_leader = member.has_leader();
        if has_leader {
            self.admit_queued(member, now);
        }
        let is_due = |it: &mut ConfProposal| has_leader || it.needs_ready_learner;
        let changes: Vec<_> = self.changes.extract_if(.., is_due).collect();
        for proposal in &changes {
            let write = self.writes.get_mut(&proposal.change.id).expect("its call waits");
            self.places.remove(&write.call.key());
            // After this time, consensus drops a change that it could not propose.
            write.deadline = write.deadline.or(Some(now + member.request_timeout()));
        }
        self.waits_for_leader = !has_leader;
        changes
    }

    fn admit_queued(&mut self, member: &impl Member, now: C::Time) {
        const WAITS: &str = "the call of a queued write waits";
        let full =
            if known_bug!("few-locks") { member.window() } else { self.stretch.size(member, now) };
        while let Some((id, grant)) =
            self.window.dequeue(full, member, |id| &self.writes.get(&id).expect(WAITS).call)
        {
            let write = self.writes.get_mut(&id).expect(WAITS);
            write.grant = grant;
            // As in etcd, the timeout counts from the proposal. Otherwise a write that has waited long would take effect and fail.
            write.deadline = Some(deadline_of(&write.call, member, now));
            self.places.remove(&write.call.key());
            self.batch.push(Proposal { id, data: write.call.data().clone() });
        }
    }

    /// How many proposals the turn has.
    #[inline]
    #[must_use]
    pub fn batch_len(&self) -> usize {
        self.batch.len()
    }

    /// Removes and returns the turn's proposals, which go to consensus as one [`Event::Propose`](crate::Event::Propose).
    #[inline]
    pub fn take_batch(&mut self, member: &impl Member, now: C::Time) -> Vec<Proposal> {
        if let Some(last) = self.batch.last() {
            self.stretch.on_sent(now);
            if self.stretch.wants_probe() && self.writes.contains_key(&last.id) {
                self.stretch.begin_probe(last.id, self.window.in_flight(), member, now);
            }
        }
        std::mem::take(&mut self.batch)
    }

    /// The call that waits for the result of this proposal.
    #[inline]
    pub fn get(&self, id: u64) -> Option<&C> {
        self.writes.get(&id).map(|write| &write.call)
    }

    /// Ends a write, gives back all that it holds, and returns its call.
    #[inline]
    pub fn take(&mut self, id: u64) -> Option<C> {
        let write = self.writes.remove(&id)?;
        self.window.release(write.grant, write.call.flow());
        self.stretch.forget(id);
        // Another member with the same low bits in its id can cause a reply under the id of a write that is still queued.
        if matches!(write.grant, Grant::None | Grant::Doubted(_)) {
            self.leave_place(write.call.key());
        }
        Some(write.call)
    }

    #[cold]
    fn leave_place(&mut self, call: C::Key) {
        match self.places.remove(&call) {
            Some((_, Place::Queue(ticket))) => drop(self.window.queue.remove(ticket)),
            Some((id, Place::Changes)) => self.changes.retain(|it| it.change.id != id),
            Some((_, Place::Doubt)) | None => {}
        }
    }

    /// Like [`Admission::take`], for a write without a result.
    fn end(&mut self, id: u64) -> Option<Ended<C>> {
        let place = self.places.get(&self.get(id)?.key());
        let is_unsent = matches!(place, Some((_, Place::Queue(_) | Place::Changes)));
        let stage = if is_unsent { Stage::Unsent } else { Stage::Sent };
        Some(Ended { id, call: self.take(id)?, stage })
    }

    /// Like [`Admission::take`], for a write that is applied, which `took` so long.
    #[inline]
    pub fn take_applied(
        &mut self,
        id: u64,
        took: Duration,
        member: &impl Member,
        now: C::Time,
    ) -> Option<C> {
        self.stretch.on_result(id, member, now);
        let call = self.take(id)?;
        if call.reach() != Reach::Keys {
            self.window.on_range_applied(call.flow(), took, now);
        }
        Some(call)
    }

    /// Handles [`Effect::Lost`](crate::Effect::Lost): proposes the write again, within its deadline. `is_open` says whether its
    /// call has not ended. A client that has given up may have written something newer since, so its write ends and is returned.
    pub fn on_lost(&mut self, id: u64, is_open: bool, now: C::Time) -> Option<C> {
        self.stretch.forget(id);
        let call = self.get(id)?;
        if !is_open || is_late(call.deadline(), now) {
            return self.take(id);
        }
        self.batch.push(Proposal { id, data: call.data().clone() });
        None
    }

    /// Handles [`Effect::InDoubt`](crate::Effect::InDoubt): the write leaves the window, and is never repeated for this reason.
    /// If its call has ended, so does the write, which is returned.
    pub fn on_doubt(&mut self, id: u64, is_open: bool) -> Option<Ended<C>> {
        if known_bug!("lost-window") {
            return None;
        }
        if !is_open {
            return self.end(id);
        }
        self.stretch.forget(id);
        let write = self.writes.get_mut(&id)?;
        if matches!(write.grant, Grant::Window(_) | Grant::LongRange(_) | Grant::Urgent) {
            write.grant = self.window.doubt(write.grant, write.call.flow());
            let call = write.call.key();
            self.place(call, id, Place::Doubt);
        }
        None
    }

    /// Ends the write of a call that has ended, and returns it. A write in flight stays and keeps its part of the window, so
    /// that a client cannot get more by cancelling.
    #[inline]
    pub fn withdraw(&mut self, call: C::Key) -> Option<Ended<C>> {
        if self.places.is_empty() {
            return None;
        }
        self.end(self.places.get(&call)?.0)
    }

    /// Ends the writes that have timed out, and returns them. For one that `is_running`, only its client's deadline counts.
    pub fn expire(
        &mut self,
        member: &impl Member,
        now: C::Time,
        is_running: impl Fn(&C) -> bool,
    ) -> Vec<Ended<C>> {
        self.window.forget_old(now);
        let late = self.writes.iter().filter(|(_, write)| {
            is_late(write.deadline, now)
                && (is_late(write.call.deadline(), now) || !is_running(&write.call))
        });
        let mut ended = self.end_all(late.map(|(id, _)| *id).collect());
        if member.has_leader() {
            self.admit_queued(member, now);
            for it in &mut ended {
                if it.stage == Stage::Unsent && !is_late(it.call.deadline(), now) {
                    it.stage = Stage::QueueTimeout;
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
        let unsent = self.places.values().filter(|(_, place)| !matches!(place, Place::Doubt));
        self.end_all(unsent.map(|(id, _)| *id).collect())
    }

    fn end_all(&mut self, mut ids: Vec<u64>) -> Vec<Ended<C>> {
        ids.sort_unstable();
        ids.into_iter().filter_map(|id| self.end(id)).collect()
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

    /// Whether nothing is queued, and all of the window is free. This must hold whenever there are no writes.
    pub fn is_unused(&self) -> bool {
        self.places.is_empty() && self.changes.is_empty() && self.window.is_unused()
    }
}

/// When a write times out that begins to wait now.
#[inline]
fn deadline_of<C: Call>(call: &C, member: &impl Member, now: C::Time) -> C::Time {
    let timeout = now + member.request_timeout();
    call.deadline().map_or(timeout, |it| it.min(timeout))
}

fn is_late<T: Ord>(deadline: Option<T>, now: T) -> bool {
    deadline.is_some_and(|deadline| deadline <= now)
}

#[inline]
fn reserve<M: Member>(member: &M, bytes: usize, max: usize) -> Result<M::Memory, Error> {
    member.reserve(bytes, max).ok_or(Error::TooManyRequests)
}

#[cfg(test)]
mod tests;
