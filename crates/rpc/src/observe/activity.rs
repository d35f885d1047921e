//! Records who makes which requests: all of them for the hot spots, and those that the access log
//! wants.
//!
//! The observer of a reactor tells its [`Recorder`] when a request has arrived and when its call
//! ends. The recorder adds to that reactor's part of the [`Activity`], from which `/debug/busy` is
//! made, and its logger to the queue of the [`AccessLog`].

mod access_log;
mod fast_calls;
mod fields;
mod line;
mod logger;
mod pending_writes;
mod rate_limiter;
mod recorder;
mod text;

use std::sync::Arc;
use std::time::Duration;

use hotspots::{Slowest, Window};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::time::Instant;

pub use access_log::{AccessLog, Lines, Requester};
pub(super) use fields::{is_recorded_on_stream, revision as response_revision};
pub(super) use line::Applied;
pub(crate) use recorder::RetainedMessage;
pub(super) use recorder::{Recorder, RetainedRequest};
pub(crate) use text::name_text;

/// The client activity of a member, shared by all reactors.
#[derive(Debug)]
pub struct Activity {
    origin: Instant,
    /// Each reactor has a lock of its own, for which only a request for `/debug/busy` competes.
    reactors: Mutex<Vec<Arc<Mutex<HotSpots>>>>,
    access_log: Option<Arc<AccessLog>>,
}

/// What one reactor has counted.
#[derive(Clone, Debug, Default)]
struct HotSpots {
    window: Window,
    slowest: Slowest<Arc<SlowRequest>>,
}

/// An entry in the list of the slowest requests.
#[derive(Debug, Serialize)]
pub(crate) struct SlowRequest {
    time: String,
    method: &'static str,
    key: String,
    range_end: String,
    client: String,
    user: String,
    result: &'static str,
}

impl Activity {
    /// Starts to count. Without an `access_log`, no lines are made.
    #[must_use]
    pub fn new(access_log: Option<Arc<AccessLog>>) -> Self {
        Self { origin: Instant::now(), reactors: Mutex::default(), access_log }
    }

    pub(crate) fn access_log(&self) -> Option<&AccessLog> {
        self.access_log.as_deref()
    }

    /// The time at `now`, as the hot spots count it.
    pub(crate) fn time(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.origin)
    }

    /// Copies of what each reactor has counted.
    pub(crate) fn hot_spots(&self) -> (Vec<Window>, Vec<Slowest<Arc<SlowRequest>>>) {
        let reactors = self.reactors.lock();
        reactors
            .iter()
            .map(|reactor| reactor.lock().clone())
            .map(|spots| (spots.window, spots.slowest))
            .unzip()
    }

    fn add_reactor(&self) -> Arc<Mutex<HotSpots>> {
        let reactor = Arc::default();
        self.reactors.lock().push(Arc::clone(&reactor));
        reactor
    }
}
