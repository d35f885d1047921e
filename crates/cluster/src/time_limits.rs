//! The timeouts derived from etcd's flags.
//!
//! An operator describes the network with `--election-timeout`. So each timeout that includes a
//! round trip, a handshake or an fsync is derived from that flag, by a method of [`TimeLimits`].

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

    /// How long a member waits for a response that it can do without, or from a member that shows
    /// no sign of life. It does not grow with the flags, because a member that is down would cause
    /// this delay each time.
    pub const GRACE: Duration = Duration::from_secs(1);

    /// The timeouts of a member with this `--election-timeout`.
    #[must_use]
    pub const fn new(election_timeout: Duration) -> Self {
        Self { election_timeout, disk: Self::DISK }
    }

    /// The same timeouts with `disk` in place of [`Self::DISK`].
    #[must_use]
    pub const fn with_disk(self, disk: Duration) -> Self {
        Self { disk, ..self }
    }

    /// The longest RTT that the flags allow: one election timeout. With a higher RTT no leader
    /// keeps its quorum.
    #[must_use]
    pub const fn round_trip(self) -> Duration {
        self.election_timeout
    }

    /// The timeout for anything that may need a connection, handshakes, a quorum or an fsync. It is
    /// etcd's request timeout: the time for the disks, and two election timeouts.
    #[must_use]
    pub fn request(self) -> Duration {
        self.disk + 2 * self.election_timeout
    }

    /// [`Self::request`] as a number of ticks of this length.
    #[must_use]
    pub fn request_ticks(self, tick: Duration) -> u32 {
        u32::try_from(self.request().as_nanos() / tick.as_nanos().max(1)).unwrap_or(u32::MAX)
    }

    /// The timeout for a request whose failure is an expected outcome, so that a client or startup
    /// waits for all of it. It is enough for a connection and an election, and ends well before
    /// [`Self::request`].
    #[must_use]
    pub fn short_request(self) -> Duration {
        Self::GRACE + 2 * self.election_timeout
    }

    /// How long a leader lets a lease request wait for a quorum or for apply: one RTT, and at least
    /// one second as in etcd. The request is then retried.
    #[must_use]
    pub fn lease_answer(self) -> Duration {
        self.round_trip().max(Duration::from_secs(1))
    }

    /// The timeout for one request to the leader about leases, including the TCP and TLS
    /// handshakes. It ends early enough for a lease to be renewed at the leader's next URL.
    #[must_use]
    pub fn lease_attempt(self) -> Duration {
        3 * self.lease_answer()
    }

    /// The peer dial timeout, excluding the TLS handshake, as in etcd.
    #[must_use]
    pub fn dial(self) -> Duration {
        Duration::from_secs(1) + self.election_timeout
    }
}
