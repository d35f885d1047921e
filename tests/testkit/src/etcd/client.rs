//! A blocking client for tests: one connection, and mostly one call at a time.

use std::collections::BTreeMap;
use std::io;

use api::etcdserverpb as pb;
use bytes::Bytes;
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};

use crate::grpc::{Call, Connection, Failure, Windows};
use crate::in_time;

/// The largest range response that the tests expect.
const WINDOW_BYTES: u32 = 64 << 20;

/// A client with one connection. A response that breaks the rules of gRPC fails the test, and so
/// does one that does not come within [`PATIENCE`](crate::PATIENCE).
#[derive(Debug)]
pub struct Client {
    runtime: Runtime,
    connection: Connection,
    /// The metadata of each call.
    metadata: BTreeMap<&'static str, String>,
}

/// An RPC with a stream of responses.
#[derive(Debug)]
pub struct Stream<'a> {
    client: &'a Client,
    method: String,
    call: Call,
}

impl Client {
    pub fn connect(address: &str) -> Self {
        let open = async {
            let socket = TcpStream::connect(address).await.expect("connect");
            socket.set_nodelay(true).map(|()| socket)
        };
        Self::over(open).expect("no handshake")
    }

    /// Speaks HTTP/2 on the connection that `open` opens, or returns the error of `open`.
    pub fn over<S>(open: impl Future<Output = io::Result<S>>) -> io::Result<Self>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let runtime = Builder::new_current_thread().enable_all().build().expect("runtime");
        let windows = Windows { stream: Some(WINDOW_BYTES), connection: WINDOW_BYTES };
        let (connection, _) = runtime.block_on(in_time("a connection", async {
            let connected = Connection::over(open.await?, windows).await;
            connected.map_err(|failure| io::Error::other(failure.to_string()))
        }))?;
        Ok(Self { runtime, connection, metadata: BTreeMap::new() })
    }

    fn wait<T>(
        &self,
        method: &str,
        step: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        match self.runtime.block_on(in_time(&format!("a response to {method}"), step)) {
            Err(Failure::Invalid(reason)) => panic!("an invalid call: {reason}"),
            result => result,
        }
    }

    /// Sends a request that is not gRPC, and returns status and body of the response.
    pub fn page(&self, request: http::Request<()>, body: &str) -> (u16, String) {
        let path = request.uri().path().to_owned();
        let response = self.wait(&path, async {
            let mut call = self.connection.request(request).await?;
            call.send_bytes(Bytes::copy_from_slice(body.as_bytes()), true)?;
            let status = call.response().await?.status().as_u16();
            Ok((status, String::from_utf8_lossy(&call.body().await?).into_owned()))
        });
        response.expect("an answer")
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

    /// Makes a unary RPC.
    pub fn call<A: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<A, Failure> {
        self.wait(method, self.send(method, request, true)?.answer())
    }

    /// Opens a call with one request and many responses. The request stays open, as a watch needs
    /// it.
    pub fn stream(&self, method: &str, request: &impl Message) -> Stream<'_> {
        let sent = self.send(method, request, false);
        sent.and_then(|call| self.receive(method, call)).expect("a stream")
    }

    fn send(&self, method: &str, request: &impl Message, is_last: bool) -> Result<Call, Failure> {
        let path = format!("/etcdserverpb.{method}");
        let metadata = self.metadata.iter().map(|(name, value)| (*name, value.as_str()));
        let metadata: Vec<_> = metadata.collect();
        let mut call = self.wait(method, self.connection.open(&path, &metadata))?;
        call.send(request, is_last)?;
        Ok(call)
    }

    fn receive(&self, method: &str, mut call: Call) -> Result<Stream<'_>, Failure> {
        self.wait(method, call.accepted())?;
        Ok(Stream { client: self, method: method.to_owned(), call })
    }

    /// Sends puts with values of this size side by side, so that all are incomplete at once.
    /// Returns the failures.
    pub fn put_at_once(&self, count: usize, bytes: usize) -> Vec<Failure> {
        let value = vec![0; bytes].into();
        let put = pb::PutRequest { key: "key".into(), value, ..Default::default() };
        // After the first response, the client knows the server's flow-control windows, which are
        // large enough for all streams.
        self.status();
        let sent: Vec<_> = (0..count).map(|_| self.send("KV/Put", &put, true)).collect();
        let receive = |call| self.receive("KV/Put", call);
        sent.into_iter().filter_map(|sent| sent.and_then(receive).err()).collect()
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
        self.client.wait(&self.method, self.call.next())
    }
}

pub fn revision(header: Option<pb::ResponseHeader>) -> i64 {
    header.expect("a header").revision
}
