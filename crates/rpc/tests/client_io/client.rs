//! The gRPC client of `testkit`, for tests in which only a status may end a call. Anything else
//! fails the test, and so does a response that does not arrive in time.

use std::collections::BTreeMap;
use std::io::Read;
use std::net::SocketAddr;

use api::etcdserverpb::{self as pb, PutRequest, RangeRequest};
use bytes::Bytes;
use prost::Message;
pub(crate) use testkit::grpc::frame;
use testkit::grpc::{Connection, Encoded, Failure, Windows};
use testkit::{in_time, kv};
use tokio::net::TcpStream;

pub(crate) const PUT: &str = "/etcdserverpb.KV/Put";
pub(crate) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(crate) const TXN: &str = "/etcdserverpb.KV/Txn";
pub(crate) const DELETE: &str = "/etcdserverpb.KV/DeleteRange";
pub(crate) const GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// The request for the key `k`.
pub(crate) fn get() -> RangeRequest {
    kv::range("k", "")
}

pub(crate) fn serializable_get() -> RangeRequest {
    RangeRequest { serializable: true, ..get() }
}

/// A put of the key `k` with a value of this size.
pub(crate) fn put_bytes(bytes: usize) -> PutRequest {
    kv::put("k", vec![b'x'; bytes])
}

/// A client with one connection.
#[derive(Clone)]
pub(crate) struct Client {
    connection: Connection,
}

/// The outcome of a unary call.
#[derive(Debug)]
pub(crate) struct CallResult {
    pub(crate) http_status: u16,
    pub(crate) content_type: String,
    pub(crate) encoding: String,
    /// The body of a response that is not gRPC.
    pub(crate) text_body: String,
    pub(crate) messages: Vec<Bytes>,
    pub(crate) code: i32,
    pub(crate) message: String,
}

impl CallResult {
    /// The response of a call that has succeeded.
    pub(crate) fn ok<M: Message + Default>(&self) -> M {
        assert_eq!((self.code, self.message.as_str()), (0, ""));
        assert_eq!(self.messages.len(), 1);
        M::decode(self.messages[0].clone()).expect("a message")
    }

    /// The code and the message of a call that has failed.
    pub(crate) fn error(&self) -> String {
        format!("{} {}", self.code, self.message)
    }
}

impl Client {
    pub(crate) async fn connect(address: SocketAddr) -> Self {
        let windows = Windows { stream: None, connection: 16 << 20 };
        let socket = TcpStream::connect(address).await.expect("the member listens");
        socket.set_nodelay(true).expect("TCP");
        let (connection, _) = Connection::over(socket, windows).await.expect("HTTP/2");
        Self { connection }
    }

    /// Opens a call without sending anything.
    pub(crate) async fn open(&self, path: &str, headers: &[(&str, &str)]) -> Call {
        let inner = self.connection.open(path, headers).await.expect("the connection is open");
        Call { inner, awaited: format!("a response of {path}") }
    }

    /// Returns when the member has read the short requests that this client has sent before.
    pub(crate) async fn catch_up(&self) {
        assert_eq!(self.call("/grpc.health.v1.Health/Check", &()).await.code, 0);
    }

    pub(crate) async fn call(&self, path: &str, message: &impl Message) -> CallResult {
        self.call_with(path, &[], frame(message)).await
    }

    pub(crate) async fn call_as(
        &self,
        token: &str,
        path: &str,
        message: &impl Message,
    ) -> CallResult {
        self.call_with(path, &[("token", token)], frame(message)).await
    }

    /// Returns the revision of the put, which must succeed.
    pub(crate) async fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> i64 {
        let response: pb::PutResponse = self.call(PUT, &kv::put(key, value)).await.ok();
        response.header.expect("a header").revision
    }

    pub(crate) async fn grant(&self, id: i64, ttl: i64) -> pb::LeaseGrantResponse {
        self.call(GRANT, &pb::LeaseGrantRequest { id, ttl }).await.ok()
    }

    pub(crate) async fn status(&self) -> pb::StatusResponse {
        self.call("/etcdserverpb.Maintenance/Status", &pb::StatusRequest {}).await.ok()
    }

    pub(crate) async fn call_with(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> CallResult {
        self.start(path, headers, body).await.result().await
    }

    /// Opens a call, and sends the whole body of its request.
    pub(crate) async fn start(&self, path: &str, headers: &[(&str, &str)], body: Bytes) -> Call {
        let mut call = self.open(path, headers).await;
        call.send_bytes(body, true);
        call
    }
}

/// The beginning of a client's connection: the preface, and SETTINGS without changes.
pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// A complete unary call, as bytes.
pub(crate) fn raw_call(stream: u32, path: &str, message: &impl Message) -> Vec<u8> {
    let mut block = vec![0x83, 0x86];
    for (name, value) in [
        (":path", path),
        (":authority", "etcd"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ] {
        block.push(0);
        for text in [name, value] {
            block.push(u8::try_from(text.len()).expect("short"));
            block.extend(text.as_bytes());
        }
    }
    let message = frame(message);
    let mut bytes = Vec::new();
    for (kind, flags, payload) in [(1, 4, &block[..]), (0, 1, &message[..])] {
        bytes.extend([0, 0, u8::try_from(payload.len()).expect("short"), kind, flags]);
        bytes.extend(stream.to_be_bytes());
        bytes.extend(payload);
    }
    bytes
}

/// A frame of HTTP/2.
pub(crate) struct Frame<'a> {
    pub(crate) kind: u8,
    pub(crate) flags: u8,
    pub(crate) payload: &'a [u8],
}

/// The complete frames in what a server has written.
pub(crate) fn frames(mut bytes: &[u8]) -> impl Iterator<Item = Frame<'_>> {
    std::iter::from_fn(move || {
        let (&[high, middle, low, kind, flags, ..], rest) = bytes.split_first_chunk::<9>()?;
        let len = u32::from_be_bytes([0, high, middle, low]) as usize;
        let (payload, rest) = rest.split_at_checked(len)?;
        bytes = rest;
        Some(Frame { kind, flags, payload })
    })
}

/// A call that is open.
pub(crate) struct Call {
    inner: testkit::grpc::Call,
    /// What a wait for this call says if it times out.
    awaited: String,
}

/// How a call ended.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct End {
    pub(crate) code: i32,
    pub(crate) message: String,
}

impl Call {
    pub(crate) fn send(&mut self, message: &impl Message) {
        self.send_bytes(frame(message), false);
    }

    pub(crate) fn send_bytes(&mut self, bytes: Bytes, end: bool) {
        // An error means that the server has already responded and reset the stream, which the
        // response shows.
        let _ = self.inner.send_bytes(bytes, end);
    }

    pub(crate) fn half_close(&mut self) {
        self.send_bytes(Bytes::new(), true);
    }

    pub(crate) fn reset(self) {
        self.inner.reset();
    }

    /// The code of the reset that ended the call; `None` if there was a response.
    pub(crate) async fn ended(mut self) -> Option<h2::Reason> {
        in_time(&self.awaited, self.inner.response()).await.err().and_then(|err| err.reason())
    }

    /// Waits for the headers of a response that has messages.
    pub(crate) async fn head(&mut self) {
        in_time(&self.awaited, self.inner.accepted()).await.expect("an answer with messages");
    }

    /// The next message, or the end of the call.
    pub(crate) async fn next<M: Message + Default>(&mut self) -> Result<M, End> {
        self.next_bytes().await.map(|message| M::decode(message).expect("a message"))
    }

    pub(crate) async fn next_bytes(&mut self) -> Result<Bytes, End> {
        match in_time(&self.awaited, self.inner.next_encoded()).await {
            Ok(Encoded { is_compressed: false, bytes }) => Ok(bytes),
            Ok(Encoded { is_compressed: true, bytes }) => {
                let mut plain = Vec::new();
                flate2::read::GzDecoder::new(&*bytes).read_to_end(&mut plain).expect("gzip");
                Ok(plain.into())
            }
            Err(Failure::Status(code, message)) => {
                assert!(!self.inner.has_unread_bytes(), "half a message");
                Err(End { code, message: percent_decode(&message) })
            }
            Err(failure) => panic!("no status: {failure}"),
        }
    }

    /// Reads all messages and the end of the call.
    pub(crate) async fn result(mut self) -> CallResult {
        let head = in_time(&self.awaited, self.inner.response()).await.expect("an answer");
        let http_status = head.status().as_u16();
        let has_ended = head.headers().contains_key("grpc-status");
        let [content_type, encoding] = ["content-type", "grpc-encoding"].map(|name| {
            head.headers().get(name).map_or("", |v| v.to_str().unwrap_or("")).to_owned()
        });
        let mut text_body = String::new();
        if has_ended {
            let body = in_time(&self.awaited, self.inner.body()).await.expect("data");
            text_body += std::str::from_utf8(&body).expect("UTF-8");
        }
        let mut messages = Vec::new();
        let End { code, message } = loop {
            match self.next_bytes().await {
                Ok(message) => messages.push(message),
                Err(end) => break end,
            }
        };
        CallResult { http_status, content_type, encoding, text_body, messages, code, message }
    }
}

fn percent_decode(text: &str) -> String {
    let mut parts = text.split('%');
    let mut out = parts.next().unwrap_or("").as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at(2);
        out.push(u8::from_str_radix(digits, 16).expect("hex"));
        out.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8(out).expect("UTF-8")
}

/// The values in a metrics scrape, by name with labels.
pub(crate) fn metrics(text: &str) -> BTreeMap<String, f64> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    lines
        .filter_map(|line| line.rsplit_once(' '))
        .map(|(name, value)| (name.to_owned(), value.parse().expect("a number")))
        .collect()
}
