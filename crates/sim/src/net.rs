//! The simulated network between members.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use raft::{Message, MessageType};
use replica::ProbeOutcome;

use crate::counts::Counts;
use crate::plan::{NetworkConfig, SECOND};
use crate::rng::Rng;

/// The longest delay of a straggling message, unless the network is slower than that anyway.
const STRAGGLER_MAX: u64 = 3 * SECOND;
/// A slow link rejects messages that it can't transmit within this time, just as the transport
/// gives up a connection that blocks this long.
const WRITE_TIMEOUT: u64 = 5 * SECOND;
/// The maximum number of messages kept for replay.
const RECORDED_MAX: usize = 400;
/// The transfer of a database that takes longer than this counts as slow.
const SLOW_STREAM: u64 = 3 * SECOND;

/// The size of the transport's MTU probe.
const PROBE_BYTES: usize = 9216;
/// The time after which the transport gives up the dial for a probe.
const PROBE_DIAL_TIMEOUT: u64 = 3 * SECOND;
/// The time after which the receiver gives up a probe of which nothing arrives.
pub(crate) const PROBE_READ_TIMEOUT: u64 = 5 * SECOND;
/// The time after which the transport gives up any probe.
const PROBE_TIMEOUT: u64 = 10 * SECOND;

/// What happens to a message that is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sent {
    /// It arrives, and once more at `duplicate_at` if it is duplicated.
    Arrives { at: u64, duplicate_at: Option<u64> },
    /// It is held back until the link is no longer clogged.
    Queued,
    /// It is lost.
    Lost,
    /// It is rejected, because too many messages are in flight; the sender notices that.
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

/// How much a link is slowed down. The default is not at all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Throttle {
    /// Nanoseconds to transmit a byte.
    pub nanos_per_byte: u64,
    /// Nanoseconds of delay for every message.
    pub delay: u64,
}

/// What a link does to large messages, while heartbeats pass as usual.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Bottleneck {
    /// Nothing.
    #[default]
    None,
    /// It loses the messages that are larger than this, as an MTU black hole does.
    BlackHole { mtu: usize },
    /// Appends queue up on a connection of their own, which takes this long to transmit a byte.
    Thin { nanos_per_byte: u64 },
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
    /// Whether all messages are held back, in `held_messages`.
    is_clogged: bool,
    held_messages: Vec<Envelope>,
    throttle: Throttle,
    bottleneck: Bottleneck,
    /// When a thin link will have transmitted the appends sent so far.
    appends_free_at: u64,
    /// The latest time at which a message sent so far arrives.
    last_arrival_at: u64,
    /// When a slow link will have transmitted everything sent so far.
    free_at: u64,
    /// Messages sent that have not arrived.
    in_flight: usize,
}

impl Link {
    fn loses_all(&self) -> bool {
        self.is_blocked || self.is_broken || self.is_severed
    }

    fn is_too_large(&self, bytes: impl FnOnce() -> usize) -> bool {
        matches!(self.bottleneck, Bottleneck::BlackHole { mtu } if bytes() > mtu)
    }

    /// When the link will have transmitted a message that is sent now, after those before it.
    fn transmitted_at(&self, now: u64, message: &Message) -> u64 {
        match self.throttle.nanos_per_byte {
            0 => self.free_at.max(now),
            nanos => self.free_at.max(now) + nanos * message.encoded_len() as u64,
        }
    }
}

/// A message that is recorded for replay.
#[derive(Clone, Debug)]
struct RecordedMessage {
    sent_at: u64,
    from: usize,
    to: usize,
    envelope: Box<Envelope>,
}

/// The links between all members. Members are known by number.
#[derive(Debug)]
pub struct Network {
    /// The current quality of the network.
    pub quality: NetworkConfig,
    links: BTreeMap<(usize, usize), Link>,
    recorded: VecDeque<RecordedMessage>,
    /// How often each fault has hit a message or a database.
    pub counts: Counts,
    rng: Rng,
}

impl Network {
    /// A network of this quality, without partitions.
    #[must_use]
    pub fn new(quality: NetworkConfig, rng: Rng) -> Self {
        Self {
            quality,
            links: BTreeMap::new(),
            recorded: VecDeque::new(),
            counts: Counts::default(),
            rng,
        }
    }

    fn link(&mut self, from: usize, to: usize) -> &mut Link {
        self.links.entry((from, to)).or_default()
    }

    /// Drops all messages from one member to another from now on.
    pub fn block(&mut self, from: usize, to: usize) {
        self.link(from, to).is_blocked = true;
    }

    /// Breaks the connection from one member to another, which loses what is on it, or opens it
    /// again.
    pub fn set_broken(&mut self, from: usize, to: usize, is_broken: bool) {
        self.link(from, to).is_broken = is_broken;
    }

    /// Takes down the link between members of two sites in both directions, or brings it back.
    pub fn set_severed(&mut self, one: usize, other: usize, is_severed: bool) {
        self.link(one, other).is_severed = is_severed;
        self.link(other, one).is_severed = is_severed;
    }

    /// Ends all partitions, and slow links. Clogged links stay clogged.
    pub fn unblock(&mut self) {
        for link in self.links.values_mut() {
            link.is_blocked = false;
            link.throttle = Throttle::default();
            link.free_at = 0;
        }
    }

    /// Holds back all messages from one member to another from now on.
    pub fn clog(&mut self, from: usize, to: usize) {
        self.link(from, to).is_clogged = true;
    }

    /// Unclogs a link, and returns the messages that it held back.
    pub fn release(&mut self, from: usize, to: usize) -> Vec<Envelope> {
        let link = self.link(from, to);
        link.is_clogged = false;
        std::mem::take(&mut link.held_messages)
    }

    /// All clogged links.
    #[must_use]
    pub fn clogged(&self) -> Vec<(usize, usize)> {
        let clogged = self.links.iter().filter(|(_, link)| link.is_clogged);
        clogged.map(|(ends, _)| *ends).collect()
    }

    /// Slows down a link.
    pub fn set_throttle(&mut self, from: usize, to: usize, throttle: Throttle) {
        self.link(from, to).throttle = throttle;
    }

    /// Sets what a link does to large messages. That outlasts [`Network::unblock`].
    pub fn set_bottleneck(&mut self, from: usize, to: usize, bottleneck: Bottleneck) {
        self.link(from, to).bottleneck = bottleneck;
    }

    /// Lets large messages pass on all links again.
    pub fn remove_bottlenecks(&mut self) {
        self.links.values_mut().for_each(|link| link.bottleneck = Bottleneck::None);
    }

    /// What becomes of an MTU probe, and how long that takes. It draws no random number.
    pub fn probe(&mut self, from: usize, to: usize, now: u64) -> (ProbeOutcome, u64) {
        if !self.is_open(from, to) || !self.is_open(to, from) {
            return (ProbeOutcome::Failed, PROBE_DIAL_TIMEOUT);
        }
        let delay = self.quality.max_delay;
        let link = self.link(from, to);
        if link.is_too_large(|| PROBE_BYTES) {
            return (ProbeOutcome::Lost, PROBE_READ_TIMEOUT);
        }
        let nanos_per_byte = match link.bottleneck {
            // The probe shares the link with the appends.
            Bottleneck::Thin { nanos_per_byte } => 2 * nanos_per_byte,
            _ => link.throttle.nanos_per_byte,
        };
        let time = 4 * (delay + link.throttle.delay)
            + link.free_at.saturating_sub(now)
            + nanos_per_byte * PROBE_BYTES as u64;
        if time > PROBE_TIMEOUT {
            (ProbeOutcome::Lost, PROBE_TIMEOUT)
        } else {
            (ProbeOutcome::Delivered, time)
        }
    }

    /// Whether messages get through at the moment.
    #[must_use]
    pub fn is_open(&self, from: usize, to: usize) -> bool {
        self.links.get(&(from, to)).is_none_or(|link| !link.loses_all() && !link.is_clogged)
    }

    /// Whether messages that arrive now are lost.
    #[must_use]
    pub fn is_blocked(&self, from: usize, to: usize) -> bool {
        self.links.get(&(from, to)).is_some_and(Link::loses_all)
    }

    /// Sends a message at time `now`. With `no_duplicates` it is never duplicated.
    pub fn send(
        &mut self,
        (from, to): (usize, usize),
        now: u64,
        envelope: &Envelope,
        no_duplicates: bool,
    ) -> Sent {
        let message = &envelope.message;
        let limit = self.quality.queue;
        let link = self.links.entry((from, to)).or_default();
        if link.loses_all() {
            self.counts.add("blocked message");
            return Sent::Lost;
        }
        if link.is_too_large(|| message.encoded_len()) {
            self.counts.add("message too large");
            return Sent::Lost;
        }
        if link.in_flight >= limit || link.transmitted_at(now, message) > now + WRITE_TIMEOUT {
            self.counts.add("full send queue");
            return Sent::Full;
        }
        if link.is_clogged {
            link.in_flight += 1;
            link.held_messages.push(envelope.clone());
            return Sent::Queued;
        }
        if self.rng.chance(self.quality.loss) {
            self.counts.add("lost message");
            return Sent::Lost;
        }
        let first = self.arrival(from, to, now, message);
        let mut second = None;
        if self.rng.chance(self.quality.duplication) && !no_duplicates {
            self.counts.add("duplicated message");
            second = Some(self.arrival(from, to, now, message));
        }
        Sent::Arrives { at: first, duplicate_at: second }
    }

    /// Puts a message on the link, and returns when it arrives.
    pub fn arrival(&mut self, from: usize, to: usize, now: u64, message: &Message) -> u64 {
        let delay = self.delay();
        let is_ordered = self.quality.ordered;
        let link = self.link(from, to);
        link.in_flight += 1;
        if let Bottleneck::Thin { nanos_per_byte } = link.bottleneck
            && message.msg_type == MessageType::App
        {
            link.appends_free_at =
                link.appends_free_at.max(now) + nanos_per_byte * message.encoded_len() as u64;
            return link.appends_free_at + delay;
        }
        let mut at = now + delay;
        if link.throttle != Throttle::default() {
            link.free_at = link.transmitted_at(now, message).min(now + WRITE_TIMEOUT);
            at = at.max(link.free_at) + link.throttle.delay;
        }
        if is_ordered {
            at = at.max(link.last_arrival_at + 1);
        }
        link.last_arrival_at = at.max(link.last_arrival_at);
        at
    }

    fn delay(&mut self) -> u64 {
        let NetworkConfig { min_delay, max_delay, .. } = self.quality;
        let delay = self.rng.between(min_delay, max_delay.max(min_delay));
        match self.rng.chance(self.quality.straggler_rate) {
            true => (delay * 100).min(STRAGGLER_MAX.max(delay)),
            false => delay,
        }
    }

    /// Records that a message has arrived.
    pub fn handle_arrival(&mut self, from: usize, to: usize) {
        let link = self.link(from, to);
        link.in_flight = link.in_flight.saturating_sub(1);
    }

    /// How long the transfer of a database takes, which has a connection of its own; `None` if it
    /// does not get through.
    pub fn stream(&mut self, from: usize, to: usize, bytes: usize) -> Option<u64> {
        let is_too_large = self.link(from, to).is_too_large(|| bytes);
        if is_too_large || !self.is_open(from, to) || self.rng.chance(self.quality.loss) {
            return None;
        }
        let time = self.delay() + self.quality.snapshot_nanos_per_byte * bytes as u64;
        if time > SLOW_STREAM {
            self.counts.add("slow snapshot");
        }
        Some(time)
    }

    /// How long a request or a response takes on a connection of its own; `None` if it does not get
    /// through.
    pub fn call(&mut self, from: usize, to: usize) -> Option<u64> {
        if from == to { Some(0) } else { self.stream(from, to, 0) }
    }

    /// Keeps some of the messages, to send them once more.
    pub fn record_for_replay(&mut self, from: usize, to: usize, now: u64, envelope: &Envelope) {
        if self.quality.recorded == 0 || !self.rng.chance(self.quality.recorded) {
            return;
        }
        if self.recorded.len() == RECORDED_MAX {
            // Evict a random message, so that some very old ones stay.
            let evicted = self.rng.below(RECORDED_MAX as u64) as usize;
            self.recorded.remove(evicted);
        }
        self.recorded.push_back(RecordedMessage {
            sent_at: now,
            from,
            to,
            envelope: Box::new(envelope.clone()),
        });
    }

    /// Draws some of the kept messages that were sent before a time, all of one type. Returns
    /// sender, receiver and message of each.
    pub fn pick_for_replay(&mut self, before: u64) -> Vec<(usize, usize, Box<Envelope>)> {
        let mut old: Vec<RecordedMessage> =
            self.recorded.iter().filter(|recorded| recorded.sent_at < before).cloned().collect();
        let types: BTreeSet<u64> =
            old.iter().map(|recorded| recorded.envelope.message.msg_type as u64).collect();
        let types: Vec<u64> = types.into_iter().collect();
        if !types.is_empty() {
            let msg_type = *self.rng.pick(&types);
            old.retain(|recorded| recorded.envelope.message.msg_type as u64 == msg_type);
        }
        let count = self.rng.between(1, 50).min(old.len() as u64);
        let mut replayed = Vec::new();
        for _ in 0..count {
            let RecordedMessage { from, to, envelope, .. } =
                old.swap_remove(self.rng.below(old.len() as u64) as usize);
            replayed.push((from, to, envelope));
        }
        replayed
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
        let link = (0, 1);
        // Transmits 5 kB a second.
        net.set_throttle(0, 1, Throttle { nanos_per_byte: 200_000, delay: 0 });
        let mut sent = || net.send(link, 0, &envelope(10_000), true);
        assert!(matches!(sent(), Sent::Arrives { at, duplicate_at: None } if at > 2 * SECOND));
        assert!(matches!(sent(), Sent::Arrives { at, duplicate_at: None } if at > 4 * SECOND));
        assert_eq!([sent(), sent()], [Sent::Full, Sent::Full]);
        // Messages released from a clogged link are transmitted without the capacity check.
        net.arrival(0, 1, 0, &envelope(1_000_000).message);
        net.unblock();
        let after = net.send(link, SECOND, &envelope(10), true);
        assert!(
            matches!(after, Sent::Arrives { at, duplicate_at: None } if at < 6 * SECOND),
            "{after:?}"
        );
    }
}
