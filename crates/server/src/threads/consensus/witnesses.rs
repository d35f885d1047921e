//! Sends the queries of the replica's [identity check](replica::identity), and ends the process if
//! a peer has seen this member run with data that is gone.

use std::sync::Arc;

use heal::Loss;
use replica::Event;
use rpc::State;
use tokio::sync::mpsc::Sender;
use transport::Transport;

use crate::LaunchError;
use crate::heal::CorruptionExit;
use crate::peers::hedging::hedged_request;
use crate::peers::http_client::PeerHttpClient;
use crate::peers::{Peers, emptied};
use crate::shared::Shared;
use crate::shared::fatal::fatal_with_advice;

pub(super) struct Witnesses {
    consensus: Sender<Event>,
    state: Arc<State>,
    client: PeerHttpClient,
    /// The steps that replace this member. `None` if it replaces itself.
    advice: Option<String>,
}

impl Witnesses {
    pub(super) fn new(shared: &Shared<'_>, peers: &Peers) -> Self {
        let error = LaunchError::AlreadyBootstrapped(shared.state.member_id);
        Self {
            consensus: shared.consensus.clone(),
            state: Arc::clone(&shared.state),
            client: PeerHttpClient::new(&peers.requests.tls, peers.requests.timeout),
            advice: (!shared.config.self_heal).then(|| error.advice(&shared.config.words())),
        }
    }

    /// Requests the member list of `peer`, at `urls` or else at the URLs in this member's list.
    pub(super) fn query(&self, transport: &Transport, peer: u64, mut urls: Vec<String>) {
        if let Some(member) = self.state.cluster().member(peer) {
            urls.retain(|url| !member.peer_urls.contains(url));
            urls.extend_from_slice(&member.peer_urls);
        }
        let client = self.client.clone();
        let consensus = self.consensus.clone();
        transport.handle().spawn(async move {
            let response = hedged_request(&urls, |url| client.members(url)).await;
            let member_list = response.ok().map(Box::new);
            // The queue is closed if the member is stopping.
            drop(consensus.send(Event::MembersQueried { peer, member_list }).await);
        });
    }

    /// Ends the process. The member `witness`, at `urls`, has seen it run.
    pub(super) fn exit(
        &self,
        transport: &Transport,
        witness: u64,
        mut urls: Vec<String>,
        on_corruption: &CorruptionExit,
    ) {
        let id = self.state.member_id;
        let error = LaunchError::AlreadyBootstrapped(id);
        let context =
            format!("this member has lost the data with which {witness:x} has seen it run");
        let Some(advice) = self.advice.clone() else {
            on_corruption.exit_with(Loss::Identity, &context, &error)
        };
        let cluster = self.state.cluster();
        let others = cluster.members().filter(|member| member.id != id);
        urls.extend(others.flat_map(|member| member.peer_urls.clone()));
        let client = self.client.clone();
        transport.handle().spawn(async move {
            emptied::announce(&client, id, &urls).await;
            fatal_with_advice(&context, &error, Some(&advice));
        });
    }
}
