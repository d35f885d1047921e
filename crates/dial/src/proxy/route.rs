//! One way to reach a destination.

use std::io::{self, ErrorKind};

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::url::{Credentials, ProxyUrl, Scheme};
use super::{Destination, Protocol, http, socks};
use crate::connect_from;

/// One way to reach a destination: directly, or through a proxy.
#[derive(Clone, Copy, Debug)]
pub struct Route<'a> {
    pub(super) destination: Destination<'a>,
    /// `None` for a direct connection.
    pub(super) proxy: Option<&'a ProxyUrl>,
    /// Whether the proxy forwards each HTTP request, instead of relaying bytes in a tunnel.
    pub(super) forwards: bool,
}

/// A proxy that forwards HTTP requests. They need an absolute URL as their target.
#[derive(Clone, Copy, Debug)]
pub struct Forward<'a>(&'a ProxyUrl);

impl Forward<'_> {
    /// The proxy's `host:port`.
    #[must_use]
    pub fn address(&self) -> String {
        self.0.address(Protocol::Http)
    }

    /// The value of `Proxy-Authorization`, which must not be logged.
    #[must_use]
    pub fn authorization(&self) -> Option<String> {
        self.0.credentials.as_ref().map(Credentials::basic)
    }
}

impl<'a> Route<'a> {
    /// The route on which the same proxy forwards each request, for a proxy that opens no tunnel.
    /// Only [`Protocol::Http`] has one.
    ///
    /// DIFF(etcd): etcd asks for no tunnel, although a proxy that forwards may buffer a stream or
    /// reject a large body.
    #[must_use]
    pub fn forwarding(&self) -> Option<Self> {
        let protocol = self.destination.protocol;
        let can_forward =
            protocol == Protocol::Http && self.proxy?.scheme(protocol) != Scheme::Socks5;
        can_forward.then_some(Self { forwards: true, ..*self })
    }

    /// The proxy, if it forwards requests instead of opening a tunnel.
    #[must_use]
    pub fn forward(&self) -> Option<Forward<'a>> {
        self.proxy.filter(|_| self.forwards).map(Forward)
    }

    /// The proxy's `host:port`, if it speaks TLS, which this crate does not. The caller must then
    /// perform that handshake, and call [`Route::open_tunnel`]. This is never the case with
    /// [`Protocol::Grpc`].
    #[must_use]
    pub fn tls_proxy(&self) -> Option<String> {
        let protocol = self.destination.protocol;
        Some(self.proxy.filter(|url| url.scheme(protocol) == Scheme::Https)?.address(protocol))
    }

    /// Opens a connection.
    ///
    /// # Errors
    /// If the destination or the proxy is not reached, or the proxy opens no tunnel.
    pub async fn open(&self) -> io::Result<TcpStream> {
        let Destination { protocol, address, time_limit, source, .. } = self.destination;
        let Some(proxy) = self.proxy else {
            return connect_from(source, address, time_limit).await;
        };
        // The error loses its kind, since callers take a refusal to mean that a member has stopped.
        let mut stream = connect_from(source, &proxy.address(protocol), time_limit)
            .await
            .map_err(|error| io::Error::other(gotext::os_error(&error)))?;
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
        let Some(proxy) = self.proxy.filter(|_| !self.forwards) else { return Ok(()) };
        let Destination { protocol, address, .. } = self.destination;
        let credentials = proxy.credentials.as_ref();
        if proxy.scheme(protocol) == Scheme::Socks5 {
            return self.in_time(socks::connect(stream, address, credentials)).await;
        }
        let authorization = credentials.map(Credentials::basic);
        self.in_time(http::connect(stream, address, authorization.as_deref())).await
    }

    async fn in_time<T>(&self, exchange: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let result = timeout(self.destination.time_limit, exchange).await;
        result.unwrap_or_else(|_| Err(io::Error::new(ErrorKind::TimedOut, "i/o timeout")))
    }
}
