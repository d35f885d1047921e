//! One interface to a `RawNode` and a `Node`, none of whose calls waits.

use std::time::Duration;

use raft::{
    Bytes, ConfChangeError, ConfChangeV2, ConfState, Config, ConfigError, MemoryStorage, Message,
    OwnedStatus, Peer, RawNode, Ready, SnapshotStatus, Storage,
};
use raft_node::{Error, Node};

pub(crate) enum Handle {
    Raw(Box<RawNode<MemoryStorage>>),
    Shared(Node<MemoryStorage>),
}

/// Evaluates the first expression with a `RawNode`, or the second with a `Node`.
macro_rules! either {
    ($handle:expr, $node:ident => $both:expr) => {
        either!($handle, $node => $both, $both)
    };
    ($handle:expr, $node:ident => $raw:expr, $shared:expr) => {
        match $handle {
            Handle::Raw($node) => $raw,
            Handle::Shared($node) => $shared,
        }
    };
}

impl Handle {
    /// Starts a member, and bootstraps it if there are `peers` and its log is empty.
    pub(crate) fn start(
        is_shared: bool,
        config: Config,
        storage: MemoryStorage,
        peers: &[Peer],
    ) -> Result<Self, ConfigError> {
        let bootstraps = !peers.is_empty() && storage.last_index() == 0;
        Ok(match (is_shared, bootstraps) {
            (true, true) => Self::Shared(Node::start(config, storage, peers).expect("it is empty")),
            (true, false) => Self::Shared(Node::restart(config, storage)?),
            (false, _) => {
                let mut node = RawNode::new(config, storage)?;
                if bootstraps {
                    node.bootstrap(peers).expect("it is empty");
                }
                Self::Raw(Box::new(node))
            }
        })
    }

    pub(crate) fn with_storage<T>(&mut self, f: impl FnOnce(&mut MemoryStorage) -> T) -> T {
        either!(self, node => f(node.storage_mut()), node.with_storage(f))
    }

    pub(crate) fn status(&self) -> OwnedStatus {
        either!(self, node => node.status().to_owned(), node.status().expect("it runs"))
    }

    pub(crate) fn tick(&mut self) {
        either!(self, node => node.tick());
    }

    pub(crate) fn campaign(&mut self) {
        either!(self, node => node.campaign().expect("it runs"));
    }

    pub(crate) fn transfer_leader(&mut self, to: u64) {
        either!(
            self,
            node => node.transfer_leader(to),
            node.transfer_leadership(to).expect("it runs")
        );
    }

    pub(crate) fn read_index(&mut self, context: Bytes) {
        either!(self, node => node.read_index(context), node.read_index(context).expect("it runs"));
    }

    pub(crate) fn report_snapshot(&mut self, to: u64, status: SnapshotStatus) {
        either!(self, node => node.report_snapshot(to, status));
    }

    pub(crate) fn propose(&mut self, data: Bytes) {
        check(either!(
            self,
            node => node.propose(data).map_err(Error::from),
            node.propose(data).wait_for(Duration::ZERO)
        ));
    }

    pub(crate) fn propose_change(&mut self, change: &ConfChangeV2) {
        check(either!(
            self,
            node => node.propose_conf_change_v2(change).map_err(Error::from),
            node.propose_conf_change_v2(change).wait_for(Duration::ZERO)
        ));
    }

    pub(crate) fn step(&mut self, message: Message) {
        check(either!(
            self,
            node => node.step(message).map_err(Error::from),
            node.step(message).wait_for(Duration::ZERO)
        ));
    }

    pub(crate) fn step_local(&mut self, response: Message) {
        check(either!(
            self,
            node => node.step_local(response).map_err(Error::from),
            node.step_local(response)
        ));
    }

    pub(crate) fn ready(&mut self) -> Option<Ready> {
        either!(
            self,
            node => node.has_ready().then(|| node.ready()),
            node.ready().now().expect("it runs")
        )
    }

    pub(crate) fn advance(&mut self, ready: Ready) {
        either!(self, node => node.advance(ready));
    }

    /// Returns the new configuration, unless the change is impossible or superseded.
    pub(crate) fn apply_change(&mut self, change: &ConfChangeV2) -> Option<ConfState> {
        let result = either!(
            self,
            node => node.apply_conf_change(change).map_err(Error::from),
            node.apply_conf_change(change)
        );
        assert_ne!(result, Err(Error::ConfChange(ConfChangeError::NotPending)), "{change:?}");
        result.ok()
    }
}

/// Fails on an error that no correct cluster causes.
fn check(result: Result<(), Error>) {
    use raft::Error::{ProposalDropped, SnapshotRequired, StepPeerNotFound};
    match result {
        Ok(()) | Err(Error::DeadlineExceeded) => {}
        Err(Error::Raft(ProposalDropped | SnapshotRequired | StepPeerNotFound)) => {}
        Err(error) => panic!("a correct call is refused: {error}"),
    }
}
