//! Runs nghttp and h2load with nghttp2's client, which uses HTTP/2 in unusual ways: with padding,
//! dependencies, tables and windows of all sizes, and many requests at the same time.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use api::etcdserverpb as pb;
use harness::Outcome;
use harness::grpc::{frame, put_request};
use harness::process::{self, Output};
use harness::server::{Member, Server};
use prost::Message;

use crate::Setup;

const TIMEOUT: Duration = Duration::from_secs(120);
const RANGE: &str = "/etcdserverpb.KV/Range";
const PUT: &str = "/etcdserverpb.KV/Put";
/// The size of the value that is read, in bytes.
const VALUE_BYTES: usize = 50_000;

/// A run of nghttp: its name, its options, and the number of requests.
type Run = (&'static str, &'static [&'static str], usize);

/// All runs read the same key, and must do so without an error.
const RUNS: [Run; 17] = [
    ("one request", &[], 1),
    ("100 requests at a time", &["-m", "100"], 100),
    ("300 requests, 3 at a time", &["-m", "300", "-M", "3"], 300),
    ("padding", &["-b", "255", "-m", "10"], 10),
    ("a window of 255 bytes", &["-w", "8", "-m", "2"], 2),
    ("a window of 2 GB", &["-w", "30", "-W", "30", "-m", "10"], 10),
    ("a large window on a small connection", &["-w", "30", "-W", "16", "-m", "10"], 10),
    ("CONTINUATION", &["--continuation", "-m", "2"], 2),
    ("CONTINUATION with padding", &["--continuation", "-b", "200"], 1),
    ("no table for answers", &["-c", "0", "-m", "10"], 10),
    ("a table that shrinks and grows", &["-c", "64", "-c", "8K", "-m", "10"], 10),
    ("no table for requests", &["--encoder-header-table-size", "0", "-m", "10"], 10),
    ("no length", &["--no-content-length", "-m", "10"], 10),
    ("no dependencies", &["--no-dep", "-p", "256", "-m", "10"], 10),
    ("priorities of RFC 9218", &["--no-rfc7540-pri", "-H", "priority: u=1, i", "-m", "10"], 10),
    ("Expect: 100-continue", &["--expect-continue"], 1),
    ("compressed answers", &["-H", "grpc-encoding: gzip", "-m", "10"], 10),
];

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, quorate, work, .. } = *setup;
    for binary in ["nghttp", "h2load"] {
        if let Err(reason) = version(binary) {
            outcome.skipped.push(format!("http2: {binary}, of nghttp2-client: {reason}"));
            return Ok(());
        }
    }
    let member = Member::new(work.join("nghttp2"));
    let server = Server::start(quorate, &member, &[])?;
    let bench = Bench { endpoint: server.endpoint(), work };
    bench.write("range", &pb::RangeRequest { key: "key".into(), ..pb::RangeRequest::default() })?;
    bench.write("put", &put_request("key", VALUE_BYTES))?;
    bench.write("small", &put_request("load", 5))?;
    outcome.case("nghttp: put", bench.nghttp(PUT, "put", &[]).and_then(|out| all_ok(&out, 1)));
    for (name, options, requests) in RUNS {
        let result = bench.nghttp(RANGE, "range", options).and_then(|output| {
            all_ok(&output, requests)?;
            has_values(&output, requests)
        });
        outcome.case(&format!("nghttp: {name}"), result);
    }
    outcome.case("nghttp: a status, and no answer", bench.unknown_method());
    outcome.case("nghttp: not gRPC", bench.not_grpc());
    for (name, options, requests) in [
        ("20,000 reads on one connection", ["-c", "1", "-m", "100"].as_slice(), 20_000),
        ("20,000 reads on 50 connections", &["-c", "50", "-m", "10"], 20_000),
        ("reads through windows of 1 KB", &["-c", "4", "-m", "10", "-w", "10", "-W", "16"], 200),
    ] {
        let result = bench.h2load(RANGE, "range", options, requests).and_then(|bytes| {
            let expected = requests * VALUE_BYTES;
            if bytes > expected { Ok(()) } else { Err(format!("{bytes} bytes of answers")) }
        });
        outcome.case(&format!("h2load: {name}"), result);
    }
    let puts = 3000;
    let result = bench.h2load(PUT, "small", &["-c", "10", "-m", "100"], puts).and_then(|_| {
        let mut etcdctl = tools.etcdctl(&bench.endpoint);
        etcdctl.args(["get", "load", "--write-out=fields"]);
        let stdout = process::run(&mut etcdctl, b"", TIMEOUT)?.success("etcdctl get")?;
        let version = stdout.lines().find_map(|line| line.strip_prefix("\"Version\" : "));
        if version == Some(&puts.to_string()) { Ok(()) } else { Err(stdout) }
    });
    outcome.case("h2load: 3,000 puts", result);
    server.stop()
}

fn version(binary: &str) -> Result<(), String> {
    let mut command = Command::new(binary);
    process::run(command.arg("--version"), b"", TIMEOUT)?.success(binary).map(drop)
}

struct Bench<'a> {
    endpoint: String,
    work: &'a Path,
}

impl Bench<'_> {
    /// Writes a message to a file, as a gRPC frame.
    fn write(&self, name: &str, message: &impl Message) -> Result<(), String> {
        fs::write(self.work.join(name), frame(message)).map_err(|e| format!("{name}: {e}"))
    }

    fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.endpoint)
    }

    fn call(&self, binary: &str, path: &str, body: &str) -> Command {
        let mut command = Command::new(binary);
        command.args(["-H", "content-type: application/grpc", "-H", "te: trailers"]);
        command.arg("-d").arg(self.work.join(body)).arg(self.url(path));
        command
    }

    fn nghttp(&self, path: &str, body: &str, options: &[&str]) -> Result<Output, String> {
        let mut command = self.call("nghttp", path, body);
        command.arg("-v").args(options);
        process::run(&mut command, b"", TIMEOUT)
    }

    /// The number of bytes in all responses, if all requests have succeeded.
    fn h2load(
        &self,
        path: &str,
        body: &str,
        options: &[&str],
        requests: usize,
    ) -> Result<usize, String> {
        let mut command = self.call("h2load", path, body);
        command.args(["-n", &requests.to_string()]).args(options);
        let stdout = process::run(&mut command, b"", TIMEOUT)?.success("h2load")?;
        let expected_lines = [
            format!("{requests} succeeded, 0 failed, 0 errored, 0 timeout"),
            format!("status codes: {requests} 2xx, 0 3xx, 0 4xx, 0 5xx"),
        ];
        let tail = process::last_lines(&stdout, 9);
        if !expected_lines.iter().all(|line| stdout.contains(line)) {
            return Err(tail);
        }
        let data = stdout.lines().find_map(|line| line.strip_suffix(") data"));
        let bytes = data.and_then(|line| line.rsplit('(').next()?.parse().ok());
        bytes.ok_or(tail)
    }

    fn unknown_method(&self) -> Result<(), String> {
        let output = self.nghttp("/etcdserverpb.KV/Nope", "range", &["-m", "10"])?;
        let heads = count(&output, ":status: 200");
        let codes = count(&output, "grpc-status: 12");
        if output.code == 0 && (heads, codes) == (10, 10) { Ok(()) } else { Err(tail(&output)) }
    }

    fn not_grpc(&self) -> Result<(), String> {
        let output = process::run(
            Command::new("nghttp").args(["-v", "-m", "10"]).arg(self.url("/version")),
            b"",
            TIMEOUT,
        )?;
        let messages = output.text().matches("invalid gRPC request content-type \"\"\n").count();
        // The text is in a header and in the body.
        if (count(&output, ":status: 415"), messages) == (10, 20) {
            Ok(())
        } else {
            Err(tail(&output))
        }
    }
}

/// The number of headers or trailers with this field that nghttp has received.
fn count(output: &Output, field: &str) -> usize {
    let text = output.text();
    text.lines().filter(|line| line.contains("recv (stream_id=") && line.ends_with(field)).count()
}

fn all_ok(output: &Output, requests: usize) -> Result<(), String> {
    let heads = count(output, ":status: 200");
    let codes = count(output, "grpc-status: 0");
    if output.code == 0 && (heads, codes) == (requests, requests) {
        return Ok(());
    }
    Err(format!("{heads} answers and {codes} good ends of {requests}: {}", tail(output)))
}

/// Checks that all responses contain the value. nghttp prints them as they arrive, so this works
/// unless they are compressed.
fn has_values(output: &Output, requests: usize) -> Result<(), String> {
    let is_compressed = count(output, "grpc-encoding: gzip") == requests;
    let letters = output.stdout.iter().filter(|byte| **byte == b'v').count();
    if is_compressed == (letters < requests * VALUE_BYTES) {
        return Ok(());
    }
    Err(format!("{letters} letters of the value"))
}

fn tail(output: &Output) -> String {
    let stderr = String::from_utf8_lossy(&output.stderr);
    let lines = format!("{}\n{stderr}", output.text());
    let short: String = lines.lines().map(|line| format!("{:.150}\n", line)).collect();
    process::last_lines(&short, 12)
}
