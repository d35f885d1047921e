//! A network for openraft on which each request is a function call.

use std::collections::BTreeMap;
use std::sync::Arc;

use libraries::commits::StateMachine;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{EmptyNode, RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;

use crate::{Raft, Types};

/// The members by their IDs.
#[derive(Clone, Default)]
pub(crate) struct Network(Arc<Mutex<BTreeMap<u64, Raft>>>);

impl Network {
    pub(crate) fn add(&self, id: u64, member: Raft) {
        self.0.lock().insert(id, member);
    }

    pub(crate) fn member(&self, id: u64) -> Raft {
        self.0.lock()[&id].clone()
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, _: &EmptyNode) -> Link {
        Link(self.member(target))
    }
}

/// The connection to a member.
pub(crate) struct Link(Raft);

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = StateMachine;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        self.0.append_entries(request).await.map_err(|error| Unreachable::new(&error).into())
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.0.vote(request).await.map_err(|error| Unreachable::new(&error).into())
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, StateMachine>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let response = self.0.install_full_snapshot(vote, snapshot).await;
        response.map_err(|error| Unreachable::new(&error).into())
    }
}
