//! A client's socket: TCP or Unix, with or without TLS.

use std::fmt;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use smallvec::SmallVec;
use tls::{Acceptor, Refused};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};

use crate::call::Flow;
use crate::{ConnectionPermit, Socket};

/// The client of a connection, for logs and hot spots. The strings are made once for each
/// connection.
#[derive(Clone, Debug)]
pub(crate) struct Remote {
    strings: Arc<RemoteStrings>,
    /// Inline, because following a pointer to it would be a cache miss for each request that the
    /// hot spots sample.
    name: SmallVec<u8, 40>,
    flow: Flow,
}

#[derive(Debug)]
struct RemoteStrings {
    address: String,
    host: String,
    common_name: Option<String>,
}

impl Remote {
    /// `address` is `None` for a Unix socket.
    pub(crate) fn new(address: Option<SocketAddr>, common_name: Option<&str>) -> Self {
        // On a port for IPv4 and IPv6, an IPv4 client has a mapped IPv6 address.
        let address = address.map(|addr| SocketAddr::new(addr.ip().to_canonical(), addr.port()));
        let host = address.map_or("unix".to_owned(), |address| address.ip().to_string());
        let name = common_name.map_or(host.clone(), |name| format!("{name}@{host}"));
        // Go writes an unnamed Unix socket like this.
        let address = address.map_or("@".to_owned(), |address| address.to_string());
        let flow = Flow {
            client: Flow::number(name.as_bytes()),
            connection: Flow::number(address.as_bytes()),
        };
        let strings = RemoteStrings { address, host, common_name: common_name.map(str::to_owned) };
        Self { strings: Arc::new(strings), name: SmallVec::from(name.as_bytes()), flow }
    }

    /// How the hot spots name the client if it has no user: `host`, or `certificate@host`.
    pub(crate) fn name(&self) -> &[u8] {
        &self.name
    }

    /// The flow of its calls if they have no user.
    pub(crate) fn flow(&self) -> Flow {
        self.flow
    }

    /// The address with its port.
    pub(crate) fn address(&self) -> &str {
        &self.strings.address
    }

    /// The address without its port.
    pub(crate) fn host(&self) -> &str {
        &self.strings.host
    }

    /// See [`Transport::common_name`].
    pub(crate) fn common_name(&self) -> Option<&str> {
        self.strings.common_name.as_deref()
    }
}

impl Default for Remote {
    fn default() -> Self {
        Self::new(None, None)
    }
}

impl fmt::Display for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.address())
    }
}

/// A socket that is registered with this thread's runtime. It counts as a connection until it is
/// dropped.
#[derive(Debug)]
pub(crate) struct Transport {
    stream: Stream,
    _permit: ConnectionPermit,
}

#[derive(Debug)]
enum Stream {
    Tcp(TcpStream),
    Unix(UnixStream),
    TcpTls(Box<tls::Stream<TcpStream>>),
    UnixTls(Box<tls::Stream<UnixStream>>),
}

/// Does the same for each kind of stream.
macro_rules! each {
    ($stream:expr, $name:ident => $do:expr) => {
        match $stream {
            Stream::Tcp($name) => $do,
            Stream::Unix($name) => $do,
            Stream::TcpTls($name) => $do,
            Stream::UnixTls($name) => $do,
        }
    };
}

impl Transport {
    /// Registers an accepted socket with the runtime.
    pub(crate) fn new(socket: Socket, permit: ConnectionPermit) -> io::Result<Self> {
        let stream = match socket {
            Socket::Tcp(stream) => {
                stream.set_nonblocking(true)?;
                platform::limit_unsent(&stream);
                Stream::Tcp(TcpStream::from_std(stream)?)
            }
            Socket::Unix(stream) => {
                stream.set_nonblocking(true)?;
                Stream::Unix(UnixStream::from_std(stream)?)
            }
        };
        Ok(Self { stream, _permit: permit })
    }

    /// Whether the client begins with a TLS handshake. A client that sends nothing for a long time
    /// counts as one that does not.
    pub(crate) async fn starts_with_tls(&self) -> bool {
        match &self.stream {
            Stream::Tcp(stream) => tls::begins_handshake(stream).await,
            Stream::Unix(stream) => tls::begins_handshake(stream).await,
            Stream::TcpTls(_) | Stream::UnixTls(_) => false,
        }
    }

    /// Performs the TLS handshake and returns the encrypted connection.
    pub(crate) async fn secure(self, acceptor: &Acceptor) -> Result<Self, Refused> {
        let stream = match self.stream {
            Stream::Tcp(stream) => Stream::TcpTls(Box::new(acceptor.accept(stream).await?)),
            Stream::Unix(stream) => Stream::UnixTls(Box::new(acceptor.accept(stream).await?)),
            secure @ (Stream::TcpTls(_) | Stream::UnixTls(_)) => secure,
        };
        Ok(Self { stream, ..self })
    }

    pub(crate) fn remote(&self) -> Remote {
        let address = match &self.stream {
            Stream::Tcp(stream) => stream.peer_addr().ok(),
            Stream::TcpTls(stream) => stream.get_ref().peer_addr().ok(),
            Stream::Unix(_) | Stream::UnixTls(_) => None,
        };
        Remote::new(address, self.common_name())
    }

    /// The address to which the client has connected; `None` for a Unix socket.
    pub(crate) fn local_address(&self) -> Option<SocketAddr> {
        match &self.stream {
            Stream::Tcp(stream) => stream.local_addr().ok(),
            Stream::TcpTls(stream) => stream.get_ref().local_addr().ok(),
            Stream::Unix(_) | Stream::UnixTls(_) => None,
        }
    }

    /// Whether the connection uses TLS.
    pub(crate) fn is_secure(&self) -> bool {
        matches!(self.stream, Stream::TcpTls(_) | Stream::UnixTls(_))
    }

    /// The common name in the client's verified certificate; empty if the certificate has none.
    /// `None` if the client has sent no certificate.
    pub(crate) fn common_name(&self) -> Option<&str> {
        match &self.stream {
            Stream::TcpTls(stream) => stream.common_name(),
            Stream::UnixTls(stream) => stream.common_name(),
            Stream::Tcp(_) | Stream::Unix(_) => None,
        }
    }

    /// Reads what has arrived into `buffer`. Returns 0 at the end.
    pub(crate) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let mut buffer = ReadBuf::new(buffer);
        let read = each!(&mut self.stream, stream => Pin::new(stream).poll_read(cx, &mut buffer));
        read.map_ok(|()| buffer.filled().len())
    }

    /// Writes some of `slices`. With TLS, encrypted bytes may stay in a buffer until
    /// [`Transport::poll_flush`].
    pub(crate) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        each!(&mut self.stream, stream => Pin::new(stream).poll_write_vectored(cx, slices))
    }

    /// Sends everything that was written and is still in a buffer.
    pub(crate) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        each!(&mut self.stream, stream => Pin::new(stream).poll_flush(cx))
    }

    /// Shuts down the write side.
    pub(crate) fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        each!(&mut self.stream, stream => Pin::new(stream).poll_shutdown(cx))
    }
}
