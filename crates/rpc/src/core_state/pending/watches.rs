//! The watch streams of a core, and their requests to the watch hub, which go there in one batch each turn.

use std::sync::mpsc::TrySendError;

use mvcc::watch::Command;
use rustc_hash::FxHashMap;

use crate::call::CallKey;
use crate::{Link, Token, WatchInput};

/// With this many watch requests waiting for room in the hub's queue, watch streams get no more flow-control window.
const WATCH_BACKLOG_MAX: usize = 10_000;

/// The watch streams of a core.
#[derive(Debug)]
pub(crate) struct Watches {
    last_stream: Token,
    /// The call of each stream, by the stream's id at the hub.
    calls: FxHashMap<u64, CallKey>,
    /// The requests that the hub has not got yet.
    unsent: Vec<Command>,
}

impl Watches {
    pub(super) fn new(core: u8) -> Self {
        Self { last_stream: Token::start(core), calls: FxHashMap::default(), unsent: Vec::new() }
    }

    /// Opens a watch stream whose responses go to `call`. Returns its id at the watch hub.
    pub(crate) fn open(&mut self, call: CallKey) -> u64 {
        let stream = self.last_stream.advance();
        self.calls.insert(stream, call);
        stream
    }

    pub(crate) fn close(&mut self, stream: u64) {
        if self.calls.remove(&stream).is_some() {
            self.unsent.push(Command::Close { stream });
        }
    }

    /// Sends a command to the watch hub at the end of the turn.
    pub(crate) fn send(&mut self, command: Command) {
        self.unsent.push(command);
    }

    /// Whether the watch hub keeps up with the requests of watch streams.
    pub(crate) fn has_room(&self) -> bool {
        self.unsent.len() < WATCH_BACKLOG_MAX
    }

    /// The call to which a watch stream belongs.
    pub(crate) fn call_of(&self, stream: u64) -> Option<CallKey> {
        self.calls.get(&stream).copied()
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Sends the turn's requests to the hub. If its queue is full, they wait for the next turn.
    pub(super) fn hand_over(&mut self, link: &Link) {
        let commands = WatchInput::Commands(std::mem::take(&mut self.unsent));
        if let Err(TrySendError::Full(WatchInput::Commands(commands))) =
            link.watch.try_send(commands)
        {
            self.unsent = commands;
        }
    }
}
