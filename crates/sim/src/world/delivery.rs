//! Carries messages and snapshots between members.

use bytes::Bytes;
use raft::{Message, SnapshotStatus};
use replica::{Event, ProbeOutcome};

use super::{Action, World};
use crate::net::{Envelope, PROBE_READ_TIMEOUT, Sent};
use crate::plan::MS;
use crate::process::{Exit, Stage};
use crate::trace;

/// A snapshot that is being transferred.
#[derive(Debug)]
pub(super) struct SnapshotTransfer {
    from: usize,
    to: usize,
    message: Message,
    database: Bytes,
}

impl World {
    pub(crate) fn node_of(&self, from: usize, id: u64) -> Option<usize> {
        if self.has_operator_errors() {
            return self.address_of(from, id);
        }
        let ids = wal::Metadata { node_id: id, cluster_id: self.cluster_of(from) };
        self.nodes.iter().position(|node| node.identity.metadata == ids)
    }

    pub(crate) fn send(&mut self, from: usize, mut message: Message) {
        if self.nodes[from].simulates_etcd && message.msg_type == raft::MessageType::HeartbeatResp {
            // etcd does not say whether it is fit to lead.
            message.index = 0;
        }
        if self.nodes[from].simulates_etcd && message.msg_type == raft::MessageType::Heartbeat {
            // Nor does it check the proposals of its followers.
            message.log_term = 0;
        }
        self.record_send(from, &message);
        let Some(to) = self.node_of(from, message.to) else {
            return self.maybe_report_unreachable(from, message.to);
        };
        // A duplicated proposal would be applied twice, so the transport must not duplicate it.
        let no_duplicates = message.msg_type == raft::MessageType::Prop;
        let receiver = message.to;
        let envelope = Box::new(Envelope { cluster_id: self.cluster_of(from), message });
        if !no_duplicates {
            self.net.record_for_replay(from, to, self.now, &envelope);
        }
        match self.net.send((from, to), self.now, &envelope, no_duplicates) {
            Sent::Arrives { at, duplicate_at } => {
                if let Some(at) = duplicate_at {
                    let envelope = envelope.clone();
                    self.after(at - self.now, Action::Deliver { from, to, envelope });
                }
                self.after(at - self.now, Action::Deliver { from, to, envelope });
            }
            Sent::Queued => {}
            Sent::Lost => self.maybe_report_unreachable(from, receiver),
            Sent::Full => self.send_event(from, Event::Unreachable(receiver)),
        }
    }

    fn record_send(&mut self, from: usize, message: &Message) {
        let Message { to, msg_type, index, term, .. } = *message;
        self.trace.add(self.now, &[trace::SEND, from as u64, to, msg_type as u64, index, term]);
        self.record_handshake(from);
    }

    /// Probes a link. A member that simulates etcd never does, and so never gives way.
    pub(super) fn send_probe(&mut self, node: usize, to: u64) {
        if self.nodes[node].simulates_etcd {
            return;
        }
        let peer = self.node_of(node, to).filter(|peer| self.nodes[*peer].process.is_some());
        let (outcome, time) = match peer {
            None => (ProbeOutcome::Failed, MS),
            Some(peer) if self.nodes[peer].paused_until > self.now + PROBE_READ_TIMEOUT => {
                (ProbeOutcome::Lost, PROBE_READ_TIMEOUT)
            }
            Some(peer) => self.net.probe(node, peer, self.now),
        };
        let incarnation = self.nodes[node].incarnation;
        self.after(time, Action::Probed { node, incarnation, to, outcome });
    }

    /// Tells the replica directly, which only logs it and acts at its next tick. To schedule its
    /// stage would draw a random number, so a probe without any effect would change the run.
    pub(super) fn finish_probe(
        &mut self,
        node: usize,
        incarnation: u64,
        to: u64,
        outcome: ProbeOutcome,
    ) {
        let host = &mut self.nodes[node];
        if let Some(process) = host.process.as_mut().filter(|_| host.incarnation == incarnation) {
            self.trace.log(self.now, || format!("m{node} has probed {to:x}: {outcome:?}"));
            process.replica.handle(Event::Probed { to, outcome }, &mut Vec::new());
        }
    }

    /// Sends a message that always arrives, after the usual delay.
    pub fn send_reliably(&mut self, from: usize, to: usize, envelope: Box<Envelope>) {
        let at = self.net.arrival(from, to, self.now, &envelope.message);
        self.after(at - self.now, Action::Deliver { from, to, envelope });
    }

    /// Unclogs a link, and sends on the messages that it held back.
    pub fn release(&mut self, from: usize, to: usize) {
        for envelope in self.net.release(from, to) {
            self.net.handle_arrival(from, to);
            self.send_reliably(from, to, Box::new(envelope));
        }
    }

    pub(super) fn send_snapshot(&mut self, from: usize, message: Message, database: Bytes) {
        self.record_send(from, &message);
        let receiver = message.to;
        let to = self.node_of(from, receiver);
        let time = to.and_then(|to| Some((to, self.net.stream(from, to, database.len())?)));
        let Some((to, time)) = time else {
            return self.report_snapshot(from, receiver, SnapshotStatus::Failure);
        };
        let number = self.next_transfer_id;
        self.next_transfer_id += 1;
        self.snapshot_transfers.insert(number, SnapshotTransfer { from, to, message, database });
        self.after(time, Action::TransferDone(number));
    }

    /// Aborts the snapshot transfers to and from a member, or all transfers.
    pub fn abort_transfers(&mut self, member_node: Option<usize>) {
        let is_affected = |_: &u64, transfer: &mut SnapshotTransfer| {
            member_node.is_none_or(|node| transfer.from == node || transfer.to == node)
        };
        let broken = Vec::from_iter(self.snapshot_transfers.extract_if(.., is_affected));
        for (_, transfer) in broken {
            self.report_snapshot(transfer.from, transfer.message.to, SnapshotStatus::Failure);
        }
    }

    fn report_snapshot(&mut self, from: usize, to: u64, status: SnapshotStatus) {
        self.send_event(from, Event::SnapshotSent { to, status });
    }

    /// Reports some of the lost messages to the sender, since a transport does not notice all
    /// losses.
    fn maybe_report_unreachable(&mut self, from: usize, to: u64) {
        if self.nodes[from].process.is_some() && self.rng.chance(300_000) {
            self.send_event(from, Event::Unreachable(to));
        }
    }

    /// Lets most of the other members soon detect that connections to a member are refused.
    pub(crate) fn report_peer_down(&mut self, down_node: usize) {
        let id = self.nodes[down_node].id();
        for node in self.running() {
            if node != down_node && self.rng.chance(700_000) {
                let delay = self.rng.between(MS, 200 * MS);
                let incarnation = self.nodes[node].incarnation;
                self.after(delay, Action::PeerDown { node, incarnation, peer_id: id });
            }
        }
    }

    pub(super) fn handle_peer_down(&mut self, node: usize, incarnation: u64, id: u64) {
        let host = &mut self.nodes[node];
        if host.incarnation != incarnation {
            return;
        }
        let Some(process) = host.process.as_mut() else { return };
        process.send(Event::Gone(id));
        if process.leadership.leader == id {
            self.count_event("leader considered down");
        }
        self.schedule(node);
    }

    pub(super) fn deliver(&mut self, from: usize, to: usize, envelope: Box<Envelope>) {
        let incarnation = self.nodes[to].incarnation;
        let wait = if self.net.is_blocked(from, to) {
            None
        } else {
            self.remaining_suspension(to, incarnation)
        };
        if let Some(wait) = wait.filter(|wait| *wait > 0) {
            return self.after(wait, Action::Deliver { from, to, envelope });
        }
        let Envelope { cluster_id, message } = *envelope;
        self.net.handle_arrival(from, to);
        if wait.is_none() {
            return self.maybe_report_unreachable(from, message.to);
        }
        self.trace
            .add(self.now, &[trace::DELIVER, from as u64, to as u64, message.msg_type as u64]);
        let is_foreign = [from, to].map(|node| self.cluster_of(node)) != [cluster_id; 2];
        if is_foreign || self.notify_if_removed(from, to) {
            return;
        }
        if self.is_rejected(to, &message)
            || self.rejects_history(from, to)
            || !self.accepts_message(to, &message)
        {
            return;
        }
        if self.is_idle_phase {
            return self.deliver_while_idle(to, message);
        }
        // The message is encoded and decoded, as on the wire.
        let decoded = Message::decode(message.encode_to_vec().into());
        if let Some(process) = &mut self.nodes[to].process {
            process.receive(decoded.expect("what was encoded can be decoded"));
        }
        self.schedule(to);
    }

    /// Whether the transport rejects a message, because a new member has replaced its
    /// sender or its receiver.
    fn is_rejected(&self, to: usize, message: &Message) -> bool {
        if !self.plan.heals() && !self.is_operator_managed() {
            return false;
        }
        let receiver = self.nodes[to].process.as_ref();
        receiver.is_some_and(|process| {
            process.id != message.to || process.applier.cluster().is_removed(message.from)
        })
    }

    /// Stops the sender if the receiver knows that it was removed. Returns whether it did.
    fn notify_if_removed(&mut self, from: usize, to: usize) -> bool {
        let is_notified = self.knows_removed(to, from) && self.nodes[from].process.is_some();
        if is_notified {
            self.handle_exit(from, &Exit::Removed);
        }
        is_notified
    }

    /// Completes the transfer of a snapshot.
    pub(super) fn finish_snapshot(&mut self, number: u64) {
        let Some(transfer) = self.snapshot_transfers.get(&number) else { return };
        let wait = self.nodes[transfer.to].paused_until.saturating_sub(self.now);
        if wait > 0 {
            return self.after(wait, Action::TransferDone(number));
        }
        let Some(SnapshotTransfer { from, to, message, database }) =
            self.snapshot_transfers.remove(&number)
        else {
            return;
        };
        let receiver = message.to;
        if self.net.is_blocked(from, to)
            || self.nodes[to]
                .process
                .as_ref()
                .is_none_or(|process| process.rejects_database(database.len()))
            || self.cluster_of(from) != self.cluster_of(to)
            || self.is_rejected(to, &message)
            || self.rejects_history(from, to)
            || !self.accepts_message(to, &message)
        {
            return self.report_snapshot(from, receiver, SnapshotStatus::Failure);
        }
        self.trace
            .add(self.now, &[trace::DELIVER, from as u64, to as u64, message.msg_type as u64]);
        if self.notify_if_removed(from, to) {
            return;
        }
        let is_truncated = self.faults_enabled && self.rng.chance(100_000);
        self.trace.log(self.now, || {
            let metadata = message.snapshot.as_ref().map(|snapshot| &snapshot.metadata);
            format!("m{to} is sent a snapshot by m{from}: {metadata:?}, cut {is_truncated}")
        });
        self.nodes[to].healing.busy_until = self.now;
        self.record_snapshot(from, to, &database);
        let database = self.maybe_corrupt_snapshot(to, database);
        let unique_id = self.rng.draw();
        if is_truncated {
            self.count_event("truncated snapshot");
        }
        let handshake = self.nodes[from].healing.handshake.clone();
        let Some(process) = &mut self.nodes[to].process else { return };
        if let Some(history) = &mut process.history {
            history.expect_snapshot(&handshake);
        }
        let result =
            process.receive_snapshot(message, &handshake, &database, unique_id, is_truncated);
        let mut status = SnapshotStatus::Failure;
        if let Ok(Some(message)) = &result {
            let index = message.snapshot.as_ref().map_or(0, |snapshot| snapshot.metadata.index);
            if matches!(self.audit(to, audit::Event::SnapshotReceived(index)), Ok(true)) {
                self.send_event(to, Event::Peer(message.clone()));
                status = SnapshotStatus::Finish;
            }
        }
        if status == SnapshotStatus::Finish && self.faults_enabled {
            self.maybe_disrupt_install(to);
        }
        self.after_step(to, Vec::new(), result.map(drop));
        self.report_snapshot(from, receiver, status);
    }

    /// Delivers a message without encoding it, and without a delay for the stage that handles it.
    /// This saves time, because a long idle period has a great many messages, all of them
    /// heartbeats.
    fn deliver_while_idle(&mut self, to: usize, message: Message) {
        let now = self.clock(to);
        let mut out = Vec::new();
        let Some(process) = &mut self.nodes[to].process else { return };
        process.send(Event::Peer(message));
        let result = process.run(Stage::Consensus, 64, now, &mut out, &mut self.observer);
        self.after_step(to, out, result);
    }
}
