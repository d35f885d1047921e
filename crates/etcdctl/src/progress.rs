//! Shows the progress of a slow command on standard error, if that is a terminal.
//!
//! DIFF(etcd): upstream etcdctl shows none for `defrag` and `snapshot save`. Scripts read
//! terminals, too, so a quick command shows nothing, and the progress of a slow one keeps to a line
//! of its own.

use std::pin::pin;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::output;

/// How long an operation runs before its progress appears.
const DELAY: Duration = Duration::from_secs(2);
const SPINNER_INTERVAL: Duration = Duration::from_millis(100);

/// The unit of a progress bar.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Unit {
    Bytes,
    Count,
}

/// A progress bar. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    bar: ProgressBar,
    started_at: Instant,
}

impl Progress {
    pub(crate) fn new(title: &'static str, unit: Unit) -> Self {
        let counts = match unit {
            Unit::Bytes => "{bytes} of {total_bytes}, {bytes_per_sec}",
            Unit::Count => "{pos} of {len}",
        };
        Self::with_template(&format!("{title} {{wide_bar}} {{percent}}% {counts}"))
    }

    fn with_template(template: &str) -> Self {
        let style = ProgressStyle::with_template(template).expect("a template");
        Self { bar: ProgressBar::hidden().with_style(style), started_at: Instant::now() }
    }

    pub(crate) fn set(&self, done: u64, total: u64) {
        self.show_if_slow();
        self.bar.set_length(total);
        self.bar.set_position(done);
    }

    pub(crate) fn add_one(&self) {
        self.show_if_slow();
        self.bar.inc(1);
    }

    /// Ends the line. If it were erased instead, a script would find escape sequences before the
    /// next line's text.
    pub(crate) fn finish(&self) {
        self.bar.abandon();
        if !self.bar.is_hidden() {
            output::stderr("\n");
        }
    }

    fn show_if_slow(&self) {
        if self.started_at.elapsed() >= DELAY && self.bar.is_hidden() {
            self.bar.set_draw_target(ProgressDrawTarget::stderr());
        }
    }
}

/// Runs an operation whose progress is unknown.
pub(crate) async fn with_spinner<T>(message: String, work: impl Future<Output = T>) -> T {
    let progress = Progress::with_template("{spinner} {msg}, {elapsed}");
    progress.bar.set_message(message);
    let mut work = pin!(work);
    loop {
        if let Ok(result) = tokio::time::timeout(SPINNER_INTERVAL, &mut work).await {
            progress.finish();
            return result;
        }
        progress.add_one();
    }
}
