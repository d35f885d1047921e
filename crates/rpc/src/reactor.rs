//! A reactor: the event loop of one client I/O thread.

mod call_owner;
mod connection;
mod connection_table;
mod handshake;
mod internal_calls;
mod messages;
mod ready;
mod response_writer;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use platform::Yielder;
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep};

use crate::call::ConnectionKey;
use crate::http::endpoints::HttpEndpoints;
use crate::member::shared_load::Reporter;
use crate::reactor_state::{Failure, ReactorState};
use crate::service;
use crate::task::{TaskMessage, Tasks};
use crate::transport::Transport;
use crate::{ConnectionPermit, Handshake, Inbox, Link, Port, ReactorMessage, RequestIds, Socket};
use connection::{Connection, NextAction};
use connection_table::Connections;
use internal_calls::InternalCalls;
use ready::ReadyList;

/// How often deadlines are checked while calls wait for other parts of the member.
const TICK_SHORT: Duration = Duration::from_millis(100);
/// How often deadlines are checked while proposals wait for a leader.
const TICK_LEADERLESS: Duration = Duration::from_millis(10);
/// How often writes in the quota queue are polled. The writes that they wait for may complete on
/// another reactor, which sends no wake-up.
const TICK_QUOTA_WAIT: Duration = Duration::from_millis(1);
/// How often deadlines are checked otherwise. Keep-alive and the deadlines of streams are always
/// checked at this interval.
const TICK_LONG: Duration = Duration::from_secs(1);
/// The maximum number of worker threads for hashes, snapshots and large ranges.
const WORKERS_MAX: usize = 8;

/// One client I/O thread, with its connections and their RPCs.
#[derive(Debug)]
pub struct Reactor {
    link: Link,
    ids: RequestIds,
    inbox: Arc<Inbox>,
}

impl Reactor {
    /// A reactor that takes its sockets and responses from `inbox`; `ids` says which reactor it is.
    #[must_use]
    pub fn new(link: Link, ids: RequestIds, inbox: Arc<Inbox>) -> Self {
        Self { link, ids, inbox }
    }

    /// Serves connections until [`crate::ReactorMessage::Shutdown`] has come and the open calls are
    /// done. Blocks the thread.
    ///
    /// # Errors
    /// If the runtime cannot be created.
    pub fn run(self) -> std::io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_io()
            .enable_time()
            .max_blocking_threads(WORKERS_MAX)
            .build()?;
        runtime.block_on(self.inbox.reactor.clone().run(self.serve()));
        // This aborts HTTP requests and snapshots that are still in flight.
        runtime.shutdown_background();
        Ok(())
    }

    /// Like [`Self::run`], on the caller's single-threaded runtime, which must have I/O and timers
    /// enabled. One poll is one iteration.
    pub async fn serve(self) {
        let mut event_loop = EventLoop::new(self);
        tokio::task::coop::unconstrained(std::future::poll_fn(|cx| event_loop.poll(cx))).await;
        event_loop.abandon_all();
    }
}

/// The state of a running reactor. One poll is one iteration.
struct EventLoop {
    inbox: Arc<Inbox>,
    reactor: ReactorState,
    load_reporter: Reporter,
    connections: Connections,
    internal_calls: InternalCalls,
    ready_list: Arc<ReadyList>,
    endpoints: HttpEndpoints,
    task_messages: mpsc::UnboundedReceiver<TaskMessage>,
    timer: Pin<Box<Sleep>>,
    /// Whether the timer is registered to wake this reactor.
    is_timer_armed: bool,
    /// Starts the next iteration while writes wait in the quota queue.
    quota_wait_timer: Pin<Box<Sleep>>,
    next_long_tick: Instant,
    /// When the reactor stops even if calls are still open.
    shutdown_deadline: Option<Instant>,
    read_buffer: Vec<u8>,
    /// Connections with output, which is written at the end of the iteration.
    dirty_connections: Vec<ConnectionKey>,
    /// Connections that write their output in the next iteration, so that one write serves both.
    dirty_next_iteration: Vec<ConnectionKey>,
    /// Interrupts a run of iterations that write long responses.
    yielder: Yielder,
    // These two are emptied in each iteration, and keep their memory.
    ready_connections: Vec<u32>,
    messages: Vec<ReactorMessage>,
}

impl EventLoop {
    fn new(Reactor { link, ids, inbox }: Reactor) -> Self {
        let now = Instant::now();
        let (tasks, task_messages) = Tasks::new();
        let reporter = Reporter::open(&link.state.shared_load, &inbox);
        let endpoints = HttpEndpoints::new(&link, &tasks);
        let reactor = ReactorState::new(link, ids, tasks, now);
        Self {
            inbox,
            reactor,
            load_reporter: reporter,
            connections: Connections::default(),
            internal_calls: InternalCalls::default(),
            ready_list: Arc::new(ReadyList::default()),
            endpoints,
            task_messages,
            timer: Box::pin(tokio::time::sleep(TICK_LONG)),
            is_timer_armed: false,
            quota_wait_timer: Box::pin(tokio::time::sleep(TICK_QUOTA_WAIT)),
            next_long_tick: now + TICK_LONG,
            shutdown_deadline: None,
            read_buffer: vec![0; knobs::READ_BUFFER_BYTES.get()],
            dirty_connections: Vec::new(),
            dirty_next_iteration: Vec::new(),
            yielder: Yielder::default(),
            ready_connections: Vec::new(),
            messages: Vec::new(),
        }
    }

    /// One event loop iteration: receives results and requests, handles them, and sends the output.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.reactor.start_iteration(Instant::now());
        self.reactor.is_inline = self.inbox.reactor.is_inline();
        if self.reactor.update_restriction() {
            self.end_denied_calls();
        }
        let paused_keep_alives = std::mem::take(&mut self.reactor.pending.paused_keep_alives);
        self.take_messages(cx);
        self.take_task_messages(cx);
        for call in paused_keep_alives {
            self.complete(call, Ok(service::Next::Resumed), None);
        }
        if self.reactor.pending.has_failures() {
            self.end_failed_calls();
        }
        if self.reactor.pending.quota_queue.is_waiting() {
            self.resume_quota_waiters();
        }
        self.read_connections(cx);
        self.tick_if_due();
        self.end_iteration();
        if !self.ready_connections.is_empty() && self.reactor.pending.is_waiting() {
            // The next iteration follows at once, and the threads for which calls wait may need
            // this CPU.
            self.yielder.yield_if_due();
        }
        if !self.reactor.pending.paused_keep_alives.is_empty() {
            cx.waker().wake_by_ref();
        }
        self.arm_timer(cx);
        if self.is_finished() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Ends the open calls that the gate denies, before the iteration can respond to one, or submit
    /// a write that was waiting for a leader.
    #[cold]
    fn end_denied_calls(&mut self) {
        self.end_failed_calls();
        self.internal_calls.tick(&mut self.reactor);
        self.for_each_connection(Connection::tick);
    }

    /// Handles the messages of other threads: replies, read indexes, watch responses, new
    /// connections.
    fn take_messages(&mut self, cx: &Context<'_>) {
        self.inbox.take(&mut self.messages, cx.waker());
        // This comes after the inbox was emptied and before the messages are handled: a client that
        // learns from one of them that a permission was revoked must find it revoked on this
        // reactor.
        self.reactor.users.refresh(self.reactor.now);
        if self.load_reporter.has_updates() {
            self.reactor.load.other_reactors = self.load_reporter.read(&self.reactor.link.limits);
        }
        if self.messages.is_empty() {
            return;
        }
        let mut messages = std::mem::take(&mut self.messages);
        for message in messages.drain(..) {
            self.on_message(message);
        }
        self.messages = messages;
    }

    /// Handles the messages of this reactor's own tasks and worker threads.
    fn take_task_messages(&mut self, cx: &mut Context<'_>) {
        while let Poll::Ready(Some(message)) = self.task_messages.poll_recv(cx) {
            self.on_task_message(message);
        }
    }

    /// Takes an accepted socket. With TLS the handshake comes first.
    fn accept(
        &mut self,
        socket: Socket,
        permit: ConnectionPermit,
        port: Port,
        tls: Option<Handshake>,
    ) {
        if self.reactor.is_draining {
            return;
        }
        match (Transport::new(socket, permit), tls) {
            (Ok(transport), None) => self.add(transport, port),
            (Ok(transport), Some(tls)) => {
                let to_reactor = self.reactor.tasks.to_reactor.clone();
                tokio::spawn(handshake::run(transport, tls, move |transport| {
                    let _ = to_reactor.send(TaskMessage::HandshakeDone(transport, port));
                }));
            }
            (Err(error), _) => tracing::warn!(%error, "failed to take a client's connection"),
        }
    }

    /// Starts to serve a connection.
    fn add(&mut self, transport: Transport, port: Port) {
        if self.reactor.is_draining {
            return;
        }
        let key = self.connections.insert(|key| {
            let waker = ready::waker(&self.ready_list, key.index);
            Connection::new(key, waker, transport, port, &self.endpoints, &self.reactor)
        });
        self.ready_connections.push(key.index);
    }

    fn shut_down(&mut self) {
        if self.shutdown_deadline.is_some() {
            return;
        }
        self.reactor.is_draining = true;
        self.shutdown_deadline = Some(self.reactor.now + self.reactor.link.limits.drain_timeout);
        self.reactor.pending.stop_leaderless(&self.reactor.link, &mut self.reactor.observer);
        self.internal_calls.drain(&mut self.reactor);
        self.for_each_connection(Connection::drain);
    }

    /// Reads the connections that have input. Their requests go to the handlers at once.
    fn read_connections(&mut self, cx: &Context<'_>) {
        self.ready_list.take(&mut self.ready_connections, cx.waker());
        if self.ready_connections.is_empty() {
            return;
        }
        let mut ready = std::mem::take(&mut self.ready_connections);
        for index in ready.drain(..) {
            let Some(connection) = self.connections.at(index) else { continue };
            let action = connection.read(&mut self.read_buffer, &mut self.reactor);
            let key = connection.key;
            self.mark_dirty(key);
            self.apply_action(key, action);
        }
        // This keeps the connections that `apply_action` has added meanwhile, and the larger
        // allocation.
        ready.append(&mut self.ready_connections);
        self.ready_connections = ready;
    }

    fn tick_if_due(&mut self) {
        if self.reactor.now < self.timer.deadline() {
            return;
        }
        if !service::access::confirms_rescues(&self.reactor.link.state) {
            self.serve_rescues();
        }
        self.reactor.pending.tick(&self.reactor.link, self.reactor.now, &mut self.reactor.observer);
        self.end_failed_calls();
        for call in self.reactor.pending.leader.take_transferred() {
            let result = service::maintenance::on_leader_moved(&mut self.reactor);
            self.complete(call, result, None);
        }
        if self.reactor.now >= self.next_long_tick {
            self.next_long_tick = self.reactor.now + TICK_LONG;
            self.reactor.observer.tick();
            self.internal_calls.tick(&mut self.reactor);
            self.for_each_connection(Connection::tick);
            self.reactor.load.revoke_stalled_responses(&self.reactor.link.limits, self.reactor.now);
            self.load_reporter.report(self.reactor.load.usage());
        }
        self.timer.as_mut().reset(self.reactor.now + TICK_LONG);
        self.is_timer_armed = false;
    }

    /// Sends the iteration's requests to the other threads, and writes the iteration's responses to
    /// the sockets.
    fn end_iteration(&mut self) {
        self.abort_incomplete();
        self.reactor.submit();
        if self.reactor.pending.has_failures() {
            self.end_failed_calls();
        }
        if !self.dirty_next_iteration.is_empty() {
            let mut dirty_next_iteration = std::mem::take(&mut self.dirty_next_iteration);
            for key in dirty_next_iteration.drain(..) {
                self.mark_dirty(key);
            }
            self.dirty_next_iteration = dirty_next_iteration;
        }
        let mut dirty = std::mem::take(&mut self.dirty_connections);
        for key in dirty.drain(..) {
            let Some(connection) = self.connections.get(key) else { continue };
            connection.is_dirty = false;
            let action = connection.write(&mut self.reactor);
            self.apply_action(key, action);
        }
        dirty.append(&mut self.dirty_connections);
        self.dirty_connections = dirty;
        self.internal_calls.acknowledge(&mut self.reactor);
        self.reactor.frame.release_borrowed();
        // Writing can cause new requests, such as acknowledgements for the watch hub.
        self.reactor.submit();
        if !self.reactor.pending.has_failures() {
            self.reactor.observer.clear_ended_requests();
        }
        let load = &self.reactor.load;
        if self.load_reporter.is_report_due(load.calls, load.incomplete_bytes, load.unwritten_bytes)
        {
            self.load_reporter.report(load.usage());
        }
    }

    /// Ends the failed calls. Their requests are now held only by the failure records, so nothing
    /// else may end them first.
    fn end_failed_calls(&mut self) {
        for Failure { call, status, request } in self.reactor.pending.take_failures() {
            self.complete(call, Err(status), request);
        }
    }

    /// Ends the oldest incomplete requests if all of them together hold too much memory.
    fn abort_incomplete(&mut self) {
        let Self { connections, reactor, .. } = self;
        reactor.load.prune(|call| {
            let http2 = connections.get(call.connection).and_then(Connection::http2);
            http2.is_some_and(|http2| http2.is_incomplete(call.stream))
        });
        if reactor.load.is_incomplete_over_limit(&reactor.link.limits) {
            self.abort_oldest_incomplete();
        }
    }

    /// Aborts incomplete requests while this reactor holds the member's oldest one, then wakes the
    /// reactor that holds the next oldest.
    #[cold]
    fn abort_oldest_incomplete(&mut self) {
        self.reactor.load.other_reactors = self.load_reporter.read(&self.reactor.link.limits);
        while let Some(call) = self.reactor.load.next_to_evict(&self.reactor.link.limits) {
            let http2 = self.connections.get(call.connection).and_then(Connection::http2);
            if let Some(http2) = http2
                && http2.is_incomplete(call.stream)
            {
                http2.abort_incomplete(call.stream, &mut self.reactor);
                self.mark_dirty(call.connection);
            }
        }
        let load = &self.reactor.load;
        let limits = &self.reactor.link.limits;
        self.load_reporter.report(load.usage());
        if load.is_incomplete_over_limit(limits) {
            load.wake_next_evictor(&self.load_reporter, limits);
        }
    }

    /// Schedules another iteration if work remains.
    fn arm_timer(&mut self, cx: &mut Context<'_>) {
        let is_unfinished =
            !self.ready_connections.is_empty() || !self.dirty_connections.is_empty();
        if is_unfinished || self.reactor.pending.has_failures() {
            cx.waker().wake_by_ref();
        }
        if self.reactor.pending.quota_queue.is_waiting() {
            self.quota_wait_timer.as_mut().reset(self.reactor.now + TICK_QUOTA_WAIT);
            if self.quota_wait_timer.as_mut().poll(cx).is_ready() {
                cx.waker().wake_by_ref();
            }
        }
        let waits_for_leader = self.reactor.pending.proposals.waits_for_leader();
        let next_tick =
            self.reactor.now + if waits_for_leader { TICK_LEADERLESS } else { TICK_SHORT };
        let is_busy = self.reactor.pending.is_waiting() || self.shutdown_deadline.is_some();
        if is_busy && self.timer.deadline() > next_tick {
            self.timer.as_mut().reset(next_tick);
            self.is_timer_armed = false;
        }
        if !std::mem::replace(&mut self.is_timer_armed, true)
            && self.timer.as_mut().poll(cx).is_ready()
        {
            cx.waker().wake_by_ref();
        }
    }

    /// Ends the calls that are still open at shutdown, so that their writes reach the access log.
    fn abandon_all(&mut self) {
        self.for_each_connection(|_, _| NextAction::Close);
        self.internal_calls.abandon(&mut self.reactor);
        self.reactor.observer.close();
    }

    fn is_finished(&self) -> bool {
        let Some(deadline) = self.shutdown_deadline else { return false };
        let is_idle = self.connections.is_empty()
            && self.internal_calls.is_empty()
            && self.reactor.pending.is_idle();
        self.reactor.now >= deadline || is_idle
    }

    fn for_each_connection(
        &mut self,
        mut f: impl FnMut(&mut Connection, &mut ReactorState) -> NextAction,
    ) {
        for index in 0..self.connections.slot_count() {
            let Some(connection) = self.connections.at(index) else { continue };
            let action = f(connection, &mut self.reactor);
            let key = connection.key;
            self.mark_dirty(key);
            self.apply_action(key, action);
        }
    }

    fn mark_dirty(&mut self, key: ConnectionKey) {
        if let Some(connection) = self.connections.get(key)
            && !std::mem::replace(&mut connection.is_dirty, true)
        {
            self.dirty_connections.push(key);
        }
    }

    /// Does what a connection has requested.
    fn apply_action(&mut self, key: ConnectionKey, action: NextAction) {
        match action {
            NextAction::Wait => {}
            NextAction::Continue => self.ready_connections.push(key.index),
            NextAction::WriteNextIteration => self.dirty_next_iteration.push(key),
            NextAction::Close => {
                if let Some(mut connection) = self.connections.remove(key) {
                    connection.abandon(&mut self.reactor);
                }
            }
            NextAction::ServeHttp1(prefix) => {
                if let Some(connection) = self.connections.remove(key) {
                    let port = connection.port;
                    self.endpoints.serve(connection.into_transport(), prefix, port);
                }
            }
        }
    }
}
