//! A member with many keys: its memory, its restart, and all keys in one answer of the JSON gateway.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use harness::server::{Member, Server};
use harness::tools::Tools;

use super::machine;
use crate::{Side, anonymous_memory, benchmark, median, read_report};

const KEY_BYTES: u64 = 32;
const VALUE_BYTES: u64 = 256;
/// The time that a server gets to commit and to give memory back, before its memory is measured.
const SETTLE: Duration = Duration::from_secs(5);

/// The figures of one server, or the least that the machine needs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Figures {
    pub(super) loaded_mb: f64,
    pub(super) restarted_mb: f64,
    pub(super) restart_seconds: f64,
    pub(super) list_seconds: f64,
    pub(super) list_mb: f64,
}

/// Returns the figures of a server with this many keys, and the machine's limits for them.
pub(super) fn measure(
    tools: &Tools,
    side: &Side,
    work: &Path,
    keys: u64,
) -> Result<[Figures; 2], String> {
    eprintln!("bench: {keys} keys in {}", side.name);
    let member = Member::new(work.join(format!("keys-{}", side.name)));
    let mut server = Server::start(&side.binary, &member, &[])?;
    let fill = format!(
        "--conns 100 --clients 1000 put --key-size {KEY_BYTES} --val-size {VALUE_BYTES} --sequential-keys --key-space-size {keys} --total {keys}"
    );
    read_report(&benchmark(tools, &server.endpoint(), &fill)?)?;

    thread::sleep(SETTLE);
    let loaded_mb = anonymous_memory(server.pid())? / 1e6;
    let mut restarts = Vec::new();
    for _ in 0..3 {
        server.kill();
        server = Server::start_within(&side.binary, &member, &[], Duration::from_secs(120))?;
        restarts.push(server.started_in.as_secs_f64());
    }
    thread::sleep(SETTLE);
    let restarted_mb = anonymous_memory(server.pid())? / 1e6;
    let (list_bytes, list_seconds, list_mb) = list(&server)?;
    if list_bytes < keys * VALUE_BYTES {
        return Err(format!("{}: the list has only {list_bytes} bytes", side.name));
    }
    server.kill();
    let keys_mb = (keys * KEY_BYTES) as f64 / 1e6;
    let limits = Figures {
        loaded_mb: keys_mb,
        restarted_mb: keys_mb,
        restart_seconds: machine::read_seconds(&member.dir.join("member/snap/db"))
            .map_err(|e| e.to_string())?,
        list_seconds: machine::transfer_seconds(list_bytes).map_err(|e| e.to_string())?,
        list_mb: keys_mb,
    };
    let _ = fs::remove_dir_all(&member.dir);
    let restart_seconds = median(&mut restarts);
    Ok([Figures { loaded_mb, restarted_mb, restart_seconds, list_seconds, list_mb }, limits])
}

/// Asks for all keys as JSON. Returns the answer's bytes, its seconds, and the server's most memory meanwhile in MB.
fn list(server: &Server) -> Result<(u64, f64, f64), String> {
    let endpoint = server.endpoint();
    let request = move || {
        let (begun, body) = (Instant::now(), r#"{"key":"AA==","range_end":"AA=="}"#);
        let mut socket = TcpStream::connect(&endpoint)?;
        socket.set_read_timeout(Some(Duration::from_secs(300)))?;
        let head =
            format!("Host: {endpoint}\r\nConnection: close\r\nContent-Length: {}", body.len());
        socket
            .write_all(format!("POST /v3/kv/range HTTP/1.1\r\n{head}\r\n\r\n{body}").as_bytes())?;
        let mut status = [0; 12];
        socket.read_exact(&mut status)?;
        if status != *b"HTTP/1.1 200" {
            return Err(io::Error::other(String::from_utf8_lossy(&status)));
        }
        Ok((machine::read_all(socket)?, begun.elapsed().as_secs_f64()))
    };
    let (request, mut peak) = (thread::spawn(request), 0.0_f64);
    while !request.is_finished() {
        peak = peak.max(anonymous_memory(server.pid())?);
        thread::sleep(Duration::from_millis(10));
    }
    let answer = request.join().expect("the request does not panic");
    let (bytes, seconds) = answer.map_err(|e| format!("the list of all keys: {e}"))?;
    Ok((bytes, seconds, peak / 1e6))
}
