//! The time limits that follow from etcd's flags.
//!
//! An operator describes the network with `--election-timeout`. So each limit that includes a round trip, a handshake or a
//! sync is derived from that flag, here and nowhere else.

use std::time::Duration;

/// How long a member waits for other members and for disks.
#[derive(Clone, Copy, Debug)]
pub struct TimeLimits {
    election_timeout: Duration,
    disk: Duration,
}

impl TimeLimits {
    /// The time that etcd allows a request for the disks and the queues.
    pub const DISK: Duration = Duration::from_secs(5);

    /// The limits of a member with this `--election-timeout`.
    #[must_use]
    pub const fn new(election_timeout: Duration) -> Self {
        Self { election_timeout, disk: Self::DISK }
    }

    /// The same limits with `disk` in place of [`Self::DISK`].
    #[must_use]
    pub const fn with_disk(self, disk: Duration) -> Self {
        Self { disk, ..self }
    }

    /// The longest round trip that the flags allow: one election timeout. Over a longer link no leader keeps its quorum.
    #[must_use]
    pub const fn round_trip(self) -> Duration {
        self.election_timeout
    }

    /// The limit for anything that may need a connection, handshakes, a quorum or a sync. It is etcd's request timeout:
    /// the time for the disks, and two election timeouts.
    #[must_use]
    pub fn request(self) -> Duration {
        self.disk + 2 * self.election_timeout
    }
}
