//! Work beside the turns of a core, on its tasks and worker threads, and the messages with which it reports back.

pub(crate) mod claim;
pub(crate) mod internal_client;
pub(crate) mod page_part;
pub(crate) mod password;
pub(crate) mod snapshot;

use std::cell::Cell;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api::{Code, Error, Status};
use bytes::Bytes;
use http2::Account;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::Port;
use crate::call::{CallInfo, CallKey, ConnectionKey};
use crate::message::Frame;
use crate::transport::Transport;
use claim::ClaimReport;
use internal_client::{InternalCallCommand, InternalClient};
use page_part::PagePart;
use password::PasswordResult;
use snapshot::SnapshotCursor;

/// How the tasks and worker threads of a core reach it.
#[derive(Debug)]
pub(crate) struct Tasks {
    pub(crate) to_core: mpsc::UnboundedSender<TaskMessage>,
    pub(crate) client: InternalClient,
}

impl Tasks {
    /// Returns also the core's end of the queue.
    pub(crate) fn new() -> (Self, mpsc::UnboundedReceiver<TaskMessage>) {
        let (to_core, messages) = mpsc::unbounded_channel();
        let client = InternalClient::new(to_core.clone());
        (Self { to_core, client }, messages)
    }
}

/// Takes the content of an [`apply::Answer::LeasedKeys`].
pub(crate) type LeasedKeysSender = oneshot::Sender<Vec<(i64, Bytes)>>;

/// What tasks and worker threads of this core's runtime send to it.
#[derive(Debug)]
pub(crate) enum TaskMessage {
    /// An HTTP page needs a linearizable read.
    PageRead(oneshot::Sender<Result<(), Error>>),
    /// An HTTP page needs the keys with a lease that follow this one.
    LeasedKeys(Option<(i64, Bytes)>, LeasedKeysSender),
    /// Another thread has computed the response of a unary call.
    WorkerResult(WorkerResult),
    /// A range has proved large in its [trial](Job::start_trial). The request comes with it.
    LargeRange(CallInfo, Bytes),
    /// Another thread has hashed or compared a password.
    Password(Box<PasswordResult>),
    /// Another thread has read more of a snapshot.
    Snapshot(CallKey, Result<Box<SnapshotCursor>, Status>),
    /// A task has finished a unary call. The frame holds the response.
    TaskResult(CallKey, Result<Frame, Status>),
    /// A task has responses for a stream.
    StreamReady(CallKey),
    /// A task makes an internal call, or continues one.
    InternalCall(InternalCallCommand),
    /// A client has completed the TLS handshake.
    Secured(Transport, Port),
    /// A task that answers a page request over HTTP/2 has made progress.
    PagePart(ConnectionKey, PagePart),
    /// A task holds more or less memory for an HTTP client.
    Claim(ClaimReport),
}

/// The result of a call that another thread has worked on.
#[derive(Debug)]
pub(crate) struct WorkerResult {
    pub(crate) call: CallInfo,
    /// The request if it is a Range, for the log; empty for other calls.
    pub(crate) request: Bytes,
    pub(crate) took: Duration,
    /// The frame holds the response.
    pub(crate) result: Result<Frame, Status>,
}

/// Cancels a task when its call ends: the call owns this, and the task gets [`Cancelled`].
#[derive(Debug)]
pub(crate) struct CancelOnDrop(#[expect(dead_code, reason = "held only for its `Drop`")] Sender);

type Sender = oneshot::Sender<Infallible>;

impl CancelOnDrop {
    /// Creates the guard and what it signals.
    pub(crate) fn new() -> (Self, Cancelled) {
        let (sender, receiver) = oneshot::channel();
        (Self(sender), Cancelled(receiver))
    }
}

/// Tells a task that the owner of the [`CancelOnDrop`] has dropped it.
#[derive(Debug)]
pub(crate) struct Cancelled(oneshot::Receiver<Infallible>);

impl Cancelled {
    /// Waits until the call has ended.
    pub(crate) async fn wait(&mut self) {
        let _ = (&mut self.0).await;
    }
}

/// Cancels work on another thread when its call ends: dropping this sets a flag that the work checks.
#[derive(Debug, Default)]
pub(crate) struct CancelFlag(Arc<AtomicBool>);

impl CancelFlag {
    /// Creates the guard and the flag that it sets.
    pub(crate) fn new() -> (Self, Arc<AtomicBool>) {
        let flag = Self::default();
        let is_cancelled = Arc::clone(&flag.0);
        (flag, is_cancelled)
    }
}

impl Drop for CancelFlag {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The status with which work ends early because its call has ended. No client sees it.
pub(crate) fn cancelled() -> Status {
    Status::fixed(Code::Canceled, "context canceled")
}

/// Work for a worker thread that has not started.
pub(crate) struct Job {
    /// Takes the most bytes that the response may have.
    work: Box<dyn FnOnce(usize) + Send>,
    /// The size of the request that the job holds.
    pub(crate) request_bytes: usize,
    /// Whether the response has proved large, so that a trial is of no use.
    pub(crate) is_large: bool,
}

impl Job {
    pub(crate) fn start(self) {
        tokio::task::spawn_blocking(move || (self.work)(usize::MAX));
    }

    /// Starts the job with room only for a small response. A range that needs more ends with [`TaskMessage::LargeRange`];
    /// the responses of all other jobs are small.
    pub(crate) fn start_trial(self) {
        tokio::task::spawn_blocking(move || (self.work)(Account::SMALL_BYTES_MAX));
    }
}

/// Tells a running job whether the rest of its response is still wanted.
#[derive(Debug)]
pub(crate) struct Demand {
    is_cancelled: Arc<AtomicBool>,
    bytes: Cell<usize>,
    bytes_max: usize,
}

impl Demand {
    /// Counts a part of the response, and returns whether there is room for it.
    pub(crate) fn takes(&self, bytes: usize) -> bool {
        self.bytes.set(self.bytes.get() + bytes);
        !self.is_exceeded()
    }

    /// Whether the call has ended, or the response has proved too large.
    pub(crate) fn is_over(&self) -> bool {
        self.is_cancelled.load(Ordering::Relaxed) || self.is_exceeded()
    }

    fn is_exceeded(&self) -> bool {
        self.bytes.get() > self.bytes_max
    }
}

impl std::fmt::Debug for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Job")
    }
}

/// Prepares to compute a response on a worker thread. When the [`Demand`] is over, `job` should return
/// [`cancelled`]. It does not start at all if the call ends while the job still waits for a thread.
pub(crate) fn job(
    to_core: mpsc::UnboundedSender<TaskMessage>,
    call: CallInfo,
    request: Bytes,
    job: impl FnOnce(&mut Frame, &Demand) -> Result<(), Status> + Send + 'static,
) -> (CancelFlag, Job) {
    let (flag, is_cancelled) = CancelFlag::new();
    let request_bytes = request.len();
    let work = Box::new(move |bytes_max| {
        let begun = Instant::now();
        let demand = Demand { is_cancelled, bytes: Cell::new(0), bytes_max };
        let mut frame = Frame::default();
        let result = if demand.is_over() { Err(cancelled()) } else { job(&mut frame, &demand) };
        let message = if demand.is_exceeded() || frame.message_len() > bytes_max {
            TaskMessage::LargeRange(call, request)
        } else {
            let took = begun.elapsed();
            let result = result.map(|()| frame);
            TaskMessage::WorkerResult(WorkerResult { call, request, took, result })
        };
        // The core may be gone.
        let _ = to_core.send(message);
    });
    (flag, Job { work, request_bytes, is_large: false })
}

#[cfg(test)]
mod tests {
    use api::service::Rpc;
    use grpc::server::Head;
    use http2::StreamId;
    use tokio::runtime::Builder;

    use super::*;
    use crate::call::users::CredentialsId;

    /// Runs a test on a runtime with one worker thread.
    fn run(test: impl Future<Output = ()>) {
        let mut builder = Builder::new_current_thread();
        builder.max_blocking_threads(1).build().expect("a runtime").block_on(test);
    }

    fn call(stream: u32) -> CallInfo {
        let connection = ConnectionKey { index: 0, generation: 0 };
        let key = CallKey { connection, stream: StreamId(stream) };
        CallInfo::new(key, &Head::new(Rpc::KvRange), CredentialsId::NONE, Instant::now())
    }

    fn start(
        to_core: &mpsc::UnboundedSender<TaskMessage>,
        stream: u32,
        work: impl FnOnce(&mut Frame, &Demand) -> Result<(), Status> + Send + 'static,
    ) -> CancelFlag {
        let (flag, job) = job(to_core.clone(), call(stream), Bytes::new(), work);
        job.start();
        flag
    }

    /// Waits for the next result. Returns the call's stream id, and whether the work succeeded.
    async fn outcome(worked: &mut mpsc::UnboundedReceiver<TaskMessage>) -> (u32, bool) {
        match worked.recv().await.expect("an outcome") {
            TaskMessage::WorkerResult(WorkerResult { call, result, .. }) => {
                (call.key.stream.0, result.is_ok())
            }
            other => panic!("unexpected {other:?}"),
        }
    }

    /// Starts work that signals when it has begun, and ends when it is told to.
    fn long(
        to_core: &mpsc::UnboundedSender<TaskMessage>,
    ) -> (CancelFlag, oneshot::Receiver<()>, oneshot::Sender<()>) {
        let (begin, has_begun) = oneshot::channel();
        let (end, may_end) = oneshot::channel();
        let flag = start(to_core, 1, move |_, demand| {
            assert!(!demand.is_over());
            begin.send(()).expect("the test waits");
            may_end.blocking_recv().expect("the test goes on");
            if demand.is_over() { Err(cancelled()) } else { Ok(()) }
        });
        (flag, has_begun, end)
    }

    #[test]
    fn work_learns_that_its_call_is_over() {
        run(async {
            let (to_core, mut worked) = mpsc::unbounded_channel();
            for is_cancelled in [false, true] {
                let (flag, has_begun, end) = long(&to_core);
                has_begun.await.expect("begun");
                let kept = (!is_cancelled).then_some(flag);
                end.send(()).expect("it waits");
                assert_eq!(outcome(&mut worked).await, (1, !is_cancelled));
                drop(kept);
            }
        });
    }

    #[test]
    fn a_trial_is_judged_by_its_whole_message() {
        run(async {
            let (to_core, mut worked) = mpsc::unbounded_channel();
            // The second row is within the limit, but not with its tag, its length and the header.
            for (spare, is_large) in [(100, false), (0, true)] {
                let row = vec![0; Account::SMALL_BYTES_MAX - spare];
                let (_flag, job) =
                    job(to_core.clone(), call(1), Bytes::new(), move |frame, demand| {
                        assert!(demand.takes(row.len()));
                        frame.begin();
                        frame.row(2, &mvcc::Row::Made(&row));
                        let header = api::etcdserverpb::ResponseHeader::default();
                        frame.finish(&header).expect("a small message");
                        Ok(())
                    });
                job.start_trial();
                let message = worked.recv().await.expect("an outcome");
                assert_eq!(matches!(message, TaskMessage::LargeRange(..)), is_large);
            }
        });
    }

    #[test]
    fn work_does_not_begin_when_its_call_is_over() {
        run(async {
            let (to_core, mut worked) = mpsc::unbounded_channel();
            let (_first, has_begun, end) = long(&to_core);
            has_begun.await.expect("begun");
            drop(start(&to_core, 3, |_, _| panic!("nobody wants it")));
            let _last = start(&to_core, 5, |_, _| Ok(()));
            end.send(()).expect("it waits");
            for expected in [(1, true), (3, false), (5, true)] {
                assert_eq!(outcome(&mut worked).await, expected);
            }
        });
    }
}
