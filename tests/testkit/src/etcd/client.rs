//! A blocking gRPC client on `h2`: one connection, and mostly one call at a time.

use std::collections::BTreeMap;

use api::etcdserverpb as pb;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};

/// The largest range answer that the tests expect.
const WINDOW_BYTES: u32 = 64 << 20;

/// A client with one connection.
#[derive(Debug)]
pub struct Client {
    runtime: Runtime,
    sender: SendRequest<Bytes>,
    /// The metadata of each call.
    metadata: BTreeMap<&'static str, String>,
}

/// Why a call failed: the server's status, or that the connection broke.
#[derive(Debug, PartialEq, Eq)]
pub enum Failure {
    Status(i32, String),
    Broken,
}

impl From<h2::Error> for Failure {
    fn from(_: h2::Error) -> Self {
        Self::Broken
    }
}

/// A call whose responses come one by one.
#[derive(Debug)]
pub struct Stream<'a> {
    client: &'a Client,
    _request: SendStream<Bytes>,
    body: RecvStream,
    buffer: BytesMut,
}

impl Client {
    pub fn connect(address: &str) -> Self {
        Self::over(async { Ok(TcpStream::connect(address).await.expect("connect")) })
            .expect("no handshake")
    }

    /// Speaks HTTP/2 on the connection that `open` opens, or returns the error of `open`.
    pub fn over<S>(open: impl Future<Output = std::io::Result<S>>) -> std::io::Result<Self>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let runtime = Builder::new_current_thread().enable_all().build().expect("runtime");
        let sender = runtime.block_on(async {
            let socket = open.await?;
            let mut builder = h2::client::Builder::new();
            builder.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
            let (sender, connection) =
                builder.handshake(socket).await.map_err(std::io::Error::other)?;
            tokio::spawn(connection);
            Ok::<_, std::io::Error>(sender)
        })?;
        Ok(Self { runtime, sender, metadata: BTreeMap::new() })
    }

    /// Sends a request that is not gRPC, and returns status and body of the answer.
    pub fn page(&self, request: http::Request<()>, body: &str) -> (u16, String) {
        self.runtime.block_on(async {
            let mut sender = self.sender.clone().ready().await.expect("a connection");
            let (response, mut send) = sender.send_request(request, false).expect("sent");
            send.send_data(Bytes::copy_from_slice(body.as_bytes()), true).expect("sent");
            let (head, mut body) = response.await.expect("an answer").into_parts();
            let mut text = Vec::new();
            while let Some(data) = body.data().await {
                let data = data.expect("a body");
                body.flow_control().release_capacity(data.len()).expect("a window");
                text.extend_from_slice(&data);
            }
            (head.status.as_u16(), String::from_utf8_lossy(&text).into_owned())
        })
    }

    /// The same client, which sends a token from now on.
    pub fn with(self, token: &str) -> Self {
        self.with_metadata("token", token)
    }

    /// The same client, which sends this field from now on.
    pub fn with_metadata(mut self, name: &'static str, value: &str) -> Self {
        self.metadata.insert(name, value.to_owned());
        self
    }

    /// Makes a call with one request and one response.
    pub fn call<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<A, Failure> {
        let mut stream = self.open(method, request, true)?;
        let answer = stream.next()?;
        match stream.next::<A>() {
            Err(Failure::Status(0, _)) => Ok(answer),
            Err(failure) => Err(failure),
            Ok(_) => panic!("two answers to {method}"),
        }
    }

    /// Opens a call with one request and many responses. The request stays open, as a watch needs it.
    pub fn stream(&self, method: &str, request: &impl Message) -> Stream<'_> {
        self.open(method, request, false).expect("a stream")
    }

    fn open(
        &self,
        method: &str,
        request: &impl Message,
        is_last: bool,
    ) -> Result<Stream<'_>, Failure> {
        self.receive(self.send(method, request, is_last)?)
    }

    fn send(
        &self,
        method: &str,
        request: &impl Message,
        is_last: bool,
    ) -> Result<(ResponseFuture, SendStream<Bytes>), Failure> {
        let mut frame = BytesMut::new();
        frame.put_u8(0);
        frame.put_u32(u32::try_from(request.encoded_len()).expect("small"));
        request.encode(&mut frame).expect("room");
        let mut head = http::Request::post(format!("http://etcd/etcdserverpb.{method}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        for (name, value) in &self.metadata {
            head = head.header(*name, value);
        }
        let mut sender = self.runtime.block_on(self.sender.clone().ready())?;
        let (response, mut send) = sender.send_request(head.body(()).expect("a request"), false)?;
        send.send_data(frame.freeze(), is_last)?;
        Ok((response, send))
    }

    fn receive(
        &self,
        (response, send): (ResponseFuture, SendStream<Bytes>),
    ) -> Result<Stream<'_>, Failure> {
        let (head, body) = self.runtime.block_on(response)?.into_parts();
        match status(&head.headers) {
            Some(failure) => Err(failure),
            None => Ok(Stream { client: self, _request: send, body, buffer: BytesMut::new() }),
        }
    }

    /// Sends puts with values of this size side by side, so that all are incomplete at once. Returns the failures.
    pub fn put_at_once(&self, count: usize, bytes: usize) -> Vec<Failure> {
        let value = vec![0; bytes].into();
        let put = pb::PutRequest { key: "key".into(), value, ..Default::default() };
        // After a first answer the client knows the server's windows, which have room for all streams.
        self.status();
        let sent: Vec<_> = (0..count).map(|_| self.send("KV/Put", &put, true)).collect();
        sent.into_iter().filter_map(|sent| sent.and_then(|it| self.receive(it)).err()).collect()
    }

    pub fn put(&self, key: &[u8], value: &[u8]) -> Result<i64, Failure> {
        let request = pb::PutRequest {
            key: Bytes::copy_from_slice(key),
            value: Bytes::copy_from_slice(value),
            ..Default::default()
        };
        Ok(revision(self.call::<pb::PutResponse>("KV/Put", &request)?.header))
    }

    pub fn delete(&self, key: &[u8]) -> Result<i64, Failure> {
        let request =
            pb::DeleteRangeRequest { key: Bytes::copy_from_slice(key), ..Default::default() };
        Ok(revision(self.call::<pb::DeleteRangeResponse>("KV/DeleteRange", &request)?.header))
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Failure> {
        let request = pb::RangeRequest { key: Bytes::copy_from_slice(key), ..Default::default() };
        let response: pb::RangeResponse = self.call("KV/Range", &request)?;
        Ok(response.kvs.into_iter().next().map(|kv| kv.value))
    }

    /// The store's revision, and all keys.
    pub fn all(&self) -> Result<(i64, Vec<api::mvccpb::KeyValue>), Failure> {
        let request = pb::RangeRequest {
            key: Bytes::from_static(&[0]),
            range_end: Bytes::from_static(&[0]),
            ..Default::default()
        };
        let response: pb::RangeResponse = self.call("KV/Range", &request)?;
        Ok((revision(response.header), response.kvs))
    }

    pub fn status(&self) -> pb::StatusResponse {
        self.call("Maintenance/Status", &pb::StatusRequest::default()).expect("status")
    }
}

impl Stream<'_> {
    /// The next message. [`Failure::Status`] with code 0 is the successful end.
    #[expect(
        clippy::should_implement_trait,
        reason = "the caller chooses the type of each message"
    )]
    pub fn next<A: Message + Default>(&mut self) -> Result<A, Failure> {
        let Self { client, body, buffer, .. } = self;
        client.runtime.block_on(async {
            loop {
                if let Some(len) = buffer.get(1..5) {
                    let len = u32::from_be_bytes(len.try_into().expect("four bytes")) as usize;
                    if buffer.len() >= 5 + len {
                        buffer.advance(5);
                        return Ok(A::decode(buffer.split_to(len)).expect("a message"));
                    }
                }
                let Some(data) = body.data().await else { break };
                let data = data?;
                body.flow_control().release_capacity(data.len())?;
                buffer.extend_from_slice(&data);
            }
            let trailers = body.trailers().await?.unwrap_or_default();
            Err(status(&trailers).unwrap_or(Failure::Broken))
        })
    }
}

fn status(headers: &http::HeaderMap) -> Option<Failure> {
    let text = |name| headers.get(name).map(|value| value.to_str().expect("text"));
    let code = text("grpc-status")?.parse().expect("a code");
    Some(Failure::Status(code, text("grpc-message").unwrap_or_default().to_owned()))
}

pub fn revision(header: Option<pb::ResponseHeader>) -> i64 {
    header.expect("a header").revision
}
