//! Unchecked varint encoding, for data that never leaves memory.

/// Appends `value`, seven bits to a byte.
#[inline]
pub(crate) fn put(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Decodes the number that [`put`] has written from the front of `bytes`.
#[inline]
pub(crate) fn take(bytes: &mut &[u8]) -> u64 {
    let mut value = 0;
    let mut shift = 0_u32;
    while let Some(&byte) = bytes.split_off_first() {
        value |= u64::from(byte & 0x7f).wrapping_shl(shift);
        if byte < 0x80 {
            break;
        }
        shift = shift.wrapping_add(7);
    }
    value
}
