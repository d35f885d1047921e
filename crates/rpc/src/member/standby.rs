//! What the RPC layer knows about a member with `--standby`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use standby::takeover::Plan;
use standby::{Announcement, FailoverRejection, Lag, Report, Shortage};
use tokio::sync::{Semaphore, mpsc, oneshot};

/// The maximum number of queued requests to `/standby`.
const CALLS_MAX: usize = 16;

/// A request to `/standby`, with the channel for its response.
#[derive(Debug)]
pub enum StandbyCall {
    /// Requests the member's state.
    Report(oneshot::Sender<Report>),
    /// Asks the member to store the announcement of a planned switchover. An error says why it has
    /// not.
    Announce(Announcement, oneshot::Sender<Result<(), String>>),
    /// Asks the member to leave its cluster for a new one.
    Takeover(Plan, oneshot::Sender<Result<(), FailoverRejection>>),
}

/// The lag of a standby, which the server measures, and the queue for requests to it.
#[derive(Debug)]
pub struct Standby {
    lag: Mutex<Lag>,
    shortage: Mutex<Option<Shortage>>,
    /// The machine's uptime when the member was launched.
    uptime_at_start: Duration,
    has_started: AtomicBool,
    pub(crate) calls: mpsc::Sender<StandbyCall>,
    /// The endpoint compares one password at a time, so that guesses cannot take all CPUs.
    pub(crate) password_permit: Arc<Semaphore>,
}

impl Standby {
    /// Also returns the receiving end of the queue.
    #[must_use]
    pub fn new(lag: Lag) -> (Self, mpsc::Receiver<StandbyCall>) {
        let (calls, queue) = mpsc::channel(CALLS_MAX);
        let password_permit = Semaphore::new(1).into();
        let standby = Self {
            lag: Mutex::new(lag),
            shortage: Mutex::default(),
            uptime_at_start: platform::uptime(),
            has_started: AtomicBool::new(false),
            calls,
            password_permit,
        };
        (standby, queue)
    }

    /// Locks the lag.
    pub fn lag(&self) -> MutexGuard<'_, Lag> {
        self.lag.lock()
    }

    /// Locks the record of the member's space shortage.
    pub fn shortage(&self) -> MutexGuard<'_, Option<Shortage>> {
        self.shortage.lock()
    }

    /// The present time for the methods of [`Lag`].
    #[must_use]
    pub fn now(&self) -> Duration {
        platform::uptime().saturating_sub(self.uptime_at_start)
    }

    /// See [`gate::Gate::has_started`].
    #[must_use]
    pub fn has_started(&self) -> bool {
        self.has_started.load(Ordering::Acquire)
    }

    /// Makes [`Standby::has_started`] true.
    pub fn set_started(&self) {
        self.has_started.store(true, Ordering::Release);
    }
}
