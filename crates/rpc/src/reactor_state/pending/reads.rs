//! Linearizable reads: all reads of an event loop iteration share one read index, and are served
//! when this member has applied it.

use std::ops::Range;
use std::time::Duration;

use api::Error;
use api::etcdserverpb::{LeaseTimeToLiveResponse, TxnRequest};
use api::service::Rpc;
use apply::compatibility::Draft;
use cluster::Version;
use rustc_hash::FxHashMap;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::proposals::Attachment;
use super::{CONSENSUS_QUEUE_FULL, Failure};
use crate::call::CallInfo;
use crate::member::pool::Reservation;
use crate::observe::{Observer, ReadOutcome, RetainedMessage};
use crate::task::password::AuthAttempt;
use crate::{Link, Token};

/// The logged cause when a reservation fails.
const READ_MEMORY_FULL: &str = "the reads that wait have reached their limit of memory";

/// What to do once a linearizable read may be served.
#[derive(Debug)]
pub(crate) enum ReadOp {
    /// Serve the `RangeRequest` in the batch's arena.
    Range(Range<usize>),
    /// Serve the `RangeStream` request in the batch's arena.
    RangeStream(Range<usize>),
    Txn(Box<TxnRequest>),
    MemberList,
    /// Check a change against the current members, and propose it.
    MemberChange(Box<raft::ConfChange>, Attachment),
    Downgrade(Downgrade),
    /// Have the apply thread run the compatibility checks for a write.
    Prepare(Box<Draft>, Attachment),
    /// Check again whether the user may renew this lease, for the keep-alive at this position of
    /// its stream.
    LeaseRenew {
        id: i64,
        position: u64,
    },
    /// Check whether the user may see this response of the leader.
    LeaseTimeToLive(Box<LeaseTimeToLiveResponse>),
    /// Check a user's password.
    Authenticate(Box<AuthAttempt>),
    /// Handle the request in the batch's arena again: this member did not know its token the first
    /// time, or its RBAC state may have been stale.
    Retry(Range<usize>),
    /// The same for a request that is also handled if the member loses its leader or stalls.
    Rescue(Range<usize>),
    /// Continue the requests of the watch stream that has this ID at the watch hub. If the read
    /// fails, it is repeated, because an error would end the stream's watchers.
    Watch(u64),
}

impl ReadOp {
    #[inline]
    fn is_for_lease(&self) -> bool {
        matches!(self, Self::LeaseRenew { .. } | Self::LeaseTimeToLive(_))
    }
}

/// A well-formed request of the method `Downgrade`, with the target version.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Downgrade {
    Validate(Version),
    Enable(Version),
    Cancel,
}

/// An RPC that waits for a read index.
#[derive(Debug)]
pub(crate) struct PendingRead {
    pub(crate) call: CallInfo,
    pub(crate) op: ReadOp,
}

impl PendingRead {
    /// Whether it only precedes a write. That must not wait for its client to read, because other
    /// writes wait for its quota reservation.
    pub(crate) fn precedes_write(&self) -> bool {
        matches!(self.op, ReadOp::Prepare(..))
    }

    /// The request in the batch's arena, if the RPC is a `Range`.
    #[inline]
    pub(crate) fn range_request<'a>(&self, arena: &'a [u8]) -> Option<&'a [u8]> {
        match &self.op {
            ReadOp::Range(range) | ReadOp::Retry(range) if self.call.rpc == Rpc::KvRange => {
                arena.get(range.clone())
            }
            _ => None,
        }
    }

    /// Copies the request out of the batch's arena, so that the read can wait longer than the
    /// batch.
    pub(crate) fn detach(mut self, arena: &[u8]) -> (Self, Vec<u8>) {
        let (ReadOp::Range(range)
        | ReadOp::RangeStream(range)
        | ReadOp::Retry(range)
        | ReadOp::Rescue(range)) = &mut self.op
        else {
            return (self, Vec::new());
        };
        let request = arena.get(range.clone()).unwrap_or_default().to_vec();
        *range = 0..request.len();
        (self, request)
    }

    /// Reports that the read will not be served.
    fn report_failure(
        &self,
        arena: &[u8],
        read_outcome: ReadOutcome,
        error: Error,
        observer: &mut Observer,
    ) {
        let status = &error.into();
        match &self.op {
            ReadOp::Range(range) => {
                let request = arena.get(range.clone()).unwrap_or_default();
                observer.end_range(&self.call, request, read_outcome, Err(status));
            }
            ReadOp::Txn(request) => {
                observer.end_read_only_txn(&self.call, request, read_outcome, Err(status))
            }
            _ => {}
        }
    }
}

/// The linearizable reads of an event loop iteration, which share one read index.
#[derive(Debug, Default)]
pub(crate) struct ReadBatch {
    /// The requests' bytes, one after another.
    pub(crate) arena: Vec<u8>,
    pub(crate) waiters: Vec<PendingRead>,
    /// HTTP requests that only need to know that a linearizable read can be served.
    pub(crate) http_waiters: Vec<oneshot::Sender<Result<(), Error>>>,
    /// Whether reads for leases are among them. Such a batch does not get the longer timeout of
    /// reads that come while others wait.
    has_lease_reads: bool,
    deadline: Option<Instant>,
    /// The memory of the small requests and of the waiters, which is reserved when the batch is
    /// complete.
    small_request_bytes: usize,
    /// The reads outlast calls that end early, so the limit on open calls does not bound them.
    reservations: Vec<Reservation>,
}

/// Tracks a reactor's linearizable reads until their read index arrives.
#[derive(Debug)]
pub(crate) struct Reads {
    /// The reads of this iteration.
    batch: ReadBatch,
    /// The ID under which the read index for `batch` is going to be requested.
    batch_id: Token,
    /// The batches that wait for their read index, by their IDs.
    in_flight_batches: FxHashMap<u64, ReadBatch>,
    /// When the current round of reads times out; see [`Reads::next_deadline`].
    read_round_deadline: Instant,
    /// Served batches, whose memory is used again.
    free_batches: Vec<ReadBatch>,
    /// The calls and IDs of the watch streams whose read has failed, until the next tick.
    failed_watches: Vec<(CallInfo, u64)>,
}

impl Reads {
    pub(super) fn new(reactor: u8, now: Instant) -> Self {
        Self {
            batch: ReadBatch::default(),
            batch_id: Token::start(reactor).next(),
            in_flight_batches: FxHashMap::default(),
            read_round_deadline: now,
            free_batches: Vec::new(),
            failed_watches: Vec::new(),
        }
    }

    /// Adds a read to the iteration's batch.
    #[inline]
    pub(crate) fn add(&mut self, call: &CallInfo, op: ReadOp) {
        self.batch.has_lease_reads |= op.is_for_lease();
        self.batch.waiters.push(PendingRead { call: *call, op });
        self.batch.small_request_bytes += size_of::<PendingRead>();
    }

    /// Counts the memory of a request that is about to join the iteration's batch. The last quarter
    /// of the limit is for small ones.
    #[inline]
    pub(crate) fn reserve(
        &mut self,
        bytes: usize,
        link: &Link,
        observer: &mut Observer,
    ) -> Result<(), Error> {
        if bytes <= knobs::SMALL_READ_BYTES_MAX.get() {
            self.batch.small_request_bytes += bytes;
            return Ok(());
        }
        let memory_limit = link.limits.proposal_bytes_max;
        let memory = link.state.reads_memory.reserve(bytes, memory_limit - memory_limit / 4);
        self.batch
            .reservations
            .push(memory.ok_or_else(|| observer.too_many_requests(READ_MEMORY_FULL))?);
        Ok(())
    }

    /// Adds an HTTP request to the iteration's batch.
    pub(crate) fn add_http_read(&mut self, sender: oneshot::Sender<Result<(), Error>>) {
        self.batch.http_waiters.push(sender);
    }

    /// Copies a request into the arena of the iteration's batch, and returns its part of that.
    #[inline]
    pub(crate) fn copy_request(&mut self, request: &[u8]) -> Range<usize> {
        let start = self.batch.arena.len();
        self.batch.arena.extend_from_slice(request);
        start..self.batch.arena.len()
    }

    /// The ID of the iteration's batch.
    pub(crate) fn batch_id(&self) -> u64 {
        self.batch_id.0
    }

    /// The arena of a batch that was not served yet.
    pub(super) fn arena(&self, id: u64) -> Option<&[u8]> {
        let batch =
            if id == self.batch_id() { &self.batch } else { self.in_flight_batches.get(&id)? };
        Some(&batch.arena)
    }

    pub(super) fn batch_len(&self) -> usize {
        self.batch.waiters.len() + self.batch.http_waiters.len()
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.in_flight_batches.is_empty() || !self.failed_watches.is_empty()
    }

    /// Repeats the failed reads of the watch streams that are still open.
    pub(super) fn retry_watches(&mut self, is_open: impl Fn(u64) -> bool) {
        for (call, stream) in std::mem::take(&mut self.failed_watches) {
            if is_open(stream) {
                self.add(&call, ReadOp::Watch(stream));
            }
        }
    }

    /// Requests a read index from consensus for the iteration's reads.
    pub(super) fn submit(
        &mut self,
        link: &Link,
        now: Instant,
        observer: &mut Observer,
        failures: &mut Vec<Failure>,
    ) {
        let spare = self.free_batches.pop().unwrap_or_default();
        let mut batch = std::mem::replace(&mut self.batch, spare);
        let id = self.batch_id();
        self.batch_id.advance();
        let timeout = link.limits.request_timeout();
        batch.deadline = Some(self.next_deadline(batch.has_lease_reads, timeout, now));
        // A reactor with no other pending reads skips memory accounting, so a single read pays
        // nothing for it.
        if !self.in_flight_batches.is_empty() {
            let memory_limit = link.limits.proposal_bytes_max;
            let Some(memory) =
                link.state.reads_memory.reserve(batch.small_request_bytes, memory_limit)
            else {
                let error = observer.too_many_requests(READ_MEMORY_FULL);
                return self.reject(batch, error, observer, failures);
            };
            batch.reservations.push(memory);
        }
        match link.send_to_consensus(replica::Event::Read { id }) {
            Ok(()) => drop(self.in_flight_batches.insert(id, batch)),
            Err(error) => {
                let error = observer.log_overload(error, CONSENSUS_QUEUE_FULL);
                self.reject(batch, error, observer, failures);
            }
        }
    }

    /// The deadline for reads that are submitted now. As in etcd, reads that arrive while others
    /// are pending form the next round, whose timeout starts when that of the current round
    /// expires. A batch with lease reads does not wait for the next round.
    fn next_deadline(&mut self, has_lease_reads: bool, timeout: Duration, now: Instant) -> Instant {
        if self.in_flight_batches.is_empty() {
            self.read_round_deadline = now + timeout;
            return self.read_round_deadline;
        }
        while self.read_round_deadline <= now {
            self.read_round_deadline += timeout;
        }
        if has_lease_reads { now + timeout } else { self.read_round_deadline + timeout }
    }

    /// Removes and returns the reads that wait for this read index.
    pub(crate) fn take(&mut self, id: u64) -> Option<ReadBatch> {
        self.in_flight_batches.remove(&id)
    }

    /// Removes and returns the reads of the kind [`ReadOp::Rescue`], each with its request.
    pub(crate) fn take_rescues(&mut self) -> Vec<(PendingRead, Vec<u8>)> {
        let mut rescues = Vec::new();
        for ReadBatch { arena, waiters, .. } in self.in_flight_batches.values_mut() {
            let reads = waiters.extract_if(.., |read| matches!(read.op, ReadOp::Rescue(_)));
            rescues.extend(reads.map(|read| read.detach(arena)));
        }
        rescues
    }

    /// Fails all reads of a batch.
    pub(super) fn reject(
        &mut self,
        mut batch: ReadBatch,
        error: Error,
        observer: &mut Observer,
        failures: &mut Vec<Failure>,
    ) {
        for read in batch.waiters.drain(..) {
            if let ReadOp::Watch(stream) = read.op
                && error != Error::Stopped
            {
                self.failed_watches.push((read.call, stream));
                continue;
            }
            // If a read for a lease times out, the client is told that there is no leader.
            let is_leaderless = error == Error::Timeout && read.op.is_for_lease();
            let error = if is_leaderless { Error::NoLeader } else { error };
            read.report_failure(&batch.arena, ReadOutcome::Rejected, error, observer);
            let request = read.range_request(&batch.arena).map(RetainedMessage::copy_of);
            failures.push(Failure::new(read.call.key, error, request));
        }
        for sender in batch.http_waiters.drain(..) {
            let _ = sender.send(Err(error));
        }
        self.recycle(batch);
    }

    /// Fails the batches that have timed out, and the reads whose clients have stopped waiting.
    pub(super) fn expire(
        &mut self,
        now: Instant,
        observer: &mut Observer,
        failures: &mut Vec<Failure>,
    ) {
        let expired: Vec<(u64, ReadBatch)> = self
            .in_flight_batches
            .extract_if(|_, batch| batch.deadline.is_some_and(|deadline| deadline <= now))
            .collect();
        for (_, batch) in expired {
            self.reject(batch, Error::Timeout, observer, failures);
        }
        let error = Error::ContextDeadlineExceeded;
        for batch in self.in_flight_batches.values_mut() {
            for read in batch.waiters.extract_if(.., |read| read.call.is_expired(now)) {
                read.report_failure(&batch.arena, ReadOutcome::Expired, error, observer);
                failures.push(Failure::new(read.call.key, error, None));
            }
        }
    }

    /// Keeps the memory of a served batch for a later one.
    pub(crate) fn recycle(&mut self, mut batch: ReadBatch) {
        const FREE_BATCHES_MAX: usize = 8;
        const ARENA_MAX: usize = 1 << 20;
        if self.free_batches.len() < FREE_BATCHES_MAX && batch.arena.capacity() <= ARENA_MAX {
            batch.arena.clear();
            batch.waiters.clear();
            batch.has_lease_reads = false;
            batch.small_request_bytes = 0;
            batch.reservations.clear();
            self.free_batches.push(batch);
        }
    }
}
