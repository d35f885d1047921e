//! Opens connections to the URLs of peers, directly or through a proxy.

#[cfg(test)]
mod tests;

use std::io;
use std::time::Duration;

use dial::proxy::{Destination, Protocol, Proxies, Route};
use tokio::net::UnixStream;

use crate::forward::Forward;
use crate::io::{Connection, with_timeout};
use crate::link;
use crate::secure::Tls;
use crate::url::PeerUrl;

/// The minimum TLS handshake timeout, which is in addition to the dial timeout, as in etcd.
const HANDSHAKE_TIMEOUT_MIN: Duration = Duration::from_secs(10);

/// A connection that this member has opened.
pub(crate) struct Dialed {
    pub(crate) connection: Box<dyn Connection>,
    /// Set if the connection ends at a proxy that forwards each request.
    pub(crate) forward: Option<Forward>,
}

/// Opens a connection to `url`.
///
/// # Errors
/// The OS error, in Go's format: `dial tcp 127.0.0.1:2380: connect: connection refused`. The error
/// kind is kept, because a refused connection tells more than a timeout.
pub(crate) async fn connect(
    url: &PeerUrl,
    tls: Option<&Tls>,
    timeout: Duration,
) -> io::Result<Dialed> {
    let network = if url.is_unix() { "unix" } else { "tcp" };
    let result = open(Proxies::system(), url, tls, timeout).await.map_err(|err| {
        if let Some(lookup) = dial::Error::within(&err) {
            return io::Error::new(err.kind(), format!("dial {network}: {lookup}"));
        }
        let reason = match err.kind() {
            io::ErrorKind::ConnectionRefused => "connect: connection refused".to_owned(),
            io::ErrorKind::NetworkUnreachable => "connect: network is unreachable".to_owned(),
            io::ErrorKind::HostUnreachable => "connect: no route to host".to_owned(),
            io::ErrorKind::NotFound => "connect: no such file or directory".to_owned(),
            _ => err.to_string(),
        };
        io::Error::new(err.kind(), format!("dial {network} {}: {reason}", url.address()))
    });
    let Dialed { connection, forward } = result.map_err(|err| name_proxy(url, err))?;
    Ok(Dialed { connection: link::attach(tls, connection), forward })
}

/// Adds the proxy for `url` to an error, if there is a proxy.
pub(crate) fn name_proxy(url: &PeerUrl, err: io::Error) -> io::Error {
    if url.is_unix() { err } else { Proxies::system().explain(protocol(url), url.address(), err) }
}

fn protocol(url: &PeerUrl) -> Protocol {
    if url.is_secure() { Protocol::Https } else { Protocol::Http }
}

async fn open(
    proxies: &Proxies,
    url: &PeerUrl,
    tls: Option<&Tls>,
    timeout: Duration,
) -> io::Result<Dialed> {
    let handshakes = Handshakes { url, tls, timeout };
    let address = url.address();
    if url.is_unix() {
        let stream = with_timeout(timeout, UnixStream::connect(address)).await?;
        // As in etcd, the socket of `unixs://name:port` needs a certificate for that name. A path
        // has no name.
        let host = match address.rsplit_once(':') {
            Some((host, _)) if !address.contains('/') => host,
            _ => "localhost",
        };
        return Ok(Dialed { connection: handshakes.with_peer(host, stream).await?, forward: None });
    }
    let source = tls.and_then(|tls| tls.source);
    let destination = Destination::new(protocol(url), address, timeout).with_source(source);
    let route = proxies.route(destination)?;
    let error = match handshakes.on_route(route).await {
        Ok(connection) => return Ok(Dialed { connection, forward: None }),
        Err(error) => error,
    };
    let Some(route) = route.forwarding() else { return Err(error) };
    let forward = route.forward().map(|proxy| Forward::new(proxy, url)).transpose()?;
    Ok(Dialed { connection: handshakes.on_route(route).await?, forward })
}

/// What follows the opening of a socket.
struct Handshakes<'a> {
    url: &'a PeerUrl,
    tls: Option<&'a Tls>,
    timeout: Duration,
}

impl Handshakes<'_> {
    async fn on_route(&self, route: Route<'_>) -> io::Result<Box<dyn Connection>> {
        let stream = route.open().await?;
        let host = host_of(self.url.address());
        let Some(proxy) = route.tls_proxy() else { return self.with_peer(host, stream).await };
        // As in etcd, the settings for peers also apply to the TLS of a proxy.
        let mut stream = self.secure(host_of(&proxy), stream).await?;
        route.open_tunnel(&mut stream).await?;
        self.with_peer(host, stream).await
    }

    async fn with_peer(
        &self,
        host: &str,
        stream: impl Connection + 'static,
    ) -> io::Result<Box<dyn Connection>> {
        if self.url.is_secure() { self.secure(host, stream).await } else { Ok(Box::new(stream)) }
    }

    async fn secure(
        &self,
        host: &str,
        stream: impl Connection + 'static,
    ) -> io::Result<Box<dyn Connection>> {
        let needs_tls =
            || io::Error::new(io::ErrorKind::Unsupported, "no TLS was set up for peers");
        let handshake = Box::pin(self.tls.ok_or_else(needs_tls)?.connect(host, stream));
        with_timeout(self.timeout.max(HANDSHAKE_TIMEOUT_MIN), handshake).await
    }
}

fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}
