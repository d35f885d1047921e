//! The layout of request IDs, as in the server: the low 16 bits of the member ID, a 4-bit reactor
//! number, and a 44-bit counter.

const MEMBER_SHIFT: u32 = 48;
const REACTOR_SHIFT: u32 = 44;

/// The reactor number in the IDs of client requests.
pub(crate) const CLIENT_REACTOR: u64 = 0;
/// The reactor number in the IDs of membership changes and alarms that the simulator proposes.
pub(crate) const OPERATOR_REACTOR: u64 = 1;
/// The reactor number in the IDs of the server's own requests, as in `rpc`.
pub(crate) const SERVER_REACTOR: u64 = 15;

/// Builds a request ID.
pub(crate) const fn new(member_id: u64, reactor: u64, counter: u64) -> u64 {
    (member_id << MEMBER_SHIFT) | (reactor << REACTOR_SHIFT) | counter
}

/// The low 16 bits of the ID of the member that received the request.
pub(crate) const fn member_of(id: u64) -> u64 {
    id >> MEMBER_SHIFT
}

/// The reactor number of a request ID.
pub(crate) const fn reactor_of(id: u64) -> u64 {
    (id >> REACTOR_SHIFT) & 0xf
}

/// The request ID without its member bits.
pub(crate) const fn without_member(id: u64) -> u64 {
    id & ((1 << MEMBER_SHIFT) - 1)
}

/// The request ID with a counter of zero.
pub(crate) const fn without_counter(id: u64) -> u64 {
    id >> REACTOR_SHIFT << REACTOR_SHIFT
}
