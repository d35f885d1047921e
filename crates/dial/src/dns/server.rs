//! Connects hickory's resolver to the name servers, and validates each response as Go does.
//!
//! By itself, hickory would end a lookup at a server that times out, refuses the query or gives a
//! lame referral. Here these count as failures of the connection, after which it queries the next
//! server.

use std::future::{Ready, ready};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use futures_util::stream::{self, BoxStream, StreamExt as _};
use hickory_resolver::config::ConnectionConfig;
use hickory_resolver::net::tcp::TcpClientStream;
use hickory_resolver::net::udp::UdpClientStream;
use hickory_resolver::net::xfer::{DnsRequestSender as _, FirstAnswer as _};
use hickory_resolver::net::{DnsHandle, NetError};
use hickory_resolver::proto::op::{DnsRequest, DnsResponse, Message, Query, ResponseCode};
use hickory_resolver::proto::rr::Name;
use hickory_resolver::{ConnectionProvider, PoolContext};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::socket::Sockets;
use crate::Reason;
use crate::settings::Settings;

/// The name servers during one lookup.
#[derive(Clone)]
pub(super) struct Servers(Arc<Lookup>);

struct Lookup {
    /// The name as the caller gave it. Failures within the search domains are not reported.
    name: Name,
    settings: Settings,
    sockets: Sockets,
    /// Held during an exchange, if the settings allow only one at a time.
    query_lock: tokio::sync::Mutex<()>,
    last_failure: Mutex<Option<(SocketAddr, Reason)>>,
}

impl Servers {
    pub(super) fn new(name: Name, settings: Settings) -> Self {
        let (sockets, query_lock, last_failure) = Default::default();
        Self(Arc::new(Lookup { name, settings, sockets, query_lock, last_failure }))
    }

    /// The last server that had no records for the name, and why.
    pub(super) fn last_failure(&self) -> Option<(SocketAddr, Reason)> {
        self.0.last_failure.lock().clone()
    }
}

impl ConnectionProvider for Servers {
    type Conn = Server;
    type FutureConn = Ready<Result<Server, NetError>>;
    type RuntimeProvider = Sockets;

    fn new_connection(
        &self,
        ip: IpAddr,
        config: &ConnectionConfig,
        _: &PoolContext,
    ) -> Result<Self::FutureConn, NetError> {
        // Only the settings have the zone of the address.
        let mut servers = self.0.settings.servers.iter();
        let address = servers.find(|server| server.ip() == ip && server.port() == config.port);
        let address = *address.ok_or(NetError::NoConnections)?;
        Ok(ready(Ok(Server { address, lookup: Arc::clone(&self.0) })))
    }

    fn runtime_provider(&self) -> &Sockets {
        &self.0.sockets
    }
}

/// One name server. Each query has a socket of its own.
#[derive(Clone)]
pub(super) struct Server {
    address: SocketAddr,
    lookup: Arc<Lookup>,
}

impl DnsHandle for Server {
    type Response = BoxStream<'static, Result<DnsResponse, NetError>>;
    type Runtime = Sockets;

    fn send(&self, request: DnsRequest) -> Self::Response {
        stream::once(self.clone().query(request)).boxed()
    }
}

impl Server {
    async fn query(self, request: DnsRequest) -> Result<DnsResponse, NetError> {
        let Lookup { name, settings, query_lock, last_failure, .. } = &*self.lookup;
        let _guard = if settings.is_sequential { Some(query_lock.lock().await) } else { None };
        let question = request.queries.first().cloned().unwrap_or_default();
        let response =
            self.exchange(request).await.and_then(|response| check_response(response, &question));
        if question.name.eq_ignore_root(name) {
            let reason = response.as_ref().err().cloned().unwrap_or(Reason::NotFound);
            *last_failure.lock() = Some((self.address, reason));
        }
        Ok(DnsResponse::from_message(response.map_err(io::Error::other)?)?)
    }

    /// Queries over UDP, and over TCP if the response does not fit into a datagram.
    async fn exchange(&self, mut request: DnsRequest) -> Result<Message, Reason> {
        if !self.lookup.settings.is_tcp_only {
            let mut response = self.with_query_timeout(self.over_udp(request.clone())).await?;
            // DIFF(etcd): Go gives up on a server that does not understand EDNS. The C libraries
            // can resolve names through it.
            if response.response_code == ResponseCode::FormErr {
                request.edns = None;
                response = self.with_query_timeout(self.over_udp(request.clone())).await?;
            }
            if !response.truncation {
                return Ok(response);
            }
        }
        self.with_query_timeout(self.over_tcp(request)).await
    }

    async fn over_udp(&self, request: DnsRequest) -> Result<DnsResponse, NetError> {
        let mut client = UdpClientStream::builder(self.address, Sockets::default())
            .with_timeout(Some(self.lookup.settings.timeout))
            .with_os_port_selection(true)
            .with_max_retries(0)
            .build();
        client.send_message(request).first_answer().await
    }

    async fn over_tcp(&self, request: DnsRequest) -> Result<DnsResponse, NetError> {
        // The task that drives the connection ends when `sockets` is dropped.
        let sockets = Sockets::default();
        let time_limit = self.lookup.settings.timeout;
        let client =
            TcpClientStream::exchange(self.address, None, time_limit, None, sockets.clone());
        client.await?.send(request).first_answer().await
    }

    async fn with_query_timeout(
        &self,
        exchange: impl Future<Output = Result<DnsResponse, NetError>>,
    ) -> Result<Message, Reason> {
        match timeout(self.lookup.settings.timeout, exchange).await {
            Ok(Ok(response)) => Ok(response.into_message()),
            Ok(Err(NetError::Timeout)) | Err(_) => Err(Reason::Timeout),
            Ok(Err(NetError::Io(error))) => Err(Reason::from(&*error)),
            Ok(Err(_)) => Err(Reason::Misbehaving),
        }
    }
}

/// Returns a response with only the records that were requested, or the reason to query another
/// server.
fn check_response(mut response: Message, question: &Query) -> Result<Message, Reason> {
    let is_empty = response.answers.is_empty() && response.additionals.is_empty();
    let is_authoritative_or_recursive =
        response.authoritative || response.recursion_available || response.edns.is_some();
    match response.response_code {
        _ if response.queries != std::slice::from_ref(question) => return Err(Reason::Misbehaving),
        ResponseCode::NoError if is_empty && !is_authoritative_or_recursive => {
            return Err(Reason::LameReferral);
        }
        ResponseCode::NoError => {}
        ResponseCode::NXDomain => response.answers.clear(),
        _ => return Err(Reason::Misbehaving),
    }
    // The server has followed the CNAMEs, in whatever order it lists them. hickory must not follow
    // them again.
    response.answers.retain(|record| {
        record.record_type() == question.query_type && record.dns_class == question.query_class
    });
    response.answers.iter_mut().for_each(|record| record.name = question.name.clone());
    response.authorities.clear();
    response.additionals.clear();
    response.metadata.truncation = false;
    Ok(response)
}
