//! The sockets for hickory. Those for UDP are connected, so that a closed port fails at once, not
//! after the timeout.

use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use hickory_resolver::net::runtime::{
    DnsUdpSocket, RuntimeProvider, TokioHandle, TokioRuntimeProvider, TokioTime,
};
use tokio::io::ReadBuf;
use tokio::net::UdpSocket;

use super::trim::trim;

#[derive(Clone, Default)]
pub(super) struct Sockets(TokioRuntimeProvider);

impl RuntimeProvider for Sockets {
    type Handle = TokioHandle;
    type Timer = TokioTime;
    type Udp = ConnectedUdpSocket;
    type Tcp = <TokioRuntimeProvider as RuntimeProvider>::Tcp;

    fn create_handle(&self) -> TokioHandle {
        self.0.create_handle()
    }

    fn connect_tcp(
        &self,
        server: SocketAddr,
        local: Option<SocketAddr>,
        time_limit: Option<Duration>,
    ) -> BoxFuture<'static, io::Result<Self::Tcp>> {
        self.0.connect_tcp(server, local, time_limit)
    }

    fn bind_udp(
        &self,
        local: SocketAddr,
        server: SocketAddr,
    ) -> BoxFuture<'static, io::Result<ConnectedUdpSocket>> {
        Box::pin(async move {
            let socket = UdpSocket::bind(local).await?;
            socket.connect(server).await?;
            Ok(ConnectedUdpSocket { socket, server })
        })
    }
}

pub(super) struct ConnectedUdpSocket {
    socket: UdpSocket,
    /// The address that was queried. It counts as the sender of each response, since the socket
    /// takes no others. Replies to `0.0.0.0` come from a loopback address, and hickory would ignore
    /// them.
    server: SocketAddr,
}

#[async_trait::async_trait]
impl DnsUdpSocket for ConnectedUdpSocket {
    type Time = TokioTime;

    fn poll_recv_from(
        &self,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>> {
        let mut buffer = ReadBuf::new(buffer);
        self.socket
            .poll_recv(context, &mut buffer)
            .map_ok(|()| (buffer.filled().len(), self.server))
    }

    /// Unlike polling, this also wakes when the socket has an error.
    async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let len = self.socket.recv(buffer).await?;
        // hickory ignores what cannot be trimmed, and waits for another response.
        let Some(trimmed) = trim(&buffer[..len]).filter(|trimmed| trimmed.len() <= buffer.len())
        else {
            return Ok((len, self.server));
        };
        buffer[..trimmed.len()].copy_from_slice(&trimmed);
        Ok((trimmed.len(), self.server))
    }

    fn poll_send_to(
        &self,
        context: &mut Context<'_>,
        message: &[u8],
        _: SocketAddr,
    ) -> Poll<io::Result<usize>> {
        self.socket.poll_send(context, message)
    }
}
