//! The accessors of responses.

use client::cluster::{Member, MemberAddResponse};
use client::{Bytes, Event, GetResponse, KeyValue, ResponseHeader};
use testkit::in_time;

use crate::support::with_member;

#[test]
fn accessors_return_what_the_server_has_sent() {
    with_member(async |client| {
        let mut watcher = client.watch("clé").start_revision(1).await.expect("watch");
        let revision = client.put("clé", "été").await.expect("put").header().revision;
        assert_eq!(revision, 2);
        assert_eq!(client.get("clé").await.expect("get").header().revision, revision);

        let response = in_time("the event", watcher.next()).await;
        let response = response.expect("a response").expect("no error");
        assert_eq!(response.header().revision, revision);
        let kv = response.events[0].kv();
        assert_eq!(kv.key_str(), Ok("clé"));
        assert_eq!(kv.value_str(), Ok("été"));
    });
    let member = Member { id: 7, ..Member::default() };
    let added = MemberAddResponse { member: Some(member), ..MemberAddResponse::default() };
    assert_eq!(added.member().id, 7);
}

#[test]
fn a_field_that_the_server_omits_is_empty() {
    assert_eq!(*GetResponse::default().header(), ResponseHeader::default());
    assert_eq!(*Event::default().kv(), KeyValue::default());
    assert_eq!(*MemberAddResponse::default().member(), Member::default());
}

#[test]
fn bytes_that_are_not_utf8_are_an_error_or_replaced() {
    let key = Bytes::from_static(b"k\xff");
    let value = Bytes::from_static(b"\xc3v");
    let kv = KeyValue { key, value, ..KeyValue::default() };
    assert!(kv.key_str().is_err());
    assert!(kv.value_str().is_err());
    assert_eq!(kv.key_lossy(), "k\u{fffd}");
    assert_eq!(kv.value_lossy(), "\u{fffd}v");
}
