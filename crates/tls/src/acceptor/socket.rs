//! Sockets on which a TLS handshake can begin.

use std::io;
use std::net::IpAddr;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// An accepted connection whose first byte can be peeked at.
pub trait Socket: AsyncRead + AsyncWrite + Send + Unpin {
    /// Waits for the first byte without consuming it; `None` if the remote peer closes the
    /// connection first.
    fn first_byte(&self) -> impl Future<Output = io::Result<Option<u8>>> + Send;

    /// The remote peer's IP address; `None` for Unix sockets.
    fn address(&self) -> Option<IpAddr>;
}

impl Socket for TcpStream {
    async fn first_byte(&self) -> io::Result<Option<u8>> {
        let mut byte = [0];
        let len = self.peek(&mut byte).await?;
        Ok(if len > 0 { Some(byte[0]) } else { None })
    }

    fn address(&self) -> Option<IpAddr> {
        self.peer_addr().ok().map(|address| address.ip())
    }
}

#[cfg(unix)]
impl Socket for tokio::net::UnixStream {
    async fn first_byte(&self) -> io::Result<Option<u8>> {
        use rustix::net::{RecvFlags, recv};
        let mut byte = [0];
        let peek = || Ok(recv(self, &mut byte, RecvFlags::PEEK)?.0);
        let len = self.async_io(tokio::io::Interest::READABLE, peek).await?;
        Ok(if len > 0 { Some(byte[0]) } else { None })
    }

    fn address(&self) -> Option<IpAddr> {
        None
    }
}
