//! The requests of a reactor to the other threads, and the RPCs that wait for the responses.
//!
//! Each component batches the requests of an event loop iteration, submits them at its end, and
//! matches results to waiting RPCs by ID.

mod commands;
mod late_results;
mod leader;
mod no_space;
mod proposals;
mod quota_holds;
mod quota_queue;
mod reads;
mod watches;

use api::{Error, Status};
use tokio::time::Instant;

use crate::call::CallKey;
use crate::observe::{Observer, RequestLocation, RetainedMessage, WaitingRequests};
use crate::{Link, RequestIds, State};
use commands::Commands;
pub(crate) use commands::PendingCommand;
use leader::Leader;
pub(crate) use no_space::NoSpace;
use proposals::Proposals;
pub(crate) use proposals::{Attachment, PendingProposal};
pub(crate) use quota_holds::QuotaHold;
use quota_queue::QuotaQueue;
use reads::Reads;
pub(crate) use reads::{Downgrade, PendingRead, ReadBatch, ReadOp};
use watches::Watches;

/// The cause of a rejection by [`Link::send_to_consensus`].
pub(crate) const CONSENSUS_QUEUE_FULL: &str = "the queue of consensus is full";

/// An error that has not been delivered to its call yet.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) call: CallKey,
    pub(crate) status: Status,
    /// The request, if that has left its [`RequestLocation`].
    pub(crate) request: Option<RetainedMessage>,
}

impl Failure {
    fn new(call: CallKey, error: Error, request: Option<RetainedMessage>) -> Self {
        Self { call, status: error.into(), request }
    }
}

/// Everything for which the calls of a reactor wait.
#[derive(Debug)]
pub(crate) struct Pending {
    pub(crate) proposals: Proposals,
    pub(crate) quota_queue: QuotaQueue,
    pub(crate) reads: Reads,
    pub(crate) commands: Commands,
    pub(crate) watches: Watches,
    pub(crate) leader: Leader,
    pub(crate) no_space: NoSpace,
    /// The keep-alive streams that resume in the next iteration.
    pub(crate) paused_keep_alives: Vec<CallKey>,
    failures: Vec<Failure>,
}

impl Pending {
    pub(super) fn new(ids: RequestIds, state: &State, now: Instant) -> Self {
        let reactor = ids.reactor();
        Self {
            proposals: Proposals::new(ids),
            quota_queue: QuotaQueue::default(),
            reads: Reads::new(reactor, now),
            commands: Commands::new(reactor),
            watches: Watches::new(reactor),
            leader: Leader::new(state, now),
            no_space: NoSpace::default(),
            paused_keep_alives: Vec::new(),
            failures: Vec::new(),
        }
    }

    /// Sends the iteration's requests to the other threads. Proposals, reads and watch requests
    /// each go as one batch.
    #[inline]
    pub(super) fn submit(&mut self, link: &Link, now: Instant, observer: &mut Observer) {
        if self.proposals.has_waiting() {
            self.proposals.admit_waiting(link, now, observer, &mut self.failures);
        }
        let proposals = self.proposals.batch_len();
        let reads = self.reads.batch_len();
        if proposals + reads > 0 {
            let run_inline = proposals + reads <= knobs::INLINE_REQUESTS_MAX.get();
            let _inline_guard = if run_inline { link.consensus_task.try_inline() } else { None };
            if proposals > 0 {
                self.proposals.submit(link, now, observer, &mut self.failures);
            }
            if reads > 0 {
                self.reads.submit(link, now, observer, &mut self.failures);
            }
        }
        if self.commands.has_unsent() {
            self.commands.submit(link, &mut self.failures);
        }
        if self.watches.is_due() {
            self.watches.submit(link);
        }
    }

    /// Whether calls or requests wait, so that [`Pending::tick`] must be called soon.
    pub(crate) fn is_waiting(&self) -> bool {
        self.proposals.is_waiting()
            || self.quota_queue.is_waiting()
            || self.reads.is_waiting()
            || self.leader.has_transfers()
            || self.commands.has_unsent()
            || self.watches.has_unsent()
            || self.no_space.is_waiting()
    }

    /// Whether no call waits for another part of the member.
    pub(crate) fn is_idle(&self) -> bool {
        !self.is_waiting() && !self.commands.is_waiting()
    }

    /// Records whether the leader has changed, and fails the calls that have timed out or whose
    /// alarm has been raised.
    pub(crate) fn tick(&mut self, link: &Link, now: Instant, observer: &mut Observer) {
        self.leader.refresh(&link.state, now);
        self.proposals.expire(&self.leader, link, now, observer, &mut self.failures);
        self.quota_queue.expire(link, now, observer, &mut self.failures);
        self.reads.expire(now, observer, &mut self.failures);
        self.reads.retry_watches(|stream| self.watches.call_of(stream).is_some());
        self.no_space.release(&link.state, now, &mut self.failures);
        self.watches.tick();
        self.leader.expire_transfers(now, &mut self.failures);
    }

    /// Fails all reads of a batch.
    pub(crate) fn reject_reads(&mut self, batch: ReadBatch, error: Error, observer: &mut Observer) {
        self.reads.reject(batch, error, observer, &mut self.failures);
    }

    /// Fails the calls whose proposals wait for a leader, because the reactor is shutting down.
    pub(crate) fn stop_leaderless(&mut self, link: &Link, observer: &mut Observer) {
        self.proposals.stop_leaderless(link, observer, &mut self.failures);
    }

    pub(crate) fn has_failures(&self) -> bool {
        !self.failures.is_empty()
    }

    /// Removes and returns the calls that have failed.
    pub(crate) fn take_failures(&mut self) -> Vec<Failure> {
        std::mem::take(&mut self.failures)
    }
}

impl WaitingRequests for Pending {
    #[inline]
    fn request_at(&self, location: RequestLocation) -> Option<RetainedMessage> {
        match location {
            RequestLocation::Proposal(id) => self.proposals.entry(id).map(RetainedMessage::Entry),
            RequestLocation::Reads(id, range) => {
                self.reads.arena(id)?.get(range).map(RetainedMessage::copy_of)
            }
        }
    }
}
