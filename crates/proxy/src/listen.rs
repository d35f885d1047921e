//! Opens TCP ports and accepts their clients.

use std::net::SocketAddr;
use std::time::Duration;

use daemon::Url;
use tokio::net::{TcpListener, TcpStream};
use tracing::warn;

/// The delay after a failed accept, which usually means that no descriptor is free.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(500);

/// An open port.
pub(crate) struct Listener {
    socket: TcpListener,
    pub(crate) address: SocketAddr,
}

impl Listener {
    /// Binds `host:port`. As in Go, an empty or unspecified host means all addresses of IPv4 and
    /// IPv6.
    pub(crate) fn bind(address: &str) -> Result<Self, String> {
        let url = Url::parse(&format!("http://{address}"));
        let url = url.map_err(|_| format!("listen tcp {address}: expected host:port"))?;
        let socket = daemon::bind::tcp(&url, false).map_err(|error| error.to_string())?;
        TcpListener::from_std(socket)
            .and_then(|socket| Ok(Self { address: socket.local_addr()?, socket }))
            .map_err(|error| format!("listen tcp {address}: {error}"))
    }

    /// Waits for the next client.
    pub(crate) async fn accept(&self) -> (TcpStream, SocketAddr) {
        loop {
            match self.socket.accept().await {
                Ok((socket, remote)) => {
                    platform::set_tcp_options(&socket);
                    platform::limit_unsent(&socket);
                    return (socket, remote);
                }
                Err(error) => {
                    warn!(%error, "failed to accept a client");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }
}
