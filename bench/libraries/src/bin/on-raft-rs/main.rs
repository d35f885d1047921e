//! The Raft workload on raft-rs. A fourth argument chooses the log: `bundled` or `unlocked`.

mod log;

use bytes::Bytes;
use libraries::commits::{MEMBERS, StateMachine};
use libraries::ready_loop::{self, MESSAGE_BYTES_MAX, Member, Network};
use libraries::{Result, argument};
use raft_rs::eraftpb::{ConfState, Entry, Message, MessageType};
use raft_rs::storage::MemStorage;
use raft_rs::{Config, RawNode};

use log::{Log, UnlockedLog};

fn main() -> Result {
    match argument::<String>(4, "the kind of log")?.as_str() {
        "bundled" => ready_loop::run::<Node<MemStorage>>(),
        "unlocked" => ready_loop::run::<Node<UnlockedLog>>(),
        _ => Err("the log must be bundled or unlocked".into()),
    }
}

struct Node<L: Log>(RawNode<L>);

impl<L: Log> Member for Node<L> {
    type Message = Message;

    fn start(id: u64) -> Result<Self> {
        let config = Config { max_size_per_msg: MESSAGE_BYTES_MAX, ..Config::new(id) };
        let log = L::new(ConfState::from((MEMBERS, [])));
        Ok(Self(RawNode::new(&config, log, &slog::Logger::root(slog::Discard, slog::o!()))?))
    }

    fn campaign(&mut self) -> Result {
        Ok(self.0.campaign()?)
    }

    /// One message for all entries is cheaper than `RawNode::propose`, even with `batch_append`.
    fn propose(&mut self, proposals: impl Iterator<Item = Bytes>) -> Result {
        self.step(Message {
            msg_type: MessageType::MsgPropose,
            from: self.0.raft.id,
            entries: proposals.map(|data| Entry { data, ..Entry::default() }).collect(),
            ..Message::default()
        })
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
        let mut send = |messages: Vec<Message>| {
            messages.into_iter().for_each(|message| network.send(message.to, message));
        };
        let mut apply = |entries: &[Entry]| {
            entries.iter().for_each(|entry| state.apply(&entry.data));
        };
        let mut ready = self.0.ready();
        send(ready.take_messages());
        apply(ready.committed_entries());
        self.0.mut_store().append(ready.take_entries())?;
        if let Some(hard_state) = ready.hs() {
            self.0.mut_store().set_hard_state(hard_state.clone());
        }
        send(ready.take_persisted_messages());
        let mut light_ready = self.0.advance(ready);
        send(light_ready.take_messages());
        apply(light_ready.committed_entries());
        self.0.advance_apply();
        Ok(true)
    }

    fn compact(&mut self, retained: u64) -> Result {
        let applied = self.0.raft.raft_log.applied;
        Ok(self.0.mut_store().compact(applied - retained)?)
    }
}
