//! Two sites with their machines, the network, and a client that writes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::{InternalRequestRef, OpRef};
use api::wire::Encode as _;
use bytes::Bytes;
use cluster::standby::takeover::Plan;
use prost::Message as _;
use raft::{Message, SnapshotStatus};
use replica::{Event, Proposal};

use super::Verdict;
use super::checks::Write;
use super::faults::Faults;
use super::machine::{Decision, Machine, Running};
use super::space;
use crate::observer::Observer;
use crate::process::{Death, Identity, Output, Settings};
use crate::queue::Queue;
use crate::rng::Rng;
use crate::run::Options;
use crate::trace::Trace;
use crate::world::{founders_of, initial_cluster};

pub(super) const TICK: Duration = Duration::from_millis(100);

struct Parcel {
    from: usize,
    cluster_id: u64,
    message: Message,
    database: Option<Bytes>,
}

pub(super) struct Sites {
    pub(super) now: Duration,
    pub(super) rng: Rng,
    pub(super) trace: Trace,
    pub(super) counts: BTreeMap<&'static str, u64>,
    pub(super) machines: Vec<Machine>,
    /// The numbers of the machines in each site.
    pub(super) first: Range<usize>,
    pub(super) second: Range<usize>,
    /// By cluster id.
    pub(super) observers: BTreeMap<u64, Observer>,
    pub(super) faults: Faults,
    /// The acknowledged writes, oldest first.
    pub(super) writes: Vec<Write>,
    /// The takeover that a member has carried out.
    pub(super) founded: Option<Plan>,
    /// The settings about space, if the run has any.
    pub(super) space: Option<apply::Settings>,
    settings: Settings,
    /// The time that a message takes between the sites.
    distance: Duration,
    parcels: Queue<Parcel>,
    last_id: u64,
}

impl Sites {
    pub(super) fn new(seed: u64, options: &Options) -> Self {
        let mut rng = Rng::new(seed);
        let voters = *rng.pick(&[1, 3, 3]);
        let all = voters + *rng.pick(&[1, 2, 3, 3]);
        let cluster = initial_cluster(voters);
        let machine = |number| {
            let name = format!("m{number}");
            let founder = cluster.member_by_name(&name);
            let node_id = founder.map_or_else(|| rng.between(1, 1 << 60), |member| member.id);
            let metadata = wal::Metadata { node_id, cluster_id: cluster.id() };
            Machine::new(Identity { name, metadata, founders: founders_of(&cluster) })
        };
        Self {
            now: Duration::ZERO,
            machines: (0..all).map(machine).collect(),
            trace: if options.tell { Trace::telling() } else { Trace::default() },
            counts: BTreeMap::new(),
            first: 0..voters,
            second: voters..all,
            observers: BTreeMap::new(),
            faults: Faults::new(all, rng.fork(), options.mask.clone()),
            writes: Vec::new(),
            founded: None,
            space: space::draw_settings(&mut rng),
            settings: settings(&mut rng),
            distance: TICK * rng.below(2) as u32,
            parcels: Queue::default(),
            last_id: 0,
            rng,
        }
    }

    pub(super) fn say(&mut self, what: impl FnOnce() -> String) {
        self.trace.say(self.now.as_nanos() as u64, what);
    }

    pub(super) fn count(&mut self, event: &'static str) {
        self.say(|| event.to_owned());
        *self.counts.entry(event).or_default() += 1;
    }

    pub(super) fn running(&self, number: usize) -> Option<&Running> {
        self.machines[number].running.as_ref()
    }

    pub(super) fn number_of(&self, id: u64) -> usize {
        self.machines.iter().position(|it| it.id() == id).expect("ids never change")
    }

    pub(super) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(super) fn send(&mut self, number: usize, event: Event) {
        if let Some(running) = &mut self.machines[number].running {
            running.process.send(event);
        }
    }

    pub(super) fn propose(&mut self, number: usize, id: u64, op: OpRef<'_>) {
        let request = InternalRequestRef { id, op: Some(op), ..InternalRequestRef::default() };
        self.send(
            number,
            Event::Propose(vec![Proposal { id, data: request.encode_to_vec().into() }]),
        );
    }

    /// Writes a new key, which has the id of its request.
    pub(super) fn put(&mut self, number: usize) {
        // A member answers only the requests whose ids begin with a part of its own.
        let id = (self.machines[number].id() << 48) | self.next_id();
        let Some(running) = &mut self.machines[number].running else { return };
        let key = space::key_of(id);
        if apply::quota::check_prefixes(&running.process.reader, &[(&key, b"")], |_| Ok(()))
            .is_err()
        {
            return self.count("tenant refused");
        }
        running.puts.insert(id);
        let put = pb::PutRequest { key: key.into(), ..Default::default() };
        self.propose(number, id, OpRef::Put(&put.encode_to_vec()));
    }

    pub(super) fn read(&mut self, number: usize) {
        let id = self.next_id();
        if let Some(running) = &mut self.machines[number].running {
            running.reads.insert(id, self.now);
            running.process.send(Event::Read { id });
        }
    }

    /// Lets up to this many ticks pass.
    pub(super) fn pause(&mut self, most: u64) -> Verdict {
        (0..self.rng.between(0, most)).try_for_each(|_| self.tick())
    }

    pub(super) fn tick(&mut self) -> Verdict {
        self.now += TICK;
        self.draw_fault();
        let chosen = self.rng.below(self.machines.len() as u64) as usize;
        match self.rng.below(3) {
            0 => self.put(chosen),
            1 => self.read(chosen),
            _ => self.read_stale(chosen)?,
        }
        for number in 0..self.machines.len() {
            self.supervise(number)?;
            self.decide(number)?;
            self.watch_leader(number)?;
            self.work(number, true)?;
        }
        while let Some((_, parcel)) = self.parcels.next_until(self.now.as_nanos() as u64) {
            self.deliver(parcel)?;
        }
        self.check_always()
    }

    fn supervise(&mut self, number: usize) -> Verdict {
        let machine = &mut self.machines[number];
        if machine.running.is_some() || machine.starts_at.is_none_or(|at| self.now < at) {
            return Ok(());
        }
        let started = machine.start(&self.settings, self.rng.draw(), self.now);
        self.say(|| format!("m{number} starts"));
        self.tell_space(number);
        self.survive(number, started)
    }

    fn work(&mut self, number: usize, is_tick: bool) -> Verdict {
        let Some(running) = &mut self.machines[number].running else { return Ok(()) };
        let observer = self.observers.entry(running.cluster().id()).or_default();
        let mut out = Vec::new();
        let mut result = Ok(());
        if is_tick {
            running.process.send(Event::Tick);
            result = running.process.apply_tick(self.now, &mut out, observer).map(drop);
        }
        let commits = is_tick && self.rng.chance(400_000);
        let result = result.and_then(|()| running.work(self.now, commits, &mut out, observer));
        out.into_iter().for_each(|output| self.take(number, output));
        self.survive(number, result)
    }

    /// Handles the end of a process, for which only a failing disk is a reason.
    pub(super) fn survive(&mut self, number: usize, result: Result<(), Death>) -> Verdict {
        match result {
            Ok(()) => {}
            Err(Death::Disk(_)) if self.machines[number].disk.failures() > 0 => {
                self.count("crash during a takeover");
                self.crash(number);
            }
            Err(death) => return Err(format!("m{number} has ended: {death:?}")),
        }
        Ok(())
    }

    fn take(&mut self, from: usize, output: Output) {
        let Some(running) = &mut self.machines[from].running else { return };
        let cluster_id = running.cluster().id();
        match output {
            Output::Send(message) => {
                self.post(Parcel { from, cluster_id, message, database: None })
            }
            Output::SendSnapshot(message, database) => {
                self.post(Parcel { from, cluster_id, message, database: Some(database) });
            }
            Output::Reply(reply) if running.puts.remove(&reply.id) => {
                let write = |revision| Write { key: reply.id, revision, cluster_id, at: self.now };
                self.writes.extend(running.revision_of(reply.id).map(write));
            }
            Output::ReadReady(id) => {
                if let Some(begun) = running.reads.remove(&id) {
                    running.lag.on_read(begun);
                }
            }
            Output::Answer(..) => {
                if let Some((_, decision)) = &mut running.offer {
                    *decision = Decision::Written;
                }
            }
            Output::Removed => self.switch_off(from),
            _ => {}
        }
    }

    fn post(&mut self, parcel: Parcel) {
        let is_far = self.first.contains(&parcel.from)
            != self.first.contains(&self.number_of(parcel.message.to));
        let at = self.now + if is_far { self.distance } else { Duration::ZERO };
        self.parcels.add(at.as_nanos() as u64, parcel);
    }

    /// Delivers a message, unless the network loses it or the transport refuses it.
    fn deliver(&mut self, Parcel { from, cluster_id, message, database }: Parcel) -> Verdict {
        let to = self.number_of(message.to);
        let what = [from as u64, to as u64, message.msg_type as u64, message.index];
        self.trace.add(self.now.as_nanos() as u64, &what);
        let arrives = self.carries(from, to, &message)
            && self.running(to).is_some_and(|it| it.cluster().id() == cluster_id);
        if database.is_some() {
            let status = if arrives { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
            self.send(from, Event::SnapshotSent { to: message.to, status });
        }
        let Some(running) = self.machines[to].running.as_mut().filter(|_| arrives) else {
            return Ok(());
        };
        if running.cluster().is_removed(message.from) {
            self.switch_off(from);
            return Ok(());
        }
        running.heard_at = self.now;
        running.lag.on_message(&message, self.now);
        match database {
            Some(database) => {
                let received =
                    running.process.receive_snapshot(message, &database, self.rng.draw(), false);
                self.survive(to, received)?;
            }
            None => running.process.send(Event::Peer(message)),
        }
        self.work(to, false)
    }
}

fn settings(rng: &mut Rng) -> Settings {
    Settings {
        election_ticks: 6,
        tick: TICK,
        pre_vote: true,
        max_learners: 3,
        has_priorities: false,
        hands_over_when_slow: false,
        snapshot_count: *rng.pick(&[16, 10_000, 10_000]),
        catchup_entries: 2,
        cache_bytes: 1 << 20,
        log_bytes: None,
        inflight_messages: replica::INFLIGHT_MESSAGES_MAX,
        segment_bytes: *rng.pick(&[2 << 10, 8 << 10]),
        batch_interval: 10 * TICK,
        batch_limit: 10_000,
        compaction_batch_limit: 1000,
        keep_files: 3,
        lease_checkpoint: false,
        watch_outstanding: 128,
        quota: None,
        deletion_step_keys: None,
    }
}
