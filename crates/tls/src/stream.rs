//! An established TLS connection.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsStream;

use crate::go_errors::translate;

/// A TLS connection over `IO`. Its errors have Go's messages, also after the handshake: in TLS 1.3,
/// a client learns only from its first read that the server has rejected its certificate.
#[derive(Debug)]
pub struct Stream<IO> {
    inner: TlsStream<IO>,
    common_name: Option<Box<str>>,
}

impl<IO> Stream<IO> {
    pub(crate) fn new(inner: TlsStream<IO>, common_name: Option<&str>) -> Self {
        Self { inner, common_name: common_name.map(Box::from) }
    }

    /// For servers: the common name in the client's verified certificate. Empty if it has none;
    /// `None` if the client sent no certificate.
    #[must_use]
    pub fn common_name(&self) -> Option<&str> {
        self.common_name.as_deref()
    }

    /// The negotiated application protocol, such as `h2`.
    #[must_use]
    pub fn protocol(&self) -> Option<&[u8]> {
        let (_, connection) = self.inner.get_ref();
        connection.alpn_protocol()
    }

    /// The connection below TLS.
    #[must_use]
    pub fn get_ref(&self) -> &IO {
        let (io, _) = self.inner.get_ref();
        io
    }
}

impl<IO: AsyncRead + AsyncWrite + Unpin> AsyncRead for Stream<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buffer).map_err(translate)
    }
}

impl<IO: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Stream<IO> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes).map_err(translate)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, parts).map_err(translate)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx).map_err(translate)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx).map_err(translate)
    }
}
