//! Logs the outcome of exports, without a line for each batch.

use std::time::{Duration, Instant};

use api::Code;
use api::otlp::PartialSuccess;
use gotext::std_duration;
use platform::Throttle;
use tracing::{info, warn};

use super::retry::Failure;

/// The minimum interval between log lines about partial successes.
const PARTIAL_SUCCESS_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// How much of a collector's message is logged.
const TEXT_CHARS_MAX: usize = 1024;

/// Tracks what has been logged about a collector.
pub(super) struct ExportLog<'a> {
    address: &'a str,
    /// The code of the failure that was logged last, until an export succeeds.
    last_failure_code: Option<Code>,
    partial_success_throttle: Throttle<Instant>,
    /// The spans that were rejected since a partial success was logged last.
    unlogged_rejected_spans: u64,
}

impl<'a> ExportLog<'a> {
    pub(super) fn new(address: &'a str) -> Self {
        Self {
            address,
            last_failure_code: None,
            partial_success_throttle: Throttle::new(PARTIAL_SUCCESS_LOG_INTERVAL),
            unlogged_rejected_spans: 0,
        }
    }

    /// Logs the first failure of a series, and each change of status code.
    pub(super) fn on_failure(&mut self, Failure { status, throttle }: &Failure) {
        if self.last_failure_code.replace(status.code) == Some(status.code) {
            return;
        }
        let address = self.address;
        let error = truncated(&status.to_string());
        let hint = match throttle {
            Some(delay) => format!(
                "the collector asks for a pause of {}; give it more capacity, or lower --distributed-tracing-sampling-rate",
                std_duration(*delay)
            ),
            None => "check that an OTLP/gRPC collector listens at --distributed-tracing-address, and see its log"
                .to_owned(),
        };
        warn!(address, error, hint, "failed to export traces");
    }

    /// Logs recovery from a series of failures, and any partial success.
    pub(super) fn on_success(&mut self, partial: &PartialSuccess, now: Instant) {
        let address = self.address;
        if self.last_failure_code.take().is_some() {
            info!(address, "resumed exporting traces");
        }
        if let Some(rejected) = self.rejected_to_log(partial, now) {
            let error = truncated(&partial.error_message);
            warn!(address, error, "rejected-spans" = rejected, "OTLP partial success");
        }
    }

    /// If a line about this partial success is due, the number of spans that were rejected since
    /// the last line.
    fn rejected_to_log(&mut self, partial: &PartialSuccess, now: Instant) -> Option<u64> {
        self.unlogged_rejected_spans = self
            .unlogged_rejected_spans
            .saturating_add(partial.rejected_spans.try_into().unwrap_or(0));
        if *partial == PartialSuccess::default() || !self.partial_success_throttle.is_due(now) {
            return None;
        }
        Some(std::mem::take(&mut self.unlogged_rejected_spans))
    }
}

fn truncated(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_successes_are_summed_up_once_a_minute() {
        let mut export_log = ExportLog::new("collector");
        let started_at = Instant::now();
        for (seconds, rejected_spans, text, want) in [
            (0, 0, "", None),
            (1, 0, "a warning", Some(0)),
            (2, 3, "over quota", None),
            (60, -1, "", None),
            (61, 4, "", Some(7)),
        ] {
            let partial = PartialSuccess { rejected_spans, error_message: text.to_owned() };
            let now = started_at + Duration::from_secs(seconds);
            assert_eq!(export_log.rejected_to_log(&partial, now), want, "after {seconds} s");
        }
    }
}
