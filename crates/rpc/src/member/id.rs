//! Request IDs, read IDs and command tokens. Each names the reactor that waits for it.

use std::hash::{BuildHasher as _, RandomState};

/// The reactor number of the server's own proposals; no reactor has it.
pub const SERVER_REACTOR: u8 = 63;

/// The reactor number of requests that the server makes for other members; no reactor has it.
pub const PEER_REACTOR: u8 = 62;

const MEMBER_SHIFT: u32 = 48;
const REACTOR_SHIFT: u32 = 42;
const REACTOR_MASK: u64 = 0x3f;
const COUNTER_BITS: u32 = 42;

/// Generates request IDs that are unique across members, reactors and restarts.
///
/// The bits from the top: 16 of the member ID, 6 of the reactor, and 42 of a counter. The counter
/// starts at a random number, so that a request does not get the reply to an earlier process's.
// DIFF(etcd): etcd starts at the time, and so repeats IDs after its clock was set back.
#[derive(Clone, Debug)]
pub struct RequestIds {
    prefix: u64,
    counter: u64,
}

impl RequestIds {
    /// Creates the IDs of `reactor` (0 to 63) of a member.
    ///
    /// # Panics
    /// If `reactor` does not fit into six bits.
    #[must_use]
    pub fn new(member_id: u64, reactor: u8) -> Self {
        assert!(reactor <= SERVER_REACTOR, "a reactor number has six bits");
        Self {
            prefix: (member_id << MEMBER_SHIFT) | (u64::from(reactor) << REACTOR_SHIFT),
            // Apply counts up from its first ID without wrapping, so the upper half stays free.
            counter: RandomState::new().hash_one(()) & (counter_mask() >> 1),
        }
    }

    /// The next ID; never 0.
    pub fn next_id(&mut self) -> u64 {
        self.counter = self.counter.wrapping_add(1) & counter_mask();
        let id = self.prefix | self.counter;
        if id == 0 { self.next_id() } else { id }
    }

    /// The reactor these IDs belong to.
    #[must_use]
    pub fn reactor(&self) -> u8 {
        reactor_of(self.prefix)
    }
}

/// The reactor that waits for this request ID.
#[must_use]
pub fn reactor_of(id: u64) -> u8 {
    u8::try_from((id >> REACTOR_SHIFT) & REACTOR_MASK).unwrap_or(SERVER_REACTOR)
}

/// Identifies what a reactor waits for: a read index, the response to a command or to a request for
/// the leader, or the responses of a watch stream. The high 16 bits name the reactor, and the
/// others count up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Token(pub u64);

impl Token {
    const REACTOR_SHIFT: u32 = 48;

    /// The token before the first one of this reactor.
    #[must_use]
    pub const fn start(reactor: u8) -> Self {
        Self((reactor as u64) << Self::REACTOR_SHIFT)
    }

    /// The token after this one.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// Advances to the next token, and returns its number.
    pub(crate) fn advance(&mut self) -> u64 {
        *self = self.next();
        self.0
    }

    /// The reactor that waits.
    #[must_use]
    pub fn reactor(self) -> u8 {
        u8::try_from(self.0 >> Self::REACTOR_SHIFT).unwrap_or(u8::MAX)
    }
}

const fn counter_mask() -> u64 {
    (1 << COUNTER_BITS) - 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_names_member_and_reactor() {
        let mut ids = RequestIds { counter: 0x34_5678_9a00, ..RequestIds::new(0xabc_1234, 5) };
        assert_eq!(ids.next_id(), 0x1234_1434_5678_9a01);
        assert_eq!(ids.next_id(), 0x1234_1434_5678_9a02);
        assert_eq!((ids.reactor(), reactor_of(0x1234_1434_5678_9a01)), (5, 5));
    }

    #[test]
    fn each_start_has_other_ids() {
        let first_ids = [(); 3].map(|()| RequestIds::new(1, 0).next_id());
        assert!(first_ids[0] != first_ids[1] && first_ids[1] != first_ids[2]);
    }

    #[test]
    fn the_counter_does_not_run_into_the_reactor() {
        let mut ids =
            RequestIds { counter: counter_mask() - 100, ..RequestIds::new(1, SERVER_REACTOR) };
        let last: Vec<u64> = (0..300).map(|_| ids.next_id()).collect();
        assert!(last.iter().all(|id| reactor_of(*id) == SERVER_REACTOR && id >> 48 == 1));
        let mut unique = last.clone();
        unique.sort_unstable();
        unique.dedup();
        assert_eq!(unique.len(), last.len());
    }

    #[test]
    fn a_token_names_its_reactor() {
        let token = Token::start(PEER_REACTOR).next();
        assert_eq!((token.0, token.reactor()), (0x003e_0000_0000_0001, PEER_REACTOR));
    }

    #[test]
    fn no_id_is_zero() {
        let mut ids = RequestIds { counter: counter_mask() - 100, ..RequestIds::new(0, 0) };
        assert!((0..300).all(|_| ids.next_id() != 0));
    }
}
