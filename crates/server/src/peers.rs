//! Peer communication other than Raft messages.

pub(crate) mod emptied;
pub(crate) mod forwarder;
mod handler;
pub(crate) mod hash_query;
pub(crate) mod hedging;
pub(crate) mod http_client;
pub(crate) mod members;
pub(crate) mod origin_check;
mod promotion_log;
pub(crate) mod reconnect;
pub(crate) mod requests;
pub(crate) mod snapshot;

use std::sync::Arc;

use transport::Transport;

use self::requests::PeerRequests;

/// What the threads of a member need to talk to other members.
#[derive(Clone)]
pub(crate) struct Peers {
    pub(crate) transport: Arc<Transport>,
    pub(crate) requests: Arc<PeerRequests>,
}
