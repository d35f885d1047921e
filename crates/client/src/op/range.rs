//! Half-open key ranges.

use bytes::Bytes;

use api::range::prefix_end;

/// The end of a range without an upper bound.
pub(crate) const NO_END: &[u8] = &[0];

/// Turns a key into the range of all keys that begin with it.
pub(crate) fn to_prefix(key: &mut Bytes, range_end: &mut Bytes) {
    *range_end = prefix_end(key);
    if key.is_empty() {
        *key = Bytes::from_static(NO_END);
    }
}

/// Turns a key into the range of this key and all that follow it.
pub(crate) fn to_from_key(key: &mut Bytes, range_end: &mut Bytes) {
    *range_end = Bytes::from_static(NO_END);
    if key.is_empty() {
        *key = Bytes::from_static(NO_END);
    }
}

/// Whether a key is in a range.
pub(crate) fn is_within(key: &[u8], start: &[u8], range_end: &[u8]) -> bool {
    match range_end {
        [] => key == start,
        NO_END => key >= start,
        end => key >= start && key < end,
    }
}
