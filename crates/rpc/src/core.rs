//! One core of the front door: a thread with its connections.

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
use crate::core_state::{CoreState, Failure};
use crate::http::pages::Pages;
use crate::member::ledger::Reporter;
use crate::service;
use crate::task::{TaskMessage, Tasks};
use crate::transport::Transport;
use crate::{ConnectionPermit, CoreMessage, Handshake, Inbox, Link, Port, RequestIds, Socket};
use connection::{Connection, NextAction};
use connection_table::Connections;
use internal_calls::InternalCalls;
use ready::ReadyList;

/// How often deadlines are checked while calls wait for other parts of the member.
const TICK_SHORT: Duration = Duration::from_millis(100);
/// How often deadlines are checked while proposals wait for a leader.
const TICK_LEADERLESS: Duration = Duration::from_millis(10);
/// How often deadlines are checked otherwise. Keep-alive and the deadlines of streams are always checked at this
/// interval.
const TICK_LONG: Duration = Duration::from_secs(1);
/// The size of the buffer that all sockets are read into.
const READ_BYTES: usize = 64 << 10;
/// The most worker threads for hashes, snapshots and large ranges.
const WORKERS_MAX: usize = 8;

/// One thread of the front door, with its connections and their calls.
#[derive(Debug)]
pub struct Core {
    link: Link,
    ids: RequestIds,
    inbox: Arc<Inbox>,
}

impl Core {
    /// A core that takes its sockets and answers from `inbox`; `ids` says which core it is.
    #[must_use]
    pub fn new(link: Link, ids: RequestIds, inbox: Arc<Inbox>) -> Self {
        Self { link, ids, inbox }
    }

    /// Serves connections until [`crate::CoreMessage::Shutdown`] has come and the open calls are done. Blocks the
    /// thread.
    ///
    /// # Errors
    /// If the runtime cannot be created.
    pub fn run(self) -> std::io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_io()
            .enable_time()
            .max_blocking_threads(WORKERS_MAX)
            .build()?;
        runtime.block_on(self.inbox.core.clone().run(self.serve()));
        // This ends pages and snapshots that are still under way.
        runtime.shutdown_background();
        Ok(())
    }

    /// Does what [`Self::run`] does, on a runtime of the caller that has one thread, I/O and time. One poll is one
    /// turn.
    pub async fn serve(self) {
        let mut event_loop = EventLoop::new(self);
        tokio::task::coop::unconstrained(std::future::poll_fn(|cx| event_loop.poll(cx))).await;
        event_loop.abandon_all();
    }
}

/// The state of a running core. One poll is one turn.
struct EventLoop {
    inbox: Arc<Inbox>,
    core: CoreState,
    reporter: Reporter,
    connections: Connections,
    internal_calls: InternalCalls,
    ready: Arc<ReadyList>,
    pages: Pages,
    task_messages: mpsc::UnboundedReceiver<TaskMessage>,
    timer: Pin<Box<Sleep>>,
    /// Whether the timer is registered to wake this core.
    is_timer_armed: bool,
    next_long_tick: Instant,
    /// When the core stops even if calls are still open.
    stop_at: Option<Instant>,
    buffer: Vec<u8>,
    /// Connections with output, which is written at the end of the turn.
    dirty: Vec<ConnectionKey>,
    /// Connections that write their output in the next turn, so that one write does for both turns.
    dirty_next_turn: Vec<ConnectionKey>,
    /// Interrupts a run of turns that write long responses.
    yielder: Yielder,
    // These two are emptied in each turn, and keep their memory.
    ready_connections: Vec<u32>,
    messages: Vec<CoreMessage>,
}

impl EventLoop {
    fn new(Core { link, ids, inbox }: Core) -> Self {
        let now = Instant::now();
        let (tasks, task_messages) = Tasks::new();
        let reporter = Reporter::open(&link.state.ledger, &inbox);
        let pages = Pages::new(&link, &tasks);
        let core = CoreState::new(link, ids, tasks, now);
        Self {
            inbox,
            core,
            reporter,
            connections: Connections::default(),
            internal_calls: InternalCalls::default(),
            ready: Arc::new(ReadyList::default()),
            pages,
            task_messages,
            timer: Box::pin(tokio::time::sleep(TICK_LONG)),
            is_timer_armed: false,
            next_long_tick: now + TICK_LONG,
            stop_at: None,
            buffer: vec![0; READ_BYTES],
            dirty: Vec::new(),
            dirty_next_turn: Vec::new(),
            yielder: Yielder::default(),
            ready_connections: Vec::new(),
            messages: Vec::new(),
        }
    }

    /// One turn: takes answers and requests, handles them, and sends what has come of it.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.core.begin_turn(Instant::now());
        self.core.is_visited = self.inbox.core.is_visited();
        self.take_messages(cx);
        self.take_task_messages(cx);
        if self.core.pending.has_failures() {
            self.end_failed_calls();
        }
        self.read_connections(cx);
        self.tick_if_due();
        self.end_turn();
        if !self.ready_connections.is_empty() && self.core.pending.is_waiting() {
            // The next turn follows at once, and the threads for which calls wait may need this processor.
            self.yielder.yield_if_due();
        }
        self.arm_timer(cx);
        if self.is_finished() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Handles the messages of other threads: replies, read indexes, watch responses, new connections.
    fn take_messages(&mut self, cx: &Context<'_>) {
        self.inbox.take(&mut self.messages, cx.waker());
        // This comes after the inbox was emptied and before the messages are handled: a client that learns from one
        // of them that a permission was revoked must find it revoked on this core.
        self.core.users.refresh(self.core.now);
        if self.reporter.has_news() {
            self.core.load.others = self.reporter.read(&self.core.link.limits);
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

    /// Handles the messages of this core's own tasks and worker threads.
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
        first: Option<Handshake>,
    ) {
        if self.core.is_draining {
            return;
        }
        match (Transport::new(socket, permit), first) {
            (Ok(transport), None) => self.add(transport, port),
            (Ok(transport), Some(first)) => {
                let done = self.core.tasks.to_core.clone();
                tokio::spawn(handshake::run(transport, first, move |transport| {
                    let _ = done.send(TaskMessage::Secured(transport, port));
                }));
            }
            (Err(error), _) => tracing::warn!(%error, "failed to take a client's connection"),
        }
    }

    /// Begins to serve a connection.
    fn add(&mut self, transport: Transport, port: Port) {
        if self.core.is_draining {
            return;
        }
        let key = self.connections.insert(|key| {
            let waker = ready::waker(&self.ready, key.index);
            Connection::new(key, waker, transport, port, &self.pages, &self.core)
        });
        self.ready_connections.push(key.index);
    }

    fn shut_down(&mut self) {
        if self.stop_at.is_some() {
            return;
        }
        self.core.is_draining = true;
        self.stop_at = Some(self.core.now + self.core.link.limits.drain_timeout);
        self.core.pending.stop_leaderless(&self.core.link, &mut self.core.observer);
        self.internal_calls.drain(&mut self.core);
        self.for_all(Connection::drain);
    }

    /// Reads the connections that have input. Their requests go to the handlers at once.
    fn read_connections(&mut self, cx: &Context<'_>) {
        self.ready.take(&mut self.ready_connections, cx.waker());
        if self.ready_connections.is_empty() {
            return;
        }
        let mut ready = std::mem::take(&mut self.ready_connections);
        for index in ready.drain(..) {
            let Some(connection) = self.connections.at(index) else { continue };
            let action = connection.read(&mut self.buffer, &mut self.core);
            let key = connection.key;
            self.mark_dirty(key);
            self.perform(key, action);
        }
        // This keeps the connections that `perform` has added meanwhile, and the larger allocation.
        ready.append(&mut self.ready_connections);
        self.ready_connections = ready;
    }

    fn tick_if_due(&mut self) {
        if self.core.now < self.timer.deadline() {
            return;
        }
        self.core.pending.tick(&self.core.link, self.core.now, &mut self.core.observer);
        self.end_failed_calls();
        for call in self.core.pending.leader.take_transferred() {
            let result = service::maintenance::on_leader_moved(&mut self.core);
            self.complete(call, result, None);
        }
        if self.core.now >= self.next_long_tick {
            self.next_long_tick = self.core.now + TICK_LONG;
            self.core.observer.tick();
            self.internal_calls.tick(&mut self.core);
            self.for_all(Connection::tick);
            self.core.load.end_stalled_claims(&self.core.link.limits, self.core.now);
            self.reporter.report(self.core.load.usage());
        }
        self.timer.as_mut().reset(self.core.now + TICK_LONG);
        self.is_timer_armed = false;
    }

    /// Sends the turn's requests to the other threads, and writes the turn's responses to the sockets.
    fn end_turn(&mut self) {
        self.end_incomplete();
        self.core.hand_over();
        if self.core.pending.has_failures() {
            self.end_failed_calls();
        }
        if !self.dirty_next_turn.is_empty() {
            let mut dirty_next_turn = std::mem::take(&mut self.dirty_next_turn);
            for key in dirty_next_turn.drain(..) {
                self.mark_dirty(key);
            }
            self.dirty_next_turn = dirty_next_turn;
        }
        let mut dirty = std::mem::take(&mut self.dirty);
        for key in dirty.drain(..) {
            let Some(connection) = self.connections.get(key) else { continue };
            connection.is_dirty = false;
            let action = connection.write(&mut self.core);
            self.perform(key, action);
        }
        dirty.append(&mut self.dirty);
        self.dirty = dirty;
        self.internal_calls.acknowledge(&mut self.core);
        self.core.frame.give_back();
        // Writing can cause new requests, such as acknowledgements for the watch hub.
        self.core.hand_over();
        if !self.core.pending.has_failures() {
            self.core.observer.forget_ended_requests();
        }
        let load = &self.core.load;
        if self.reporter.is_report_due(load.calls, load.incomplete_bytes, load.unwritten_bytes) {
            self.reporter.report(load.usage());
        }
    }

    /// Ends the calls that have failed. Only their failures still have their requests, so nothing else may end them first.
    fn end_failed_calls(&mut self) {
        for Failure { call, status, request } in self.core.pending.take_failures() {
            self.complete(call, Err(status), request);
        }
    }

    /// Ends the oldest incomplete requests if all of them together hold too much memory.
    fn end_incomplete(&mut self) {
        let Self { connections, core, .. } = self;
        core.load.prune(|call| {
            let http2 = connections.get(call.connection).and_then(Connection::http2);
            http2.is_some_and(|http2| http2.is_incomplete(call.stream))
        });
        if core.load.is_incomplete_too_much(&core.link.limits) {
            self.end_oldest_incomplete();
        }
    }

    /// Ends incomplete requests as long as this core has the oldest of the member, and then wakes the core that has.
    #[cold]
    fn end_oldest_incomplete(&mut self) {
        self.core.load.others = self.reporter.read(&self.core.link.limits);
        while let Some(call) = self.core.load.next_to_end(&self.core.link.limits) {
            let http2 = self.connections.get(call.connection).and_then(Connection::http2);
            if let Some(http2) = http2
                && http2.is_incomplete(call.stream)
            {
                http2.end_incomplete(call.stream, &mut self.core);
                self.mark_dirty(call.connection);
            }
        }
        let load = &self.core.load;
        let limits = &self.core.link.limits;
        self.reporter.report(load.usage());
        if load.is_incomplete_too_much(limits) {
            load.wake_next_to_end(&self.reporter, limits);
        }
    }

    /// Makes sure that there is a next turn if there is something left to do.
    fn arm_timer(&mut self, cx: &mut Context<'_>) {
        let is_unfinished = !self.ready_connections.is_empty() || !self.dirty.is_empty();
        if is_unfinished || self.core.pending.has_failures() {
            cx.waker().wake_by_ref();
        }
        let waits_for_leader = self.core.pending.proposals.waits_for_leader();
        let soon = self.core.now + if waits_for_leader { TICK_LEADERLESS } else { TICK_SHORT };
        let is_busy = self.core.pending.is_waiting() || self.stop_at.is_some();
        if is_busy && self.timer.deadline() > soon {
            self.timer.as_mut().reset(soon);
            self.is_timer_armed = false;
        }
        if !std::mem::replace(&mut self.is_timer_armed, true)
            && self.timer.as_mut().poll(cx).is_ready()
        {
            cx.waker().wake_by_ref();
        }
    }

    /// Ends the calls that are still open when the core ends, so that the access log has their writes.
    fn abandon_all(&mut self) {
        self.for_all(|_, _| NextAction::Close);
        self.internal_calls.abandon(&mut self.core);
        self.core.observer.close();
    }

    fn is_finished(&self) -> bool {
        let Some(stop_at) = self.stop_at else { return false };
        let is_idle = self.connections.is_empty()
            && self.internal_calls.is_empty()
            && self.core.pending.is_idle();
        self.core.now >= stop_at || is_idle
    }

    fn for_all(&mut self, mut act: impl FnMut(&mut Connection, &mut CoreState) -> NextAction) {
        for index in 0..self.connections.places() {
            let Some(connection) = self.connections.at(index) else { continue };
            let action = act(connection, &mut self.core);
            let key = connection.key;
            self.mark_dirty(key);
            self.perform(key, action);
        }
    }

    fn mark_dirty(&mut self, key: ConnectionKey) {
        if let Some(connection) = self.connections.get(key)
            && !std::mem::replace(&mut connection.is_dirty, true)
        {
            self.dirty.push(key);
        }
    }

    /// Does what a connection has asked for.
    fn perform(&mut self, key: ConnectionKey, action: NextAction) {
        match action {
            NextAction::Wait => {}
            NextAction::Continue => self.ready_connections.push(key.index),
            NextAction::WriteNextTurn => self.dirty_next_turn.push(key),
            NextAction::Close => {
                if let Some(mut connection) = self.connections.remove(key) {
                    connection.abandon(&mut self.core);
                }
            }
            NextAction::ServeHttp1(prefix) => {
                if let Some(connection) = self.connections.remove(key) {
                    let port = connection.port;
                    self.pages.serve(connection.into_transport(), prefix, port);
                }
            }
        }
    }
}
