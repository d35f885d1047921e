//! Tests that a request which waits for consensus counts once and with its key, however its call
//! ends.

use api::Error;
use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request::RequestPut;
use bytes::Bytes;
use serde_json::Value;
use testkit::kv;

use crate::client::{Call, Client, DELETE, PUT, RANGE, TXN, frame};
use crate::deadlines::{SHORT_TIMEOUT, fill, get_all, settle};
use crate::endpoints::get_endpoint;
use crate::member::Member;

/// A request of each kind that waits for consensus, with its method as its key.
fn requests() -> [(&'static str, Bytes); 4] {
    [
        (PUT, frame(&kv::put(PUT, ""))),
        (TXN, frame(&kv::txn([RequestPut(kv::put(TXN, ""))]))),
        (DELETE, frame(&kv::delete(DELETE, ""))),
        (RANGE, frame(&kv::range(RANGE, ""))),
    ]
}

/// Sends the requests, and returns when the member has them.
async fn send_all(client: &Client, headers: &[(&str, &str)]) -> Vec<Call> {
    let mut calls = Vec::new();
    for (path, body) in requests() {
        calls.push(client.start(path, headers, body).await);
    }
    client.catch_up().await;
    calls
}

/// How many requests `/debug/busy` has for a key.
fn counted(member: &Member, key: &str) -> Option<u64> {
    let busy: Value =
        serde_json::from_str(&get_endpoint(member, "GET", "/debug/busy").2).expect("JSON");
    let keys = busy["keys"]["by_requests"].as_array().expect("a list");
    keys.iter().find(|record| record["name"] == key)?["requests"].as_u64()
}

async fn assert_counted(member: &Member, times: u64, ending: &str) {
    settle(member).await;
    for (key, _) in requests() {
        assert_eq!(counted(member, key), Some(times), "{key}, {ending}");
    }
}

#[tokio::test]
async fn a_request_counts_once_with_its_key_however_its_call_ends() {
    let (member, client) = Member::start_with_client().await;
    for call in send_all(&client, &[]).await {
        assert_eq!(call.result().await.code, 0);
    }
    assert_counted(&member, 1, "answered").await;

    member.mock.reject(Some(Error::TooManyRequests));
    for call in send_all(&client, &[]).await {
        assert_ne!(call.result().await.code, 0);
    }
    member.mock.reject(None);
    assert_counted(&member, 2, "refused").await;

    member.mock.pause();
    for call in send_all(&client, &SHORT_TIMEOUT).await {
        assert_ne!(call.result().await.code, 0);
    }
    member.mock.resume();
    assert_counted(&member, 3, "timed out").await;

    member.mock.pause();
    send_all(&client, &[]).await.into_iter().for_each(Call::reset);
    client.catch_up().await;
    member.mock.resume();
    assert_counted(&member, 4, "cancelled").await;
}

/// A reactor checks the deadlines of proposals ten times a second, and those of all calls once a
/// second. The deadlines here are so close together that some pass in the iteration that makes both
/// checks.
#[tokio::test]
async fn a_write_that_times_out_counts_with_its_key_whichever_check_ends_it() {
    const CALLS: u64 = 60;
    let (member, client) = Member::start_with_client().await;
    let put = kv::put("k", "");
    member.mock.pause();
    let mut calls = Vec::new();
    for number in 1..=CALLS {
        calls.push(
            client.start(PUT, &[("grpc-timeout", &format!("{}m", 25 * number))], frame(&put)).await,
        );
    }
    for call in calls {
        assert_ne!(call.result().await.code, 0);
    }
    member.mock.resume();
    settle(&member).await;
    assert_eq!(counted(&member, "k"), Some(CALLS));
}

#[tokio::test]
async fn a_range_that_another_thread_reads_counts_once_with_its_key() {
    let (member, client) = Member::start_with_client().await;
    fill(&client).await;
    for serializable in [false, true] {
        let range = pb::RangeRequest { serializable, ..get_all() };
        assert_eq!(client.call(RANGE, &range).await.code, 0);
    }
    assert_eq!(counted(&member, "k"), Some(2));
}
