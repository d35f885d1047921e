//! Linearizable reads: all reads of a turn share one read index, and are served when this member has applied it.

use std::ops::Range;

use api::Error;
use api::etcdserverpb::TxnRequest;
use api::service::Rpc;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::CoreState;
use crate::call::{CallInfo, Next};
use crate::observe::activity::KeptMessage;
use crate::service;

/// What to do once a linearizable read may be served.
#[derive(Debug)]
pub(crate) enum ReadOp {
    /// Serve the `RangeRequest` in the batch's arena.
    Range(Range<usize>),
    /// Serve the `RangeStream` request in the batch's arena.
    RangeStream(Range<usize>),
    Txn(Box<TxnRequest>),
    MemberList,
    Downgrade(service::downgrade::Action),
    LeaseTimeToLive {
        id: i64,
        keys: bool,
    },
    /// Renew a lease, for a message of a LeaseKeepAlive stream.
    LeaseRenew(i64),
    /// Check the user's permissions for the keys of a lease, which is to be renewed or whose keys are to be shown.
    LeaseCheck(i64),
    /// Check a user's password.
    Authenticate(Box<service::auth::LoginAttempt>),
    /// Handle the request in the batch's arena again: this member did not know its token the first time.
    Again(Range<usize>),
    /// The same for a request of a watch stream, with the stream's id at the watch hub.
    WatchAgain(u64, Range<usize>),
}

#[derive(Debug)]
pub(crate) struct PendingRead {
    pub(crate) call: CallInfo,
    pub(crate) op: ReadOp,
}

impl PendingRead {
    /// The request in the batch's arena, if the call is a `Range`.
    #[inline]
    pub(crate) fn range_request<'a>(&self, arena: &'a [u8]) -> Option<&'a [u8]> {
        match &self.op {
            ReadOp::Range(part) | ReadOp::Again(part) if self.call.rpc == Rpc::KvRange => {
                arena.get(part.clone())
            }
            _ => None,
        }
    }

    /// Copies the request out of the batch's arena, so that the read can wait longer than the batch.
    pub(crate) fn detach(mut self, arena: &[u8]) -> (Self, Vec<u8>) {
        let (ReadOp::Range(part)
        | ReadOp::RangeStream(part)
        | ReadOp::Again(part)
        | ReadOp::WatchAgain(_, part)) = &mut self.op
        else {
            return (self, Vec::new());
        };
        let request = arena.get(part.clone()).unwrap_or_default().to_vec();
        *part = 0..request.len();
        (self, request)
    }
}

/// The linearizable reads of a turn, which share one read index.
#[derive(Debug, Default)]
pub(crate) struct ReadBatch {
    /// The requests' bytes, one after another.
    pub(crate) arena: Vec<u8>,
    pub(crate) waiters: Vec<PendingRead>,
    /// HTTP pages that only need to know that a linearizable read can be served.
    pub(crate) pages: Vec<oneshot::Sender<Result<(), Error>>>,
    /// Whether reads for leases are among them. Such a batch does not get the longer timeout of reads that come
    /// while others wait.
    has_leases: bool,
    pub(super) deadline: Option<Instant>,
}

impl CoreState {
    /// Performs `op` once this member has applied everything that is committed now.
    pub(crate) fn read(&mut self, call: &CallInfo, op: ReadOp) -> Next {
        self.reads.has_leases |= matches!(
            op,
            ReadOp::LeaseTimeToLive { .. } | ReadOp::LeaseRenew(_) | ReadOp::LeaseCheck(_)
        );
        self.reads.waiters.push(PendingRead { call: *call, op });
        Next::Wait
    }

    /// As [`CoreState::read`], with a copy of `request` that is kept until then.
    pub(crate) fn read_request(
        &mut self,
        call: &CallInfo,
        request: &[u8],
        op: impl FnOnce(Range<usize>) -> ReadOp,
    ) -> Next {
        let start = self.reads.arena.len();
        self.reads.arena.extend_from_slice(request);
        let end = self.reads.arena.len();
        self.note_read(call, start..end);
        self.read(call, op(start..end))
    }

    /// Adds an HTTP page to the linearizable reads of this turn.
    pub(crate) fn read_for_page(&mut self, page: oneshot::Sender<Result<(), Error>>) {
        self.reads.pages.push(page);
    }

    /// Asks consensus for the read index of the turn's reads.
    pub(super) fn hand_over_reads(&mut self) {
        let spare = self.spare_reads.pop().unwrap_or_default();
        let mut batch = std::mem::replace(&mut self.reads, spare);
        let next_id = self.next_token();
        let id = std::mem::replace(&mut self.reads_id, next_id);
        batch.deadline = Some(self.read_deadline(batch.has_leases));
        match self.tell_consensus(replica::Event::Read { id }) {
            Ok(()) => drop(self.pending_reads.insert(id, batch)),
            Err(error) => self.refuse_reads(batch, error),
        }
    }

    /// When the reads that are sent to consensus now time out. As in etcd, reads that come while others wait form the
    /// next round, whose time begins when that of the current round is over. A batch with reads for leases does not
    /// wait for the next round.
    pub(super) fn read_deadline(&mut self, has_leases: bool) -> Instant {
        let timeout = self.link.limits.request_timeout();
        if self.pending_reads.is_empty() {
            self.round_end = self.now + timeout;
            return self.round_end;
        }
        while self.round_end <= self.now {
            self.round_end += timeout;
        }
        if has_leases { self.now + timeout } else { self.round_end + timeout }
    }

    /// Removes and returns the reads that wait for this read index.
    pub(crate) fn take_pending_reads(&mut self, id: u64) -> Option<ReadBatch> {
        self.pending_reads.remove(&id)
    }

    /// Ends all reads of a batch with an error.
    pub(crate) fn refuse_reads(&mut self, mut batch: ReadBatch, error: Error) {
        for waiter in batch.waiters.drain(..) {
            let error = match (&waiter.op, error) {
                // If a read for a lease times out, the client is told that there is no leader.
                (
                    ReadOp::LeaseTimeToLive { .. } | ReadOp::LeaseRenew(_) | ReadOp::LeaseCheck(_),
                    Error::Timeout,
                ) => Error::NoLeader,
                _ => error,
            };
            self.durations.record_read_failed(&waiter.op, self.now - waiter.call.begun);
            self.record_failed_read(&waiter, &batch.arena, &error.into());
            let request = waiter.range_request(&batch.arena).map(KeptMessage::copy_of);
            self.failures.push((waiter.call.key, error.into(), request));
        }
        for page in batch.pages.drain(..) {
            let _ = page.send(Err(error));
        }
        self.recycle(batch);
    }

    /// Keeps the memory of a served batch for a later one.
    pub(crate) fn recycle(&mut self, mut batch: ReadBatch) {
        const SPARES_MAX: usize = 8;
        const ARENA_MAX: usize = 1 << 20;
        if self.spare_reads.len() < SPARES_MAX && batch.arena.capacity() <= ARENA_MAX {
            batch.arena.clear();
            batch.waiters.clear();
            batch.has_leases = false;
            self.spare_reads.push(batch);
        }
    }
}
