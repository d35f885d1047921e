//! Tests that the requests of a watch stream keep their order, also while its member catches up.

use api::Error;
use api::etcdserverpb as pb;
use pb::watch_request::RequestUnion;
use testkit::eventually_async;

use crate::auth::{Users, authenticate};
use crate::client::{Call, WATCH};

fn create(key: &'static str, watch_id: i64) -> RequestUnion {
    let key = key.into();
    RequestUnion::CreateRequest(pb::WatchCreateRequest { key, watch_id, ..Default::default() })
}

fn send(stream: &mut Call, requests: impl IntoIterator<Item = RequestUnion>) {
    for request in requests {
        stream.send(&pb::WatchRequest { request_union: Some(request) });
    }
}

async fn expect(stream: &mut Call, expected: &[&str]) {
    for expected in expected {
        let response: pb::WatchResponse = stream.next().await.expect("the stream stays open");
        let kind = match (response.created, response.canceled) {
            (true, true) => "refused",
            (true, false) => "created",
            (false, true) => "canceled",
            (false, false) if response.events.is_empty() => "progress",
            (false, false) => "events",
        };
        assert_eq!(format!("{kind} {}", response.watch_id), *expected, "{response:?}");
    }
}

#[tokio::test]
async fn responses_have_the_order_of_their_requests() {
    for is_token_unknown in [false, true] {
        let (member, users) = Users::start().await;
        if is_token_unknown {
            member.mock.lag();
        }
        let token = authenticate(&users.client, "bob").await;
        let reads = member.mock.request_counts().1;
        let mut stream = users.client.open(WATCH, &[("token", &token)]).await;
        let cancel = RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: 7 });
        let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        send(&mut stream, [create("k", 7), create("z", 8), cancel, create("k", 7), progress]);
        let expected = ["created 7", "refused -1", "canceled 7", "created 7", "progress -1"];
        expect(&mut stream, &expected).await;
        assert_eq!(member.mock.request_counts().1 - reads, usize::from(is_token_unknown));
    }
}

#[tokio::test]
async fn a_watcher_with_a_known_token_needs_no_quorum() {
    let (member, users) = Users::start().await;
    let mut stream = users.client.open(WATCH, &[("token", &users.bob)]).await;
    member.mock.pause();
    send(&mut stream, [create("k", 7)]);
    expect(&mut stream, &["created 7"]).await;
}

#[tokio::test]
async fn a_creation_outlasts_failed_reads() {
    let (member, users) = Users::start().await;
    // Without a quorum, the member cannot tell this token from one that it does not know yet.
    let mut forged = users.client.open(WATCH, &[("token", "abcdefghijklmnop.999999")]).await;
    let reads = member.mock.request_counts().1;
    member.mock.reject(Some(Error::Timeout));
    send(&mut forged, [create("k", 7), create("k", 8)]);
    let has_retried = async || member.mock.request_counts().1 > reads + 1;
    eventually_async("the read to be repeated", has_retried).await;
    member.mock.reject(None);
    expect(&mut forged, &["refused -1", "refused -1"]).await;
}
