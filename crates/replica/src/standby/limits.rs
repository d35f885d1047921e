//! The time limits of standbys.

use cluster::standby::LookoutLimits;

use crate::TimeLimits;

impl TimeLimits {
    /// The limits of the lookout for a takeover. A standby gives its leader up after the longest time for which a voter waits.
    #[must_use]
    pub fn lookout(self) -> LookoutLimits {
        LookoutLimits {
            silence: 2 * self.round_trip(),
            question: self.short_request(),
            hurried_question: Self::GRACE,
        }
    }
}
