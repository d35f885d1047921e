//! What a reactor knows of the leader, and the calls that wait for a transfer of leadership.

use std::sync::atomic::Ordering;

use api::Error;
use tokio::time::Instant;

use super::Failure;
use crate::call::{CallInfo, CallKey};
use crate::{Limits, Link, State};

/// The leader as of the last tick.
#[derive(Debug)]
pub(crate) struct Leader {
    /// The leader's member ID; 0 while the cluster has no leader.
    id: u64,
    /// When it was first seen; `None` if it has not changed since the reactor started.
    changed_at: Option<Instant>,
    reactor_started_at: Instant,
    transfers: Vec<Transfer>,
}

/// A call that waits until another member is the leader.
#[derive(Debug)]
struct Transfer {
    call: CallKey,
    target: u64,
    deadline: Instant,
}

impl Leader {
    pub(super) fn new(state: &State, now: Instant) -> Self {
        let id = state.leader.load(Ordering::Relaxed);
        Self { id, changed_at: None, reactor_started_at: now, transfers: Vec::new() }
    }

    /// Records whether the leader has changed.
    pub(super) fn refresh(&mut self, state: &State, now: Instant) {
        let id = state.leader.load(Ordering::Relaxed);
        if id != self.id {
            self.id = id;
            self.changed_at = Some(now);
        }
    }

    /// Whether streams that require a leader must end. etcd checks three times at intervals of an
    /// election timeout. This waits for two election timeouts at least, too, because opening a
    /// stream again costs much more than retrying a call.
    pub(crate) fn is_lost(&self, limits: &Limits, now: Instant) -> bool {
        let grace = 2 * limits.election_timeout;
        self.id == 0 && now >= self.changed_at.unwrap_or(self.reactor_started_at) + grace
    }

    /// The error for a proposal that timed out, with the likely cause: a leader election while the
    /// request waited, a lost connection to the leader, or, on the leader, lost connections to a
    /// quorum.
    pub(super) fn timeout_error(&self, started_at: Instant, link: &Link) -> Error {
        if self.id == 0 {
            return Error::Timeout;
        }
        if let Some(elected_at) = self.changed_at {
            let lost_at = elected_at.checked_sub(2 * link.limits.election_timeout);
            if lost_at.is_none_or(|lost_at| started_at > lost_at) && started_at < elected_at {
                return Error::TimeoutDueToLeaderFail;
            }
        }
        let state = &link.state;
        let active_since = state.active_since.read();
        let started_at = started_at.into_std();
        let is_connected = |id: u64| active_since.get(&id).is_some_and(|since| *since < started_at);
        let is_reachable = if self.id == state.member_id {
            let cluster = state.cluster();
            let connected_peers = cluster.members().filter(|member| is_connected(member.id));
            1 + connected_peers.count() > cluster.members().len() / 2
        } else {
            is_connected(self.id)
        };
        if is_reachable { Error::Timeout } else { Error::TimeoutDueToConnectionLost }
    }

    /// Asks consensus to transfer leadership to another member; see [`Leader::take_transferred`].
    pub(crate) fn transfer(
        &mut self,
        call: &CallInfo,
        target: u64,
        link: &Link,
        now: Instant,
    ) -> Result<(), Error> {
        link.send_to_consensus(replica::Event::TransferLeader(target))?;
        let deadline = call.wait_deadline(&link.limits, now);
        self.transfers.push(Transfer { call: call.key, target, deadline });
        Ok(())
    }

    pub(super) fn has_transfers(&self) -> bool {
        !self.transfers.is_empty()
    }

    /// Removes and returns the calls whose transfer of leadership has succeeded.
    pub(crate) fn take_transferred(&mut self) -> Vec<CallKey> {
        let done = self.transfers.extract_if(.., |transfer| transfer.target == self.id);
        done.map(|transfer| transfer.call).collect()
    }

    /// Fails the calls whose transfer has not succeeded in time.
    pub(super) fn expire_transfers(&mut self, now: Instant, failures: &mut Vec<Failure>) {
        let is_expired =
            |transfer: &mut Transfer| transfer.deadline <= now && transfer.target != self.id;
        for transfer in self.transfers.extract_if(.., is_expired) {
            failures.push(Failure::new(transfer.call, Error::TimeoutLeaderTransfer, None));
        }
    }
}
