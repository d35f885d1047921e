//! Copies, renames, deletes, exports and imports folders. A *folder* is how the web UI shows a key
//! prefix that ends in a slash.
//!
//! A [`Plan`] says what to do. `walk` turns it into batches of keys with an action each. `preview`
//! counts the actions at one revision, and `apply` walks the plan again to check and to write. A
//! plan holds no keys of the cluster, so a folder can be of any size.

mod apply;
mod export;
mod file;
mod plan;
mod plans;
mod preview;
mod transaction;
mod walk;

use std::time::{Duration, Instant};

use serde_json::json;

use crate::reply::Sink;
pub(crate) use export::{Export, ExportRequest};
pub(crate) use plan::Plan;
pub(crate) use plans::{ApplyRequest, Plans};
pub(crate) use preview::preview;

/// The maximum number of keys that a preview or an outcome names in one list.
const LISTED_KEYS_MAX: usize = 50;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// Reports the progress of an operation's phase to the web UI.
struct Progress<'a> {
    sink: &'a Sink,
    phase: &'static str,
    total: u64,
    last_sent_at: Instant,
}

impl<'a> Progress<'a> {
    fn start(sink: &'a Sink, phase: &'static str, total: u64) -> Self {
        let mut progress = Self { sink, phase, total, last_sent_at: Instant::now() };
        progress.send(0);
        progress
    }

    fn update(&mut self, done: u64) {
        if self.last_sent_at.elapsed() >= PROGRESS_INTERVAL {
            self.send(done);
        }
    }

    fn send(&mut self, done: u64) {
        let Self { phase, total, .. } = *self;
        self.sink.try_send_line(
            &json!({ "type": "progress", "phase": phase, "done": done, "total": total }),
        );
        self.last_sent_at = Instant::now();
    }
}

/// A number of keys, in words.
fn keys(count: u64) -> String {
    if count == 1 { "1 key".to_owned() } else { format!("{count} keys") }
}
