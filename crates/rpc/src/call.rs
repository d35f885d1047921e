//! The identity and caller of an RPC.

pub(crate) mod users;

use api::service::{Kind, Rpc};
use api::{Code, Status};
use grpc::server::Head;
use http2::StreamId;
pub(crate) use replica::admission::Flow;
use tokio::time::Instant;

use crate::Limits;
use users::CredentialsId;

/// The status of an RPC whose client has cancelled it or disconnected.
pub(crate) const CANCELED: Status = Status::fixed(Code::Canceled, "");

/// Identifies a connection of this reactor. The generation tells it apart from later connections
/// with the same index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ConnectionKey {
    pub(crate) index: u32,
    pub(crate) generation: u32,
}

/// Identifies a call of this reactor, which may have ended already.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct CallKey {
    pub(crate) connection: ConnectionKey,
    pub(crate) stream: StreamId,
}

/// A call as a handler sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallInfo {
    pub(crate) key: CallKey,
    pub(crate) rpc: Rpc,
    pub(crate) started_at: Instant,
    /// The client's deadline.
    pub(crate) deadline: Option<Instant>,
    /// Whether the client wants the stream to end when there is no leader.
    pub(crate) requires_leader: bool,
    /// See [`Head::accepts_outdated`].
    pub(crate) accepts_outdated: bool,
    /// Whether the connection had capacity only for a small response. A range that turns out large
    /// is then deferred.
    pub(crate) is_congested: bool,
    /// Whether a put with `ignore_value` may get a [`mvcc::quota::PinnedValue`].
    pub(crate) allow_pinning: bool,
    pub(crate) measurement: Measurement,
    /// See [`replica::Proposal::checked_at`].
    pub(crate) checked_at: u64,
    /// The credentials with which the RPC is made.
    pub(crate) credentials: CredentialsId,
    pub(crate) flow: Flow,
}

/// How far a write that reads much has come with [its limits](crate::service::read_limits).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Measurement {
    NotBegun,
    /// A worker thread measures the write. The member may lag, so a rejection is not final.
    Tentative,
    /// The member has caught up after a rejection, and measures the write again.
    Final,
    /// The write is within the limits, and the memory for its response is reserved.
    Done,
}

impl CallInfo {
    pub(crate) fn new(
        key: CallKey,
        head: &Head,
        credentials: CredentialsId,
        flow: Flow,
        now: Instant,
    ) -> Self {
        Self {
            key,
            rpc: head.rpc,
            started_at: now,
            // `now` is the start of the iteration. The client may have sent the call much later, if
            // the process was paused since.
            deadline: head.timeout.and_then(|timeout| Instant::now().checked_add(timeout)),
            requires_leader: head.requires_leader,
            accepts_outdated: head.accepts_outdated,
            is_congested: false,
            allow_pinning: true,
            measurement: Measurement::NotBegun,
            checked_at: 0,
            credentials,
            flow,
        }
    }

    /// Whether the call has one request and one response.
    pub(crate) fn is_unary(&self) -> bool {
        self.rpc.method().kind == Kind::Unary
    }

    /// Whether the client's deadline has passed.
    pub(crate) fn is_expired(&self, now: Instant) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now)
    }

    /// The deadline for a wait on another component that starts now.
    #[inline]
    pub(crate) fn wait_deadline(&self, limits: &Limits, now: Instant) -> Instant {
        let timeout = now + limits.request_timeout();
        self.deadline.map_or(timeout, |deadline| deadline.min(timeout))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_deadline_does_not_count_from_before_the_call_was_sent() {
        let timeout = Duration::from_millis(400);
        let sent = Instant::now();
        let iteration_start = sent - timeout;
        let connection = ConnectionKey { index: 0, generation: 0 };
        let key = CallKey { connection, stream: StreamId(1) };
        let head = Head { timeout: Some(timeout), ..Head::new(Rpc::KvPut) };
        let call = CallInfo::new(key, &head, CredentialsId::NONE, Flow::default(), iteration_start);
        assert!(call.deadline >= Some(sent + timeout));
    }
}
