//! Requests that are small on the wire and large in memory.

use api::service::Rpc;
use api::wire::append_varint;
use client::relay::{Relay, Retry};
use client::{EtcdError, Put};
use tokio::task::JoinSet;

use crate::support::{proxy, run, started};

fn field(tag: u8, content: &[u8]) -> Vec<u8> {
    let mut field = vec![tag];
    append_varint(&mut field, content.len() as u64);
    [&field, content].concat()
}

/// A transaction whose only operation is `txn`.
fn nest_in_txn(txn: &[u8]) -> Vec<u8> {
    field(0x12, &field(0x22, txn))
}

#[test]
fn a_transaction_is_measured_before_it_is_decoded() {
    run(async |setup| {
        let reads = |count| b"\x12\x05\x0a\x03\x0a\x01k".repeat(count);
        let nest = |depth, txn| (0..depth).fold(txn, |txn: Vec<u8>, _| nest_in_txn(&txn));
        let wide = nest_in_txn(&reads(30_000)).repeat(3);
        let deep = nest(200, reads(10_000));
        let too_many = Err(EtcdError::TooManyOps.into());
        for flag in ["--namespace=n/", "--experimental-serializable-ordering"] {
            let (_, client) = proxy(&setup.member, &[flag]).await?;
            let relay = Relay::new(&client, None, false);
            for txn in [wide.clone(), deep.clone(), nest(1000, Vec::new())] {
                assert_eq!(relay.unary(Rpc::KvTxn, Retry::IfUnsent, txn.into()).await, too_many);
            }
        }
        assert_eq!(started(setup, "Txn").await?, 0);
        // Without these options nothing is decoded, and the member decides.
        let relay = Relay::new(&proxy(&setup.member, &[]).await?.1, None, false);
        assert_eq!(relay.unary(Rpc::KvTxn, Retry::IfUnsent, wide.into()).await, too_many);
        assert_eq!(started(setup, "Txn").await?, 1);
        Ok(())
    });
}

#[test]
fn large_requests_wait_for_memory_and_are_all_served() {
    run(async |setup| {
        let (_, client) = proxy(&setup.member, &["--namespace=n/"]).await?;
        let mut writes = JoinSet::new();
        for _ in 0..32 {
            let txn = client.txn().otherwise(Put::new("k", vec![0; 1 << 20]));
            writes.spawn_local(txn.into_future());
        }
        assert!(writes.join_all().await.iter().all(Result::is_ok));
        Ok(())
    });
}
