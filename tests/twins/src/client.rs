//! A client that makes the same calls over gRPC or through the JSON gateway, and never retries one.

use std::error::Error;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::json;
use api::schema::ROUTES;
use api::service::Rpc;
use harness::grpc::{Address, Call, Channel, put_request};
use prost::Message;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::Result;

/// The timeout for every wait. It is far longer than the members' own timeouts, so their responses
/// are what counts.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// Runs clients on this thread. Their connections are closed afterwards.
pub(crate) fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = harness::runtime()?;
    let work = Box::pin(work);
    let ended = runtime.block_on(async { timeout(TIMEOUT, work).await });
    ended.map_err(|_| format!("not over after {TIMEOUT:?}"))?
}

pub(crate) fn text(error: impl ToString) -> String {
    error.to_string()
}

pub(crate) struct Client {
    channel: Channel,
    /// The address of the gateway, if calls go through it.
    gateway: Option<String>,
}

impl Client {
    pub(crate) async fn connect(address: Address, uses_gateway: bool) -> Result<Self> {
        let channel = Box::pin(Channel::connect_to(&address)).await?;
        Ok(Self { channel, gateway: uses_gateway.then_some(address.place) })
    }

    pub(crate) async fn call<A: Message + Default>(
        &self,
        rpc: Rpc,
        request: &impl Message,
    ) -> Result<A> {
        let Some(endpoint) = &self.gateway else {
            return self.channel.unary(rpc.method().path, request).await.map_err(text);
        };
        let response = post(endpoint, rpc, &request.encode_to_vec()).await.map_err(text)?;
        A::decode(response.as_slice()).map_err(text)
    }

    /// Makes a call of which only the success matters.
    pub(crate) async fn send(&self, rpc: Rpc, request: &impl Message) -> Result {
        self.call(rpc, request).await
    }

    pub(crate) async fn stream(&self, rpc: Rpc) -> Result<Call> {
        Ok(self.channel.stream(rpc.method().path).await?)
    }

    /// Writes a value of this size, and returns its revision.
    pub(crate) async fn put(&self, key: String, bytes: usize) -> Result<i64> {
        let response: pb::PutResponse = self.call(Rpc::KvPut, &put_request(&key, bytes)).await?;
        Ok(response.header.unwrap_or_default().revision)
    }

    /// Makes a linearizable read.
    pub(crate) async fn get(&self, key: String) -> Result {
        self.send(Rpc::KvRange, &pb::RangeRequest { key: key.into(), ..Default::default() }).await
    }

    pub(crate) async fn grant(&self, id: i64, ttl_seconds: u64) -> Result {
        let request = pb::LeaseGrantRequest { id, ttl: ttl_seconds.cast_signed() };
        self.send(Rpc::LeaseGrant, &request).await
    }
}

/// Sends an encoded request as JSON on a new connection, and returns the encoded response. With
/// HTTP/1.0 that arrives without chunks.
async fn post(
    endpoint: &str,
    rpc: Rpc,
    request: &[u8],
) -> std::result::Result<Vec<u8>, Box<dyn Error>> {
    let route = ROUTES.iter().find(|route| route.rpc == rpc).ok_or("the gateway has no path")?;
    let mut body = String::new();
    json::encode(route.input, request, false, &mut body)?;
    let fields = format!("Host: {endpoint}\r\nContent-Length: {}", body.len());
    let request = format!("POST {} HTTP/1.0\r\n{fields}\r\n\r\n{body}", route.path);
    let mut socket = TcpStream::connect(endpoint).await?;
    socket.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    socket.read_to_string(&mut response).await?;
    let (head, body) = response.split_once("\r\n\r\n").ok_or("the gateway has not answered")?;
    if head.split(' ').nth(1) != Some("200") {
        return Err(body.trim().into());
    }
    Ok(json::decode(route.output, body.trim().as_bytes())?)
}
