//! Tests what the watch thread learns from the other threads of a member.

use api::etcdserverpb as pb;
use testkit::etcd::Launch;
use testkit::{Scratch, eventually, kv};

use crate::auth::{enable_with_users, login};

/// A member without watch streams passes no events to the hub.
#[test]
fn a_first_watcher_gets_earlier_and_later_writes_once() {
    let scratch = Scratch::new("first-watcher");
    let server = Launch::new(&scratch.data()).start();
    let writer = server.client();
    for from_earlier in [false, true, true, false] {
        let streams = || server.metrics()["etcd_debugging_mvcc_watch_stream_total"];
        eventually("end of the last stream", || streams() == 0.0);
        let earlier = writer.put(b"key", b"earlier").expect("a put");
        let start_revision = if from_earlier { earlier } else { 0 };
        let request = kv::watch("key", "", start_revision);
        let watcher = server.client();
        let mut stream = watcher.stream("Watch/Watch", &request);
        let mut next = || stream.next::<pb::WatchResponse>().expect("a response");
        assert!(next().created);
        let mut revisions = || -> Vec<_> {
            next().events.into_iter().filter_map(|event| Some(event.kv?.mod_revision)).collect()
        };
        if from_earlier {
            // No further write is needed to bring this event.
            assert_eq!(revisions(), [earlier]);
        }
        let later = writer.put(b"key", b"later").expect("a put");
        assert_eq!(revisions(), [later]);
    }
}

#[test]
fn the_watch_of_a_deleted_user_ends_before_the_next_event() {
    let scratch = Scratch::new("deleted-watcher");
    let server = Launch::new(&scratch.data()).flags(&["--bcrypt-cost=4"]).start();
    enable_with_users(&server.client());
    let root = server.client().with(&login(&server, "root"));
    let alice = server.client().with(&login(&server, "alice"));
    let request = kv::watch("a", "", 0);
    let mut stream = alice.stream("Watch/Watch", &request);
    let mut next = || stream.next::<pb::WatchResponse>().expect("a response");
    assert!(next().created);
    root.put(b"a", b"before").expect("a put");
    assert_eq!(next().events.len(), 1);
    let delete = pb::AuthUserDeleteRequest { name: "alice".to_owned() };
    let _: pb::AuthUserDeleteResponse = root.call("Auth/UserDelete", &delete).expect("deleted");
    root.put(b"a", b"after").expect("a put");
    let last = next();
    assert!(last.canceled && last.events.is_empty(), "{last:?}");
    assert_eq!(last.cancel_reason, api::Status::from(api::Error::PermissionDenied).to_string());
}
