//! Varint encoding. Only [`try_take`] checks its input.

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

/// Like [`take`], but returns `None` unless `bytes` begin with a whole number.
#[inline]
pub(crate) fn try_take(bytes: &mut &[u8]) -> Option<u64> {
    const BYTES_MAX: usize = 10;
    bytes.iter().take(BYTES_MAX).any(|byte| *byte < 0x80).then(|| take(bytes))
}
