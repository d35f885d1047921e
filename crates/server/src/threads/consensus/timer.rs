//! The `ticks` thread, which runs consensus when its deadline passes without an event.
//!
//! A tokio timer would wake its thread twice for each tick, and once more whenever a thread that
//! runs consensus inline sets it.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use platform::Clock;
use rpc::SharedTask;

use crate::LaunchError;
use crate::shared::spawn::start_thread;

/// Runs consensus at a given time. The thread ends when this is dropped.
pub(super) struct Timer {
    thread: Sender<Duration>,
    /// The deadline last sent to the thread.
    due: Option<Duration>,
}

impl Timer {
    pub(super) fn start(consensus: SharedTask, clock: impl Clock) -> Result<Self, LaunchError> {
        let (thread, times) = mpsc::channel();
        start_thread("ticks", move || run(&times, &consensus, &clock))?;
        Ok(Self { thread, due: None })
    }

    /// Makes the timer fire no later than `due`. Resetting it wakes the thread, so an earlier
    /// deadline is kept.
    pub(super) fn set(&mut self, due: Duration) {
        if self.due.is_none_or(|set| due < set) {
            self.due = Some(due);
            let _ = self.thread.send(due);
        }
    }

    /// Returns whether the timer has fired, and disarms it if so.
    pub(super) fn take_end(&mut self, now: Duration) -> bool {
        self.due.take_if(|due| *due <= now).is_some()
    }
}

fn run(times: &Receiver<Duration>, consensus: &SharedTask, clock: &impl Clock) {
    let mut due = Duration::MAX;
    loop {
        match times.recv_timeout(due.saturating_sub(clock.monotonic())) {
            Ok(time) => due = time,
            Err(RecvTimeoutError::Timeout) if clock.monotonic() >= due => {
                due = Duration::MAX;
                let _visit = consensus.visit();
                consensus.wake();
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}
