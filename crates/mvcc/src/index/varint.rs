//! Unchecked varint encoding, for data that never leaves memory.

/// Appends `number`, seven bits to a byte.
#[inline]
pub(crate) fn put(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Decodes the number that [`put`] has written from the front of `bytes`.
#[inline]
pub(crate) fn take(bytes: &mut &[u8]) -> u64 {
    let mut number = 0;
    let mut shift = 0_u32;
    while let Some(&byte) = bytes.split_off_first() {
        number |= u64::from(byte & 0x7f).wrapping_shl(shift);
        if byte < 0x80 {
            break;
        }
        shift = shift.wrapping_add(7);
    }
    number
}
