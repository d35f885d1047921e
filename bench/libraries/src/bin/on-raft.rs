//! The Raft workload on our `raft`.

use bytes::Bytes;
use libraries::Result;
use libraries::commits::{MEMBERS, StateMachine};
use libraries::ready_loop::{self, MESSAGE_BYTES_MAX, Member, Network};
use raft::{ConfState, Config, MemoryStorage, Message, RawNode, Snapshot};

fn main() -> Result {
    ready_loop::run::<Node>()
}

struct Node(RawNode<MemoryStorage>);

impl Member for Node {
    type Message = Message;

    fn start(id: u64) -> Result<Self> {
        let mut snapshot = Snapshot::default();
        snapshot.metadata.conf_state = ConfState::from_voters(MEMBERS.to_vec());
        let mut storage = MemoryStorage::new();
        storage.apply_snapshot(snapshot)?;
        let config = Config {
            max_size_per_msg: MESSAGE_BYTES_MAX,
            max_committed_size_per_ready: raft::NO_LIMIT,
            ..Config::new(id)
        };
        Ok(Self(RawNode::new(config, storage)?))
    }

    fn campaign(&mut self) -> Result {
        Ok(self.0.campaign()?)
    }

    fn propose(&mut self, mut proposals: impl Iterator<Item = Bytes>) -> Result {
        Ok(proposals.try_for_each(|data| self.0.propose(data))?)
    }

    fn step(&mut self, message: Message) -> Result {
        Ok(self.0.step(message)?)
    }

    fn handle_ready(
        &mut self,
        state: &mut StateMachine,
        network: &mut Network<Message>,
    ) -> Result<bool> {
        if !self.0.has_ready() {
            return Ok(false);
        }
        let mut ready = self.0.ready();
        self.0.storage_mut().append_from(&mut ready.entries);
        if let Some(hard_state) = ready.hard_state {
            self.0.storage_mut().set_hard_state(hard_state);
        }
        ready.messages.drain(..).for_each(|message| network.send(message.to, message));
        ready.committed_entries.iter().for_each(|entry| state.apply(&entry.data));
        self.0.advance(ready);
        Ok(true)
    }

    fn compact(&mut self, retained: u64) -> Result {
        let applied = self.0.basic_status().applied;
        self.0.storage_mut().create_snapshot(applied, None, Bytes::new())?;
        Ok(self.0.storage_mut().compact(applied - retained)?)
    }
}
