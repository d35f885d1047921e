//! Finds a feed for each watcher. A feed exists as long as it has watchers.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;

use api::etcdserverpb::ResponseHeader;
use tokio::task::{AbortHandle, spawn_local};

use super::feed::{Cursor, Feed, Phase};
use super::log::Log;
use super::upstream::Upstream;
use crate::grpc_proxy::key_range::KeyRange;
use crate::grpc_proxy::members::Members;
use crate::grpc_proxy::metrics::Metrics;

pub(in crate::grpc_proxy) struct Hub {
    members: Rc<Members>,
    metrics: Rc<Metrics>,
    /// The feeds of each range, oldest first.
    feeds: RefCell<HashMap<KeyRange, Vec<Running>>>,
    log_bytes: Rc<Cell<usize>>,
}

struct Running {
    feed: Rc<Feed>,
    upstream: AbortHandle,
}

impl Hub {
    pub(in crate::grpc_proxy) fn new(members: &Rc<Members>, metrics: &Rc<Metrics>) -> Self {
        Self {
            members: Rc::clone(members),
            metrics: Rc::clone(metrics),
            feeds: RefCell::default(),
            log_bytes: Rc::default(),
        }
    }

    /// The number of coalesced watchers, which need no upstream watch of their own.
    pub(in crate::grpc_proxy) fn coalesced(&self) -> usize {
        self.feeds.borrow().values().flatten().map(|it| it.feed.cursors.borrow().len() - 1).sum()
    }

    /// Attaches a cursor to the most advanced feed that reaches back to it, or to a new one.
    pub(super) fn subscribe(
        self: &Rc<Self>,
        range: &KeyRange,
        cursor: Rc<Cursor>,
        header: ResponseHeader,
    ) -> Subscription {
        let mut all = self.feeds.borrow_mut();
        let feeds = all.entry(range.clone()).or_default();
        let next = cursor.next.get();
        let usable = feeds.iter().map(|it| &it.feed).filter(|feed| feed.reaches_back_to(next));
        let feed =
            usable.max_by_key(|feed| feed.log.borrow().next()).cloned().unwrap_or_else(|| {
                let log = Log::new(next, Rc::clone(&self.log_bytes));
                let feed = Rc::new(Feed::new(range.clone(), log, header, !feeds.is_empty()));
                let upstream =
                    spawn_local(Upstream::new(&feed, &self.members, &self.metrics).run());
                feeds.push(Running { feed: Rc::clone(&feed), upstream: upstream.abort_handle() });
                feed
            });
        Subscription::new(self, feed, cursor)
    }

    fn close(&self, feed: &Rc<Feed>) {
        let mut all = self.feeds.borrow_mut();
        let Some(feeds) = all.get_mut(&feed.range) else { return };
        feeds.extract_if(.., |it| Rc::ptr_eq(&it.feed, feed)).for_each(|it| it.upstream.abort());
        match feeds.first() {
            Some(oldest) => oldest.feed.is_duplicate.set(false),
            None => drop(all.remove(&feed.range)),
        }
    }
}

/// Keeps a cursor attached to a feed.
pub(super) struct Subscription {
    pub(super) feed: Rc<Feed>,
    pub(super) cursor: Rc<Cursor>,
    hub: Rc<Hub>,
    slot: usize,
    seen_notifications: u64,
}

impl Subscription {
    fn new(hub: &Rc<Hub>, feed: Rc<Feed>, cursor: Rc<Cursor>) -> Self {
        let slot = feed.cursors.borrow_mut().insert(Rc::clone(&cursor));
        feed.demand.notify_one();
        cursor.wake();
        Self {
            seen_notifications: feed.notifications.get(),
            feed,
            cursor,
            hub: Rc::clone(hub),
            slot,
        }
    }

    /// Leaves a feed that no longer reaches back to the cursor.
    pub(super) fn renew(&mut self) {
        let cursor = Rc::clone(&self.cursor);
        self.replace(self.hub.subscribe(&self.feed.range, cursor, self.feed.header.get()));
    }

    /// Moves to an older feed if possible, so that all watchers of a range converge on one feed.
    pub(super) fn coalesce(&mut self) {
        if let Some(feed) = self.feed.is_duplicate.get().then(|| self.older_feed()).flatten() {
            self.replace(Self::new(&self.hub, feed, Rc::clone(&self.cursor)));
        }
    }

    /// Whether the feed has had a periodic progress notification since the last call.
    pub(super) fn take_notification(&mut self) -> bool {
        let count = self.feed.notifications.get();
        std::mem::replace(&mut self.seen_notifications, count) != count
    }

    fn older_feed(&self) -> Option<Rc<Feed>> {
        let all = self.hub.feeds.borrow();
        let next = self.cursor.next.get();
        let feeds = all.get(&self.feed.range)?.iter().map(|it| &it.feed);
        let older = feeds.take_while(|feed| !Rc::ptr_eq(feed, &self.feed));
        // A feed that has not yet noticed a new leader would end the watchers that require one.
        let is_leaderless = self.feed.is_leaderless.get();
        let mut older = older.filter(|feed| feed.is_leaderless.get() == is_leaderless);
        older.find(|feed| feed.phase.get() == Phase::Current && feed.reaches_back_to(next)).cloned()
    }

    fn replace(&mut self, new: Self) {
        new.feed.hurry_to(self.feed.wanted.get());
        *self = new;
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.feed.cursors.borrow_mut().remove(self.slot);
        if self.feed.cursors.borrow().is_empty() {
            self.hub.close(&self.feed);
        }
    }
}
