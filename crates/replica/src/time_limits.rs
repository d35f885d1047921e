//! The time limits that follow from etcd's flags.
//!
//! An operator describes the network with `--election-timeout`. So each limit that includes a round trip, a handshake or a
//! sync is derived from that flag, by a method of [`TimeLimits`].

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

    /// How long a member waits for an answer that it can do without, or from a member that shows no sign of life. It does not
    /// grow with the flags, because a member that is down would cause this delay each time.
    pub const GRACE: Duration = Duration::from_secs(1);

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

    /// [`Self::request`] as a number of ticks of this length.
    #[must_use]
    pub fn request_ticks(self, tick: Duration) -> u32 {
        u32::try_from(self.request().as_nanos() / tick.as_nanos().max(1)).unwrap_or(u32::MAX)
    }

    /// The limit for a question whose failure is an answer, too, so that a client or a start waits for the whole limit. It is
    /// enough for a connection and an election, and ends well before [`Self::request`].
    #[must_use]
    pub fn short_request(self) -> Duration {
        Self::GRACE + 2 * self.election_timeout
    }

    /// How long a leader lets a question about a lease wait for a quorum or for apply: a round trip, and at least etcd's second.
    /// The question is then repeated.
    #[must_use]
    pub fn lease_answer(self) -> Duration {
        self.round_trip().max(Duration::from_secs(1))
    }

    /// The limit for one request to the leader about leases, with the handshakes of TCP and TLS. It ends early enough for a lease
    /// to be renewed at the leader's next URL.
    #[must_use]
    pub fn lease_attempt(self) -> Duration {
        3 * self.lease_answer()
    }

    /// The limit for opening a connection to a peer, without the handshake of TLS, as in etcd.
    #[must_use]
    pub fn dial(self) -> Duration {
        Duration::from_secs(1) + self.election_timeout
    }
}
