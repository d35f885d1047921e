//! The watch thread's state and event loop.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use metrics::{BudgetGauges, Metrics};
use mvcc::watch::{Hub, Kind, Response};
use platform::{Clock, OsClock};
use rpc::{Inbox, ReactorMessage, State, Token, WatchInput};

use super::sync::{AtomicBool, Mutex, Receiver};
#[cfg(feature = "failpoints")]
use crate::shared::failpoint::failpoint;
use crate::shared::inboxes::deliver_all;

/// Runs the thread until all senders of its queue are gone.
pub(super) fn run(inputs: &Receiver<WatchInput>, stage: &Mutex<WatchStage>) {
    stage.lock().load_auth_state();
    let mut first_input = None;
    loop {
        let queued = std::iter::from_fn(|| inputs.try_recv().ok());
        let idle_time = stage.lock().run_iteration(
            first_input.into_iter().chain(queued).take(knobs::WATCH_HUB_BATCH_MAX.get()),
        );
        first_input = match inputs.recv_timeout(idle_time) {
            Ok(input) => Some(input),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => return,
        };
    }
}

/// The hub and its connections to the rest of the member. Responses are delivered under its lock,
/// so they keep their order.
pub(super) struct WatchStage {
    pub(super) hub: Hub,
    pub(super) responses: Vec<Response>,
    /// How many of apply's inputs the hub has taken from the queue.
    pub(super) dequeued_inputs: u64,
    /// How many batches of commands it has taken from the queue.
    pub(super) dequeued_batches: u64,
    /// How many readers of snapshots are on their way to the hub.
    pub(super) pending_restores: usize,
    /// When the thread runs its next iteration if it gets no input.
    pub(super) next_iteration_at: Duration,
    pub(super) clock: OsClock,
    state: Arc<State>,
    /// Whether the hub has streams. Without them, apply drops its events.
    pub(super) is_watched: Arc<AtomicBool>,
    inboxes: Arc<[Arc<Inbox>]>,
    metrics: Arc<Metrics>,
    pool_gauges: BudgetGauges,
}

impl WatchStage {
    pub(super) fn new(
        hub: Hub,
        clock: OsClock,
        state: Arc<State>,
        inboxes: Arc<[Arc<Inbox>]>,
        metrics: Arc<Metrics>,
    ) -> Self {
        let is_watched = Arc::default();
        let pool_gauges = metrics.byte_budget("slow_watchers");
        pool_gauges.set(0, hub.pool_bytes());
        Self {
            hub,
            responses: Vec::new(),
            dequeued_inputs: 0,
            dequeued_batches: 0,
            pending_restores: 0,
            next_iteration_at: Duration::ZERO,
            clock,
            state,
            is_watched,
            inboxes,
            metrics,
            pool_gauges,
        }
    }

    /// Handles inputs and expired timers. Returns how long the thread may wait for the next input.
    pub(super) fn run_iteration(&mut self, inputs: impl Iterator<Item = WatchInput>) -> Duration {
        for input in inputs {
            let is_from_apply = matches!(input, WatchInput::Events(_) | WatchInput::Restored(_));
            self.dequeued_inputs += u64::from(is_from_apply);
            self.dequeued_batches += u64::from(matches!(input, WatchInput::Commands(_)));
            self.handle(input);
        }
        self.refresh_auth_state();
        let now = self.clock.monotonic();
        #[cfg(feature = "failpoints")]
        if self.hub.has_work() {
            failpoint!(beforeSyncWatchers);
        }
        if let Err(err) = self.hub.sync(now, &mut self.responses) {
            tracing::error!(error = %err, "failed to read the store for watchers");
        }
        self.send_responses(now);
        let now = self.clock.monotonic();
        let idle_time = self.hub.idle_time(now);
        self.next_iteration_at = now + idle_time;
        idle_time
    }

    /// Passes the responses to the reactors. `started_at` is when work on them started.
    pub(super) fn send_responses(&mut self, started_at: Duration) {
        if !self.responses.is_empty() {
            let sent = SendCounts::count(&self.responses);
            self.deliver();
            self.measure(&sent, self.clock.monotonic() - started_at);
        }
        self.publish();
    }

    /// Updates the hub's RBAC state if it has changed. Apply publishes such a change before it
    /// sends later events.
    fn refresh_auth_state(&mut self) {
        if self.hub.needs_users() {
            self.load_auth_state();
        }
    }

    fn load_auth_state(&mut self) {
        let users = self.state.auth.read().clone();
        self.hub.set_users(&users);
    }

    pub(super) fn handle(&mut self, input: WatchInput) {
        self.refresh_auth_state();
        match input {
            WatchInput::Events(batches) => {
                for batch in batches {
                    self.hub.notify(&batch, &mut self.responses);
                }
            }
            WatchInput::Restored(reader) => {
                self.pending_restores -= 1;
                self.hub.handle_restore(reader);
            }
            WatchInput::WatchedKeys { from, key_bytes_max, answer: reply } => {
                // The endpoint may have stopped waiting.
                let _ = reply.send(self.hub.watched_keys(from, key_bytes_max));
            }
            WatchInput::Commands(commands) => {
                if !self.is_watched.swap(true, Ordering::SeqCst) {
                    // Apply has dropped events until now. It will send those after the store's
                    // current revision.
                    self.hub.skip_to_store();
                }
                for command in commands {
                    #[cfg(feature = "failpoints")]
                    command_failpoints(&command);
                    self.hub.command(command, &mut self.responses);
                }
            }
        }
    }

    fn publish(&self) {
        let stats = self.hub.stats();
        if stats.streams == 0 {
            self.is_watched.store(false, Ordering::SeqCst);
        }
        self.metrics.debugging_mvcc_watch_stream_total.set(stats.streams as i64);
        self.metrics.debugging_mvcc_watcher_total.set(stats.watchers as i64);
        self.metrics.debugging_mvcc_slow_watcher_total.set(stats.slow_watchers as i64);
        self.metrics.debugging_mvcc_pending_events_total.set(stats.pending_events as i64);
        self.pool_gauges.set(self.hub.borrowed_bytes(), self.hub.pool_bytes());
    }

    /// Records how long sending took. etcd measures each message; here, all messages of an event
    /// loop iteration are sent together.
    fn measure(&self, sent: &SendCounts, took: Duration) {
        let metrics = &self.metrics;
        metrics.debugging_mvcc_events_total.inc_by(sent.events);
        let seconds = took.as_secs_f64();
        if sent.event_messages > 0 {
            metrics.debugging_server_watch_send_loop_watch_stream_duration_seconds.observe(seconds);
            metrics
                .debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds
                .observe(seconds / sent.events.max(1) as f64);
        }
        if sent.control_messages > 0 {
            metrics
                .debugging_server_watch_send_loop_control_stream_duration_seconds
                .observe(seconds);
        }
        if sent.progress_messages > 0 {
            metrics.debugging_server_watch_send_loop_progress_duration_seconds.observe(seconds);
        }
    }

    fn deliver(&mut self) {
        #[cfg(feature = "failpoints")]
        response_failpoints(&self.responses);
        let responses =
            self.responses.drain(..).map(|response| (Token(response.stream).reactor(), response));
        deliver_all(&self.inboxes, responses, ReactorMessage::Watch);
    }
}

/// Evaluates the failpoints before a command. An `Ack` lets the hub resume stalled watchers, which
/// etcd calls victims.
#[cfg(feature = "failpoints")]
fn command_failpoints(command: &mvcc::watch::Command) {
    match command {
        mvcc::watch::Command::Ack { .. } => {
            failpoint!(beforeMoveVictims);
        }
        mvcc::watch::Command::Progress { .. } => {
            failpoint!(beforeProgressIfSync);
        }
        _ => {}
    }
}

/// Evaluates the failpoint before responses are sent. In etcd it does not apply to command
/// responses.
#[cfg(feature = "failpoints")]
fn response_failpoints(responses: &[Response]) {
    let is_counted = |kind: &Kind| matches!(kind, Kind::Events { .. } | Kind::Progress);
    if responses.iter().any(|response| is_counted(&response.kind)) {
        failpoint!(beforeSendWatchResponse);
    }
}

/// The numbers of events and messages that an event loop iteration sends.
#[derive(Default)]
struct SendCounts {
    events: u64,
    event_messages: u64,
    progress_messages: u64,
    control_messages: u64,
}

impl SendCounts {
    fn count(responses: &[Response]) -> Self {
        let mut sent = Self::default();
        for response in responses {
            match &response.kind {
                Kind::Events { events, .. } => {
                    sent.event_messages += 1;
                    sent.events += events.len() as u64;
                }
                Kind::Progress => sent.progress_messages += 1,
                _ => sent.control_messages += 1,
            }
        }
        sent
    }
}
