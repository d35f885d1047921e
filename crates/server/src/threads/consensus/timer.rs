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
    deadline_tx: Sender<Duration>,
    /// The deadline last sent to the thread.
    deadline: Option<Duration>,
}

impl Timer {
    pub(super) fn start(consensus: SharedTask, clock: impl Clock) -> Result<Self, LaunchError> {
        let (deadline_tx, deadlines) = mpsc::channel();
        start_thread("ticks", move || run(&deadlines, &consensus, &clock))?;
        Ok(Self { deadline_tx, deadline: None })
    }

    /// Makes the timer fire no later than `deadline`. Resetting it wakes the thread, so an earlier
    /// deadline is kept.
    pub(super) fn set(&mut self, deadline: Duration) {
        let fires_in_time = self.deadline.is_some_and(|armed_deadline| armed_deadline <= deadline);
        if !fires_in_time {
            self.deadline = Some(deadline);
            let _ = self.deadline_tx.send(deadline);
        }
    }

    /// Returns whether the timer has fired, and disarms it if so.
    pub(super) fn take_expired(&mut self, now: Duration) -> bool {
        self.deadline.take_if(|deadline| *deadline <= now).is_some()
    }
}

fn run(deadlines: &Receiver<Duration>, consensus: &SharedTask, clock: &impl Clock) {
    let mut deadline = Duration::MAX;
    loop {
        match deadlines.recv_timeout(deadline.saturating_sub(clock.monotonic())) {
            Ok(time) => deadline = time,
            Err(RecvTimeoutError::Timeout) if clock.monotonic() >= deadline => {
                deadline = Duration::MAX;
                let _inline_run = consensus.try_inline();
                consensus.wake();
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}
