//! The chunks of a streamed range have one revision.

use api::etcdserverpb::RangeRequest;

use super::check;

/// etcd keeps the revision of the first chunk only if the request has the revision 0.
#[test]
fn a_streamed_range_sends_no_negative_revision() {
    check(1, 0..1, async |world| {
        let actor = world.actor().await;
        for (requested, sent) in [(i64::MIN, 0), (-1, 0), (1, 1)] {
            let get = actor.client.get("k").prefix().revision(requested);
            get.stream().await.expect("a stream").next().await.expect("a chunk");
            assert_eq!(actor.link.last_request::<RangeRequest>().revision, sent);
        }
    });
}
