//! Prepares connections that were accepted on the peer port.

use std::io;
use std::net::TcpStream;
use std::os::unix::net::UnixStream;

use tracing::info;

use crate::event::Caller;
use crate::io::Connection;
use crate::secure::Tls;

/// A connection that was accepted on the peer port.
#[derive(Debug)]
pub enum Socket {
    /// A TCP connection.
    Tcp(TcpStream),
    /// A connection over a Unix socket.
    Unix(UnixStream),
}

/// Prepares a socket that was accepted on the peer port, with a TLS handshake if `is_secure` is
/// set. If that fails, it is logged and `None` is returned.
pub(crate) async fn open_socket(
    tls: Option<&Tls>,
    socket: Socket,
    is_secure: bool,
) -> Option<(Box<dyn Connection>, Caller)> {
    const REJECTED: &str = "rejected connection on peer endpoint";
    let open_tcp = |stream: TcpStream| {
        stream.set_nonblocking(true)?;
        platform::set_tcp_options(&stream);
        tokio::net::TcpStream::from_std(stream)
    };
    let open_unix = |stream: UnixStream| {
        stream.set_nonblocking(true)?;
        tokio::net::UnixStream::from_std(stream)
    };
    let log_failure = |error: io::Error| info!(%error, "{REJECTED}");
    if is_secure && tls.is_none() {
        log_failure(io::Error::other("no certificate for this listener"));
        return None;
    }
    let listener_tls = if is_secure { tls } else { None };
    let (address, remote_name, handshake_result) = match socket {
        Socket::Tcp(stream) => {
            let stream = open_tcp(stream).map_err(log_failure).ok()?;
            let address = stream.peer_addr().ok();
            let Some(tls) = listener_tls else {
                return Some((Box::new(stream), Caller { address, common_name: None }));
            };
            (
                address,
                address.map(|socket_address| socket_address.to_string()).unwrap_or_default(),
                tls.accept(stream).await,
            )
        }
        Socket::Unix(stream) => {
            let stream = open_unix(stream).map_err(log_failure).ok()?;
            let Some(tls) = listener_tls else {
                return Some((Box::new(stream), Caller::default()));
            };
            (None, "@".to_owned(), tls.accept(stream).await)
        }
    };
    let (connection, common_name) =
        handshake_result.map_err(|rejection| rejection.log(&remote_name, REJECTED)).ok()?;
    Some((connection, Caller { address, common_name }))
}
