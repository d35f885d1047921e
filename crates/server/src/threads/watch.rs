//! The watch thread: passes events and requests to the hub, and the hub's responses to the cores.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread::JoinHandle;
use std::time::Duration;

use metrics::Metrics;
use mvcc::watch::{Hub, Kind, Response};
use platform::Clock;
use rpc::{CoreMessage, Inbox, State, Token, WatchInput};

use crate::StartError;
use crate::shared::Shared;
#[cfg(feature = "failpoints")]
use crate::shared::failpoint::reach;
use crate::shared::inboxes::deliver_all;
use crate::shared::queues::WATCH_INPUTS_MAX;
use crate::shared::spawn::start_thread;

/// How many inputs the hub takes before its responses are passed on.
const BATCH_MAX: usize = 64;

/// Starts the thread. Returns its queue. The thread ends when all senders are gone.
pub(crate) fn start(
    shared: &Shared<'_>,
    hub: Hub,
) -> Result<(SyncSender<WatchInput>, JoinHandle<()>), StartError> {
    let (queue, inputs) = mpsc::sync_channel(WATCH_INPUTS_MAX);
    let thread = WatchThread {
        hub,
        clock: shared.clock,
        inputs,
        state: Arc::clone(&shared.state),
        is_watched: Arc::clone(&shared.is_watched),
        inboxes: Arc::clone(&shared.inboxes),
        metrics: Arc::clone(&shared.metrics),
    };
    Ok((queue, start_thread("watch", move || thread.run())?))
}

struct WatchThread<C> {
    hub: Hub,
    clock: C,
    inputs: Receiver<WatchInput>,
    state: Arc<State>,
    is_watched: Arc<AtomicBool>,
    inboxes: Arc<[Arc<Inbox>]>,
    metrics: Arc<Metrics>,
}

impl<C: Clock> WatchThread<C> {
    fn run(mut self) {
        let mut responses = Vec::new();
        self.pass_users(&mut responses);
        loop {
            match self.inputs.recv_timeout(self.hub.idle_time(self.clock.monotonic())) {
                Ok(input) => self.handle(input, &mut responses),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            for _ in 1..BATCH_MAX {
                let Ok(input) = self.inputs.try_recv() else { break };
                self.handle(input, &mut responses);
            }
            if self.hub.needs_users() {
                self.pass_users(&mut responses);
            }
            let now = self.clock.monotonic();
            #[cfg(feature = "failpoints")]
            if self.hub.has_work() {
                reach!(beforeSyncWatchers);
            }
            if let Err(err) = self.hub.sync(now, &mut responses) {
                tracing::error!(error = %err, "failed to read the store for watchers");
            }
            if !responses.is_empty() {
                let sent = Sent::count(&responses);
                self.deliver(&mut responses);
                self.measure(&sent, self.clock.monotonic() - now);
            }
            self.publish();
        }
    }

    fn pass_users(&mut self, responses: &mut Vec<Response>) {
        let users = self.state.auth.read().clone();
        self.hub.set_users(&users, responses);
    }

    fn handle(&mut self, input: WatchInput, responses: &mut Vec<Response>) {
        // Apply publishes a change of users before it sends later events.
        if self.hub.needs_users() {
            self.pass_users(responses);
        }
        match input {
            WatchInput::Events(batches) => {
                for batch in batches {
                    self.hub.notify(&batch, responses);
                }
            }
            WatchInput::Restored(reader) => self.hub.handle_restore(reader),
            WatchInput::WatchedKeys { from, key_bytes_max, answer } => {
                // The page may have stopped waiting.
                let _ = answer.send(self.hub.watched_keys(from, key_bytes_max));
            }
            WatchInput::Commands(commands) => {
                if !self.is_watched.swap(true, Ordering::SeqCst) {
                    // Apply has left out events so far. Those after the store's present revision will come.
                    self.hub.skip_to_store();
                }
                for command in commands {
                    #[cfg(feature = "failpoints")]
                    reach_command(&command);
                    self.hub.command(command, responses);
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
    }

    /// Records how long sending took. etcd measures each message; here, all messages of a turn are sent together.
    fn measure(&self, sent: &Sent, took: Duration) {
        let metrics = &self.metrics;
        metrics.debugging_mvcc_events_total.inc_by(sent.events);
        let seconds = took.as_secs_f64();
        if sent.event_messages > 0 {
            metrics.debugging_server_watch_send_loop_watch_stream_duration_seconds.observe(seconds);
            metrics
                .debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds
                .observe(seconds / sent.events.max(1) as f64);
        }
        if sent.controls > 0 {
            metrics
                .debugging_server_watch_send_loop_control_stream_duration_seconds
                .observe(seconds);
        }
        if sent.progress > 0 {
            metrics.debugging_server_watch_send_loop_progress_duration_seconds.observe(seconds);
        }
    }

    fn deliver(&self, responses: &mut Vec<Response>) {
        #[cfg(feature = "failpoints")]
        reach_responses(responses);
        let responses =
            responses.drain(..).map(|response| (Token(response.stream).core(), response));
        deliver_all(&self.inboxes, responses, CoreMessage::Watch);
    }
}

/// Reaches the failpoints before a command. An `Ack` lets the hub go on with stalled watchers, which etcd calls
/// victims.
#[cfg(feature = "failpoints")]
fn reach_command(command: &mvcc::watch::Command) {
    match command {
        mvcc::watch::Command::Ack { .. } => {
            reach!(beforeMoveVictims);
        }
        mvcc::watch::Command::Progress { .. } => {
            reach!(beforeProgressIfSync);
        }
        _ => {}
    }
}

/// Reaches the failpoint before responses are sent. In etcd it does not apply to answers to commands.
#[cfg(feature = "failpoints")]
fn reach_responses(responses: &[Response]) {
    let is_counted = |kind: &Kind| matches!(kind, Kind::Events { .. } | Kind::Progress);
    if responses.iter().any(|response| is_counted(&response.kind)) {
        reach!(beforeSendWatchResponse);
    }
}

/// The numbers of events and messages that a turn sends.
#[derive(Default)]
struct Sent {
    events: u64,
    event_messages: u64,
    progress: u64,
    controls: u64,
}

impl Sent {
    fn count(responses: &[Response]) -> Self {
        let mut sent = Self::default();
        for response in responses {
            match &response.kind {
                Kind::Events { events, .. } => {
                    sent.event_messages += 1;
                    sent.events += events.len() as u64;
                }
                Kind::Progress => sent.progress += 1,
                _ => sent.controls += 1,
            }
        }
        sent
    }
}
