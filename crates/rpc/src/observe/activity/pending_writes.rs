//! Tracks the writes that a reactor has submitted until their outcome is known.
//!
//! A write continues after its call ends, whether the client has disconnected, has sent garbage
//! after its request, or has timed out. The status of such a call says nothing about the write, so
//! the request is kept here and logged with its outcome.

use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use api::Status;
use rustc_hash::FxHashMap;
use tokio::time::Instant;

use super::RetainedRequest;
use crate::call::{CallInfo, CallKey};
use crate::transport::Remote;

/// The time and memory limits for tracking writes whose outcome was logged as unknown.
const LOGGED_RETENTION_MAX: Duration = Duration::from_secs(60 * 60);
const LOGGED_BYTES_MAX: usize = 64 << 20;
/// The memory of a waiting write besides its request, roughly.
const OVERHEAD_BYTES: usize = 512;

/// A write whose call has ended before its outcome was known.
#[derive(Debug)]
pub(super) struct AbandonedWrite {
    pub(super) call: CallInfo,
    pub(super) request: RetainedRequest,
    pub(super) remote: Remote,
    /// How the call has ended.
    pub(super) status: Status,
    pub(super) log_state: LogState,
}

/// What the log has said about a write whose outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogState {
    NotLogged,
    /// It was only counted in a summary, because of the rate limit.
    Suppressed,
    Logged,
}

/// A write that was submitted.
#[derive(Debug, Default)]
pub(super) struct PendingWrite {
    /// The user in its log entry. The token may not have been known when the request arrived, or be
    /// invalid by now.
    pub(super) user: Option<Arc<str>>,
    /// `None` while its call waits.
    pub(super) abandoned: Option<Box<AbandonedWrite>>,
}

/// The open writes of one reactor, by their calls.
#[derive(Debug, Default)]
pub(super) struct PendingWrites {
    writes: FxHashMap<CallKey, PendingWrite>,
    /// The calls of proposals that have timed out, by the IDs of the proposals. They may still be
    /// applied.
    expired_proposals: FxHashMap<u64, CallKey>,
}

impl PendingWrites {
    #[inline]
    pub(super) fn open(&mut self, call: CallKey, user: Option<Arc<str>>) {
        self.writes.entry(call).or_default().user = user;
    }

    /// Removes a write whose outcome is known.
    #[inline]
    pub(super) fn close(&mut self, call: CallKey) -> Option<PendingWrite> {
        self.writes.remove(&call)
    }

    pub(super) fn contains(&self, call: CallKey) -> bool {
        self.writes.contains_key(&call)
    }

    /// Keeps the request of an open write, because its call has ended.
    pub(super) fn abandon(&mut self, mut abandoned: AbandonedWrite) {
        let write = self.writes.entry(abandoned.call.key).or_default();
        if let Some(user) = &write.user {
            abandoned.request.user = Some(Arc::clone(user));
        }
        write.abandoned = Some(Box::new(abandoned));
    }

    /// Forgets a call that has ended, unless it was abandoned. A proposal that only reads is never
    /// abandoned.
    pub(super) fn end_call(&mut self, call: CallKey) {
        if let Entry::Occupied(write) = self.writes.entry(call)
            && write.get().abandoned.is_none()
        {
            write.remove();
        }
    }

    pub(super) fn expire(&mut self, proposal_id: u64, call: CallKey) {
        self.expired_proposals.insert(proposal_id, call);
    }

    pub(super) fn take_expired(&mut self, proposal_id: u64) -> Option<CallKey> {
        self.expired_proposals.remove(&proposal_id)
    }

    /// The writes whose calls have ended, the oldest first.
    pub(super) fn abandoned(&mut self) -> Vec<&mut AbandonedWrite> {
        let abandoned =
            self.writes.values_mut().filter_map(|pending| pending.abandoned.as_deref_mut());
        let mut abandoned: Vec<_> = abandoned.collect();
        abandoned.sort_by_key(|write| write.call.started_at);
        abandoned
    }

    /// Stops waiting for reported writes that are too old or too many. Those without a user go
    /// first, so that an unauthenticated client cannot displace the others. Returns them.
    pub(super) fn prune(&mut self, now: Instant) -> Vec<AbandonedWrite> {
        let mut logged = self.abandoned();
        logged.retain(|write| write.log_state != LogState::NotLogged);
        logged.sort_by_key(|write| write.request.user.is_some());
        let mut bytes = 0;
        let mut evicted_calls = Vec::new();
        for write in logged.into_iter().rev() {
            bytes += write.request.bytes + OVERHEAD_BYTES;
            if bytes > LOGGED_BYTES_MAX || write.call.started_at + LOGGED_RETENTION_MAX <= now {
                evicted_calls.push(write.call.key);
            }
        }
        let mut pruned = Vec::new();
        for call in evicted_calls {
            let write = self.writes.remove(&call);
            pruned.extend(write.and_then(|write| write.abandoned).map(|write| *write));
        }
        self.expired_proposals.retain(|_, call| self.writes.contains_key(call));
        pruned
    }
}
