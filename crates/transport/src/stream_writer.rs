//! The sending side of a stream: the peer has requested it, and the body of the response carries
//! the messages.
//!
//! The thread that sends messages also writes them to the connection, so no other thread has to
//! wake. The stream's task writes what that thread leaves, sends link heartbeats, and notices the
//! end of the connection.
//!
//! A thread that writes takes the [`ChunkWriter`] out of the stream's state, and puts it back
//! afterwards. So no lock of the stream is held during a write or a call of the owner, and a thread
//! that finds the writer gone just leaves its messages in the queue.
//!
//! A proxy may half-close the connection after the request, and keep reading. Only a write
//! distinguishes that from a fully closed connection, so the task then sends link heartbeats, at
//! once and then with exponential backoff.

mod chunk_writer;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use raft::Message;
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, Sleep, sleep_until};
use tracing::{info, warn};

use self::chunk_writer::ChunkWriter;
use crate::codec::link_heartbeat;
use crate::config::DEFAULT_IO_TIMEOUT;
use crate::event::Event;
use crate::hex;
use crate::io::WriteTimeoutIo;
use crate::peer::Peer;
use crate::shared::Shared;
use crate::status::Failure;

/// The maximum number of messages that wait for a stream.
pub const STREAM_MESSAGES_MAX: usize = 4096;

/// An empty queue keeps capacity for this many messages.
const RETAINED_CAPACITY: usize = 256;

/// A half-closed stream that has accepted writes for this long is assumed to have a reader.
const HALF_CLOSE_PROBE_PERIOD: Duration = DEFAULT_IO_TIMEOUT;
/// The first interval between the link heartbeats that test a half-closed stream.
const PROBE_INTERVAL_MIN: Duration = Duration::from_millis(1);

/// The two kinds of streams. Between two members there is one of each kind in each direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamType {
    /// `MsgApp` only, in its own format.
    Append,
    /// All but `MsgApp` and `MsgSnap`.
    Message,
}

impl StreamType {
    /// The name of the stream in etcd's log.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Append => "stream MsgApp v2",
            Self::Message => "stream Message",
        }
    }

    pub(crate) const fn path(self) -> &'static str {
        match self {
            Self::Append => "/raft/stream/msgapp",
            Self::Message => "/raft/stream/message",
        }
    }
}

/// A peer's request for a stream that was accepted.
#[derive(Debug)]
pub(crate) struct StreamRequest {
    pub(crate) peer: Arc<Peer>,
    pub(crate) stream: StreamType,
    /// The response headers.
    pub(crate) head: Vec<u8>,
    /// False for HTTP/1.0, in which a body ends with its connection.
    pub(crate) is_chunked: bool,
}

impl StreamRequest {
    /// Responds to the request, and serves the stream until it ends. A stream of the same kind that
    /// is still open is closed.
    pub(crate) async fn serve(self, connection: WriteTimeoutIo) -> io::Result<()> {
        let task = Task::attach(self, connection);
        let mut heartbeat =
            pin!(sleep_until(task.peer.shared().heartbeat_schedule.after(Instant::now())));
        poll_fn(|cx| task.poll(cx, heartbeat.as_mut())).await
    }
}

/// What became of a message.
pub(crate) enum SendOutcome {
    Queued,
    /// The queue is full.
    Full,
    /// The peer does not have the stream open.
    NotAttached(Message),
}

/// Takes the messages for one kind of stream, while the peer has such a stream open.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    writer_state: Mutex<WriterState>,
    /// Whether a message was queued since the last [`Writer::flush`].
    is_dirty: AtomicBool,
}

#[derive(Debug, Default)]
struct WriterState {
    attached: Option<Arc<Stream>>,
    is_finished: bool,
}

impl Writer {
    /// Queues a message. [`Writer::flush`] must follow.
    pub(crate) fn send(&self, message: Message) -> SendOutcome {
        let writer_state = self.writer_state.lock();
        let Some(stream) = &writer_state.attached else { return SendOutcome::NotAttached(message) };
        let mut state = stream.0.lock();
        if state.messages.len() >= STREAM_MESSAGES_MAX {
            return SendOutcome::Full;
        }
        state.messages.push_back(message);
        self.is_dirty.store(true, Ordering::Release);
        SendOutcome::Queued
    }

    /// Writes one chunk of the queued messages without waiting, and leaves the rest to the stream's
    /// task.
    pub(crate) fn flush(&self, shared: &Shared) {
        if !self.is_dirty.swap(false, Ordering::AcqRel) {
            return;
        }
        let stream = self.writer_state.lock().attached.clone();
        if let Some(stream) = stream {
            stream.flush(shared);
        }
    }

    pub(crate) fn is_attached(&self) -> bool {
        self.writer_state.lock().attached.is_some()
    }

    /// Whether the peer has the stream open, and is not suspected of having closed it.
    pub(crate) fn has_reader(&self) -> bool {
        let writer_state = self.writer_state.lock();
        writer_state
            .attached
            .as_ref()
            .is_some_and(|stream| stream.0.lock().probe_elapsed().is_none())
    }

    /// Ends the stream after the messages in its queue, and any later stream at once. Returns
    /// whether a stream was open.
    pub(crate) fn finish(&self) -> bool {
        let mut writer_state = self.writer_state.lock();
        writer_state.is_finished = true;
        writer_state.attached.take().inspect(|stream| stream.end(CloseMode::Drain)).is_some()
    }

    /// Lets `stream` take the next messages. Returns whether it replaces another stream.
    fn attach(&self, stream: &Arc<Stream>) -> bool {
        let mut writer_state = self.writer_state.lock();
        if writer_state.is_finished {
            stream.end(CloseMode::Drain);
            return false;
        }
        let previous = writer_state.attached.replace(Arc::clone(stream));
        previous.inspect(|previous| previous.end(CloseMode::Abort)).is_some()
    }

    /// Forgets a stream that has ended, unless a new stream has replaced it.
    fn detach(&self, stream: &Arc<Stream>) {
        self.writer_state.lock().attached.take_if(|attached| Arc::ptr_eq(attached, stream));
    }
}

/// How this side ends a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CloseMode {
    /// After the messages in the queue.
    Drain,
    /// Without the messages in the queue.
    Abort,
}

/// One open stream, shared by its task and the threads that send.
#[derive(Debug)]
struct Stream(Mutex<State>);

#[derive(Debug)]
struct State {
    messages: VecDeque<Message>,
    close_mode: Option<CloseMode>,
    /// `None` while a thread uses it.
    chunk_writer: Option<Box<ChunkWriter>>,
    task_waker: Waker,
    /// Whether the task has found the chunk writer in use, and waits for it.
    is_task_waiting: bool,
    /// When the peer half-closed the connection.
    half_closed_at: Option<Instant>,
}

impl State {
    /// How long the stream has been probed since the peer half-closed it; `None` if it is not being
    /// probed.
    fn probe_elapsed(&self) -> Option<Duration> {
        self.half_closed_at.map(|at| at.elapsed()).filter(|time| *time < HALF_CLOSE_PROBE_PERIOD)
    }
}

impl Stream {
    fn end(&self, mode: CloseMode) {
        let mut state = self.0.lock();
        state.close_mode = Some(mode);
        state.task_waker.wake_by_ref();
    }

    fn flush(&self, shared: &Shared) {
        let mut state = self.0.lock();
        // The task already waits for a writer that is not idle.
        let Some(mut chunk_writer) =
            state.chunk_writer.take_if(|chunk_writer| chunk_writer.is_idle())
        else {
            return;
        };
        let count = state.messages.len();
        drop(state);
        self.fill(&mut chunk_writer, shared, count, |message| {
            message.encoded_len() <= knobs::PEER_STREAM_CHUNK_BYTES.get()
        });
        // A full send buffer starts the write timeout, which needs the runtime.
        let _runtime = shared.handle.enter();
        // If the caller is a task, tokio's cooperative scheduling budget must not defer the write.
        let write = unconstrained(poll_fn(|cx| {
            chunk_writer.write(cx);
            Poll::Ready(())
        }));
        let _ = pin!(write).poll(&mut Context::from_waker(Waker::noop()));
        let is_unfinished = !chunk_writer.is_idle();
        self.return_writer(chunk_writer, is_unfinished);
    }

    /// Builds a chunk from the first `count` messages, or as many of them as fit. It ends before a
    /// message that `accepts` rejects.
    ///
    /// The messages are counted before the handshake metadata is read, so none is sent with
    /// metadata older than itself.
    fn fill(
        &self,
        chunk_writer: &mut ChunkWriter,
        shared: &Shared,
        count: usize,
        accepts: fn(&Message) -> bool,
    ) {
        for index in 0..count {
            let Some(message) = self.pop_if(accepts) else { break };
            if index == 0 {
                chunk_writer.push_handshake_metadata(shared.owner.introduction());
            }
            chunk_writer.push(&message);
            if chunk_writer.chunk_len() >= knobs::PEER_STREAM_CHUNK_BYTES.get() {
                break;
            }
        }
        chunk_writer.finish_chunk();
    }

    fn pop_if(&self, accepts: fn(&Message) -> bool) -> Option<Message> {
        let messages = &mut self.0.lock().messages;
        if accepts(messages.front()?) { messages.pop_front() } else { None }
    }

    /// Puts the writer back, and wakes the task if there is work for it or `needs_task` is set.
    fn return_writer(&self, chunk_writer: Box<ChunkWriter>, needs_task: bool) {
        let mut state = self.0.lock();
        let has_work =
            chunk_writer.is_idle() && (!state.messages.is_empty() || state.close_mode.is_some());
        state.chunk_writer = Some(chunk_writer);
        if state.messages.is_empty() {
            state.messages.shrink_to(RETAINED_CAPACITY);
        }
        let was_task_waiting = std::mem::take(&mut state.is_task_waiting);
        if was_task_waiting || has_work || needs_task {
            let task = state.task_waker.clone();
            drop(state);
            task.wake();
        }
    }
}

/// The task's side of a stream. Reports the end of the stream when it is dropped.
#[derive(Debug)]
struct Task {
    peer: Arc<Peer>,
    kind: StreamType,
    stream: Arc<Stream>,
}

impl Task {
    fn attach(request: StreamRequest, connection: WriteTimeoutIo) -> Self {
        let StreamRequest { peer, stream: kind, head, is_chunked } = request;
        let local = hex(peer.local_id());
        let remote = hex(peer.id);
        let sent_bytes = peer.metrics().peer_sent_bytes_total.with_label_values(&[&remote]);
        let stream = Arc::new(Stream(Mutex::new(State {
            messages: VecDeque::new(),
            close_mode: None,
            chunk_writer: Some(Box::new(ChunkWriter::new(
                connection, kind, head, is_chunked, sent_bytes,
            ))),
            task_waker: Waker::noop().clone(),
            is_task_waiting: false,
            half_closed_at: None,
        })));
        if peer.writer(kind).attach(&stream) {
            warn!(
                "stream-writer-type" = kind.name(),
                "local-member-id" = local,
                "remote-peer-id" = remote,
                "closed TCP streaming connection with remote peer"
            );
        }
        info!(from = local, to = remote, "stream-type" = kind.name(), "set message encoder");
        info!(
            "stream-writer-type" = kind.name(),
            "local-member-id" = local,
            "remote-peer-id" = remote,
            "established TCP streaming connection with remote peer"
        );
        peer.status.activate();
        Self { peer, kind, stream }
    }

    /// Writes at most one chunk, so that the other tasks of the thread are not starved.
    fn poll(&self, cx: &mut Context<'_>, mut heartbeat: Pin<&mut Sleep>) -> Poll<io::Result<()>> {
        let mut state = self.stream.0.lock();
        state.task_waker.clone_from(cx.waker());
        let Some(mut chunk_writer) = state.chunk_writer.take() else {
            state.is_task_waiting = true;
            return Poll::Pending;
        };
        let count = state.messages.len();
        let close_mode = state.close_mode;
        let probe_elapsed = state.probe_elapsed();
        drop(state);
        let needs_heartbeat =
            self.poll_heartbeat(cx, heartbeat.as_mut(), chunk_writer.written_at(), probe_elapsed);
        if chunk_writer.is_idle() {
            match (close_mode, count) {
                (Some(CloseMode::Abort), _) | (Some(CloseMode::Drain), 0) => chunk_writer.close(),
                (None, 0) if needs_heartbeat => {
                    chunk_writer.push(&link_heartbeat());
                    chunk_writer.finish_chunk();
                }
                _ => self.stream.fill(&mut chunk_writer, self.peer.shared(), count, |_| true),
            }
        }
        chunk_writer.write(cx);
        let was_half_closed = chunk_writer.is_half_closed();
        let end = chunk_writer.poll_end(cx);
        if chunk_writer.is_half_closed() && !was_half_closed {
            // The writer has asked for another poll, which finds the timer due.
            let now = Instant::now();
            self.stream.0.lock().half_closed_at = Some(now);
            heartbeat.reset(now);
            self.peer.report_if_gone();
        }
        if end.is_pending() {
            self.stream.return_writer(chunk_writer, false);
        }
        end
    }

    /// Whether a link heartbeat is due. It is skipped if the stream is then idle for at most half
    /// of the peer's read timeout, which may be shorter than this member's, but is never below the
    /// default in etcd.
    // DIFF(etcd): etcd sends each one.
    fn poll_heartbeat(
        &self,
        cx: &mut Context<'_>,
        mut timer: Pin<&mut Sleep>,
        written_at: Instant,
        probe_elapsed: Option<Duration>,
    ) -> bool {
        let mut is_due = false;
        while timer.as_mut().poll(cx).is_ready() {
            let now = Instant::now();
            let next_heartbeat = self.peer.shared().heartbeat_schedule.after(now);
            let next_probe = probe_elapsed.map(|time| now + time.max(PROBE_INTERVAL_MIN));
            timer.as_mut().reset(
                next_probe.map_or(next_heartbeat, |next_probe| next_probe.min(next_heartbeat)),
            );
            let idle_max = self.peer.config().read_timeout.min(DEFAULT_IO_TIMEOUT) / 2;
            is_due = next_probe.is_some() || next_heartbeat.duration_since(written_at) > idle_max;
        }
        is_due
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.peer.writer(self.kind).detach(&self.stream);
        let state = self.stream.0.lock();
        let is_lost = state.close_mode.is_none();
        let has_unsent = !state.messages.is_empty();
        drop(state);
        if has_unsent || is_lost {
            self.peer.shared().report(Event::Unreachable(self.peer.id));
        }
        if !is_lost {
            return;
        }
        let failure = Failure { source: self.kind.name(), action: "write" };
        self.peer.status.deactivate(failure, &"connection closed");
        self.peer.report_if_gone();
        let to = hex(self.peer.id);
        self.peer.metrics().peer_sent_failures_total.with_label_values(&[&to]).inc();
        warn!(
            "stream-writer-type" = self.kind.name(),
            "local-member-id" = hex(self.peer.local_id()),
            "remote-peer-id" = to,
            "lost TCP streaming connection with remote peer"
        );
    }
}
