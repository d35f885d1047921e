//! The queue between the threads that make lines of the access log and the one that writes them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use api::service::Rpc;
use api::{Code, Error, Status};
use parking_lot::Mutex;

use super::line::{Line, OutcomeStatus, time_now};
use super::rate_limiter::{RateLimitClass, RateLimiter, RequestKind, Suppressed};
use super::text;
use crate::State;
use crate::transport::Remote;

/// While this many bytes wait for the disk, writes are rejected, so that no client can make the log
/// lose lines. If the disk has stalled, lines are dropped instead, because a broken log must not
/// stop the member.
const QUEUE_BYTES_MAX: usize = 64 << 20;
/// While this many bytes wait, reads are only counted, so that they leave queue capacity for
/// writes.
const READS_BYTES_MAX: usize = QUEUE_BYTES_MAX / 2;
/// The disk has stalled if the writer has made no progress for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Queued log lines. The writer polls periodically, so that no request pays for waking it.
#[derive(Debug)]
pub struct AccessLog {
    queue: Mutex<Queue>,
    /// The length of the queue's text, which the reactors read without the lock.
    queued_bytes: AtomicUsize,
    rate_limiter: Mutex<RateLimiter>,
}

#[derive(Debug)]
struct Queue {
    lines: Lines,
    /// When the writer has last taken or written lines.
    last_progress_at: Instant,
}

impl Queue {
    fn is_stalled(&self) -> bool {
        self.last_progress_at.elapsed() >= STALL_TIMEOUT
    }
}

/// Lines of the access log.
#[derive(Debug, Default)]
pub struct Lines {
    /// Whole lines, each with its line end.
    pub text: String,
    /// How many lines were dropped because the queue was full and the disk had stalled.
    pub dropped: u64,
}

/// The client or signal that requested a change outside gRPC: a settings change, or a request on
/// the peer port.
#[derive(Clone, Debug)]
pub struct Requester {
    /// `None` for a signal to the process.
    remote: Option<Remote>,
    user: Option<Arc<str>>,
    started_at: Instant,
}

impl Requester {
    /// The process itself, which has received a signal.
    #[must_use]
    pub fn signal() -> Self {
        Self { remote: None, user: None, started_at: Instant::now() }
    }

    /// A caller on the peer port, with the common name in its certificate and the token that it has
    /// sent. `address` is `None` for a Unix socket.
    #[must_use]
    pub fn peer(
        address: Option<SocketAddr>,
        common_name: Option<&str>,
        token: Option<&str>,
        state: &State,
    ) -> Self {
        let user = match token {
            Some(token) if state.auth.read().is_enabled() => state.identify(token.as_bytes()).ok(),
            _ => None,
        };
        Self::client(Remote::new(address, common_name), user.map(|user| user.name))
    }

    pub(crate) fn client(remote: Remote, user: Option<Arc<str>>) -> Self {
        Self { remote: Some(remote), user, started_at: Instant::now() }
    }
}

impl Default for AccessLog {
    fn default() -> Self {
        let now = Instant::now();
        Self {
            queue: Mutex::new(Queue { lines: Lines::default(), last_progress_at: now }),
            queued_bytes: AtomicUsize::new(0),
            rate_limiter: Mutex::new(RateLimiter::new(now)),
        }
    }
}

impl AccessLog {
    pub(super) fn append(&self, text: &str) {
        let mut queue = self.queue.lock();
        // While the writer works, the queue exceeds its limit only by the writes that were in
        // flight.
        if queue.lines.text.len() < QUEUE_BYTES_MAX || !queue.is_stalled() {
            queue.lines.text.push_str(text);
            self.queued_bytes.store(queue.lines.text.len(), Ordering::Relaxed);
        } else {
            queue.lines.dropped += text.lines().count() as u64;
        }
    }

    /// Whether writes must be rejected until the writer has taken the queue.
    #[inline]
    pub(super) fn is_queue_full(&self) -> bool {
        self.queued_bytes.load(Ordering::Relaxed) >= QUEUE_BYTES_MAX
            && !self.queue.lock().is_stalled()
    }

    pub(super) fn has_capacity_for_reads(&self) -> bool {
        self.queued_bytes.load(Ordering::Relaxed) < READS_BYTES_MAX
    }

    pub(super) fn has_capacity(&self, class: RateLimitClass) -> bool {
        self.rate_limiter.lock().has_capacity(class, Instant::now())
    }

    pub(super) fn charge(&self, class: RateLimitClass, bytes: usize) {
        self.rate_limiter.lock().charge(class, bytes, Instant::now());
    }

    /// Counts a request whose log line is suppressed.
    pub(super) fn count_suppressed(&self, kind: RequestKind) {
        self.rate_limiter.lock().count_suppressed(kind);
    }

    /// Exchanges the waiting lines for `lines`, which must be empty. So both buffers keep their
    /// memory.
    pub fn take(&self, lines: &mut Lines) {
        self.take_with_summary(lines, RateLimiter::take_suppressed_if_due);
    }

    /// Like [`AccessLog::take`], for the final flush. Suppressed requests are summarised
    /// immediately.
    pub fn take_last(&self, lines: &mut Lines) {
        self.take_with_summary(lines, RateLimiter::take_suppressed);
    }

    fn take_with_summary(
        &self,
        lines: &mut Lines,
        take_suppressed: fn(&mut RateLimiter, Instant) -> Option<Suppressed>,
    ) {
        let now = Instant::now();
        let mut queue = self.queue.lock();
        std::mem::swap(&mut queue.lines, lines);
        queue.last_progress_at = now;
        self.queued_bytes.store(0, Ordering::Relaxed);
        drop(queue);
        let suppressed = take_suppressed(&mut self.rate_limiter.lock(), now);
        if let Some(suppressed) = suppressed {
            summarise(suppressed, &mut lines.text);
        }
    }

    /// Records that the disk has taken lines. The writer must call this while it writes, or its
    /// disk counts as stalled.
    pub fn note_progress(&self) {
        self.queue.lock().last_progress_at = Instant::now();
    }

    /// Whether the writer has made no progress for so long that its disk counts as stalled.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.queue.lock().is_stalled()
    }

    /// Logs a change of the settings, or an attempt. Each of `settings` is a name, or `name=value`.
    pub fn record_settings(&self, requester: &Requester, settings: &[String], status: &Status) {
        self.record("Settings/Change", requester, status, OutcomeStatus::Known, |line| {
            line.list("settings", settings.iter().map(String::as_bytes), Line::quoted);
        });
    }

    /// Logs a request for a standby to fail over to the cluster with this ID.
    pub(crate) fn record_failover(&self, requester: &Requester, cluster_id: u64, status: &Status) {
        self.record("Standby/Takeover", requester, status, OutcomeStatus::Known, |line| {
            line.id("cluster", cluster_id);
        });
    }

    /// Logs a request on the peer port to promote a learner.
    pub fn record_promotion(
        &self,
        requester: &Requester,
        member_id: u64,
        result: Result<(), Error>,
    ) {
        let status = result.map_or_else(Status::from, |()| Status::OK);
        let outcome_status = match result {
            Err(Error::Timeout | Error::NoLeader | Error::Stopped) => OutcomeStatus::Unknown,
            _ => OutcomeStatus::Known,
        };
        let method = text::method(Rpc::ClusterMemberPromote);
        self.record(method, requester, &status, outcome_status, |line| {
            line.raw_str("port", "peer");
            line.id("member", member_id);
        });
    }

    /// Logs a request that is not a gRPC call, and so passes no [`Logger`](super::logger::Logger).
    fn record(
        &self,
        method: &'static str,
        Requester { remote, user, started_at }: &Requester,
        status: &Status,
        outcome_status: OutcomeStatus,
        details: impl FnOnce(&mut Line<'_>),
    ) {
        let is_outcome_unknown = outcome_status == OutcomeStatus::Unknown;
        let class = match status.code {
            Code::Ok => None,
            _ if is_outcome_unknown => Some(RateLimitClass::UnknownOutcome),
            _ => Some(RateLimitClass::for_failure(user.as_ref())),
        };
        if class.is_some_and(|class| !self.has_capacity(class)) {
            let host = remote.as_ref().map(Remote::host).unwrap_or_default().to_owned();
            let user = user.clone();
            let result = status.code;
            return self.count_suppressed(RequestKind {
                method,
                host,
                user,
                result,
                is_outcome_unknown,
            });
        }
        let mut text = String::new();
        let mut line = Line::start(&mut text, &time_now(), method);
        if class.is_some() {
            line.enable_truncation();
        }
        if let Some(remote) = remote {
            line.client(remote, user.as_deref());
        }
        details(&mut line);
        if is_outcome_unknown {
            line.raw_str("outcome", "unknown");
        }
        line.result(started_at.elapsed(), status);
        line.end();
        if let Some(class) = class {
            self.charge(class, text.len());
        }
        self.append(&text);
    }

    /// The line that marks a gap of dropped lines in the file.
    #[must_use]
    pub fn gap(dropped: u64) -> String {
        let mut text = String::new();
        let mut line = Line::start(&mut text, &time_now(), "AccessLog/Gap");
        line.number("dropped", dropped);
        line.end();
        text
    }
}

/// Writes the summary line for suppressed requests.
fn summarise(Suppressed { total, kinds }: Suppressed, out: &mut String) {
    let mut line = Line::start(out, &time_now(), "AccessLog/Omitted");
    line.number("omitted", total);
    let kinds = kinds.into_iter().map(|(kind, count)| (kind.method, (kind, count)));
    line.objects("kinds", "request", kinds, |line, (kind, count)| {
        line.text("host", kind.host.as_bytes());
        line.text("user", kind.user.unwrap_or_default().as_bytes());
        if kind.is_outcome_unknown {
            line.raw_str("outcome", "unknown");
        }
        line.raw_str("result", kind.result.name());
        line.number("count", count);
    });
    line.end();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_holds_back_writes_and_drops_lines_only_if_the_disk_has_stalled() {
        let log = AccessLog::default();
        let mut lines = Lines::default();
        log.append(&("x".repeat(QUEUE_BYTES_MAX) + "\n"));
        log.queue.lock().last_progress_at += 1000 * STALL_TIMEOUT;
        log.append("z\n");
        assert!(log.is_queue_full() && !log.has_capacity_for_reads());
        log.queue.lock().last_progress_at = Instant::now() - STALL_TIMEOUT;
        assert!(!log.is_queue_full());
        log.append("a\nb\n");
        log.take(&mut lines);
        assert_eq!((lines.text.len(), lines.dropped), (QUEUE_BYTES_MAX + 3, 2));
        assert!(!log.is_queue_full() && log.has_capacity_for_reads());
        log.append("c\n");
        lines = Lines::default();
        log.take(&mut lines);
        assert_eq!((lines.text.as_str(), lines.dropped), ("c\n", 0));
    }

    #[test]
    fn rejected_changes_of_settings_are_truncated_and_limited() {
        let log = AccessLog::default();
        let mut lines = Lines::default();
        let names = vec!["\0".repeat(2000); 100];
        let rejected = Error::PermissionDenied.into();
        for _ in 0..1000 {
            log.record_settings(&Requester::signal(), &names, &rejected);
        }
        log.record_settings(&Requester::signal(), &["a=1".to_owned()], &Status::OK);
        log.take_last(&mut lines);
        let lines: Vec<&str> = lines.text.lines().collect();
        let [rejections @ .., changed, summary] = &lines[..] else { panic!("{lines:?}") };
        assert!(rejections.len() < 500 && rejections.iter().all(|line| line.len() < 1024));
        assert!(changed.contains(r#""settings":["a=1"]"#), "{changed}");
        assert!(
            summary.contains(&format!(r#""omitted":{},"#, 1000 - rejections.len())),
            "{summary}"
        );
    }
}
