//! Sends the same requests to the peer ports of etcd and quorate. Status, headers and body of the
//! responses must be equal.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use raft::{Message, MessageType};

/// A peer port, and the ID of its member.
#[derive(Clone, Copy)]
pub(crate) struct Port {
    pub(crate) port: u16,
    pub(crate) id: u64,
}

/// The headers that are compared.
const HEADERS: [&str; 6] = [
    "allow",
    "content-type",
    "location",
    "x-content-type-options",
    "x-etcd-cluster-id",
    "x-server-version",
];

/// Headers that identify the caller: an ordinary member, none, an old release, a later release, and
/// a member of another cluster.
const CALLER_HEADERS: [&str; 5] = [
    "X-Server-From: 77\r\nX-Server-Version: 3.6.1\r\nX-Min-Cluster-Version: 3.0.0\r\nX-Etcd-Cluster-ID: $CLUSTER\r\n",
    "",
    "X-Server-From: 77\r\nX-Server-Version: 2.3.8\r\nX-Min-Cluster-Version: 2.1.0\r\nX-Etcd-Cluster-ID: $CLUSTER\r\n",
    "X-Server-From: 77\r\nX-Server-Version: 4.1.0\r\nX-Min-Cluster-Version: 4.0.0\r\nX-Etcd-Cluster-ID: $CLUSTER\r\n",
    "X-Server-From: 77\r\nX-Server-Version: 3.7.5\r\nX-Min-Cluster-Version: 3.0.0\r\nX-Etcd-Cluster-ID: 1234\r\n",
];

const REQUEST_LINES: [&str; 25] = [
    "GET /",
    "GET /raft",
    "PUT /raft",
    "POST /raft",
    "GET /raft/",
    "GET /raft/other",
    "GET /raft/snapshot",
    "POST /raft/snapshot",
    "POST /raft/stream/msgapp/77",
    "GET /raft/stream/",
    "GET /raft/stream/msgapp",
    "GET /raft/stream/msgapp/",
    "GET /raft/stream/msgapp/77",
    "GET /raft/stream/msgapp/+77",
    "GET /raft/stream/msgapp/0x77",
    "GET /raft/stream/msgapp/77/1",
    "GET /raft/stream/message/xyz",
    "GET /raft/stream/message/11112222333344445",
    "GET /raft/stream/other/77",
    "POST /members",
    "GET /members/",
    "GET /members/promote/1",
    "DELETE /version",
    "GET /v3/kv/range",
    "GET /health",
];

/// Paths that etcd redirects. 3.5 does so with another status.
const REDIRECTED: [&str; 6] = [
    "GET //members",
    "HEAD /x/../version?a=b&c=d",
    "POST /raft/../raft/",
    "GET /members/promote",
    "GET /raft/stream",
    "GET /health/..",
];

/// Sends all requests to both ports, and returns the number of requests.
///
/// # Errors
/// The first responses that differ.
pub(crate) fn check(
    etcd: Port,
    quorate: Port,
    cluster_id: u64,
    is_old: bool,
) -> Result<usize, String> {
    let mut request_count = 0;
    let mut compare = |line: &str, caller: &str, body: &dyn Fn(Port) -> Vec<u8>| {
        let caller = caller.replace("$CLUSTER", &format!("{cluster_id:x}"));
        let etcd_response = fetch(etcd.port, line, &caller, &body(etcd))?;
        let mut response = fetch(quorate.port, line, &caller, &body(quorate))?;
        if is_old {
            response = response.replace("x-server-version: 3.7.5", "x-server-version: 3.5.1");
        }
        request_count += 1;
        if etcd_response == response {
            return Ok(());
        }
        Err(format!("{line} ({caller:?}):\netcd: {etcd_response}\nours: {response}"))
    };
    for line in REQUEST_LINES {
        for caller in CALLER_HEADERS {
            // This is a message without content or receiver.
            if is_old && (line, caller) == ("POST /raft", CALLER_HEADERS[0]) {
                continue;
            }
            compare(line, caller, &|_| Vec::new())?;
        }
    }
    if !is_old {
        for line in REDIRECTED {
            compare(line, "", &|_| Vec::new())?;
        }
    }
    let valid_caller = CALLER_HEADERS[0];
    let message =
        |msg_type, to| Message { msg_type, to, from: 0x77, term: 1, ..Message::default() };
    compare("POST /raft", valid_caller, &|_| b"\x0f".to_vec())?;
    compare("POST /raft", valid_caller, &|_| b"junk".to_vec())?;
    compare("POST /raft", valid_caller, &|port| {
        message(MessageType::HeartbeatResp, port.id).encode_to_vec()
    })?;
    compare("POST /raft", valid_caller, &|port| {
        message(MessageType::Hup, port.id).encode_to_vec()
    })?;
    // 3.5 does not check the receiver of a message.
    if !is_old {
        compare("POST /raft", valid_caller, &|_| {
            message(MessageType::HeartbeatResp, 0x78).encode_to_vec()
        })?;
    }
    let framed = |message: Message| {
        let bytes = message.encode_to_vec();
        [&(bytes.len() as u64).to_be_bytes(), bytes.as_slice()].concat()
    };
    let snapshot = "POST /raft/snapshot";
    compare(snapshot, valid_caller, &|port| framed(message(MessageType::Vote, port.id)))?;
    compare(snapshot, valid_caller, &|_| 9_u64.to_be_bytes().to_vec())?;
    compare(snapshot, valid_caller, &|_| b"\0\0\0".to_vec())?;
    // Release 3.5 accepts this length, and allocates a buffer for it.
    if !is_old {
        compare(snapshot, valid_caller, &|_| (64_u64 << 20 | 1).to_be_bytes().to_vec())?;
    }
    Ok(request_count)
}

/// The status, the compared headers and the body, as one text.
fn fetch(port: u16, line: &str, caller: &str, body: &[u8]) -> Result<String, String> {
    let describe = |err| format!("{line} to {port}: {err}");
    let mut stream = TcpStream::connect(("127.0.0.1", port)).map_err(describe)?;
    stream.set_read_timeout(Some(Duration::from_secs(10))).map_err(describe)?;
    let len = body.len();
    let head = format!(
        "{line} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {len}\r\n{caller}\r\n"
    );
    stream.write_all(&[head.as_bytes(), body].concat()).map_err(describe)?;
    let response = read_response(&mut stream).map_err(describe)?;
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or((&response, ""));
    // If etcd closes the connection after a response, that response has a single chunk.
    let is_chunked = head.contains("Transfer-Encoding: chunked");
    let body = body.split_once("\r\n").filter(|_| is_chunked).map_or(body, |(_, chunk)| chunk);
    let body = if is_chunked { body.trim_end_matches("\r\n") } else { body };
    let mut lines = head.lines();
    let code = lines.next().unwrap_or_default().split(' ').nth(1).unwrap_or_default();
    let mut headers: Vec<String> = lines
        .filter_map(|line| line.split_once(": "))
        .map(|(name, value)| (name.to_ascii_lowercase(), value))
        .filter(|(name, _)| HEADERS.contains(&name.as_str()))
        .map(|(name, value)| format!("{name}: {value}"))
        .collect();
    headers.sort();
    Ok(format!("{code} {headers:?} {body:?}"))
}

/// Reads one response. It does not wait for the end of the connection, because etcd closes it some
/// seconds later.
fn read_response(stream: &mut TcpStream) -> std::io::Result<String> {
    let mut bytes = Vec::new();
    loop {
        let response = String::from_utf8_lossy(&bytes);
        if let Some((head, body)) = response.split_once("\r\n\r\n") {
            let head = head.to_ascii_lowercase();
            let len = head.split_once("content-length: ").map(|(_, rest)| rest.lines().next());
            let is_complete = match len.flatten().and_then(|len| len.parse::<usize>().ok()) {
                Some(len) => body.len() >= len,
                None if head.contains("transfer-encoding: chunked") => {
                    body.matches("\r\n").count() >= 2
                }
                None => true,
            };
            if is_complete {
                return Ok(response.into_owned());
            }
        }
        let mut part = [0; 4096];
        match stream.read(&mut part)? {
            0 => return Ok(String::from_utf8_lossy(&bytes).into_owned()),
            len => bytes.extend_from_slice(&part[..len]),
        }
    }
}
