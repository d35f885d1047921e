//! Lets a test cut a member off from its peers.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::io::Connection;
use crate::secure::Tls;

/// A switch for all peer connections of one member. While it is cut, each of them fails at its next
/// read or write. Clones share the switch.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct Link(Arc<AtomicBool>);

impl Link {
    /// Cuts the link, or restores it.
    pub fn set_cut(&self, is_cut: bool) {
        self.0.store(is_cut, Ordering::SeqCst);
    }

    /// Whether the link is cut.
    #[must_use]
    pub fn is_cut(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}

/// Puts a connection behind the member's link. Only members of tests have one.
pub(crate) fn attach(tls: Option<&Tls>, connection: Box<dyn Connection>) -> Box<dyn Connection> {
    match tls.and_then(|tls| tls.link.clone()) {
        Some(link) => Box::new(Linked { link, connection }),
        None => connection,
    }
}

struct Linked {
    link: Link,
    connection: Box<dyn Connection>,
}

impl Linked {
    fn unless_cut(&mut self) -> io::Result<Pin<&mut Box<dyn Connection>>> {
        if self.link.is_cut() {
            return Err(io::ErrorKind::NetworkUnreachable.into());
        }
        Ok(Pin::new(&mut self.connection))
    }
}

impl AsyncRead for Linked {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.unless_cut()?.poll_read(cx, buffer)
    }
}

impl AsyncWrite for Linked {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.unless_cut()?.poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.unless_cut()?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.unless_cut()?.poll_shutdown(cx)
    }
}
