use std::sync::atomic::Ordering;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::mvccpb::event::EventType;
use pb::watch_request::RequestUnion;
use sha2::{Digest, Sha256};
use testkit::kv;

use crate::client::{Call, Client, End, RANGE, WATCH, frame, get};
use crate::member::{Member, NEVER, limits};
use crate::range_memory::open_stream;

const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

fn create(key: &str, edit: impl FnOnce(&mut pb::WatchCreateRequest)) -> pb::WatchRequest {
    let mut create = pb::WatchCreateRequest { key: key.to_owned().into(), ..Default::default() };
    edit(&mut create);
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

fn cancel(watch_id: i64) -> pb::WatchRequest {
    let cancel = pb::WatchCancelRequest { watch_id };
    pb::WatchRequest { request_union: Some(RequestUnion::CancelRequest(cancel)) }
}

fn progress() -> pb::WatchRequest {
    let progress = pb::WatchProgressRequest {};
    pb::WatchRequest { request_union: Some(RequestUnion::ProgressRequest(progress)) }
}

fn show(response: &pb::WatchResponse) -> String {
    let mut text =
        format!("{}@{}", response.watch_id, response.header.map_or(-1, |header| header.revision));
    for (is_set, word) in [
        (response.created, " created"),
        (response.canceled, " canceled"),
        (response.fragment, " fragment"),
    ] {
        if is_set {
            text.push_str(word);
        }
    }
    if response.compact_revision != 0 {
        text.push_str(&format!(" compacted {}", response.compact_revision));
    }
    if !response.cancel_reason.is_empty() {
        text.push_str(&format!(" ({})", response.cancel_reason));
    }
    for event in &response.events {
        let kv = event.kv.clone().unwrap_or_default();
        let kind = if event.r#type() == EventType::Put { "put" } else { "delete" };
        let key = String::from_utf8_lossy(&kv.key);
        text.push_str(&format!(" {kind} {key}={}", String::from_utf8_lossy(&kv.value)));
        if let Some(prev) = &event.prev_kv {
            text.push_str(&format!(" was {}", String::from_utf8_lossy(&prev.value)));
        }
    }
    text
}

async fn next(watch: &mut Call) -> String {
    match watch.next::<pb::WatchResponse>().await {
        Ok(response) => show(&response),
        Err(End { code, message }) => format!("end {code} {message}"),
    }
}

/// Opens a stream that watches the key `a`.
async fn watch_a(client: &Client) -> Call {
    let mut watch = client.open(WATCH, &[]).await;
    watch.send(&create("a", |_| ()));
    assert_eq!(next(&mut watch).await, "0@1 created");
    watch
}

#[tokio::test]
async fn a_watch_receives_changes() {
    let (_member, client) = Member::start_with_client().await;
    let mut watch = client.open(WATCH, &[]).await;
    watch.send(&create("a", |create| create.prev_kv = true));
    assert_eq!(next(&mut watch).await, "0@1 created");
    client.put("a", "1").await;
    assert_eq!(next(&mut watch).await, "0@2 put a=1");
    client.put("b", "1").await;
    client.put("a", "2").await;
    assert_eq!(next(&mut watch).await, "0@4 put a=2 was 1");
    watch.send(&progress());
    assert_eq!(next(&mut watch).await, "-1@4");
    watch.send(&cancel(7));
    watch.send(&cancel(0));
    assert_eq!(next(&mut watch).await, "0@4 canceled");
}

#[tokio::test]
async fn one_progress_request_is_enough_for_a_watch_from_the_past() {
    let (_member, client) = Member::start_with_client().await;
    client.put("a", "1").await;
    client.put("b", "1").await;
    let mut watch = client.open(WATCH, &[]).await;
    watch.send(&create("a", |create| create.start_revision = 2));
    watch.send(&progress());
    assert_eq!(next(&mut watch).await, "0@3 created");
    assert_eq!(next(&mut watch).await, "0@3 put a=1");
    assert_eq!(next(&mut watch).await, "-1@3");
}

#[tokio::test]
async fn watches_are_numbered_and_rejected() {
    let (_member, client) = Member::start_with_client().await;
    let mut watch = watch_a(&client).await;
    watch.send(&create("a", |create| create.watch_id = -5));
    assert_eq!(next(&mut watch).await, "-5@1 created");
    watch.send(&create("a", |create| create.watch_id = -5));
    assert_eq!(
        next(&mut watch).await,
        "-1@1 created canceled (mvcc: duplicate watch ID provided on the WatchStream)"
    );
    watch.send(&create("b", |create| create.range_end = "a".into()));
    assert_eq!(next(&mut watch).await, "-1@1 created canceled (mvcc: watcher range is empty)");
    watch.send(&create("b", |create| create.start_revision = -1));
    assert_eq!(
        next(&mut watch).await,
        "-1@1 created canceled (etcdserver: mvcc: required revision has been compacted)"
    );
    watch.send(&pb::WatchRequest::default());
    watch.send(&create("", |create| create.range_end = "\0".into()));
    assert_eq!(next(&mut watch).await, "1@1 created");
}

#[tokio::test]
async fn a_watch_continues_after_a_half_close() {
    let (_member, client) = Member::start_with_client().await;
    let mut watch = client.open(WATCH, &[]).await;
    watch.send(&create("a", |_| ()));
    watch.half_close();
    assert_eq!(next(&mut watch).await, "0@1 created");
    client.put("a", "1").await;
    assert_eq!(next(&mut watch).await, "0@2 put a=1");
}

#[tokio::test]
async fn a_watch_catches_up_and_is_notified_of_compactions() {
    let (_member, client) = Member::start_with_client().await;
    for value in ["1", "2", "3"] {
        client.put("a", value).await;
    }
    let mut watch = client.open(WATCH, &[]).await;
    watch.send(&create("a", |create| create.start_revision = 3));
    assert_eq!(next(&mut watch).await, "0@4 created");
    assert_eq!(next(&mut watch).await, "0@4 put a=2 put a=3");
    let compact = pb::CompactionRequest { revision: 4, physical: false };
    let _: pb::CompactionResponse = client.call("/etcdserverpb.KV/Compact", &compact).await.ok();
    watch.send(&create("a", |create| create.start_revision = 2));
    assert_eq!(next(&mut watch).await, "1@4 created");
    assert_eq!(next(&mut watch).await, "1@0 canceled compacted 4");
}

#[tokio::test]
async fn big_responses_are_fragmented_on_request() {
    let (_member, client) =
        Member::with_client(rpc::Limits { max_request_bytes: 1 << 20, ..limits() }).await;
    let value = "x".repeat(900 << 10);
    for key in ["a", "b", "c"] {
        client.put(key, &value).await;
    }
    let mut watch = client.open(WATCH, &[]).await;
    watch.send(&create("a", |create| {
        create.range_end = "z".into();
        create.start_revision = 2;
        create.fragment = true;
    }));
    assert_eq!(next(&mut watch).await, "0@4 created");
    let mut shapes = Vec::new();
    for _ in 0..3 {
        let response: pb::WatchResponse = watch.next().await.expect("a piece");
        shapes.push((response.events.len(), response.fragment));
    }
    assert_eq!(shapes, [(1, true), (1, true), (1, false)]);
}

#[tokio::test]
async fn a_watch_that_is_not_read_does_not_fill_the_memory() {
    let (member, client) = Member::start_with_client().await;
    let reader = Client::connect(member.address).await;
    let mut watch = watch_a(&client).await;
    // The client's window is 64 KiB. What exceeds it and the limit of the hub has to wait in the
    // store.
    let value = "x".repeat(100 << 10);
    for _ in 0..300 {
        reader.put("a", &value).await;
    }
    let mut seen = 0;
    let mut last = 1;
    while seen < 300 {
        let response: pb::WatchResponse = watch.next().await.expect("events");
        for event in response.events {
            let revision = event.kv.map_or(0, |kv| kv.mod_revision);
            assert_eq!(revision, last + 1);
            last = revision;
            seen += 1;
        }
    }
}

#[tokio::test]
async fn what_waits_for_a_slow_client_comes_in_order_on_each_stream() {
    let (member, client) = Member::start_with_client().await;
    let writer = Client::connect(member.address).await;
    let mut watches = Vec::new();
    for _ in 0..20 {
        watches.push(watch_a(&client).await);
    }
    // This is far more than the windows of the streams and the connection, and than the limits of
    // unsent data on them.
    let value = "x".repeat(200 << 10);
    for _ in 0..40 {
        writer.put("a", &value).await;
    }
    let mut readers = tokio::task::JoinSet::new();
    for mut watch in watches {
        readers.spawn(async move {
            let mut revisions = Vec::new();
            while revisions.len() < 40 {
                let response: pb::WatchResponse = watch.next().await.expect("events");
                let of = |event: api::mvccpb::Event| event.kv.map(|kv| kv.mod_revision);
                revisions.extend(response.events.into_iter().map(of));
            }
            revisions
        });
    }
    for revisions in readers.join_all().await {
        assert!(revisions.into_iter().eq((2..42).map(Some)));
    }
}

#[tokio::test]
async fn streams_that_are_not_read_hold_up_no_other_of_their_connection() {
    let (member, client) = Member::start_with_client().await;
    let writer = Client::connect(member.address).await;
    let mut unread = Vec::new();
    for _ in 0..8 {
        unread.push(watch_a(&client).await);
    }
    let mut watch = watch_a(&client).await;
    let value = "x".repeat(1 << 20);
    for _ in 0..3 {
        let revision = writer.put("a", &value).await;
        let response: pb::WatchResponse = watch.next().await.expect("events");
        assert_eq!(response.header.map(|header| header.revision), Some(revision));
    }
}

#[tokio::test]
async fn many_watches_on_one_stream() {
    let (_member, client) = Member::start_with_client().await;
    let mut watch = client.open(WATCH, &[]).await;
    for _ in 0..20_000 {
        watch.send(&create("a", |_| ()));
    }
    for n in 0..20_000 {
        assert_eq!(next(&mut watch).await, format!("{n}@1 created"));
    }
    client.put("a", "1").await;
    let mut ids: Vec<i64> = Vec::new();
    while ids.len() < 20_000 {
        ids.push(watch.next::<pb::WatchResponse>().await.expect("events").watch_id);
    }
    ids.sort_unstable();
    assert!(ids.into_iter().eq(0..20_000));
}

#[tokio::test]
async fn leases_are_kept_alive() {
    let (_member, client) = Member::start_with_client().await;
    client.grant(5, 60).await;
    let mut keep_alives = client.open(KEEP_ALIVE, &[]).await;
    for (id, ttl) in [(5, 60), (6, 0), (5, 60)] {
        keep_alives.send(&pb::LeaseKeepAliveRequest { id });
        let response: pb::LeaseKeepAliveResponse = keep_alives.next().await.expect("an answer");
        assert_eq!((response.id, response.ttl), (id, ttl));
        assert_eq!(response.header.map(|header| header.revision), Some(1));
    }
    keep_alives.half_close();
    let end = keep_alives.next_bytes().await.expect_err("the end");
    assert_eq!(end, End { code: 0, message: String::new() });
}

#[tokio::test]
async fn endless_keep_alives_are_all_answered() {
    let (_member, client) = Member::start_with_client().await;
    let mut keep_alives = client.open(KEEP_ALIVE, &[]).await;
    for id in 0..3000 {
        keep_alives.send(&pb::LeaseKeepAliveRequest { id });
    }
    keep_alives.half_close();
    for id in 0..3000 {
        let response: pb::LeaseKeepAliveResponse = keep_alives.next().await.expect("an answer");
        assert_eq!((response.id, response.ttl), (id, 0));
    }
    assert_eq!(keep_alives.next_bytes().await.map_err(|end| end.code), Err(0));
}

/// There are more keep-alives than the queue to the leader can hold.
#[tokio::test]
async fn a_burst_of_keep_alives_overflows_no_queue() {
    const LEASES: i64 = 30_000;
    for leader in [1, 2] {
        let (member, client) = Member::start_with_client().await;
        member.state.leader.store(leader, Ordering::Relaxed);
        member.mock.set_leader_response(Ok(rpc::LeaderAnswer::Renewed(None)));
        let mut keep_alives = client.open(KEEP_ALIVE, &[]).await;
        let burst = (0..LEASES).flat_map(|id| frame(&pb::LeaseKeepAliveRequest { id }));
        keep_alives.send_bytes(burst.collect(), true);
        for id in 0..LEASES {
            let response: pb::LeaseKeepAliveResponse = keep_alives.next().await.expect("an answer");
            assert_eq!(response.id, id);
        }
        assert_eq!(keep_alives.next_bytes().await.map_err(|end| end.code), Err(0));
    }
}

#[tokio::test]
async fn keep_alives_are_served_on_a_connection_without_capacity_for_calls() {
    let (_member, client) = Member::with_client(rpc::Limits {
        unwritten_bytes_max: 100_000,
        stall_timeout: NEVER,
        ..limits()
    })
    .await;
    client.put("k", &"v".repeat(1_000_000)).await;
    let mut unread = client.start(RANGE, &[], frame(&get())).await;
    unread.head().await;
    let mut keep_alives = client.open(KEEP_ALIVE, &[]).await;
    for id in 0..3 {
        keep_alives.send(&pb::LeaseKeepAliveRequest { id });
    }
    for id in 0..3 {
        assert_eq!(
            keep_alives.next::<pb::LeaseKeepAliveResponse>().await.expect("an answer").id,
            id
        );
    }
}

#[tokio::test]
async fn a_range_stream_equals_a_range() {
    let (_member, client) = Member::start_with_client().await;
    for n in 0..64 {
        client.put(format!("k{n:02}"), "v").await;
    }
    for (limit, range_end, count_only) in
        [(0, "z", false), (20, "z", false), (0, "", false), (0, "a", false), (0, "z", true)]
    {
        let request = pb::RangeRequest { limit, count_only, ..kv::range("k00", range_end) };
        let mut complete = pb::RangeResponse::default();
        let mut stream = open_stream(&client, &request).await;
        let mut chunks = Vec::new();
        while let Ok(chunk) = stream.next::<pb::RangeStreamResponse>().await {
            let chunk = chunk.range_response.expect("a chunk");
            assert!(complete.header.is_none(), "only the last has a header");
            chunks.push(chunk.kvs.len());
            complete.kvs.extend(chunk.kvs);
            complete.header = chunk.header;
            complete.more = chunk.more;
            complete.count = chunk.count;
        }
        let expected: pb::RangeResponse = client.call(RANGE, &request).await.ok();
        assert_eq!(complete, expected, "{request:?} in {chunks:?}");
    }
    let sorted = pb::RangeRequest { key: "k".into(), sort_order: 2, ..Default::default() };
    let rejected = client.call("/etcdserverpb.KV/RangeStream", &sorted).await;
    assert_eq!(rejected.error(), "12 RangeStream does not support custom sort orders");
    let by_value = pb::RangeRequest { sort_order: 1, sort_target: 4, ..sorted };
    let rejected = client.call("/etcdserverpb.KV/RangeStream", &by_value).await;
    assert_eq!(rejected.error(), "12 RangeStream does not support custom sort orders");
    let filtered = pb::RangeRequest { key: "k".into(), min_mod_revision: 2, ..Default::default() };
    let rejected = client.call("/etcdserverpb.KV/RangeStream", &filtered).await;
    assert_eq!(rejected.error(), "12 RangeStream does not support revision filters");
}

#[tokio::test]
async fn a_target_without_an_order_sorts_the_whole_range_stream() {
    let (_member, client) = Member::start_with_client().await;
    for n in 0..25 {
        client.put(format!("k{n:02}"), &format!("{}", 99 - n)).await;
    }
    let sort_target = pb::range_request::SortTarget::Value as i32;
    let by_value = pb::RangeRequest { sort_target, ..kv::range("k", "l") };
    for (limit, keys_only) in [(0, false), (0, true), (8, false), (12, true)] {
        let request = pb::RangeRequest { limit, keys_only, ..by_value.clone() };
        let mut stream = open_stream(&client, &request).await;
        let mut chunks = Vec::new();
        let mut count = 0;
        while let Ok(chunk) = stream.next::<pb::RangeStreamResponse>().await {
            let chunk = chunk.range_response.expect("a chunk");
            assert!(chunk.kvs.iter().all(|kv| kv.value.is_empty() == keys_only));
            let keys = chunk.kvs.iter().map(|kv| String::from_utf8_lossy(&kv.key).into_owned());
            chunks.push(keys.collect::<Vec<_>>());
            count = chunk.count;
        }
        let keys = (0..25).rev().take(if limit > 0 { limit as usize } else { 25 });
        let expected: Vec<_> = keys.map(|n| format!("k{n:02}")).collect();
        assert_eq!((chunks.concat(), count), (expected, 25), "{limit} {keys_only}");
    }
}

#[tokio::test]
async fn a_snapshot_is_the_backend_and_its_hash() {
    let (_member, client) = Member::start_with_client().await;
    let value = "x".repeat(200 << 10);
    for n in 0..10 {
        client.put(format!("k{n}"), &value).await;
    }
    let mut snapshot = client.open("/etcdserverpb.Maintenance/Snapshot", &[]).await;
    snapshot.send(&pb::SnapshotRequest {});
    snapshot.half_close();
    let mut messages = Vec::new();
    let end = loop {
        match snapshot.next::<pb::SnapshotResponse>().await {
            Ok(message) => messages.push(message),
            Err(end) => break end,
        }
    };
    assert_eq!(end, End { code: 0, message: String::new() });
    let hash = messages.pop().expect("a hash");
    assert_eq!((hash.blob.len(), hash.remaining_bytes), (32, 0));
    let mut sha = Sha256::new();
    let size: usize = messages.iter().map(|message| message.blob.len()).sum();
    let mut sent = 0;
    for message in &messages {
        assert!(message.blob.len() <= 32 << 10 && message.header.is_none());
        assert_eq!(message.version, "3.7.0");
        sha.update(&message.blob);
        sent += message.blob.len();
        assert_eq!(message.remaining_bytes, (size - sent) as u64);
    }
    assert!(size > 10 * (200 << 10), "{size} bytes");
    assert_eq!(hash.blob, sha.finalize().as_slice());
}

#[tokio::test]
async fn streams_that_need_a_leader_end_without_one() {
    let limits = rpc::Limits { election_timeout: Duration::from_millis(10), ..limits() };
    let (member, client) = Member::with_client(limits).await;
    let mut needs = client.open(WATCH, &[("hasleader", "true")]).await;
    let mut waits = client.open(WATCH, &[]).await;
    for watch in [&mut needs, &mut waits] {
        watch.send(&create("a", |_| ()));
        assert_eq!(next(watch).await, "0@1 created");
    }
    member.state.leader.store(0, Ordering::Relaxed);
    assert_eq!(next(&mut needs).await, "end 14 etcdserver: no leader");
    waits.send(&cancel(0));
    assert_eq!(next(&mut waits).await, "0@1 canceled");
    let rejected = client.open(WATCH, &[("hasleader", "true")]).await.result().await;
    assert_eq!(rejected.error(), "14 etcdserver: no leader");
}

#[tokio::test]
async fn a_stalled_member_serves_only_keep_alives_with_a_leader_and_sends_no_progress() {
    const WITH_LEADER: &[(&str, &str)] = &[("hasleader", "true")];
    let (member, client) = Member::start_with_client().await;
    let mut keep_alives = client.open(KEEP_ALIVE, WITH_LEADER).await;
    let mut needs = client.open(WATCH, WITH_LEADER).await;
    needs.send(&create("a", |_| ()));
    assert_eq!(next(&mut needs).await, "0@1 created");
    let mut waits = watch_a(&client).await;
    member.state.set_stalled(true);
    assert_eq!(next(&mut needs).await, "end 14 etcdserver: no leader");
    for path in [WATCH, RANGE] {
        let rejected = client.call_with(path, WITH_LEADER, frame(&get())).await;
        assert_eq!(rejected.error(), "14 etcdserver: no leader");
    }
    waits.send(&progress());
    waits.send(&create("b", |_| ()));
    assert_eq!(next(&mut waits).await, "1@1 created");
    for stream in [&mut keep_alives, &mut client.open(KEEP_ALIVE, WITH_LEADER).await] {
        stream.send(&pb::LeaseKeepAliveRequest { id: 7 });
        assert_eq!(stream.next::<pb::LeaseKeepAliveResponse>().await.expect("a response").id, 7);
    }
    member.state.set_stalled(false);
    waits.send(&progress());
    assert_eq!(next(&mut waits).await, "-1@1");
}

#[tokio::test]
async fn a_shutdown_ends_streams_and_lets_calls_finish() {
    let (member, client) =
        Member::with_client(rpc::Limits { drain_timeout: NEVER, ..limits() }).await;
    let mut watch = watch_a(&client).await;
    member.mock.pause();
    let waiting = {
        let client = client.clone();
        tokio::spawn(async move { client.put("a", "1").await })
    };
    // The put was sent before the cancellation, so the response to the latter proves that the put
    // has arrived.
    tokio::task::yield_now().await;
    watch.send(&cancel(0));
    assert_eq!(next(&mut watch).await, "0@1 canceled");
    member.start_shutdown();
    assert_eq!(next(&mut watch).await, "end 14 etcdserver: server stopped");
    member.mock.resume();
    assert_eq!(waiting.await.expect("no panic"), 2);
    drop(client);
    member.join().await;
}
