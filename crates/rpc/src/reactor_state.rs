//! The state shared by all calls of one reactor. Handlers operate on it; it depends on neither
//! handlers nor connections.

mod load;
mod pending;

use std::sync::Arc;

use api::etcdserverpb::ResponseHeader;
use api::service::{Kind, Rpc};
use api::{Code, Error, Status};
use gate::{Decision, Denial, Need};
use grpc::server::{Head, deadline_error, deadline_grace};
use load::Load;
use pending::Pending;
pub(crate) use pending::{
    Attachment, CONSENSUS_QUEUE_FULL, Downgrade, Failure, NoSpace, PendingCommand, PendingProposal,
    PendingRead, QuotaHold, ReadBatch, ReadOp,
};
use tokio::time::Instant;

use crate::call::CallInfo;
use crate::call::users::Users;
use crate::message::Frame;
use crate::observe::Observer;
use crate::task::Tasks;
use crate::{Limits, Link, RequestIds};

/// What all calls of a reactor share. Handlers write responses into `frame`, and leave requests to
/// other threads in `pending`. At the end of the iteration [`ReactorState::submit`] sends all of
/// these requests.
#[derive(Debug)]
pub(crate) struct ReactorState {
    pub(crate) link: Link,
    /// Which of the member's reactors this is.
    pub(crate) number: u8,
    /// The time at which the iteration started.
    pub(crate) now: Instant,
    /// The same time in milliseconds since `origin`.
    pub(crate) now_ms: u64,
    /// The time at which the reactor started.
    origin: Instant,
    /// Whether the cluster's version is known, without which no call is served.
    has_cluster_version: bool,
    /// Whether an alarm was raised when the iteration started.
    pub(crate) has_alarm: bool,
    /// Whether the member was [fenced](crate::State::is_fenced) or
    /// [withheld](crate::State::withholds_data) its data when the iteration started.
    is_restricted: bool,
    /// Whether the reactor is shutting down.
    pub(crate) is_draining: bool,
    /// Whether another thread runs this iteration inline. It must not wait for the database's file,
    /// so even short ranges go to a worker.
    pub(crate) is_inline: bool,
    /// The buffer in which handlers write the response.
    pub(crate) frame: Frame,
    pub(crate) pending: Pending,
    pub(crate) tasks: Tasks,
    pub(crate) users: Users,
    pub(crate) load: Load,
    pub(crate) observer: Observer,
}

impl ReactorState {
    pub(crate) fn new(link: Link, ids: RequestIds, tasks: Tasks, now: Instant) -> Self {
        let number = ids.reactor();
        Self {
            number,
            now,
            now_ms: 0,
            origin: now,
            has_cluster_version: false,
            has_alarm: false,
            is_restricted: false,
            is_draining: false,
            is_inline: false,
            frame: Frame::default(),
            pending: Pending::new(ids, &link.state, now),
            tasks,
            users: Users::new(&link.state, now),
            load: Load::default(),
            observer: Observer::new(&link, number, now),
            link,
        }
    }

    #[inline]
    pub(crate) fn start_iteration(&mut self, now: Instant) {
        self.now = now;
        let elapsed = now.saturating_duration_since(self.origin);
        self.now_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        self.has_alarm = !self.link.state.alarms.read().is_empty();
        self.observer.start_iteration(now);
    }

    /// Records whether the member is restricted. Returns whether that is new, so that open calls
    /// must end.
    #[inline]
    pub(crate) fn update_restriction(&mut self) -> bool {
        let is_restricted = self.link.state.is_fenced() || self.link.state.withholds_data();
        let was_restricted = std::mem::replace(&mut self.is_restricted, is_restricted);
        is_restricted && !was_restricted
    }

    /// Whether the [gate](crate::State::gate) may do anything but serve.
    #[inline]
    pub(crate) fn has_gate(&self) -> bool {
        self.is_restricted || self.link.state.standby().is_some()
    }

    /// Applies changed settings.
    pub(crate) fn set_limits(&mut self, limits: Arc<Limits>) {
        self.observer.set_limits(Arc::clone(&limits));
        self.link.limits = limits;
    }

    /// The header of a response at `revision`.
    #[inline]
    pub(crate) fn header(&self, revision: i64) -> ResponseHeader {
        self.link.state.header(revision)
    }

    /// Checks whether a call may start, in etcd's order. This comes before any handler.
    pub(crate) fn admit(&mut self, head: &Head, api_version: Option<&[u8]>) -> Result<(), Error> {
        if !self.has_cluster_version {
            self.has_cluster_version = self.link.state.cluster_version.read().is_some();
            if !self.has_cluster_version {
                // An empty standby has opened its ports early. This error would end a watch that
                // reconnects, and the gate's does not.
                let gate = self.link.state.gate();
                let is_gated =
                    !gate.has_started && gate.decide(Need::of(head.rpc, false)) != Decision::Serve;
                return if is_gated { Ok(()) } else { Err(Error::NotCapable) };
            }
        }
        let kind = head.rpc.method().kind;
        if kind == Kind::Bidi && self.link.state.is_regular_learner() {
            return Err(Error::NotSupportedForLearner);
        }
        self.observer.count_version(kind, api_version)?;
        if head.requires_leader && (!self.link.state.has_leader() || self.is_cut_off(head.rpc)) {
            return Err(Error::NoLeader);
        }
        Ok(())
    }

    /// Whether a stall cuts an RPC off from the leader. Keep-alives still reach it, and their
    /// leases would expire if they were rejected.
    // DIFF(etcd): etcd serves these RPCs for as long as it hears heartbeats.
    fn is_cut_off(&self, rpc: Rpc) -> bool {
        self.link.state.is_stalled() && rpc != Rpc::LeaseKeepAlive
    }

    /// Why an open call must end now: its deadline has passed, the gate denies it, or its stream
    /// requires a leader and the leader is lost or this member has stalled.
    pub(crate) fn termination_status(&self, call: &CallInfo) -> Option<Status> {
        if call.is_expired(self.now - deadline_grace(call.rpc)) {
            return Some(deadline_error(call.rpc).into());
        }
        if self.is_restricted
            && let Some(denial) = self.link.state.gate().denials(need_of(call, false)).next()
        {
            return Some(denied(denial));
        }
        let needs_leader = call.requires_leader && !call.is_unary();
        let is_lost = needs_leader
            && (self.pending.leader.is_lost(&self.link.limits, self.now)
                || self.is_cut_off(call.rpc));
        if is_lost { Some(Error::NoLeader.into()) } else { None }
    }

    /// Sends what the iteration has produced to the other threads.
    pub(crate) fn submit(&mut self) {
        self.observer.submit();
        self.pending.submit(&self.link, self.now, &mut self.observer);
    }
}

/// What a call needs of the gate.
pub(crate) fn need_of(call: &CallInfo, is_serializable: bool) -> Need {
    let need = Need::of(call.rpc, is_serializable);
    if call.accepts_outdated { need.accepting_outdated_data(call.rpc) } else { need }
}

/// The status of a call that the gate has denied.
pub(crate) fn denied(denial: Denial) -> Status {
    Status::new(Code::Unavailable, denial.to_string())
}
