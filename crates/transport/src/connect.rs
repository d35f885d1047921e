//! Opens connections to the URLs of peers.

use std::io;
use std::time::Duration;

use tokio::net::UnixStream;

use crate::io::Connection;
use crate::secure::Tls;
use crate::url::PeerUrl;

/// The minimum TLS handshake timeout, which is in addition to the dial timeout, as in etcd.
const HANDSHAKE_TIMEOUT_MIN: Duration = Duration::from_secs(10);

/// Opens a connection to `url`.
///
/// # Errors
/// The OS error, in Go's format: `dial tcp 127.0.0.1:2380: connect: connection refused`. The error
/// kind is kept, because a refused connection tells more than a timeout.
pub(crate) async fn connect(
    url: &PeerUrl,
    tls: Option<&Tls>,
    timeout: Duration,
) -> io::Result<Box<dyn Connection>> {
    let network = if url.is_unix() { "unix" } else { "tcp" };
    open(url, tls, timeout).await.map_err(|err| {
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
    })
}

async fn open(
    url: &PeerUrl,
    tls: Option<&Tls>,
    timeout: Duration,
) -> io::Result<Box<dyn Connection>> {
    let handshake_timeout = timeout.max(HANDSHAKE_TIMEOUT_MIN);
    let needs_tls = || io::Error::new(io::ErrorKind::Unsupported, "no TLS was set up for peers");
    let address = url.address();
    if url.is_unix() {
        let stream = with_timeout(timeout, UnixStream::connect(address)).await?;
        if url.is_secure() {
            // As in etcd, the socket of `unixs://name:port` needs a certificate for that name. A
            // path has no name.
            let host = match address.rsplit_once(':') {
                Some((host, _)) if !address.contains('/') => host,
                _ => "localhost",
            };
            return with_timeout(
                handshake_timeout,
                tls.ok_or_else(needs_tls)?.connect(host, stream),
            )
            .await;
        }
        return Ok(Box::new(stream));
    }
    let stream = dial::connect_from(tls.and_then(|tls| tls.source), address, timeout).await?;
    if !url.is_secure() {
        return Ok(Box::new(stream));
    }
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    with_timeout(handshake_timeout, tls.ok_or_else(needs_tls)?.connect(host, stream)).await
}

async fn with_timeout<T>(
    timeout: Duration,
    future: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let result = tokio::time::timeout(timeout, future).await;
    result.unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "i/o timeout")))
}
