//! The watch streams of a core, and their requests to the watch hub, which go there in one batch each turn.

use std::sync::mpsc::TrySendError;

use mvcc::watch::Command;
use rustc_hash::FxHashMap;

use crate::call::CallKey;
use crate::{Link, Token, WatchInput};

/// With this many watch requests waiting for room in the hub's queue, watch streams get no more flow-control window.
const WATCH_BACKLOG_MAX: usize = 10_000;

/// Acknowledgements wake the hub only once they are for this many responses, or this many bytes of events. The hub lets a stream
/// have eight times as much on its way.
const HELD_RESPONSES_MAX: usize = 128;
const HELD_BYTES_MAX: usize = 128 << 10;

/// The watch streams of a core.
#[derive(Debug)]
pub(crate) struct Watches {
    last_stream: Token,
    /// The call of each stream, by the stream's id at the hub.
    calls: FxHashMap<u64, CallKey>,
    /// The requests that the hub has not got yet.
    unsent: Vec<Command>,
    /// Whether they go at the end of this turn. If not, they are acknowledgements that can wait for the next tick.
    is_due: bool,
    /// What these acknowledgements are for.
    held_responses: usize,
    held_bytes: usize,
}

impl Watches {
    pub(super) fn new(core: u8) -> Self {
        Self {
            last_stream: Token::start(core),
            calls: FxHashMap::default(),
            unsent: Vec::new(),
            is_due: false,
            held_responses: 0,
            held_bytes: 0,
        }
    }

    /// Opens a watch stream whose responses go to `call`. Returns its id at the watch hub.
    pub(crate) fn open(&mut self, call: CallKey) -> u64 {
        let stream = self.last_stream.advance();
        self.calls.insert(stream, call);
        stream
    }

    pub(crate) fn close(&mut self, stream: u64) {
        if self.calls.remove(&stream).is_some() {
            self.send(Command::Close { stream });
        }
    }

    /// Sends a command to the watch hub at the end of the turn.
    pub(crate) fn send(&mut self, command: Command) {
        self.unsent.push(command);
        self.is_due = true;
    }

    /// Tells the hub that responses with events of so many bytes have been sent: soon, but before any later command.
    pub(crate) fn acknowledge(&mut self, stream: u64, responses: u32, bytes: usize) {
        self.unsent.push(Command::Ack { stream, responses });
        self.held_responses += responses as usize;
        self.held_bytes += bytes;
        self.is_due |=
            self.held_responses >= HELD_RESPONSES_MAX || self.held_bytes >= HELD_BYTES_MAX;
    }

    /// Lets the acknowledgements go that have waited.
    pub(super) fn tick(&mut self) {
        self.is_due = self.has_unsent();
    }

    pub(super) fn is_due(&self) -> bool {
        self.is_due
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
        (self.is_due, self.held_responses, self.held_bytes) = (self.has_unsent(), 0, 0);
    }
}
