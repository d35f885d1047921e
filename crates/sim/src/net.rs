//! The simulated network between members.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use raft::Message;

use crate::plan::{Net, SECOND};
use crate::rng::Rng;

/// The longest delay of a straggling message, unless the network is slower than that anyway.
const STRAGGLER_MAX: u64 = 3 * SECOND;
/// A slow link rejects messages that it can't transmit within this time, just as the transport
/// gives up a connection that blocks this long.
const WRITE_TIMEOUT: u64 = 5 * SECOND;
/// The maximum number of messages kept for replay.
const KEPT_MAX: usize = 400;
/// The transfer of a database that takes longer than this counts as slow.
const SLOW_STREAM: u64 = 3 * SECOND;

/// What happens to a message that is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sent {
    /// It arrives at the first time, and once more at the second if it is duplicated.
    Arrives(u64, Option<u64>),
    /// It is held back until the link is no longer clogged.
    Waits,
    /// It is lost.
    Lost,
    /// It is refused, because too many messages are in flight; the sender notices that.
    Full,
}

/// A message, with the ID of its sender's cluster.
#[derive(Clone, Debug)]
pub struct Envelope {
    /// The ID of the cluster. Members of other clusters reject the message.
    pub cluster_id: u64,
    /// The message.
    pub message: Message,
}

/// The link from one member to another.
#[derive(Debug, Default)]
struct Link {
    /// Whether all messages are lost.
    is_blocked: bool,
    /// Whether all messages are lost because the connection has broken.
    is_broken: bool,
    /// Whether all messages are lost because the link between two sites is down. That outlasts the
    /// other faults.
    is_severed: bool,
    /// Whether all messages are held back, in `waiting`.
    is_clogged: bool,
    waiting: Vec<Envelope>,
    /// Nanoseconds to transmit a byte, and nanoseconds of delay for every message.
    slowness: (u64, u64),
    /// The latest time at which a message sent so far arrives.
    last: u64,
    /// When a slow link will have transmitted everything sent so far.
    free_at: u64,
    /// Messages sent that have not arrived.
    in_flight: usize,
}

impl Link {
    fn loses_all(&self) -> bool {
        self.is_blocked || self.is_broken || self.is_severed
    }

    /// When the link will have transmitted a message that is sent now, after those before it.
    fn gone_at(&self, now: u64, message: &Message) -> u64 {
        match self.slowness {
            (0, _) => self.free_at.max(now),
            (byte, _) => self.free_at.max(now) + byte * message.encoded_len() as u64,
        }
    }
}

/// A message kept for replay, preceded by its send time, sender and receiver.
type Kept = (u64, usize, usize, Box<Envelope>);

/// The links between all members. Members are known by number.
#[derive(Debug)]
pub struct Network {
    /// The current quality of the network.
    pub quality: Net,
    ways: BTreeMap<(usize, usize), Link>,
    kept: VecDeque<Kept>,
    /// Messages lost.
    pub lost: u64,
    /// Messages that arrive twice.
    pub doubled: u64,
    /// Messages lost to a partition.
    pub swallowed: u64,
    /// Messages refused because too many were in flight.
    pub refused: u64,
    /// Databases whose transfer was slow.
    pub slow_streams: u64,
    rng: Rng,
}

impl Network {
    /// A network of this quality, without partitions.
    #[must_use]
    pub fn new(quality: Net, rng: Rng) -> Self {
        Self {
            quality,
            ways: BTreeMap::new(),
            kept: VecDeque::new(),
            lost: 0,
            doubled: 0,
            swallowed: 0,
            refused: 0,
            slow_streams: 0,
            rng,
        }
    }

    fn way(&mut self, from: usize, to: usize) -> &mut Link {
        self.ways.entry((from, to)).or_default()
    }

    /// Drops all messages from one member to another from now on.
    pub fn block(&mut self, from: usize, to: usize) {
        self.way(from, to).is_blocked = true;
    }

    /// Breaks the connection from one member to another, which loses what is on it, or opens it
    /// again.
    pub fn set_broken(&mut self, from: usize, to: usize, is_broken: bool) {
        self.way(from, to).is_broken = is_broken;
    }

    /// Takes down the link between members of two sites in both directions, or brings it back.
    pub fn set_severed(&mut self, one: usize, other: usize, is_severed: bool) {
        self.way(one, other).is_severed = is_severed;
        self.way(other, one).is_severed = is_severed;
    }

    /// Ends all partitions, and slow links. Clogged links stay clogged.
    pub fn unblock(&mut self) {
        for way in self.ways.values_mut() {
            way.is_blocked = false;
            way.slowness = (0, 0);
            way.free_at = 0;
        }
    }

    /// Holds back all messages from one member to another from now on.
    pub fn clog(&mut self, from: usize, to: usize) {
        self.way(from, to).is_clogged = true;
    }

    /// Unclogs a link, and returns the messages that it held back.
    pub fn release(&mut self, from: usize, to: usize) -> Vec<Envelope> {
        let way = self.way(from, to);
        way.is_clogged = false;
        std::mem::take(&mut way.waiting)
    }

    /// All clogged links.
    #[must_use]
    pub fn clogged(&self) -> Vec<(usize, usize)> {
        let clogged = self.ways.iter().filter(|(_, way)| way.is_clogged);
        clogged.map(|(ends, _)| *ends).collect()
    }

    /// Slows down a link: nanoseconds to transmit a byte, and nanoseconds of delay for every
    /// message.
    pub fn slow_down(&mut self, from: usize, to: usize, slowness: (u64, u64)) {
        self.way(from, to).slowness = slowness;
    }

    /// Whether messages get through at the moment.
    #[must_use]
    pub fn is_open(&self, from: usize, to: usize) -> bool {
        self.ways.get(&(from, to)).is_none_or(|way| !way.loses_all() && !way.is_clogged)
    }

    /// Whether messages that arrive now are lost.
    #[must_use]
    pub fn is_blocked(&self, from: usize, to: usize) -> bool {
        self.ways.get(&(from, to)).is_some_and(Link::loses_all)
    }

    /// Sends a message at time `now`. With `is_once` it is never duplicated.
    pub fn send(
        &mut self,
        (from, to): (usize, usize),
        now: u64,
        envelope: &Envelope,
        is_once: bool,
    ) -> Sent {
        let message = &envelope.message;
        let limit = self.quality.queue;
        let way = self.ways.entry((from, to)).or_default();
        if way.loses_all() {
            self.swallowed += 1;
            return Sent::Lost;
        }
        if way.in_flight >= limit || way.gone_at(now, message) > now + WRITE_TIMEOUT {
            self.refused += 1;
            return Sent::Full;
        }
        if way.is_clogged {
            way.in_flight += 1;
            way.waiting.push(envelope.clone());
            return Sent::Waits;
        }
        if self.rng.chance(self.quality.loss) {
            self.lost += 1;
            return Sent::Lost;
        }
        let first = self.arrival(from, to, now, message);
        let second = (self.rng.chance(self.quality.duplication) && !is_once).then(|| {
            self.doubled += 1;
            self.arrival(from, to, now, message)
        });
        Sent::Arrives(first, second)
    }

    /// Puts a message on the link, and returns when it arrives.
    pub fn arrival(&mut self, from: usize, to: usize, now: u64, message: &Message) -> u64 {
        let delay = self.delay();
        let is_ordered = self.quality.ordered;
        let way = self.way(from, to);
        way.in_flight += 1;
        let mut at = now + delay;
        if way.slowness != (0, 0) {
            way.free_at = way.gone_at(now, message).min(now + WRITE_TIMEOUT);
            at = at.max(way.free_at) + way.slowness.1;
        }
        if is_ordered {
            at = at.max(way.last + 1);
        }
        way.last = at.max(way.last);
        at
    }

    fn delay(&mut self) -> u64 {
        let (shortest, longest) = self.quality.delay;
        let delay = self.rng.between(shortest, longest.max(shortest));
        match self.rng.chance(self.quality.straggle) {
            true => (delay * 100).min(STRAGGLER_MAX.max(delay)),
            false => delay,
        }
    }

    /// Records that a message has arrived.
    pub fn handle_arrival(&mut self, from: usize, to: usize) {
        let way = self.way(from, to);
        way.in_flight = way.in_flight.saturating_sub(1);
    }

    /// How long the transfer of a database takes, which has a connection of its own; `None` if it
    /// does not get through.
    pub fn stream(&mut self, from: usize, to: usize, bytes: usize) -> Option<u64> {
        if !self.is_open(from, to) || self.rng.chance(self.quality.loss) {
            return None;
        }
        let time = self.delay() + self.quality.stream_byte * bytes as u64;
        self.slow_streams += u64::from(time > SLOW_STREAM);
        Some(time)
    }

    /// How long a request or a response takes on a connection of its own; `None` if it does not get
    /// through.
    pub fn call(&mut self, from: usize, to: usize) -> Option<u64> {
        if from == to { Some(0) } else { self.stream(from, to, 0) }
    }

    /// Keeps some of the messages, to send them once more.
    pub fn keep(&mut self, from: usize, to: usize, now: u64, envelope: &Envelope) {
        if self.quality.kept == 0 || !self.rng.chance(self.quality.kept) {
            return;
        }
        if self.kept.len() == KEPT_MAX {
            // Evict a random message, so that some very old ones stay.
            let gone = self.rng.below(KEPT_MAX as u64) as usize;
            self.kept.remove(gone);
        }
        self.kept.push_back((now, from, to, Box::new(envelope.clone())));
    }

    /// Draws some of the kept messages that were sent before a time, all of one type. Returns
    /// sender, receiver and message of each.
    pub fn recall(&mut self, before: u64) -> Vec<(usize, usize, Box<Envelope>)> {
        let mut old: Vec<Kept> = self.kept.iter().filter(|kept| kept.0 < before).cloned().collect();
        let types: BTreeSet<u64> = old.iter().map(|kept| kept.3.message.msg_type as u64).collect();
        let types: Vec<u64> = types.into_iter().collect();
        if !types.is_empty() {
            let wanted = *self.rng.pick(&types);
            old.retain(|kept| kept.3.message.msg_type as u64 == wanted);
        }
        let count = self.rng.between(1, 50).min(old.len() as u64);
        let mut recalled = Vec::new();
        for _ in 0..count {
            let (_, from, to, message) = old.swap_remove(self.rng.below(old.len() as u64) as usize);
            recalled.push((from, to, message));
        }
        recalled
    }
}

#[cfg(test)]
mod tests {
    use raft::Entry;

    use super::*;
    use crate::plan::Plan;

    fn envelope(bytes: usize) -> Envelope {
        let entry = Entry { data: vec![0; bytes].into(), ..Entry::default() };
        Envelope { cluster_id: 1, message: Message { entries: vec![entry], ..Message::default() } }
    }

    /// Messages over a link that has been slow must not arrive minutes after it is fast again.
    #[test]
    fn a_recovered_slow_link_does_not_delay_messages_for_long() {
        let mut net = Network::new(Plan::quiet(&mut Rng::new(1)).net, Rng::new(2));
        let way = (0, 1);
        // Transmits 5 kB a second.
        net.slow_down(0, 1, (200_000, 0));
        let mut sent = || net.send(way, 0, &envelope(10_000), true);
        assert!(matches!(sent(), Sent::Arrives(at, None) if at > 2 * SECOND));
        assert!(matches!(sent(), Sent::Arrives(at, None) if at > 4 * SECOND));
        assert_eq!([sent(), sent()], [Sent::Full, Sent::Full]);
        // Messages released from a clogged link are transmitted without the capacity check.
        net.arrival(0, 1, 0, &envelope(1_000_000).message);
        net.unblock();
        let after = net.send(way, SECOND, &envelope(10), true);
        assert!(matches!(after, Sent::Arrives(at, None) if at < 6 * SECOND), "{after:?}");
    }
}
