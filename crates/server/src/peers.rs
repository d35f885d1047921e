//! Peer communication other than Raft messages.

mod answer;
pub(crate) mod ask_leader;
pub(crate) mod members;
pub(crate) mod pages;
pub(crate) mod promotion;
mod promotion_line;
pub(crate) mod requests;
pub(crate) mod snapshot;
pub(crate) mod waits;

use std::sync::Arc;

use transport::Transport;

use self::requests::PeerRequests;

/// What the threads of a member need to talk to other members.
#[derive(Clone)]
pub(crate) struct Peers {
    pub(crate) transport: Arc<Transport>,
    pub(crate) requests: Arc<PeerRequests>,
}
