//! Tests that slow requests are logged with etcd's messages and fields.

use std::thread;

use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request::RequestRange;
use serde_json::{Value, json};
use testkit::etcd::{Failure, Launch};
use testkit::{End, Scratch, eventually, kv};

use crate::support::{kill_all, with_one_leader};

fn range(key: &'static str, revision: i64, serializable: bool) -> pb::RangeRequest {
    pb::RangeRequest { key: key.into(), revision, serializable, ..Default::default() }
}

/// The fields of all log lines with this message, except those that differ between runs.
fn lines(end: &End, message: &str) -> Vec<Value> {
    let mut matching = crate::advice::lines(end, message);
    for line in &mut matching {
        let fields = line.as_object_mut().expect("an object");
        for name in ["level", "ts", "caller", "msg", "start time", "time spent", "took"] {
            fields.remove(name);
        }
    }
    matching
}

#[test]
fn slow_requests_are_logged_with_their_contents() {
    let scratch = Scratch::new("slow");
    let flags = ["--warning-apply-duration=1ns", "--warning-unary-request-duration=1ns"];
    let server = Launch::new(&scratch.data()).flags(&flags).start();
    let client = server.client();
    client.put(b"key", b"secret").expect("put");
    for serializable in [false, true] {
        client.call::<pb::RangeResponse>("KV/Range", &range("key", 0, serializable)).expect("get");
    }
    let future = client.call::<pb::RangeResponse>("KV/Range", &range("key", 99, false));
    assert!(matches!(future, Err(Failure::Status(11, _))), "{future:?}");
    let txn = kv::txn([RequestRange(range("key", 0, false))]);
    client.call::<pb::TxnResponse>("KV/Txn", &txn).expect("txn");
    client.delete(b"key").expect("delete");
    let slow = server.metrics()["etcd_server_slow_apply_total"];
    let end = server.terminate();

    let stats = lines(&end, "request stats");
    let remote = stats[0]["remote"].as_str().expect("an address").to_owned();
    assert!(remote.starts_with("127.0.0.1:"), "{remote}");
    let expected = |path: &str, request: [i64; 2], response: [i64; 2], content: &str| {
        json!({
            "remote": remote,
            "response type": format!("/etcdserverpb.KV/{path}"),
            "request count": request[0],
            "request size": request[1],
            "response count": response[0],
            "response size": response[1],
            "request content": content,
        })
    };
    // The sizes of responses depend on the IDs of the cluster and the member.
    let size = |at: usize| stats[at]["response size"].as_i64().expect("a size");
    let txn = "compare:<> success:<request_range:{key:\"key\"}> failure:<>";
    assert_eq!(
        stats,
        [
            expected("Put", [1, 13], [0, size(0)], "key:\"key\" value_size:6 "),
            expected("Range", [0, 5], [1, size(1)], "key:\"key\""),
            expected("Range", [0, 7], [1, size(2)], "key:\"key\" serializable:true"),
            expected("Range", [0, 7], [0, 0], "key:\"key\" revision:99"),
            expected("Txn", [1, 7], [0, size(4)], txn),
            expected("DeleteRange", [0, 5], [1, size(5)], "key:\"key\""),
        ]
    );
    assert!(size(1) > 20 && size(1) == size(2), "{stats:?}");

    let reads = lines(&end, "apply request took too long");
    let reads: Vec<&Value> = reads.iter().filter(|line| line["prefix"] != "").collect();
    let range_summary = "range_response_count:1";
    for (read, (prefix, response, error)) in reads.iter().zip([
        ("read-only range ", format!("{range_summary} size:27"), Value::Null),
        ("read-only range ", format!("{range_summary} size:27"), Value::Null),
        ("read-only range ", String::new(), "mvcc: required revision is a future revision".into()),
        ("read-only txn ", format!("responses:<{range_summary}> size:37"), Value::Null),
    ]) {
        let logged = (&read["prefix"], &read["response"], &read["error"]);
        assert_eq!(logged, (&prefix.into(), &response.into(), &error));
        assert_eq!(read["expected-duration"], "1ns");
    }
    assert_eq!(reads.len(), 4);
    assert!(slow >= 4.0, "{slow}");
}

#[test]
fn requests_that_wait_for_a_quorum_are_logged_with_that_step() {
    // A read is retried after half of the election timeout.
    let mut cluster = with_one_leader("slow-steps", 3, &["--election-timeout=10000"]);
    let leader = cluster.leader();
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    kill_all(&mut cluster, others);
    let mut server = cluster.take(leader);
    let revision = thread::scope(|scope| {
        let writer = server.client();
        let put = scope.spawn(move || writer.put(b"written", b"secret").expect("put"));
        let is_proposed = || server.metrics()["etcd_server_proposals_pending"] > 0.0;
        eventually("the proposal", is_proposed);
        let reader = server.client();
        scope.spawn(move || reader.get(b"read").expect("get"));
        // After this line, both requests are slow.
        server.wait_for("waiting for ReadIndex response took too long, retrying");
        cluster.restart(others[0]);
        put.join().expect("the writer")
    });
    let traces = lines(&server.quit(), "trace");

    let put = format!("{{key:written; req_size:17; response_revision:{revision}; }}");
    for (operation, detail, step) in [
        ("put", put.as_str(), "'process raft request'  (duration: "),
        (
            "range",
            "{range_begin:read; range_end:; response_count:0; response_revision:",
            "'agreement among raft nodes before linearized reading'  (duration: ",
        ),
    ] {
        let starts_with =
            |text: &Value, start: &str| text.as_str().is_some_and(|text| text.starts_with(start));
        let trace = traces.iter().find(|trace| starts_with(&trace["detail"], detail));
        let trace = trace.unwrap_or_else(|| panic!("no {detail} in {traces:?}"));
        assert_eq!(trace["operation"], operation);
        assert!(starts_with(&trace["steps"][0], step), "{trace}");
        assert_eq!(trace["step_count"], trace["steps"].as_array().expect("a list").len());
        assert!(trace["trace_id"].is_u64() && trace["duration"].is_string(), "{trace}");
        assert!(!trace.to_string().contains("secret"), "{trace}");
    }
}
