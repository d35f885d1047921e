//! The format of what a member tells its peers before its messages.
//!
//! ```text
//! handshake:  version byte, records of 32 bytes (the term history), a shorter trailer (the origin)
//! ```
//!
//! Either part may be empty. A handshake of another version counts as empty.

use bytes::Bytes;

/// The first byte.
pub const VERSION: u8 = 1;
/// The size of a record.
pub const RECORD_BYTES: usize = 32;

/// The records and the trailer of a handshake.
pub fn split(handshake: &[u8]) -> (&[[u8; RECORD_BYTES]], &[u8]) {
    handshake.strip_prefix(&[VERSION]).unwrap_or_default().as_chunks()
}

/// Adds a trailer to a handshake, which may be empty.
pub(crate) fn with_trailer(handshake: &[u8], trailer: &[u8]) -> Bytes {
    assert!(trailer.len() < RECORD_BYTES, "a trailer is shorter than a record");
    [&[VERSION], split(handshake).0.as_flattened(), trailer].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trailer_changes_no_record() {
        for handshake in [Vec::new(), vec![VERSION; 1 + 2 * RECORD_BYTES]] {
            let (records, trailer) = split(&handshake);
            assert_eq!(trailer, b"");
            assert_eq!(split(&with_trailer(&handshake, b"origin")), (records, &b"origin"[..]));
        }
    }
}
