//! Tests which requests of older releases of etcd are translated.

use super::*;

/// A request as 3.5 encodes it, with all fields, even if they are empty.
fn store_request(method: &str, path: &str, value: &str) -> Vec<u8> {
    let mut data = vec![0x08, 0x07];
    for (tag, text) in [(0x12, method), (0x1a, path), (0x22, value)] {
        data.push(tag);
        data.push(u8::try_from(text.len()).expect("short"));
        data.extend_from_slice(text.as_bytes());
    }
    data.extend_from_slice(&[0x28, 0, 0x32, 0, 0x38, 0, 0x48, 0, 0x50, 0, 0x58, 0]);
    data
}

#[test]
fn legacy_requests_of_3_5_are_decoded() {
    let attributes = r#"{"name":"infra1","clientURLs":["http://127.0.0.1:2379"]}"#;
    let data = store_request("PUT", "/0/members/8e9e05c52164694d/attributes", attributes);
    let read = translate(&data).and_then(|data| InternalRaftRequest::decode(data).ok());
    let read = read.expect("a request");
    assert_eq!(read.header.map(|header| header.id), Some(7));
    let set = read.cluster_member_attr_set.expect("attributes");
    assert_eq!(set.member_id, 0x8e9e_05c5_2164_694d);
    let attributes = set.member_attributes.expect("attributes");
    assert_eq!(attributes.name, "infra1");
    assert_eq!(attributes.client_urls, ["http://127.0.0.1:2379"]);

    let version = translate(&store_request("PUT", "/0/version", "3.5.0"))
        .and_then(|data| InternalRaftRequest::decode(data).ok())
        .and_then(|request| request.cluster_version_set);
    assert_eq!(version.map(|set| set.ver).as_deref(), Some("3.5.0"));
}

#[test]
fn obsolete_legacy_requests_are_not_decoded() {
    for (method, path, value) in [
        ("SYNC", "", ""),
        ("PUT", "/1/key", "value"),
        ("PUT", "/0/members/nothex/attributes", "{}"),
        ("PUT", "/0/members/1/attributes", "no json"),
        ("DELETE", "/0/version", "3.5.0"),
    ] {
        assert_eq!(translate(&store_request(method, path, value)), None, "{method} {path}");
    }
    assert_eq!(translate(&[0x12, 0xff]), None);
}

#[test]
fn attributes_are_found_in_both_formats() {
    let old = store_request("PUT", "/0/members/a/attributes", r#"{"name":"n","clientURLs":["u"]}"#);
    let expected =
        Some((10, Attributes { name: "n".to_owned(), client_urls: vec!["u".to_owned()] }));
    assert_eq!(published(&old), expected);
    assert_eq!(published(&translate(&old).expect("a request")), expected);
    for other in [&store_request("PUT", "/0/version", "3.5.0")[..], b"", b"\xff"] {
        assert_eq!(published(other), None);
    }
}

#[test]
fn a_name_that_is_not_utf8_is_published() {
    let op = Some(OpRef::ClusterMemberAttrSet(b"\x08\x0a\x12\x07\x0a\x02m\xe9\x12\x01u"));
    let entry = api::wire::Encode::encode_to_vec(&InternalRequestRef { op, ..Default::default() });
    let expected = Attributes { name: "m\u{fffd}".to_owned(), client_urls: vec!["u".to_owned()] };
    assert_eq!(published(&entry), Some((10, expected)));
}

#[test]
fn the_keys_of_clients_are_followed_through_the_log() {
    const DIRECTORY: &[u8] = &[0x28, 1];
    const IF_INDEX: &[u8] = &[0x38, 9];
    const EXPIRES_AT_5: &[u8] = &[0x48, 5];
    const RECURSIVE: &[u8] = &[0x60, 1];
    const NONE: &[u8] = &[];
    let log = [
        ("PUT", "/0/version", NONE, "/d/old"),
        ("PUT", "/2/users/root", NONE, "/d/old"),
        ("QGET", "/1/a", NONE, "/d/old"),
        ("PUT", "/1/empty", DIRECTORY, "/d/old"),
        ("PUT", "/1/da", NONE, "/d/old /da"),
        ("POST", "/1/d/queue", NONE, "/d/old /d/queue/ /da"),
        ("DELETE", "/1/d", DIRECTORY, "/d/old /d/queue/ /da"),
        ("DELETE", "/1/d", RECURSIVE, "/da"),
        ("DELETE", "/1/da", IF_INDEX, "/da"),
        ("DELETE", "/1/da", NONE, ""),
        ("PUT", "/1/_lock", EXPIRES_AT_5, "/_lock"),
        ("SYNC", "", &[0x78, 4], "/_lock"),
        ("SYNC", "", &[0x78, 5], ""),
    ];
    for (last, step) in log.iter().enumerate() {
        let mut keys = V2Keys::new(["/d/old".to_owned()]);
        for (method, path, fields, _) in &log[..=last] {
            keys.apply(&[&store_request(method, path, "")[..], fields].concat());
        }
        assert_eq!(keys.into_names().join(" "), step.3, "{step:?}");
    }
}
