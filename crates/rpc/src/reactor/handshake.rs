//! The TLS handshake, on a task for each client, so that a slow client does not delay others.

use crate::Handshake;
use crate::transport::Transport;

/// Performs the handshake and passes the connection to `on_ready`. A client that is rejected is
/// logged.
pub(super) async fn run(
    transport: Transport,
    handshake: Handshake,
    on_ready: impl FnOnce(Transport),
) {
    if handshake.is_optional && !transport.starts_with_tls().await {
        return on_ready(transport);
    }
    let remote = transport.remote();
    match transport.secure(&handshake.acceptor).await {
        Ok(transport) => on_ready(transport),
        Err(error) => error.log(&remote, "rejected connection on client endpoint"),
    }
}
