//! OTLP's rules for a failed export: whether the batch is sent again, and how long the exporter
//! waits.
//!
//! DIFF(etcd): etcd drops a batch after ten seconds, and then sends the next one even if the
//! collector has requested a longer backoff.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use api::otlp::{ErrorDetails, RetryInfo};
use api::{Code, Status};
use gotext::base64::{self, Alphabet};
use prost::Message as _;

/// The minimum backoff before each retry, in seconds.
const BACKOFF_SECONDS: [u64; 5] = [1, 2, 4, 8, 16];
/// The longest backoff that a collector can request. One wrong response must not end tracing until
/// the member restarts.
const THROTTLE_MAX: Duration = Duration::from_secs(600);

/// Why an export failed.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) status: Status,
    /// The backoff that the collector has requested.
    pub(super) throttle: Option<Duration>,
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        Self { status, throttle: None }
    }
}

impl From<grpc::End> for Failure {
    fn from(end: grpc::End) -> Self {
        Self { status: end.status, throttle: throttle(&end.details) }
    }
}

/// Finds the `RetryInfo` in the details of a status. Details that cannot be read count as none.
fn throttle(details: &[u8]) -> Option<Duration> {
    let mut bytes = Vec::new();
    // gRPC allows base64 with and without padding.
    base64::decode(details, Alphabet::Standard, details.ends_with(b"="), &mut bytes).ok()?;
    let details = ErrorDetails::decode(&bytes[..]).ok()?.details;
    let info = details
        .iter()
        .find(|detail| detail.type_url.rsplit('/').next() == Some(RetryInfo::NAME))?;
    let delay = RetryInfo::decode(&info.value[..]).ok()?.retry_delay;
    let seconds = Duration::from_secs(delay.seconds.try_into().unwrap_or(0));
    let nanos = Duration::from_nanos(delay.nanos.try_into().unwrap_or(0));
    Some(seconds.saturating_add(nanos).min(THROTTLE_MAX))
}

/// What follows a failure.
#[derive(Debug)]
pub(super) struct RetryDecision {
    /// The time before the next request, with this batch or another one.
    pub(super) delay: Duration,
    /// Whether to send this batch again.
    pub(super) should_retry: bool,
}

/// Decides what follows the failure of an attempt. The first attempt of a batch has the number 0.
pub(super) fn decide(failure: &Failure, attempt: usize) -> RetryDecision {
    use Code::{Aborted, Canceled, DataLoss, DeadlineExceeded, OutOfRange, Unavailable};
    let is_temporary = match failure.status.code {
        Canceled | DeadlineExceeded | Aborted | OutOfRange | Unavailable | DataLoss => true,
        // Without a `RetryInfo` the batch may be too large, which a retry cannot fix.
        Code::ResourceExhausted => failure.throttle.is_some(),
        _ => false,
    };
    if !is_temporary {
        return RetryDecision { delay: Duration::ZERO, should_retry: false };
    }
    let backoff = BACKOFF_SECONDS.get(attempt).map(|seconds| Duration::from_secs(*seconds));
    let delay = backoff.max(failure.throttle).unwrap_or_default();
    RetryDecision { delay: with_jitter(delay), should_retry: backoff.is_some() }
}

/// Adds up to 20 % of jitter, so that the members of a cluster do not all retry at once.
fn with_jitter(delay: Duration) -> Duration {
    let thousandths = (RandomState::new().hash_one(()) % 200) as u32;
    delay + delay * thousandths / 1000
}

#[cfg(test)]
mod tests {
    use api::otlp::{self, Any};

    use super::*;

    fn failure(code: Code, throttle: Option<u64>) -> Failure {
        Failure { status: Status::fixed(code, ""), throttle: throttle.map(Duration::from_secs) }
    }

    #[test]
    fn only_the_codes_that_otlp_names_are_retried() {
        let retried = |throttle| -> Vec<u64> {
            let should_retry =
                |code| decide(&failure(Code::from_number(code), throttle), 0).should_retry;
            (1..=16).filter(|code| should_retry(*code)).collect()
        };
        assert_eq!(retried(None), [1, 4, 10, 11, 14, 15]);
        assert_eq!(retried(Some(0)), [1, 4, 8, 10, 11, 14, 15]);
    }

    #[test]
    fn backoffs_grow_and_are_never_shorter_than_the_collector_has_requested() {
        for (throttle, seconds) in [(None, [1, 2, 4, 8, 16, 0]), (Some(9), [9, 9, 9, 9, 16, 9])] {
            for (attempt, min_delay) in seconds.map(Duration::from_secs).into_iter().enumerate() {
                let next = decide(&failure(Code::Unavailable, throttle), attempt);
                assert!(
                    (min_delay..=min_delay * 6 / 5).contains(&next.delay),
                    "{attempt}: {next:?}"
                );
                assert_eq!(next.should_retry, attempt < 5);
            }
        }
    }

    #[test]
    fn any_delay_is_read_within_limits() {
        for (seconds, nanos, want) in [
            (0, 0, Duration::ZERO),
            (2, 500_000_000, Duration::from_millis(2500)),
            (-3, -1, Duration::ZERO),
            (i64::MAX, i32::MAX, THROTTLE_MAX),
        ] {
            let value =
                RetryInfo { retry_delay: otlp::Duration { seconds, nanos } }.encode_to_vec();
            let info = Any { type_url: "type.googleapis.com/google.rpc.RetryInfo".into(), value };
            let mut text = String::new();
            base64::encode(&ErrorDetails { details: vec![info] }.encode_to_vec(), &mut text);
            let unpadded = text.trim_end_matches('=').as_bytes();
            assert_eq!([text.as_bytes(), unpadded].map(throttle), [Some(want); 2]);
            assert!((0..unpadded.len()).all(|len| throttle(&unpadded[..len]).is_none()));
        }
    }
}
