//! The records that the lessor writes and reads: `leasepb.Lease`, with the same bytes as etcd's.

use std::ops::ControlFlow;

use api::leasepb;
use backend::{Backend, Bucket};
use lease::{Lessor, RestoreError};
use proptest::prelude::{any, prop_assert_eq, proptest};
use prost::Message;

fn records(backend: &Backend) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut records = Vec::new();
    let scanned = backend.reader().scan(Bucket::Lease, &[], &[], 0, |key, value| {
        records.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    });
    scanned.expect("no fault");
    records
}

#[test]
fn bytes_of_etcd() {
    let mut backend = crate::backend();
    let mut lessor = crate::restore(&backend);
    lessor.grant(&mut backend, 0x32695, 60).expect("granted");
    lessor.grant(&mut backend, -1, 2).expect("granted");
    lessor.apply_checkpoint(&mut backend, -1, 1, true);
    let key = vec![0, 0, 0, 0, 0, 3, 0x26, 0x95];
    let negative_key = vec![255; 8];
    let record = vec![0x08, 0x95, 0xcd, 0x0c, 0x10, 0x3c];
    let negative = vec![0x08, 255, 255, 255, 255, 255, 255, 255, 255, 255, 1, 0x10, 2, 0x18, 1];
    assert_eq!(records(&backend), [(key, record), (negative_key, negative)]);
}

#[test]
fn a_term_checkpoint_that_is_cleared_after_a_downgrade_does_not_come_back() {
    let mut backend = crate::backend();
    let mut lessor = crate::restore(&backend);
    lessor.grant(&mut backend, 1, 60).expect("granted");
    let granted = records(&backend);
    lessor.apply_checkpoint(&mut backend, 1, -5, true);
    assert_ne!(records(&backend), granted);
    lessor.apply_checkpoint(&mut backend, 1, 0, false);
    assert_eq!(records(&backend), granted);
}

fn restore_row(record: &[u8]) -> Result<Lessor, RestoreError> {
    let mut backend = crate::backend();
    backend.put(Bucket::Lease, &[0; 8], record.to_vec().into());
    Lessor::restore(&backend, 2)
}

#[test]
fn malformed() {
    for record in [&[0x08][..], &[0x08, 0x80], &[0x0b], &[0x22, 5, 1], &[0x00, 0x01], &[255; 12]] {
        assert!(matches!(restore_row(record), Err(RestoreError::Corrupted(_))), "{record:x?}");
    }
    // Unknown fields of every wire type.
    let unknown = [0x20, 1, 0x29, 0, 0, 0, 0, 0, 0, 0, 0, 0x32, 1, 0, 0x3d, 0, 0, 0, 0, 0x08, 7];
    assert!(restore_row(&unknown).expect("restored").table().ids().eq([7]));
}

/// Writes a message as the rules of protocol buffers say: a tag and a varint for each field that is
/// not zero.
fn encode_by_hand(fields: [i64; 3]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (tag, field) in [0x08, 0x10, 0x18].into_iter().zip(fields).filter(|(_, field)| *field != 0)
    {
        bytes.push(tag);
        let mut rest = field.cast_unsigned();
        while rest >= 0x80 {
            bytes.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        bytes.push(rest as u8);
    }
    bytes
}

proptest! {
    #[test]
    fn round_trip(id: i64, ttl: i64, remaining_ttl: i64) {
        for (id, ttl, remaining_ttl) in [(id, ttl, remaining_ttl), (id, ttl, 0), (0, 0, 0)] {
            let row = leasepb::Lease { id, ttl, remaining_ttl };
            let bytes = row.encode_to_vec();
            prop_assert_eq!(&bytes, &encode_by_hand([id, ttl, remaining_ttl]));
            prop_assert_eq!(leasepb::Lease::decode(&bytes[..]), Ok(row));
        }
    }

    #[test]
    fn decoding_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
        let _ = leasepb::Lease::decode(&bytes[..]);
    }
}
