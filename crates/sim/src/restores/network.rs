//! Lets time pass: runs the members, carries their packets, and sends the writes of clients.

use std::time::Duration;

use api::etcdserverpb::PutRequest;
use api::internal::{InternalRequestRef, OpRef};
use api::key_value::KeyValueRef;
use api::wire::Encode as _;
use bytes::Bytes;
use datadir::restore::{self, Answer, Record};
use mvcc::RangeArgs;
use prost::Message as _;
use raft::{Message, SnapshotStatus};
use replica::{Event, Proposal};

use super::machine::State;
use super::{Checked, Site};
use crate::process::{Output, Process, STAGES};
use crate::request_id::{self, CLIENT_REACTOR};

/// The time that one round takes.
const ROUND: Duration = Duration::from_millis(50);
/// The time between two queries of a member that waits.
const QUERY_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(super) struct Packet {
    from: usize,
    to: usize,
    /// The incarnation of the process that has sent the request.
    incarnation: u64,
    content: Content,
}

#[derive(Debug)]
enum Content {
    Raft(Box<RaftRequest>),
    /// A member that waits asks the member with this ID.
    Query(u64, Vec<u8>),
    Answer(u64, Box<Answer>),
    /// A running member asks the member with this ID for its member list.
    ListQuery(u64),
    Event(Box<Event>),
}

#[derive(Debug)]
struct RaftRequest {
    cluster_id: u64,
    /// The revision of the sender's last bump, if it has one.
    bumped: Option<i64>,
    handshake: Bytes,
    message: Message,
    database: Option<Bytes>,
}

/// The revision at which a process has the write with this key.
pub(super) fn revision_of(process: &Process, key: u64) -> Option<i64> {
    let mut revision = None;
    let key = key.to_be_bytes();
    let read = process.reader.range(&RangeArgs { key: &key, ..RangeArgs::default() }, |record| {
        revision = KeyValueRef::decode(&record).ok().map(|record| record.mod_revision);
    });
    read.ok().and(revision)
}

/// Clients compact nothing here, so only a bump sets the compact revision.
fn bumped_revision(process: &Process) -> Option<i64> {
    mvcc::stored_compact_revision(process.reader.backend()).ok().flatten()
}

impl Site {
    /// Runs rounds for this long.
    pub(super) fn pass(&mut self, time: Duration) -> Checked {
        self.pass_until(time, |_| false).map(drop)
    }

    /// Runs rounds until `is_done` holds, for at most `limit`. Returns whether it holds.
    pub(super) fn pass_until(
        &mut self,
        limit: Duration,
        is_done: impl Fn(&Self) -> bool,
    ) -> Checked<bool> {
        let end = self.now + limit;
        while !is_done(self) {
            if self.now >= end {
                return Ok(false);
            }
            self.run_round()?;
        }
        Ok(true)
    }

    fn run_round(&mut self) -> Checked {
        self.now += ROUND;
        while let Some(entry) = self.packets.first_entry().filter(|it| it.key().0 <= self.now) {
            let packet = entry.remove();
            self.deliver(packet)?;
        }
        for index in 0..self.machines.len() {
            match self.machines[index].state {
                State::Down => {}
                State::Waiting(_) => self.run_waiting(index)?,
                State::Running(_) => self.run_process(index)?,
            }
        }
        Ok(())
    }

    fn is_due(&self, interval: Duration) -> bool {
        self.now.as_millis().is_multiple_of(interval.as_millis())
    }

    fn run_waiting(&mut self, index: usize) -> Checked {
        self.step_waiting(index)?;
        let machine = &self.machines[index];
        if let State::Waiting(pending) = &machine.state
            && self.is_due(QUERY_INTERVAL)
        {
            let report = pending.report(machine.unix_time(self.now));
            for peer in Vec::from_iter(pending.peers().map(|member| member.id)) {
                self.request(index, peer, Content::Query(peer, report.clone()));
            }
        }
        Ok(())
    }

    fn run_process(&mut self, index: usize) -> Checked {
        if self.lineage.machines.contains(&index) && self.rng.chance(50_000) {
            self.write(index);
        }
        let is_tick_due = self.is_due(self.settings.tick);
        let outputs = self.guard(index, |site| {
            let machine = &mut site.machines[index];
            let mut outputs = Vec::new();
            let State::Running(process) = &mut machine.state else { return Ok(outputs) };
            if is_tick_due {
                process.tick(site.now);
            }
            process.apply_tick(site.now, &mut outputs, &mut machine.observer)?;
            while let Some(stage) = STAGES.into_iter().find(|stage| process.has_work(*stage)) {
                process.run(stage, 64, site.now, &mut outputs, &mut machine.observer)?;
            }
            Ok(outputs)
        })?;
        self.dispatch(index, outputs.unwrap_or_default())
    }

    /// Puts a new key, which is the number of the request.
    fn write(&mut self, index: usize) {
        let key = self.next_number();
        let Some(process) = self.machines[index].process() else { return };
        if process.leadership.leader == raft::NONE {
            return;
        }
        let id = request_id::new(process.id, CLIENT_REACTOR, key);
        let put = PutRequest { key: key.to_be_bytes().to_vec().into(), ..PutRequest::default() };
        let put = put.encode_to_vec();
        let request =
            InternalRequestRef { id, username: b"", auth_revision: 0, op: Some(OpRef::Put(&put)) };
        self.send_event(
            index,
            Event::Propose(vec![Proposal::new(id, request.encode_to_vec().into())]),
        );
    }

    pub(super) fn send_event(&mut self, index: usize, event: Event) {
        if let State::Running(process) = &mut self.machines[index].state {
            process.send(event);
        }
    }

    pub(super) fn dispatch(&mut self, index: usize, outputs: Vec<Output>) -> Checked {
        for output in outputs {
            match output {
                Output::Send(message) => self.send_raft(index, message, None),
                Output::SendSnapshot(message, database) => {
                    self.send_raft(index, message, Some(database))
                }
                Output::Audit(audit::Event::SnapshotWanted(message)) => {
                    if let State::Running(process) = &mut self.machines[index].state {
                        process.send_snapshot(message);
                    }
                }
                Output::QueryMembers(peer) => self.request(index, peer, Content::ListQuery(peer)),
                Output::Reply(reply) if reply.result.is_ok() => {
                    self.acknowledge(index, reply.id)?
                }
                Output::Removed => self.crash(index),
                _ => {}
            }
        }
        Ok(())
    }

    fn acknowledge(&mut self, index: usize, id: u64) -> Checked {
        let machine = &self.machines[index];
        let key = id - request_id::without_counter(id);
        // A process that replays its log also has results for the requests of earlier ones.
        let is_awaited = key > machine.incarnation && self.lineage.machines.contains(&index);
        let is_write = request_id::reactor_of(id) == CLIENT_REACTOR;
        match machine.process().and_then(|process| revision_of(process, key)) {
            Some(revision) if is_awaited && is_write && !self.lineage.writes.contains_key(&key) => {
                self.record_write(key, revision)
            }
            _ => Ok(()),
        }
    }

    fn send_raft(&mut self, index: usize, message: Message, database: Option<Bytes>) {
        let machine = &self.machines[index];
        let Some(process) = machine.process() else { return };
        let origin = process.origin.filter(|_| !machine.is_etcd);
        let request = RaftRequest {
            cluster_id: process.applier.cluster().id(),
            bumped: bumped_revision(process),
            handshake: origin.map(|origin| origin.introduction(&[])).unwrap_or_default(),
            message,
            database,
        };
        self.request(index, request.message.to, Content::Raft(Box::new(request)));
    }

    /// Sends a request to the machine of the member `peer`.
    fn request(&mut self, from: usize, peer: u64, content: Content) {
        let incarnation = self.machines[from].incarnation;
        self.send(Packet { from, to: self.addresses[&peer], incarnation, content });
    }

    fn send(&mut self, packet: Packet) {
        // Other requests need a connection and a TLS handshake first.
        let trips =
            if matches!(packet.content, Content::Query(..)) { self.rng.between(1, 7) } else { 1 };
        let key = (self.now + self.latency * trips as u32, self.next_number());
        self.packets.insert(key, packet);
    }

    fn deliver(&mut self, Packet { from, to, incarnation, content }: Packet) -> Checked {
        let is_cut = self.cuts.contains(&(from, to));
        let is_awaited = self.machines[to].incarnation == incarnation;
        let sender = &self.machines[from];
        let has_sender_ended = sender.is_down() || sender.incarnation != incarnation;
        let response = match content {
            Content::Raft(request) => {
                let peer = request.message.to;
                let is_snapshot = request.database.is_some();
                let is_taken = !is_cut && self.receive_raft(to, *request)?;
                let status =
                    if is_taken { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
                is_snapshot
                    .then(|| Content::Event(Box::new(Event::SnapshotSent { to: peer, status })))
            }
            // Its handshakes need a sender that still runs.
            Content::Query(..) if is_cut || has_sender_ended => None,
            Content::Query(peer, report) => {
                self.answer(to, &report)?.map(|answer| Content::Answer(peer, Box::new(answer)))
            }
            Content::ListQuery(peer) => {
                let member_list =
                    self.machines[to].list().filter(|_| !is_cut).cloned().map(Box::new);
                Some(Content::Event(Box::new(Event::MembersQueried { peer, member_list })))
            }
            Content::Answer(peer, answer) => {
                if let State::Waiting(pending) = &mut self.machines[to].state
                    && is_awaited
                {
                    pending.record_answer(peer, *answer, self.now);
                    self.step_waiting(to)?;
                }
                None
            }
            Content::Event(event) => {
                if is_awaited {
                    self.send_event(to, *event);
                }
                None
            }
        };
        if let Some(content) = response {
            self.send(Packet { from: to, to: from, incarnation, content });
        }
        Ok(())
    }

    /// Handles the query of a member that waits.
    fn answer(&mut self, index: usize, report: &[u8]) -> Checked<Option<Answer>> {
        if let State::Waiting(pending) = &mut self.machines[index].state {
            pending.record_report(Record::parse(report).expect("a report"), self.now);
            self.step_waiting(index)?;
        }
        let machine = &self.machines[index];
        Ok(match &machine.state {
            State::Down => None,
            State::Waiting(pending) => {
                Record::parse(&pending.report(machine.unix_time(self.now))).map(Answer::Waiting)
            }
            State::Running(process) => {
                let list = process.applier.cluster();
                let report = restore::report_of_running(&machine.files(), list.id());
                let record = report.filter(|_| !machine.is_etcd).and_then(|it| Record::parse(&it));
                Some(Answer::Running(Box::new(list.clone()), record))
            }
        })
    }

    /// Makes the checks of the transport. Returns whether Raft gets the message.
    fn receive_raft(&mut self, index: usize, request: RaftRequest) -> Checked<bool> {
        let RaftRequest { cluster_id, bumped, handshake, message, database } = request;
        let unique_id = self.next_number();
        let machine = &mut self.machines[index];
        let process = match &mut machine.state {
            State::Running(process) => process,
            State::Waiting(pending) => {
                pending.record_caller(cluster_id);
                return Ok(false);
            }
            State::Down => return Ok(false),
        };
        let list = process.applier.cluster();
        let origin = process.origin.filter(|_| !machine.is_etcd);
        if list.id() != cluster_id
            || message.to != process.id
            || list.is_removed(message.from)
            || origin.is_some_and(|origin| origin.conflict(&handshake).is_some())
        {
            return Ok(false);
        }
        if let Some((own, other)) = bumped_revision(process).zip(bumped)
            && own != other
            && !self.lineage.is_forced
        {
            return Err(format!("members that began at {own} and {other} are one cluster"));
        }
        let Some(database) = database else {
            process.send(Event::Peer(message));
            return Ok(true);
        };
        let is_taken = self.guard(index, |site| match &mut site.machines[index].state {
            State::Running(process) => {
                let taken =
                    process.receive_snapshot(message, &handshake, &database, unique_id, false)?;
                Ok(taken.map(|message| process.send(Event::Peer(message))).is_some())
            }
            _ => Ok(false),
        })?;
        Ok(is_taken == Some(true))
    }
}
