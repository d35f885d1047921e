//! The sockets of connections, with or without TLS.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use dial::proxy::{Destination, Protocol, Proxies};
use socket2::{Domain, SockAddr, Type};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::connect_error::{ConnectErrorKind, ConnectFailure};
use crate::endpoint::Target;
use crate::security::Connector;

/// How long the TLS handshake may take. Servers give their clients the same time.
#[cfg(feature = "tls")]
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// A connected socket.
#[derive(Debug)]
pub(crate) enum Socket {
    Plain(Plain),
    #[cfg(feature = "tls")]
    Tls(Box<tls::Stream<Plain>>),
}

#[derive(Debug)]
pub(crate) enum Plain {
    Tcp(TcpStream),
    /// Tokio has no type for these on Windows, and its reads and writes suit every stream socket.
    Unix(TcpStream),
}

impl Socket {
    /// Connects within `timeout`, and speaks TLS if there is a connector.
    pub(crate) async fn connect(
        target: &Target,
        tls: Option<&Connector>,
        timeout: Duration,
    ) -> Result<Self, ConnectFailure> {
        let plain_socket = match target {
            Target::Tcp(address) => {
                let destination =
                    Destination::new(Protocol::Grpc, address, timeout).with_tls(tls.is_some());
                Proxies::system().connect(destination).await.map(Plain::Tcp).map_err(dial_failure)
            }
            Target::Unix(path) => connect_unix(path).await.map(Plain::Unix).map_err(dial_failure),
            Target::Invalid(_, reason) => {
                Err(dial_failure(io::Error::new(ErrorKind::InvalidInput, *reason)))
            }
        };
        Box::pin(Self::new(plain_socket?, target, tls)).await
    }

    /// Connects for HTTP/1.1, on the route that gRPC takes. The future's type is erased, because
    /// its depth would count towards the recursion limit of every crate that spawns a request.
    pub(crate) fn connect_for_http<'a>(
        target: &'a Target,
        tls: Option<&'a Connector>,
        timeout: Duration,
    ) -> Pin<Box<dyn Future<Output = Result<Self, ConnectFailure>> + Send + 'a>> {
        Box::pin(Self::connect(target, tls, timeout))
    }

    #[cfg_attr(
        not(feature = "tls"),
        allow(unused_variables, clippy::unused_async, reason = "there is no handshake")
    )]
    async fn new(
        plain_socket: Plain,
        target: &Target,
        tls: Option<&Connector>,
    ) -> Result<Self, ConnectFailure> {
        match tls {
            None => Ok(Self::Plain(plain_socket)),
            #[cfg(feature = "tls")]
            Some(tls) => Self::perform_handshake(plain_socket, target, tls).await,
            #[cfg(not(feature = "tls"))]
            Some(never) => match *never {},
        }
    }

    /// The TCP connection, unless this is a Unix socket.
    pub(crate) fn tcp(&self) -> Option<&TcpStream> {
        let plain_socket = match self {
            Self::Plain(plain_socket) => plain_socket,
            #[cfg(feature = "tls")]
            Self::Tls(stream) => stream.get_ref(),
        };
        match plain_socket {
            Plain::Tcp(stream) => Some(stream),
            Plain::Unix(_) => None,
        }
    }

    #[cfg(feature = "tls")]
    async fn perform_handshake(
        plain_socket: Plain,
        target: &Target,
        tls: &Connector,
    ) -> Result<Self, ConnectFailure> {
        let handshake = tls.connect(target.host(), plain_socket);
        let kind = ConnectErrorKind::Handshake;
        match dial::timeout_awake(HANDSHAKE_TIMEOUT, Box::pin(handshake)).await {
            Ok(Ok(stream)) => Ok(Self::Tls(Box::new(stream))),
            Ok(Err(error)) => Err(ConnectFailure::from_io_error(kind, &error)),
            Err(_) => Err(ConnectFailure::temporary(kind, "the server did not answer in time")),
        }
    }
}

async fn connect_unix(path: impl AsRef<Path>) -> io::Result<TcpStream> {
    let socket = socket2::Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    match socket.connect(&SockAddr::unix(path)?) {
        // Windows completes the connection later. Elsewhere, the listener's queue is full.
        Err(error) if cfg!(windows) && error.kind() == ErrorKind::WouldBlock => {}
        result => result?,
    }
    let stream = TcpStream::from_std(socket.into())?;
    stream.writable().await?;
    stream.take_error()?.map_or(Ok(stream), Err)
}

fn dial_failure(error: io::Error) -> ConnectFailure {
    let kind = match dial::Error::within(&error) {
        Some(dial::Error::Lookup { .. }) => ConnectErrorKind::Lookup,
        _ => ConnectErrorKind::Dial,
    };
    ConnectFailure::temporary(kind, error)
}

/// Implements reading and writing by delegating to the value in each variant.
macro_rules! delegate_io {
    ($socket:ident { $($variant:ident),+ }) => {
        impl AsyncRead for $socket {
            fn poll_read(
                self: Pin<&mut Self>,
                context: &mut Context<'_>,
                buffer: &mut ReadBuf<'_>,
            ) -> Poll<io::Result<()>> {
                match self.get_mut() {
                    $(Self::$variant(stream) => Pin::new(stream).poll_read(context, buffer),)+
                }
            }
        }

        impl AsyncWrite for $socket {
            fn poll_write(
                self: Pin<&mut Self>,
                context: &mut Context<'_>,
                bytes: &[u8],
            ) -> Poll<io::Result<usize>> {
                match self.get_mut() {
                    $(Self::$variant(stream) => Pin::new(stream).poll_write(context, bytes),)+
                }
            }

            fn poll_flush(
                self: Pin<&mut Self>,
                context: &mut Context<'_>,
            ) -> Poll<io::Result<()>> {
                match self.get_mut() {
                    $(Self::$variant(stream) => Pin::new(stream).poll_flush(context),)+
                }
            }

            fn poll_shutdown(
                self: Pin<&mut Self>,
                context: &mut Context<'_>,
            ) -> Poll<io::Result<()>> {
                match self.get_mut() {
                    $(Self::$variant(stream) => Pin::new(stream).poll_shutdown(context),)+
                }
            }
        }
    };
}

delegate_io!(Plain { Tcp, Unix });
#[cfg(feature = "tls")]
delegate_io!(Socket { Plain, Tls });
#[cfg(not(feature = "tls"))]
delegate_io!(Socket { Plain });
