//! Request IDs, read IDs and command tokens. Each names the reactor that waits for it.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, RandomState};
use std::time::{Duration, SystemTime};

/// The reactor number of the server's own proposals; no reactor has it.
pub const SERVER_REACTOR: u8 = 63;

/// The reactor number of requests that the server makes for other members; no reactor has it.
pub const PEER_REACTOR: u8 = 62;

const MEMBER_SHIFT: u32 = 48;
const ERA_SHIFT: u32 = 46;
const ERAS: u64 = 4;
const BLOCK_SHIFT: u32 = 44;
const BLOCKS: u64 = 4;
const REACTOR_SHIFT: u32 = 38;
const REACTOR_MASK: u64 = 0x3f;
const COUNTER_BITS: u32 = 38;

/// etcd's IDs have the Unix time in milliseconds from this bit up to the member ID.
const ETCD_TIME_SHIFT: u32 = 8;

/// Generates the request IDs of one reactor, from which lease IDs are made, too.
///
/// The bits from the top: 16 of the member ID, 2 of an era, 2 of a block, 6 of the reactor, and 38
/// of a counter. Two members can have the same 16 bits, and then each sees the other's entries as
/// its own:
///
/// - This member accepts a reply only for the bytes that it has proposed. Each process counts in a
///   block of its choice, from a random number. That covers its earlier processes, too.
/// - etcd compares only the ID. Its counter starts at the time, whose highest bits change every
///   eight years. The era is the value that is furthest from them, so etcd has none of these IDs.
// DIFF(etcd): etcd starts at the time, and so shares IDs with similar members, and repeats them
// after its clock was set back.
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
        let unix_time = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let process = (member_id, std::process::id());
        let block = BuildHasherDefault::<DefaultHasher>::default().hash_one(process) % BLOCKS;
        Self::at(member_id, block, reactor, unix_time)
    }

    fn at(member_id: u64, block: u64, reactor: u8, unix_time: Duration) -> Self {
        assert!(reactor <= SERVER_REACTOR, "a reactor number has six bits");
        let millis = u64::try_from(unix_time.as_millis()).unwrap_or(0);
        let era = ((millis >> (ERA_SHIFT - ETCD_TIME_SHIFT)) + ERAS / 2) % ERAS;
        Self {
            prefix: (member_id << MEMBER_SHIFT)
                | (era << ERA_SHIFT)
                | (block << BLOCK_SHIFT)
                | (u64::from(reactor) << REACTOR_SHIFT),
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
        let ids = RequestIds::at(0xabc_1234, 3, 5, Duration::ZERO);
        let mut ids = RequestIds { counter: 0x34_5678_9a00, ..ids };
        assert_eq!(ids.next_id(), 0x1234_b174_5678_9a01);
        assert_eq!(ids.next_id(), 0x1234_b174_5678_9a02);
        assert_eq!((ids.reactor(), reactor_of(0x1234_b174_5678_9a01)), (5, 5));
    }

    #[test]
    fn no_etcd_that_starts_within_eight_years_has_an_id_of_the_same_era() {
        const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
        let era_of = |id: u64| (id >> ERA_SHIFT) % ERAS;
        for year in 8..200 {
            let era = era_of(RequestIds::at(1, BLOCKS - 1, SERVER_REACTOR, YEAR * year).next_id());
            for etcd_year in year - 8..=year + 8 {
                let millis = (YEAR * etcd_year).as_secs() * 1000;
                assert_ne!(era_of(millis << ETCD_TIME_SHIFT), era, "{year} and {etcd_year}");
            }
        }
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
        let mut ids = RequestIds { counter: counter_mask() - 100, prefix: 0 };
        assert!((0..300).all(|_| ids.next_id() != 0));
    }
}
