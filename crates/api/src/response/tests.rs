//! Each response must have the bytes that prost writes for the same message.

use super::{
    DeleteRangeResponseRef, EventRef, LeaseKeepAliveResponseRef, PutResponseRef, RangeResponseRef,
    RangeStreamResponseRef, ResponseOpRef, TxnResponseRef, WatchResponseRef,
};
use crate::etcdserverpb::response_op::Response;
use crate::etcdserverpb::{
    DeleteRangeResponse, LeaseKeepAliveResponse, PutResponse, RangeResponse, RangeStreamResponse,
    ResponseHeader, ResponseOp, TxnResponse, WatchResponse,
};
use crate::frame::encode_spliced;
use crate::mvccpb::event::EventType;
use crate::mvccpb::{Event, KeyValue};
use crate::splice::Splices;
use crate::strategies;
use crate::wire::Encode;
use bytes::Bytes;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::{Strategy, any, prop_assert_eq, proptest};
use prost::Message;

/// Key-value pairs in both forms: as messages and encoded.
type Kvs = (Vec<KeyValue>, Vec<Bytes>);

fn assert_same_encoding(
    actual: &impl Encode,
    prost_message: &impl Message,
) -> Result<(), proptest::test_runner::TestCaseError> {
    prop_assert_eq!(actual.encode_to_vec(), prost_message.encode_to_vec());
    prop_assert_eq!(actual.encoded_len(), prost_message.encoded_len());
    Ok(())
}

#[test]
fn large_key_values_are_written_without_copying() {
    let encoded_kv = |len: usize| Bytes::from(vec![b'r'; len]);
    let kvs = [
        encoded_kv(10),
        encoded_kv(knobs::SPLICE_BYTES_MIN.get()),
        encoded_kv(knobs::SPLICE_BYTES_MIN.get() - 1),
        encoded_kv(9000),
        encoded_kv(0),
    ];
    let event = EventRef { event_type: EventType::Put, kv: &kvs[3], prev_kv: Some(&kvs[1]) };
    let range = RangeResponseRef { kvs: &kvs, more: true, count: 9, ..Default::default() };
    let events = WatchResponseRef { events: [event, event].into_iter(), ..Default::default() };
    let long = |message: &dyn Fn(&mut Vec<u8>, &mut Splices) -> Vec<u8>| {
        let mut buffer = Vec::new();
        let mut splices = Splices::default();
        let expected_bytes = message(&mut buffer, &mut splices);
        let pieces: Vec<&[u8]> = splices.pieces(&buffer, 0).collect();
        assert!(pieces.concat() == expected_bytes, "the same bytes");
        let addresses = kvs.each_ref().map(|encoded_kv| encoded_kv.as_ptr());
        let shared = pieces.iter().filter_map(|piece| {
            addresses.iter().position(|address| !piece.is_empty() && *address == piece.as_ptr())
        });
        shared.collect::<Vec<_>>()
    };
    let shared = long(&|buffer, splices| {
        encode_spliced(buffer, splices, &RangeStreamResponseRef { range_response: range })
            .expect("not too large");
        let mut expected_bytes = Vec::new();
        crate::frame::encode(
            &mut expected_bytes,
            &RangeStreamResponseRef { range_response: range },
        )
        .expect("not too large");
        expected_bytes
    });
    assert_eq!(shared, [1, 3]);
    let shared = long(&|buffer, splices| {
        encode_spliced(buffer, splices, &events).expect("not too large");
        let mut expected_bytes = Vec::new();
        crate::frame::encode(&mut expected_bytes, &events).expect("not too large");
        expected_bytes
    });
    assert_eq!(shared, [3, 1, 3, 1]);
}

fn first(kvs: &Kvs) -> (Option<KeyValue>, Option<&Bytes>) {
    (kvs.0.first().cloned(), kvs.1.first())
}

/// One event in both forms.
fn event() -> impl Strategy<Value = (Event, Bytes, Option<Bytes>)> {
    (any::<bool>(), strategies::key_value(), option::of(strategies::key_value())).prop_map(
        |(delete, kv, prev_kv)| {
            let encoded = Bytes::from(kv.encode_to_vec());
            let prev_encoded = prev_kv.as_ref().map(|kv| Bytes::from(kv.encode_to_vec()));
            let r#type = i32::from(delete);
            (Event { r#type, kv: Some(kv), prev_kv }, encoded, prev_encoded)
        },
    )
}

proptest! {
    #[test]
    fn range(
        header in strategies::header(),
        kvs in strategies::key_values(),
        more in any::<bool>(),
        count in strategies::int64(),
    ) {
        let prost_message = RangeResponse { header, kvs: kvs.0, more, count };
        let actual = RangeResponseRef { header, kvs: &kvs.1, more, count };
        assert_same_encoding(&actual, &prost_message)?;
        let chunk = RangeStreamResponse { range_response: Some(prost_message) };
        assert_same_encoding(&RangeStreamResponseRef { range_response: actual }, &chunk)?;
    }

    #[test]
    fn put(header in strategies::header(), kvs in strategies::key_values()) {
        let (kv, raw) = first(&kvs);
        let prost_message = PutResponse { header, prev_kv: kv };
        assert_same_encoding(&PutResponseRef { header, prev_kv: raw }, &prost_message)?;
    }

    #[test]
    fn delete_range(
        header in strategies::header(),
        kvs in strategies::key_values(),
        deleted in strategies::int64(),
    ) {
        let prost_message = DeleteRangeResponse { header, deleted, prev_kvs: kvs.0 };
        assert_same_encoding(&DeleteRangeResponseRef { header, deleted, prev_kvs: &kvs.1 }, &prost_message)?;
    }

    #[test]
    fn txn(
        header in strategies::header(),
        kvs in strategies::key_values(),
        succeeded in any::<bool>(),
        depth in 0..4usize,
    ) {
        let (mut prost_message, mut actual) = flat_txn(header, &kvs, succeeded);
        for _ in 0..depth {
            // As in etcd, the response of a nested transaction has a header, which is empty.
            prost_message.header = Some(ResponseHeader::default());
            actual.header = Some(ResponseHeader::default());
            let (mut outer, mut outer_ref) = flat_txn(header, &kvs, !succeeded);
            outer.responses.push(ResponseOp { response: Some(Response::ResponseTxn(prost_message)) });
            outer_ref.responses.push(ResponseOpRef::Txn(actual));
            prost_message = outer;
            actual = outer_ref;
        }
        assert_same_encoding(&actual, &prost_message)?;
    }

    #[test]
    fn watch(
        header in strategies::header(),
        ids in (strategies::int64(), strategies::int64()),
        flags in (any::<bool>(), any::<bool>(), any::<bool>()),
        cancel_reason in any::<String>(),
        events in vec(event(), 0..4),
    ) {
        let (watch_id, compact_revision) = ids;
        let (created, canceled, fragment) = flags;
        let actual = WatchResponseRef {
            header,
            watch_id,
            created,
            canceled,
            compact_revision,
            cancel_reason: &cancel_reason,
            fragment,
            events: events.iter().map(|(event, kv, prev_kv)| EventRef {
                event_type: event.r#type(),
                kv,
                prev_kv: prev_kv.as_ref(),
            }),
        };
        let prost_message = WatchResponse {
            header,
            watch_id,
            created,
            canceled,
            compact_revision,
            cancel_reason: cancel_reason.clone(),
            fragment,
            events: events.iter().map(|(event, _, _)| event.clone()).collect(),
        };
        assert_same_encoding(&actual, &prost_message)?;
    }

    #[test]
    fn lease_keep_alive(header in strategies::header(), id in strategies::int64(), ttl in strategies::int64()) {
        let prost_message = LeaseKeepAliveResponse { header, id, ttl };
        assert_same_encoding(&LeaseKeepAliveResponseRef { header, id, ttl }, &prost_message)?;
    }
}

/// A transaction with one response of each kind except a nested transaction, in both forms.
fn flat_txn(
    header: Option<ResponseHeader>,
    kvs: &Kvs,
    succeeded: bool,
) -> (TxnResponse, TxnResponseRef<'_>) {
    let (kv, raw) = first(kvs);
    let range = RangeResponse { header, kvs: kvs.0.clone(), more: succeeded, count: 3 };
    let delete = DeleteRangeResponse { header, deleted: 2, prev_kvs: kvs.0.clone() };
    let responses = [
        Response::ResponseRange(range),
        Response::ResponsePut(PutResponse { header, prev_kv: kv }),
        Response::ResponseDeleteRange(delete),
    ];
    let responses = responses.map(|response| ResponseOp { response: Some(response) }).to_vec();
    let refs = vec![
        ResponseOpRef::Range(RangeResponseRef { header, kvs: &kvs.1, more: succeeded, count: 3 }),
        ResponseOpRef::Put(PutResponseRef { header, prev_kv: raw }),
        ResponseOpRef::DeleteRange(DeleteRangeResponseRef { header, deleted: 2, prev_kvs: &kvs.1 }),
    ];
    (
        TxnResponse { header, succeeded, responses },
        TxnResponseRef { header, succeeded, responses: refs },
    )
}

#[test]
fn delete_event_encoding_matches_go() {
    let kv = Bytes::from_static(b"\x0a\x01k\x18\x07");
    let event = EventRef { event_type: EventType::Delete, kv: &kv, prev_kv: None };
    assert_eq!(event.encode_to_vec(), b"\x08\x01\x12\x05\x0a\x01k\x18\x07");
}
