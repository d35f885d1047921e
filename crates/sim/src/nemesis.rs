//! Injects faults, and ends them.

use std::io::ErrorKind;

use platform::Operation;
use replica::Event;

use crate::membership::Change;
use crate::net::Throttle;
use crate::plan::{MS, SECOND};
use crate::process::{STAGES, Stage, catch_panic};
use crate::trace;
use crate::world::{Action, ClockJump, World};

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The power fails.
    Crash,
    /// The process is killed.
    Kill,
    /// The power fails between two operations of the disk.
    CrashDuringIo,
    /// The process is killed between two operations of the disk, and power does not fail.
    KillDuringIo,
    /// The power fails everywhere at once.
    CrashAll,
    /// The process dies soon after each start, several times in a row.
    CrashLoop,
    /// The process is suspended for a while, and may get little CPU time afterwards.
    Pause,
    /// One of the process's threads is suspended for a while.
    Stall,
    /// The members are split into two partitions.
    Split,
    /// One member is cut off.
    Isolate,
    /// The leader is cut off.
    IsolateLeader,
    /// Messages to or from a member are lost, in one direction only.
    OneWay,
    /// The members are split into two partitions, and one member is connected with both.
    Bridge,
    /// Messages between members are held back, for minutes perhaps, and then arrive all at once.
    Clog,
    /// The links to a member, or from it, are slow.
    SlowLink,
    /// Messages that were sent long ago arrive once more.
    Replay,
    /// The network loses, duplicates and delays more messages.
    FlakyNetwork,
    /// Writes fail.
    FailWrite,
    /// Writes fail halfway.
    ShortWrite,
    /// Reads fail.
    FailRead,
    /// `fsync` fails.
    FailSync,
    /// Creating and renaming files fails.
    FailRename,
    /// The disk is full.
    Full,
    /// The disk is slow.
    Slow,
    /// The leader is asked to transfer leadership.
    Transfer,
    /// An operator stops the member.
    Stop,
    /// The database is defragmented.
    Defragment,
    /// A bit on the disk flips.
    CorruptDisk,
    /// Everything on a disk is lost.
    Wipe,
    /// The speed of a clock changes.
    Drift,
    /// A clock jumps forward.
    ClockJump,
    /// An operator clears alarms.
    Disarm,
    /// The clients send no requests for a while.
    IdleClients,
    /// One connection breaks for a moment, and loses what is on it.
    Break,
    /// A member is alive, but connections to it are refused, so the others consider it down.
    RefuseConnections,
    /// An entry takes seconds to apply.
    LongApply,
    /// A client writes many or large values at once.
    Burst,
    /// The members of the cluster change.
    Members(Change),
}

/// All faults with their names.
pub const KINDS: &[(Fault, &str)] = &[
    (Fault::Crash, "power failure"),
    (Fault::Kill, "killed process"),
    (Fault::CrashDuringIo, "power failure within an operation"),
    (Fault::KillDuringIo, "killed process within an operation"),
    (Fault::CrashAll, "power failure everywhere"),
    (Fault::CrashLoop, "crash loop"),
    (Fault::Pause, "paused process"),
    (Fault::Stall, "stalled thread"),
    (Fault::Split, "partition"),
    (Fault::Isolate, "isolated member"),
    (Fault::IsolateLeader, "isolated leader"),
    (Fault::OneWay, "one-way partition"),
    (Fault::Bridge, "partition with a bridge"),
    (Fault::Clog, "clogged link"),
    (Fault::SlowLink, "slow link"),
    (Fault::Replay, "replayed message"),
    (Fault::FlakyNetwork, "bad network"),
    (Fault::FailWrite, "failing write"),
    (Fault::ShortWrite, "short write"),
    (Fault::FailRead, "failing read"),
    (Fault::FailSync, "failing sync"),
    (Fault::FailRename, "failing rename"),
    (Fault::Full, "full disk"),
    (Fault::Slow, "slow disk"),
    (Fault::Transfer, "leader transfer"),
    (Fault::Stop, "graceful stop"),
    (Fault::Defragment, "defragmentation"),
    (Fault::CorruptDisk, "flipped bit"),
    (Fault::Wipe, "wiped disk"),
    (Fault::Drift, "clock drift"),
    (Fault::ClockJump, "clock jump"),
    (Fault::Disarm, "alarm cleared"),
    (Fault::IdleClients, "idle clients"),
    (Fault::Break, "broken connection"),
    (Fault::RefuseConnections, "refused connections"),
    (Fault::LongApply, "long apply"),
    (Fault::Burst, "burst of writes"),
    (Fault::Members(Change::AddLearner), "learner added"),
    (Fault::Members(Change::AddVoter), "voter added"),
    (Fault::Members(Change::Promote), "learner promoted"),
    (Fault::Members(Change::Remove), "member removed"),
    (Fault::Members(Change::Update), "member updated"),
];

/// The end of a fault, or the next part of one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultEnd {
    /// The network is as good as before, except for clogged links.
    Network,
    /// The messages that one member sends to another arrive again.
    Clog { from: usize, to: usize },
    /// The broken connection from one member to another is open again.
    Break { from: usize, to: usize },
    /// A disk works normally again.
    Disk(usize),
    /// The power of a member that has just restarted fails.
    Crash(usize),
    /// A member that has just restarted crashes again, and then `remaining` more times.
    CrashAgain { node: usize, remaining: u64 },
    /// The process of a stopping member exits, whether or not it has finished.
    Stopped { node: usize, incarnation: u64 },
}

/// How fast or slow a faulty clock may run, in parts per million.
pub const CLOCK_DRIFT: u64 = 50_000;

impl World {
    /// Injects the next fault, and schedules the one after it.
    pub fn next_fault(&mut self) {
        if !self.faults_enabled {
            return;
        }
        let interval = self.plan.weights.interval;
        // Some faults follow each other quickly.
        let delay = match self.fault_rng.chance(200_000) {
            true => self.fault_rng.between(MS, 300 * MS),
            false => self.fault_rng.between(interval / 10, interval * 2),
        };
        self.after(delay, Action::Fault);
        let number = self.faults_drawn;
        self.faults_drawn += 1;
        // Each fault has its own generator, so that leaving one out does not change the others.
        let rng = self.fault_rng.fork();
        if self.mask.includes_fault(number) {
            let parent_rng = std::mem::replace(&mut self.rng, rng);
            if self.draw_fault() {
                self.faults_injected.push(number);
            }
            self.rng = parent_rng;
        }
    }

    /// Draws a fault and injects it. Returns whether there was anything to disrupt.
    fn draw_fault(&mut self) -> bool {
        let Some(kind) = self.rng.pick_weighted(&self.plan.weights.kinds) else { return false };
        let (fault, name) = KINDS[kind];
        let node = self.rng.below(self.nodes.len() as u64) as usize;
        self.select_cluster_of(node);
        let node = match self.rng.below(10) {
            0..3 => self.leader().unwrap_or(node),
            3..6 => self.last_fault_node,
            _ => node,
        };
        self.last_fault_node = node;
        self.select_cluster_of(node);
        let is_injected = self.inject_fault(fault, node);
        if is_injected {
            self.count_event(name);
            let number = self.faults_drawn - 1;
            self.trace.log(self.now, || format!("fault {number}: {name} (m{node})"));
            self.trace.add(self.now, &[trace::FAULT, kind as u64, node as u64]);
        }
        is_injected
    }

    /// Injects a fault. Returns whether there was anything to disrupt.
    fn inject_fault(&mut self, fault: Fault, node: usize) -> bool {
        let is_running = self.nodes[node].process.is_some();
        match fault {
            Fault::Crash | Fault::Kill if is_running => {
                self.kill_and_restart(node, fault == Fault::Crash)
            }
            Fault::CrashDuringIo | Fault::KillDuringIo => {
                let max_operations = *self.rng.pick(&[2, 2, 8, 40]);
                self.kill_during_io(node, max_operations, fault == Fault::CrashDuringIo);
            }
            Fault::CrashAll => {
                for node in self.running() {
                    self.kill_and_restart(node, true);
                }
            }
            Fault::CrashLoop if is_running => {
                // A machine in trouble is often hard to reach, too.
                if self.rng.chance(500_000) {
                    self.slow_links(node);
                }
                let times = self.rng.between(1, 6);
                self.crash_loop(node, times);
            }
            Fault::Pause if is_running => {
                let duration =
                    *self.rng.pick(&[50 * MS, 500 * MS, 3 * SECOND, 6 * SECOND, 10 * SECOND]);
                let is_any = self.rng.chance(500_000);
                let node = if is_any { node } else { self.leader().unwrap_or(node) };
                self.nodes[node].paused_until = self.now + self.rng.between(duration / 2, duration);
                if self.rng.chance(200_000) {
                    self.nodes[node].starved_until = self.now + self.rng.between(5, 25) * SECOND;
                    self.count_event("starved process");
                }
            }
            Fault::Stall if is_running => {
                let stage = *self.rng.pick(&STAGES);
                let duration = *self.rng.pick(&[20 * MS, 500 * MS, 3 * SECOND, 10 * SECOND]);
                let until = self.now + self.rng.between(duration / 2, duration);
                self.nodes[node].stalled_stage = Some((stage, until));
            }
            Fault::Split | Fault::Isolate | Fault::OneWay | Fault::Bridge
                if self.nodes.len() > 1 =>
            {
                self.partition(fault, node);
            }
            Fault::IsolateLeader if self.nodes.len() > 1 => {
                let Some(leader) = self.leader() else { return false };
                self.partition(Fault::Isolate, leader);
            }
            Fault::Clog if self.nodes.len() > 1 => self.clog(node),
            Fault::SlowLink if self.nodes.len() > 1 => self.slow_links(node),
            Fault::Replay => {
                let age = *self.rng.pick(&[100 * MS, SECOND, 10 * SECOND, 60 * SECOND]);
                let old = self.net.pick_for_replay(self.now.saturating_sub(age));
                let is_any = !old.is_empty();
                old.into_iter()
                    .for_each(|(from, to, message)| self.send_reliably(from, to, message));
                return is_any;
            }
            Fault::FlakyNetwork if self.nodes.len() > 1 => {
                self.net.quality.loss = *self.rng.pick(&[0, 50_000, 300_000]);
                self.net.quality.duplication = *self.rng.pick(&[0, 50_000, 300_000]);
                self.net.quality.max_delay = *self.rng.pick(&[MS, 50 * MS, 300 * MS, SECOND]);
                self.net.quality.ordered = self.rng.chance(500_000);
                self.schedule_end(FaultEnd::Network);
            }
            Fault::FailWrite
            | Fault::ShortWrite
            | Fault::FailRead
            | Fault::FailSync
            | Fault::FailRename => {
                let operation = match fault {
                    Fault::FailWrite => Operation::Write,
                    Fault::ShortWrite => {
                        self.nodes[node].disk.set_short(self.rng.between(1, 99));
                        Operation::Write
                    }
                    Fault::FailRead => Operation::Read,
                    Fault::FailSync => Operation::Sync,
                    _ => Operation::Name,
                };
                let failing = Some((operation, ErrorKind::Other));
                self.nodes[node].disk.set_failing(failing);
                if fault == Fault::FailRead && is_running {
                    // Files are read only at startup.
                    self.kill_and_restart(node, false);
                }
                self.schedule_end(FaultEnd::Disk(node));
            }
            Fault::Full => {
                let disk = &self.nodes[node].disk;
                disk.set_capacity(Some(disk.used() + self.rng.below(8 << 10)));
                self.schedule_end(FaultEnd::Disk(node));
            }
            Fault::Slow => {
                self.nodes[node].disk_slowdown = self.rng.between(10, 1000);
                self.schedule_end(FaultEnd::Disk(node));
            }
            Fault::Transfer => {
                let Some(leader) = self.leader() else { return false };
                self.send_event(leader, Event::TransferLeader(self.nodes[node].id()));
            }
            Fault::Stop if is_running => {
                let incarnation = self.nodes[node].incarnation;
                self.send_event(node, Event::Stop);
                self.after(500 * MS, Action::EndFault(FaultEnd::Stopped { node, incarnation }));
            }
            Fault::Defragment if is_running => {
                if let Some(process) = &mut self.nodes[node].process {
                    process.command(0, apply::Command::Defragment);
                }
                self.schedule(node);
            }
            Fault::CorruptDisk => return self.corrupt_disk(node),
            Fault::Wipe if self.has_scripted_data_loss() => return false,
            Fault::Wipe if self.plan.heals() => return self.lose_data(node),
            Fault::Wipe => return self.wipe(node),
            Fault::Drift => {
                let drift = *self.rng.pick(&[self.plan.max_clock_drift, CLOCK_DRIFT]);
                self.set_clock(node, drift, 0);
            }
            Fault::ClockJump => {
                let max_duration = *self.rng.pick(&[200 * MS, 2 * SECOND, 60 * SECOND]);
                let jump = self.rng.below(max_duration);
                self.set_clock(node, self.plan.max_clock_drift, jump);
                self.clock_jumps.push(ClockJump { at: self.now, nanos: jump });
            }
            Fault::Disarm => return self.disarm(),
            Fault::IdleClients => {
                let max_duration = *self.rng.pick(&[500 * MS, 3 * SECOND, 8 * SECOND]);
                self.clients.idle_until = self.now + self.rng.below(max_duration);
            }
            Fault::Break if self.nodes.len() > 1 => self.break_connection(node),
            Fault::RefuseConnections if is_running && self.nodes.len() > 1 => {
                if self.rng.chance(700_000) {
                    self.partition(Fault::Isolate, node);
                }
                self.report_peer_down(node);
            }
            Fault::LongApply if is_running => {
                // An entry that is inherently slow to apply is slow on all members.
                let nodes = if self.rng.chance(500_000) { self.running() } else { vec![node] };
                let duration = self.rng.between(SECOND / 2, 6 * SECOND);
                nodes
                    .into_iter()
                    .for_each(|node| self.nodes[node].apply_delay.extra_delay = duration);
            }
            Fault::Burst if self.nodes[node].serves() => self.burst(node),
            Fault::Members(change) => return self.change_members(change, node),
            _ => return false,
        }
        true
    }

    /// Kills a process at one of its next disk operations, with or without a power failure.
    pub(crate) fn kill_during_io(&mut self, node: usize, operations: u64, with_power_loss: bool) {
        let fault = platform::Fault { after: self.rng.below(operations), error: ErrorKind::Other };
        let host = &mut self.nodes[node];
        host.disk.set_fault(Some(fault));
        host.loses_power_on_disk_error = with_power_loss;
        host.is_killed_on_disk_error = !with_power_loss;
        self.schedule_end(FaultEnd::Disk(node));
    }

    /// Kills a process, starts it again at once as a supervisor does, and repeats this `remaining`
    /// times.
    fn crash_loop(&mut self, node: usize, remaining: u64) {
        if self.nodes[node].process.is_some() {
            match self.rng.chance(200_000) {
                true => self.crash(node),
                false => self.kill(node),
            }
            self.randomize_clock_rate(node);
        }
        let delay = self.rng.between(5 * MS, 100 * MS);
        self.after(delay, Action::Boot(node));
        if remaining > 0 {
            let max_duration = *self.rng.pick(&[300 * MS, 1500 * MS]);
            let uptime = self.rng.between(50 * MS, max_duration);
            self.after(
                delay + uptime,
                Action::EndFault(FaultEnd::CrashAgain { node, remaining: remaining - 1 }),
            );
        }
    }

    /// Breaks a member's connection to its leader or another peer, in one or both directions, often
    /// with writes in flight.
    fn break_connection(&mut self, node: usize) {
        let random_peer =
            (node + self.rng.between(1, self.nodes.len() as u64 - 1) as usize) % self.nodes.len();
        let other = self.leader().filter(|leader| *leader != node).unwrap_or(random_peer);
        let links = [(node, other), (other, node)];
        let duration = self.rng.between(5 * MS, 400 * MS);
        for &(from, to) in &links[self.rng.pick(&[0..1, 0..1, 1..2, 0..2]).clone()] {
            self.net.set_broken(from, to, true);
            self.after(duration, Action::EndFault(FaultEnd::Break { from, to }));
        }
        if self.plan.has(Fault::Burst) && self.nodes[node].serves() && self.rng.chance(500_000) {
            self.burst(node);
        }
    }

    /// Slows down the links to a member, from it, or both.
    fn slow_links(&mut self, node: usize) {
        let throttle = Throttle {
            nanos_per_byte: *self.rng.pick(&[0, 1_000, 20_000, 200_000]),
            delay: self.rng.below(500 * MS),
        };
        let inbound = self.rng.chance(600_000);
        let outbound = self.rng.chance(600_000);
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            if inbound {
                self.net.set_throttle(other, node, throttle);
            }
            if outbound || !inbound {
                self.net.set_throttle(node, other, throttle);
            }
        }
        self.schedule_end(FaultEnd::Network);
    }

    /// Sometimes disrupts the installation of a snapshot: it takes long, or is never finished.
    pub fn maybe_disrupt_install(&mut self, node: usize) {
        self.delay_snapshot_before_tear(node);
        let kinds = [Fault::Stall, Fault::CrashDuringIo, Fault::KillDuringIo];
        let fault = *self.rng.pick(&kinds);
        if !self.plan.has(fault) || !self.rng.chance(500_000) {
            return;
        }
        match fault {
            Fault::Stall => {
                // The other members go on meanwhile, so that another snapshot may be due.
                let until = self.now + self.rng.below(30 * SECOND);
                self.nodes[node].stalled_stage = Some((Stage::Commit, until));
                if self.rng.chance(500_000) {
                    self.request_membership_change();
                }
                if self.plan.has(Fault::Isolate) {
                    // The member still receives some entries after the snapshot, or none.
                    let max_duration = *self.rng.pick(&[1, 3 * SECOND]);
                    let delay = self.rng.below(max_duration);
                    self.after(delay, Action::Isolate(node));
                }
            }
            _ => self.kill_during_io(node, 16, fault == Fault::CrashDuringIo),
        }
        self.trace.log(self.now, || format!("m{node} installs a snapshot during {fault:?}"));
    }

    /// Kills a process, with or without a power failure, and starts the member again later.
    pub fn kill_and_restart(&mut self, node: usize, with_power_loss: bool) {
        if with_power_loss {
            self.crash(node)
        } else {
            self.kill(node)
        }
        self.randomize_clock_rate(node);
        let max_duration = *self.rng.pick(&[100 * MS, SECOND, 5 * SECOND, 15 * SECOND]);
        let delay = self.rng.between(10 * MS, max_duration);
        self.after(delay, Action::Boot(node));
    }

    /// Clogs some of the links, each for a time of its own.
    fn clog(&mut self, node: usize) {
        let is_wide = self.rng.chance(500_000);
        let max_duration = *self.rng.pick(&[SECOND, 5 * SECOND, 30 * SECOND, 180 * SECOND]);
        let count = self.nodes.len();
        for (from, to) in (0..count).flat_map(|from| (0..count).map(move |to| (from, to))) {
            let is_affected = from == node || to == node || is_wide;
            if from != to && is_affected && self.rng.chance(700_000) {
                self.net.clog(from, to);
                let duration = self.rng.between(100 * MS, max_duration);
                self.after(duration, Action::EndFault(FaultEnd::Clog { from, to }));
            }
        }
    }

    /// Cuts a member off, unless the faults are over.
    pub fn isolate(&mut self, node: usize) {
        if self.faults_enabled {
            self.partition(Fault::Isolate, node);
        }
    }

    fn partition(&mut self, fault: Fault, node: usize) {
        let count = self.nodes.len();
        let mut side: Vec<bool> = vec![false; count];
        match fault {
            Fault::Split | Fault::Bridge => side.fill_with(|| self.rng.chance(500_000)),
            _ => side[node] = true,
        }
        let other = self.rng.below(count as u64) as usize;
        let is_symmetric = fault != Fault::OneWay;
        let inbound = self.rng.chance(500_000);
        for (from, to) in (0..count).flat_map(|from| (0..count).map(move |to| (from, to))) {
            if from == to || side[from] == side[to] {
                continue;
            }
            if fault == Fault::Bridge && (from == node || to == node) {
                continue;
            }
            // A one-way partition affects the messages to or from all others, or just one of them.
            let is_blocked = is_symmetric
                || (side[from] != inbound && (other == node || other == from || other == to));
            if is_blocked {
                self.net.block(from, to);
            }
        }
        self.schedule_end(FaultEnd::Network);
    }

    fn schedule_end(&mut self, end: FaultEnd) {
        let max_duration = *self.rng.pick(&[500 * MS, 3 * SECOND, 10 * SECOND]);
        let delay = self.rng.between(100 * MS, max_duration);
        self.after(delay, Action::EndFault(end));
    }

    /// Ends a fault.
    pub fn end_fault(&mut self, end: FaultEnd) {
        match end {
            FaultEnd::Network => {
                self.net.unblock();
                if self.faults_enabled {
                    self.net.quality = self.plan.net.clone();
                }
            }
            FaultEnd::Clog { from, to } => self.release(from, to),
            FaultEnd::Break { from, to } => self.net.set_broken(from, to, false),
            FaultEnd::Disk(node) => self.repair_disk(node),
            FaultEnd::Crash(node) => {
                if self.faults_enabled && self.nodes[node].process.is_some() {
                    self.kill_and_restart(node, true);
                }
            }
            FaultEnd::CrashAgain { node, remaining } => {
                if self.faults_enabled {
                    self.crash_loop(node, remaining);
                }
            }
            FaultEnd::Stopped { node, incarnation } => {
                let host = &self.nodes[node];
                if host.incarnation == incarnation {
                    self.stop_and_restart(node);
                }
            }
        }
    }

    /// Ends a process cleanly, and starts the member again later.
    fn stop_and_restart(&mut self, node: usize) {
        let now = self.clock(node);
        let Some(process) = &mut self.nodes[node].process else { return };
        match catch_panic(|| process.stop(now, &mut self.observer)) {
            Ok(()) => self.kill_and_restart(node, false),
            Err(exit) => self.handle_exit(node, &exit),
        }
    }

    /// Makes a disk work normally again.
    pub fn repair_disk(&mut self, node: usize) {
        let host = &mut self.nodes[node];
        host.disk.set_fault(None);
        host.disk.set_failing(None);
        host.disk.set_capacity(None);
        host.disk.set_short(0);
        host.loses_power_on_disk_error = false;
        host.is_killed_on_disk_error = false;
        host.disk_slowdown = 1;
    }

    /// Ends all faults: disks and links work again, and every member starts.
    pub fn end_all_faults(&mut self) {
        self.faults_enabled = false;
        self.clients.faults_ended_at = Some(self.now);
        self.net.unblock();
        self.net.remove_bottlenecks();
        self.net.quality.loss = 0;
        self.net.quality.duplication = 0;
        self.net.quality.straggler_rate = 0;
        self.net.quality.max_delay = self.net.quality.max_delay.min(20 * MS);
        self.net.quality.snapshot_nanos_per_byte = 0;
        self.net.quality.queue = usize::MAX;
        for (from, to) in self.net.clogged() {
            self.release(from, to);
        }
        self.abort_transfers(None);
        if self.plan.settings.quota.take().is_some() {
            // Restarted without a quota, the members have free space again, and the alarms can be
            // cleared.
            for node in self.running() {
                self.kill(node);
            }
            self.after(SECOND, Action::Disarm);
        }
        for node in 0..self.nodes.len() {
            self.repair_disk(node);
            self.nodes[node].paused_until = self.now;
            self.nodes[node].starved_until = self.now;
            self.nodes[node].stalled_stage = None;
            self.nodes[node].apply_delay.extra_delay = 0;
            let delay = self.rng.below(500 * MS);
            self.after(delay, Action::Boot(node));
        }
    }
}
