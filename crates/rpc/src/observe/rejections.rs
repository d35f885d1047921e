//! Logs why RPCs fail with "too many requests". The error cannot include the cause, because
//! clientv3 matches its message.

use std::collections::BTreeMap;
use std::time::Duration;

use api::Error;
use platform::Throttle;
use tokio::time::Instant;
use tracing::warn;

use super::Observer;

/// The shortest time between two warnings of a reactor with the same cause.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The throttle of each cause.
pub(super) type Throttles = BTreeMap<&'static str, Throttle<Instant>>;

impl Observer {
    /// Returns `error`. If that is "too many requests", the log names its cause.
    #[cold]
    pub(crate) fn log_overload(&mut self, error: Error, cause: &'static str) -> Error {
        let throttle = self.throttles.entry(cause).or_insert(Throttle::new(WARNING_INTERVAL));
        if error == Error::TooManyRequests && throttle.is_due(self.now) {
            warn!(
                cause,
                "refused calls as too many requests; check the disks and the links of the members, and find the busiest client with etcdctl top"
            );
        }
        error
    }

    /// Returns "too many requests", and logs its cause.
    pub(crate) fn too_many_requests(&mut self, cause: &'static str) -> Error {
        self.log_overload(Error::TooManyRequests, cause)
    }
}
