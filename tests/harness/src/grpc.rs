//! Connects the gRPC client of `testkit` to a server, with TLS and authentication if it needs them.
//!
//! The client never retries an RPC, and reports an outcome only if it is certain.

use std::time::Duration;

use api::etcdserverpb::compare::{CompareTarget, TargetUnion};
use api::etcdserverpb::range_request::{SortOrder, SortTarget};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{self as pb, AuthenticateRequest, AuthenticateResponse};
use api::range::prefix_end;
use bytes::Bytes;
use prost::Message;
use rustls::pki_types::ServerName;
pub use testkit::grpc::{Call, Failure, frame};
use testkit::grpc::{Connection, Windows};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;

/// The flow-control window of a stream and of a connection. It suffices, because all users of this
/// client read quickly.
const WINDOW_BYTES: u32 = 4 << 20;

/// The address of a server, and how to connect to it.
#[derive(Clone)]
pub struct Address {
    /// The server's `host:port`.
    pub place: String,
    /// The TLS settings; `None` for plain text.
    pub tls: Option<TlsConnector>,
    /// The name and password of a user, if the server has users.
    pub login: Option<[&'static str; 2]>,
}

impl std::fmt::Debug for Address {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Address").field("place", &self.place).finish_non_exhaustive()
    }
}

impl From<String> for Address {
    fn from(address: String) -> Self {
        Self { place: address, tls: None, login: None }
    }
}

/// A connection to one server. It is closed when it is dropped.
#[derive(Debug)]
pub struct Channel {
    connection: Connection,
    driver: JoinHandle<()>,
    /// The token that is sent with each call, if there is one.
    token: Option<String>,
}

impl Drop for Channel {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Channel {
    /// Connects in plain text, without authentication.
    pub async fn connect(address: &str) -> Result<Self, Failure> {
        Self::connect_to(&address.to_owned().into()).await
    }

    pub async fn connect_to(address: &Address) -> Result<Self, Failure> {
        let socket = TcpStream::connect(&address.place).await.map_err(Failure::broken)?;
        socket.set_nodelay(true).map_err(Failure::broken)?;
        let windows = Windows { stream: Some(WINDOW_BYTES), connection: WINDOW_BYTES };
        let (connection, driver) = match &address.tls {
            Some(tls) => {
                let name = ServerName::try_from("localhost").map_err(Failure::broken)?;
                let socket = tls.connect(name, socket).await.map_err(Failure::broken)?;
                Connection::over(socket, windows).await?
            }
            None => Connection::over(socket, windows).await?,
        };
        let mut channel = Self { connection, driver, token: None };
        if let Some([name, password]) = address.login {
            channel.authenticate(name, password).await?;
        }
        Ok(channel)
    }

    /// Logs in. Later calls have the token of this user.
    pub async fn authenticate(&mut self, name: &str, password: &str) -> Result<(), Failure> {
        let request = AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
        match self.unary("/etcdserverpb.Auth/Authenticate", &request).await {
            Ok(AuthenticateResponse { token, .. }) => self.token = Some(token),
            // Without authentication, no token is needed.
            Err(Failure::Status(_, reason)) if reason.contains("authentication is not enabled") => {
            }
            Err(failure) => return Err(failure),
        }
        Ok(())
    }

    /// Makes a unary RPC. The response type `()` ignores all fields.
    pub async fn unary<A: Message + Default>(
        &self,
        path: &str,
        request: &impl Message,
    ) -> Result<A, Failure> {
        let mut call = self.stream(path).await?;
        call.send(request, true)?;
        call.answer().await
    }

    /// Opens a bidirectional streaming RPC.
    pub async fn stream(&self, path: &str) -> Result<Call, Failure> {
        self.stream_with(path, &[]).await
    }

    /// Opens an RPC with further metadata, such as a deadline.
    pub async fn stream_with(
        &self,
        path: &str,
        metadata: &[(&str, &str)],
    ) -> Result<Call, Failure> {
        let token = self.token.as_deref().map(|token| ("token", token));
        self.connection.open(path, &[token.as_slice(), metadata].concat()).await
    }
}

/// Calls a method such as `KV/Put` on a new connection. After `timeout` it counts as broken.
pub async fn call<A: Message + Default>(
    address: Address,
    method: &str,
    request: &impl Message,
    timeout: Duration,
) -> Result<A, Failure> {
    let path = format!("/etcdserverpb.{method}");
    let call = async { Channel::connect_to(&address).await?.unary(&path, request).await };
    let response = tokio::time::timeout(timeout, Box::pin(call)).await;
    response.map_err(|_| Failure::Broken(format!("no answer to {method} in {timeout:?}")))?
}

/// A put of a value of this size.
pub fn put_request(key: &str, bytes: usize) -> pb::PutRequest {
    let value = vec![b'v'; bytes].into();
    pb::PutRequest { key: key.to_owned().into(), value, ..Default::default() }
}

/// The transaction with which clientv3 takes the lock of this prefix. It creates or reads the key
/// of the lease, and then reads the oldest key of the prefix.
pub fn lock_request(prefix: &str, lease: i64) -> pb::TxnRequest {
    let key = Bytes::from(format!("{prefix}{lease:x}"));
    let is_new = pb::Compare {
        key: key.clone(),
        target: CompareTarget::Create.into(),
        target_union: Some(TargetUnion::CreateRevision(0)),
        ..Default::default()
    };
    let put = Request::RequestPut(pb::PutRequest { key: key.clone(), lease, ..Default::default() });
    let get = Request::RequestRange(pb::RangeRequest { key, ..Default::default() });
    let oldest = Request::RequestRange(pb::RangeRequest {
        key: prefix.to_owned().into(),
        range_end: prefix_end(prefix.as_bytes()),
        limit: 1,
        sort_order: SortOrder::Ascend.into(),
        sort_target: SortTarget::Create.into(),
        ..Default::default()
    });
    let operation = |request: Request| pb::RequestOp { request: Some(request) };
    pb::TxnRequest {
        compare: vec![is_new],
        success: vec![operation(put), operation(oldest.clone())],
        failure: vec![operation(get), operation(oldest)],
    }
}
