//! Finds a broadcast for each watcher. A broadcast exists as long as it has watchers.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;

use api::etcdserverpb::ResponseHeader;
use tokio::task::{AbortHandle, spawn_local};

use super::broadcast::{Cursor, Phase, Topic, WatchBroadcast};
use super::buffer::EventBuffer;
use super::upstream::Upstream;
use crate::grpc_proxy::members::MemberClients;
use crate::grpc_proxy::metrics::Metrics;

pub(in crate::grpc_proxy) struct WatchRanges {
    members: Rc<MemberClients>,
    metrics: Rc<Metrics>,
    /// The broadcasts of each topic, oldest first.
    broadcasts: RefCell<HashMap<Topic, Vec<RunningBroadcast>>>,
    buffered_bytes: Rc<Cell<usize>>,
}

struct RunningBroadcast {
    broadcast: Rc<WatchBroadcast>,
    upstream: AbortHandle,
}

impl WatchRanges {
    pub(in crate::grpc_proxy) fn new(members: &Rc<MemberClients>, metrics: &Rc<Metrics>) -> Self {
        Self {
            members: Rc::clone(members),
            metrics: Rc::clone(metrics),
            broadcasts: RefCell::default(),
            buffered_bytes: Rc::default(),
        }
    }

    /// The number of coalesced watchers, which need no upstream watch of their own.
    pub(in crate::grpc_proxy) fn coalesced(&self) -> usize {
        self.broadcasts
            .borrow()
            .values()
            .flatten()
            .map(|running| running.broadcast.cursors.borrow().len() - 1)
            .sum()
    }

    /// Attaches a cursor to the most advanced broadcast that covers it, or to a new one.
    pub(super) fn subscribe(
        self: &Rc<Self>,
        topic: &Topic,
        cursor: Rc<Cursor>,
        header: ResponseHeader,
    ) -> Subscription {
        let mut by_topic = self.broadcasts.borrow_mut();
        let broadcasts = by_topic.entry(topic.clone()).or_default();
        let next_revision = cursor.next_revision.get();
        let usable = broadcasts
            .iter()
            .map(|running| &running.broadcast)
            .filter(|broadcast| broadcast.covers_revision(next_revision));
        let broadcast = usable
            .max_by_key(|broadcast| broadcast.buffer.borrow().next_revision())
            .cloned()
            .unwrap_or_else(|| {
                let buffer = EventBuffer::new(next_revision, Rc::clone(&self.buffered_bytes));
                let broadcast = Rc::new(WatchBroadcast::new(
                    topic.clone(),
                    buffer,
                    header,
                    !broadcasts.is_empty(),
                ));
                let upstream =
                    spawn_local(Upstream::new(&broadcast, &self.members, &self.metrics).run());
                broadcasts.push(RunningBroadcast {
                    broadcast: Rc::clone(&broadcast),
                    upstream: upstream.abort_handle(),
                });
                broadcast
            });
        Subscription::new(self, broadcast, cursor)
    }

    fn close(&self, broadcast: &Rc<WatchBroadcast>) {
        let mut by_topic = self.broadcasts.borrow_mut();
        let Some(broadcasts) = by_topic.get_mut(&broadcast.topic) else { return };
        broadcasts
            .extract_if(.., |running| Rc::ptr_eq(&running.broadcast, broadcast))
            .for_each(|running| running.upstream.abort());
        match broadcasts.first() {
            Some(oldest) => oldest.broadcast.is_duplicate.set(false),
            None => drop(by_topic.remove(&broadcast.topic)),
        }
    }
}

/// Keeps a cursor attached to a broadcast.
pub(super) struct Subscription {
    pub(super) broadcast: Rc<WatchBroadcast>,
    pub(super) cursor: Rc<Cursor>,
    watch_ranges: Rc<WatchRanges>,
    slot: usize,
    seen_notifications: u64,
}

impl Subscription {
    fn new(
        watch_ranges: &Rc<WatchRanges>,
        broadcast: Rc<WatchBroadcast>,
        cursor: Rc<Cursor>,
    ) -> Self {
        let slot = broadcast.cursors.borrow_mut().insert(Rc::clone(&cursor));
        broadcast.upstream_wakeup.notify_one();
        cursor.wake();
        Self {
            seen_notifications: broadcast.progress_notify_count.get(),
            broadcast,
            cursor,
            watch_ranges: Rc::clone(watch_ranges),
            slot,
        }
    }

    /// Leaves a broadcast that no longer covers the cursor.
    pub(super) fn resubscribe(&mut self) {
        let cursor = Rc::clone(&self.cursor);
        self.replace(self.watch_ranges.subscribe(
            &self.broadcast.topic,
            cursor,
            self.broadcast.header.get(),
        ));
    }

    /// Moves to an older broadcast if possible, so that all watchers of a topic converge on one
    /// broadcast.
    pub(super) fn coalesce(&mut self) {
        if self.broadcast.is_duplicate.get()
            && let Some(broadcast) = self.older_broadcast()
        {
            self.replace(Self::new(&self.watch_ranges, broadcast, Rc::clone(&self.cursor)));
        }
    }

    /// Whether the broadcast has had a periodic progress notification since the last call.
    pub(super) fn take_notification(&mut self) -> bool {
        let count = self.broadcast.progress_notify_count.get();
        std::mem::replace(&mut self.seen_notifications, count) != count
    }

    fn older_broadcast(&self) -> Option<Rc<WatchBroadcast>> {
        let by_topic = self.watch_ranges.broadcasts.borrow();
        let next_revision = self.cursor.next_revision.get();
        let broadcasts =
            by_topic.get(&self.broadcast.topic)?.iter().map(|running| &running.broadcast);
        let older = broadcasts.take_while(|broadcast| !Rc::ptr_eq(broadcast, &self.broadcast));
        // A broadcast that has not yet noticed a new leader would end the watchers that require
        // one.
        let is_leaderless = self.broadcast.is_leaderless.get();
        let mut older = older.filter(|broadcast| broadcast.is_leaderless.get() == is_leaderless);
        older
            .find(|broadcast| {
                broadcast.phase.get() == Phase::Current && broadcast.covers_revision(next_revision)
            })
            .cloned()
    }

    fn replace(&mut self, new: Self) {
        new.broadcast.request_progress_to(self.broadcast.progress_target.get());
        *self = new;
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.broadcast.cursors.borrow_mut().remove(self.slot);
        if self.broadcast.cursors.borrow().is_empty() {
            self.watch_ranges.close(&self.broadcast);
        }
    }
}
