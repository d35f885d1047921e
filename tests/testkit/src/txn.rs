//! Deeply nested transactions.

/// Wraps an encoded transaction in others until there are `count` levels. It does not recurse, so
/// any depth works.
pub fn nest_txn(mut message: Vec<u8>, count: usize) -> Vec<u8> {
    for _ in 1..count {
        for tag in [0x22, 0x12] {
            let mut outer = vec![tag];
            prost::encoding::encode_varint(message.len() as u64, &mut outer);
            outer.append(&mut message);
            message = outer;
        }
    }
    message
}
