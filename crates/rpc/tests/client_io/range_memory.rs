//! Tests that large ranges share the memory that a memory limit leaves them, and that other
//! requests are served meanwhile.

use api::etcdserverpb as pb;
use pb::request_op::Request;
use testkit::kv;

use crate::client::{Call, Client, DELETE, RANGE, TXN, frame, get};
use crate::member::Member;

const MEMORY_BYTES: usize = 4 << 20;
/// Two ways to store 3 MB, as the number of key-value pairs and the size of each. A reactor reads a
/// few pairs itself, and leaves many to a worker thread.
const SHAPES: [(usize, usize); 2] = [(3, 1_000_000), (1000, 3000)];

async fn start((records, row_bytes): (usize, usize)) -> (Member, Client) {
    let member = Member::with_range_memory(MEMORY_BYTES);
    let client = Client::connect(member.address).await;
    for record in 0..records {
        client.put(format!("l{record}"), vec![b'x'; row_bytes]).await;
    }
    (member, client)
}

fn list() -> pb::RangeRequest {
    pb::RangeRequest { key: "l".into(), range_end: "m".into(), serializable: true, ..get() }
}

/// Requests the list on a new connection, and reads nothing.
async fn send_request(member: &Member) -> Call {
    Client::connect(member.address).await.start(RANGE, &[], frame(&list())).await
}

/// Starts to stream a range, and reads nothing.
pub(crate) async fn open_stream(client: &Client, request: &pb::RangeRequest) -> Call {
    client.start("/etcdserverpb.KV/RangeStream", &[], frame(request)).await
}

/// Reads a stream to its end. Returns the merged response, and the size of the largest chunk.
async fn read_stream(mut call: Call) -> (pb::RangeResponse, usize) {
    let mut merged = pb::RangeStreamResponse::default();
    let mut largest = 0;
    let end = loop {
        match call.next_bytes().await {
            Ok(chunk) => {
                largest = largest.max(chunk.len());
                prost::Message::merge(&mut merged, chunk).expect("a chunk");
            }
            Err(end) => break end,
        }
    };
    assert_eq!(end.code, 0, "{}", end.message);
    (merged.range_response.expect("a response"), largest)
}

#[tokio::test]
async fn chunks_are_bounded_when_large_pairs_follow_small_ones() {
    use pb::range_request::SortTarget;

    let (_member, client) = Member::start_with_client().await;
    for record in 0..70 {
        client.put(format!("l{record:02}"), "x").await;
    }
    for record in 0..10 {
        client.put(format!("lk{record}{}", "k".repeat(300_000)), "x").await;
        client.put(format!("lv{record}"), vec![b'x'; 500_000]).await;
    }
    for sort_target in [SortTarget::Key, SortTarget::Mod, SortTarget::Value] {
        for (keys_only, limit) in [(false, 0), (true, 0), (false, 88), (true, 78)] {
            let sort_target = sort_target as i32;
            let request = pb::RangeRequest { sort_target, keys_only, limit, ..list() };
            let (streamed, largest) = read_stream(open_stream(&client, &request).await).await;
            assert!(largest <= (2 << 20) + 100, "{largest} bytes for {request:?}");
            assert!(streamed == client.call(RANGE, &request).await.ok(), "{request:?}");
        }
    }
}

#[tokio::test]
async fn a_stream_goes_on_while_a_list_and_other_streams_are_not_read() {
    // The list holds all of the memory. The second kind of pair needs the streams' spare budget.
    for (row_bytes, unread_streams) in [(50_000, 20), (200_000, 0)] {
        let (member, client) = start((5_000_000 / row_bytes, row_bytes)).await;
        let mut holder = send_request(&member).await;
        holder.head().await;
        let mut unread = Vec::new();
        for _ in 0..unread_streams {
            unread.push(open_stream(&client, &list()).await);
        }
        let (streamed, largest) = read_stream(open_stream(&client, &list()).await).await;
        assert_eq!(streamed.kvs.len(), 5_000_000 / row_bytes);
        assert!(largest < 210_000, "{largest} bytes without a reservation");
    }
}

#[tokio::test]
async fn a_stream_is_read_only_when_its_large_value_fits() {
    let (member, client) = start((5, 1_000_000)).await;
    let mut holder = send_request(&member).await;
    holder.head().await;
    open_stream(&client, &list()).await.reset();
    let waiting = open_stream(&client, &list()).await;
    let mut revision = 0;
    for _ in 0..50 {
        revision = client.put("k", "x").await;
    }
    holder.reset();
    let (streamed, _) = read_stream(waiting).await;
    assert_eq!((streamed.kvs.len(), streamed.header.expect("a header").revision), (5, revision));
}

#[tokio::test]
async fn twenty_streams_of_mixed_values_share_the_memory_while_puts_go_on() {
    let (_member, client) = start((70, 10)).await;
    for (record, bytes) in [1_000_000, 100, 300_000, 50_000, 1_000_000].into_iter().enumerate() {
        client.put(format!("lv{record}"), vec![b'x'; bytes]).await;
    }
    let mut streams = tokio::task::JoinSet::new();
    for _ in 0..20 {
        streams.spawn(read_stream(open_stream(&client, &list()).await));
        client.put("k", "x").await;
    }
    for (streamed, _) in streams.join_all().await {
        assert_eq!((streamed.kvs.len(), streamed.count), (75, 75));
    }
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
            revision = client.put("k", "x").await;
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
    for (records, row_bytes) in SHAPES {
        let (_member, client) = start((3 * records, row_bytes)).await;
        let error = client.call(RANGE, &list()).await.error();
        assert!(error.starts_with("8 the response is larger than 8388608 bytes"), "{error}");
        assert!(error.contains("read the range in pages"), "{error}");
        // This page is larger than the memory, and so is served alone.
        let page = pb::RangeRequest { limit: 2 * records as i64, ..list() };
        assert_eq!(
            client.call(RANGE, &page).await.ok::<pb::RangeResponse>().kvs.len(),
            2 * records
        );
    }
}

/// A transaction that reads the list this many times, after a put if it is a write.
fn lists(count: usize, is_write: bool) -> pb::TxnRequest {
    let put = is_write.then(|| Request::RequestPut(kv::put("written", "")));
    kv::txn(put.into_iter().chain(vec![Request::RequestRange(list()); count]))
}

#[tokio::test]
async fn a_request_whose_response_cannot_fit_is_rejected_before_it_is_proposed() {
    for shape in SHAPES {
        let (member, client) = start(shape).await;
        for is_write in [false, true] {
            let (proposed, _) = member.mock.request_counts();
            let rejected = client.call(TXN, &lists(2, is_write)).await;
            assert_eq!(rejected.code, api::Code::ResourceExhausted as i32, "{}", rejected.message);
            assert_eq!(member.mock.request_counts().0, proposed);
            // Each needs most of the memory, so the one before must have released it.
            for _ in 0..3 {
                let served: pb::TxnResponse = client.call(TXN, &lists(1, is_write)).await.ok();
                assert!(prost::Message::encoded_len(&served) > 3_000_000);
            }
        }
        client.put("lz", vec![b'x'; 1_400_000]).await;
        let delete = |end| pb::DeleteRangeRequest { prev_kv: true, ..kv::delete("l", end) };
        let rejected = client.call(DELETE, &delete("m")).await;
        assert_eq!(rejected.code, api::Code::ResourceExhausted as i32, "{}", rejected.message);
        let deleted: pb::DeleteRangeResponse = client.call(DELETE, &delete("lz")).await.ok();
        assert_eq!(deleted.prev_kvs.len(), shape.0);
    }
}

#[tokio::test]
async fn transactions_that_need_more_than_the_memory_together_take_turns() {
    let (member, _client) = start(SHAPES[0]).await;
    let calls = (0..6).map(|number| {
        let address = member.address;
        tokio::spawn(async move {
            let client = Client::connect(address).await;
            client.call(TXN, &lists(1, number % 2 == 0)).await.ok::<pb::TxnResponse>()
        })
    });
    for call in Vec::from_iter(calls) {
        assert!(prost::Message::encoded_len(&call.await.expect("a response")) > 3_000_000);
    }
}
