//! Makes keys and values like etcd's tool.

/// The key for a number: its signed varint, padded with zeros or cut to `size` bytes.
pub(crate) fn key(number: u64, size: usize) -> Vec<u8> {
    let mut key = Vec::with_capacity(size);
    api::wire::append_varint(&mut key, number << 1);
    key.resize(size, 0);
    key
}

/// Picks the next key: sequentially, or at random.
pub(crate) fn pick(number: u64, key_space: u64, is_sequential: bool) -> u64 {
    if is_sequential { number % key_space } else { fastrand::u64(..key_space) }
}

/// Random bytes, which do not compress.
pub(crate) fn random(size: usize) -> Vec<u8> {
    let mut bytes = vec![0; size];
    fastrand::fill(&mut bytes);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_match_go_put_varint() {
        assert_eq!(key(0, 4), [0, 0, 0, 0]);
        assert_eq!(key(1, 2), [2, 0]);
        assert_eq!(key(64, 4), [0x80, 1, 0, 0]);
        assert_eq!(key(300, 8), [0xd8, 4, 0, 0, 0, 0, 0, 0]);
        // If the varint is longer than the key, it is cut; Go's tool panics.
        assert_eq!(key(300, 1), [0xd8]);
    }
}
