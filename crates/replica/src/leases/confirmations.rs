//! Confirms leadership with `ReadIndex` requests, so that the leader can respond to lease requests.
//!
//! A confirmation shows that no later leader had been elected when the leader requested it. Each
//! later leader, also one of etcd, adds an election timeout to all leases. So a keep-alive that the
//! leader acknowledges within that time of the request lasts for its TTL, whichever member leads by
//! then. The leader refreshes its confirmation while there are leases, and so such a keep-alive
//! costs no round trip.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;

/// The contexts of read indexes for leases begin with this. Those of reads are shorter.
const CONTEXT_PREFIX: &[u8] = b"leases of the leader";
/// The maximum number of confirmations that are in flight, so that those of a leader without a
/// quorum do not pile up in Raft.
const IN_FLIGHT_MAX: usize = 16;
/// The number of refreshes per election timeout.
const REFRESHES_PER_ELECTION_TIMEOUT: u32 = 5;

/// The confirmations of one term. They are numbered from 1, and each also stands for the earlier
/// ones.
#[derive(Debug)]
pub(super) struct LeadershipConfirmations {
    term: u64,
    election_timeout: Duration,
    /// The number of the last confirmation received.
    last_confirmed: u64,
    /// When the later ones were requested.
    requested_at: VecDeque<Duration>,
    valid_until: Duration,
    refresh_at: Duration,
}

impl LeadershipConfirmations {
    pub(super) fn new(term: u64, election_timeout: Duration) -> Self {
        Self {
            term,
            election_timeout,
            last_confirmed: 0,
            requested_at: VecDeque::new(),
            valid_until: Duration::ZERO,
            refresh_at: Duration::ZERO,
        }
    }

    /// The number of the next request.
    #[inline]
    pub(super) fn next_number(&self) -> u64 {
        self.last_confirmed + self.requested_at.len() as u64 + 1
    }

    #[inline]
    pub(super) fn is_confirmed(&self, number: u64) -> bool {
        number <= self.last_confirmed
    }

    /// Whether any later leader would still honour a keep-alive that is acknowledged now.
    pub(super) fn is_recent(&self, now: Duration) -> bool {
        now < self.valid_until
    }

    /// Whether another one is needed to keep the last one recent.
    #[inline]
    pub(super) fn needs_refresh(&self, now: Duration) -> bool {
        self.refresh_at <= now
    }

    #[inline]
    pub(super) fn has_capacity(&self) -> bool {
        self.requested_at.len() < IN_FLIGHT_MAX
    }

    /// The context of the next read index. A leader repeats it with each heartbeat, and so it is
    /// never lost within a term.
    pub(super) fn request(&mut self, now: Duration) -> Bytes {
        let number = self.next_number();
        self.requested_at.push_back(now);
        self.refresh_at = now + self.election_timeout / REFRESHES_PER_ELECTION_TIMEOUT;
        [CONTEXT_PREFIX, &self.term.to_be_bytes(), &number.to_be_bytes()].concat().into()
    }

    /// Handles a read index that a quorum has confirmed, which may be that of a read.
    #[inline]
    pub(super) fn handle(&mut self, context: &[u8]) {
        let Some(number) = self.number_in(context) else { return };
        while self.last_confirmed < number
            && let Some(requested_at) = self.requested_at.pop_front()
        {
            self.last_confirmed += 1;
            // The last quarter is a margin for clock drift.
            self.valid_until = requested_at + self.election_timeout * 3 / 4;
        }
    }

    #[inline]
    fn number_in(&self, context: &[u8]) -> Option<u64> {
        let (term, number) = context.strip_prefix(CONTEXT_PREFIX)?.split_first_chunk::<8>()?;
        let number = u64::from_be_bytes(number.try_into().ok()?);
        (u64::from_be_bytes(*term) == self.term).then_some(number)
    }
}
