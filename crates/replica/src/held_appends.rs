//! A follower's appends that wait for room in its backlog, and the streams that are paused behind
//! them.

use std::collections::VecDeque;

use raft::{Entry, Message};

use crate::message::Effect;

/// Beyond this much memory, appends are dropped. A paused stream delivers less, so this limits only
/// the appends that arrive in other ways.
const HELD_BYTES_MAX: usize = 4 << 20;
/// A stream is discarded once it has delivered this many bytes of obsolete entries in a row.
const OBSOLETE_BYTES_MAX: usize = 4 << 20;
/// No append is released after this many ticks without a heartbeat. Raft takes an append for a sign
/// of life, so those that a dead leader has left in the stream would delay the election.
const SILENT_TICKS: u32 = 3;
/// The leader probes after a discard, and may repeat the probe. A second append with new entries
/// shows that this is over. To discard earlier would only start the probing again.
const PROGRESS_APPENDS: u8 = 2;

/// The appends that have arrived but that Raft has not seen.
#[derive(Debug, Default)]
pub(crate) struct HeldAppends {
    messages: VecDeque<Message>,
    /// The memory of `messages`.
    bytes: usize,
    /// The members whose append streams wait until `messages` is empty.
    paused_streams: Vec<u64>,
    ticks_since_heartbeat: u32,
    obsolete_run: Option<ObsoleteRun>,
    /// The appends with new entries that must arrive before repeated ones are obsolete again.
    appends_until_progress: u8,
}

/// Consecutive appends from one member whose entries were of no use.
#[derive(Debug)]
struct ObsoleteRun {
    from: u64,
    bytes: usize,
}

impl HeldAppends {
    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Whether no append is held and no stream is paused.
    pub(crate) fn is_idle(&self) -> bool {
        self.messages.is_empty() && self.paused_streams.is_empty()
    }

    /// Holds an append behind the others, or drops it if the limit is reached.
    pub(crate) fn push(&mut self, message: Message) {
        if self.bytes <= HELD_BYTES_MAX {
            self.bytes += memory_of(&message);
            self.messages.push_back(message);
        }
    }

    /// Takes the oldest append. While the leader is silent, it takes only one from before `term`.
    pub(crate) fn pop(&mut self, term: u64) -> Option<Message> {
        if self.messages.front()?.term >= term && self.ticks_since_heartbeat >= SILENT_TICKS {
            return None;
        }
        self.messages.pop_front().inspect(|message| self.bytes -= memory_of(message))
    }

    /// Undoes [`HeldAppends::pop`].
    pub(crate) fn put_back(&mut self, message: Message) {
        self.bytes += memory_of(&message);
        self.messages.push_front(message);
    }

    pub(crate) fn tick(&mut self) {
        self.ticks_since_heartbeat = self.ticks_since_heartbeat.saturating_add(1);
    }

    pub(crate) fn record_heartbeat(&mut self) {
        self.ticks_since_heartbeat = 0;
    }

    /// Records that a peer has stopped. The next heartbeat shows that it was not the leader.
    pub(crate) fn record_stopped_peer(&mut self) {
        self.ticks_since_heartbeat = SILENT_TICKS;
    }

    /// Records an append that Raft gets while it has this term and this commit index.
    pub(crate) fn record_append(&mut self, message: &Message, term: u64, committed: u64) {
        let Some(last) = message.entries.last() else { return };
        let from = message.from;
        let before = self.obsolete_run.take_if(|run| run.from == from).map_or(0, |run| run.bytes);
        let is_stale = message.term < term;
        if !is_stale && last.index > committed {
            self.appends_until_progress = self.appends_until_progress.saturating_sub(1);
        } else if is_stale || self.appends_until_progress == 0 {
            self.obsolete_run = Some(ObsoleteRun { from, bytes: before + memory_of(message) });
        }
    }

    pub(crate) fn record_paused_stream(&mut self, from: u64) {
        if !self.paused_streams.contains(&from) {
            self.paused_streams.push(from);
        }
    }

    /// Ends the pauses, unless an append is still held. A stream of obsolete entries is discarded,
    /// because its sender may have queued hundreds of megabytes more of them.
    pub(crate) fn resume_streams(&mut self, out: &mut Vec<Effect>) {
        if !self.messages.is_empty() {
            return;
        }
        for from in self.paused_streams.drain(..) {
            let is_long =
                |run: &mut ObsoleteRun| run.from == from && run.bytes > OBSOLETE_BYTES_MAX;
            if self.obsolete_run.take_if(is_long).is_some() {
                self.appends_until_progress = PROGRESS_APPENDS;
                out.push(Effect::DiscardAppends(from));
            } else {
                out.push(Effect::ResumeAppends(from));
            }
        }
    }
}

fn memory_of(message: &Message) -> usize {
    let entries = message.entries.iter().map(|entry| size_of::<Entry>() + entry.data.len());
    size_of::<Message>() + entries.sum::<usize>()
}
