//! The state of one watch at a member: `upstream` writes it, and the watchers read it.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

use api::etcdserverpb::ResponseHeader;
use slab::Slab;
use tokio::sync::Notify;

use super::buffer::EventBuffer;
use crate::grpc_proxy::key_range::KeyRange;

/// What watchers must have in common to share a broadcast.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Topic {
    pub(super) range: KeyRange,
    pub(super) token: Option<Arc<str>>,
}

/// The watchers of a client's stream that have pending updates.
#[derive(Default)]
pub(super) struct ReadyQueue {
    ids: RefCell<VecDeque<i64>>,
    not_empty: Notify,
}

impl ReadyQueue {
    /// Makes the cursor for a watcher of this stream.
    pub(super) fn cursor(self: &Rc<Self>, id: i64, next_revision: i64) -> Rc<Cursor> {
        Rc::new(Cursor {
            id,
            next_revision: Cell::new(next_revision),
            is_queued: Cell::new(false),
            ready_queue: Rc::clone(self),
        })
    }

    pub(super) async fn wait(&self) {
        while self.is_empty() {
            self.not_empty.notified().await;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ids.borrow().is_empty()
    }

    pub(super) fn pop(&self) -> Option<i64> {
        self.ids.borrow_mut().pop_front()
    }
}

/// The position of a watcher.
pub(super) struct Cursor {
    pub(super) id: i64,
    /// The client has been sent all events before this revision, and none after.
    pub(super) next_revision: Cell<i64>,
    /// Whether the ID is in the ready queue.
    pub(super) is_queued: Cell<bool>,
    ready_queue: Rc<ReadyQueue>,
}

impl Cursor {
    /// Wakes the watcher to poll its broadcast.
    pub(super) fn wake(&self) {
        if !self.is_queued.replace(true) {
            if self.ready_queue.is_empty() {
                self.ready_queue.not_empty.notify_one();
            }
            self.ready_queue.ids.borrow_mut().push_back(self.id);
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The broadcast is connecting, or reads older events.
    CatchingUp,
    /// It gets events as they happen.
    Current,
    /// Its event buffer is full, and it waits until a watcher has read all of it.
    Paused,
    /// It has ended, because the members have no events before this revision.
    Compacted(i64),
    /// It has ended because of [`WatchBroadcast::rejection`].
    Rejected,
}

pub(super) struct WatchBroadcast {
    pub(super) topic: Topic,
    pub(super) buffer: RefCell<EventBuffer>,
    pub(super) cursors: RefCell<Slab<Rc<Cursor>>>,
    pub(super) phase: Cell<Phase>,
    /// Why a member has rejected or cancelled the watch.
    pub(super) rejection: OnceCell<String>,
    /// Whether no member has a leader. The broadcast then reads from one that has none.
    pub(super) is_leaderless: Cell<bool>,
    /// The last header from a member.
    pub(super) header: Cell<ResponseHeader>,
    /// The number of periodic progress notifications so far.
    pub(super) progress_notify_count: Cell<u64>,
    /// The revision that a progress request waits for.
    pub(super) progress_target: Cell<i64>,
    /// Whether there is an older broadcast of the same topic, to which watchers should move.
    pub(super) is_duplicate: Cell<bool>,
    /// Notifies `upstream` that a watcher has subscribed, has caught up, or is waiting for
    /// progress.
    pub(super) upstream_wakeup: Notify,
}

impl WatchBroadcast {
    pub(super) fn new(
        topic: Topic,
        buffer: EventBuffer,
        header: ResponseHeader,
        is_duplicate: bool,
    ) -> Self {
        Self {
            topic,
            buffer: RefCell::new(buffer),
            cursors: RefCell::default(),
            phase: Cell::new(Phase::CatchingUp),
            rejection: OnceCell::new(),
            is_leaderless: Cell::new(false),
            header: Cell::new(header),
            progress_notify_count: Cell::new(0),
            progress_target: Cell::new(0),
            is_duplicate: Cell::new(is_duplicate),
            upstream_wakeup: Notify::new(),
        }
    }

    /// Whether the broadcast has, or will get, all events from this revision on.
    pub(super) fn covers_revision(&self, revision: i64) -> bool {
        self.buffer.borrow().first_revision() <= revision
            && !matches!(self.phase.get(), Phase::Compacted(_) | Phase::Rejected)
    }

    /// Makes the broadcast find out soon whether there are events up to this revision.
    pub(super) fn request_progress_to(&self, revision: i64) {
        if revision > self.progress_target.get() {
            self.progress_target.set(revision);
            self.upstream_wakeup.notify_one();
        }
    }

    /// Wakes the watchers, and trims the event buffer.
    pub(super) fn publish(&self) {
        let mut slowest = i64::MAX;
        let mut fastest = 0;
        for (_, cursor) in &*self.cursors.borrow() {
            cursor.wake();
            slowest = slowest.min(cursor.next_revision.get());
            fastest = fastest.max(cursor.next_revision.get());
        }
        self.buffer.borrow_mut().trim(slowest, fastest);
    }

    /// Whether the event buffer has capacity, or a watcher waits for more.
    pub(super) fn wants_events(&self) -> bool {
        let buffer = self.buffer.borrow();
        let is_waiting = |cursor: &Cursor| buffer.since(cursor.next_revision.get()).is_empty();
        !buffer.is_full() || self.cursors.borrow().iter().any(|(_, cursor)| is_waiting(cursor))
    }
}
