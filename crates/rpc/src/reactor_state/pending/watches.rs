//! The watch streams of a reactor, and their requests to the watch hub, which go there in one batch
//! each iteration.

use std::sync::mpsc::TrySendError;

use mvcc::watch::{Command, Commands};
use rustc_hash::FxHashMap;

use crate::call::CallKey;
use crate::{Link, Token, WatchInput};

/// The watch streams of a reactor.
#[derive(Debug)]
pub(crate) struct Watches {
    last_stream: Token,
    /// The RPC of each stream, by the stream's ID at the hub.
    calls: FxHashMap<u64, CallKey>,
    pub(crate) commands: Commands,
}

impl Watches {
    pub(super) fn new(reactor: u8) -> Self {
        Self {
            last_stream: Token::start(reactor),
            calls: FxHashMap::default(),
            commands: Commands::default(),
        }
    }

    /// Opens a watch stream whose responses go to `call`. Returns its ID at the watch hub.
    pub(crate) fn open(&mut self, call: CallKey) -> u64 {
        let stream = self.last_stream.advance();
        self.calls.insert(stream, call);
        stream
    }

    pub(crate) fn close(&mut self, stream: u64) {
        if self.calls.remove(&stream).is_some() {
            self.commands.push(Command::Close { stream });
        }
    }

    /// Flushes the delayed acknowledgements.
    pub(super) fn tick(&mut self) {
        self.commands.tick();
    }

    pub(super) fn is_due(&self) -> bool {
        self.commands.is_due()
    }

    /// Whether the watch hub keeps up with the requests of watch streams.
    pub(crate) fn has_capacity(&self) -> bool {
        self.commands.has_room()
    }

    /// The RPC to which a watch stream belongs.
    pub(crate) fn call_of(&self, stream: u64) -> Option<CallKey> {
        self.calls.get(&stream).copied()
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.commands.is_empty()
    }

    /// Sends the iteration's requests to the hub. If its queue is full, they wait for the next
    /// iteration.
    pub(super) fn submit(&mut self, link: &Link) {
        self.commands.hand_over(|batch| match link.watch.try_send(WatchInput::Commands(batch)) {
            Err(TrySendError::Full(WatchInput::Commands(batch))) => Some(batch),
            _ => None,
        });
    }
}
