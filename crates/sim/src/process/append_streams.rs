//! The receiving side of the append streams, which consensus pauses to hold a leader back.

use std::collections::VecDeque;

use raft::{Message, MessageType};
use replica::Event;

use super::Process;

/// A stream pauses after `log_bytes` divided by this, as the transport's does at the lowest memory
/// limit.
const READ_AHEAD_DIVISOR: usize = 4;
/// A stream that is paused for this many ticks is replaced, which loses its unread appends.
const PAUSE_TICKS_MAX: u32 = 30;

/// The appends from one member.
#[derive(Debug, Default)]
pub(super) struct AppendStream {
    unread: VecDeque<Message>,
    bytes_since_pause: usize,
    /// Set while the stream is paused.
    paused_ticks: Option<u32>,
    /// Whether the stream is being replaced, so that the next append takes the message stream.
    is_detached: bool,
}

impl Process {
    /// Takes a message from the network. Only members with a limit on their log pause streams.
    pub fn receive(&mut self, message: Message) {
        if message.msg_type != MessageType::App || self.settings.log_bytes.is_none() {
            return self.send(Event::Peer(message));
        }
        let from = message.from;
        let stream = self.append_streams.entry(from).or_default();
        if std::mem::take(&mut stream.is_detached) {
            return self.send(Event::Peer(message));
        }
        stream.unread.push_back(message);
        self.read_appends(from);
    }

    /// Ends the pause of a stream. Returns whether appends have waited in it.
    pub(super) fn resume_appends(&mut self, from: u64, discards: bool) -> bool {
        let stream = self.append_streams.entry(from).or_default();
        let has_waited = !stream.unread.is_empty();
        let was_replaced = stream.paused_ticks.take().is_some_and(|ticks| ticks >= PAUSE_TICKS_MAX);
        if discards || was_replaced {
            stream.unread.clear();
        }
        self.read_appends(from);
        has_waited
    }

    pub(super) fn tick_append_streams(&mut self) {
        for stream in self.append_streams.values_mut() {
            let Some(ticks) = &mut stream.paused_ticks else { continue };
            *ticks += 1;
            if *ticks % PAUSE_TICKS_MAX == 0 {
                stream.unread.clear();
                stream.is_detached = true;
            }
        }
    }

    fn read_appends(&mut self, from: u64) {
        let read_ahead_bytes = self.settings.log_bytes.unwrap_or(usize::MAX) / READ_AHEAD_DIVISOR;
        let stream = self.append_streams.entry(from).or_default();
        while stream.paused_ticks.is_none()
            && let Some(message) = stream.unread.pop_front()
        {
            stream.bytes_since_pause += message.encoded_len();
            self.events.push_back(Event::Peer(message));
            if stream.bytes_since_pause >= read_ahead_bytes {
                stream.bytes_since_pause = 0;
                stream.paused_ticks = Some(0);
                self.events.push_back(Event::AppendsPaused(from));
            }
        }
    }
}
