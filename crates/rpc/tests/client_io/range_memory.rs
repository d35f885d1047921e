//! Tests that large ranges share the memory that a memory limit leaves them, and that other
//! requests are served meanwhile.

use api::etcdserverpb as pb;

use crate::client::{Call, Client, PUT, RANGE, frame, get};
use crate::member::Member;

const MEMORY_BYTES: usize = 4 << 20;
/// Two ways to store 3 MB, as the number of key-value pairs and the size of each. A reactor reads a
/// few pairs itself, and leaves many to a worker thread.
const SHAPES: [(usize, usize); 2] = [(3, 1_000_000), (1000, 3000)];

async fn put(client: &Client, key: String, bytes: usize) -> i64 {
    let put =
        pb::PutRequest { key: key.into(), value: vec![b'x'; bytes].into(), ..Default::default() };
    let response: pb::PutResponse = client.call(PUT, &put).await.ok();
    response.header.expect("a header").revision
}

async fn start((rows, row_bytes): (usize, usize)) -> (Member, Client) {
    let member = Member::with_range_memory(MEMORY_BYTES);
    let client = Client::connect(member.address).await;
    for row in 0..rows {
        put(&client, format!("l{row}"), row_bytes).await;
    }
    (member, client)
}

fn list() -> pb::RangeRequest {
    pb::RangeRequest { key: "l".into(), range_end: "m".into(), serializable: true, ..get() }
}

/// Requests the list on a new connection, and reads nothing.
async fn send_request(member: &Member) -> Call {
    let mut call = Client::connect(member.address).await.open(RANGE, &[]).await;
    call.send_bytes(frame(&list()), true);
    call
}

#[tokio::test]
async fn a_list_is_read_only_when_its_response_fits() {
    for shape in SHAPES {
        let (member, client) = start(shape).await;
        let mut first = send_request(&member).await;
        first.head().await;
        let mut second = send_request(&member).await;
        let mut revision = 0;
        for _ in 0..50 {
            revision = put(&client, "k".to_owned(), 1).await;
            assert_eq!(client.call(RANGE, &get()).await.code, 0);
        }
        let [first, second]: [pb::RangeResponse; 2] =
            [first.next().await.expect("a list"), second.next().await.expect("a list")];
        assert_eq!(first.kvs.len(), shape.0);
        assert!(first.kvs == second.kvs);
        assert_eq!(second.header.expect("a header").revision, revision);
    }
}

#[tokio::test]
async fn lists_that_are_cancelled_leave_their_memory_to_others() {
    for shape in SHAPES {
        let (member, client) = start(shape).await;
        let mut first = send_request(&member).await;
        first.head().await;
        let waiting = send_request(&member).await;
        assert_eq!(client.call(RANGE, &get()).await.code, 0);
        waiting.reset();
        first.reset();
        let mut lists = tokio::task::JoinSet::new();
        for _ in 0..6 {
            lists.spawn(send_request(&member).await.result());
        }
        for response in lists.join_all().await {
            assert_eq!(response.ok::<pb::RangeResponse>().kvs.len(), shape.0);
        }
    }
}

#[tokio::test]
async fn a_list_that_can_never_fit_is_rejected_with_advice() {
    for (rows, row_bytes) in SHAPES {
        let (_member, client) = start((3 * rows, row_bytes)).await;
        let error = client.call(RANGE, &list()).await.error();
        assert!(error.starts_with("8 the response is larger than 8388608 bytes"), "{error}");
        assert!(error.contains("read the range in pages"), "{error}");
        // This page is larger than the memory, and so is served alone.
        let page = pb::RangeRequest { limit: 2 * rows as i64, ..list() };
        assert_eq!(client.call(RANGE, &page).await.ok::<pb::RangeResponse>().kvs.len(), 2 * rows);
    }
}
