//! Tests whether full-size packets reach a peer.
//!
//! The probe is a padded Raft message of a local type, which every release of etcd reads to its end
//! and then drops. Its receiver closes a connection on which nothing arrives for its read timeout.
//! So a probe that crosses a thin link succeeds, and one that meets an MTU black hole fails late.

use std::io;
use std::time::Duration;

use http::StatusCode;
use raft::{Message, MessageType};
use tokio::time::Instant;

use crate::body::OutBody;
use crate::client::ClientConnection;
use crate::config::DEFAULT_IO_TIMEOUT;
use crate::io::with_timeout;
use crate::peer::Peer;
use crate::pipeline::post_request;

/// More than a jumbo frame holds.
const PADDING_BYTES: usize = 9216;

/// See [`Transport::probe_mtu`](crate::Transport::probe_mtu).
pub(crate) async fn send(peer: &Peer) -> io::Result<bool> {
    let config = peer.config();
    // The peer's read timeout may differ from this member's, but is never below etcd's default.
    let read_timeout = config.read_timeout.min(DEFAULT_IO_TIMEOUT);
    let timeout = read_timeout.max(config.dial_timeout) * 2;
    let started_at = Instant::now();
    // A dial must time out earlier than a probe counts as lost. A TLS handshake need not, because
    // it can have full-size packets too.
    match with_timeout(timeout, post(peer, read_timeout * 3 / 5)).await {
        Ok(()) => Ok(true),
        Err(_) if started_at.elapsed() >= read_timeout * 4 / 5 => Ok(false),
        Err(err) => Err(err),
    }
}

async fn post(peer: &Peer, dial_timeout: Duration) -> io::Result<()> {
    let config = peer.config();
    let message = Message {
        msg_type: MessageType::Beat,
        from: config.id,
        to: peer.id,
        context: vec![0; PADDING_BYTES].into(),
        ..Message::default()
    };
    let body = OutBody::full(message.encode_to_vec().into());
    let request = post_request(peer.shared(), "/raft", "application/protobuf", body)?;
    let url = peer.url_picker.pick();
    let mut connection =
        ClientConnection::open(&url, config.tls.as_ref(), dial_timeout, config.write_timeout)
            .await?;
    match connection.send(request).await?.status() {
        StatusCode::NO_CONTENT => Ok(()),
        status => Err(io::Error::other(format!("unexpected http status {status} from {url}"))),
    }
}
