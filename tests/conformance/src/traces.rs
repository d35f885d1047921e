//! Part `traces`: members send their spans to the OTLP receiver of the OpenTelemetry Collector.

mod collector;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use harness::server::{Member, Server, free_port, http};
use harness::{Outcome, run_parallel};
use serde_json::{Value, json};

use super::Setup;
use collector::{Collector, accepted};

type Result<T = ()> = std::result::Result<T, String>;
type Case = (&'static str, fn(&Fixture<'_>) -> Result);

const CASES: [Case; 7] = [
    ("spans are those of etcd", matches_etcd),
    ("a throttle is kept", |fixture| retried(fixture, [("8:2s", 2), ("14:3s", 3)])),
    ("temporary errors are retried", |fixture| retried(fixture, [("11", 1), ("15", 2)])),
    ("other errors drop the batch", dropped),
    ("the collector restarts", restarted),
    ("a Unix socket", unix_socket),
    ("the largest spans", largest),
];

/// Requests to the gateway, each of which makes one call.
const REQUESTS: [(&str, &str); 9] = [
    ("kv/put", r#"{"key":"YQ==","value":"dg=="}"#),
    ("kv/range", r#"{"key":"YQ==","range_end":"eg==","limit":5}"#),
    ("kv/txn", r#"{"compare":[{"key":"Yg=="}],"success":[{"request_put":{"key":"Yg=="}}]}"#),
    ("kv/deleterange", r#"{"key":"YQ=="}"#),
    ("kv/compaction", r#"{"revision":2}"#),
    ("lease/grant", r#"{"ID":7,"TTL":600}"#),
    ("lease/revoke", r#"{"ID":7}"#),
    ("lease/revoke", r#"{"ID":8}"#),
    ("maintenance/status", "{}"),
];
/// The client's span, from which all calls descend.
const PARENT: &str = "00000000000000aa";

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result {
    let collector = &setup.tools.build("observers", "collector", "./cmd/collector")?;
    let etcd = &setup.tools.bin("etcd");
    // The cases mostly wait for pauses between attempts.
    let results = run_parallel(CASES.iter().enumerate(), CASES.len(), |(number, (name, case))| {
        let dir = setup.work.join(number.to_string());
        (name, case(&Fixture { collector, etcd, quorate: setup.quorate, dir }))
    });
    for (name, result) in results {
        outcome.case(&format!("traces: {name}"), result);
    }
    Ok(())
}

/// The programs of a case, and its directory.
struct Fixture<'a> {
    collector: &'a Path,
    etcd: &'a Path,
    quorate: &'a Path,
    dir: PathBuf,
}

impl Fixture<'_> {
    fn collector(&self, name: &str, address: &str, rejections: &[&str]) -> Result<Collector> {
        fs::create_dir_all(&self.dir).map_err(|e| e.to_string())?;
        Collector::start(self.collector, address, rejections, self.dir.join(name))
    }

    /// Starts a member that records only the traces of clients.
    fn member(&self, binary: &Path, name: &str, collector: &str) -> Result<Server> {
        let flags = [
            "--enable-distributed-tracing",
            "--distributed-tracing-instance-id=one",
            "--distributed-tracing-address",
            collector,
        ];
        Server::start(binary, &Member::new(self.dir.join(name)), &flags)
    }

    /// Starts a collector, and a member of ours that uses it.
    fn pair(&self, address: &str, rejections: &[&str]) -> Result<(Collector, Server)> {
        Ok((
            self.collector("spans", address, rejections)?,
            self.member(self.quorate, "ours", address)?,
        ))
    }
}

fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}

fn trace(number: usize) -> String {
    format!("{number:032x}")
}

/// Makes a call within a sampled trace, and returns the response.
fn call(server: &Server, trace: &str, (path, body): (&str, &str)) -> Result<String> {
    let rest = format!(
        "Grpc-Metadata-Traceparent: 00-{trace}-{PARENT}-01\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    http(server.member.client_port, &format!("POST /v3/{path}"), &rest, Duration::from_secs(60))
        .map_err(|e| format!("{path}: {e}"))
}

/// Makes a call that has one span and must succeed.
fn status(server: &Server, trace: &str) -> Result {
    let response = call(server, trace, ("maintenance/status", "{}"))?;
    if response.starts_with("HTTP/1.1 200") { Ok(()) } else { Err(response) }
}

fn matches_etcd(fixture: &Fixture<'_>) -> Result {
    let record = |binary: &Path, name: &str| -> Result<Vec<Vec<String>>> {
        let address = free_address();
        let collector = fixture.collector(&format!("{name}.spans"), &address, &[])?;
        let server = fixture.member(binary, name, &address)?;
        for (number, request) in (1..).zip(REQUESTS) {
            call(&server, &trace(number), request)?;
        }
        let describe = |trace: String| {
            let batches = collector.wait_for_calls(&trace, 1)?;
            let spans: Vec<_> =
                accepted(&batches).filter(|candidate| candidate["trace"] == *trace).collect();
            let mut lines: Vec<_> = spans.iter().map(|span| describe(span, &spans)).collect();
            lines.sort();
            Ok(lines)
        };
        (1..=REQUESTS.len()).map(trace).map(describe).collect()
    };
    let reference = record(fixture.etcd, "etcd")?;
    let quorate = record(fixture.quorate, "ours")?;
    let differences: Vec<String> = (reference.iter().zip(&quorate))
        .filter(|(reference, quorate)| reference != quorate)
        .map(|(reference, quorate)| {
            format!("\netcd: {}\nours: {}", reference.join("\n"), quorate.join("\n"))
        })
        .collect();
    if differences.is_empty() { Ok(()) } else { Err(differences.concat()) }
}

/// A span without its random ID, and with the name of its parent.
fn describe(span: &Value, trace: &[&Value]) -> String {
    let mut span = span.clone();
    if let Some(parent) = trace.iter().find(|parent| parent["id"] == span["parent"]) {
        span["parent"] = parent["name"].clone();
    }
    span["id"] = Value::Null;
    // Only etcd's gateway makes its calls over a connection; see conformance/differences.md.
    if let Some(attributes) = span["attributes"].as_object_mut() {
        attributes.retain(|name, _| !name.starts_with("server."));
    }
    span.to_string()
}

/// The same batch must come again after each rejection, and no sooner than the given seconds.
fn retried(fixture: &Fixture<'_>, rejections: [(&str, u64); 2]) -> Result {
    let (collector, server) =
        fixture.pair(&free_address(), &rejections.map(|(rejection, _)| rejection))?;
    status(&server, &trace(1))?;
    collector.wait_for_batches(1)?;
    // The member serves during the pause, and keeps the new span for later.
    status(&server, &trace(2))?;
    let batches = collector.wait_for_calls(&trace(2), 1)?;
    if batches.len() != 4 {
        return Err(format!("{} requests instead of three attempts and one more", batches.len()));
    }
    for (pair, (rejection, seconds)) in batches.windows(2).zip(rejections) {
        let backoff = pair[1].at.saturating_sub(pair[0].at);
        if pair[0].spans != pair[1].spans {
            return Err(format!("another batch came after the refusal {rejection}"));
        } else if backoff < Duration::from_secs(seconds) {
            return Err(format!("the batch came again {backoff:?} after the refusal {rejection}"));
        }
    }
    server.wait_for_log("refused for the test")?;
    server.wait_for_log("resumed exporting traces")
}

/// `INVALID_ARGUMENT` is final, and so is `RESOURCE_EXHAUSTED` without a `RetryInfo`.
fn dropped(fixture: &Fixture<'_>) -> Result {
    let (collector, server) = fixture.pair(&free_address(), &["3", "8"])?;
    for number in 1..=3 {
        status(&server, &trace(number))?;
        collector.wait_for_batches(number)?;
    }
    let batches = collector.wait_for_calls(&trace(3), 1)?;
    let traces: Vec<_> =
        batches.iter().flat_map(|batch| &batch.spans).map(|span| &span["trace"]).collect();
    if json!(traces) == json!([1, 2, 3].map(trace)) {
        return Ok(());
    }
    Err(format!("these traces were sent: {traces:?}"))
}

/// The member finds the collector by its name, and again when the connection is lost.
fn restarted(fixture: &Fixture<'_>) -> Result {
    let address = free_address();
    let server =
        fixture.member(fixture.quorate, "ours", &address.replace("127.0.0.1", "localhost"))?;
    for number in 1..=2 {
        let collector = fixture.collector(&format!("spans{number}"), &address, &[])?;
        status(&server, &trace(number))?;
        collector.wait_for_calls(&trace(number), 1)?;
    }
    Ok(())
}

fn unix_socket(fixture: &Fixture<'_>) -> Result {
    // A path below the directory of the case could be too long for a socket.
    let path = std::env::temp_dir().join(format!("collector-{}.sock", std::process::id()));
    let arrives = || {
        let (collector, server) = fixture.pair(&format!("unix://{}", path.display()), &[])?;
        status(&server, &trace(1))?;
        collector.wait_for_calls(&trace(1), 1).map(drop)
    };
    let result = arrives();
    let _ = fs::remove_file(&path);
    result
}

/// Keys that are not UTF-8 grow in a span. The batches must pass the receiver's flow control and
/// its limit for messages.
fn largest(fixture: &Fixture<'_>) -> Result {
    const CALLS: usize = 600;
    // The rejection lets the spans accumulate into full batches.
    let (collector, server) = fixture.pair(&free_address(), &["14:2s"])?;
    let key = "////".repeat(400);
    let body = json!({ "key": key, "range_end": key, "serializable": true }).to_string();
    for _ in 0..CALLS {
        call(&server, &trace(1), ("kv/range", &body))?;
    }
    let spans = accepted(&collector.wait_for_calls(&trace(1), CALLS)?).count();
    if spans == 2 * CALLS { Ok(()) } else { Err(format!("{spans} spans for {CALLS} calls")) }
}
