//! The progress bar of `benchmark` and `etcdctl check`, with the bytes that etcd's tools print on
//! standard error.
//!
//! They print it to a pipe or a file, too, but without carriage returns and the final newline.

use std::io::{self, IsTerminal};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::output;

const REDRAW_INTERVAL: Duration = Duration::from_millis(200);
/// The width if the process has no terminal.
const DEFAULT_COLUMNS: usize = 100;
/// The shortest time between two samples of the rate.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// The weight of a new sample in an exponential moving average over 30 samples.
const SAMPLE_WEIGHT: f64 = 2.0 / 31.0;

/// A progress bar. Its clones only count; [`Progress::until`] draws it.
#[derive(Clone, Debug)]
pub struct Progress {
    completed_steps: Arc<AtomicU64>,
    total: u64,
}

impl Progress {
    /// A bar that is full after `total` steps.
    #[must_use]
    pub fn new(total: u64) -> Self {
        Self { completed_steps: Arc::default(), total }
    }

    /// Counts finished steps.
    pub fn add(&self, count: u64) {
        self.completed_steps.fetch_add(count, Ordering::Relaxed);
    }

    /// Runs `work` to completion, and redraws the bar meanwhile.
    pub async fn until<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        let mut meter = None;
        loop {
            let result = tokio::time::timeout(REDRAW_INTERVAL, &mut work).await;
            let now = Instant::now();
            let completed_steps = self.completed_steps.load(Ordering::Relaxed);
            let meter = meter.get_or_insert_with(|| RateMeter::new(now, completed_steps));
            let is_last = result.is_ok();
            let rate = if is_last {
                meter.overall_rate(now, completed_steps)
            } else {
                meter.recent_rate(now, completed_steps)
            };
            Frame { completed_steps, total: self.total, rate, is_last }.draw();
            if let Ok(result) = result {
                return result;
            }
        }
    }
}

/// Measures steps per second. Its time begins with the first frame, which therefore shows no rate.
struct RateMeter {
    started_at: Instant,
    sampled_at: Instant,
    sampled_steps: u64,
    average_rate: f64,
}

impl RateMeter {
    fn new(now: Instant, completed_steps: u64) -> Self {
        Self { started_at: now, sampled_at: now, sampled_steps: completed_steps, average_rate: 0.0 }
    }

    fn overall_rate(&self, now: Instant, completed_steps: u64) -> f64 {
        if now == self.started_at {
            0.0
        } else {
            completed_steps as f64 / (now - self.started_at).as_secs_f64()
        }
    }

    fn recent_rate(&mut self, now: Instant, completed_steps: u64) -> f64 {
        let elapsed = now - self.sampled_at;
        if elapsed >= SAMPLE_INTERVAL {
            let sample = (completed_steps - self.sampled_steps) as f64 / elapsed.as_secs_f64();
            let weight = if self.average_rate > 0.0 { SAMPLE_WEIGHT } else { 1.0 };
            self.average_rate += (sample - self.average_rate) * weight;
            self.sampled_at = now;
            self.sampled_steps = completed_steps;
        }
        self.average_rate
    }
}

/// One state of the bar.
#[derive(Clone, Copy)]
struct Frame {
    completed_steps: u64,
    total: u64,
    rate: f64,
    is_last: bool,
}

impl Frame {
    fn draw(self) {
        let line = self.line(columns().map_or(DEFAULT_COLUMNS, usize::from));
        if io::stderr().is_terminal() {
            let end = if self.is_last { "\n" } else { "" };
            output::stderr(&format!("\r{line}{end}"));
        } else {
            output::stderr(&line);
        }
    }

    fn line(self, columns: usize) -> String {
        let Self { completed_steps, total, rate, .. } = self;
        let left = if total > 0 {
            format!("{completed_steps} / {total} ")
        } else {
            format!("{completed_steps} ")
        };
        let percent = match total {
            0 => "?".to_owned(),
            _ => format!("{:.2}", completed_steps as f64 / (total as f64 / 100.0)),
        };
        let rate = if rate > 0.0 { rate.round().to_string() } else { "?".to_owned() };
        let right = format!(" {percent}% {rate} p/s");
        let bar_width = columns.saturating_sub(left.len() + right.len());
        let mut bar = format!("[{}]", self.cells(bar_width.saturating_sub(2)));
        bar.truncate(bar_width);
        let mut line = [left, bar, right].concat();
        line.truncate(columns);
        line
    }

    fn cells(self, width: usize) -> String {
        let fraction =
            if self.total > 0 { self.completed_steps as f64 / self.total as f64 } else { 0.0 };
        let mut cells = "-".repeat((fraction.min(1.0) * width as f64).ceil() as usize);
        let is_complete = self.is_last && self.completed_steps >= self.total;
        if !is_complete && cells.pop().is_some() {
            cells.push('>');
        }
        format!("{cells:_<width$}")
    }
}

/// The width of the controlling terminal, or else of standard input.
#[cfg(unix)]
fn columns() -> Option<u16> {
    use rustix::termios::tcgetwinsize;

    let size = match std::fs::File::open("/dev/tty") {
        Ok(terminal) => tcgetwinsize(terminal),
        Err(_) => tcgetwinsize(io::stdin()),
    };
    Some(size.ok()?.ws_col)
}

/// The width of the console without its last column, in which a character would wrap the line.
#[cfg(windows)]
fn columns() -> Option<u16> {
    console::Term::stdout().size_checked().map(|(_, columns)| columns.saturating_sub(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_fills_the_terminal_as_in_etcd() {
        let running = Frame { completed_steps: 1, total: 3, rate: 2.5, is_last: false };
        let finished = Frame { completed_steps: 3, is_last: true, ..running };
        for (frame, line) in [
            (Frame { completed_steps: 0, rate: 0.0, ..running }, "0 / 3 [__________] 0.00% ? p/s"),
            (running, "1 / 3 [--->______] 33.33% 3 p/s"),
            (Frame { completed_steps: 3, ..running }, "3 / 3 [--------->] 100.00% 3 p/s"),
            (finished, "3 / 3 [----------] 100.00% 3 p/s"),
            (Frame { completed_steps: 6, ..finished }, "6 / 3 [----------] 200.00% 3 p/s"),
            (Frame { total: 0, ..finished }, "3 [__________] ?% 3 p/s"),
            (running, "1 / 3 [ 33.33% 3 p/s"),
            (running, "1 / 3  33."),
            (running, ""),
        ] {
            assert_eq!(frame.line(line.len()), line);
        }
    }

    #[test]
    fn the_rate_is_a_moving_average_until_the_last_frame() {
        let started_at = Instant::now();
        let at = |millis| started_at + Duration::from_millis(millis);
        let mut meter = RateMeter::new(started_at, 10);
        assert_eq!(meter.overall_rate(started_at, 10), 0.0);
        assert_eq!(meter.recent_rate(at(400), 50), 0.0);
        assert_eq!(meter.recent_rate(at(1000), 110), 100.0);
        assert_eq!(meter.recent_rate(at(2000), 520).round(), 120.0);
        assert_eq!(meter.overall_rate(at(2000), 520), 260.0);
    }
}
