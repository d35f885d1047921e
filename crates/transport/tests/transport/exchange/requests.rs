//! Requests to the peer port, most of which no honest member makes, and etcd's responses.

use testkit::Port;

use super::node::{Node, VALID_HEADERS};

/// A request's first line, its headers and its body, and texts that the response must contain.
type Case = (&'static str, &'static str, &'static str, &'static [&'static str]);

#[rustfmt::skip]
const CASES: &[Case] = &[
    ("GET /raft", "", "", &["HTTP/1.1 405 ", "allow: POST\r\n", "\r\n\r\nMethod Not Allowed\n"]),
    ("POST /raft/stream/msgapp/2", "", "", &["HTTP/1.1 405 ", "allow: GET\r\n"]),
    ("GET /raft/snapshot", "", "", &["HTTP/1.1 405 ", "allow: POST\r\n"]),
    ("POST /raft", "", "", &["HTTP/1.1 412 ", "x-etcd-cluster-id: c1\r\n", "\r\n\r\nincompatible version\n"]),
    ("POST /raft", "X-Server-Version: 3.7.5\r\nX-Min-Cluster-Version: 3.0.0\r\nX-Etcd-Cluster-ID: c2\r\n", "", &["HTTP/1.1 412 ", "x-etcd-cluster-id: c1\r\n", "content-type: text/plain; charset=utf-8\r\n", "\r\n\r\ncluster ID mismatch\n"]),
    ("POST /raft", "X-Server-Version: 2.3.8\r\nX-Min-Cluster-Version: 2.1.0\r\nX-Etcd-Cluster-ID: c1\r\n", "", &["HTTP/1.1 412 ", "\r\n\r\nincompatible version\n"]),
    ("POST /raft", "X-Server-Version: 3.4.23\r\nX-Min-Cluster-Version: 3.0.0\r\nX-Etcd-Cluster-ID: c1\r\n", "", &["HTTP/1.1 412 ", "\r\n\r\nincompatible version\n"]),
    ("GET /raft/stream/message/2", "X-Server-Version: 3.4.23\r\nX-Min-Cluster-Version: 3.0.0\r\nX-Etcd-Cluster-ID: c1\r\n", "", &["HTTP/1.1 412 ", "incompatible version\n"]),
    ("POST /raft", "X-Server-Version: 4.0.0\r\nX-Min-Cluster-Version: 3.8.0\r\nX-Etcd-Cluster-ID: c1\r\n", "", &["HTTP/1.1 412 ", "\r\n\r\nincompatible version\n"]),
    ("POST /raft", "X-Server-Version: junk\r\nX-Etcd-Cluster-ID: c1\r\n", "", &["HTTP/1.1 412 "]),
    ("POST /raft", VALID_HEADERS, "\x0f", &["HTTP/1.1 400 ", "\r\n\r\nerror unmarshalling raft message\n"]),
    // A MsgVote to member 9, and one from member 5, which was removed.
    ("POST /raft", VALID_HEADERS, "\x08\x05\x10\x09\x18\x02", &["HTTP/1.1 500 ", "\r\n\r\nerror processing raft message\n"]),
    ("POST /raft", VALID_HEADERS, "\x08\x05\x10\x01\x18\x05", &["HTTP/1.1 500 "]),
    ("POST /raft", VALID_HEADERS, "\x08\x05\x10\x01\x18\x02", &["HTTP/1.1 204 "]),
    // A MsgVote from member 7, which is not a peer, and whose URLs cannot be used.
    ("POST /raft", "X-Server-From: 7\r\nX-Server-Version: 3.7.5\r\nX-Etcd-Cluster-ID: c1\r\nX-PeerURLs: junk,:\r\n", "\x08\x05\x10\x01\x18\x07", &["HTTP/1.1 204 "]),
    ("GET /raft/stream/msgapp/2", "", "", &["HTTP/1.1 412 ", "x-server-version: 3.7.5\r\n", "incompatible version\n"]),
    ("GET /raft/stream/other/2", VALID_HEADERS, "", &["HTTP/1.1 404 ", "\r\n\r\ninvalid path\n"]),
    ("GET /raft/stream/msgapp", VALID_HEADERS, "", &["HTTP/1.1 404 ", "\r\n\r\ninvalid path\n"]),
    ("GET /raft/stream/msgapp/2/3", VALID_HEADERS, "", &["HTTP/1.1 404 ", "\r\n\r\ninvalid path\n"]),
    ("GET /raft/stream/msgapp/xyz", VALID_HEADERS, "", &["HTTP/1.1 404 ", "\r\n\r\ninvalid from\n"]),
    ("GET /raft/stream/msgapp/+2", VALID_HEADERS, "", &["HTTP/1.1 404 ", "\r\n\r\ninvalid from\n"]),
    ("GET /raft/stream/msgapp/5", VALID_HEADERS, "", &["HTTP/1.1 410 ", "\r\n\r\nremoved member\n"]),
    ("GET /raft/stream/msgapp/6", VALID_HEADERS, "", &["HTTP/1.1 404 ", "\r\n\r\nerror sender not found\n"]),
    ("GET /raft/stream/message/2", VALID_HEADERS, "", &["HTTP/1.1 412 ", "\r\n\r\nto field mismatch\n"]),
    ("POST /raft/snapshot", VALID_HEADERS, "\0\0\0\0\x7f\0\0\0", &["HTTP/1.1 400 ", "\r\n\r\nfailed to decode raft message (rafthttp: error limit exceeded)\n"]),
    ("POST /raft/snapshot", VALID_HEADERS, "\0\0\0\0\0\0\0\x09\x08", &["HTTP/1.1 400 ", "\r\n\r\nfailed to decode raft message (unexpected EOF)\n"]),
    ("POST /raft/snapshot", VALID_HEADERS, "\0\0\0\0\0\0\0\x02\x08\x05", &["HTTP/1.1 400 ", "\r\n\r\nwrong raft message type\n"]),
    ("POST /raft/snapshot", VALID_HEADERS, "\0\0\0\0\0\0\0\x02\x08\x07", &["HTTP/1.1 400 ", "failed to decode raft message"]),
    ("POST /raft", VALID_HEADERS, "\x08\x07\x10\x01\x18\x02", &["HTTP/1.1 500 ", "\r\n\r\nerror processing raft message\n"]),
    ("GET /raft/probing", "", "", &["HTTP/1.1 200 ", "\r\n\r\n{\"OK\":true,\"Now\":\"20"]),
    ("GET /version", "", "", &["HTTP/1.1 200 ", "content-type: application/json\r\n", "\r\n\r\n{\"etcdserver\":\"3.7.5\",\"etcdcluster\":\"3.7.0\",\"storage\":\"unknown\"}"]),
    ("GET /members", "", "", &["HTTP/1.1 200 ", "x-etcd-cluster-id: c1\r\n", "\r\n\r\n[]\n"]),
    ("PUT /members", "", "", &["HTTP/1.1 405 ", "allow: GET\r\n"]),
    ("POST /members/promote/7", "Authorization: tok\r\n", "", &["HTTP/1.1 200 ", "\r\n\r\n[tok]\n"]),
    ("POST /members/promote/8", "", "", &["HTTP/1.1 404 ", "\r\n\r\nmembership: ID not found\n"]),
    ("POST /members/promote/x7", "", "", &["HTTP/1.1 404 ", "\r\n\r\nmember x7 not found in cluster\n"]),
    ("GET /members/hashkv", "", "{\"revision\":5}", &["HTTP/1.1 200 ", "\r\n\r\n{\"header\":{\"revision\":9},\"hash\":77,\"compact_revision\":-1,\"hash_revision\":5}"]),
    ("GET /members/hashkv", "", "{}", &["HTTP/1.1 400 ", "\r\n\r\nmvcc: required revision is a future revision\n"]),
    ("GET /members/hashkv", "", "{", &["HTTP/1.1 400 ", "\r\n\r\nerror unmarshalling request\n"]),
    ("GET /members/hashkv", "X-Etcd-Cluster-ID: c2\r\n", "{}", &["HTTP/1.1 412 ", "\r\n\r\ncluster ID mismatch\n"]),
    ("GET /downgrade/enabled", "", "", &["HTTP/1.1 500 "]),
    ("GET /leases", "", "", &["HTTP/1.1 405 ", "Method Not Allowed\n"]),
    ("POST /leases", "", "\x08\x01", &["HTTP/1.1 200 ", "content-type: application/protobuf\r\n", "\r\n\r\n\x10\x01\x18\x3c"]),
    ("POST /leases", "", "\x08\x02", &["HTTP/1.1 404 ", "\r\n\r\nlease not found\n"]),
    // Without the header for many leases, the last one counts.
    ("POST /leases", "", "\x08\x02\x08\x01", &["HTTP/1.1 200 ", "\r\n\r\n\x10\x01\x18\x3c"]),
    ("POST /leases", "", "\x0f", &["HTTP/1.1 400 ", "\r\n\r\nerror unmarshalling request\n"]),
    ("POST /leases/internal", "", "\x0a\x04\x08\x01\x10\x01", &["HTTP/1.1 200 ", "\r\n\r\n\x0a\x0b\x0a\0\x10\x01\x18\x03\x20\x3c\x2a\x01k"]),
    ("POST /leases/internal", "", "\x0a\x02\x08\x01", &["HTTP/1.1 500 ", "\r\n\r\nnot a primary lessor\n"]),
    ("GET /", "", "", &["HTTP/1.1 404 ", "\r\n\r\n404 page not found\n"]),
    ("GET /v3/kv/range", "", "", &["HTTP/1.1 404 "]),
];

#[test]
fn requests_are_answered_as_by_etcd() {
    let one = Node::start(1);
    one.transport.remove_peer(5);
    let closed = Port::reserve();
    one.transport.add_peer(2, &[format!("http://{}", closed.address())]).expect("a URL");
    for (line, headers, body, response) in CASES {
        let length = body.len();
        let request = format!(
            "{line} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {length}\r\n{headers}\r\n{body}"
        );
        let got = one.send_raw_request(&request);
        for part in *response {
            assert!(got.contains(part), "{line} {headers:?} {body:?}\nwithout {part:?}:\n{got}");
        }
    }
}
