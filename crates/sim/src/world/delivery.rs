//! Carries messages and snapshots between members.

use bytes::Bytes;
use raft::{Message, SnapshotStatus};
use replica::Event;

use super::{Action, World};
use crate::net::{Parcel, Sent};
use crate::plan::MS;
use crate::process::{Death, Stage};

/// A snapshot that is being transferred.
#[derive(Debug)]
pub(super) struct SnapshotTransfer {
    from: usize,
    to: usize,
    message: Message,
    database: Bytes,
}

impl World {
    pub(crate) fn site_of(&self, from: usize, id: u64) -> Option<usize> {
        if self.has_mistakes() {
            return self.address_of(from, id);
        }
        let ids = wal::Metadata { node_id: id, cluster_id: self.cluster_of(from) };
        self.sites.iter().position(|site| site.identity.metadata == ids)
    }

    pub(crate) fn send(&mut self, from: usize, message: Message) {
        let kind = message.msg_type as u64;
        self.trace.add(self.now, &[2, from as u64, message.to, kind, message.index, message.term]);
        self.introduce(from);
        let Some(to) = self.site_of(from, message.to) else {
            return self.report_some_losses(from, message.to);
        };
        // A duplicated proposal would be applied twice, so the transport must not duplicate it.
        let is_once = message.msg_type == raft::MessageType::Prop;
        let receiver = message.to;
        let parcel = Box::new(Parcel { cluster_id: self.cluster_of(from), message });
        if !is_once {
            self.net.keep(from, to, self.now, &parcel);
        }
        let (first, second) = match self.net.send((from, to), self.now, &parcel, is_once) {
            Sent::Arrives(first, second) => (first, second),
            Sent::Waits => return,
            Sent::Lost => return self.report_some_losses(from, receiver),
            Sent::Full => return self.report_unreachable(from, receiver),
        };
        if let Some(at) = second {
            self.after(at - self.now, Action::Deliver(from, to, parcel.clone()));
        }
        self.after(first - self.now, Action::Deliver(from, to, parcel));
    }

    /// Sends a message that always arrives, after the usual delay.
    pub fn post(&mut self, from: usize, to: usize, parcel: Box<Parcel>) {
        let at = self.net.arrival(from, to, self.now, &parcel.message);
        self.after(at - self.now, Action::Deliver(from, to, parcel));
    }

    /// Unclogs a link, and sends on the messages that it held back.
    pub fn release(&mut self, from: usize, to: usize) {
        for parcel in self.net.release(from, to) {
            self.net.handle_arrival(from, to);
            self.post(from, to, Box::new(parcel));
        }
    }

    pub(super) fn send_snapshot(&mut self, from: usize, message: Message, database: Bytes) {
        let kind = message.msg_type as u64;
        self.trace.add(self.now, &[2, from as u64, message.to, kind, message.index, message.term]);
        self.introduce(from);
        let receiver = message.to;
        let to = self.site_of(from, receiver);
        let time = to.and_then(|to| Some((to, self.net.stream(from, to, database.len())?)));
        let Some((to, time)) = time else {
            return self.report_snapshot(from, receiver, SnapshotStatus::Failure);
        };
        let number = self.streams_begun;
        self.streams_begun += 1;
        self.streams.insert(number, SnapshotTransfer { from, to, message, database });
        self.after(time, Action::Streamed(number));
    }

    /// Breaks off the transfers of snapshots to a member and from it, or all of them.
    pub fn break_streams(&mut self, of: Option<usize>) {
        let hit = |stream: &SnapshotTransfer| {
            of.is_none_or(|site| stream.from == site || stream.to == site)
        };
        let broken = self.streams.iter().filter(|(_, stream)| hit(stream));
        let broken: Vec<u64> = broken.map(|(number, _)| *number).collect();
        for number in broken {
            let Some(stream) = self.streams.remove(&number) else { continue };
            self.report_snapshot(stream.from, stream.message.to, SnapshotStatus::Failure);
        }
    }

    fn report_snapshot(&mut self, from: usize, to: u64, status: SnapshotStatus) {
        if let Some(sender) = &mut self.sites[from].process {
            sender.send(Event::SnapshotSent { to, status });
            self.schedule(from);
        }
    }

    /// Reports some of the lost messages to the sender, since a transport does not notice all
    /// losses.
    fn report_some_losses(&mut self, from: usize, to: u64) {
        if self.sites[from].process.is_some() && self.rng.chance(300_000) {
            self.report_unreachable(from, to);
        }
    }

    fn report_unreachable(&mut self, from: usize, to: u64) {
        if let Some(process) = &mut self.sites[from].process {
            process.send(Event::Unreachable(to));
            self.schedule(from);
        }
    }

    /// Lets most of the other members find soon that connections to a member are refused.
    pub(crate) fn report_gone(&mut self, gone: usize) {
        let id = self.sites[gone].identity.metadata.node_id;
        for site in self.running() {
            if site != gone && self.rng.chance(700_000) {
                let delay = self.rng.between(MS, 200 * MS);
                self.after(delay, Action::Gone(site, self.sites[site].life, id));
            }
        }
    }

    pub(super) fn notice_gone(&mut self, site: usize, life: u64, id: u64) {
        let place = &mut self.sites[site];
        if place.life != life {
            return;
        }
        let Some(process) = place.process.as_mut() else { return };
        process.send(Event::Gone(id));
        if process.leadership.leader == id {
            self.count_fault("leader taken for gone");
        }
        self.schedule(site);
    }

    pub(super) fn deliver(&mut self, from: usize, to: usize, parcel: Box<Parcel>) {
        let life = self.sites[to].life;
        let wait = if self.net.is_blocked(from, to) { None } else { self.wait_of(to, life) };
        if let Some(wait) = wait.filter(|wait| *wait > 0) {
            return self.after(wait, Action::Deliver(from, to, parcel));
        }
        let Parcel { cluster_id, message } = *parcel;
        self.net.handle_arrival(from, to);
        if wait.is_none() {
            return self.report_some_losses(from, message.to);
        }
        self.trace.add(self.now, &[3, from as u64, to as u64, message.msg_type as u64]);
        let is_foreign = [from, to].map(|site| self.cluster_of(site)) != [cluster_id; 2];
        if is_foreign || self.tells_of_removal(from, to) {
            return;
        }
        if self.is_refused(to, &message)
            || self.refuses_history(from, to)
            || !self.takes(to, &message)
        {
            return;
        }
        if self.is_resting {
            return self.deliver_at_rest(to, message);
        }
        // The message is encoded and decoded, as on the wire.
        let decoded = Message::decode(message.encode_to_vec().into());
        if let Some(process) = &mut self.sites[to].process {
            process.send(Event::Peer(decoded.expect("what was encoded can be decoded")));
        }
        self.schedule(to);
    }

    /// Whether the transport rejects a message, because a successor has taken the place of its
    /// sender or its receiver.
    fn is_refused(&self, to: usize, message: &Message) -> bool {
        if !self.plan.heals() && !self.has_operator() {
            return false;
        }
        let receiver = self.sites[to].process.as_ref();
        receiver
            .is_some_and(|it| it.id != message.to || it.applier.cluster().is_removed(message.from))
    }

    /// Ends the sender if the receiver knows that it was removed. Returns whether it did.
    fn tells_of_removal(&mut self, from: usize, to: usize) -> bool {
        let tells = self.knows_as_removed(to, from) && self.sites[from].process.is_some();
        if tells {
            self.handle_death(from, &Death::Removed);
        }
        tells
    }

    /// Completes the transfer of a snapshot.
    pub(super) fn finish_snapshot(&mut self, number: u64) {
        let Some(stream) = self.streams.get(&number) else { return };
        let wait = self.sites[stream.to].paused_until.saturating_sub(self.now);
        if wait > 0 {
            return self.after(wait, Action::Streamed(number));
        }
        let Some(SnapshotTransfer { from, to, message, database }) = self.streams.remove(&number)
        else {
            return;
        };
        let receiver = message.to;
        if self.net.is_blocked(from, to)
            || self.sites[to].process.as_ref().is_none_or(|it| it.refuses_database(database.len()))
            || self.cluster_of(from) != self.cluster_of(to)
            || self.is_refused(to, &message)
            || self.refuses_history(from, to)
            || !self.takes(to, &message)
        {
            return self.report_snapshot(from, receiver, SnapshotStatus::Failure);
        }
        self.trace.add(self.now, &[3, from as u64, to as u64, message.msg_type as u64]);
        if self.tells_of_removal(from, to) {
            return;
        }
        let cut = self.is_hostile && self.rng.chance(100_000);
        self.trace.say(self.now, || {
            let metadata = message.snapshot.as_ref().map(|snapshot| &snapshot.metadata);
            format!("m{to} is sent a snapshot by m{from}: {metadata:?}, cut {cut}")
        });
        self.sites[to].healer.busy_until = self.now;
        self.note_snapshot(from, to, &database);
        let database = self.trouble_snapshot(to, database);
        let unique = self.rng.draw();
        if cut {
            self.count_fault("snapshot cut off");
        }
        let introduction = self.sites[from].healer.introduction.clone();
        let Some(process) = &mut self.sites[to].process else { return };
        if let Some(history) = &mut process.history {
            history.expect_snapshot(&introduction);
        }
        let result = process.receive_snapshot(message, &database, unique, cut);
        let status = match (&result, cut) {
            (Ok(()), false) => SnapshotStatus::Finish,
            _ => SnapshotStatus::Failure,
        };
        if status == SnapshotStatus::Finish && self.is_hostile {
            self.trouble_installation(to);
        }
        self.after_step(to, Vec::new(), result);
        self.report_snapshot(from, receiver, status);
    }

    /// Delivers a message without encoding it, and without a delay for the stage that handles it.
    /// This saves time, because a long idle period has a great many messages, all of them
    /// heartbeats.
    fn deliver_at_rest(&mut self, to: usize, message: Message) {
        let now = self.clock(to);
        let mut out = Vec::new();
        let Some(process) = &mut self.sites[to].process else { return };
        process.send(Event::Peer(message));
        let result = process.run(Stage::Consensus, 64, now, &mut out, &mut self.observer);
        self.after_step(to, out, result);
    }
}
