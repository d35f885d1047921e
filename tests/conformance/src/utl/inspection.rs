//! Compares `etcdutl bbolt`, `dump-db` and `dump-logs` with the Go programs, on
//! `conformance/utl-inspection.txt`.

use std::path::Path;
use std::process::Command;

use harness::Outcome;
use harness::process::Output;
use harness::server::{Member, Server, http_post};

use super::{Setup, finish, run_script, script};

/// The commands of the script for the Go programs; `$TOOL` is their directory.
const OFFICIAL: &str = r#"
bbolt() { "$TOOL/bbolt" "$@"; }
dump_db() { "$TOOL/etcd-dump-db" "$@"; }
dump_logs() { "$TOOL/etcd-dump-logs" "$@"; }"#;
const OURS: &str = r#"
bbolt() { "$TOOL" bbolt "$@"; }
dump_db() { "$TOOL" dump-db "$@"; }
dump_logs() { "$TOOL" dump-logs "$@"; }"#;

/// Commands of etcdctl that fill every bucket with a decoder. Nothing is random, because Go and
/// Rust may disagree on whether a new character of Unicode is printable.
const HISTORY: [&str; 9] = [
    "put leased \"quoted\"\\\t --lease 4d2",
    "put gone soon",
    "del gone",
    "user add ann:secret",
    "role add staff",
    "role grant-permission staff readwrite a b",
    "user grant-role ann staff",
    "compaction 2 --physical",
    "snapshot save backup.db",
];

pub(super) fn compare(
    setup: &Setup<'_>,
    our_tool: &Path,
    (name, server): (&str, &Path),
    outcome: &mut Outcome,
) -> Result<(), String> {
    let files = setup.work.join(format!("{name}-inspected"));
    write_files(setup, server, &files)?;
    let lines = script(setup, "utl-inspection.txt")?;
    let expected = run_script(setup.tools.programs(), OFFICIAL, &files, &lines)?;
    for ((line, want), got) in
        lines.iter().zip(expected).zip(run_script(our_tool, OURS, &files, &lines)?)
    {
        let result = match describe(&want).zip(describe(&got)).find(|(want, got)| want != got) {
            Some((want, got)) => Err(format!("\n    Go:   {want:.400}\n    ours: {got:.400}")),
            None if want.code != 0 => Err(format!("both end with {}", want.code)),
            None => Ok(()),
        };
        outcome.case(&format!("files of {name}: {line}"), result);
    }
    Ok(())
}

/// The lines of the result, and then the exit code with the first line of the error. Usage or
/// advice follows that line.
fn describe(output: &Output) -> impl Iterator<Item = String> {
    let stderr = String::from_utf8_lossy(&output.stderr);
    // Only our surgeries name the rows that they drop.
    let first = stderr.lines().find(|line| !line.starts_with("WARNING: The copy "));
    let end = format!("exit {}, {first:?}", output.code);
    let lines = output.stdout.split(|byte| *byte == b'\n');
    let normalise =
        |line: &[u8]| line.escape_ascii().to_string().replace("`./bbolt", "`etcdutl bbolt");
    lines.map(normalise).chain([end])
}

fn write_files(setup: &Setup<'_>, server: &Path, files: &Path) -> Result<(), String> {
    let member = Member::new(files.join("data"));
    let server = Server::start(server, &member, &["--snapshot-count=20"])?;
    let post = |path: &str, json: &str| match http_post(member.client_port, path, json) {
        Ok(response) if response.starts_with("HTTP/1.1 200") => Ok(()),
        response => Err(format!("{path}: {response:?}")),
    };
    post("/v3/lease/grant", r#"{"ID":1234,"TTL":3600}"#)?;
    // The keys need several leaves, and the last value needs overflow pages.
    for repeats in [100; 30].into_iter().chain([4000]) {
        post("/v3/kv/put", &format!(r#"{{"key":"a2V5","value":"{}"}}"#, "YWJj".repeat(repeats)))?;
    }
    post(
        "/v3/kv/txn",
        r#"{"compare":[{"key":"YQ==","target":"MOD","mod_revision":0}],"success":[{"request_put":{"key":"YQ=="}}]}"#,
    )?;
    for line in HISTORY {
        finish(setup.tools.etcdctl(&server.endpoint()).current_dir(files).args(line.split(' ')))?;
    }
    server.stop()?;
    let compact = "compact --tx-max-size 0 -o packed.db backup.db".split(' ');
    finish(Command::new(setup.tools.bin("bbolt")).current_dir(files).args(compact)).map(drop)
}

/// Lets `dump-metrics` start two members of our server.
pub(super) fn list_metrics(our_tool: &Path) -> Result<(), String> {
    let catalog = finish(Command::new(our_tool).arg("dump-metrics"))?;
    let series = "etcd_network_peer_sent_bytes_total{To=\"REMOTE_PEER_NODE_ID\"}";
    if catalog.contains(series) { Ok(()) } else { Err(format!("{series} is missing")) }
}
