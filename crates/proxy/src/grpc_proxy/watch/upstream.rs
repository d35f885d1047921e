//! The task of a feed: keeps a watch open at some member, and appends its events to the event
//! buffer.
//!
//! Each feed has a stream of its own, because tokens and progress requests apply to whole streams.
//!
//! The stream requires a leader, so that the feed leaves a member that is partitioned from the
//! others. If no member has a leader, the feed reads the history without one, and looks for a
//! leader meanwhile.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse};
use api::service::Rpc;
use api::{Code, Error, Status};
use bytes::Bytes;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::debug;

use super::NO_WATCHER;
use super::check::finds_leader;
use super::feed::{Feed, Phase};
use super::log::Event;
use crate::grpc_proxy::call::{decode, encode};
use crate::grpc_proxy::members::{Caller, Members, RETRY_PAUSE};
use crate::grpc_proxy::metrics::Metrics;
use crate::grpc_proxy::streams::next_response;

/// How long a feed with a full event buffer keeps its stream. Unread responses block the other
/// streams to that member.
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// How often a feed requests progress while a client waits for it.
const PROGRESS_WANTED: Duration = Duration::from_millis(10);
/// How often it requests progress until it is current, so that its watchers can move to the shared
/// feed.
const PROGRESS_CATCHING_UP: Duration = Duration::from_millis(100);
/// How often it requests progress otherwise, so that the revision from which it would resume is not
/// compacted.
const PROGRESS_IDLE: Duration = Duration::from_secs(5);
/// Each request without a response doubles these intervals up to this one, because the member may
/// just be on a high-latency link.
const PROGRESS_REPEATED: Duration = Duration::from_secs(1);
/// The delay between attempts to find a leader while no member has one.
const LEADERLESS_PAUSE: Duration = Duration::from_millis(500);

/// Why a watch at a member has ended, other than with a status.
enum End {
    /// No watcher reads.
    Stalled,
    /// The member had no leader, and now some member has one, or has more history.
    BetterMember,
    Compacted(i64),
    Refused(String),
}

pub(super) struct Upstream {
    feed: Rc<Feed>,
    members: Rc<Members>,
    metrics: Rc<Metrics>,
    /// The oldest revision that the members may still have.
    oldest: i64,
    /// How many members in a row had no leader.
    leaderless: Cell<usize>,
}

impl Upstream {
    pub(super) fn new(feed: &Rc<Feed>, members: &Rc<Members>, metrics: &Rc<Metrics>) -> Self {
        Self {
            feed: Rc::clone(feed),
            members: Rc::clone(members),
            metrics: Rc::clone(metrics),
            oldest: 1,
            leaderless: Cell::new(0),
        }
    }

    pub(super) async fn run(mut self) {
        loop {
            self.wait_for_capacity().await;
            let caller = self.borrow_token().await;
            let end = tokio::select! {
                end = self.watch(&caller) => end,
                () = self.wait_for_better_member(&caller), if !caller.requires_leader => Ok(End::BetterMember),
            };
            match end {
                Ok(End::BetterMember) => self.prepare_to_resume(),
                Ok(End::Stalled) => {}
                Ok(End::Compacted(revision)) if revision <= self.next() => self.oldest = revision,
                Ok(End::Compacted(revision)) => return self.announce(Phase::Compacted(revision)),
                Ok(End::Refused(reason)) => self.refuse(&caller, &reason),
                Err(status) if self.resumes_after(&status) => self.pause_after(status).await,
                Err(status) => self.refuse(&caller, &status.to_string()),
            }
        }
    }

    async fn watch(&self, caller: &Caller) -> Result<End, Status> {
        let relay = self.members.for_streams(caller);
        let mut stream = relay.stream(Rpc::Watch, [self.create_request()]).await?;
        let mut asked = Instant::now();
        let mut unanswered = 0;
        loop {
            tokio::select! {
                response = next_response(&mut stream) => {
                    unanswered = 0;
                    if let Some(end) = self.on_response(decode(response?)?) {
                        return Ok(end);
                    }
                    if timeout(PAUSE_MAX, self.wait_for_capacity()).await.is_err() {
                        return Ok(End::Stalled);
                    }
                    tokio::task::consume_budget().await;
                }
                () = sleep_until(asked + self.progress_interval(unanswered)) => {
                    asked = Instant::now();
                    unanswered += 1;
                    stream.send(request(RequestUnion::ProgressRequest(WatchProgressRequest {})));
                }
                () = self.feed.demand.notified() => {}
            }
        }
    }

    /// Returns when some member has a leader, or when the feed has read all from a member that is
    /// behind another.
    async fn wait_for_better_member(&self, caller: &Caller) {
        let feed = &self.feed;
        while feed.is_leaderless.get() {
            sleep(LEADERLESS_PAUSE).await;
            if finds_leader(&self.members, caller, &feed.range.key).await {
                feed.is_leaderless.set(false);
            }
            let is_behind = feed.header.get().revision < self.members.revision.get();
            if is_behind && feed.phase.get() == Phase::Current {
                return;
            }
        }
    }

    /// The watch starts one revision early, because members ignore progress requests while it
    /// starts in the future.
    fn create_request(&self) -> Bytes {
        request(RequestUnion::CreateRequest(WatchCreateRequest {
            key: self.feed.range.key.clone(),
            range_end: self.feed.range.end.clone(),
            start_revision: self.oldest.max(self.next() - 1),
            progress_notify: true,
            prev_kv: true,
            ..WatchCreateRequest::default()
        }))
    }

    fn on_response(&self, response: WatchResponse) -> Option<End> {
        if response.compact_revision != 0 {
            return Some(End::Compacted(response.compact_revision));
        }
        if response.canceled {
            return Some(End::Refused(response.cancel_reason));
        }
        let feed = &self.feed;
        let header = response.header.unwrap_or_default();
        feed.header.set(header);
        self.members.on_header(&header);
        if response.created {
            self.leaderless.set(0);
        } else if response.events.is_empty() {
            feed.log.borrow_mut().advance_past(header.revision);
            let is_periodic = response.watch_id != NO_WATCHER;
            feed.notifications.set(feed.notifications.get() + u64::from(is_periodic));
        } else {
            let before = self.next();
            let namespace = &self.members.namespace;
            let encoded = encode(&header);
            let events =
                response.events.into_iter().map(|event| Event::new(event, &encoded, namespace));
            feed.log.borrow_mut().append(events);
            if self.next() > before {
                let coalesced = feed.cursors.borrow().len().saturating_sub(1);
                self.metrics.events_coalescing.inc_by(coalesced as u64);
            }
        }
        self.announce(if self.next() > header.revision {
            Phase::Current
        } else {
            Phase::CatchingUp
        });
        None
    }

    /// Takes the token of a watcher that no member has rejected.
    async fn borrow_token(&self) -> Caller {
        loop {
            if let Some((_, cursor)) =
                self.feed.cursors.borrow().iter().rfind(|(_, it)| it.refusal.get().is_none())
            {
                let requires_leader = !self.feed.is_leaderless.get();
                return Caller { token: cursor.token().clone(), requires_leader };
            }
            self.feed.demand.notified().await;
        }
    }

    /// Cancels the watchers that have this token. The others continue with theirs.
    fn refuse(&self, caller: &Caller, reason: &str) {
        for (_, cursor) in &*self.feed.cursors.borrow() {
            if *cursor.token() == caller.token {
                cursor.refusal.get_or_init(|| reason.to_owned());
                cursor.wake();
            }
        }
    }

    /// As etcd's client does, a feed also resumes after `Internal`, the status of a stream that was
    /// reset.
    fn resumes_after(&self, status: &Status) -> bool {
        self.members.may_resume(status)
            || status.code == Code::Internal
            || *status == Error::TooManyRequests.into()
    }

    async fn pause_after(&self, status: Status) {
        debug!(%status, "a watch at a member has ended; resuming it");
        self.prepare_to_resume();
        if status == Error::NoLeader.into() {
            self.leaderless.set(self.leaderless.get() + 1);
        }
        if self.leaderless.get() > self.members.attempts_for_all() {
            self.leaderless.set(0);
            self.feed.is_leaderless.set(true);
            self.feed.publish();
        }
        sleep(RETRY_PAUSE).await;
    }

    /// A new stream restarts the member's timer for progress notifications, so frequent failovers
    /// would suppress them. Watchers therefore get one as soon as the feed is current again.
    fn prepare_to_resume(&self) {
        self.feed.phase.set(Phase::CatchingUp);
        self.feed.notifications.set(self.feed.notifications.get() + 1);
    }

    async fn wait_for_capacity(&self) {
        while !self.feed.wants_events() {
            self.feed.phase.set(Phase::Paused);
            self.feed.demand.notified().await;
        }
    }

    fn progress_interval(&self, unanswered: u32) -> Duration {
        let first = match self.feed.phase.get() {
            _ if self.feed.wanted.get() >= self.next() => PROGRESS_WANTED,
            Phase::Current => return PROGRESS_IDLE,
            _ => PROGRESS_CATCHING_UP,
        };
        (first * 2_u32.saturating_pow(unanswered)).min(PROGRESS_REPEATED)
    }

    fn announce(&self, phase: Phase) {
        self.feed.phase.set(phase);
        self.feed.publish();
    }

    fn next(&self) -> i64 {
        self.feed.log.borrow().next()
    }
}

fn request(request: RequestUnion) -> Bytes {
    encode(&WatchRequest { request_union: Some(request) })
}
