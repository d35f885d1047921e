//! The TLS handshake, on a task for each client, so that a slow client does not delay others.

use crate::Handshake;
use crate::transport::Transport;

/// Performs the handshake and passes the connection to `take`. A client that is refused is logged.
pub(super) async fn run(transport: Transport, first: Handshake, take: impl FnOnce(Transport)) {
    if first.is_optional && !transport.begins_with_tls().await {
        return take(transport);
    }
    let remote = transport.remote();
    match transport.secure(&first.acceptor).await {
        Ok(transport) => take(transport),
        Err(refused) => refused.log(&remote, "rejected connection on client endpoint"),
    }
}
