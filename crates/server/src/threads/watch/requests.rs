//! The reactors' non-blocking interface to the watch hub.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::TrySendError;

use mvcc::watch::Command;
use platform::Clock;
use rpc::{WatchInput, WatchQueue};

use super::stage::WatchStage;
use super::sync::{AtomicU64, Mutex, MutexGuard, SyncSender};

/// Passes the reactors' commands to the hub, in order: inline if that is cheap, and otherwise
/// through the queue of its thread. Waking that thread, and then the reactor for the response,
/// costs more than creating a watcher.
pub(crate) struct Requests {
    queue: SyncSender<WatchInput>,
    /// How many batches of commands were put into the queue, or are about to be.
    queued_batches: AtomicU64,
    stage: Arc<Mutex<WatchStage>>,
}

impl Requests {
    pub(super) fn new(queue: SyncSender<WatchInput>, stage: Arc<Mutex<WatchStage>>) -> Self {
        Self { queue, queued_batches: AtomicU64::new(0), stage }
    }

    /// Locks the hub if it is idle, and these commands may be handled now. They may overtake
    /// events, as they do when the queue is full, but neither other commands nor a snapshot.
    fn try_inline(&self, commands: &[Command]) -> Option<MutexGuard<'_, WatchStage>> {
        self.stage.try_lock().filter(|stage| {
            stage.dequeued_batches == self.queued_batches.load(Ordering::SeqCst)
                && stage.pending_restores == 0
                && is_cheap_enough(stage, commands)
        })
    }

    fn enqueue(&self, commands: Vec<Command>) -> Result<(), TrySendError<WatchInput>> {
        self.queued_batches.fetch_add(1, Ordering::SeqCst);
        self.queue.try_send(WatchInput::Commands(commands)).inspect_err(|_| {
            self.queued_batches.fetch_sub(1, Ordering::SeqCst);
        })
    }
}

impl WatchQueue for Requests {
    fn try_send(&self, input: WatchInput) -> Result<(), TrySendError<WatchInput>> {
        let WatchInput::Commands(commands) = input else { return self.queue.try_send(input) };
        let Some(mut stage) = self.try_inline(&commands) else { return self.enqueue(commands) };
        let now = stage.clock.monotonic();
        stage.handle(WatchInput::Commands(commands));
        stage.send_responses(now);
        let has_earlier_work = now + stage.hub.idle_time(now) < stage.next_iteration_at;
        drop(stage);
        if has_earlier_work {
            // This wakes the thread. If the queue is full, it runs anyway.
            let _ = self.enqueue(Vec::new());
        }
        Ok(())
    }
}

impl fmt::Debug for Requests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Requests").finish_non_exhaustive()
    }
}

fn is_cheap_enough(stage: &WatchStage, commands: &[Command]) -> bool {
    #[cfg(feature = "failpoints")]
    {
        use failpoints::points::{
            beforeMoveVictims, beforeProgressIfSync, beforeSendWatchResponse,
        };
        if beforeMoveVictims.is_set()
            || beforeProgressIfSync.is_set()
            || beforeSendWatchResponse.is_set()
        {
            return false;
        }
    }
    let is_cheap = |command: &Command| match command {
        Command::Create(_)
        | Command::Deny { .. }
        | Command::Cancel { .. }
        | Command::Ack { .. } => true,
        Command::Progress { .. } | Command::Close { .. } => {
            stage.hub.stats().watchers <= knobs::VISITED_WATCHERS_MAX.get()
        }
    };
    // An update of the users visits all watchers.
    commands.len() <= knobs::INLINE_COMMANDS_MAX.get()
        && !stage.hub.needs_users()
        && commands.iter().all(is_cheap)
}
