//! Jobs compute the responses of unary calls on worker threads.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use api::Status;
use bytes::Bytes;
use http2::Account;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::{CancelFlag, Cancellation, TaskMessage, WorkerResult, cancelled};
use crate::RangeMemory;
use crate::call::CallInfo;
use crate::member::range_memory::RangeReservation;
use crate::message::Frame;

/// Work for a worker thread that has not started.
pub(crate) struct Job {
    work: Box<dyn FnOnce(Result<ResponseBudget, Status>) + Send>,
    cancellation: Arc<Cancellation>,
    memory: Option<RangeMemory>,
    /// The size of the request that the job holds.
    pub(crate) request_bytes: usize,
    /// A lower bound on the response size, if the response is known to be large. A speculative read
    /// is then pointless.
    pub(crate) min_response_bytes: Option<usize>,
}

impl Job {
    /// Prepares to compute a response, whose key-value pairs count in `memory`. When the
    /// [`ResponseBudget`] is exhausted, `compute` should return [`cancelled`]. It does not start at
    /// all if the call ends while the job still waits.
    pub(crate) fn new(
        to_reactor: mpsc::UnboundedSender<TaskMessage>,
        call: CallInfo,
        request: Bytes,
        memory: Option<RangeMemory>,
        compute: impl FnOnce(&mut Frame, &ResponseBudget) -> Result<(), Status> + Send + 'static,
    ) -> (CancelFlag, Self) {
        let (flag, cancellation) = CancelFlag::new();
        let request_bytes = request.len();
        let work = Box::new(move |budget: Result<ResponseBudget, Status>| {
            let started_at = Instant::now();
            let outcome = match budget {
                Ok(budget) => budget.run(compute),
                Err(status) => Outcome::Done(Err(status)),
            };
            let message = match outcome {
                Outcome::Done(result) => {
                    let store_time = started_at.elapsed();
                    TaskMessage::WorkerResult(WorkerResult { call, request, store_time, result })
                }
                Outcome::NeedsMemory(bytes) => TaskMessage::LargeResponse { call, request, bytes },
            };
            // The reactor may be gone.
            let _ = to_reactor.send(message);
        });
        (flag, Self { work, cancellation, memory, request_bytes, min_response_bytes: None })
    }

    /// Starts the job. If its response has turned out large, it first waits for the memory.
    pub(crate) fn start(self) {
        let (Some(memory), Some(bytes)) = (self.memory.clone(), self.min_response_bytes) else {
            let reservation = self.memory.as_ref().map(RangeMemory::empty_reservation);
            return self.run(usize::MAX, Ok(reservation));
        };
        tokio::spawn(async move {
            let reservation = tokio::select! {
                reservation = memory.reserve(bytes) => reservation,
                () = self.cancellation.wait() => return,
            };
            self.run(usize::MAX, reservation.map(Some));
        });
    }

    /// Starts the job with capacity only for a small response. A range or transaction that needs
    /// more ends with [`TaskMessage::LargeResponse`]; the responses of all other jobs are small.
    pub(crate) fn start_speculative(self) {
        self.run(Account::SMALL_BYTES_MAX, Ok(None));
    }

    fn run(self, bytes_max: usize, reservation: Result<Option<RangeReservation>, Status>) {
        let Self { work, cancellation, memory, .. } = self;
        let budget = reservation.map(|reservation| ResponseBudget {
            cancellation,
            bytes: Cell::new(0),
            bytes_max,
            memory: if reservation.is_some() { memory } else { None },
            reservation: RefCell::new(reservation),
        });
        spawn_blocking(move || work(budget));
    }
}

impl std::fmt::Debug for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Job")
    }
}

enum Outcome {
    Done(Result<Frame, Status>),
    /// The response needs at least this many bytes, and there was no capacity for them.
    NeedsMemory(usize),
}

/// The size limit and cancellation state of a running job's response.
#[derive(Debug)]
pub(crate) struct ResponseBudget {
    cancellation: Arc<Cancellation>,
    bytes: Cell<usize>,
    /// The size at which a speculative read ends.
    bytes_max: usize,
    /// The memory in which the response counts, if any.
    memory: Option<RangeMemory>,
    /// The response's part of `memory`. Once that has run out, this is `None`, and the job only
    /// measures the rest.
    reservation: RefCell<Option<RangeReservation>>,
}

impl ResponseBudget {
    /// Counts a part of the response, and returns whether there is capacity for it. If not, the job
    /// should drop the earlier parts.
    pub(crate) fn try_reserve(&self, bytes: usize) -> bool {
        let bytes = self.bytes.get() + bytes;
        self.bytes.set(bytes);
        if self.memory.is_none() {
            return bytes <= self.bytes_max;
        }
        let mut reservation = self.reservation.borrow_mut();
        if let Some(current) = reservation.as_mut()
            && (self.check_size().is_err() || !current.grow_to(bytes))
        {
            *reservation = None;
        }
        reservation.is_some()
    }

    /// Whether the RPC has ended, or the response has turned out too large for a speculative read
    /// or for all of the memory.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.cancellation.is_set()
            || self.bytes.get() > self.bytes_max
            || self.check_size().is_err()
    }

    fn check_size(&self) -> Result<(), Status> {
        match &self.memory {
            Some(memory) => memory.check(self.bytes.get()),
            None => Ok(()),
        }
    }

    /// Computes the response, and attaches the memory reservation to it.
    fn run(self, compute: impl FnOnce(&mut Frame, &Self) -> Result<(), Status>) -> Outcome {
        let mut frame = Frame::default();
        let result =
            if self.is_exhausted() { Err(cancelled()) } else { compute(&mut frame, &self) };
        if let Err(status) = self.check_size() {
            return Outcome::Done(Err(status));
        }
        let bytes = self.bytes.get().max(frame.message_len());
        match self.reservation.into_inner() {
            Some(reservation) if frame.len() == 0 => frame.reservation = Some(reservation),
            Some(reservation) => frame.wrap_kv_chunks(|bytes| reservation.distribute_over(bytes)),
            None if self.memory.is_some() || bytes > self.bytes_max => {
                return Outcome::NeedsMemory(bytes);
            }
            None => {}
        }
        Outcome::Done(result.map(|()| frame))
    }
}

#[cfg(test)]
mod tests {
    use api::service::Rpc;
    use grpc::server::Head;
    use http2::StreamId;
    use tokio::runtime::Builder;
    use tokio::sync::oneshot;

    use super::*;
    use crate::call::users::CredentialsId;
    use crate::call::{CallKey, ConnectionKey};

    /// Runs a test on a runtime with one worker thread.
    fn run(test: impl Future<Output = ()>) {
        let mut builder = Builder::new_current_thread();
        let runtime = builder.max_blocking_threads(1).enable_time().build().expect("a runtime");
        runtime.block_on(testkit::in_time("the results of the jobs", test));
    }

    fn call(stream: u32) -> CallInfo {
        let connection = ConnectionKey { index: 0, generation: 0 };
        let key = CallKey { connection, stream: StreamId(stream) };
        CallInfo::new(
            key,
            &Head::new(Rpc::KvRange),
            CredentialsId::NONE,
            crate::call::Flow::default(),
            Instant::now(),
        )
    }

    fn start(
        to_reactor: &mpsc::UnboundedSender<TaskMessage>,
        stream: u32,
        work: impl FnOnce(&mut Frame, &ResponseBudget) -> Result<(), Status> + Send + 'static,
    ) -> CancelFlag {
        let (flag, job) = Job::new(to_reactor.clone(), call(stream), Bytes::new(), None, work);
        job.start();
        flag
    }

    /// Waits for the next result. Returns the call's stream ID, and whether the work succeeded.
    async fn outcome(results: &mut mpsc::UnboundedReceiver<TaskMessage>) -> (u32, bool) {
        match results.recv().await.expect("an outcome") {
            TaskMessage::WorkerResult(WorkerResult { call, result, .. }) => {
                (call.key.stream.0, result.is_ok())
            }
            other => panic!("unexpected {other:?}"),
        }
    }

    /// Starts work that signals when it has started, and ends when it is told to.
    fn start_blocking_job(
        to_reactor: &mpsc::UnboundedSender<TaskMessage>,
    ) -> (CancelFlag, oneshot::Receiver<()>, oneshot::Sender<()>) {
        let (started_tx, has_started) = oneshot::channel();
        let (end, may_end) = oneshot::channel();
        let flag = start(to_reactor, 1, move |_, budget| {
            assert!(!budget.is_exhausted());
            started_tx.send(()).expect("the test waits");
            may_end.blocking_recv().expect("the test goes on");
            if budget.is_exhausted() { Err(cancelled()) } else { Ok(()) }
        });
        (flag, has_started, end)
    }

    #[test]
    fn work_learns_that_its_call_is_over() {
        run(async {
            let (to_reactor, mut results) = mpsc::unbounded_channel();
            for is_cancelled in [false, true] {
                let (flag, has_started, end) = start_blocking_job(&to_reactor);
                has_started.await.expect("begun");
                let retained = (!is_cancelled).then_some(flag);
                end.send(()).expect("it waits");
                assert_eq!(outcome(&mut results).await, (1, !is_cancelled));
                drop(retained);
            }
        });
    }

    #[test]
    fn a_speculative_read_is_limited_by_its_whole_message() {
        run(async {
            let (to_reactor, mut results) = mpsc::unbounded_channel();
            // The second key-value pair is within the limit, but not with its tag, its length and
            // the header.
            for (spare, is_large) in [(100, false), (0, true)] {
                let record = vec![0; Account::SMALL_BYTES_MAX - spare];
                let (_flag, job) = Job::new(
                    to_reactor.clone(),
                    call(1),
                    Bytes::new(),
                    None,
                    move |frame, budget| {
                        assert!(budget.try_reserve(record.len()));
                        frame.start_message();
                        frame.record(2, &mvcc::Record::Made(&record));
                        let header = api::etcdserverpb::ResponseHeader::default();
                        frame.finish(&header).expect("a small message");
                        Ok(())
                    },
                );
                job.start_speculative();
                let message = results.recv().await.expect("an outcome");
                assert_eq!(matches!(message, TaskMessage::LargeResponse { .. }), is_large);
            }
        });
    }

    #[test]
    fn work_does_not_start_after_its_call_has_ended() {
        run(async {
            let (to_reactor, mut results) = mpsc::unbounded_channel();
            let (_first, has_started, end) = start_blocking_job(&to_reactor);
            has_started.await.expect("begun");
            drop(start(&to_reactor, 3, |_, _| panic!("nobody wants it")));
            let _last = start(&to_reactor, 5, |_, _| Ok(()));
            end.send(()).expect("it waits");
            for expected in [(1, true), (3, false), (5, true)] {
                assert_eq!(outcome(&mut results).await, expected);
            }
        });
    }
}
