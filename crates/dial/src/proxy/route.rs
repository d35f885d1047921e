//! One way to reach a destination.

use std::io::{self, ErrorKind};

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::url::{Credentials, ProxyUrl, Scheme};
use super::{Destination, ProbeResponse, http, socks};
use crate::connect_from;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The proxy relays bytes, after `CONNECT` or the handshake of SOCKS.
    Tunnel,
    Direct,
    /// The proxy forwards each HTTP request.
    Forward,
}

/// One way to reach a destination: directly, or through a proxy.
#[derive(Clone, Copy, Debug)]
pub struct Route<'a> {
    pub(super) destination: Destination<'a>,
    pub(super) kind: Kind,
    /// `None` for [`Kind::Direct`].
    pub(super) proxy: Option<&'a ProxyUrl>,
    pub(super) needs_proof: bool,
}

/// A proxy that forwards HTTP requests. They need an absolute URL as their target.
#[derive(Clone, Copy, Debug)]
pub struct Forward<'a>(&'a ProxyUrl);

impl Forward<'_> {
    /// The proxy's `host:port`.
    #[must_use]
    pub fn address(&self) -> String {
        self.0.address(super::Protocol::Http)
    }

    /// The value of `Proxy-Authorization`, which must not be logged.
    #[must_use]
    pub fn authorization(&self) -> Option<String> {
        self.0.credentials.as_ref().map(Credentials::basic)
    }
}

impl<'a> Route<'a> {
    pub(super) fn direct(destination: Destination<'a>) -> Self {
        Self { destination, kind: Kind::Direct, proxy: None, needs_proof: false }
    }

    /// Whether the connection leads to the destination without a proxy.
    #[must_use]
    pub fn is_direct(&self) -> bool {
        self.kind == Kind::Direct
    }

    /// Whether the handshake must wait for a response of the destination. That is so behind a
    /// proxy, and for a direct connection that would otherwise overtake a proxy that works.
    #[must_use]
    pub fn needs_proof(&self) -> bool {
        self.needs_proof
    }

    /// The proxy, if it forwards requests instead of opening a tunnel. Only
    /// [`Protocol::Http`](super::Protocol::Http) has such routes.
    #[must_use]
    pub fn forward(&self) -> Option<Forward<'a>> {
        self.proxy.filter(|_| self.kind == Kind::Forward).map(Forward)
    }

    /// The proxy's `host:port`, if it speaks TLS, which this crate does not. The caller must then
    /// perform that handshake, and call [`Route::open_tunnel`]. This is never the case with
    /// [`Protocol::Grpc`](super::Protocol::Grpc).
    #[must_use]
    pub fn tls_proxy(&self) -> Option<String> {
        let protocol = self.destination.protocol;
        Some(self.proxy.filter(|url| url.scheme(protocol) == Scheme::Https)?.address(protocol))
    }

    /// Opens a connection like the one that the handshake has got.
    ///
    /// # Errors
    /// If the destination or the proxy is not reached, or the proxy opens no tunnel.
    pub async fn open(&self) -> io::Result<TcpStream> {
        let Destination { protocol, address, time_limit, source } = self.destination;
        let Some(proxy) = self.proxy else {
            return connect_from(source, address, time_limit).await;
        };
        let mut stream = connect_from(source, &proxy.address(protocol), time_limit).await?;
        if self.tls_proxy().is_none() {
            Box::pin(self.open_tunnel(&mut stream)).await?;
        }
        Ok(stream)
    }

    /// Asks the proxy for a tunnel, if this route has one.
    ///
    /// # Errors
    /// If the proxy refuses, or does not respond in time.
    pub async fn open_tunnel(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> io::Result<()> {
        let Some(proxy) = self.proxy.filter(|_| self.kind == Kind::Tunnel) else { return Ok(()) };
        let Destination { protocol, address, .. } = self.destination;
        let credentials = proxy.credentials.as_ref();
        if proxy.scheme(protocol) == Scheme::Socks5 {
            return self.in_time(socks::connect(stream, address, credentials)).await;
        }
        let authorization = credentials.map(Credentials::basic);
        self.in_time(http::connect(stream, address, authorization.as_deref())).await
    }

    /// Sends a `GET` request, as the [proof](Route::needs_proof) for a destination that speaks
    /// HTTP/1.1.
    ///
    /// # Errors
    /// If no HTTP response arrives in time.
    pub async fn probe(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        path: &str,
    ) -> io::Result<ProbeResponse> {
        let address = self.destination.address;
        let (target, authorization) = match self.forward() {
            Some(proxy) => (format!("http://{address}{path}"), proxy.authorization()),
            None => (path.to_owned(), None),
        };
        self.in_time(http::get(stream, &target, address, authorization.as_deref())).await
    }

    async fn in_time<T>(&self, exchange: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let result = timeout(self.destination.time_limit, exchange).await;
        result.unwrap_or_else(|_| Err(io::Error::new(ErrorKind::TimedOut, "i/o timeout")))
    }
}
