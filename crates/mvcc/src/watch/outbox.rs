//! Watch flow control in the RPC layer: when a response is written to its connection, when it
//! counts as sent, and when it is acknowledged to the hub.

use std::collections::VecDeque;

use super::{Command, Response, StreamId};

/// With this many commands blocked on the hub's full queue, the RPC layer stops reading requests
/// from watch streams.
const WATCH_BACKLOG_MAX: usize = 10_000;

/// Acknowledgements wake the hub once they cover this many responses or bytes of events, which is
/// an eighth of a stream's default window. An urgent one wakes it at once.
const DELAYED_RESPONSES_MAX: usize = 128;
const DELAYED_BYTES_MAX: usize = 128 << 10;

/// With more unsent bytes than this on all watch streams of a connection, only those without unsent
/// bytes get responses. So streams that the client does not read do not block others. Other RPCs do
/// not count, or a large range would stop the events.
const UNSENT_SHARED_MAX: usize = 4 << 20;
/// With more unsent bytes than this, no watch stream of the connection gets responses.
const UNSENT_TOTAL_MAX: usize = 16 << 20;

/// The bytes of encoded responses that a client has not read.
#[derive(Clone, Copy, Debug, Default)]
pub struct Unsent {
    /// The unsent bytes of one stream.
    pub stream: usize,
    /// The unsent bytes of all watch streams on its connection.
    pub connection: usize,
}

impl Unsent {
    /// A stream with more unsent bytes than this gets no responses.
    pub const STREAM_MAX: usize = 64 << 10;

    /// Whether no watch stream of the connection gets responses.
    #[must_use]
    #[inline]
    pub fn is_connection_full(self) -> bool {
        self.connection > UNSENT_TOTAL_MAX
    }

    /// Whether the stream gets responses.
    #[must_use]
    #[inline]
    pub fn has_room(self) -> bool {
        let max = if self.connection > UNSENT_SHARED_MAX { 0 } else { Self::STREAM_MAX };
        self.stream <= max && !self.is_connection_full()
    }
}

/// The responses of one stream between the hub and the connection.
#[derive(Debug)]
pub struct Outbox {
    stream: StreamId,
    /// Responses that wait until the client has read earlier ones. The hub limits their number.
    /// They are not encoded yet, because that would take more memory: watchers share the events in
    /// them.
    queued_responses: VecDeque<Response>,
    /// The responses that went to the connection and are not acknowledged yet, and the bytes of
    /// their events.
    sent_responses: u32,
    sent_bytes: usize,
    is_ack_urgent: bool,
}

impl Outbox {
    /// Creates the empty outbox of a stream.
    #[must_use]
    pub fn new(stream: StreamId) -> Self {
        Self {
            stream,
            queued_responses: VecDeque::new(),
            sent_responses: 0,
            sent_bytes: 0,
            is_ack_urgent: false,
        }
    }

    /// The stream's ID at the hub.
    #[must_use]
    #[inline]
    pub fn stream(&self) -> StreamId {
        self.stream
    }

    /// Takes a response of the hub. Returns true if the caller must send it now; otherwise a copy
    /// waits for [`Outbox::pop`].
    #[must_use]
    #[inline]
    pub fn offer(&mut self, response: &Response, unsent: Unsent) -> bool {
        let is_due = self.queued_responses.is_empty() && unsent.has_room();
        if is_due {
            self.record_sent(response);
        } else {
            self.queued_responses.push_back(response.clone());
        }
        is_due
    }

    /// The oldest waiting response if flow control permits. The caller must send it.
    #[must_use]
    #[inline]
    pub fn pop(&mut self, unsent: Unsent) -> Option<Response> {
        if !unsent.has_room() {
            return None;
        }
        let response = self.queued_responses.pop_front()?;
        super::shrink(&mut self.queued_responses);
        self.record_sent(&response);
        Some(response)
    }

    #[inline]
    fn record_sent(&mut self, response: &Response) {
        self.sent_responses += 1;
        self.sent_bytes += response.bytes();
        self.is_ack_urgent |= response.is_ack_urgent;
    }

    /// Acknowledges the responses that were sent. Returns false, and does nothing, while the client
    /// does not keep up.
    #[inline]
    pub fn acknowledge(&mut self, unsent: Unsent, commands: &mut Commands) -> bool {
        if unsent.has_room() && self.sent_responses > 0 {
            let responses = std::mem::take(&mut self.sent_responses);
            commands.acknowledge(self.stream, responses, std::mem::take(&mut self.sent_bytes));
            commands.is_due |= std::mem::take(&mut self.is_ack_urgent);
        }
        unsent.has_room()
    }
}

/// The commands of one client I/O thread that have not reached the hub. They are submitted in
/// batches.
#[derive(Debug, Default)]
pub struct Commands {
    unsent: Vec<Command>,
    /// If false, `unsent` has only acknowledgements that can wait for the next tick.
    is_due: bool,
    /// The responses and bytes that the delayed acknowledgements cover.
    delayed_responses: usize,
    delayed_bytes: usize,
}

impl Commands {
    /// Adds a command, which makes the batch due.
    pub fn push(&mut self, command: Command) {
        self.unsent.push(command);
        self.is_due = true;
    }

    fn acknowledge(&mut self, stream: StreamId, responses: u32, bytes: usize) {
        self.unsent.push(Command::Ack { stream, responses });
        self.delayed_responses += responses as usize;
        self.delayed_bytes += bytes;
        self.is_due |= self.delayed_responses >= DELAYED_RESPONSES_MAX
            || self.delayed_bytes >= DELAYED_BYTES_MAX;
    }

    /// Schedules the delayed acknowledgements for submission. Call it regularly unless
    /// [`Commands::is_empty`].
    #[inline]
    pub fn tick(&mut self) {
        self.is_due = !self.is_empty();
    }

    /// Whether [`Commands::hand_over`] must be called at the end of this event loop iteration.
    #[must_use]
    #[inline]
    pub fn is_due(&self) -> bool {
        self.is_due
    }

    /// Whether all commands have been submitted to the hub.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.unsent.is_empty()
    }

    /// Whether the hub keeps up, so that more requests may be read.
    #[must_use]
    #[inline]
    pub fn has_room(&self) -> bool {
        self.unsent.len() < WATCH_BACKLOG_MAX
    }

    /// Gives the batch to `send`, which returns it if the hub's queue is full. It then stays due.
    pub fn hand_over(&mut self, send: impl FnOnce(Vec<Command>) -> Option<Vec<Command>>) {
        let unsent = send(std::mem::take(self).unsent).unwrap_or_default();
        self.is_due = !unsent.is_empty();
        self.unsent = unsent;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch::Kind;

    const EMPTY: Unsent = Unsent { stream: Unsent::STREAM_MAX, connection: UNSENT_SHARED_MAX };

    fn progress(revision: i64) -> Response {
        Response { stream: 1, watch_id: 0, revision, kind: Kind::Progress, is_ack_urgent: false }
    }

    fn acknowledged(commands: &mut Commands) -> u32 {
        let mut sum = 0;
        commands.hand_over(|batch| {
            for command in batch {
                let Command::Ack { responses, .. } = command else { continue };
                sum += responses;
            }
            None
        });
        sum
    }

    #[test]
    fn responses_wait_in_order_and_unacknowledged_while_there_is_no_space() {
        let full_stream = Unsent { stream: EMPTY.stream + 1, ..EMPTY };
        let crowded = Unsent { stream: 1, connection: EMPTY.connection + 1 };
        let full_connection = Unsent { stream: 0, connection: UNSENT_TOTAL_MAX + 1 };
        for full in [full_stream, crowded, full_connection] {
            let mut outbox = Outbox::new(1);
            let mut commands = Commands::default();
            assert!(outbox.offer(&progress(1), EMPTY));
            assert!(!outbox.offer(&progress(2), full));
            assert!(!outbox.offer(&progress(3), EMPTY));
            assert!(outbox.pop(full).is_none());
            assert!(!outbox.acknowledge(full, &mut commands));
            assert!(commands.is_empty());
            let revisions = std::iter::from_fn(|| Some(outbox.pop(EMPTY)?.revision));
            assert_eq!(revisions.collect::<Vec<_>>(), [2, 3]);
            assert!(outbox.acknowledge(EMPTY, &mut commands));
            assert_eq!(acknowledged(&mut commands), 3);
        }
    }

    #[test]
    fn acknowledgements_wait_for_a_tick_a_command_an_urgent_one_or_many_more() {
        let causes: [fn(&mut Commands); 5] = [
            |commands| {
                let mut outbox = Outbox::new(2);
                assert!(outbox.offer(&Response { is_ack_urgent: true, ..progress(1) }, EMPTY));
                outbox.acknowledge(EMPTY, commands);
            },
            Commands::tick,
            |commands| commands.push(Command::Progress { stream: 1 }),
            |commands| commands.acknowledge(2, DELAYED_RESPONSES_MAX as u32, 0),
            |commands| commands.acknowledge(2, 1, DELAYED_BYTES_MAX),
        ];
        for cause in causes {
            let mut commands = Commands::default();
            commands.acknowledge(1, 1, 100);
            assert!(!commands.is_due());
            cause(&mut commands);
            assert!(commands.is_due());
            commands.hand_over(Some);
            assert!(commands.is_due(), "the queue was full");
            assert!(acknowledged(&mut commands) > 0);
            assert!(!commands.is_due() && commands.is_empty());
        }
    }
}
