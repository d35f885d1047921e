//! The member behind its lock, and the lists of waiting calls.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicU32, Ordering, fence};
use std::sync::{Mutex, MutexGuard, PoisonError, TryLockError};
use std::task::Waker;
use std::thread;

use raft::{Level, LogLine, NONE, RawNode, Storage};

/// Maximum number of ticks that are kept while the member is busy; more are dropped. etcd's `tickc`
/// has this capacity.
const PENDING_TICKS_MAX: u32 = 128;

/// The calls that wait for the same condition. All are woken together. If only one were woken and
/// then dropped before it was polled again, the others would miss the event.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    /// The wakers in the order in which the calls began to wait. Invariant: one for each key.
    wakers: Vec<(u64, Waker)>,
}

impl Waiters {
    pub(crate) fn add(&mut self, key: u64, waker: &Waker) {
        match self.wakers.iter_mut().find(|(other, _)| *other == key) {
            Some((_, old)) => old.clone_from(waker),
            None => self.wakers.push((key, waker.clone())),
        }
    }

    pub(crate) fn remove(&mut self, key: u64) {
        self.wakers.retain(|(other, _)| *other != key);
    }

    fn move_to(&mut self, woken: &mut Vec<(u64, Waker)>) {
        if woken.is_empty() {
            std::mem::swap(&mut self.wakers, woken);
        } else {
            woken.append(&mut self.wakers);
        }
    }
}

/// The state that the lock protects.
#[derive(Debug)]
pub(crate) struct State<S> {
    pub(crate) raw: RawNode<S>,
    /// The leader after the last step.
    lead: u64,
    /// Whether proposals are handled at once instead of waiting. This is so if there is a leader,
    /// and this member was not removed from the configuration since that leader appeared.
    pub(crate) accepts_proposals: bool,
    /// Whether a `Ready` was returned that must still be passed to `advance`.
    pub(crate) awaits_advance: bool,
    /// Whether the member uses asynchronous storage writes, so that a `Ready` is not passed to
    /// `advance`.
    pub(crate) is_async: bool,
    pub(crate) is_stopped: bool,
    pub(crate) proposal_waiters: Waiters,
    pub(crate) ready_waiters: Waiters,
    next_key: u64,
    log_level: Option<Level>,
    /// The log lines of Raft and of this crate, in order.
    log_lines: Vec<LogLine>,
}

impl<S: Storage> State<S> {
    pub(crate) const fn new_key(&mut self) -> u64 {
        self.next_key += 1;
        self.next_key
    }

    pub(crate) fn take_lines(&mut self) -> Vec<LogLine> {
        self.log_lines.append(&mut self.raw.take_log_lines());
        std::mem::take(&mut self.log_lines)
    }

    pub(crate) fn log(&mut self, level: Level, text: impl FnOnce() -> String) {
        if self.log_level.is_some_and(|min_level| level >= min_level) {
            self.log_lines.append(&mut self.raw.take_log_lines());
            self.log_lines.push(LogLine { level, text: text() });
        }
    }

    /// Updates the state after a change of leader, like the beginning of the loop in etcd's
    /// node.go.
    fn observe_leader_change(&mut self) {
        let status = self.raw.basic_status();
        let previous_lead = self.lead;
        let lead = status.soft_state.lead;
        if lead == previous_lead {
            return;
        }
        let id = status.id;
        let term = status.hard_state.term;
        self.lead = lead;
        self.accepts_proposals = lead != NONE;
        self.log(Level::Info, || match (previous_lead, lead) {
            (_, NONE) => format!("raft.node: {id:x} lost leader {previous_lead:x} at term {term}"),
            (NONE, _) => format!("raft.node: {id:x} elected leader {lead:x} at term {term}"),
            _ => format!(
                "raft.node: {id:x} changed leader from {previous_lead:x} to {lead:x} at term {term}"
            ),
        });
    }

    /// Whether the next call of `ready` can return at once.
    pub(crate) fn has_ready(&self) -> bool {
        !self.awaits_advance && self.raw.has_ready()
    }

    /// Removes and returns the wakers of all calls that can continue now.
    fn take_woken(&mut self) -> Vec<(u64, Waker)> {
        let mut woken = Vec::new();
        if self.is_stopped || self.accepts_proposals {
            self.proposal_waiters.move_to(&mut woken);
        }
        if !self.ready_waiters.wakers.is_empty() && (self.is_stopped || self.has_ready()) {
            self.ready_waiters.move_to(&mut woken);
        }
        woken
    }
}

/// The member that all clones of a handle share.
#[derive(Debug)]
pub(crate) struct Shared<S> {
    state: Mutex<State<S>>,
    /// Ticks that are not applied yet, because a call holds the lock.
    pending_ticks: AtomicU32,
    /// Ticks dropped since the last step.
    missed_ticks: AtomicU32,
}

impl<S: Storage> Shared<S> {
    pub(crate) fn new(raw: RawNode<S>, is_async: bool, log_level: Option<Level>) -> Self {
        let state = Mutex::new(State {
            raw,
            lead: NONE,
            accepts_proposals: false,
            awaits_advance: false,
            is_async,
            is_stopped: false,
            proposal_waiters: Waiters::default(),
            ready_waiters: Waiters::default(),
            next_key: 0,
            log_level,
            log_lines: Vec::new(),
        });
        Self { state, pending_ticks: AtomicU32::new(0), missed_ticks: AtomicU32::new(0) }
    }

    pub(crate) fn lock(&self) -> Guard<'_, S> {
        Guard::new(self, self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Takes the lock unless it is held.
    fn try_lock(&self) -> Option<MutexGuard<'_, State<S>>> {
        match self.state.try_lock() {
            Ok(state) => Some(state),
            Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    /// Applies a tick now, or leaves it to the current holder of the lock.
    pub(crate) fn tick(&self) {
        let increment = |count| if count < PENDING_TICKS_MAX { Some(count + 1) } else { None };
        if self.pending_ticks.try_update(Ordering::SeqCst, Ordering::SeqCst, increment).is_err() {
            self.missed_ticks.fetch_add(1, Ordering::SeqCst);
        }
        // Either this thread finds the lock free, or its holder finds the tick after releasing the
        // lock.
        fence(Ordering::SeqCst);
        if let Some(state) = self.try_lock() {
            drop(Guard::new(self, state));
        }
    }

    fn apply_pending_ticks(&self, state: &mut State<S>) {
        let pending_ticks = self.pending_ticks.swap(0, Ordering::SeqCst);
        let missed_ticks = self.missed_ticks.swap(0, Ordering::SeqCst);
        if state.is_stopped {
            return;
        }
        for _ in 0..pending_ticks {
            state.raw.tick();
            state.observe_leader_change();
        }
        let id = state.raw.basic_status().id;
        for _ in 0..missed_ticks {
            state.log(Level::Warning, || {
                format!("{id:x} A tick missed to fire. Node blocks too long!")
            });
        }
    }

    fn has_ticks(&self) -> bool {
        self.pending_ticks.load(Ordering::SeqCst) > 0
            || self.missed_ticks.load(Ordering::SeqCst) > 0
    }
}

/// The lock guard. Dropping it finishes the step: it picks up a change of leader, applies ticks
/// that arrived while the lock was held, and wakes the calls that can continue.
pub(crate) struct Guard<'a, S: Storage> {
    shared: &'a Shared<S>,
    /// `Some` until the guard is dropped.
    state: Option<MutexGuard<'a, State<S>>>,
    /// Whether the thread was already panicking when it took the lock, so that this step is not to
    /// blame.
    was_panicking: bool,
}

impl<'a, S: Storage> Guard<'a, S> {
    fn new(shared: &'a Shared<S>, state: MutexGuard<'a, State<S>>) -> Self {
        Self { shared, state: Some(state), was_panicking: thread::panicking() }
    }
}

impl<S: Storage> Deref for Guard<'_, S> {
    type Target = State<S>;

    fn deref(&self) -> &State<S> {
        self.state.as_ref().expect("held until it is dropped")
    }
}

impl<S: Storage> DerefMut for Guard<'_, S> {
    fn deref_mut(&mut self) -> &mut State<S> {
        self.state.as_mut().expect("held until it is dropped")
    }
}

impl<S: Storage> Drop for Guard<'_, S> {
    fn drop(&mut self) {
        let mut guard = self.state.take();
        while let Some(mut state) = guard {
            // After a panic in this step the member's state may be incomplete. Stop the member;
            // otherwise other calls could wait for ever for work that this thread no longer does.
            state.is_stopped |= thread::panicking() && !self.was_panicking;
            if !state.is_stopped {
                state.observe_leader_change();
            }
            self.shared.apply_pending_ticks(&mut state);
            let woken = state.take_woken();
            drop(state);
            for (_, waker) in woken {
                waker.wake();
            }
            fence(Ordering::SeqCst);
            guard = if self.shared.has_ticks() { self.shared.try_lock() } else { None };
        }
    }
}
