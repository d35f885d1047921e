//! The task of a broadcast: keeps a watch open at some member, and appends its events to the event
//! buffer.
//!
//! Each broadcast has a stream of its own, because tokens and progress requests apply to whole
//! streams.
//!
//! The stream requires a leader, so that the broadcast leaves a member that is partitioned from the
//! others. If no member has a leader, the broadcast reads the history without one, and looks for a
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
use super::access_check::has_leader;
use super::broadcast::{Phase, WatchBroadcast};
use super::buffer::Event;
use crate::grpc_proxy::call::{decode, encode};
use crate::grpc_proxy::members::{Caller, MemberClients, RETRY_BACKOFF};
use crate::grpc_proxy::metrics::Metrics;
use crate::grpc_proxy::streams::next_response;

/// How long a broadcast with a full event buffer keeps its stream. Unread responses block the other
/// streams to that member.
const STALL_TIMEOUT: Duration = Duration::from_millis(200);
/// How often a broadcast requests progress while a client waits for it.
const PROGRESS_INTERVAL_REQUESTED: Duration = Duration::from_millis(10);
/// How often it requests progress until it is current, so that its watchers can move to the shared
/// broadcast.
const PROGRESS_INTERVAL_CATCHING_UP: Duration = Duration::from_millis(100);
/// How often it requests progress otherwise, so that the revision from which it would resume is not
/// compacted.
const PROGRESS_INTERVAL_IDLE: Duration = Duration::from_secs(5);
/// Each request without a response doubles these intervals up to this one, because the member may
/// just be on a high-latency link.
const PROGRESS_BACKOFF_MAX: Duration = Duration::from_secs(1);
/// The delay between attempts to find a leader while no member has one.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Why a watch at a member has ended, other than with a status.
enum WatchEnd {
    /// No watcher reads.
    Stalled,
    /// The member had no leader, and now some member has one, or has more history.
    BetterMember,
    Compacted(i64),
    Rejected(String),
}

pub(super) struct Upstream {
    broadcast: Rc<WatchBroadcast>,
    members: Rc<MemberClients>,
    metrics: Rc<Metrics>,
    /// The oldest revision that the members may still have.
    compact_revision_hint: i64,
    /// How many members in a row had no leader.
    no_leader_count: Cell<usize>,
}

impl Upstream {
    pub(super) fn new(
        broadcast: &Rc<WatchBroadcast>,
        members: &Rc<MemberClients>,
        metrics: &Rc<Metrics>,
    ) -> Self {
        Self {
            broadcast: Rc::clone(broadcast),
            members: Rc::clone(members),
            metrics: Rc::clone(metrics),
            compact_revision_hint: 1,
            no_leader_count: Cell::new(0),
        }
    }

    pub(super) async fn run(mut self) {
        loop {
            self.wait_for_capacity().await;
            let caller = Caller {
                token: self.broadcast.topic.token.clone(),
                requires_leader: !self.broadcast.is_leaderless.get(),
            };
            let end = tokio::select! {
                end = self.watch(&caller) => end,
                () = self.wait_for_better_member(&caller), if !caller.requires_leader => Ok(WatchEnd::BetterMember),
            };
            match end {
                Ok(WatchEnd::BetterMember) => self.prepare_to_resume(),
                Ok(WatchEnd::Stalled) => {}
                Ok(WatchEnd::Compacted(revision)) if revision <= self.next_revision() => {
                    self.compact_revision_hint = revision
                }
                Ok(WatchEnd::Compacted(revision)) => {
                    return self.set_phase(Phase::Compacted(revision));
                }
                Ok(WatchEnd::Rejected(reason)) => return self.reject(reason),
                Err(status) if self.resumes_after(&status) => self.back_off(status).await,
                Err(status) => return self.reject(status.to_string()),
            }
        }
    }

    async fn watch(&self, caller: &Caller) -> Result<WatchEnd, Status> {
        let relay = self.members.for_streams(caller);
        let mut stream = relay.stream(Rpc::Watch, [self.create_request()]).await?;
        let mut requested_at = Instant::now();
        let mut pending_requests = 0;
        loop {
            tokio::select! {
                response = next_response(&mut stream) => {
                    pending_requests = 0;
                    if let Some(end) = self.on_response(decode(response?)?) {
                        return Ok(end);
                    }
                    if timeout(STALL_TIMEOUT, self.wait_for_capacity()).await.is_err() {
                        return Ok(WatchEnd::Stalled);
                    }
                    tokio::task::consume_budget().await;
                }
                () = sleep_until(requested_at + self.progress_interval(pending_requests)) => {
                    requested_at = Instant::now();
                    pending_requests += 1;
                    stream.send(request(RequestUnion::ProgressRequest(WatchProgressRequest {})));
                }
                () = self.broadcast.upstream_wakeup.notified() => {}
            }
        }
    }

    /// Returns when some member has a leader, or when the broadcast has read all from a member that
    /// is behind another.
    async fn wait_for_better_member(&self, caller: &Caller) {
        let broadcast = &self.broadcast;
        while broadcast.is_leaderless.get() {
            sleep(LEADER_POLL_INTERVAL).await;
            if has_leader(&self.members, caller, &broadcast.topic.range.key).await {
                broadcast.is_leaderless.set(false);
            }
            let is_behind = broadcast.header.get().revision < self.members.revision.get();
            if is_behind && broadcast.phase.get() == Phase::Current {
                return;
            }
        }
    }

    /// The watch starts one revision early, because members ignore progress requests while it
    /// starts in the future.
    fn create_request(&self) -> Bytes {
        request(RequestUnion::CreateRequest(WatchCreateRequest {
            key: self.broadcast.topic.range.key.clone(),
            range_end: self.broadcast.topic.range.end.clone(),
            start_revision: self.compact_revision_hint.max(self.next_revision() - 1),
            progress_notify: true,
            prev_kv: true,
            ..WatchCreateRequest::default()
        }))
    }

    fn on_response(&self, response: WatchResponse) -> Option<WatchEnd> {
        if response.compact_revision != 0 {
            return Some(WatchEnd::Compacted(response.compact_revision));
        }
        if response.canceled {
            return Some(WatchEnd::Rejected(response.cancel_reason));
        }
        let broadcast = &self.broadcast;
        let header = response.header.unwrap_or_default();
        broadcast.header.set(header);
        self.members.on_header(&header);
        if response.created {
            self.no_leader_count.set(0);
        } else if response.events.is_empty() {
            broadcast.buffer.borrow_mut().advance_past(header.revision);
            let is_periodic = response.watch_id != NO_WATCHER;
            broadcast
                .progress_notify_count
                .set(broadcast.progress_notify_count.get() + u64::from(is_periodic));
        } else {
            let before = self.next_revision();
            let namespace = &self.members.namespace;
            let encoded = encode(&header);
            let events =
                response.events.into_iter().map(|event| Event::new(event, &encoded, namespace));
            broadcast.buffer.borrow_mut().append(events);
            if self.next_revision() > before {
                let coalesced = broadcast.cursors.borrow().len().saturating_sub(1);
                self.metrics.events_coalescing.inc_by(coalesced as u64);
            }
        }
        // A member that rejects streams which require a leader may have stalled. It then sends no
        // progress, and so the proxy must not send any.
        let is_unconfirmed = response.created
            && broadcast.is_leaderless.get()
            && self.next_revision() - 1 == header.revision;
        self.set_phase(if self.next_revision() > header.revision && !is_unconfirmed {
            Phase::Current
        } else {
            Phase::CatchingUp
        });
        None
    }

    /// Ends the broadcast. Its watchers still get the events that it has.
    fn reject(&self, reason: String) {
        self.broadcast.rejection.get_or_init(|| reason);
        self.set_phase(Phase::Rejected);
    }

    /// As etcd's client does, a broadcast also resumes after `Internal`, the status of a stream
    /// that was reset.
    fn resumes_after(&self, status: &Status) -> bool {
        self.members.may_resume(status)
            || status.code == Code::Internal
            || *status == Error::TooManyRequests.into()
    }

    async fn back_off(&self, status: Status) {
        debug!(%status, "a watch at a member has ended; resuming it");
        self.prepare_to_resume();
        if status == Error::NoLeader.into() {
            self.no_leader_count.set(self.no_leader_count.get() + 1);
        }
        if self.no_leader_count.get() > self.members.failover_attempts_max() {
            self.no_leader_count.set(0);
            self.broadcast.is_leaderless.set(true);
            self.broadcast.publish();
        }
        sleep(RETRY_BACKOFF).await;
    }

    /// A new stream restarts the member's timer for progress notifications, so frequent failovers
    /// would suppress them. Watchers therefore get one as soon as the broadcast is current again.
    fn prepare_to_resume(&self) {
        self.broadcast.phase.set(Phase::CatchingUp);
        self.broadcast.progress_notify_count.set(self.broadcast.progress_notify_count.get() + 1);
    }

    async fn wait_for_capacity(&self) {
        while !self.broadcast.wants_events() {
            self.broadcast.phase.set(Phase::Paused);
            self.broadcast.upstream_wakeup.notified().await;
        }
    }

    fn progress_interval(&self, pending_requests: u32) -> Duration {
        let initial = match self.broadcast.phase.get() {
            _ if self.broadcast.progress_target.get() >= self.next_revision() => {
                PROGRESS_INTERVAL_REQUESTED
            }
            Phase::Current => return PROGRESS_INTERVAL_IDLE,
            _ => PROGRESS_INTERVAL_CATCHING_UP,
        };
        (initial * 2_u32.saturating_pow(pending_requests)).min(PROGRESS_BACKOFF_MAX)
    }

    fn set_phase(&self, phase: Phase) {
        self.broadcast.phase.set(phase);
        self.broadcast.publish();
    }

    fn next_revision(&self) -> i64 {
        self.broadcast.buffer.borrow().next_revision()
    }
}

fn request(request: RequestUnion) -> Bytes {
    encode(&WatchRequest { request_union: Some(request) })
}
