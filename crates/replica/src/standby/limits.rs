//! The timeouts of standbys.

use cluster::standby::DetectorLimits;

use crate::TimeLimits;

impl TimeLimits {
    /// The timeouts of failover detection. A standby considers its leader lost after the longest
    /// time that a voter would wait.
    #[must_use]
    pub fn failover_detector(self) -> DetectorLimits {
        DetectorLimits {
            silence: 2 * self.round_trip(),
            request: self.short_request(),
            urgent_request: Self::GRACE,
        }
    }
}
