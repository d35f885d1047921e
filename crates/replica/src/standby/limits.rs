//! The timeouts of standbys.

use cluster::standby::LookoutLimits;

use crate::TimeLimits;

impl TimeLimits {
    /// The timeouts of failover detection. A standby considers its leader lost after the longest
    /// time that a voter would wait.
    #[must_use]
    pub fn lookout(self) -> LookoutLimits {
        LookoutLimits {
            silence: 2 * self.round_trip(),
            question: self.short_request(),
            hurried_question: Self::GRACE,
        }
    }
}
