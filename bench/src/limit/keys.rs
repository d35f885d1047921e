//! A member with many keys: its memory, its restart, and all keys in one answer of the JSON gateway.

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use harness::tools::Tools;

use super::machine;
use crate::Side;
use crate::filled::{Filled, KEY_BYTES, VALUE_BYTES};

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

/// Returns the figures of etcd and of ours with this many keys, and the machine's limits for our file and our answer.
pub(super) fn measure(
    tools: &Tools,
    [etcd, ours]: &[Side; 2],
    work: &Path,
    keys: u64,
) -> Result<[Figures; 3], String> {
    let (filled, etcd, _) = measure_server(Filled::start(tools, etcd, work, keys)?, keys)?;
    filled.remove();
    let (filled, ours, list_bytes) = measure_server(Filled::start(tools, ours, work, keys)?, keys)?;
    let read = machine::read_seconds(&filled.member.dir.join("member/snap/db"));
    filled.remove();
    let keys_mb = (keys * KEY_BYTES) as f64 / 1e6;
    let limits = Figures {
        loaded_mb: keys_mb,
        restarted_mb: keys_mb,
        restart_seconds: read.map_err(|e| e.to_string())?,
        list_seconds: machine::transfer_seconds(list_bytes).map_err(|e| e.to_string())?,
        list_mb: keys_mb,
    };
    Ok([etcd, ours, limits])
}

/// Returns the restarted member, its figures, and the bytes of its list.
fn measure_server(filled: Filled<'_>, keys: u64) -> Result<(Filled<'_>, Figures, u64), String> {
    thread::sleep(SETTLE);
    let loaded_mb = filled.memory_mb()?;
    let (filled, restart_seconds) = filled.restart()?;
    thread::sleep(SETTLE);
    let restarted_mb = filled.memory_mb()?;
    let (list_bytes, list_seconds, list_mb) = list(&filled)?;
    if list_bytes < keys * VALUE_BYTES {
        return Err(format!("the list of {keys} keys has only {list_bytes} bytes"));
    }
    let figures = Figures { loaded_mb, restarted_mb, restart_seconds, list_seconds, list_mb };
    Ok((filled, figures, list_bytes))
}

/// Asks for all keys as JSON. Returns the answer's bytes, its seconds, and the server's most memory meanwhile in MB.
fn list(filled: &Filled<'_>) -> Result<(u64, f64, f64), String> {
    let endpoint = filled.server.endpoint();
    let request = move || {
        let begun = Instant::now();
        let body = r#"{"key":"AA==","range_end":"AA=="}"#;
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
    let request = thread::spawn(request);
    let mut peak = 0.0_f64;
    while !request.is_finished() {
        peak = peak.max(filled.memory_mb()?);
        thread::sleep(Duration::from_millis(10));
    }
    let answer = request.join().expect("the request does not panic");
    let (bytes, seconds) = answer.map_err(|e| format!("the list of all keys: {e}"))?;
    Ok((bytes, seconds, peak))
}
